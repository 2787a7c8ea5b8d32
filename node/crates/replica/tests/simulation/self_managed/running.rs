//! An open member with its planner, as both simulations of this module run it.

use std::collections::BTreeMap;
use std::time::Duration;

use revd_raft::{NodeId, SnapshotOutcome};
use revd_replica::event_loop::{Config, PeerEvent};
use revd_replica::self_managed::{Action, MemberView, Planner, Process, Report};
use revd_replica::{
    Caller, Command, Fatal, Identity, Incoming, Member, Now, Opened, Outgoing, RequestId,
    Retention, Settings,
};
use revd_sim::{Chance, Time};

use crate::event::{MS, SECOND};
use crate::support::Process as MemberProcess;

pub(super) const TICK: Time = 25 * MS;
const ELECTION_TICKS: u32 = 12;
pub(super) const ROUND_INTERVAL: Time = 300 * MS;

/// How long a member must be silent before it is replaced.
pub(super) const SILENCE: Time = SECOND;

/// The call id of a membership change. Writes count up from 1.
pub(super) const CHANGE: usize = 0;

pub(super) struct Running {
    pub(super) process: MemberProcess,
    pub(super) view: MemberView,
    planner: Planner,
    /// When each peer last sent a message.
    pub(super) heard_at: BTreeMap<u64, Time>,
    observed_at: Time,
}

impl Running {
    pub(super) fn new(opened: Opened, now: Now) -> Self {
        let view = MemberView::new(opened.report.identity, Vec::new());
        let process = MemberProcess::new(opened, config(), now).unwrap();
        let (planner, heard_at) = (Planner::new(SILENCE), BTreeMap::new());
        let mut running = Self { process, view, planner, heard_at, observed_at: 0 };
        running.update_view();
        running
    }

    /// Whether the member knows from its own log that it was removed.
    pub(super) fn is_out(&self) -> bool {
        self.process.ended.is_some()
            || (self.process.machine.members().was_removed(self.id())
                && self.process.consensus.status().sealed
                && !self.process.leads())
    }

    /// Handles the responses to one round of requests.
    pub(super) fn plan(&mut self, now: Time, process: &Process, responses: &[Report]) -> Action {
        self.update_view();
        let since = std::mem::replace(&mut self.observed_at, now);
        let heard = self.heard_at.iter().filter(|(_, at)| **at >= since);
        let heard: Vec<u64> = heard.map(|(id, _)| *id).collect();
        self.planner.observe(Now(now), process, &self.view, &heard);
        self.view.leader = self.planner.live_leader(Now(now));
        self.planner.step(Now(now), process, &self.view, responses)
    }

    /// Transfers a whole snapshot at once. The other simulation tests interrupted transfers.
    /// Returns whether it was delivered.
    pub(super) fn send_snapshot(
        &mut self,
        mut outgoing: Outgoing,
        receiver: Option<&mut Self>,
    ) -> bool {
        let (own, to) = (NodeId(self.id()), outgoing.to());
        let transfer = || {
            let receiver = &mut receiver?.process;
            let mut incoming = Incoming::begin(receiver.machine.file()).ok()?;
            while let Some(chunk) = outgoing.next_chunk(1 << 20).ok()? {
                incoming.push(&chunk).ok()?;
            }
            let received = Box::new(incoming.finish().ok()?);
            let message = received.raft_message(own, to, outgoing.term());
            receiver.notify(PeerEvent::Snapshot { received, message });
            Some(SnapshotOutcome::Delivered(outgoing.position()))
        };
        let outcome = transfer().unwrap_or(SnapshotOutcome::Failed);
        self.process.notify(PeerEvent::SnapshotSent { to, outcome });
        outcome != SnapshotOutcome::Failed
    }

    pub(super) const fn id(&self) -> u64 {
        self.view.identity.member
    }

    pub(super) fn update_view(&mut self) {
        let (status, members) = (self.process.consensus.status(), self.process.machine.members());
        self.view.members = members.iter().cloned().collect();
        (self.view.generation, self.view.leader) =
            (members.generation(), status.leader.map_or(0, |id| id.0));
        if status.sealed {
            self.view.removed = members.removed().collect();
        }
        self.view.last = status.last;
        let is_founder = self.view.members.iter().any(|member| member.id == status.id.0);
        self.view.is_unused = is_founder && status.last.term.0 <= 1 && !status.recovering;
    }

    pub(super) fn propose(&mut self, call: usize, request: u64, command: Command) {
        if self.process.leads() && self.process.consensus.is_led() {
            self.process.propose(call, RequestId(request), &Caller::Internal, command);
        }
    }

    pub(super) fn tick(&mut self, now: Now, rng: &mut Chance) -> Result<(), Fatal> {
        let process = &mut self.process;
        process.host.now = now;
        process.iterate(false)?;
        // A change that must wait for another one is planned again in the next round.
        process.host.calls.cancel(CHANGE);
        if rng.permille(900) {
            process.write();
        }
        if !process.host.jobs.is_empty() {
            let at = rng.place(process.host.jobs.len());
            process.work(at);
        }
        process.prefetch();
        if process.inbox.is_empty() || process.ended.is_some() {
            Ok(())
        } else {
            process.iterate(false)
        }
    }
}

pub(super) fn settings(
    identity: Identity,
    founders: Vec<Member>,
    retained_entries: u64,
    rng: &mut Chance,
) -> Settings {
    let mut raft = revd_raft::Config::new(NodeId(1));
    (raft.election_ticks, raft.heartbeat_ticks) = (ELECTION_TICKS, 2);
    let mut log = revd_wal::Options::default();
    (log.segment_bytes, log.fill_ahead_bytes, log.salt_seed) = (64 << 10, 64 << 10, rng.next());
    let mut store = revd_mvcc::store::StoreOptions::new(identity.owner());
    (store.map_bytes, store.reserve_bytes) = (1 << 26, 16 << 10);
    let retention = Retention {
        entries: retained_entries,
        bytes: 1 << 30,
        upkeep_bytes: 8 << 10,
        decode_again: false,
    };
    Settings { identity, founders, raft, log, store, retention, seed: rng.next(), unix_ms: None }
}

fn config() -> Config {
    let tick = Duration::from_nanos(TICK);
    let mut config = crate::support::config_of(2 * tick, ELECTION_TICKS * tick);
    config.options.checkpoint_entries = 3;
    Config { tick, is_self_managed: true, ..config }
}
