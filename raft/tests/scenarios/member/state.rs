//! A `storage::State` that is slow, applies batches, or breaks its contract.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::sync::Arc;

use revd_disk::Sim;
use revd_raft::storage::{Error, Member, Outcome, RequestId, SnapshotStream, State};
use revd_raft::{ChangeStep, Config, Configuration, Index, NodeId, RaftError, Role};

/// A durable state that counts its commands.
#[derive(Clone, Debug, Default)]
struct Count {
    commands: u64,
    applied: Index,
    /// The method that does not store its index.
    forgetful: &'static str,
    /// The method that is slow, the milliseconds that it takes, and their sum.
    slow: (&'static str, u64),
    spent_ms: u64,
}

impl Count {
    fn store(&mut self, method: &str, index: Index) {
        self.spent_ms += if method == self.slow.0 { self.slow.1 } else { 0 };
        if method != self.forgetful {
            self.applied = index;
        }
    }
}

impl State for Count {
    type Response = u64;

    fn apply(&mut self, index: Index, _: &[u8]) -> io::Result<u64> {
        self.store("apply", index);
        self.commands += 1;
        Ok(self.commands)
    }

    fn applied(&self) -> Option<Index> {
        Some(self.applied)
    }

    fn save(&mut self, index: Index) -> io::Result<()> {
        self.store("save", index);
        Ok(())
    }

    fn snapshot(&mut self) -> io::Result<SnapshotStream> {
        self.store("snapshot", self.applied);
        Ok(Box::new(io::Cursor::new(self.commands.to_le_bytes())))
    }

    fn restore(&mut self, index: Index, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut commands = [0; 8];
        snapshot.read_exact(&mut commands)?;
        self.commands = u64::from_le_bytes(commands);
        self.store("restore", index);
        Ok(())
    }
}

/// The members 1 to `founders` found the cluster.
fn open<S: State>(disk: &Sim, id: u64, founders: u64, state: S) -> Member<S> {
    let voters = (1..=founders).filter(|_| id <= founders).map(NodeId);
    let (initial, config) = (Configuration::new(voters, []).unwrap(), Config::new(NodeId(id)));
    Member::open_with(Arc::new(disk.clone()), format!("/{id}"), config, initial, [], state).unwrap()
}

#[test]
fn a_state_that_forgets_an_index_fails_at_once_and_continues_once_it_is_corrected() {
    for forgetful in ["save", "restore"] {
        let disk = Sim::new(1);
        let start = |id, state| {
            let mut member = open(&disk, id, 1, state);
            member.set_snapshot_entries(1);
            member
        };
        let pass = |members: &mut [Member<Count>; 2]| {
            (0..200).try_for_each(|_| {
                let mut network = Vec::new();
                for member in &mut *members {
                    member.tick();
                    member.run(|to, message| network.push((to.id.0 as usize - 1, message)))?;
                }
                network.into_iter().try_for_each(|(to, message)| members[to].receive(message))
            })
        };
        let mut members = [1, 2].map(|id| start(id, Count { forgetful, ..Count::default() }));
        let failed = pass(&mut members).and_then(|()| {
            members[0].propose("").unwrap();
            members[0].add_learner(NodeId(2), "").unwrap();
            pass(&mut members)
        });
        assert!(matches!(failed, Err(Error::WrongApplied { method, .. }) if method == forgetful));
        let states = members.map(|it| Count { forgetful: "", ..it.state().clone() });
        let mut members = [1, 2].map(|id| start(id, states[id as usize - 1].clone()));
        pass(&mut members).unwrap();
    }
}

#[test]
fn a_state_that_does_not_store_the_index_of_its_last_command_fails_at_once() {
    let mut member = open(&Sim::new(1), 1, 1, Count { forgetful: "apply", ..Count::default() });
    member.run(|_, _| {}).unwrap();
    member.propose("").unwrap();
    let error = member.run(|_, _| {}).unwrap_err();
    assert!(matches!(error, Error::WrongApplied { expected: Index(2), found: Index(0), .. }));
}

/// Applies batches until its disk is full.
#[derive(Debug, Default)]
struct Batches {
    count: Count,
    lengths: Vec<usize>,
    commands_max: u64,
    /// Replaces the number of responses.
    responses: Option<usize>,
}

impl State for Batches {
    type Response = u64;

