//! Tests late and stale read index responses.
//!
//! A member requests a read index and restarts while the leader still holds the request. The
//! restarted member must not take the response to that old request for the response to a new one,
//! or the new read would be stale.
//!
//! A leader whose process was paused receives old responses when it resumes. It must not treat them
//! as proof of its leadership and renew leases.
//!
//! No message is duplicated, delayed or reordered in these tests. Some are lost with broken
//! connections, and appends reach a member only after their stream has reconnected.

use std::path::Path;
use std::sync::Arc;

use revd_disk::Sim;
use revd_mvcc::{Lease, Put};
use revd_raft::{Config, NodeId, RaftInput, RaftMessage, RoleChange, Rpc};
use revd_replica::consensus::reads::ASK_AGAIN;
use revd_replica::{
    Author, DecodedEntry, Identity, Leases, Member, Now, RaftCommand, Reads, RequestId, Retention,
    Settings, lessor, recover,
};

const MS: u64 = 1_000_000;

/// A lease that each member knows from its start.
const LEASE: i64 = 5;

struct Node {
    now: Now,
    role: RoleChange,
    leases: Leases<&'static str>,
    member: recover::Opened,
    reads: Reads<&'static str>,
    out: Vec<RaftMessage>,
    /// The reads that were served, each with the revision that it saw.
    served: Vec<(&'static str, i64)>,
}

impl Node {
    fn open(disk: &Sim, id: u64) -> Node {
        let identity = Identity { cluster: 7, member: id };
        let settings = Settings {
            identity,
            founders: (1..=3).map(|id| Member { id, ..Member::default() }).collect(),
            raft: Config::new(NodeId(id)),
            log: revd_wal::Options::default(),
            store: revd_mvcc::Options::new(identity.owner()),
            retention: Retention::default(),
            seed: id,
        };
        let member = recover::open(Arc::new(disk.clone()), Path::new("data"), settings).unwrap();
        let limits = lessor::Options {
            election_timeout: 1000 * MS,
            longest_gap: 300 * MS,
            retry: 7000 * MS,
            checkpoint_interval: None,
        };
        Node {
            now: Now(0),
            role: RoleChange::default(),
            leases: Leases::new(limits, [(LEASE, Lease::new(60))]),
            member,
            reads: Reads::default(),
            out: Vec::new(),
            served: Vec::new(),
        }
    }

    /// Runs the driver loop until it is idle.
    fn drive(&mut self) {
        self.reads.ask(&mut self.member.consensus, self.now).unwrap();
        self.leases.expire(&mut self.member.consensus, self.now);
        loop {
            let output = self.member.consensus.take_output();
            let idle =
                output.persist.is_none() && output.committed.is_empty() && output.reads.is_empty();
            self.role = output.role.unwrap_or(self.role);
            if let Some(persist) = output.persist {
                self.member.consensus.done(persist.run().unwrap()).unwrap();
            }
            for read in output.reads {
                self.leases.read_known(&mut self.member.consensus, read.id, self.now);
                self.reads.known(read);
            }
            self.out.extend(output.messages);
            if !output.committed.is_empty() {
                let application = self
                    .member
                    .machine
                    .apply_entries(output.committed, &|_| true)
                    .and_then(revd_replica::ApplyResult::complete)
                    .unwrap();
                let applied = self.member.machine.applied().index;
                self.member.consensus.applied(applied, application.reconfigured).unwrap();
                let (changes, begun) = (application.leases, application.term_begun);
                self.leases.applied(
                    &mut self.member.consensus,
                    changes,
                    begun,
                    self.role,
                    self.now,
                );
            }
            let revision = self.member.machine.view().revision().0;
            let ready = self.reads.ready(self.member.machine.applied().index);
            self.served.extend(ready.map(|call| (call, revision)));
            if idle {
                return;
            }
        }
    }

    fn put(&mut self, value: &'static str) {
        let put = Put { key: "key".into(), value: value.into(), ..Put::default() };
        let (request, author, command) = (RequestId(1), Author::default(), RaftCommand::Put(put));
        let bytes = command.encode(request, &author);
        self.member.consensus.submit(bytes, DecodedEntry { request, author, command }).unwrap();
        self.drive();
    }

    fn renew(&mut self, call: &'static str) {
        self.leases.renew(&mut self.member.consensus, LEASE, call, self.now);
        self.drive();
    }

    /// The calls that have renewed the lease since this was last called.
    fn renewed(&mut self) -> Vec<&'static str> {
        let renewed = self.leases.answers().filter(|(_, result)| *result == Ok(Some(60)));
        renewed.map(|(call, _)| call).collect()
    }

    fn revision(&self) -> i64 {
        self.member.machine.view().revision().0
    }
}

/// Delivers all messages between two members in order, until there are none left.
fn exchange(one: &mut Node, other: &mut Node) {
    while pass(one, other, true) + pass(other, one, true) > 0 {}
}

