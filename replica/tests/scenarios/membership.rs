//! Tests membership changes: the resulting members and Raft configuration, rejected changes, how a
//! new member catches up, and forcing a new cluster.

use std::path::Path;
use std::sync::Arc;

use revd_disk::Sim;
use revd_mvcc::Put;
use revd_raft::{Config, Configuration, NodeId, RaftError, RaftInput};
use revd_replica::recovery::force_new_cluster;
use revd_replica::{
    Author, CommandResponse, DecodedEntry, Identity, Job, JobDone, Member, Membership, OpenError,
    RaftCommand, Rejected, RequestId, Retention, Settings, recover,
};

const FIRST_MEMBER: u64 = 1;

/// A single voter. Entries that need the acknowledgement of another member stay uncommitted.
struct SingleVoter {
    member: recover::Opened,
    requests: u64,
}

fn settings(founders: Vec<Member>) -> Settings {
    settings_of(FIRST_MEMBER, founders)
}

fn settings_of(member: u64, founders: Vec<Member>) -> Settings {
    let identity = Identity { cluster: 7, member };
    let mut log = revd_wal::Options::default();
    log.segment_bytes = 64 << 10;
    Settings {
        identity,
        founders,
        raft: Config::new(NodeId(member)),
        log,
        store: revd_mvcc::Options::new(identity.owner()),
        retention: Retention { decode_again: true, ..Retention::default() },
        seed: 1,
    }
}

fn member(id: u64, port: u16, is_learner: bool) -> Member {
    let peer_urls = vec![format!("http://127.0.0.1:{port}")];
    Member { id, peer_urls, is_learner, ..Member::default() }
}

impl SingleVoter {
    fn open(disk: &Sim) -> Self {
        let settings = settings(vec![member(FIRST_MEMBER, 1, false)]);
        let opened = recover::open(Arc::new(disk.clone()), Path::new("data"), settings).unwrap();
        let mut voter = Self { member: opened, requests: 0 };
        voter.member.consensus.handle(RaftInput::Campaign).unwrap();
        voter.drive();
        voter
    }

    /// Proposes a command, applies it, and returns the result.
    fn get(&mut self, command: RaftCommand) -> Result<CommandResponse, Rejected> {
        self.propose(command).expect("the leader accepts it");
        let mut answers = self.drive();
        assert_eq!(answers.len(), 1);
        answers.remove(0)
    }

    fn propose(&mut self, command: RaftCommand) -> Result<(), RaftError> {
        self.requests += 1;
        let (request, author) = (RequestId(self.requests), Author::default());
        let bytes = command.encode(request, &author);
        self.member.consensus.submit(bytes, DecodedEntry { request, author, command })
    }

    /// Proposes an invalid change. Raft rejects it if it can detect the error; otherwise the state
    /// machine does. In both cases nothing may change.
    fn assert_rejected(&mut self, change: Membership, why: Rejected) {
        let before = self.configuration();
        if self.propose(RaftCommand::Membership(change.clone())).is_ok() {
            let lines: Vec<_> =
                self.drive().into_iter().map(|answer| answer.unwrap_err()).collect();
            assert_eq!(lines, [why], "{change:?}");
        }
        assert_eq!(self.configuration(), before, "{change:?}");
    }

    fn change(&mut self, change: Membership) -> Result<CommandResponse, Rejected> {
        self.get(RaftCommand::Membership(change))
    }

    fn drive(&mut self) -> Vec<Result<CommandResponse, Rejected>> {
        let mut answers = Vec::new();
        loop {
            let output = self.member.consensus.take_output();
            let idle = output.persist.is_none() && output.committed.is_empty();
            if let Some(persist) = output.persist {
                self.member.consensus.done(persist.run().unwrap()).unwrap();
            }
            if !output.committed.is_empty() {
                let application = self
                    .member
                    .machine
                    .apply_entries(output.committed, &|_| true)
                    .and_then(revd_replica::ApplyResult::complete)
                    .unwrap();
                let applied = self.member.machine.applied().index;
                self.member.consensus.applied(applied, application.reconfigured).unwrap();
                answers.extend(application.responses.into_iter().map(|(_, a)| a.map(|a| a.answer)));
            }
            if idle {
                return answers;
            }
        }
    }

    fn configuration(&self) -> Configuration {
        assert_eq!(self.member.machine.configuration(), self.member.consensus.configuration());
        self.member.machine.configuration().clone()
    }

    fn checkpoint(&mut self) {
        let durable = self.member.consensus.status().persisted;
        let job: Job = self.member.machine.checkpoint(durable).unwrap().unwrap();
        let JobDone::Tree(done) = job.run().unwrap() else {
            unreachable!("a checkpoint is a tree job")
        };
        self.member.machine.done(done).unwrap();
    }
}

