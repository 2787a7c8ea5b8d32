//! Tests leases on a whole member (lessor, log and key space) with a simulated disk.

use std::path::Path;
use std::sync::Arc;

use revd_disk::Sim;
use revd_mvcc::{LeaseId, Put, Range};
use revd_raft::{Config, NodeId, RaftInput};
use revd_replica::lease::lessor::{self, CHECKPOINT_INTERVAL};
use revd_replica::{
    AlarmAction, AlarmType, Author, Consensus, DecodedEntry, Due, Identity, LeaseChange, Lessor,
    Machine, Now, RaftCommand, Renewal, RequestId, Retention, Settings, recover,
};

const SECOND: u64 = 1_000_000_000;

/// A leader and its lessor.
struct Member {
    consensus: Consensus,
    machine: Machine,
    lessor: Lessor,
    next_request: u64,
}

fn options() -> lessor::Options {
    lessor::Options {
        election_timeout: SECOND,
        longest_gap: SECOND,
        retry: 7 * SECOND,
        checkpoint_interval: Some(CHECKPOINT_INTERVAL),
    }
}

impl Member {
    /// Opens the member and makes it the leader. Its clock starts again at 0.
    fn open(disk: &Sim) -> Self {
        let identity = Identity { cluster: 1, member: 7 };
        let settings = Settings {
            identity,
            founders: vec![revd_replica::Member { id: 7, ..Default::default() }],
            raft: Config::new(NodeId(7)),
            log: revd_wal::Options::default(),
            store: revd_mvcc::Options::new(identity.owner()),
            retention: Retention::default(),
            seed: 42,
        };
        let opened = recover::open(Arc::new(disk.clone()), Path::new("data"), settings).unwrap();
        let mut member = Self {
            consensus: opened.consensus,
            machine: opened.machine,
            lessor: Lessor::new(options(), opened.leases),
            next_request: 1,
        };
        member.consensus.handle(RaftInput::Campaign).unwrap();
        member.drive(Now(0));
        member
    }

    /// Persists and applies all proposals.
    fn drive(&mut self, now: Now) {
        loop {
            let output = self.consensus.take_output();
            let is_idle = output.persist.is_none() && output.committed.is_empty();
            if let Some(persist) = output.persist {
                self.consensus.done(persist.run().unwrap()).unwrap();
            }
            if !output.committed.is_empty() {
                let application = self
                    .machine
                    .apply_entries(output.committed, &|_| true)
                    .and_then(revd_replica::ApplyResult::complete)
                    .unwrap();
                let applied = self.machine.applied().index;
                self.consensus.applied(applied, None).unwrap();
                for change in application.leases {
                    match change {
                        LeaseChange::Granted { id, ttl } => self.lessor.granted(id, ttl, now),
                        LeaseChange::Checkpointed { id, remaining } => {
                            self.lessor.checkpointed(id, remaining);
                        }
                        LeaseChange::Revoked { id } => self.lessor.revoked(id),
                        LeaseChange::Stopped => self.lessor.stop(),
                        LeaseChange::Resumed => self.lessor.resume(now),
                    }
                }
                if let Some(begun) = application.term_begun
                    && begun.term == self.consensus.status().term
                {
                    self.lessor.lead(begun.term.0, now);
                }
            }
            if is_idle {
                return;
            }
        }
    }

    fn execute(&mut self, command: RaftCommand, now: Now) {
        self.propose(command);
        self.drive(now);
    }

    fn propose(&mut self, command: RaftCommand) {
        let (author, request) = (Author::default(), RequestId(self.next_request));
        self.next_request += 1;
        let bytes = command.encode(request, &author);
        self.consensus.submit(bytes, DecodedEntry { request, author, command }).unwrap();
    }

    /// Advances the clock in steps of 1 s, and proposes whatever is due.
    fn run(&mut self, seconds: std::ops::RangeInclusive<u64>) {
        for second in seconds {
            let now = Now(second * SECOND);
            while let Due::Propose { expired, checkpoints, term } = self.lessor.due(now) {
                for id in expired {
                    self.execute(RaftCommand::LeaseExpire { id, term }, now);
                }
                self.execute(RaftCommand::LeaseCheckpoint { remaining: checkpoints, term }, now);
            }
        }
    }

