//! A host that only records what the event loop asks of it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use revd_raft::{EntryKind, NodeId, Position, RaftMessage, RoleChange, Rpc};
use revd_replica::event_loop::{
    Config, Effect, Event, Health, Host, Pulse, State, Volumes, Written,
};
use revd_replica::health::{Monitor, Transfer};
use revd_replica::job::PersistJob;
use revd_replica::v2::Moment;
use revd_replica::{Consensus, Incoming, Job, Now, Outgoing, PrefetchJob, RequestId, TreeFile};

use super::calls::Calls;

/// What a member has done since the test last looked.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    pub(crate) messages: Vec<RaftMessage>,
    pub(crate) snapshots: Vec<Outgoing>,
    pub(crate) committed: Vec<(Position, EntryKind, Bytes)>,
    /// The applied requests, and whether each has succeeded.
    pub(crate) results: Vec<(RequestId, bool)>,
    pub(crate) roles: Vec<RoleChange>,
    /// This leader's decisions to give up leadership.
    pub(crate) transfers: Vec<Transfer>,
    pub(crate) cluster_changed: bool,
    /// A snapshot was installed.
    pub(crate) is_replaced: bool,
    pub(crate) has_discarded_journal: bool,
    /// What the member must never do, if it has.
    pub(crate) violation: Option<String>,
    pub(crate) waits: u64,
    pub(crate) suspicions: u64,
    pub(crate) deferrals: u64,
    pub(crate) delayed: u64,
    pub(crate) lost: u64,
    pub(crate) retried_reads: u64,
    pub(crate) compactions: u64,
    pub(crate) unreadable: u64,
    /// The last size that it has reported.
    pub(crate) size: u64,
    pub(crate) election_advanced: Option<Duration>,
}

pub(crate) struct TestHost {
    // The test sets these.
    pub(crate) now: Now,
    /// If set, the nanoseconds to add to `now`. Each reading adds one, as a real clock advances.
    pub(crate) drift: Cell<Option<u64>>,
    pub(crate) moment: Moment,
    pub(crate) volumes: Volumes,
    /// The peers from which, and to which, no stream is open.
    pub(crate) closed_from: BTreeSet<NodeId>,
    pub(crate) closed_to: BTreeSet<NodeId>,
    pub(crate) dialled_urls: Vec<String>,
    pub(crate) has_just_moved: bool,

    // The event loop sets these.
    pub(crate) calls: Calls,
    pub(crate) out: Outbox,
    pub(crate) wal_write: Option<PersistJob>,
    pub(crate) jobs: Vec<Job>,
    pub(crate) prefetch: Option<PrefetchJob>,
    /// What is to be written to the commit file.
    pub(crate) committed: Option<Position>,
    pub(crate) pulse: Option<Pulse>,
    /// Whether a write to the WAL has ever found the disk full.
    pub(crate) has_wal_stalled: bool,
    pub(crate) damage: Option<std::sync::Arc<revd_mvcc::internal::DamageReport>>,
    pub(crate) heartbeat_at: Now,
    pub(crate) rejects_calls: Cell<bool>,
    health: RefCell<Health>,
    delayed: u64,
    quota: Option<u64>,
    /// The writes that this leader has appended, and whose clients may still wait.
    appended: Vec<RequestId>,
}

impl TestHost {
    pub(super) fn new(config: &Config, consensus: &Consensus, now: Now) -> Self {
        Self {
            now,
            drift: Cell::new(None),
            moment: Moment::default(),
            volumes: Volumes::UNKNOWN,
            closed_from: [consensus.status().id].into(),
            closed_to: BTreeSet::new(),
            dialled_urls: Vec::new(),
            has_just_moved: false,
            calls: Calls::default(),
            out: Outbox::default(),
            wal_write: None,
            jobs: Vec::new(),
            prefetch: None,
            committed: None,
            pulse: None,
            has_wal_stalled: false,
            damage: None,
            heartbeat_at: now,
            rejects_calls: Cell::new(false),
            health: RefCell::new(Health::new(config, consensus, now)),
            delayed: 0,
            quota: config.limits.quota,
            appended: Vec::new(),
        }
    }

    pub(crate) fn monitor<T>(&self, access: impl FnOnce(&mut Monitor, Now) -> T) -> T {
        self.health(|health, now| access(&mut health.monitor, now))
    }

    /// All writes in flight must fit in the quota together.
    fn check_quota(&mut self, request: RequestId, used: u64) {
        let Some(quota) = self.quota.filter(|_| self.calls.cost(request) > Some(0)) else { return };
        self.appended.retain(|it| self.calls.cost(*it).is_some());
        self.appended.push(request);
        let cost: u64 = self.appended.iter().filter_map(|it| self.calls.cost(*it)).sum();
        if used + cost >= quota {
            self.out.violation = Some(format!("admits {cost} bytes with {used} of {quota} in use"));
        }
    }
}

impl Host for TestHost {
    type Calls = Calls;

