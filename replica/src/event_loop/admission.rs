//! Admission control for writes by quota and disk space, and the handling of a full disk.
//!
//! A write that grows the data is admitted only if the database file and the WAL have space for it
//! and for all admitted writes that are not yet applied. The database file reserves that space from
//! the file system immediately, so the space is still available at apply time. Rejecting a write
//! raises this member's NOSPACE alarm, which is cleared once, for 60 s, at least 10% of the quota
//! has been free and the disk has had space to spare. But if the shortage is this member's own and
//! the others form a healthy quorum, it becomes unavailable instead ([`revd_replica::health`]).
//!
//! The disk can still fill up, because of another process or because a follower's disk is smaller
//! than the leader's. Entries that were already accepted are then neither lost nor rejected: they
//! wait for space in the WAL or, once committed, in the database file, and are retried every 100
//! ms. Reads are served meanwhile.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use revd_disk::Disk;
use revd_mvcc::Quota;
use revd_raft::Role;
use revd_replica::health::{Cause, Scope};
use revd_replica::job::PersistJob;
use revd_replica::{
    Alarm, AlarmAction, AlarmType, Demand, Fatal, RaftCommand, SpaceAlarm, Verdict,
};

use super::core::Core;
use super::jobs;
use super::logging;
use super::margin::Margin;
use crate::handle::PersistResult;

/// The retry interval for work that found the disk full.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Why there is no space. Clients get the same error for each, but the remedies differ.
#[derive(Debug, Default)]
pub(super) enum Shortage {
    #[default]
    Quota,
    /// The quota is reached, but a running compaction may free space.
    Compaction,
    /// The file system of this directory is full.
    Disk(PathBuf),
    /// The database file has reached the limit of its memory mapping.
    AddressSpace,
}

/// The core thread's state for admission control and stalled writes.
#[derive(Debug, Default)]
pub(super) struct Admission {
    tree_dir: PathBuf,
    wal_dir: PathBuf,
    /// The cause of the last rejection.
    shortage: Shortage,
    /// The total demand of the pending proposals that were admitted but are not yet applied.
    admitted: Demand,
    pub(super) margin: Margin,
    alarm: SpaceAlarm,
    /// WAL writes that are waiting for space, or for the previous write to finish.
    unwritten: VecDeque<PersistJob>,
    /// Whether the event loop has a WAL write to perform or in flight.
    pub(super) is_writing: bool,
    /// When to retry the work that found the disk full. `None` if nothing is stalled.
    retry_at: Option<Instant>,
}

impl Admission {
    /// Creates the state for the member in `dir`.
    pub(super) fn new(disk: &dyn Disk, dir: &Path) -> Self {
        let wal = dir.join(revd_replica::raft_log::store::FOLDER);
        // The path is used only in log lines, so fall back to the unresolved link.
        let wal_dir = disk.link_target(&wal).ok().flatten().unwrap_or(wal);
        Self { tree_dir: dir.to_owned(), wal_dir, ..Self::default() }
    }
}

impl Core {
    /// Reserves space for a proposal. If it does not fit, returns false and schedules this member's
    /// NOSPACE alarm.
    ///
    /// # Errors
    /// [`Fatal`] if the member must stop.
    pub(super) fn admit(&mut self, demand: Demand) -> Result<bool, Fatal> {
        if demand.cost == 0 {
            return Ok(true);
        }
        let mut sum = self.admission.admitted;
        sum.add(demand);
        // Each peer may have admitted as much as this member.
        let peers = self.machine.members().iter().count().saturating_sub(1) as u64;
        let expected = sum.growth.bytes + peers * self.admission.admitted.growth.bytes;
        let shortage = if self.admission.retry_at.is_some() {
            None
        } else if !self.quota().admits(self.machine.store().bytes_in_use(), sum.cost) {
            Some(self.quota_shortage())
        } else if !self.consensus.has_space(sum.cost) {
            Some(Shortage::Disk(self.admission.wal_dir.clone()))
        } else if !self.has_margin_after(expected) || !self.make_space(sum)? {
            Some(self.tree_shortage())
        } else {
            self.admission.admitted = sum;
            return Ok(true);
        };
        self.record_shortage(shortage);
        Ok(false)
    }

