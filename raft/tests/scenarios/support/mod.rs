//! An in-memory test cluster: members with disks and state machines, and links that a test can
//! partition. It continuously checks that all members apply the same entry at each index, and that
//! no term has two leaders.

// Each test uses only some of this module. Its functions may unwrap, like the tests.
#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use revd_raft::*;

/// The state of a state machine: what it has applied, and the members of the cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    pub applied: Position,
    pub configuration: Configuration,
    /// The payloads of normal entries.
    pub words: Vec<Bytes>,
}

pub(crate) struct Member {
    pub id: NodeId,
    pub config: Config,
    /// None while the member is down.
    pub raft: Option<Raft>,
    /// The data that survives a crash.
    pub hard_state: HardState,
    pub log: VecDeque<Entry>,
    pub log_first: Index,
    pub checkpoint: State,
    /// The data that a crash loses.
    pub state: State,
    pub persist: Option<Persist>,
    pub committed: VecDeque<Entry>,
    pub fetches: VecDeque<Fetch>,
    pub install: Option<Install>,
    pub reads: Vec<ReadReady>,
    pub reads_failed: Vec<ReadId>,
    /// The disk finishes a write only when the test says so.
    pub slow_disk: bool,
    /// The log was corrupted and has not been recovered yet. Survives restarts.
    pub damaged: bool,
    pub starts: u64,
}

#[derive(Default)]
pub(crate) struct Cluster {
    pub members: BTreeMap<NodeId, Member>,
    pub in_flight: VecDeque<RaftMessage>,
    /// The (sender, receiver) pairs whose messages are dropped.
    pub cut: BTreeSet<(NodeId, NodeId)>,
    /// All proposed changes. The data of a change's entry is an index into this list.
    pub changes: Vec<ConfChange>,
    /// The state in each snapshot.
    pub snapshots: BTreeMap<Index, State>,
    /// Every entry that any member has applied.
    pub history: BTreeMap<Index, Entry>,
    pub leaders: BTreeMap<Term, NodeId>,
    /// Settings of new members.
    pub settings: Option<fn(&mut Config)>,
    pub messages: u64,
}

/// The position at which a cluster is bootstrapped. No log has that entry, so a member that joins
/// later needs a snapshot.
pub(crate) const BOOTSTRAP: Position = Position::new(Index(1), Term(1));

pub(crate) fn id(number: u64) -> NodeId {
    NodeId(number)
}

pub(crate) fn ids(numbers: &[u64]) -> Vec<NodeId> {
    numbers.iter().copied().map(NodeId).collect()
}

/// The change that an entry makes, according to the list of changes.
pub(crate) fn change_of(changes: &[ConfChange], entry: &Entry) -> ConfChange {
    if entry.is_leave() {
        return ConfChange::Leave;
    }
    let text = std::str::from_utf8(&entry.data).unwrap();
    changes[text.parse::<usize>().unwrap()].clone()
}

impl Member {
    fn new(id: NodeId, config: Config, state: State) -> Member {
        let mut member = Member {
            id,
            config,
            raft: None,
            hard_state: HardState { term: state.applied.term, vote: None },
            log: VecDeque::new(),
            log_first: state.applied.index.next(),
            checkpoint: state.clone(),
            state,
            persist: None,
            committed: VecDeque::new(),
            fetches: VecDeque::new(),
            install: None,
            reads: Vec::new(),
            reads_failed: Vec::new(),
            slow_disk: false,
            damaged: false,
            starts: 0,
        };
        member.start();
        member
    }

    /// Starts from the data on the disk.
    pub(crate) fn start(&mut self) {
        self.state = self.checkpoint.clone();
        let (applied, configuration) = (self.state.applied, self.state.configuration.clone());
        let mut restart = InitialState::new(&self.config, self.hard_state, applied, configuration);
        for entry in self.log.iter().filter(|entry| entry.index > applied.index) {
            restart.push(entry.clone()).unwrap();
        }
        restart.set_first_index(self.log_first);
        if self.damaged {
            restart.recovering();
        }
        self.starts += 1;
        let seed = self.id.0 * 1_000 + self.starts;
        self.raft = Some(Raft::new(self.config.clone(), restart, seed).unwrap());
    }

