//! Determines which state a restore uses, and at which revision the new cluster starts.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use revd_archive::{Archive, Error, Location, Moment, Target, Timeline};
use revd_disk::Disk;
use revd_member::Bootstrap;
use revd_replica::NewMember;

use crate::config::RestorePoint;
use crate::limits::REVISION_BUMP_MAX;

/// How many revisions a restored cluster may write before its first base, and still be recognized.
const REVISIONS_BEFORE_BASE_MAX: i64 = 1_000_000;

/// Far more revisions than a cluster writes while its archive lags: 11 days at 1,000 per second.
const REVISION_STEP: i64 = 1_000_000_000;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// What a restore from an archive has chosen.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Restored {
    /// The full name of the timeline.
    pub timeline: String,
    /// The revision and the time of the restored state.
    pub moment: Moment,
    /// The compacted revision of the new cluster. Without a chosen bump, its first leader continues
    /// far above it.
    pub start_revision: i64,
}

/// A restore whose target the archive has.
#[derive(Clone)]
pub(crate) struct Plan {
    timeline: Timeline,
    target: Target,
    steps_back: bool,
    pub(crate) outcome: Restored,
}

impl Plan {
    /// `cluster` is the new cluster's ID, if other members of it may have started already.
    pub(crate) fn new(point: &RestorePoint, cluster: Option<u64>) -> Result<Self, Error> {
        let all = open(&point.location)?.timelines()?;
        Self::choose(&all, point.timeline.as_deref(), point, cluster)
    }

    /// The plan of self-managed founders, whose settings last from the first start through any
    /// number of restores. For them, `latest` is an empty cluster (`None`) if the archive is empty,
    /// and is in the newest timeline if all others had ended before it began, at lower revisions.
    /// `own` is where they write their archive, which must not have a newer state.
    pub(crate) fn for_founders(
        point: &RestorePoint,
        own: Option<&Location>,
        deployment: u16,
    ) -> Result<Option<Self>, Error> {
        if !Self::is_newest(point) {
            return Self::new(point, None).map(Some);
        }
        let plan = Self::newest(point, deployment)?;
        let own = own.filter(|own| **own != point.location);
        let ends = own.map(timelines).transpose()?.into_iter().flatten();
        let mut ends = ends.filter_map(|timeline| Some(timeline.spans().last()?.last));
        // A cluster that was cloned from the source has higher revisions, but may have ended first.
        let is_newer = |end: &Moment| {
            let source = plan.as_ref().map(|plan| plan.outcome.moment);
            source.is_none_or(|source| end.revision > source.revision && end.time > source.time)
        };
        match ends.rfind(is_newer) {
            None => Ok(plan),
            Some(end) => Err(Error::Invalid(format!(
                "--archive-url has a newer state, {end}; restore from that URL instead, or choose \
                 the older state with --cluster-restore-at"
            ))),
        }
    }

    /// Whether the operator leaves the choice of the state to the founders.
    pub(crate) fn is_newest(point: &RestorePoint) -> bool {
        point.target == Target::Latest && point.timeline.is_none()
    }

