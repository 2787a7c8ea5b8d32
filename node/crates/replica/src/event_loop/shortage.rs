//! Gives the [policy](crate::space::policy) for a lack of space its inputs, and carries out its
//! decisions.
//!
//! The free space that the host reports is only an estimate. It may make the member try an
//! allocation, but only one that fails is a shortage.

use std::sync::atomic::Ordering::Relaxed;

use revd_mvcc::Quota;
use revd_mvcc::store::SpaceEstimate;
use revd_raft::NodeId;

use super::reclaim::{awaits_readers, reclaim};
use super::{Context, Event, Host};
use crate::health::{Cause, Scope};
use crate::planted::{Bug, planted};
use crate::space::policy::{Cluster, Input, Shortage};
use crate::state::alarms::RaisedBy;
use crate::{Alarm, AlarmAction, AlarmType, Command, Demand, Fatal, Now};

/// By how much the cost of a write may exceed the size of its request.
const WRITE_OVERHEAD_BYTES: u64 = 512 << 10;

/// Reserves the space for a write, beside the `admitted` ones that are not yet applied. Returns
/// false if it does not fit.
pub(super) fn admit(
    demand: Demand,
    admitted: Demand,
    cx: &mut Context<impl Host>,
) -> Result<bool, Fatal> {
    if demand.cost == 0 || cx.space.is_stalled() {
        return Ok(demand.cost == 0);
    }
    let mut sum = admitted;
    sum.add(demand);
    let cost = if planted(Bug::AdmitBeyondQuota) { demand.cost } else { sum.cost };
    // Each peer may have admitted as much as this member.
    let peers = cx.machine.members().iter().count().saturating_sub(1) as u64;
    let shortage = if !cx.shared.quota().admits(cx.quota_bytes(), cost) {
        of_quota(cx)
    } else if !cx.consensus.has_space(sum.cost) {
        Shortage::WalDisk
    } else if !has_margin(sum.growth.bytes + peers * admitted.growth.bytes, cx)?
        || !cx.machine.has_space(sum, None)?
    {
        of_tree(cx)
    } else {
        return Ok(true);
    };
    report(Input::Lacks(shortage), cx);
    Ok(false)
}

/// Checks the disk and the quota after puts of `put_bytes`, and before the new size is published.
/// The member that admitted them may have more space than this one.
pub(super) fn applied(put_bytes: u64, cx: &mut Context<impl Host>) -> Result<(), Fatal> {
    if put_bytes == 0 {
        return Ok(());
    }
    let before = cx.shared.quota_bytes.load(Relaxed);
    cx.margin.record(before, cx.quota_bytes(), cx.now);
    if !has_margin(0, cx)? {
        report(Input::Overrun(of_tree(cx)), cx);
    }
    if cx.shared.quota().admits(before, put_bytes) {
        return Ok(());
    }
    // A running compaction, or later entries of a replay, may free the space again.
    let raft = cx.consensus.status();
    let is_current = raft.leader.is_some() && cx.machine.applied().index >= raft.commit;
    if is_current && !cx.consensus.is_lone() && !cx.machine.is_compacting() {
        report(Input::Overrun(Shortage::Quota), cx);
    }
    Ok(())
}

/// A caller has rejected its own write for the quota. The alarm is proposed at once, because that
/// caller's next request may list the alarms.
pub(super) fn on_over_quota(cx: &mut Context<impl Host>) {
    report(Input::Lacks(of_quota(cx)), cx);
    propose_own_alarm(cx);
}

/// Adopts the cluster's quota, or else the configured one. An operator who raises it means to end
/// the alarm.
pub(super) fn update_quota(cx: &mut Context<impl Host>) {
    cx.config.limits.quota = cx.machine.tenancy().quota(cx.own_quota);
    let quota = cx.config.limits.quota.map_or(Quota::UNLIMITED, Quota::new);
    if quota.bytes() == cx.shared.quota().bytes() {
        return;
    }
    cx.monitor(|monitor, _| monitor.options.quota = cx.config.limits.quota);
    let is_raised = quota.bytes() > cx.shared.quota.swap(quota.bytes(), Relaxed);
    if is_raised && cx.quota_bytes() < quota.bytes() {
        report(Input::QuotaRaised, cx);
    }
}