    /// Loses everything that is not on the disk. Of the current write, `kept` steps survive.
    pub(crate) fn crash(&mut self, kept: usize) {
        self.raft = None;
        if let Some(persist) = self.persist.take()
            && kept > 0
        {
            let entries = persist.entries.len();
            self.write(persist, (kept - 1).min(entries));
        }
        self.committed.clear();
        self.fetches.clear();
        self.install = None;
        self.reads.clear();
        self.reads_failed.clear();
        self.slow_disk = false;
    }

    /// Removes the entries after `last` from the log of a member that is down, but none that the
    /// checkpoint contains.
    pub(crate) fn damage(&mut self, last: Index) {
        let last = last.max(self.checkpoint.applied.index);
        self.log.truncate((last.0 + 1).saturating_sub(self.log_first.0) as usize);
        self.damaged = true;
    }

    fn write(&mut self, persist: Persist, entries: usize) {
        if let Some(hard_state) = persist.hard_state {
            assert!(self.hard_state.term <= hard_state.term);
            let again = self.hard_state.term == hard_state.term && self.hard_state.vote.is_some();
            assert!(!again || self.hard_state.vote == hard_state.vote, "votes twice");
            self.hard_state = hard_state;
        }
        if let Some(from) = persist.truncate_from {
            self.log.truncate(from.0.saturating_sub(self.log_first.0) as usize);
        }
        for entry in persist.entries.into_iter().take(entries) {
            let at = (self.log_first, self.log_last(), self.checkpoint.applied);
            assert_eq!(entry.index, at.1.next(), "the log of {} has a gap, {at:?}", self.id);
            assert!(entry.term <= self.hard_state.term, "an entry was written before its term");
            self.log.push_back(entry);
        }
    }

    pub(crate) fn log_last(&self) -> Index {
        Index(self.log_first.0 + self.log.len() as u64 - 1)
    }

    pub(crate) fn raft(&mut self) -> &mut Raft {
        self.raft.as_mut().expect("the member is up")
    }

    pub(crate) fn is_up(&self) -> bool {
        self.raft.is_some()
    }

    pub(crate) fn finish_persist(&mut self) -> bool {
        let Some(persist) = self.persist.take() else { return false };
        let (number, entries) = (persist.number, persist.entries.len());
        self.write(persist, entries);
        self.raft().handle(RaftInput::Persisted(number)).unwrap();
        true
    }

    pub(crate) fn finish_fetch(&mut self) -> bool {
        let Some(Fetch { number, first, last, max_bytes }) = self.fetches.pop_front() else {
            return false;
        };
        let mut bytes = 0;
        let wanted = |entry: &&Entry| first <= entry.index && entry.index <= last;
        let mut entries: Vec<Entry> = self.log.iter().filter(wanted).cloned().collect();
        if entries.first().is_some_and(|entry| entry.index > first) {
            entries.clear();
        }
        let mut fits = |entry: &Entry| {
            bytes += entry.bytes();
            bytes <= max_bytes || entry.index == first
        };
        let count = entries.iter().position(|entry| !fits(entry)).unwrap_or(entries.len());
        entries.truncate(count);
        self.raft().handle(RaftInput::Fetched(Fetched { number, entries })).unwrap();
        true
    }

    /// Makes the applied state durable, and compacts the log up to it, except for `keep` entries.
    pub(crate) fn checkpoint(&mut self, keep: u64) {
        // A checkpoint does not get ahead of the durable log.
        let persisted = self.raft().status().persisted;
        if self.state.applied.index > persisted || self.install.is_some() {
            return;
        }
        self.checkpoint = self.state.clone();
        let release = Index(self.state.applied.index.0.saturating_sub(keep));
        while self.log_first <= release {
            self.log.pop_front().unwrap();
            self.log_first = self.log_first.next();
        }
        self.raft().handle(RaftInput::Checkpointed(release)).unwrap();
    }
}

