//! Determines which state a restore uses, and at which revision the new cluster starts.

use std::path::Path;
use std::sync::Arc;

use revd_archive::{Archive, Error, Moment, Target, Timeline};
use revd_disk::Disk;
use revd_member::Bootstrap;
use revd_replica::NewMember;

use crate::config::RestorePoint;
use crate::limits::REVISION_BUMP_MAX;

/// How many revisions a restored cluster may write before its first base, and still be recognized.
const REVISIONS_BEFORE_BASE_MAX: i64 = 1_000_000;

/// What a restore from an archive has chosen.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Restored {
    /// The full name of the timeline.
    pub timeline: String,
    /// The revision and the time of the restored state.
    pub moment: Moment,
    /// The revision at which the new cluster starts. All earlier ones are compacted.
    pub start_revision: i64,
}

/// A restore whose target the archive has.
#[derive(Clone)]
pub(crate) struct Plan {
    timeline: Timeline,
    target: Target,
    pub(crate) outcome: Restored,
}

impl Plan {
    /// `cluster` is the new cluster's ID, if other members of it may have started already.
    pub(crate) fn new(point: &RestorePoint, cluster: Option<u64>) -> Result<Self, Error> {
        let all = Archive::open(&point.location)?.timelines()?;
        Self::choose(&all, point.timeline.as_deref(), point, cluster)
    }

    /// The plan of self-managed founders, whose settings last from the first start through any
    /// number of restores. For them, `latest` is an empty cluster (`None`) if the archive is empty,
    /// and is in the newest timeline if all others had ended before it began, at lower revisions.
    pub(crate) fn for_founders(point: &RestorePoint) -> Result<Option<Self>, Error> {
        if point.target != Target::Latest || point.timeline.is_some() {
            return Self::new(point, None).map(Some);
        }
        if let Some(dir) = point.location.directory() {
            // A volume that is not mounted must not look like an empty archive.
            dir.read_dir().map_err(|why| Error::Invalid(format!("{}: {why}", dir.display())))?;
        }
        let all = match Archive::open(&point.location)?.timelines() {
            Err(Error::Empty(_)) => return Ok(None),
            all => all?,
        };
        let mut current = all.clone();
        Timeline::retain_current(&mut current);
        // A restored cluster starts above all revisions, unlike one that started empty by mistake.
        let highest = all.iter().map(Timeline::highest_revision).max();
        let only = current
            .first()
            .filter(|it| current.len() == 1 && Some(it.highest_revision()) == highest);
        Self::choose(&all, only.map(Timeline::name), point, None).map(Some)
    }

    fn choose(
        all: &[Timeline],
        name: Option<&str>,
        &RestorePoint { target, bump_revision, .. }: &RestorePoint,
        cluster: Option<u64>,
    ) -> Result<Self, Error> {
        let mut timeline = Timeline::choose(all.to_vec(), name, None)?;
        let moment = timeline.avoiding_damage(|timeline| timeline.resolve(target))?.moment();
        let start_revision = match bump_revision {
            None => Timeline::next_revision(all),
            Some(bump) => bumped(without_own(all, &timeline, cluster, moment, bump), moment, bump)?,
        };
        let outcome = Restored { timeline: timeline.name().to_owned(), moment, start_revision };
        Ok(Self { timeline, target, outcome })
    }

    /// Creates a member in `dir`, and returns the fingerprint of its data.
    pub(crate) fn create_member(
        &mut self,
        disk: &Arc<dyn Disk>,
        dir: &Path,
        initial: &Bootstrap,
    ) -> Result<u64, Error> {
        let Self { timeline, target, outcome } = self;
        timeline.avoiding_damage(|timeline| {
            let position = timeline.resolve(*target)?;
            outcome.moment = position.moment();
            let member = NewMember::begin(Arc::clone(disk), dir, initial.identity)?;
            timeline.restore(&position, outcome.start_revision, member, initial.founders.clone())
        })
    }
}

/// Leaves out the timeline that the first members of this same restore have started.
fn without_own<'a>(
    all: &'a [Timeline],
    source: &Timeline,
    cluster: Option<u64>,
    moment: Moment,
    bump: u64,
) -> &'a [Timeline] {
    let Some((newest, older)) = all.split_last() else { return all };
    let first = newest.spans().first().map_or(newest.highest_revision(), |it| it.first.revision);
    let written = first.saturating_sub(moment.revision).saturating_sub_unsigned(bump);
    let is_new_cluster = Some(newest.cluster()) == cluster && newest.name() != source.name();
    if !is_new_cluster || !(0..REVISIONS_BEFORE_BASE_MAX).contains(&written) {
        return all;
    }
    tracing::warn!(
        timeline = newest.name(),
        "this cluster has already started at that revision, so this member must join it; to \
         restore all members again, omit --bump-revision, or clients see revisions repeat"
    );
    older
}

fn bumped(others: &[Timeline], moment: Moment, bump: u64) -> Result<i64, Error> {
    let highest = others.iter().map(Timeline::highest_revision).max().unwrap_or(0);
    let start = moment.revision.saturating_add_unsigned(bump);
    if bump > REVISION_BUMP_MAX {
        Err(Error::Invalid("--bump-revision must be at most 2^62".to_owned()))
    } else if start <= highest {
        Err(Error::Invalid(format!(
            "with --bump-revision {bump} the cluster would start at revision {start}, but clients \
             have seen revision {highest}; omit the flag, or use more than {}",
            highest - moment.revision
        )))
    } else {
        Ok(start)
    }
}
