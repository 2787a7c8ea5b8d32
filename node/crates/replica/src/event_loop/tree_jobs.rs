//! Starts the jobs on the database file: installations, sweeps, checkpoints and scrubs.

use std::time::Duration;

use super::checkpoints::CheckpointSchedule;
use super::damage::Damage;
use super::purge::Purge;
use super::reclaim::{limit_spare_space, needs_space_of};
use super::sweeps::Sweeps;
use super::{Calls, Config, Context, Event, Host, shortage};
use crate::space::policy::Reclaimable;
use crate::{ApplyResult, CommandType, Fatal, Now, Reconfigured, TreeDone};

/// How long after a change the reported database size is updated.
const SIZES_DELAY: Duration = Duration::from_millis(100);

/// How often an idle member looks for history that its archiver has released.
const JOURNAL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct TreeJobs<C: Calls> {
    pub(super) sweeps: Sweeps<C>,
    purge: Purge<C>,
    pub(super) damage: Damage,
    /// When to update the reported database size.
    sizes_at: Option<Now>,
    journal_at: Option<Now>,
    /// When to call [`limit_spare_space`] if no checkpoint is due earlier.
    spare_at: Option<Now>,
    /// Whether a checkpoint has finished since the last call of [`Self::start_due_jobs`].
    has_checkpointed: bool,
}

impl<C: Calls> TreeJobs<C> {
    pub(super) fn new(config: &Config, now: Now) -> Self {
        let mut damage = Damage::new(now + config.scrub_delay);
        if config.was_damaged {
            damage.scrub_now(now);
        }
        Self {
            sweeps: Sweeps::new(),
            purge: Purge::new(),
            damage,
            sizes_at: None,
            journal_at: config.journal.then_some(now),
            spare_at: Some(now),
            has_checkpointed: false,
        }
    }

    pub(super) fn deadline(&self, cx: &Context<impl Host>) -> Option<Now> {
        let Self { sizes_at, journal_at, spare_at, .. } = *self;
        let checkpoint = cx.checkpoints.due().filter(|_| cx.machine.can_begin_checkpoint());
        let (sweep, scrub) = (self.sweeps.deadline(cx), self.damage.deadline());
        let purge = self.purge.deadline();
        [checkpoint, sweep, purge, scrub, sizes_at, journal_at, spare_at]
            .into_iter()
            .flatten()
            .min()
    }

    /// Schedules what follows from applying entries of this many bytes.
    pub(super) fn applied(
        &mut self,
        applied: &ApplyResult,
        bytes: usize,
        cx: &mut Context<impl Host>,
    ) {
        // Startup reads members, users and the like before it replays the WAL, and a replay cannot
        // recover the times that the journal records.
        let is_applied = |kind: CommandType| applied.commands()[kind as usize][1] > 0;
        if applied.cluster_changed
            || applied.reconfigured.is_some()
            || [CommandType::Auth, CommandType::Migration, CommandType::MigrationState]
                .into_iter()
                .any(is_applied)
            || cx.journal.is_some()
        {
            cx.checkpoints.make_prompt(cx.now);
        }
        if is_applied(CommandType::Compact) {
            self.sweeps.compacted();
        }
        cx.checkpoints.applied(bytes, cx.now);
        if matches!(applied.reconfigured, Some(Reconfigured::To(_))) {
            // If the WAL is corrupt, the voters in the tree decide whether the member can recover.
            cx.checkpoints.no_later_than(cx.now);
        }
        self.journal_at = self.journal_at.map(|_| cx.now);
        self.sizes_at.get_or_insert(cx.now + SIZES_DELAY);
    }