impl Cluster {
    /// A cluster of voters with empty logs.
    pub(crate) fn new(voters: &[u64]) -> Cluster {
        Cluster::with(voters, &[], None)
    }

    /// Three voters, of which member 1 leads.
    pub(crate) fn led(settings: fn(&mut Config)) -> Cluster {
        let mut cluster = Cluster::with(&[1, 2, 3], &[], Some(settings));
        cluster.elect(1);
        cluster
    }

    pub(crate) fn with(
        voters: &[u64],
        learners: &[u64],
        settings: Option<fn(&mut Config)>,
    ) -> Cluster {
        let mut cluster = Cluster { settings, ..Cluster::default() };
        let configuration = Configuration::new(ids(voters), ids(learners)).unwrap();
        let founded = State { applied: BOOTSTRAP, configuration, words: Vec::new() };
        for &number in voters.iter().chain(learners) {
            cluster.add(number, founded.clone());
        }
        cluster
    }

    /// Adds a new member, with the initial members' state or an empty one.
    pub(crate) fn add(&mut self, number: u64, state: State) {
        let mut config = Config::new(id(number));
        config.election_ticks = 10;
        config.heartbeat_ticks = 2;
        if let Some(settings) = self.settings {
            settings(&mut config);
        }
        self.members.insert(id(number), Member::new(id(number), config, state));
    }

    pub(crate) fn member(&mut self, number: u64) -> &mut Member {
        self.members.get_mut(&id(number)).unwrap()
    }

    pub(crate) fn raft(&mut self, number: u64) -> &mut Raft {
        self.member(number).raft()
    }

    pub(crate) fn status(&mut self, number: u64) -> Status {
        self.raft(number).status()
    }

    pub(crate) fn role(&mut self, number: u64) -> Role {
        self.status(number).role
    }

    pub(crate) fn words(&mut self, number: u64) -> Vec<String> {
        let words = &self.member(number).state.words;
        words.iter().map(|word| String::from_utf8(word.to_vec()).unwrap()).collect()
    }

    pub(crate) fn ups(&self) -> Vec<NodeId> {
        self.members.values().filter(|member| member.is_up()).map(|member| member.id).collect()
    }

