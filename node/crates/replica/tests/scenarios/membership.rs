//! Tests membership changes: the resulting members and Raft configuration, rejected changes, how a
//! new member catches up, and forcing a new cluster.

use std::path::Path;
use std::sync::Arc;

use revd_disk::Sim;
use revd_mvcc::Put;
use revd_raft::{Configuration, NodeId};
use revd_replica::event_loop::TICK;
use revd_replica::recovery::force_new_cluster;
use revd_replica::{Applied, Caller, Command, Member, Membership, OpenError, Rejected, Settings};

use crate::support::{self, Process, config};

const FIRST_MEMBER: u64 = 1;

/// A single voter. Entries that need the acknowledgement of another member stay uncommitted.
struct SingleVoter {
    member: Process,
}

fn settings(founders: Vec<Member>) -> Settings {
    let mut settings = Settings { founders, ..support::settings(FIRST_MEMBER, 0) };
    (settings.log.segment_bytes, settings.retention.decode_again) = (64 << 10, true);
    settings
}

fn member(id: u64, port: u16, is_learner: bool) -> Member {
    let peer_urls = vec![format!("http://127.0.0.1:{port}")];
    Member { id, peer_urls, is_learner, ..Member::default() }
}

impl SingleVoter {
    fn open(disk: &Sim) -> Self {
        let settings = settings(vec![member(FIRST_MEMBER, 1, false)]);
        Self { member: Process::start(disk, settings, config()) }
    }

    fn get(&mut self, command: Command) -> Result<Applied, Rejected> {
        self.member.execute(&Caller::Anonymous, command)
    }

    /// Proposes an invalid change. Raft rejects it if it can detect the error; otherwise the state
    /// machine does. In both cases nothing may change.
    fn assert_rejected(&mut self, change: Membership, why: Rejected) {
        let before = self.configuration();
        assert_eq!(self.change(change.clone()).unwrap_err(), why, "{change:?}");
        assert_eq!(self.configuration(), before, "{change:?}");
    }

    fn change(&mut self, change: Membership) -> Result<Applied, Rejected> {
        self.get(Command::Membership(change))
    }

    fn configuration(&self) -> Configuration {
        assert_eq!(self.member.machine.configuration(), self.member.consensus.configuration());
        self.member.machine.configuration().clone()
    }

    fn checkpoint(&mut self) {
        self.member.checkpoint().unwrap();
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
        Command::MemberUpdate { member, peer_urls }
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
    // The second change is only in the log, because no job runs.
    voter
        .member
        .submit(&Caller::Anonymous, Command::Membership(Membership::Add(member(3, 3, true))));
    voter.member.iterate(false).unwrap();
    voter.member.write();
    drop(voter);
    let mut voter = SingleVoter::open(&disk);
    voter.member.campaign();
    assert_eq!(voter.configuration(), learners(&[2, 3]));
    assert!(voter.member.machine.members().get(3).is_some());
}

#[test]
fn a_joining_member_starts_empty() {
    let disk = Sim::new(6);
    let joining = settings(Vec::new());
    let mut opened = Process::start(&disk, joining, config());
    assert_eq!(opened.machine.applied().index.0, 0);
    assert_eq!(opened.machine.configuration(), &Configuration::default());
    assert_eq!(opened.machine.members().iter().count(), 0);
    opened.pass(300 * TICK);
    assert!(opened.host.out.messages.is_empty(), "there is no other member");
}

#[test]
fn a_joining_member_gets_the_bootstrap_entry_from_the_log() {
    let disk = Sim::new(7);
    let mut voter = SingleVoter::open(&disk);
    voter.checkpoint();
    // After a restart, the leader no longer knows the terms of entries that were applied long ago.
    drop(voter);
    let mut voter = SingleVoter::open(&disk);
    let mut joiner = Process::start(&Sim::new(8), support::settings(2, 0), config());
    voter.change(Membership::Add(member(2, 2, false))).unwrap();
    for _ in 0..30 {
        voter.member.pass(TICK);
        voter.member.exchange(&mut joiner);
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
        Command::Put(Put { key: key.into(), value: "v".into(), ..Put::default() })
    };
    voter.get(put("a")).unwrap();
    voter.checkpoint();
    voter.get(put("b")).unwrap();
    voter.change(Membership::Add(member(2, 2, true))).unwrap();
    voter.change(Membership::Add(member(3, 3, false))).unwrap();
    for key in ["c", "d", "e"] {
        voter.member.submit(&Caller::Anonymous, put(key));
    }
    voter.member.settle().unwrap();
    assert!(voter.member.host.calls.take_responses().is_empty(), "one of two is not a quorum");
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
    voter.get(Command::Put(more)).unwrap();
}

#[test]
fn forcing_a_new_cluster_keeps_the_whole_log() {
    let disk = Sim::new(10);
    without_quorum(&disk);
    let survival = survive(&disk).unwrap().expect("there is something to do");
    let removed: Vec<u64> = survival.removed.iter().map(|member| member.id).collect();
    assert_eq!((survival.identity.member, &removed[..]), (FIRST_MEMBER, &[2, 3][..]));
    assert_eq!(survive(&disk).unwrap().unwrap().removed, []);
    assert_survived(&disk);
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
