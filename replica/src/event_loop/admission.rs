//! Admission control for writes by quota and disk space, and the handling of a full disk.
//!
//! A write that grows the data is admitted only if the database file and the WAL have space for it
//! and for all admitted writes that are not yet applied. The database file reserves that space from
//! the file system immediately, so the space is still available at apply time. Rejecting a write
//! raises this member's NOSPACE alarm, which is cleared once, for 60 s, at least 10% of the quota
//! has been free and the disk has had space to spare. But if the shortage is this member's own and
//! the others form a healthy quorum, it becomes unavailable instead ([`crate::health`]).
//!
//! The disk can still fill up, because of another process or because a follower's disk is smaller
//! than the leader's. Entries that were already accepted are then neither lost nor rejected: they
//! wait for space in the WAL or, once committed, in the database file, and are retried every 100
//! ms. Reads are served meanwhile.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::margin::Margin;
use super::reclaim::cancel_slow_readers;
use super::{Context, Event, Host};
use crate::health::{Cause, Scope};
use crate::planted::{Bug, planted};
use crate::{Alarm, AlarmAction, AlarmType, Demand, Fatal, Now, RaftCommand, SpaceAlarm, Verdict};

/// The retry interval for work that found the disk full.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// By how much the cost of a write may exceed the size of its request.
const WRITE_OVERHEAD_BYTES: u64 = 512 << 10;

/// Why there is no space. Clients get the same error for each, but the remedies differ.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Shortage {
    #[default]
    Quota,
    /// The quota is reached, but a running compaction may free space.
    Compaction,
    /// The file system of the WAL is full.
    WalDisk,
    /// That of the database file is.
    TreeDisk,
    /// The database file has reached the limit of its memory mapping.
    AddressSpace,
}

impl Shortage {
    fn of_quota(cx: &Context<impl Host>) -> Self {
        if cx.machine.is_compacting() { Self::Compaction } else { Self::Quota }
    }

