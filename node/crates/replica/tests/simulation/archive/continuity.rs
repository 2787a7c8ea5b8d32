//! Checks that the archive loses nothing without a reason. A journal may lose changes to a
//! snapshot, a limit or a disk fault, but not to a kill, a power failure or a compaction.

use revd_archive::{Error, Moment, Timeline};
use revd_replica::journal::Progress;
use revd_sim::{Checked, Time, Violation, ensure};

use super::{Archiving, POLL_INTERVAL};
use crate::event::{MS, SECOND};
use crate::world::World;

/// Longer than the backoff that failed jobs can reach within a run.
const COMPLETE_DEADLINE: Time = 60 * SECOND;

/// What has happened to a member, in all its incarnations.
#[derive(Clone, Default)]
pub(super) struct MemberHistory {
    /// When it last applied each log index.
    pub(super) applied_at: Vec<Time>,
    /// Its journal has a reason to lack the entries up to this index.
    pub(super) discarded: u64,
    pub(super) had_disk_fault: bool,
    /// Since when it has been running, reaching the store, and holding the archive's next change.
    pub(super) able_since: Time,
}

impl MemberHistory {
    pub(super) fn started(&mut self, journal: &Progress, time: Time) {
        let has_snapshot = journal.end.index as usize >= self.applied_at.len().max(2);
        if has_snapshot || self.had_disk_fault {
            self.discarded = self.discarded.max(journal.start.index);
        }
        self.able_since = time;
    }

    pub(super) fn check_journal(
        &mut self,
        journal: &Progress,
        archived: u64,
        is_current: bool,
        time: Time,
    ) -> Checked {
        let (start, end) = (journal.start.index, journal.end.index);
        ensure!(
            start <= archived.max(self.discarded).max(1),
            "has dropped its journal up to {start}, but the archive ends at {archived}"
        );
        // A segment without changes claims that nothing has changed, which needs a current member.
        let can_write = journal.pending_since.is_some() || is_current;
        if !(start..end).contains(&archived) || !can_write {
            self.able_since = time;
        }
        Ok(())
    }
}

/// The oldest and the newest state that could be restored at the last check.
#[derive(Clone, Copy, Debug)]
pub(super) struct Promise(Moment, Moment);

impl Archiving {
    /// A member tries to start a timeline, or to record a gap.
    pub(super) fn check_new_chain(
        &mut self,
        idx: usize,
        journal: &Progress,
        archived: u64,
        time: Time,
    ) -> Checked {
        self.chains += 1;
        if archived == 0 {
            return Ok(());
        }
        let has_lost = journal.start.index > archived || self.members[idx].had_disk_fault;
        ensure!(has_lost, "starts a chain, but could continue at {archived}: {journal:?}");
        let is_able =
            |it: &MemberHistory| it.able_since > 0 && it.able_since + 3 * POLL_INTERVAL < time;
        let able = self.members.iter().position(is_able).map(|other| other + 1);
        ensure!(able.is_none(), "starts a chain, but member {able:?} could continue at {archived}");
        Ok(())
    }

    pub(super) fn timelines(&self) -> Checked<Vec<Timeline>> {
        match self.reader.timelines() {
            Err(Error::Empty(_)) if self.store.archived() == 0 => Ok(Vec::new()),
            result => result.map_err(|error| Violation(error.to_string())),
        }
    }

    /// What could be restored stays restorable for the retention period, and the newest state for
    /// ever.
    pub(super) fn check_retention(&mut self, timelines: &[Timeline], time: Time) -> Checked {
        let spans: Vec<_> = timelines.iter().flat_map(Timeline::spans).collect();
        let first = spans.iter().map(|span| span.first).min_by_key(|it| it.time);
        let last = spans.iter().map(|span| span.last).max_by_key(|it| it.revision);
        let current = first.zip(last).map(|(first, last)| Promise(first, last));
        let Some(old) = std::mem::replace(&mut self.promise, current) else { return Ok(()) };
        let expired = (time / MS).saturating_sub(self.options.retention.as_millis() as u64);
        let is_kept = current.is_some_and(|Promise(first, last)| {
            first.time.unix_ms() <= old.0.time.unix_ms().max(expired)
                && last.revision >= old.1.revision
        });
        ensure!(is_kept, "the archive had {old:?}, and now has {spans:?}");
        Ok(())
    }

    fn check_complete(&mut self, world: &mut World) -> Checked {
        let (mut timelines, revision) = (self.timelines()?, world.oracle.model.revision);
        let spans: Vec<_> = timelines.iter().flat_map(Timeline::spans).collect();
        let has_end = spans.iter().any(|span| span.last.revision == revision);
        ensure!(has_end, "the archive does not reach revision {revision}: {spans:?}");
        // If a first base is on a branch that another one overtakes, it stays a span of its own.
        let alone = spans.iter().filter(|it| it.first == it.last && it.last.revision < revision);
        let chains = (spans.len() - alone.count()).max(timelines.len());
        ensure!(chains <= self.chains, "the archive has a gap without a reason: {spans:?}");
        for timeline in &mut timelines {
            let verified = timeline.verify().map_err(|error| Violation(error.to_string()))?;
            ensure!(verified.problems.is_empty(), "verify finds {:?}", verified.problems);
            self.totals.compared_bases += verified.compared_bases as u64;
        }
        self.totals.unbroken += u64::from(chains == 1);
        Ok(())
    }
}

/// After the faults have ended, the archive must reach the last revision and pass verification.
pub(super) fn wait_until_complete(world: &mut World) -> Checked {
    let deadline = world.time + COMPLETE_DEADLINE;
    loop {
        world.pass(SECOND)?;
        let result = world.with_archive(Archiving::check_complete);
        if result.is_ok() || world.time > deadline {
            return result;
        }
    }
}