    /// Reports a shortage that no write to this member has revealed yet.
    pub(super) fn check_own_disk(&mut self) -> Result<(), Fatal> {
        if !self.jobs.volumes.is_ample() && !self.has_ample_tree_space(None)? {
            self.record_shortage(Some(self.tree_shortage()));
        }
        Ok(())
    }

    fn has_ample_tree_space(&mut self, quota: Option<u64>) -> Result<bool, Fatal> {
        let reserve = self.machine.store().stats().tree.reserve_bytes;
        Ok(self.has_margin_after(reserve) && self.machine.has_ample_space(quota)?)
    }

    /// Checks the disk and the quota after puts of `put_bytes` were added to `used` bytes.
    pub(super) fn check_applied_puts(&mut self, used: u64, put_bytes: u64, now: Instant) {
        if put_bytes > 0 {
            self.admission.margin.record(used, self.machine.store().bytes_in_use(), now);
            if !self.has_margin_after(0) {
                self.record_shortage(Some(self.tree_shortage()));
            }
            self.check_quota(used, put_bytes);
        }
    }

    /// Raises the alarm if puts of `put_bytes` were applied although they did not fit beside the
    /// `used` bytes. The member that admitted them may have a higher quota than this one.
    fn check_quota(&mut self, used: u64, put_bytes: u64) {
        if self.quota().admits(used, put_bytes) {
            return;
        }
        // A running compaction, or later entries of a replay, may free the space again.
        let (raft, applied) = (self.consensus.status(), self.machine.applied());
        let is_current = raft.leader.is_some() && applied.index >= raft.commit;
        if is_current && !self.consensus.is_lone() && !self.machine.is_compacting() {
            self.record_shortage(Some(Shortage::Quota));
        }
    }

    fn quota(&self) -> Quota {
        self.config.quota().map_or(Quota::UNLIMITED, Quota::new)
    }

    pub(super) fn quota_shortage(&self) -> Shortage {
        if self.machine.is_compacting() { Shortage::Compaction } else { Shortage::Quota }
    }

    /// Whom the last rejection concerns.
    pub(super) fn shortage_scope(&self) -> Scope {
        match self.admission.shortage {
            Shortage::Quota => Scope::Cluster,
            _ => self.shared.health.with(|monitor, now| monitor.scope(now)),
        }
    }

    fn tree_shortage(&self) -> Shortage {
        match self.machine.store().stats().tree.is_at_size_limit {
            true => Shortage::AddressSpace,
            false => Shortage::Disk(self.admission.tree_dir.clone()),
        }
    }

    /// Releases the reservation of an admitted proposal that was applied or dropped.
    pub(super) fn release_demand(&mut self, demand: Demand) {
        self.admission.admitted.subtract(demand);
    }

    /// Records that a write was rejected for lack of space, by the core thread or by a handle.
    /// `None` keeps the previous cause, and is used while earlier writes are still stalled.
    pub(super) fn record_shortage(&mut self, shortage: Option<Shortage>) {
        if let Some(shortage) = shortage {
            self.admission.shortage = shortage;
        }
        let cause = match self.admission.shortage {
            Shortage::Quota => return self.want_space_alarm(),
            Shortage::Compaction => Cause::Compaction,
            Shortage::Disk(_) | Shortage::AddressSpace => Cause::DiskFull,
        };
        self.admission.margin.is_held = true;
        self.shared.health.with(|monitor, now| monitor.ran_short(cause, now));
    }

    fn want_space_alarm(&mut self) {
        if !self.has_space_alarm() {
            self.admission.alarm.refused();
        }
    }

