//! Deletes the files that a timeline no longer needs: those before the retention period, those that
//! a merged segment contains, and the parts of segments that were never finished.

use std::collections::{BTreeSet, HashSet};
use std::ops::ControlFlow::Continue;
use std::time::Duration;

use super::{Event, Job};
use crate::format::{Kind, Name, Segment, Stem};
use crate::{Error, Timeline};

/// No member still writes a segment that is older and that a later base has replaced.
const ABANDONED_AGE: Duration = Duration::from_secs(3_600);

/// Limits the memory and the duration of a job.
const DELETIONS_MAX: usize = 20_000;

/// The age of each state: the sum of the steps from one segment to the next since then. A step
/// counts only up to its usual length, so neither a jump of the clock nor an outage makes anything
/// expire.
pub(super) struct Ages(Vec<((u64, u64), Duration)>);

impl Ages {
    pub(super) fn new(timeline: &Timeline, job: &Job) -> Self {
        let (mut age, mut later, mut steps) = (0_u64, job.now.unix_ms, 1);
        let nodes = timeline.chains.iter().flat_map(|chain| &chain.nodes).rev();
        let ages = nodes.map(|Segment { stem, .. }| {
            let usual = job.options.step_ms_max().saturating_mul(steps);
            age = age.saturating_add(later.saturating_sub(stem.time).min(usual));
            (later, steps) = (stem.time, stem.count());
            (stem.order(), Duration::from_millis(age))
        });
        Self(ages.collect())
    }

    /// The age of the first state that is not before `stem`.
    pub(super) fn of(&self, stem: &Stem) -> Duration {
        let later = self.0.partition_point(|(order, _)| *order >= stem.order());
        self.0[..later].last().map_or(Duration::ZERO, |(_, age)| *age)
    }
}

impl Job {
    /// Deletes what is due, and adds corrupt files to `damage`. Returns whether more is due.
    pub(super) fn delete(
        &self,
        timeline: &mut Timeline,
        damage: &mut Vec<Error>,
        events: &mut Vec<Event>,
    ) -> Result<bool, Error> {
        let bases = timeline.chains.iter().flat_map(|chain| &chain.bases).map(|(_, base)| base);
        let Some(newest) = bases.clone().next_back().map(|it| it.stem.order()) else {
            return Ok(false);
        };
        let ages = Ages::new(timeline, self);
        let is_abandoned = |it: &&Stem| it.order() < newest && ages.of(it) > ABANDONED_AGE;
        let mut stems: HashSet<Stem> =
            timeline.unfinished.iter().filter(is_abandoned).copied().collect();
        if let Some(kept) = bases.rev().find(|base| ages.of(&base.stem) >= self.options.retention) {
            let is_expired = |it: &&Stem| match it.kind {
                Kind::Merged { .. } => it.order() <= kept.stem.order(),
                Kind::Base | Kind::Changes => it.order() < kept.stem.order(),
            };
            let all = timeline.listed().map(|it| &it.stem).chain(&timeline.unfinished);
            let expired: Vec<_> = all.filter(is_expired).collect();
            // The older files may be the only intact chain.
            if !expired.is_empty() && self.is_intact(kept, damage)? {
                stems.extend(expired);
            }
        }
        self.add_merged(timeline, newest, &ages, &mut stems, damage)?;
        if stems.is_empty() {
            return Ok(false);
        }
        let files = self.delete_files(&stems)?;
        events.push(Event::Expired(files));
        timeline.remove(|stem| stems.contains(stem));
        timeline.incomplete.retain(|it| !stems.contains(&it.stem));
        Ok(files == DELETIONS_MAX || stems.len() >= DELETIONS_MAX)
    }

    /// Adds the segments that an intact merged one contains. The changes from the `newest` base on
    /// stay, as a second copy of what a restore of the latest state needs.
    fn add_merged(
        &self,
        timeline: &Timeline,
        newest: (u64, u64),
        ages: &Ages,
        stems: &mut HashSet<Stem>,
        damage: &mut Vec<Error>,
    ) -> Result<(), Error> {
        let mut older: Vec<_> = timeline.listed().map(|it| it.stem).collect();
        older.retain(|it| it.kind != Kind::Base && it.order() < newest && !stems.contains(it));
        older.sort_unstable_by_key(|it| it.sequence);
        let start = |it: &Stem| it.sequence.saturating_sub(it.count());
        let nodes = timeline.chains.iter().flat_map(|chain| &chain.nodes);
        // Until each writer has listed again, another branch may still overtake a segment.
        let is_settled = |it: &Stem| ages.of(it).as_millis() > self.options.step_ms_max().into();
        let merged = nodes.filter(|it| it.stem.count() > 1 && it.stem.order() <= newest);
        for node in merged.filter(|it| is_settled(&it.stem)) {
            let after = |sequence| older.partition_point(|it| it.sequence <= sequence);
            let within = older[after(start(&node.stem))..after(node.stem.sequence)].iter();
            let within = within.filter(|it| start(it) >= start(&node.stem));
            let within: Vec<_> = within.filter(|it| it.count() < node.stem.count()).collect();
            if within.is_empty() || stems.len() >= DELETIONS_MAX {
                continue;
            }
            if self.is_intact(node, damage)? {
                stems.extend(within);
            } else if Self::is_redundant(timeline, node) {
                // A later job merges its originals again.
                stems.insert(node.stem);
            }
        }
        Ok(())
    }

    fn is_redundant(timeline: &Timeline, node: &Segment) -> bool {
        let ends =
            |it: &Timeline| Vec::from_iter(it.chains.iter().map(|it| (it.first(), it.last())));
        let mut without = timeline.clone();
        without.remove(|stem| *stem == node.stem);
        ends(&without) == ends(timeline)
    }

    fn is_intact(&self, segment: &Segment, damage: &mut Vec<Error>) -> Result<bool, Error> {
        match self.archive.read(&self.timeline, &[*segment], &mut |_, _| Ok(Continue(()))) {
            Err(error @ Error::Corrupt { .. }) => damage.push(error),
            read => return read.map(|()| true),
        }
        Ok(false)
    }

    /// The oldest segment goes first, and its last file before its parts, so that what is left
    /// after an interruption does not look damaged. Returns the number of files.
    fn delete_files(&self, stems: &HashSet<Stem>) -> Result<usize, Error> {
        let mut files = BTreeSet::new();
        self.archive.list(&self.timeline, "", |name, text| {
            let (stem, is_part) = (name.stem(), !matches!(name, Name::Segment(_)));
            if stems.contains(&stem) {
                files.insert((stem.order(), stem.kind != Kind::Base, is_part, text.to_owned()));
                if files.len() > DELETIONS_MAX {
                    files.pop_last();
                }
            }
        })?;
        files.iter().try_for_each(|(.., name)| self.archive.delete(name))?;
        Ok(files.len())
    }
}