    fn of_tree(cx: &Context<impl Host>) -> Self {
        if cx.machine.store().stats().tree.is_at_size_limit {
            Self::AddressSpace
        } else {
            Self::TreeDisk
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Admission {
    /// The cause of the last rejection.
    shortage: Shortage,
    /// The total demand of the writes that were admitted but are not yet applied.
    admitted: Demand,
    pub(super) margin: Margin,
    alarm: SpaceAlarm,
    /// When to retry the work that found the disk full. `None` if nothing is stalled.
    retry_at: Option<Now>,
}

impl Admission {
    /// Reserves space for a write. If it does not fit, returns false and records the shortage.
    pub(super) fn admit(
        &mut self,
        demand: Demand,
        cx: &mut Context<impl Host>,
    ) -> Result<bool, Fatal> {
        if demand.cost == 0 {
            return Ok(true);
        }
        let mut sum = self.admitted;
        sum.add(demand);
        let cost = if planted(Bug::AdmitBeyondQuota) { demand.cost } else { sum.cost };
        // Each peer may have admitted as much as this member.
        let peers = cx.machine.members().iter().count().saturating_sub(1) as u64;
        let expected = sum.growth.bytes + peers * self.admitted.growth.bytes;
        let shortage = if self.retry_at.is_some() {
            self.shortage
        } else if !cx.shared.quota.admits(cx.quota_bytes(), cost) {
            Shortage::of_quota(cx)
        } else if !cx.consensus.has_space(sum.cost) {
            Shortage::WalDisk
        } else if !self.margin.remains_after(expected, cx) || !make_space(sum, cx)? {
            Shortage::of_tree(cx)
        } else {
            self.admitted = sum;
            return Ok(true);
        };
        self.record(shortage, cx);
        Ok(false)
    }

    /// Releases the reservation of an admitted write that was applied or dropped.
    pub(super) fn release(&mut self, demand: Demand) {
        if demand.cost > 0 {
            self.admitted.subtract(demand);
        }
    }

    /// Whom the last rejection concerns.
    pub(super) fn scope(&self, cx: &Context<impl Host>) -> Scope {
        match self.shortage {
            Shortage::Quota => Scope::Cluster,
            _ => cx.monitor(|monitor, now| monitor.scope(now)),
        }
    }

    /// A caller has rejected its own write. The alarm is proposed at once, because that caller's
    /// next request may list the alarms.
    pub(super) fn on_rejected(
        &mut self,
        is_over_quota: bool,
        cx: &mut Context<impl Host>,
    ) -> Result<(), Fatal> {
        self.record(if is_over_quota { Shortage::of_quota(cx) } else { self.shortage }, cx);
        self.review(cx)
    }

    /// Checks the disk and the quota after puts of `put_bytes`, and before the new size is
    /// published. The member that admitted them may have more space than this one.
    pub(super) fn applied(&mut self, put_bytes: u64, cx: &Context<impl Host>) {
        if put_bytes == 0 {
            return;
        }
        let before = cx.shared.quota_bytes.load(Relaxed);
        self.margin.record(before, cx.quota_bytes(), cx.now);
        if !self.margin.remains_after(0, cx) {
            self.record(Shortage::of_tree(cx), cx);
        }
        if cx.shared.quota.admits(before, put_bytes) {
            return;
        }
        // A running compaction, or later entries of a replay, may free the space again.
        let raft = cx.consensus.status();
        let is_current = raft.leader.is_some() && cx.machine.applied().index >= raft.commit;
        if is_current && !cx.consensus.is_lone() && !cx.machine.is_compacting() {
            self.record(Shortage::Quota, cx);
        }
    }

    /// Reports a shortage that no write to this member has revealed yet.
    pub(super) fn check_own_disk(&mut self, cx: &mut Context<impl Host>) -> Result<(), Fatal> {
        if cx.host.volumes().is_ample() {
            return Ok(());
        }
        if !has_ample_wal_space(cx) {
            self.record(Shortage::WalDisk, cx);
        } else if !self.has_ample_tree_space(None, cx)? {
            self.record(Shortage::of_tree(cx), cx);
        }
        Ok(())
    }

    fn record(&mut self, shortage: Shortage, cx: &Context<impl Host>) {
        self.shortage = shortage;
        let cause = match shortage {
            Shortage::Quota => return self.want_alarm(cx),
            Shortage::Compaction => Cause::Compaction,
            Shortage::WalDisk | Shortage::TreeDisk | Shortage::AddressSpace => Cause::DiskFull,
        };
        self.margin.is_held = true;
        cx.monitor(|monitor, now| monitor.ran_short(cause, now));
    }

    fn want_alarm(&mut self, cx: &Context<impl Host>) {
        if !has_alarm(cx) {
            self.alarm.refused();
        }
    }

    /// Schedules a retry for work that found the disk full and can no longer be rejected.
    pub(super) fn on_disk_full(&mut self, fatal: &Fatal, cx: &mut Context<impl Host>) {
        let shortage =
            if matches!(fatal, Fatal::Log(_)) { Shortage::WalDisk } else { Shortage::of_tree(cx) };
        if !cx.shared.is_disk_full.swap(true, Relaxed) {
            cx.emit(Event::WritesStalled(shortage, fatal));
        }
        self.retry_at = Some(cx.host.now() + RETRY_INTERVAL);
        self.record(shortage, cx);
    }

    /// Returns whether stalled work is to be retried now, and then prepares that.
    pub(super) fn begin_retry(&mut self, cx: &mut Context<impl Host>) -> bool {
        let is_due = self.retry_at.take_if(|at| *at <= cx.now).is_some();
        if is_due {
            cancel_slow_readers(cx);
            cx.machine.recheck_space();
            cx.consensus.prepare();
            // The next checkpoint shows whether space is available again.
            cx.checkpoints.no_later_than(cx.now);
        }
        is_due
    }

    /// A checkpoint had enough space. That ends the stall, unless other work still waits.
    pub(super) fn on_space_available(&self, cx: &mut Context<impl Host>) {
        if self.retry_at.is_none() && cx.shared.is_disk_full.swap(false, Relaxed) {
            cx.emit(Event::WritesResumed);
        }
    }

    pub(super) fn deadline(&self, cx: &Context<impl Host>) -> Option<Now> {
        self.retry_at.into_iter().chain(self.alarm.deadline(has_alarm(cx))).min()
    }

    /// Raises or clears this member's NOSPACE alarm.
    pub(super) fn review(&mut self, cx: &mut Context<impl Host>) -> Result<(), Fatal> {
        self.review_shortage(cx)?;
        self.margin.expire(cx.now);
        let is_raised = has_alarm(cx);
        if !self.alarm.is_due(cx.now, is_raised) {
            return Ok(());
        }
        if matches!(self.shortage, Shortage::WalDisk | Shortage::TreeDisk) {
            cx.consensus.shrink_log()?;
        }
        let is_ample = is_raised && self.has_ample_space(cx.config.quota, cx)?;
        // A member that has restarted no longer knows that it raised the alarm for its disk.
        if is_raised && !is_ample && !cx.consensus.is_lone() && !self.has_ample_space(None, cx)? {
            self.alarm.clear_soon(true);
        }
        let (event, action) = match self.alarm.look(cx.now, is_raised, is_ample) {
            Verdict::Nothing => return Ok(()),
            Verdict::Raise => (Event::RaisingAlarm(self.shortage), AlarmAction::Activate),
            Verdict::Clear => (Event::ClearingAlarm, AlarmAction::Deactivate),
        };
        cx.emit(event);
        cx.propose_internal(RaftCommand::Alarm {
            action,
            member: cx.id.0,
            alarm: AlarmType::NoSpace,
        });
        Ok(())
    }

    /// Finds out whether this member's own shortage has ended, and whether it needs the alarm.
    fn review_shortage(&mut self, cx: &mut Context<impl Host>) -> Result<(), Fatal> {
        let (due, alarm) = cx.monitor(|it, now| (it.shortage_to_recheck(now), it.take_alarm(now)));
        match alarm {
            Some(true) => self.want_alarm(cx),
            Some(false) => self.alarm.withdraw(),
            None => {}
        }
        let has_ended = match due {
            None => false,
            Some(Cause::Compaction) => !cx.machine.is_compacting(),
            Some(_) => {
                if matches!(self.shortage, Shortage::Quota | Shortage::Compaction) {
                    // The monitor has seen the WAL run low before any write was rejected.
                    self.shortage = Shortage::WalDisk;
                }
                cx.consensus.shrink_log()?;
                cancel_slow_readers(cx);
                self.has_ample_space(None, cx)?
            }
        };
        if has_ended {
            self.margin.is_held = false;
            cx.monitor(|monitor, _| monitor.end_shortage());
            // This member may complete a healthy quorum, which must then accept writes.
            if !cx.consensus.is_lone() {
                self.alarm.clear_soon(has_alarm(cx));
            }
        }
        Ok(())
    }

    fn has_ample_space(
        &self,
        quota: Option<u64>,
        cx: &mut Context<impl Host>,
    ) -> Result<bool, Fatal> {
        cx.consensus.prepare();
        let has_wal_space = self.retry_at.is_none() && has_ample_wal_space(cx);
        Ok(has_wal_space && self.has_ample_tree_space(quota, cx)?)
    }

    fn has_ample_tree_space(
        &self,
        quota: Option<u64>,
        cx: &mut Context<impl Host>,
    ) -> Result<bool, Fatal> {
        let reserve = cx.machine.store().stats().tree.reserve_bytes;
        Ok(self.margin.remains_after(reserve, cx) && cx.machine.has_ample_space(quota)?)
    }
}

/// Whether the largest write fits, with its overhead. If only smaller ones did, the shortage would
/// end at each check, and that write would wait until its timeout without an alarm.
fn has_ample_wal_space(cx: &Context<impl Host>) -> bool {
    cx.consensus.has_space(u64::from(cx.config.max_request_bytes) + WRITE_OVERHEAD_BYTES)
}

/// Whether the database file has space for `demand`, if necessary at the cost of slow readers.
fn make_space(demand: Demand, cx: &mut Context<impl Host>) -> Result<bool, Fatal> {
    while !cx.machine.has_space(demand, None)? {
        if !cancel_slow_readers(cx) {
            return Ok(false);
        }
    }
    Ok(true)
}

fn has_alarm(cx: &Context<impl Host>) -> bool {
    cx.machine.alarms().any(|it| it == Alarm { member: cx.id.0, alarm: AlarmType::NoSpace })
}

/// On the leader, clears the NOSPACE alarms of removed members. Each member clears only its own
/// alarm, so these would otherwise stay until an operator disarms them.
pub(super) fn clear_alarms_of_removed(cx: &mut Context<impl Host>) {
    let is_orphaned = |it: &Alarm| {
        cx.leads() && it.alarm == AlarmType::NoSpace && cx.machine.members().was_removed(it.member)
    };
    for Alarm { member, alarm } in Vec::from_iter(cx.machine.alarms().filter(is_orphaned)) {
        cx.propose_internal(RaftCommand::Alarm { action: AlarmAction::Deactivate, member, alarm });
    }
}