fn learners(ids: &[u64]) -> Configuration {
    Configuration::new([NodeId(FIRST_MEMBER)], ids.iter().map(|id| NodeId(*id))).unwrap()
}

#[test]
fn learners_are_added_and_removed() {
    let mut voter = SingleVoter::open(&Sim::new(1));
    voter.change(Membership::Add(member(2, 2, true))).unwrap();
    assert_eq!(voter.configuration(), learners(&[2]));
    assert!(voter.member.machine.members().get(2).unwrap().is_learner);
    voter.change(Membership::Remove(2)).unwrap();
    assert_eq!(voter.configuration(), learners(&[]));
    assert_eq!(voter.member.machine.members().get(2), None);
}

#[test]
fn rule_1_23_a_removed_id_is_never_reused() {
    let disk = Sim::new(2);
    let mut voter = SingleVoter::open(&disk);
    voter.change(Membership::Add(member(2, 2, true))).unwrap();
    voter.change(Membership::Remove(2)).unwrap();
    let again = Membership::Add(member(2, 3, true));
    voter.assert_rejected(again.clone(), Rejected::MemberNotFound);
    voter.assert_rejected(Membership::Remove(2), Rejected::MemberNotFound);
    voter.checkpoint();
    drop(voter);
    let mut voter = SingleVoter::open(&disk);
    voter.assert_rejected(again, Rejected::MemberNotFound);
}

#[test]
fn ids_and_peer_urls_are_unique() {
    let mut voter = SingleVoter::open(&Sim::new(3));
    voter.change(Membership::Add(member(2, 2, true))).unwrap();
    let invalid = [
        (Membership::Add(member(2, 3, true)), Rejected::MemberExists),
        (Membership::Add(member(3, 2, true)), Rejected::PeerUrlExists),
        (Membership::Promote(FIRST_MEMBER), Rejected::NotLearner),
        (Membership::Promote(9), Rejected::MemberNotFound),
    ];
    for (change, why) in invalid {
        voter.assert_rejected(change, why);
    }
}

#[test]
fn peer_urls_change_without_a_configuration_change() {
    let mut voter = SingleVoter::open(&Sim::new(4));
    voter.change(Membership::Add(member(2, 2, true))).unwrap();
    let update = |member, port: u16| {
        let peer_urls = vec![format!("http://127.0.0.1:{port}")];
        RaftCommand::MemberUpdate { member, peer_urls }
    };
    voter.get(update(2, 5)).unwrap();
    assert_eq!(voter.member.machine.members().get(2), Some(&member(2, 5, true)));
    assert_eq!(voter.get(update(2, 1)).unwrap_err(), Rejected::PeerUrlExists);
    assert_eq!(voter.get(update(3, 6)).unwrap_err(), Rejected::MemberNotFound);
}

#[test]
fn members_and_configuration_survive_a_restart_together() {
    let disk = Sim::new(5);
    let mut voter = SingleVoter::open(&disk);
    voter.change(Membership::Add(member(2, 2, true))).unwrap();
    voter.checkpoint();
    voter.change(Membership::Add(member(3, 3, true))).unwrap();
    // The second change is only in the log.
    drop(voter);
    let voter = SingleVoter::open(&disk);
    assert_eq!(voter.configuration(), learners(&[2, 3]));
    assert!(voter.member.machine.members().get(3).is_some());
}

#[test]
fn a_joining_member_starts_empty() {
    let disk = Sim::new(6);
    let joining = settings(Vec::new());
    let opened = recover::open(Arc::new(disk), Path::new("data"), joining).unwrap();
    assert_eq!(opened.machine.applied().index.0, 0);
    assert_eq!(opened.machine.configuration(), &Configuration::default());
    assert_eq!(opened.machine.members().iter().count(), 0);
    let mut consensus = opened.consensus;
    consensus.handle(RaftInput::Tick).unwrap();
    assert!(consensus.take_output().messages.is_empty(), "there is no other member");
}

/// Delivers messages between two members until there are none left.
fn exchange(one: &mut recover::Opened, other: &mut recover::Opened) {
    let mut quiet = 0;
    while quiet < 2 {
        let mut sent = Vec::new();
        let mut moved = false;
        for member in [&mut *one, &mut *other] {
            let output = member.consensus.take_output();
            moved |= output.persist.is_some() || !output.committed.is_empty();
            if let Some(persist) = output.persist {
                member.consensus.done(persist.run().unwrap()).unwrap();
            }
            for job in output.jobs {
                if let JobDone::Log(done) = job.run().unwrap() {
                    member.consensus.done(done).unwrap();
                    moved = true;
                }
            }
            if !output.committed.is_empty() {
                let application = member
                    .machine
                    .apply_entries(output.committed, &|_| true)
                    .and_then(revd_replica::ApplyResult::complete)
                    .unwrap();
                let applied = member.machine.applied().index;
                member.consensus.applied(applied, application.reconfigured).unwrap();
            }
            sent.extend(output.messages);
        }
        quiet = if moved || !sent.is_empty() { 0 } else { quiet + 1 };
        for message in sent {
            let to = if message.to.0 == FIRST_MEMBER { &mut *one } else { &mut *other };
            to.consensus.handle(RaftInput::Message(message)).unwrap();
        }
    }
}