    fn now(&self) -> Now {
        self.drift.set(self.drift.get().map(|nanos| nanos + 1));
        Now(self.now.0 + self.drift.get().unwrap_or(0))
    }

    fn wall_clock(&self) -> Moment {
        self.moment
    }

    fn health<T>(&self, access: impl FnOnce(&mut Health, Now) -> T) -> T {
        let mut health = self.health.borrow_mut();
        let result = access(&mut health, self.now);
        self.rejects_calls.set(health.rejects_calls(self.now));
        result
    }

    fn observe(&mut self, event: Event<'_>, state: State<'_>) {
        let out = &mut self.out;
        match event {
            Event::Applying(entries) => out
                .committed
                .extend(entries.iter().map(|it| (it.position, it.kind, it.data.clone()))),
            Event::Applied { result, .. } => {
                out.results.extend(result.responses.iter().map(|(id, it)| (*id, it.is_ok())))
            }
            Event::RoleChanged { .. } => {
                out.roles.push(state.role);
                self.appended.clear();
            }
            Event::IterationEnded { has_deferred, delayed_proposals, .. } => {
                out.deferrals += u64::from(has_deferred);
                out.delayed +=
                    delayed_proposals - std::mem::replace(&mut self.delayed, delayed_proposals);
            }
            Event::Appended(id) => self.check_quota(id, state.machine.store().quota_bytes()),
            Event::Damage(report) => self.damage = report.cloned(),
            Event::Members { .. } => out.cluster_changed = true,
            Event::Installed(_) => out.is_replaced = true,
            Event::JournalDiscarded { .. } => out.has_discarded_journal = true,
            Event::Resigned(transfer) => out.transfers.push(transfer),
            Event::WritesStalled(shortage, _) => {
                out.waits += 1;
                self.has_wal_stalled |= shortage == revd_replica::Shortage::WalDisk;
            }
            Event::LeaderSuspected { .. } => out.suspicions += 1,
            Event::ProposalsLost(count) => out.lost += count as u64,
            Event::ReadIndexFailed => out.retried_reads += 1,
            Event::Compacted { .. } => out.compactions += 1,
            Event::ReadFaults { unreadable, .. } => out.unreadable += unreadable,
            Event::Sizes { size, .. } => out.size = size,
            Event::ElectionAdvanced(time) => out.election_advanced = Some(time),
            _ => {}
        }
    }

    /// The tests have their own network and threads.
    fn perform(&mut self, effect: Effect, _: State<'_>) {
        if let Effect::StoreCommit(position) = effect {
            self.committed = Some(position);
        }
    }

    fn handle(&mut self, request: Infallible) {
        match request {}
    }

    fn write(&mut self, job: PersistJob) -> Written {
        Written { outcome: job.run(), job, took: Duration::ZERO }
    }

    fn start_write(&mut self, job: PersistJob) {
        assert!(self.wal_write.replace(job).is_none(), "two WAL writes are in flight");
    }

    fn start_job(&mut self, job: Job) {
        self.jobs.push(job);
    }

    fn start_prefetch(&mut self, job: PrefetchJob) {
        assert!(self.prefetch.replace(job).is_none(), "two prefetches are in flight");
    }

    fn start_image(&mut self, job: revd_mvcc::store::ImageJob) {
        // The disk may be failing.
        let _ = job.run();
    }

    fn discard(&mut self, value: Box<dyn Send>, snapshot_of: Option<TreeFile>) {
        drop(value);
        // The disk may be failing.
        let _ = snapshot_of.as_ref().map(Incoming::clear);
    }

    fn volumes(&self) -> Volumes {
        self.volumes
    }

    /// The clients of these tests read each range at once.
    fn cancel_slow_ranges(&mut self) -> usize {
        0
    }

    fn send(&mut self, messages: Vec<RaftMessage>) {
        if messages.iter().any(|it| matches!(it.body, Rpc::Heartbeat { .. })) {
            self.heartbeat_at = self.now;
        }
        self.out.messages.extend(messages);
    }

    fn send_snapshot(&mut self, outgoing: Outgoing) {
        self.out.snapshots.push(outgoing);
    }

    /// They continue, so that the snapshots of former leaders arrive too.
    fn stop_snapshots(&mut self) {}

    fn set_pulse(&mut self, pulse: Option<Pulse>) {
        self.pulse = pulse;
    }

    fn is_connected(&self, peer: NodeId) -> bool {
        !self.closed_from.contains(&peer)
    }

    fn can_forward_to(&self, peer: NodeId) -> bool {
        !self.closed_to.contains(&peer)
    }

    fn dialled_urls(&self) -> Vec<String> {
        self.dialled_urls.clone()
    }

    /// In these tests, a member leaves its URLs only to a peer.
    fn is_any_configured(&self, _: &[String]) -> bool {
        true
    }

    fn has_just_moved(&self) -> bool {
        self.has_just_moved
    }

    fn has_leader(&self, _: NodeId) -> bool {
        true
    }
}