    /// Finds out whether this member's own shortage has ended, and whether it needs the alarm.
    fn review_shortage(&mut self, now: Instant) -> Result<(), Fatal> {
        let (due, alarm) =
            self.shared.health.with(|it, now| (it.shortage_to_recheck(now), it.take_alarm(now)));
        match alarm {
            Some(true) => self.want_space_alarm(),
            Some(false) => self.admission.alarm.withdraw(),
            None => {}
        }
        let has_ended = match due {
            None => false,
            Some(Cause::Compaction) => !self.machine.is_compacting(),
            Some(_) => {
                if matches!(self.admission.shortage, Shortage::Quota | Shortage::Compaction) {
                    // The monitor has seen the WAL run low before any write was rejected.
                    self.admission.shortage = Shortage::Disk(self.admission.wal_dir.clone());
                }
                self.consensus.shrink_log()?;
                self.cancel_slow_readers(now);
                let has_space = self.has_ample_space(None)?;
                self.process_ready(now)?;
                has_space
            }
        };
        if has_ended {
            self.admission.margin.is_held = false;
            self.shared.health.with(|monitor, _| monitor.end_shortage());
            // This member may complete a healthy quorum, which must then accept writes.
            if !self.consensus.is_lone() {
                self.admission.alarm.clear_soon(self.has_space_alarm());
            }
        }
        Ok(())
    }

    /// Queues `next`, and writes the queued entries to the WAL in order until the disk is full. A
    /// single-member cluster writes within the iteration; other clusters write after it.
    ///
    /// # Errors
    /// [`Fatal`] if the member must stop.
    pub(super) fn persist(&mut self, next: Option<PersistJob>) -> Result<(), Fatal> {
        self.admission.unwritten.extend(next);
        while !self.admission.is_writing
            && let Some(job) = self.admission.unwritten.pop_front()
        {
            if !self.consensus.is_lone() {
                self.admission.is_writing = true;
                *self.next_write.lock() = Some(job);
            } else if !self.finish_write(jobs::write(job))? {
                break;
            }
        }
        Ok(())
    }

    /// Handles the result of a write by the event loop, and starts the next write.
    ///
    /// # Errors
    /// [`Fatal`] if the member must stop.
    pub(super) fn persisted(&mut self, written: PersistResult) -> Result<(), Fatal> {
        self.admission.is_writing = false;
        if self.finish_write(written)? { self.persist(None) } else { Ok(()) }
    }

    /// Handles the result of a WAL write. If the disk was full, requeues the write and returns
    /// false.
    fn finish_write(&mut self, written: PersistResult) -> Result<bool, Fatal> {
        let PersistResult { job, outcome, took } = written;
        match outcome {
            Ok(done) => {
                self.count_wal_write(job.bytes() as u64);
                self.shared.meters.wal_sync.record(took);
                logging::synced(took);
                self.consensus.done(done)?;
                self.traces.written(|| self.consensus.status().persisted, took);
                Ok(true)
            }
            Err(fatal) if fatal.is_full() => {
                self.admission.unwritten.push_front(job);
                self.on_disk_full(Instant::now(), &fatal);
                Ok(false)
            }
            Err(fatal) => Err(fatal),
        }
    }

    fn count_wal_write(&self, entry_bytes: u64) {
        let (meters, wal) =
            (&self.shared.storage_meters, self.consensus.log().wal().bytes_written());
        self.shared.meters.wal_bytes.add(entry_bytes);
        meters.wal_padding.set(wal.batches.saturating_sub(self.shared.meters.wal_bytes.get()));
        meters.wal_zeros.set(wal.zeros);
    }

    /// Schedules a retry for work that found the disk full and can no longer be rejected.
    pub(super) fn on_disk_full(&mut self, now: Instant, fatal: &Fatal) {
        let shortage = match fatal {
            Fatal::Log(_) => Shortage::Disk(self.admission.wal_dir.clone()),
            _ => self.tree_shortage(),
        };
        if !self.shared.is_disk_full.swap(true, Relaxed) {
            logging::writes_stalled(&shortage, fatal);
        }
        self.admission.retry_at = Some(now + RETRY_INTERVAL);
        self.record_shortage(Some(shortage));
    }

    /// Returns when [`Core::check_space`] is next due.
    pub(super) fn space_deadline(&self) -> Option<Instant> {
        let alarm = self.admission.alarm.deadline(self.has_space_alarm());
        [self.admission.retry_at, alarm.map(|at| self.clock.instant(at))]
            .into_iter()
            .flatten()
            .min()
    }

