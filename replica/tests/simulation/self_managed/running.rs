//! An open member with its planner, as both simulations of this module run it.

use std::collections::BTreeMap;

use revd_raft::{NodeId, RaftInput, SnapshotOutcome, SnapshotRequest};
use revd_replica::self_managed::{Action, MemberView, Planner, Process, Report};
use revd_replica::{
    Caller, Fatal, Identity, Incoming, Member, Now, Opened, RaftCommand, RequestId, Retention,
    Settings,
};
use revd_sim::{Chance, Time};

use crate::driver::{Driver, Proposal, Timing};
use crate::event::{MS, SECOND};

pub(super) const TICK: Time = 25 * MS;
const ELECTION_TICKS: u32 = 12;
pub(super) const ROUND_INTERVAL: Time = 300 * MS;

/// How long a member must be silent before it is replaced.
pub(super) const SILENCE: Time = SECOND;

/// The call id of a membership change. Writes count up from 1.
pub(super) const CHANGE: usize = 0;

pub(super) struct Running {
    pub(super) driver: Driver,
    pub(super) view: MemberView,
    planner: Planner,
    /// When each peer last sent a message.
    pub(super) heard_at: BTreeMap<u64, Time>,
    observed_at: Time,
}

impl Running {
    pub(super) fn new(opened: Opened, now: Now) -> Self {
        let view = MemberView::new(opened.report.identity, Vec::new());
        let mut driver = Driver::new(opened, timing(), 0, now);
        if driver.consensus.is_lone() {
            driver.input(RaftInput::Campaign);
        }
        let (planner, heard_at) = (Planner::new(SILENCE), BTreeMap::new());
        let mut running = Self { driver, view, planner, heard_at, observed_at: 0 };
        running.update_view();
        running
    }

    /// Whether the member knows from its own log that it was removed.
    pub(super) fn is_out(&self) -> bool {
        let Driver { machine, consensus, .. } = &self.driver;
        machine.members().was_removed(self.id())
            && consensus.status().sealed
            && !self.driver.leads()
    }

    /// Handles the responses to one round of requests.
    pub(super) fn plan(&mut self, now: Time, process: &Process, responses: &[Report]) -> Action {
        self.update_view();
        let since = std::mem::replace(&mut self.observed_at, now);
        let heard = self.heard_at.iter().filter(|(_, at)| **at >= since);
        let heard: Vec<u64> = heard.map(|(id, _)| *id).collect();
        self.planner.observe(Now(now), process.size, &self.view, &heard);
        self.view.leader = self.planner.live_leader(Now(now));
        self.planner.step(Now(now), process, &self.view, responses)
    }

    /// Transfers a whole snapshot at once. The other simulation tests interrupted transfers.
    /// Returns whether it was delivered.
    pub(super) fn send_snapshot(
        &mut self,
        request: &SnapshotRequest,
        to: Option<&mut Self>,
    ) -> bool {
        let own = NodeId(self.id());
        let transfer = || {
            let receiver = &mut to?.driver;
            let mut incoming = Incoming::begin(receiver.machine.file()).ok()?;
            let mut outgoing = self.driver.machine.export(request).ok()??;
            self.driver.consensus.sending(&outgoing);
            while let Some(chunk) = outgoing.next_chunk(1 << 20).ok()? {
                incoming.push(&chunk).ok()?;
            }
            let received = incoming.finish().ok()?;
            let message = received.raft_message(own, request.to, outgoing.term());
            receiver.received = Some(received);
            receiver.input(RaftInput::Message(message));
            if receiver.consensus.status().installing.is_none() {
                receiver.received = None;
            }
            Some(SnapshotOutcome::Delivered(outgoing.position()))
        };
        let outcome = transfer();
        self.driver.consensus.sent(request.to, outcome.unwrap_or(SnapshotOutcome::Failed));
        outcome.is_some()
    }

    pub(super) const fn id(&self) -> u64 {
        self.view.identity.member
    }

    pub(super) fn update_view(&mut self) {
        let (status, members) = (self.driver.consensus.status(), self.driver.machine.members());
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

    pub(super) fn propose(&mut self, call: usize, request: u64, command: RaftCommand) {
        if self.driver.leads() && self.driver.consensus.is_led() {
            let (request, caller) = (RequestId(request), Caller::Internal);
            self.driver.propose(Proposal { call, request, caller, command }).unwrap();
            // A change that must wait for another one is planned again in the next round.
            self.driver.waiting.early.clear();
        }
    }

    pub(super) fn tick(&mut self, now: Now, rng: &mut Chance) -> Result<(), Fatal> {
        let driver = &mut self.driver;
        driver.tick(now);
        driver.run(now)?;
        while !driver.admission.unwritten.is_empty() && rng.permille(900) {
            driver.write(now)?;
        }
        if !driver.jobs.is_empty() {
            let job = driver.jobs.swap_remove(rng.place(driver.jobs.len()));
            driver.work(job, now)?;
        }
        driver.drive(now)?;
        // Only a leader proposes here, so a proposal that a leader change has lost stays lost.
        driver.waiting.early.clear();
        Ok(())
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
    let mut store = revd_mvcc::Options::new(identity.owner());
    (store.map_bytes, store.reserve_bytes) = (1 << 26, 16 << 10);
    let retention = Retention {
        entries: retained_entries,
        bytes: 1 << 30,
        upkeep_bytes: 8 << 10,
        decode_again: false,
    };
    Settings { identity, founders, raft, log, store, retention, seed: rng.next() }
}

fn timing() -> Timing {
    Timing {
        deferral: revd_replica::consensus::deferral::Options::default(),
        failover: revd_replica::consensus::failover::Options::new(u64::from(ELECTION_TICKS) * TICK),
        sends_pulses: false,
        checkpoint: 500 * MS,
        scrub: 1_000 * SECOND,
        lessor: Driver::lessor_options(u64::from(ELECTION_TICKS) * TICK, 2 * TICK, None),
    }
}
