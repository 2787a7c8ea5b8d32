//! Tests leases on a whole member (lessor, log and key space) with a simulated disk.

use std::time::Duration;

use revd_disk::Sim;
use revd_mvcc::{Interval, LeaseId, Put, Range};
use revd_replica::lessor::CHECKPOINT_INTERVAL;
use revd_replica::{AlarmAction, AlarmType, Caller, Command};

use crate::support::{Process, Response, config, settings};

/// The only member of a cluster.
struct Member(Process);

impl Member {
    fn open(disk: &Sim) -> Self {
        let mut config = config();
        config.lessor.checkpoint_interval = Some(CHECKPOINT_INTERVAL);
        Self(Process::start(disk, settings(1, 1), config))
    }

    /// The tests check the effect, not the result.
    fn execute(&mut self, command: Command) {
        let _ = self.0.execute(&Caller::Anonymous, command);
    }

    fn pass(&mut self, seconds: u64) {
        self.0.pass(Duration::from_secs(seconds));
    }

    fn grant(&mut self, id: i64, ttl: i64, keys: &[&str]) {
        self.execute(Command::LeaseGrant { id, ttl });
        for key in keys {
            self.execute(Command::Put(Put { lease: id, ..Put::new(key.to_string(), "") }));
        }
    }

    /// Returns the TTL unless the renewal waits, and the number of entries that it has needed.
    fn renew(&mut self, id: i64) -> (Option<i64>, u64) {
        let before = self.0.machine.applied().index.0;
        self.0.keep_alive(0, id);
        self.0.settle().unwrap();
        let ttl = self.0.host.calls.take_response(0).map(|response| match response {
            Response::Renewed(Some(ttl)) => ttl,
            other => panic!("{other:?}"),
        });
        (ttl, self.0.machine.applied().index.0 - before)
    }

    fn remaining(&self, id: i64) -> Option<(i64, i64)> {
        self.0.shared.leases.lock().lessor().remaining(id, self.0.host.now)
    }

    fn corrupt(&mut self, action: AlarmAction) {
        self.execute(Command::Alarm { action, member: 1, alarm: AlarmType::Corrupt });
    }

    fn revision_and_leases(&self) -> (i64, Vec<i64>) {
        (self.0.machine.view().revision().0, self.0.shared.leases.lock().lessor().ids())
    }
}

#[test]
fn rule_6_22_and_6_24_a_restart_keeps_the_checkpointed_ttl() {
    let disk = Sim::new(1);
    let mut member = Member::open(&disk);
    member.grant(5, 1000, &[]);
    member.grant(6, 1000, &[]);
    member.pass(400);
    assert_eq!(member.remaining(5), Some((600, 1000)));
    assert_eq!(member.renew(6), (Some(1000), 1), "the checkpoint would outlive the renewal");

    drop(member);
    disk.crash(1);
    let mut member = Member::open(&disk);
    // A new leader adds one election timeout.
    assert_eq!([5, 6].map(|id| member.remaining(id)), [Some((701, 1000)), Some((1001, 1000))]);
    member.pass(701);
    assert_eq!(member.revision_and_leases().1, [6]);
}

#[test]
fn rule_6_7_an_expiry_deletes_the_keys_in_one_revision() {
    let mut member = Member::open(&Sim::new(1));
    member.grant(5, 10, &["b", "a", "c"]);
    member.pass(9);
    assert_eq!(member.revision_and_leases(), (4, vec![5]));
    member.pass(1);
    assert_eq!(member.revision_and_leases(), (5, vec![]));
    assert_eq!(member.0.machine.store().stats().keys, 0);
}

#[test]
fn rule_6_7_leases_that_expire_together_get_one_revision_each() {
    let mut member = Member::open(&Sim::new(1));
    (1..=1200).for_each(|id| member.grant(id, 10, &[&format!("k{id}")]));
    let (before, _) = member.revision_and_leases();
    member.0.apply_memory = Some(Vec::new());
    member.pass(11);
    assert_eq!(member.0.apply_memory.take().unwrap().len(), 6, "400 leases and keys at a time");
    assert_eq!(member.revision_and_leases(), (before + 1200, vec![]));
    for gone in [0, 1, 499, 500, 501, 1199, 1200] {
        let all = Range { revision: before + gone, ..Range::new(Interval::prefix("k")) };
        assert_eq!(member.0.machine.view().range(&all).unwrap().count, 1200 - gone);
    }
}

#[test]
fn rule_6_25_a_deposed_leaders_proposals_have_no_effect() {
    let mut member = Member::open(&Sim::new(1));
    member.grant(5, 10, &["a"]);
    let term = member.0.role.term.0;
    for over in [term - 1, term + 1] {
        member.execute(Command::LeaseExpire { id: 5, term: over });
        member.execute(Command::LeaseCheckpoint { remaining: vec![(5, 3)], term: over });
    }
    assert_eq!(member.revision_and_leases(), (2, vec![5]));
    assert_eq!(member.0.machine.view().lease_keys(LeaseId(5)).unwrap().len(), 1);
    assert_eq!(member.renew(5), (Some(10), 0), "not checkpointed");
    member.execute(Command::LeaseExpire { id: 5, term });
    assert_eq!(member.revision_and_leases(), (3, vec![]));
}

#[test]
fn rule_7_37_no_lease_expires_under_a_corrupt_alarm() {
    let mut member = Member::open(&Sim::new(1));
    member.grant(5, 10, &["a"]);
    member.corrupt(AlarmAction::Activate);
    member.pass(100);
    assert_eq!(member.revision_and_leases(), (2, vec![5]));
    assert_eq!(member.renew(5), (None, 0));
    member.corrupt(AlarmAction::Deactivate);
    // The expiry is proposed again.
    member.pass(7);
    assert_eq!(member.revision_and_leases(), (3, vec![]));
    assert!(matches!(member.0.host.calls.take_response(0), Some(Response::Renewed(None))));
}

#[test]
fn rule_7_38_a_checkpointed_lease_is_renewed_under_a_corrupt_alarm() {
    let mut member = Member::open(&Sim::new(1));
    member.grant(5, 1000, &[]);
    member.pass(400);
    member.corrupt(AlarmAction::Activate);
    assert_eq!(member.renew(5), (Some(1000), 1), "it was checkpointed after 300 seconds");
    member.pass(400);
    assert_eq!(member.renew(5), (Some(1000), 1), "later checkpoints are still made");
}