/// Work that can no longer be rejected has found the disk full. [`review`] has it retried.
pub(super) fn on_disk_full(fatal: &Fatal, cx: &mut Context<impl Host>) {
    let shortage = if matches!(fatal, Fatal::Log(_)) { Shortage::WalDisk } else { of_tree(cx) };
    if !cx.space.is_stalled() {
        cx.emit(Event::WritesStalled(shortage, fatal));
    }
    report(Input::Failed(shortage), cx);
}

pub(super) fn on_no_room_for_snapshot(cx: &mut Context<impl Host>) {
    report(Input::Lacks(Shortage::Snapshot { applied: cx.machine.applied().index }), cx);
}

/// A peer lacks space. Equal disks fill up together, even if no write here has shown that yet.
pub(super) fn check_own_disk(cx: &mut Context<impl Host>) -> Result<(), Fatal> {
    if !cx.host.volumes().is_far_from_full() {
        measure(cx)?.into_iter().for_each(|shortage| report(Input::Lacks(shortage), cx));
    }
    Ok(())
}

/// Does what is due. Returns whether to retry the stalled work now.
pub(super) fn review(cx: &mut Context<impl Host>) -> Result<bool, Fatal> {
    let is_due = cx.space.is_due(cx.now);
    if is_due {
        let has_ample_quota = has_ample_quota(cx);
        let is_busy = cx.machine.is_compacting()
            || cx.machine.is_checkpointing()
            || awaits_readers(cx)
            || cx.monitor(|monitor, now| monitor.awaits_peers(now));
        report(Input::Measured { lacks: measure(cx)?, has_ample_quota, is_busy }, cx);
        reclaim(cx)?;
    } else if !cx.space.is_normal() {
        report(Input::Observed, cx);
    }
    // A member that is needed waits for a write that does not fit, or for a peer's shortage.
    let is_wal_full = cx.space.shortage().is_none() && !cx.consensus.has_space(0);
    if is_wal_full && cx.monitor(|monitor, _| monitor.can_do_without_me()) {
        report(Input::Overrun(Shortage::WalDisk), cx);
    }
    if !cx.space.holds_margin() {
        cx.margin.expire(cx.now);
    }
    propose_own_alarm(cx);
    Ok(is_due && cx.space.is_stalled())
}

pub(super) fn check_invariants(cx: &Context<impl Host>) {
    let (space, reported) = (&cx.space, cx.monitor(|monitor, _| monitor.space.shortage));
    assert_eq!(reported.map(|(cause, _)| cause), space.shortage().and_then(cause));
    assert_eq!(
        cx.shared.rejects_writes.load(Relaxed),
        space.is_stalled() && space.rejects_writes()
    );
    assert!(space.shortage().is_none() || deadline(cx).is_some(), "a shortage would never end");
    assert!(!(has_alarm(cx) && space.is_normal()), "nothing would clear the alarm");
    let is_retried =
        space.is_stalled() || cx.machine.awaits_prefetch() || cx.machine.awaits_sweeps();
    assert!(is_retried || !cx.machine.is_stalled(), "nothing would retry the entry");
}

pub(super) fn deadline(cx: &Context<impl Host>) -> Option<Now> {
    cx.space.deadline(has_alarm(cx))
}

/// Steps the policy, and passes its state on to the threads that cannot wait for the event loop.
fn report(input: Input, cx: &mut Context<impl Host>) {
    let (has_alarm, was_stalled) = (has_alarm(cx), cx.space.is_stalled());
    let is_voter = cx.consensus.configuration().is_voter(cx.id);
    let leader_term = cx.role.leader.map(|_| cx.role.term);
    cx.host.health(|health, now| {
        let is_needed = is_voter && health.monitor.scope(now) == Scope::Cluster;
        cx.space.step(input, Cluster { has_alarm, is_voter, is_needed, leader_term }, cx.now);
        health.monitor.set_shortage(cx.space.shortage().and_then(cause), now);
    });
    cx.shared.rejects_writes.store(cx.space.is_stalled() && cx.space.rejects_writes(), Relaxed);
    if was_stalled && !cx.space.is_stalled() {
        cx.emit(Event::WritesResumed);
    }
}

/// How peers and operators learn of a shortage. That of the quota is no fault of this member.
pub(super) fn cause(shortage: Shortage) -> Option<Cause> {
    match shortage {
        Shortage::Quota => None,
        Shortage::Compaction => Some(Cause::Compaction),
        _ => Some(Cause::DiskFull),
    }
}