    /// Retries stalled writes, and raises or clears this member's NOSPACE alarm.
    ///
    /// # Errors
    /// [`Fatal`] if the member must stop.
    pub(super) fn check_space(&mut self, now: Instant) -> Result<(), Fatal> {
        if self.admission.retry_at.is_some_and(|at| at <= now) {
            self.retry_stalled_writes(now)?;
        }
        self.review_shortage(now)?;
        self.admission.margin.expire(now);
        let (at, is_raised) = (self.clock.at(now), self.has_space_alarm());
        if !self.admission.alarm.is_due(at, is_raised) {
            return Ok(());
        }
        if matches!(self.admission.shortage, Shortage::Disk(_)) {
            self.consensus.shrink_log()?;
            self.process_ready(now)?;
        }
        let is_ample = is_raised && self.has_ample_space(self.config.quota())?;
        // A member that has restarted no longer knows that it raised the alarm for its disk.
        if is_raised && !is_ample && !self.consensus.is_lone() && !self.has_ample_space(None)? {
            self.admission.alarm.clear_soon(true);
        }
        let config = &self.config;
        let action = match self.admission.alarm.look(at, is_raised, is_ample) {
            Verdict::Nothing => return Ok(()),
            Verdict::Raise => {
                let in_use = self.machine.store().bytes_in_use();
                logging::raising_space_alarm(&self.admission.shortage, config, in_use);
                AlarmAction::Activate
            }
            Verdict::Clear => {
                logging::clearing_space_alarm(config);
                AlarmAction::Deactivate
            }
        };
        let Alarm { member, alarm } = self.space_alarm();
        self.propose_internal(RaftCommand::Alarm { action, member, alarm });
        self.process_ready(now)
    }

    fn retry_stalled_writes(&mut self, now: Instant) -> Result<(), Fatal> {
        self.admission.retry_at = None;
        self.drop_cancelled_calls(now);
        self.cancel_slow_readers(now);
        self.machine.recheck_space();
        self.consensus.prepare();
        if !self.admission.unwritten.is_empty() {
            // Free WAL space: drop the entries retained for followers, and write another checkpoint
            // so that older segments are no longer needed.
            self.consensus.give_up_spare()?;
            match self.machine.renew_checkpoint() {
                Err(fatal) if fatal.is_full() => self.on_disk_full(now, &fatal),
                done => done?,
            }
            self.persist(None)?;
        }
        if self.machine.is_stalled() {
            self.apply(Vec::new(), now)?;
        }
        // The next checkpoint shows whether space is available again.
        self.checkpoints.no_later_than(now);
        Ok(())
    }

    /// Called when a checkpoint had enough space. Clears the full-disk state unless other work is
    /// still stalled.
    pub(super) fn on_space_available(&mut self) {
        if self.admission.retry_at.is_none() && self.shared.is_disk_full.swap(false, Relaxed) {
            logging::writes_resumed();
        }
    }

    /// On the leader, clears the NOSPACE alarms of removed members. Each member clears only its own
    /// alarm, so these would otherwise stay until an operator disarms them.
    pub(super) fn clear_alarms_of_removed(&mut self) {
        if self.role.role != Role::Leader {
            return;
        }
        let members = self.machine.members();
        let is_orphaned =
            |alarm: &Alarm| alarm.alarm == AlarmType::NoSpace && members.was_removed(alarm.member);
        for Alarm { member, alarm } in self.machine.alarms().filter(is_orphaned).collect::<Vec<_>>()
        {
            let action = AlarmAction::Deactivate;
            self.propose_internal(RaftCommand::Alarm { action, member, alarm });
        }
    }

    fn has_ample_space(&mut self, quota: Option<u64>) -> Result<bool, Fatal> {
        self.consensus.prepare();
        let has_wal_space = self.admission.retry_at.is_none() && self.consensus.has_space(0);
        Ok(has_wal_space && self.has_ample_tree_space(quota)?)
    }

    fn space_alarm(&self) -> Alarm {
        Alarm { member: self.consensus.status().id.0, alarm: AlarmType::NoSpace }
    }

    fn has_space_alarm(&self) -> bool {
        let own = self.space_alarm();
        self.machine.alarms().any(|raised| raised == own)
    }
}
