//! Schedules background maintenance: checkpoints, compaction, automatic compaction, and the
//! *scrub* (a scan of the database file for checksum errors).

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use revd_raft::{Index, Role};
use revd_replica::{
    Applied, ApplyResult, Author, AutoCompaction, Caller, CommandType, DecodedEntry, Fatal,
    RaftCommand, Reconfigured, Rejected, RequestId, TreeDone,
};

use super::checkpoints::CheckpointSchedule;
use super::core::Core;
use super::logging;

/// How long after a change the reported database size is updated.
const SIZES_DELAY: Duration = Duration::from_millis(100);

/// The scrub reads this many bytes per step. With the delay, that is at most 8 MiB/s.
const SCRUB_STEP_BYTES: u64 = 2 << 20;
const SCRUB_STEP_DELAY: Duration = Duration::from_millis(250);
/// The delay between startup and the first scrub.
const SCRUB_INITIAL_DELAY: Duration = Duration::from_secs(600);
/// The delay between the end of one scrub and the start of the next.
const SCRUB_INTERVAL: Duration = Duration::from_secs(86_400);

/// How often an idle member looks for history that its archiver has released.
const JOURNAL_INTERVAL: Duration = Duration::from_secs(1);

/// The core thread's maintenance schedule.
#[derive(Debug)]
pub(super) struct Maintenance {
    /// Corruption that a read has found. The member continues while the quorum needs it.
    pub(super) corruption: Option<revd_mvcc::Fatal>,
    /// When the next scrub step is due. `None` while one is running.
    scrub_at: Option<Instant>,
    /// When to update the reported database size.
    sizes_at: Option<Instant>,
    journal_at: Option<Instant>,
    /// When to call [`Core::limit_spare_space`] if no checkpoint is due earlier.
    pub(super) spare_at: Option<Instant>,
    auto: Option<AutoCompaction>,
    /// The request ID of the automatic compaction in flight, and when it was proposed.
    pending_compaction: Option<(RequestId, Instant)>,
}

impl Maintenance {
    pub(super) fn new(auto: Option<AutoCompaction>, now: Instant) -> Self {
        Self {
            corruption: None,
            scrub_at: Some(now + SCRUB_INITIAL_DELAY),
            sizes_at: None,
            journal_at: None,
            spare_at: Some(now),
            auto,
            pending_compaction: None,
        }
    }
}

impl Core {
    /// Returns when the next maintenance step is due.
    pub(super) fn maintenance_deadline(&self) -> Option<Instant> {
        let sweep = self.sweep_deadline();
        let auto = self.maintenance.auto.as_ref().map(|auto| self.clock.instant(auto.deadline()));
        let Maintenance { scrub_at, sizes_at, journal_at, spare_at, .. } = self.maintenance;
        [sweep, auto, scrub_at, sizes_at, journal_at, spare_at].into_iter().flatten().min()
    }

    /// Schedules the maintenance that follows from applying entries of this many bytes.
    pub(super) fn schedule_after_apply(
        &mut self,
        applied: &ApplyResult,
        bytes: usize,
        now: Instant,
    ) {
        // Startup reads members, users and the like before it replays the WAL, and a replay cannot
        // recover the times that the journal records.
        let is_applied = |kind: CommandType| applied.commands()[kind as usize][1] > 0;
        if applied.cluster_changed
            || applied.reconfigured.is_some()
            || [CommandType::Auth, CommandType::Migration, CommandType::MigrationState]
                .into_iter()
                .any(is_applied)
            || self.shared.journal.get().is_some()
        {
            self.checkpoints.make_prompt(now);
        }
        self.checkpoints.applied(bytes, now);
        if matches!(applied.reconfigured, Some(Reconfigured::To(_))) {
            // If the WAL is corrupt, the voters in the tree decide whether the member can recover.
            self.checkpoints.no_later_than(now);
        }
        self.maintenance.journal_at = self.maintenance.journal_at.map(|_| now);
        self.maintenance.sizes_at.get_or_insert(now + SIZES_DELAY);
    }

    /// Starts the snapshot installation, sweep, scrub step and checkpoint that are due.
    ///
    /// # Errors
    /// [`Fatal`] if the member must stop.
    pub(super) fn start_due_jobs(&mut self, now: Instant) -> Result<(), Fatal> {
        if let Some(installation) = self.machine.installation() {
            self.jobs.start(installation);
        }
        self.limit_journal(now);
        self.start_sweep(now)?;
        self.start_scrub(now);
        if self.maintenance.sizes_at.take_if(|at| *at <= now).is_some() {
            self.publish_sizes();
        }
        self.checkpoints.set_dirty_bytes(self.machine.store().dirty_bytes());
        let ahead = self.machine.applied().index.0 - self.machine.checkpointed().0;
        let is_due = self.checkpoints.due().is_some_and(|at| at <= now)
            || ahead >= u64::from(self.config.checkpoint_entries.max(1))
            || self.is_checkpoint_awaited();
        // A checkpoint that cannot start yet stays due.
        let is_due = is_due && self.machine.can_begin_checkpoint();
        if is_due || self.maintenance.spare_at.is_some_and(|at| at <= now) {
            self.limit_spare_space(now)?;
        }
        if is_due && self.machine.can_begin_checkpoint() {
            let is_saturated = self.checkpoints.is_saturated(now);
            self.checkpoints = CheckpointSchedule::new(now);
            match self.machine.begin_checkpoint() {
                Ok(Some(mut checkpoint)) => {
                    // Clients and watchers mostly read recent records.
                    if !is_saturated {
                        checkpoint.keep_cached();
                    }
                    if let Some(job) = self.consensus.schedule_checkpoint(checkpoint) {
                        self.jobs.start(job);
                    }
                    self.count_checkpoint(true, now);
                    self.on_space_available();
                }
                Ok(None) => {
                    self.count_checkpoint(false, now);
                    self.on_space_available();
                }
                Err(fatal) if fatal.is_full() => self.on_disk_full(now, &fatal),
                Err(fatal) => return Err(fatal),
            }
            self.publish_sizes();
        }
        Ok(())
    }