/// What has less than ample space. If only smaller writes fitted, the shortage would end at each
/// measurement, and the largest write would wait until its timeout without an alarm.
fn measure(cx: &mut Context<impl Host>) -> Result<Option<Shortage>, Fatal> {
    let is_ongoing = |shortage: &Shortage| match *shortage {
        Shortage::Snapshot { applied } => cx.machine.applied().index <= applied,
        Shortage::Compaction => {
            cx.machine.is_compacting() && !cx.shared.quota().is_ample(cx.quota_bytes())
        }
        // The stalled work needs all the space that there is.
        _ => cx.space.is_stalled(),
    };
    if let Some(shortage) = cx.space.shortage().filter(is_ongoing) {
        return Ok(Some(shortage));
    }
    let largest = largest_write(cx);
    // The next measurement sees the result.
    cx.consensus.prepare();
    if !cx.consensus.has_space(largest) {
        return Ok(Some(Shortage::WalDisk));
    }
    let bytes = cx.machine.store().stats().tree.reserve_bytes.max(largest);
    cx.machine.recheck_space();
    let is_ample = has_margin(bytes, cx)?
        && cx.machine.store.has_space(SpaceEstimate {
            records: 0,
            bytes,
            long: bytes / largest,
        })?;
    Ok((!is_ample).then(|| of_tree(cx)))
}

fn largest_write(cx: &Context<impl Host>) -> u64 {
    u64::from(cx.config.options.max_request_bytes) + WRITE_OVERHEAD_BYTES
}

/// With a small quota, the alarm would otherwise end although the rejected write does not fit.
fn has_ample_quota(cx: &Context<impl Host>) -> bool {
    let (quota, used) = (cx.shared.quota(), cx.quota_bytes());
    quota.is_ample(used) && quota.admits(used, largest_write(cx).min(quota.bytes() / 2))
}

/// Whether the margin and the reserves would remain if the database grew by `bytes`.
fn has_margin(bytes: u64, cx: &mut Context<impl Host>) -> Result<bool, Fatal> {
    let volumes = cx.host.volumes();
    if volumes.uses_reserve || volumes.is_far_from_full() || cx.consensus.is_lone() {
        return Ok(!volumes.uses_reserve);
    }
    let (bytes, store) = (bytes + cx.margin_bytes(), &mut cx.machine.store);
    let needed = store.bytes_in_use() + store.stats().tree.reserve_bytes + bytes;
    Ok(needed <= volumes.tree_capacity
        || !planted(Bug::TrustFreeSpace)
            && store.has_space(SpaceEstimate { bytes, ..SpaceEstimate::default() })?)
}

fn of_quota(cx: &Context<impl Host>) -> Shortage {
    if cx.machine.is_compacting() { Shortage::Compaction } else { Shortage::Quota }
}

fn of_tree(cx: &Context<impl Host>) -> Shortage {
    let is_at_limit = cx.machine.store().stats().tree.is_at_size_limit;
    if is_at_limit { Shortage::AddressSpace } else { Shortage::TreeDisk }
}

fn has_alarm(cx: &Context<impl Host>) -> bool {
    let own = Alarm { member: cx.id.0, alarm: AlarmType::NoSpace };
    cx.machine.alarms.get(&own) == Some(&RaisedBy::Member)
}

/// The alarms or the leader may have changed. A removed member cannot clear its own alarm.
pub(super) fn on_cluster_changed(cx: &mut Context<impl Host>) {
    report(Input::Observed, cx);
    let is_orphaned = |it: &Alarm| {
        cx.leads() && it.alarm == AlarmType::NoSpace && cx.machine.members().was_removed(it.member)
    };
    for alarm in Vec::from_iter(cx.machine.alarms().filter(is_orphaned)) {
        propose_alarm(AlarmAction::Deactivate, NodeId(alarm.member), cx);
    }
}

fn propose_own_alarm(cx: &mut Context<impl Host>) {
    if let Some(action) = cx.space.take_proposal(has_alarm(cx), cx.now) {
        propose_alarm(action, cx.id, cx);
    }
}

/// Proposes to raise or clear a member's NOSPACE alarm.
pub(super) fn propose_alarm(action: AlarmAction, member: NodeId, cx: &mut Context<impl Host>) {
    cx.emit(match cx.space.shortage() {
        _ if member != cx.id => Event::ClearingAlarmOf(member),
        Some(shortage) => Event::RaisingAlarm(shortage),
        None => Event::ClearingAlarm,
    });
    cx.propose_internal(Command::Alarm { action, member: member.0, alarm: AlarmType::NoSpace });
}