    fn apply(&mut self, _: Index, _: &[u8]) -> io::Result<u64> {
        unreachable!("the member applies only batches")
    }

    fn apply_batch(&mut self, batch: &[(Index, &[u8])], out: &mut Vec<u64>) -> io::Result<()> {
        self.lengths.push(batch.len());
        let fitting = batch.len().min((self.commands_max - self.count.commands) as usize);
        self.count.apply_batch(&batch[..fitting], out)?;
        out.resize(self.responses.unwrap_or(fitting), 0);
        if fitting < batch.len() { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn applied(&self) -> Option<Index> {
        self.count.applied()
    }

    fn save(&mut self, index: Index) -> io::Result<()> {
        self.count.save(index)
    }

    fn snapshot(&mut self) -> io::Result<SnapshotStream> {
        self.count.snapshot()
    }

    fn restore(&mut self, index: Index, snapshot: &mut dyn Read) -> io::Result<()> {
        self.count.restore(index, snapshot)
    }
}

/// A single voter, to which five commands have been proposed.
fn propose_five(commands_max: u64, responses: Option<usize>) -> (Member<Batches>, [RequestId; 5]) {
    let state = Batches { commands_max, responses, ..Batches::default() };
    let mut member = open(&Sim::new(1), 1, 1, state);
    member.run(|_, _| {}).unwrap();
    let requests = [(); 5].map(|()| member.propose("").unwrap());
    (member, requests)
}

#[test]
fn a_batch_continues_where_it_has_found_the_disk_full() {
    let (mut member, requests) = propose_five(2, None);
    let expected = Vec::from_iter(requests.into_iter().zip((1..).map(Outcome::Applied)));
    assert_eq!(member.run(|_, _| {}).unwrap(), expected[..2]);
    assert!(member.run(|_, _| {}).unwrap_err().is_full());
    member.state_mut().commands_max = 5;
    assert_eq!(member.run(|_, _| {}).unwrap(), expected[2..]);
    assert!(matches!(member.state().lengths[..], [5, 3, .., 3]));
}

#[test]
fn a_batch_whose_responses_do_not_match_its_effect_stops_the_member() {
    let error = |fitting, count| propose_five(fitting, Some(count)).0.run(|_, _| {}).unwrap_err();
    assert!(matches!(error(5, 4), Error::WrongResponses { commands: 5, responses: 4 }));
    assert!(matches!(error(5, 6), Error::WrongResponses { commands: 5, responses: 6 }));
    for count in [0, 1] {
        assert!(matches!(error(2, count), Error::WrongApplied { found: Index(3), .. }));
    }
    assert!(matches!(error(2, 3), Error::WrongApplied { expected: Index(4), found: Index(3), .. }));
}

/// Three voters in simulated time, of which the first leads. Each runs once per tick unless it is
/// busy, and then gets all ticks that have queued up before any message.
struct Cluster {
    members: Vec<Member<Count>>,
    disks: [Sim; 3],
    /// In ticks: the time, and for each member the start of its last run and the end.
    now: u64,
    runs: [(u64, u64); 3],
    inboxes: [Vec<Vec<u8>>; 3],
    outcomes: [BTreeMap<RequestId, Outcome<u64>>; 3],
    /// Whether a member has been without a leader.
    has_lost_leader: bool,
}

impl Cluster {
    fn new() -> Self {
        let disks = [1, 2, 3].map(Sim::new);
        let members = (1..).zip(&disks).map(|(id, disk)| open(disk, id, 3, Count::default()));
        let (members, (now, runs, inboxes, outcomes)) = (members.collect(), Default::default());
        let mut cluster =
            Self { members, disks, now, runs, inboxes, outcomes, has_lost_leader: false };
        cluster.pass(300);
        cluster.members.iter_mut().for_each(|it| drop(it.transfer_leadership(NodeId(1))));
        cluster.pass(200);
        assert_eq!(cluster.members[0].raft().status().role, Role::Leader);
        Self { has_lost_leader: false, ..cluster }
    }

    fn slow_down(&mut self, members: &[usize], method: &'static str, ms: u64) {
        members.iter().for_each(|at| self.members[*at].state_mut().slow = (method, ms));
    }

    fn propose(&mut self, at: usize, count: usize) -> Vec<RequestId> {
        Vec::from_iter((0..count).map(|_| self.members[at].propose("").unwrap()))
    }

    fn commands(&self) -> [u64; 3] {
        [0, 1, 2].map(|at| self.members[at].state().commands)
    }

    fn pass(&mut self, ticks: u64) {
        for _ in 0..ticks {
            self.now += 1;
            for (at, member) in self.members.iter_mut().enumerate() {
                if self.now < self.runs[at].1 {
                    continue;
                }
                (self.runs[at].0..self.now).for_each(|_| member.tick());
                self.has_lost_leader |= member.raft().status().leader.is_none();
                self.inboxes[at].drain(..).for_each(|it| member.receive(it).unwrap());
                match member.run(|to, it| self.inboxes[(to.id.0 as usize - 1) % 3].push(it)) {
                    Ok(outcomes) => self.outcomes[at].extend(outcomes),
                    Err(error) => assert!(error.is_full(), "{error}"),
                }
                let spent_ms = std::mem::take(&mut member.state_mut().spent_ms);
                self.runs[at] = (self.now, self.now + spent_ms / 10);
            }
        }
    }
}

#[test]
fn a_backlog_costs_no_election_and_no_outcome() {
    for ms in [1, 20, 100] {
        let mut cluster = Cluster::new();
        // What a fast state has allowed a second ago no longer counts.
        cluster.propose(0, 5_000);
        cluster.pass(100);
        cluster.slow_down(&[0, 1, 2], "apply", ms);
        // This takes longer than a request may wait.
        let count = 8_000 / ms;
        let writes = cluster.propose(1, count as usize);
        cluster.pass(3);
        let read = cluster.members[0].read().unwrap();
        let change = cluster.members[0].change(ChangeStep::AddLearner(NodeId(4))).unwrap();
        while !cluster.outcomes[0].contains_key(&read) {
            assert!(cluster.members[0].has_backlog());
            cluster.pass(1);
        }
        assert_eq!(cluster.commands()[0], 5_000 + count);
        cluster.pass(300);
        assert!(!cluster.has_lost_leader && !cluster.members[0].has_backlog(), "{ms} ms");
        assert_eq!(cluster.outcomes[0][&read], Outcome::Readable);
        assert_eq!(cluster.outcomes[0][&change], Outcome::Changed);
        let expected = writes.into_iter().zip((5_001..).map(Outcome::Applied));
        assert_eq!(cluster.outcomes[1], expected.collect(), "{ms} ms");
    }
}

#[test]
fn a_request_waits_for_a_backlog_for_only_a_minute() {
    let mut cluster = Cluster::new();
    cluster.slow_down(&[0], "apply", 20);
    cluster.propose(1, 5_000);
    cluster.pass(5);
    let read = cluster.members[0].read().unwrap();
    cluster.pass(6_000);
    assert!(cluster.outcomes[0].is_empty());
    cluster.pass(1_000);
    assert_eq!(cluster.outcomes[0][&read], Outcome::Failed);
}

#[test]
fn a_fast_state_keeps_up_with_one_run_per_tick() {
    let mut cluster = Cluster::new();
    for _ in 0..20 {
        cluster.propose(0, 5_000);
        cluster.pass(1);
    }
    cluster.pass(2);
    assert_eq!(cluster.commands(), [100_000; 3]);
}

#[test]
fn a_leader_sends_heartbeats_during_a_run_that_a_fast_state_has_made_long() {
    let mut cluster = Cluster::new();
    cluster.propose(0, 30_000);
    while cluster.commands()[0] < 10_000 {
        cluster.pass(1);
    }
    let leader = &mut cluster.members[0];
    let progress =
        |it: &Member<Count>| (it.state().commands, it.raft().heartbeat_rounds().unwrap());
    let (commands, (round, _)) = progress(leader);
    leader.run(|_, _| {}).unwrap();
    let (commands_after, (round_after, _)) = progress(leader);
    assert!(commands_after - commands > 10_000);
    assert!(round_after - round >= (commands_after - commands) / 256 - 1);
}

#[test]
fn a_slow_state_slows_its_clients_down() {
    // Clients propose twice as much as the slow state applies: on its own member, or on another.
    for (slow, proposer, backlog_max) in [(0, 0, 150), (1, 1, 150), (0, 1, 1_200), (1, 0, 2_500)] {
        let (mut cluster, mut rejected) = (Cluster::new(), 0);
        cluster.slow_down(&[slow], "apply", 20);
        for _ in 0..6_000 {
            let proposed = cluster.members[proposer].propose("");
            rejected += u64::from(matches!(proposed, Err(RaftError::Full { .. })));
            cluster.pass(1);
            let status = cluster.members[slow].raft().status();
            let backlog = status.commit.0 - status.applied.0;
            assert!(backlog < backlog_max, "{slow} {proposer}: {backlog}");
        }
        assert_eq!(rejected > 0, slow == proposer);
        cluster.pass(10_000);
        let commands = cluster.commands();
        assert!(commands[0] > 1_500 && commands == [commands[0]; 3], "{commands:?}");
        assert!(!cluster.has_lost_leader);
    }
}

#[test]
fn a_slow_save_on_a_follower_or_on_all_at_once_costs_no_election() {
    for slow in [&[1][..], &[0, 1, 2]] {
        let mut cluster = Cluster::new();
        cluster.slow_down(slow, "save", 3_000);
        cluster.members.iter_mut().for_each(|it| it.set_snapshot_entries(8));
        cluster.propose(0, 8);
        cluster.pass(10);
        assert!(cluster.runs[1].1 > cluster.now + 250);
        cluster.pass(500);
        assert!(!cluster.has_lost_leader);
    }
}

#[test]
fn a_slow_restore_costs_no_election_and_a_slow_snapshot_on_the_leader_no_write() {
    for (slow, method) in [(2, "restore"), (0, "snapshot")] {
        let mut cluster = Cluster::new();
        cluster.slow_down(&[slow], method, 3_000);
        cluster.members[0].set_snapshot_entries(1);
        // Member 3 is paused, and misses entries that the leader then drops.
        cluster.runs[2].1 = u64::MAX;
        cluster.propose(0, 5);
        cluster.pass(50);
        cluster.inboxes[2].clear();
        cluster.runs[2] = (cluster.now, cluster.now);
        cluster.pass(50);
        assert!(cluster.runs[slow].1 > cluster.now + 200);
        cluster.pass(1_500);
        assert_eq!((cluster.has_lost_leader, cluster.commands()), (slow == 0, [5; 3]));
    }
}

#[test]
fn a_backlog_is_applied_while_the_log_waits_for_disk_space() {
    let mut cluster = Cluster::new();
    cluster.slow_down(&[1], "apply", 20);
    cluster.propose(0, 200);
    cluster.pass(5);
    cluster.disks[1].set_capacity(0);
    cluster.members[0].propose(vec![0; 20 << 20]).unwrap();
    cluster.pass(1_000);
    assert_eq!(cluster.commands(), [201, 200, 201]);
    cluster.disks[1].heal();
    cluster.pass(100);
    assert_eq!(cluster.commands(), [201; 3]);
}