    /// The leader of the latest term that has a running leader.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        let ups = self.members.values().filter_map(|member| member.raft.as_ref());
        let leads = ups.map(Raft::status).filter(|status| status.role == Role::Leader);
        leads.max_by_key(|status| status.term).map(|status| status.id)
    }

    /// Takes the output of `id`, and does all work that takes no time. Returns whether there was
    /// any.
    pub(crate) fn take(&mut self, id: NodeId) -> bool {
        let Some(output) = self.output(id) else { return false };
        let busy = !output.is_empty();
        self.process_output(id, output);
        busy
    }

    /// The output of `id`, if the member is up.
    pub(crate) fn output(&mut self, id: NodeId) -> Option<RaftOutput> {
        let member = self.members.get_mut(&id)?;
        let raft = member.raft.as_mut()?;
        let output = raft.take_output();
        member.damaged &= raft.status().recovering;
        Some(output)
    }

    /// Starts the work of `output`. Work that takes no time is finished at once.
    pub(crate) fn process_output(&mut self, id: NodeId, output: RaftOutput) {
        let member = self.members.get_mut(&id).expect("outputs come from members");
        if let Some(persist) = output.persist {
            assert!(member.persist.is_none(), "two persists at once");
            member.persist = Some(persist);
        }
        member.committed.extend(output.committed);
        member.fetches.extend(output.fetches);
        member.reads.extend(output.reads);
        member.reads_failed.extend(output.reads_failed);
        if let Some(install) = output.install {
            assert!(member.install.is_none() && member.persist.is_none());
            member.install = Some(install);
        }
        if let Some(role) = output.role.filter(|role| role.role == Role::Leader) {
            let first = *self.leaders.entry(role.term).or_insert(id);
            assert_eq!(first, id, "two leaders in term {}", role.term);
        }
        for message in output.messages {
            self.messages += 1;
            self.in_flight.push_back(message);
        }
        for request in output.snapshots {
            self.send_snapshot(id, request);
        }
    }

    fn send_snapshot(&mut self, from: NodeId, request: SnapshotRequest) {
        let state = self.members[&from].state.clone();
        let position = state.applied;
        assert!(position.index >= request.after);
        let body = Rpc::Snapshot { position, configuration: state.configuration.clone() };
        self.snapshots.insert(position.index, state);
        self.in_flight.push_back(RaftMessage { from, to: request.to, term: request.term, body });
    }

    /// Delivers the first message, unless its connection is cut.
    pub(crate) fn deliver(&mut self) -> bool {
        let Some(message) = self.in_flight.pop_front() else { return false };
        self.arrive(message);
        true
    }

    pub(crate) fn arrive(&mut self, message: RaftMessage) {
        let (from, to) = (message.from, message.to);
        let snapshot = match &message.body {
            Rpc::Snapshot { position, .. } => Some(*position),
            _ => None,
        };
        let up = self.members.get(&to).is_some_and(Member::is_up);
        let arrives = up && !self.cut.contains(&(from, to));
        if arrives {
            let taken = self.raft(to.0).handle(RaftInput::Message(message));
            taken.unwrap_or_else(|refused| panic!("{from} to {to}: {refused}"));
        }
        if let Some(position) = snapshot
            && let Some(raft) = self.members.get_mut(&from).and_then(|from| from.raft.as_mut())
        {
            let outcome = if arrives {
                SnapshotOutcome::Delivered(position)
            } else {
                SnapshotOutcome::Failed
            };
            raft.handle(RaftInput::SnapshotReport { to, outcome }).unwrap();
        }
    }

    /// Hands `to` a message in its own term, which `from` has not really sent.
    pub(crate) fn inject(&mut self, from: u64, to: u64, body: Rpc) -> Result<(), RaftError> {
        let message = RaftMessage { from: id(from), to: id(to), term: self.status(to).term, body };
        self.raft(to).handle(RaftInput::Message(message))
    }

    /// Applies one committed entry at `id`.
    pub(crate) fn apply(&mut self, id: NodeId) -> bool {
        let Some(member) = self.members.get_mut(&id) else { return false };
        let Some(entry) = member.committed.pop_front() else { return false };
        assert_eq!(
            entry.index,
            member.state.applied.index.next(),
            "{id} skips or repeats an entry"
        );
        let earlier = self.history.entry(entry.index).or_insert_with(|| entry.clone());
        assert_eq!(*earlier, entry, "{id} applies another entry than the members before it");
        member.state.applied = entry.position();
        let index = entry.index;
        let report = match entry.kind {
            EntryKind::Configuration => {
                match member.state.configuration.apply(&change_of(&self.changes, &entry)) {
                    Ok(configuration) => {
                        member.state.configuration = configuration.clone();
                        RaftInput::ConfigurationApplied { index, configuration }
                    }
                    Err(_) => RaftInput::ConfigurationRejected { index },
                }
            }
            EntryKind::Normal => {
                member.state.words.push(entry.data);
                RaftInput::Applied(index)
            }
            EntryKind::Empty => RaftInput::Applied(index),
        };
        member.raft().handle(report).unwrap();
        true
    }

    /// Finishes the installation of a snapshot at `id`.
    pub(crate) fn finish_install(&mut self, id: NodeId) -> bool {
        let Some(member) = self.members.get_mut(&id) else { return false };
        let Some(install) = member.install.take() else { return false };
        let state = self.snapshots[&install.position.index].clone();
        assert_eq!(state.applied, install.position);
        assert!(state.applied.index > member.state.applied.index, "{id} installs an older state");
        member.state = state.clone();
        member.checkpoint = state;
        member.log.clear();
        member.log_first = install.position.index.next();
        member.raft().handle(RaftInput::Installed(install.position)).unwrap();
        true
    }

    /// Runs the cluster until no work is left. Slow disks finish nothing.
    pub(crate) fn settle(&mut self) {
        for _ in 0..100_000 {
            let mut busy = self.deliver();
            for id in self.ups() {
                busy |= self.take(id);
                let member = self.members.get_mut(&id).unwrap();
                if !member.slow_disk {
                    busy |= member.finish_persist();
                }
                busy |= member.finish_fetch();
                busy |= self.apply(id);
                busy |= self.finish_install(id);
            }
            if !busy {
                return;
            }
        }
        panic!("the cluster does not settle");
    }

    /// Passes `ticks` ticks at every member, and does all work that follows.
    pub(crate) fn tick(&mut self, ticks: u32) {
        for _ in 0..ticks {
            for id in self.ups() {
                self.members.get_mut(&id).unwrap().raft().handle(RaftInput::Tick).unwrap();
            }
            self.settle();
        }
    }

    /// Passes `ticks` ticks at some members only.
    pub(crate) fn tick_at(&mut self, numbers: &[u64], ticks: u32) {
        for _ in 0..ticks {
            for &number in numbers {
                self.raft(number).handle(RaftInput::Tick).unwrap();
            }
            self.settle();
        }
    }

    /// Passes ticks at some members only, until one of them leads.
    pub(crate) fn elect_among(&mut self, numbers: &[u64]) -> u64 {
        for _ in 0..200 {
            self.tick_at(numbers, 1);
            if let Some(&leader) = numbers.iter().find(|&&number| self.role(number) == Role::Leader)
            {
                return leader;
            }
        }
        panic!("no leader among {numbers:?}");
    }

    /// Makes `number` campaign, and expects it to win.
    pub(crate) fn elect(&mut self, number: u64) {
        self.raft(number).handle(RaftInput::Campaign).unwrap();
        self.settle();
        assert_eq!(self.role(number), Role::Leader);
    }

    pub(crate) fn propose(&mut self, number: u64, word: &str) -> Position {
        self.raft(number).propose(Bytes::from(word.to_owned())).unwrap()
    }

    /// Registers a change, and returns the payload for its entry.
    pub(crate) fn change_data(&mut self, change: &ConfChange) -> Bytes {
        self.changes.push(change.clone());
        Bytes::from((self.changes.len() - 1).to_string())
    }

    pub(crate) fn change(
        &mut self,
        number: u64,
        change: &ConfChange,
    ) -> Result<Position, RaftError> {
        let data = self.change_data(change);
        self.raft(number).propose_conf_change(change, data)
    }

    /// Partitions two groups of members from each other.
    pub(crate) fn part(&mut self, one: &[u64], other: &[u64]) {
        for &a in one {
            for &b in other {
                self.cut.insert((id(a), id(b)));
                self.cut.insert((id(b), id(a)));
            }
        }
    }

    pub(crate) fn heal(&mut self) {
        self.cut.clear();
    }

    pub(crate) fn crash(&mut self, number: u64) {
        self.member(number).crash(0);
    }

    pub(crate) fn restart(&mut self, number: u64) {
        self.member(number).start();
        self.settle();
    }

    /// Starts a read. Returns its read index if it is confirmed without a tick.
    pub(crate) fn read(&mut self, number: u64, read: u64) -> Option<Index> {
        self.raft(number).handle(RaftInput::Read(ReadId(read))).unwrap();
        self.settle();
        self.read_index(number, read)
    }

    pub(crate) fn read_index(&mut self, number: u64, read: u64) -> Option<Index> {
        let reads = &self.member(number).reads;
        reads.iter().find(|ready| ready.id == ReadId(read)).map(|ready| ready.index)
    }
}
