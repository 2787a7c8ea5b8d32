//! What all parts of the event loop work on.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use revd_raft::{NodeId, RaftInput, Role, RoleChange};

use super::checkpoints::CheckpointSchedule;
use super::sweeps::WriteCredit;
use super::{Config, Effect, Event, Host, Shared, State};
use crate::health::Monitor;
use crate::space::margin::Margin;
use crate::space::policy::Policy;
use crate::state::journal::Journal;
use crate::{Command, Consensus, Fatal, Machine, Now};

/// A member's Raft, its state machine and its host.
pub struct Context<H: Host> {
    pub config: Config,
    /// Not needed during [`EventLoop::apply`](super::EventLoop::apply).
    pub consensus: Lendable<Consensus>,
    pub machine: Machine,
    pub journal: Option<Journal>,
    pub shared: Arc<Shared<H::Calls>>,
    pub host: H,
    /// The last change in Raft's output.
    pub role: RoleChange,
    pub(super) id: NodeId,
    /// The configured quota. In `config`, that of the cluster replaces it.
    pub(super) own_quota: Option<u64>,
    /// The start of this iteration.
    pub(super) now: Now,
    /// Any part may need a checkpoint sooner.
    pub(super) checkpoints: CheckpointSchedule,
    pub(super) write_credit: WriteCredit,
    /// Any part may find the disk full, or have to give up space.
    pub(super) space: Policy,
    pub(super) margin: Margin,
}

impl<H: Host> Context<H> {
    /// Whether this member is the leader.
    pub fn leads(&self) -> bool {
        self.role.role == Role::Leader
    }

    /// The leader of a single-member cluster sends no heartbeats and cannot be deposed, so it needs
    /// no ticks and does not wake up for them while idle.
    pub(super) fn is_sole_leader(&self) -> bool {
        self.leads() && self.consensus.is_lone()
    }

    /// The leader proposes the deletion of v2 nodes when its wall clock reaches their expiry time.
    pub(super) fn expires_v2_nodes(&self) -> bool {
        self.leads() && self.machine.v2().is_expiring()
    }

    pub(super) fn margin_bytes(&self) -> u64 {
        if self.consensus.is_lone() { 0 } else { self.margin.bytes(self.quota_bytes()) }
    }

    pub(super) fn quota_bytes(&self) -> u64 {
        self.machine.store().quota_bytes()
    }

    pub(super) fn lease_ids(&self) -> Vec<i64> {
        self.shared.leases.lock().lessor().ids()
    }

    /// The error for a member that has committed entries which its leader lacks. Unless its volume
    /// was just copied, they may be acknowledged writes that only this member has.
    pub(super) fn conflict(&self) -> Fatal {
        if self.host.has_just_moved() { Fatal::LaterCopy } else { Fatal::Conflict }
    }

    pub(super) fn monitor<T>(&self, access: impl FnOnce(&mut Monitor, Now) -> T) -> T {
        self.host.health(|health, now| access(&mut health.monitor, now))
    }

    pub(super) fn input(&mut self, input: RaftInput) {
        if let Err(error) = self.consensus.handle(input) {
            self.emit(Event::InputRejected(&error));
        }
    }

    /// Proposes a command for which no call waits. The caller retries if it is rejected or lost.
    pub(super) fn propose_internal(&mut self, command: Command) {
        if let Err(error) = self.consensus.submit_internal(command) {
            self.emit(Event::InputRejected(&error));
        }
    }

    pub(super) fn emit(&mut self, event: Event<'_>) {
        let Self { consensus, machine, role, now, .. } = self;
        self.host.observe(event, State { consensus, machine, role: *role, now: *now });
    }

    pub(super) fn perform(&mut self, effect: Effect) {
        let Self { consensus, machine, role, now, .. } = self;
        self.host.perform(effect, State { consensus, machine, role: *role, now: *now });
    }

    pub(super) fn publish_status(&mut self) {
        self.shared.quota_bytes.store(self.quota_bytes(), Relaxed);
        self.emit(Event::Status);
    }

    pub(super) fn publish_sizes(&mut self) {
        let tree = self.machine.store().stats().tree;
        // None of this counts against the quota, with which operators compare the size.
        let free = tree.reserve_bytes + tree.spare_bytes + tree.pinned_bytes + tree.hole_bytes;
        // The next checkpoint may be minutes away, so include its records.
        let used = tree.used_bytes.max(self.machine.store().bytes_in_use());
        let size = tree.file_bytes.saturating_sub(free).max(used);
        let in_use = used.saturating_sub(self.machine.store().postponed_bytes());
        self.shared.quota_bytes.store(self.quota_bytes(), Relaxed);
        self.emit(Event::Sizes { size, in_use });
    }
}

/// A value that a thread can lend to a [`StandIn`](super::StandIn).
pub struct Lendable<T>(Option<Box<T>>);

impl<T> Lendable<T> {
    pub fn new(value: T) -> Self {
        Self(Some(Box::new(value)))
    }

    /// Moves the value out, until the result is assigned back.
    pub fn take(&mut self) -> Self {
        Self(self.0.take())
    }
}

impl<T> Deref for Lendable<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_deref().expect("the value is not lent")
    }
}

impl<T> DerefMut for Lendable<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.as_deref_mut().expect("the value is not lent")
    }
}
