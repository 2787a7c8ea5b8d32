//! A simulated member: its `Raft` instance, disk and state machine, and the state of the code that
//! connects them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::Hash;

use revd_raft::*;
use revd_sim::{Life, Time};

use crate::disk::Disk;
use crate::event::TICK;
use crate::machine::State;
use crate::plan::MEMBERS_MAX;

#[derive(Clone)]
pub(crate) struct Member {
    pub(crate) life: Life,
    pub(crate) config: Config,
    /// None while the member is down.
    pub(crate) raft: Option<Raft>,
    pub(crate) disk: Disk,
    /// The state in each snapshot that has arrived, by index.
    pub(crate) snapshots: BTreeMap<Index, State>,
    /// The granted pre-votes that have arrived: term and voter.
    pub(crate) pre_votes: BTreeSet<(Term, usize)>,

    // Lost in a crash.
    pub(crate) state: State,
    /// Committed entries that are not applied yet.
    pub(crate) to_apply: VecDeque<Entry>,
    pub(crate) handed: Index,
    pub(crate) fetches: Vec<Fetch>,
    /// Reads whose read index is not applied yet.
    pub(crate) reads: Vec<ReadReady>,
    /// Snapshots that this member is sending. The log after their positions is kept.
    pub(crate) sending: Vec<(NodeId, Position)>,
    pub(crate) take_due: bool,
    pub(crate) apply_due: bool,

    /// The process is paused until this time.
    pub(crate) paused_until: Time,
    /// The disk is slow until this time.
    pub(crate) slow_until: Time,
    /// The length of a tick of this member's clock, and the ticks since its start.
    pub(crate) tick: Time,
    pub(crate) ticks: u64,
    /// For each peer, the tick of its last message in this member's term.
    pub(crate) heard: [u64; MEMBERS_MAX],
    /// Like `heard`, but only for peers that have sent a message since this member became leader.
    pub(crate) spoke: [Option<u64>; MEMBERS_MAX],
    /// The id of the last read. As in real drivers, ids start at 1 again after a restart.
    pub(crate) last_read: u64,
    /// On a leader: the commit index 1 to 2 election timeouts ago, and 0 to 1 timeouts ago.
    pub(crate) settled: (Index, Index),
    /// The member was removed and permanently shut down.
    pub(crate) retired: bool,
}

impl Member {
    /// Creates a member that has not started yet. `slot` is its index, from 0.
    pub(crate) fn new(slot: usize, config: &Config, initial: State) -> Member {
        let mut config = config.clone();
        config.id = NodeId(slot as u64 + 1);
        Member {
            life: Life { member: slot, incarnation: 0 },
            config,
            raft: None,
            handed: initial.position.index,
            disk: Disk::new(initial.clone()),
            snapshots: BTreeMap::new(),
            pre_votes: BTreeSet::new(),
            state: initial,
            to_apply: VecDeque::new(),
            fetches: Vec::new(),
            reads: Vec::new(),
            sending: Vec::new(),
            take_due: false,
            apply_due: false,
            paused_until: 0,
            slow_until: 0,
            tick: TICK,
            ticks: 0,
            heard: [0; MEMBERS_MAX],
            spoke: [None; MEMBERS_MAX],
            last_read: 0,
            settled: (Index(0), Index(0)),
            retired: false,
        }
    }

    /// The state of a running driver, without the durable part and the clock.
    pub(crate) fn driver_state(&self) -> impl Hash {
        let machine = (&self.state, &self.to_apply, self.handed, &self.reads);
        let received = (&self.snapshots, &self.pre_votes);
        (machine, received, &self.disk.jobs, &self.fetches, &self.sending)
    }

    pub(crate) fn is_up(&self) -> bool {
        self.raft.is_some()
    }

    /// The core of a running member.
    pub(crate) fn core(&self) -> &Raft {
        self.raft.as_ref().expect("the member is running")
    }

    pub(crate) fn core_mut(&mut self) -> &mut Raft {
        self.raft.as_mut().expect("the member is running")
    }

    pub(crate) fn status(&self) -> Status {
        self.core().status()
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.raft.as_ref().is_some_and(|raft| raft.status().role == Role::Leader)
    }

    pub(crate) fn configuration(&self) -> &Configuration {
        self.core().configuration()
    }

    pub(crate) fn term_at(&self, index: Index) -> Option<Term> {
        self.core().term_at(index)
    }

    /// Whether the log has an entry of `term` at `index`, or had one that was applied and
    /// compacted.
    pub(crate) fn agrees(&self, index: Index, term: Term) -> bool {
        let Status { first, applied, .. } = self.status();
        match self.term_at(index) {
            Some(found) => found == term,
            None if index > applied => false,
            // After a start, the core knows no term before the checkpoint, but the disk does.
            None => index < first || self.disk.term_at(index) == Some(term),
        }
    }

    /// Discards everything that is not on the disk.
    pub(crate) fn lose_volatile_state(&mut self) {
        self.raft = None;
        self.state = self.disk.checkpoint.clone();
        self.handed = self.state.position.index;
        self.to_apply.clear();
        self.fetches.clear();
        self.reads.clear();
        self.sending.clear();
        self.take_due = false;
        self.apply_due = false;
        self.paused_until = 0;
        self.ticks = 0;
        self.heard = [0; MEMBERS_MAX];
        self.spoke = [None; MEMBERS_MAX];
        self.last_read = 0;
    }

    /// The member's clock ticks.
    pub(crate) fn tick(&mut self) {
        self.ticks += 1;
        if self.ticks.is_multiple_of(u64::from(self.config.election_ticks)) {
            self.settled = (self.settled.1, self.status().commit);
        }
    }

    /// The member has become the leader.
    pub(crate) fn lead(&mut self) {
        self.mark_all_active();
        self.spoke = [None; MEMBERS_MAX];
        self.settled = (Index(0), Index(0));
    }

    /// Treats every peer as just heard from, because the leader or its configuration is new.
    pub(crate) fn mark_all_active(&mut self) {
        self.heard = [self.ticks; MEMBERS_MAX];
    }
}