    fn grant(&mut self, id: i64, ttl: i64, keys: &[&'static str]) {
        self.execute(RaftCommand::LeaseGrant { id, ttl }, Now(0));
        for key in keys {
            let put = Put { key: (*key).into(), lease: id, ..Put::default() };
            self.execute(RaftCommand::Put(put), Now(0));
        }
    }

    fn corrupt(&mut self, action: AlarmAction, now: Now) {
        self.execute(RaftCommand::Alarm { action, member: 7, alarm: AlarmType::Corrupt }, now);
    }

    fn revision(&self) -> i64 {
        self.machine.view().revision().0
    }
}

#[test]
fn rule_6_22_and_6_24_a_restart_keeps_the_checkpointed_ttl() {
    let disk = Sim::new(1);
    let mut member = Member::open(&disk);
    member.grant(5, 1000, &[]);
    member.grant(6, 1000, &[]);
    member.run(0..=400);
    assert_eq!(member.lessor.remaining(5, Now(400 * SECOND)), Some((600, 1000)));
    let now = Now(400 * SECOND);
    let Renewal::Checkpointed { term } = member.lessor.renew(6, now) else {
        panic!("the checkpoint would outlive the renewal")
    };
    member.execute(RaftCommand::LeaseCheckpoint { remaining: vec![(6, 0)], term }, now);
    assert_eq!(member.lessor.renew(6, now), Renewal::Renewed(1000));

    drop(member);
    disk.crash(1);
    let mut member = Member::open(&disk);
    // A new leader adds one election timeout.
    assert_eq!(member.lessor.remaining(5, Now(0)), Some((701, 1000)));
    assert_eq!(member.lessor.remaining(6, Now(0)), Some((1001, 1000)));
    member.run(0..=701);
    assert_eq!(member.lessor.ids(), [6]);
}

#[test]
fn rule_6_7_an_expiry_deletes_the_keys_in_one_revision() {
    let mut member = Member::open(&Sim::new(1));
    member.grant(5, 10, &["b", "a", "c"]);
    assert_eq!(member.revision(), 4);
    member.run(0..=10);
    assert_eq!(member.revision(), 5);
    assert!(member.lessor.is_empty());
    assert_eq!(member.machine.store().stats().keys, 0);
}

#[test]
fn rule_6_7_leases_that_expire_together_get_one_revision_each() {
    let mut member = Member::open(&Sim::new(1));
    let names: Vec<&'static str> =
        (0..1200).map(|n| &*Box::leak(format!("{n:04}").into_boxed_str())).collect();
    for (name, id) in names.iter().zip(1..) {
        member.grant(id, 10, &[name]);
    }
    let before = member.revision();
    let (now, mut writes) = (Now(10 * SECOND), 0);
    member.lessor.confirm(now);
    loop {
        let store = member.machine.store();
        let due = member.lessor.due_by_keys(now, |id| store.lease_key_count(LeaseId(id)));
        let Due::Propose { expired, term, .. } = due else { break };
        expired.into_iter().for_each(|id| member.propose(RaftCommand::LeaseExpire { id, term }));
        member.drive(now);
        writes += 1;
    }
    assert_eq!(writes, 6, "400 leases and keys at a time");
    assert_eq!(member.revision(), before + 1200);
    let view = member.machine.view();
    for gone in [0, 1, 499, 500, 501, 1199, 1200] {
        let all = Range {
            key: "0".into(),
            range_end: "2".into(),
            revision: before + gone,
            ..Range::default()
        };
        assert_eq!(view.range(&all).unwrap().count, 1200 - gone, "after {gone} of them");
    }
}

#[test]
fn rule_6_25_a_deposed_leaders_proposals_have_no_effect() {
    let mut member = Member::open(&Sim::new(1));
    member.grant(5, 10, &["a"]);
    let term = member.consensus.status().term.0;
    for over in [term - 1, term + 1] {
        member.execute(RaftCommand::LeaseExpire { id: 5, term: over }, Now(0));
        let remaining = vec![(5, 3)];
        member.execute(RaftCommand::LeaseCheckpoint { remaining, term: over }, Now(0));
    }
    assert_eq!((member.revision(), member.lessor.len()), (2, 1));
    assert_eq!(member.machine.view().lease_keys(LeaseId(5)).unwrap().len(), 1);
    assert_eq!(member.lessor.renew(5, Now(0)), Renewal::Renewed(10), "not checkpointed");
    member.execute(RaftCommand::LeaseExpire { id: 5, term }, Now(0));
    assert_eq!((member.revision(), member.lessor.len()), (3, 0));
}

#[test]
fn rule_7_37_no_lease_expires_under_a_corrupt_alarm() {
    let mut member = Member::open(&Sim::new(1));
    member.grant(5, 10, &["a"]);
    member.corrupt(AlarmAction::Activate, Now(0));
    member.run(0..=100);
    assert_eq!((member.revision(), member.lessor.len()), (2, 1));
    assert_eq!(member.lessor.renew(5, Now(100 * SECOND)), Renewal::Expired);
    member.corrupt(AlarmAction::Deactivate, Now(100 * SECOND));
    // The expiry is proposed again.
    member.run(100..=107);
    assert_eq!((member.revision(), member.lessor.len()), (3, 0));
}

#[test]
fn rule_7_38_a_checkpointed_lease_is_renewed_under_a_corrupt_alarm() {
    let mut member = Member::open(&Sim::new(1));
    member.grant(5, 1000, &[]);
    member.run(0..=400);
    let now = Now(400 * SECOND);
    member.corrupt(AlarmAction::Activate, now);
    let Renewal::Checkpointed { term } = member.lessor.renew(5, now) else {
        panic!("it was checkpointed after 300 seconds")
    };
    member.execute(RaftCommand::LeaseCheckpoint { remaining: vec![(5, 0)], term }, now);
    assert_eq!(member.lessor.renew(5, now), Renewal::Renewed(1000));
    // Later checkpoints are still made.
    member.run(400..=800);
    assert!(matches!(member.lessor.renew(5, Now(800 * SECOND)), Renewal::Checkpointed { .. }));
}