    pub(super) fn start_journal(&mut self, is_wanted: bool) -> Result<(), revd_mvcc::Fatal> {
        if is_wanted {
            let journal = self.machine.enable_journal()?;
            self.shared.journal.get_or_init(|| journal);
        } else if self.machine.has_stored_journal()? {
            tracing::warn!(
                "this member last ran with --archive-url, and now archives nothing; if no other \
                 member has that flag, the timeline ends here"
            );
        }
        Ok(())
    }

    fn limit_journal(&mut self, now: Instant) {
        if self.maintenance.journal_at.is_some_and(|at| now < at) {
            return;
        }
        self.maintenance.journal_at = self.shared.journal.get().map(|_| now + JOURNAL_INTERVAL);
        let is_disk_full = self.shared.is_disk_full.load(Relaxed)
            || self.shared.journal.get().is_some_and(|it| self.needs_space_of(it.progress().bytes));
        if let Some(limit) = self.machine.limit_journal(self.config.quota(), is_disk_full) {
            tracing::warn!(
                limit,
                revision = self.machine.store().revision().0,
                "the archive is too far behind, so this member has stopped keeping the changes up \
                 to this revision for it; the archive gets a gap unless another member has them"
            );
        }
    }

    fn start_scrub(&mut self, now: Instant) {
        if self.maintenance.scrub_at.is_none_or(|at| now < at) {
            return;
        }
        self.maintenance.scrub_at = match self.machine.scrub(SCRUB_STEP_BYTES) {
            Some(scrub) => {
                self.jobs.start(scrub);
                None
            }
            // A snapshot blocks the scrub. Retry later.
            None => Some(now + SCRUB_STEP_DELAY),
        };
    }

    fn scrubbed(&mut self, bytes: u64, now: Instant) {
        self.shared.meters.scrubbed_bytes.add(bytes);
        let delay = if self.machine.has_scrubbed_all() {
            logging::scrubbed();
            SCRUB_INTERVAL
        } else {
            SCRUB_STEP_DELAY
        };
        self.maintenance.scrub_at = Some(now + delay);
    }

    /// Handles the result of a tree job. See [`revd_replica::Machine::done`].
    ///
    /// # Errors
    /// [`Fatal`] if the member must stop.
    pub(super) fn on_tree_job_done(
        &mut self,
        done: TreeDone,
        now: Instant,
    ) -> Result<Option<Index>, Fatal> {
        if let TreeDone::Checkpointed { written, .. } = &done {
            self.shared.storage_meters.compaction.add(written.swept_bytes());
            self.shared.storage_meters.checkpoint.add(written.bytes() - written.swept_bytes());
            self.maintenance.sizes_at = Some(now);
            // Blocks that this checkpoint no longer uses are freed only by later checkpoints. So
            // keep scheduling one more until a checkpoint has nothing to write.
            self.checkpoints.reclaim(now);
        }
        if let TreeDone::Unwritten(full) = &done {
            self.on_disk_full(now, full);
        }
        if let TreeDone::Scrubbed(scrubbed) = &done {
            let bytes = scrubbed.bytes;
            let released = self.machine.done(done)?;
            self.scrubbed(bytes, now);
            return Ok(released);
        }
        match done {
            TreeDone::Swept(swept) => self.on_swept(swept, now).map(|()| None),
            done => self.machine.done(done),
        }
    }

    /// Proposes an automatic compaction, if one is due.
    pub(super) fn auto_compact(&mut self, now: Instant) {
        let (at, is_leader) = (self.clock.at(now), self.role.role == Role::Leader);
        let current = self.machine.store().revision().0;
        let Some(auto) = &mut self.maintenance.auto else { return };
        if !is_leader && self.maintenance.pending_compaction.take().is_some() {
            auto.done(at, false);
        }
        let Some(revision) = auto.due(at, current, is_leader) else { return };
        logging::auto_compaction_starts(&self.config, revision);
        let command = RaftCommand::Compact { revision, physical: false };
        let author = Author::from(&Caller::Internal);
        let request = self.shared.next_request_id();
        let bytes = command.encode(request, &author);
        match self.consensus.submit(bytes, DecodedEntry { request, author, command }) {
            Ok(()) => self.maintenance.pending_compaction = Some((request, now)),
            Err(error) => {
                logging::auto_compaction_failed(&self.config, revision, &error);
                auto.done(at, false);
            }
        }
    }

    /// Handles the result of a proposal that has no waiting call, in case it is the automatic
    /// compaction.
    pub(super) fn on_internal_proposal_applied(
        &mut self,
        id: RequestId,
        result: &Result<Applied, Rejected>,
        now: Instant,
    ) {
        let Some((_, since)) =
            self.maintenance.pending_compaction.take_if(|(request, _)| *request == id)
        else {
            return;
        };
        // A client may have compacted the same revision in the meantime.
        let compacted = Rejected::KeySpace(revd_mvcc::Rejected::Compacted);
        let is_compacted = match result {
            Ok(_) => true,
            Err(rejected) => *rejected == compacted,
        };
        logging::auto_compaction_done(&self.config, is_compacted, since.elapsed());
        let at = self.clock.at(now);
        if let Some(auto) = &mut self.maintenance.auto {
            auto.done(at, is_compacted);
        }
    }
}