    fn newest(point: &RestorePoint, deployment: u16) -> Result<Option<Self>, Error> {
        let all = timelines(&point.location)?;
        if all.is_empty() {
            let is_foreign = |path: &Path| {
                !path.file_name().and_then(|name| name.to_str()).is_some_and(Timeline::is_name)
            };
            // A volume that is not mounted must not look like an empty archive either.
            if let Some(dir) = point.location.directory() {
                let failed = |why| Error::Invalid(format!("{}: {why}", dir.display()));
                check_empty(&dir, is_foreign).map_err(failed)?;
            }
            return Ok(None);
        }
        // A restored cluster that was lost before its first base and its first write adds nothing.
        let mut used = &all[..];
        while let [earlier @ .., last] = used
            && !earlier.is_empty()
            && last.spans().is_empty()
            && last.highest_revision() == last.lowest_revision()
        {
            used = earlier;
        }
        let mut current = used.to_vec();
        Timeline::retain_current(&mut current);
        // A restored cluster starts above all revisions, unlike one that started empty by mistake.
        let highest = used.iter().map(Timeline::highest_revision).max();
        let only = current
            .first()
            .filter(|it| current.len() == 1 && Some(it.highest_revision()) == highest)
            .filter(|it| !it.spans().is_empty());
        // A copy or a clone may have written to this archive after its original had stopped.
        let is_own = |timeline: &Timeline| timeline.deployment() == deployment;
        let is_successor = |newest: &&Timeline| {
            let mut others = used.iter().filter(|other| other.name() != newest.name());
            is_own(newest) || !others.any(|it| is_own(it) || it.cluster() == newest.cluster())
        };
        Self::choose(&all, only.filter(is_successor).map(Timeline::name), point, None).map(Some)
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
            None | Some(0) => moment.revision,
            Some(bump) => bumped(without_own(all, &timeline, cluster, moment, bump), moment, bump)?,
        };
        let outcome = Restored { timeline: timeline.name().to_owned(), moment, start_revision };
        Ok(Self { timeline, target, steps_back: bump_revision.is_none(), outcome })
    }

    /// The plan for a snapshot. etcd may restore that, and raises no revision by itself.
    pub(crate) fn for_snapshot(point: &RestorePoint) -> Result<Self, Error> {
        let all = open(&point.location)?.timelines()?;
        let mut plan = Self::choose(&all, point.timeline.as_deref(), point, None)?;
        if std::mem::take(&mut plan.steps_back) {
            let highest = all.iter().map(Timeline::highest_revision).max().unwrap_or(0);
            plan.outcome.start_revision =
                (highest / REVISION_STEP + 2).saturating_mul(REVISION_STEP);
        }
        Ok(plan)
    }

    /// Creates a member in `dir`, and returns the fingerprint of its data.
    pub(crate) fn create_member(
        &mut self,
        disk: &Arc<dyn Disk>,
        dir: &Path,
        initial: &Bootstrap,
    ) -> Result<u64, Error> {
        let Self { timeline, target, steps_back, outcome } = self;
        timeline.avoiding_damage(|timeline| {
            let position = timeline.resolve(*target)?;
            outcome.moment = position.moment();
            let member = NewMember::begin(Arc::clone(disk), dir, initial.identity)?;
            let start = (outcome.start_revision, *steps_back);
            timeline.restore(&position, start, member, initial.founders.clone())
        })
    }
}

/// Checks a source without a backup for what suggests that the operator has meant another one.
pub(crate) fn check_empty(dir: &Path, is_suspect: impl Fn(&Path) -> bool) -> io::Result<()> {
    for entry in dir.read_dir()? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if !name.starts_with('.') && name != "lost+found" && is_suspect(&path) {
            return Err(io::Error::other(format!(
                "there is no backup directly in it, but it has {name}; write an archive as \
                 file:///DIRECTORY and a directory of snapshots as a path, or name an empty \
                 directory to found an empty cluster"
            )));
        }
    }
    Ok(())
}

/// Opens an archive whose retries and progress are logged.
fn open(location: &Location) -> Result<Archive, Error> {
    let archive = Archive::open_for_restore(location, |error| {
        tracing::warn!(error, "waiting for the archive; retrying for up to 5 minutes");
    })?;
    let progress = Mutex::new((Instant::now(), 0));
    Ok(archive.with_progress(move |read| {
        let (logged_at, bytes) = &mut *progress.lock();
        *bytes += read;
        if logged_at.elapsed() >= PROGRESS_INTERVAL {
            *logged_at = Instant::now();
            tracing::info!(bytes = *bytes, "still reading the archive");
        }
    }))
}

pub(super) fn timelines(location: &Location) -> Result<Vec<Timeline>, Error> {
    let mut all = match open(location)?.timelines() {
        Err(Error::Empty(_)) => Vec::new(),
        all => all?,
    };
    // A name starts with the second in which its timeline began, which two may share.
    all.sort_by_key(|it| (it.name().split('-').next().map(str::to_owned), it.highest_revision()));
    Ok(all)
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
        Err(Error::Invalid("--bump-revision must be at most 2^55".to_owned()))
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