#[test]
fn a_joining_member_gets_the_bootstrap_entry_from_the_log() {
    let disk = Sim::new(7);
    let mut voter = SingleVoter::open(&disk);
    voter.checkpoint();
    // After a restart, the leader no longer knows the terms of entries that were applied long ago.
    drop(voter);
    let mut voter = SingleVoter::open(&disk);
    let joining = settings_of(2, Vec::new());
    let opened = recover::open(Arc::new(Sim::new(8)), Path::new("data"), joining);
    let mut joiner = opened.unwrap();
    voter.propose(RaftCommand::Membership(Membership::Add(member(2, 2, false)))).unwrap();
    for _ in 0..30 {
        voter.member.consensus.handle(RaftInput::Tick).unwrap();
        joiner.consensus.handle(RaftInput::Tick).unwrap();
        exchange(&mut voter.member, &mut joiner);
    }
    assert_eq!(joiner.machine.applied(), voter.member.machine.applied());
    assert_eq!(joiner.machine.members(), voter.member.machine.members());
    let both = Configuration::new([NodeId(FIRST_MEMBER), NodeId(2)], []).unwrap();
    assert_eq!(joiner.consensus.configuration(), &both);
    assert_eq!(voter.member.consensus.configuration(), &both);
}

#[test]
fn a_cluster_is_bootstrapped_once() {
    let mut voter = SingleVoter::open(&Sim::new(9));
    voter.assert_rejected(Membership::Found(vec![member(3, 3, false)]), Rejected::MemberExists);
}

/// Builds a member that has lost its quorum by adding a voter that never starts. Two keys are
/// written before that change, and three after it, which stay uncommitted.
fn without_quorum(disk: &Sim) {
    let mut voter = SingleVoter::open(disk);
    let put = |key: &'static str| {
        RaftCommand::Put(Put { key: key.into(), value: "v".into(), ..Put::default() })
    };
    voter.get(put("a")).unwrap();
    voter.checkpoint();
    voter.get(put("b")).unwrap();
    voter.change(Membership::Add(member(2, 2, true))).unwrap();
    voter.change(Membership::Add(member(3, 3, false))).unwrap();
    for key in ["c", "d", "e"] {
        voter.propose(put(key)).unwrap();
    }
    assert!(voter.drive().is_empty(), "one of two is not a quorum");
}

fn survive(disk: &Sim) -> Result<Option<force_new_cluster::Survival>, OpenError> {
    let disk = Arc::new(disk.clone());
    force_new_cluster::survive(disk, Path::new("data"), &settings(Vec::new()), &[])
}

/// Checks that the survivor is the only member, has all entries, and accepts writes.
fn assert_survived(disk: &Sim) {
    let mut voter = SingleVoter::open(disk);
    assert_eq!(voter.configuration(), Configuration::single_voter(NodeId(FIRST_MEMBER)));
    let members = voter.member.machine.members();
    let ids: Vec<u64> = members.iter().map(|member| member.id).collect();
    assert_eq!(ids, [FIRST_MEMBER]);
    assert!(members.was_removed(2) && members.was_removed(3));
    assert!(members.generation() > 0);
    assert_eq!(voter.member.machine.view().key_count(), 5);
    let more = Put { key: "f".into(), value: "v".into(), ..Put::default() };
    voter.get(RaftCommand::Put(more)).unwrap();
}

#[test]
fn forcing_a_new_cluster_keeps_the_whole_log() {
    let disk = Sim::new(10);
    without_quorum(&disk);
    let survival = survive(&disk).unwrap().expect("there is something to do");
    let removed: Vec<u64> = survival.removed.iter().map(|member| member.id).collect();
    assert_eq!((survival.identity.member, &removed[..]), (FIRST_MEMBER, &[2, 3][..]));
    assert_eq!(survive(&disk).unwrap(), None, "it is done");
    assert_survived(&disk);
    assert_eq!(survive(&disk).unwrap(), None, "it is already the only member");
}

#[test]
fn forcing_a_new_cluster_can_be_retried_after_power_loss() {
    let mut points = 0;
    for point in 0.. {
        let disk = Sim::new(11);
        without_quorum(&disk);
        disk.crash_at(disk.operations() + point);
        let outcome = survive(&disk);
        disk.recover(point);
        if outcome.is_ok() {
            break;
        }
        points += 1;
        survive(&disk).unwrap();
        assert_survived(&disk);
    }
    assert!(points > 10, "the power has failed at only {points} points");
}