/// Delivers the messages from `from` to `to` in order, but appends only if their stream is
/// connected. Messages for other members stay.
fn pass(from: &mut Node, to: &mut Node, appends: bool) -> usize {
    let id = to.member.consensus.status().id;
    let (arriving, rest): (Vec<_>, Vec<_>) = from.out.drain(..).partition(|m| m.to == id);
    from.out = rest;
    let count = arriving.len();
    for message in arriving {
        if appends || !matches!(message.body, Rpc::Append { .. }) {
            to.member.consensus.handle(RaftInput::Message(message)).unwrap();
            to.drive();
        }
    }
    count
}

/// Three members, of which the first is the leader.
fn cluster(disks: &[Sim; 3]) -> [Node; 3] {
    let [mut one, mut two, mut three] = [1, 2, 3].map(|id| Node::open(&disks[id as usize - 1], id));
    one.member.consensus.handle(RaftInput::Campaign).unwrap();
    one.drive();
    for _ in 0..4 {
        exchange(&mut one, &mut two);
        exchange(&mut one, &mut three);
    }
    [one, two, three]
}

/// The latency to the leader is so high that a member always retries before the response arrives.
#[test]
fn a_late_response_still_serves_the_read() {
    let [mut one, mut two, mut three] = cluster(&[Sim::new(1), Sim::new(2), Sim::new(3)]);
    two.reads.push("far away");
    two.drive();
    assert_eq!(two.reads.overdue(Now(ASK_AGAIN)).len(), 1);
    two.drive();
    assert_eq!(two.out.len(), 2, "the request was retried");
    two.out.truncate(1);
    pass(&mut two, &mut one, true);
    exchange(&mut one, &mut three);
    pass(&mut one, &mut two, true);
    assert_eq!(two.served.len(), 1);
}

#[test]
fn a_read_after_a_restart_sees_what_was_acknowledged_before_it() {
    let disks = [Sim::new(1), Sim::new(2), Sim::new(3)];
    let [mut one, mut two, mut three] = cluster(&disks);
    one.put("old");
    exchange(&mut one, &mut two);
    exchange(&mut one, &mut three);

    // Member 2 requests a read index and is killed. The connections to member 3 break, too.
    two.reads.push("before");
    two.drive();
    pass(&mut two, &mut one, true);
    one.out.clear();
    drop(two);
    let mut two = Node::open(&disks[1], 2);

    // Member 3 is connected again, and a write is acknowledged.
    one.put("new");
    exchange(&mut one, &mut three);
    one.out.clear();
    let acknowledged = one.revision();
    assert_eq!(acknowledged, 3, "it is committed, and applied on the proposing member");

    // Member 2 hears from the leader, and a client reads from member 2.
    while one.out.is_empty() {
        one.member.consensus.handle(RaftInput::Tick).unwrap();
        one.drive();
    }
    pass(&mut one, &mut two, false);
    two.reads.push("after");
    two.drive();
    pass(&mut two, &mut one, true);
    pass(&mut one, &mut two, false);
    // The leader finds out that member 2 lacks the lost appends.
    for _ in 0..50 {
        one.member.consensus.handle(RaftInput::Tick).unwrap();
        one.drive();
        exchange(&mut one, &mut two);
    }
    assert!(!two.served.is_empty(), "the read is served");
    for (read, revision) in &two.served {
        assert!(*revision >= acknowledged, "{read:?} sees {revision}, not {acknowledged}");
    }
}

/// A leader requests a leadership confirmation, and is frozen for `time` before it processes the
/// response.
fn frozen_before_the_response(time: u64) -> (Node, Node) {
    let [mut one, mut two, _] = cluster(&[Sim::new(1), Sim::new(2), Sim::new(3)]);
    one.now.0 += 1000 * MS;
    one.renew("before");
    pass(&mut one, &mut two, true);
    one.now.0 += time;
    pass(&mut two, &mut one, true);
    (one, two)
}

#[test]
fn no_lease_is_renewed_on_a_confirmation_from_before_a_long_freeze() {
    let (mut one, mut two) = frozen_before_the_response(20_000 * MS);
    one.renew("after");
    assert!(one.renewed().is_empty(), "another member may have led for long");
    exchange(&mut one, &mut two);
    assert_eq!(one.renewed(), ["before", "after"]);
}

#[test]
fn a_confirmation_from_before_a_short_freeze_is_trusted_once() {
    let (mut one, mut two) = frozen_before_the_response(900 * MS);
    for _ in 0..2 {
        one.drive();
        one.now.0 += 100 * MS;
    }
    one.renew("after");
    assert_eq!(one.renewed(), ["before"]);
    exchange(&mut one, &mut two);
    assert_eq!(one.renewed(), ["after"]);
}

#[test]
fn a_leader_frozen_before_its_first_commit_confirms_before_it_renews() {
    let [mut one, mut two] = [1, 2].map(|id| Node::open(&Sim::new(id), id));
    one.member.consensus.handle(RaftInput::Campaign).unwrap();
    one.drive();
    while !one.leases.lessor().is_leading() {
        assert!(pass(&mut one, &mut two, true) > 0, "the election makes progress");
        one.now.0 += 20_000 * MS;
        pass(&mut two, &mut one, true);
    }
    one.renew("after");
    assert!(one.renewed().is_empty(), "another member may have led for long");
    exchange(&mut one, &mut two);
    assert_eq!(one.renewed(), ["after"]);
}