    pub(super) fn start_due_jobs(&mut self, cx: &mut Context<impl Host>) -> Result<(), Fatal> {
        let now = cx.now;
        let is_due = |time: Option<Now>| time.is_some_and(|at| at <= now);
        if let Some(installation) = cx.machine.installation() {
            cx.host.start_job(installation);
        }
        if is_due(self.journal_at) {
            self.journal_at = Some(now + JOURNAL_INTERVAL);
            limit_journal(cx);
        }
        self.sweeps.start(self.damage.is_known(), cx)?;
        self.damage.poll(cx)?;
        while let Some(responder) = self.sweeps.take_defragmentation(cx) {
            self.purge.start(responder, cx);
        }
        // `has_surplus` queries file locks, and a reader can block an erasure for a long time.
        let may_erase = std::mem::take(&mut self.has_checkpointed) || is_due(self.purge.deadline());
        self.purge.poll(cx)?;
        if self.sizes_at.take_if(|at| *at <= now).is_some() {
            cx.publish_sizes();
        }
        cx.checkpoints.set_dirty_bytes(cx.machine.store().dirty_bytes());
        let ahead = cx.machine.applied().index.0 - cx.machine.checkpointed().0;
        let needs_checkpoint = is_due(cx.checkpoints.due())
            || ahead >= u64::from(cx.config.options.checkpoint_entries.max(1))
            || self.sweeps.is_checkpoint_awaited(cx)
            || (may_erase && cx.machine.store().is_erasing() && cx.machine.has_surplus());
        // A checkpoint that cannot start yet stays due.
        let checkpoints = needs_checkpoint && cx.machine.can_begin_checkpoint();
        if checkpoints || is_due(self.spare_at) {
            let is_defragmenting =
                self.sweeps.is_defragmenting() || cx.machine.store().is_erasing();
            self.spare_at = limit_spare_space(is_defragmenting, cx)?;
        }
        if checkpoints { self.start_checkpoint(cx) } else { Ok(()) }
    }

    fn start_checkpoint(&mut self, cx: &mut Context<impl Host>) -> Result<(), Fatal> {
        let is_saturated = cx.checkpoints.is_saturated(cx.now);
        cx.checkpoints = CheckpointSchedule::new(cx.now);
        let begun = cx.machine.begin_checkpoint();
        cx.publish_sizes();
        let checkpoint = match begun {
            Err(fatal) if fatal.is_full() => {
                shortage::on_disk_full(&fatal, cx);
                return Ok(());
            }
            begun => begun?,
        };
        self.sweeps.count_checkpoint(checkpoint.is_some(), cx);
        if let Some(mut checkpoint) = checkpoint {
            // Clients and watchers mostly read recent records.
            if !is_saturated {
                checkpoint.keep_cached();
            }
            // It follows the jobs that free space in the WAL.
            cx.consensus.queue_checkpoint(checkpoint);
        }
        Ok(())
    }

    pub(super) fn done(
        &mut self,
        done: TreeDone,
        cx: &mut Context<impl Host>,
    ) -> Result<(), Fatal> {
        match done {
            TreeDone::Swept(swept) => return self.sweeps.done(swept, cx),
            TreeDone::Unwritten(ref full) => shortage::on_disk_full(full, cx),
            TreeDone::Checkpointed { ref written, .. } => {
                cx.emit(Event::Checkpointed {
                    bytes: written.bytes(),
                    swept_bytes: written.swept_bytes(),
                });
                self.sizes_at = Some(cx.now);
                self.has_checkpointed = true;
                // Blocks that this checkpoint no longer uses are freed only by later checkpoints.
                // So keep scheduling one more until a checkpoint has nothing to write.
                cx.checkpoints.reclaim(cx.now);
            }
            TreeDone::Scrubbed(scrubbed) => {
                self.damage.scrubbed(scrubbed, cx);
                return Ok(());
            }
        }
        cx.machine.done(done)?.map_or(Ok(()), |index| cx.consensus.checkpointed(index))
    }
}

fn limit_journal(cx: &mut Context<impl Host>) {
    let bytes = cx.journal.as_ref().map_or(0, |journal| journal.progress().bytes);
    let is_disk_full = cx.space.gives_up(Reclaimable::Readers) || needs_space_of(bytes, cx);
    if let Some(limit) = cx.machine.limit_journal(cx.config.limits.quota, is_disk_full) {
        cx.emit(Event::JournalDiscarded { limit });
    }
}
