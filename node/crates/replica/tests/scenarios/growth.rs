//! Tests that the cost of adding N elements is not quadratic in N, for each collection that clients
//! can add to.
//!
//! Each workload runs with N and with 10 N elements, and its allocations and allocated bytes are
//! counted. That covers copying, encoding and reading records, but not a scan that allocates
//! nothing.

use std::task::Waker;

use bytes::Bytes;
use revd_api::authpb::Permission;
use revd_api::authpb::permission::Type;
use revd_disk::Sim;
use revd_mvcc::store::{Op, WatchOptions};
use revd_mvcc::{Compare, DeleteRange, Put, Txn, Watch};
use revd_replica::auth::{Change, KeyChange, Need, PasswordHash, ROOT, Secret, TokenKey};
use revd_replica::{Caller, Command, Machine, v2};

use crate::support::{Process, config, settings};

const N: usize = 300;

/// Linear work grows by a factor of 10, n log n by 14, and quadratic work by 100.
const FACTOR_MAX: f64 = 18.0;

/// A single member with authentication enabled. `ada` has the role `role`, which may read and write
/// the keys that start with `a`.
struct Member {
    process: Process,
    /// The allocation count and allocated bytes of all measured work, including applying entries.
    counted: [u64; 2],
}

impl Member {
    fn open(disk: &Sim) -> Self {
        Self { process: Process::start(disk, settings(1, 1), config()), counted: [0; 2] }
    }

    fn new(disk: &Sim) -> Self {
        let mut member = Self::open(disk);
        member.change(add_user(ROOT));
        member.change(grant_role(ROOT, ROOT));
        member.change(add_user("ada"));
        member.change(Change::AddRole { name: "role".into() });
        member.change(grant_role("ada", "role"));
        member.change(grant("role", "a", "b"));
        member.change(Change::Enable { secret: Secret::default() });
        member.run(ROOT, Command::LeaseGrant { id: 1, ttl: 60 });
        member.counted = [0; 2];
        member
    }

    fn count<T>(&mut self, work: impl FnOnce(&mut Machine) -> T) -> T {
        let mut result = None;
        let seen = allocation_counter::measure(|| result = Some(work(&mut self.process.machine)));
        self.add(seen);
        result.unwrap()
    }

    fn add(&mut self, seen: allocation_counter::AllocationInfo) {
        self.counted[0] += seen.count_total;
        self.counted[1] += seen.bytes_total;
    }

    fn caller(&self, user: &str) -> Caller {
        Caller::User {
            name: user.into(),
            auth_revision: self.process.machine.permissions().auth().revision(),
        }
    }

    /// Applies a command, which must succeed, as a batch of its own.
    fn run(&mut self, user: &str, command: Command) {
        self.process.apply_memory = Some(Vec::new());
        self.process.execute(&self.caller(user), command).unwrap();
        self.process.apply_memory.take().into_iter().flatten().for_each(|seen| self.add(seen));
    }

    fn change(&mut self, change: Change) {
        self.run(ROOT, Command::Auth(change));
    }

    fn txn(&mut self, compare: Vec<Compare>, success: Vec<Op>) {
        self.run("ada", Command::Txn(Txn { compare, success, failure: Vec::new() }));
    }
}

fn name(prefix: &str, number: usize) -> String {
    format!("{prefix}{number:06}")
}

fn add_user(name: &str) -> Change {
    Change::AddUser { name: name.into(), hash: PasswordHash::default(), no_password: true }
}

fn grant_role(user: &str, role: &str) -> Change {
    Change::GrantRole { user: user.into(), role: role.into() }
}

fn grant(role: &str, key: &str, end: &str) -> Change {
    let (key, range_end) = (key.to_owned().into(), end.to_owned().into());
    let permission = Permission { perm_type: Type::Readwrite as i32, key, range_end };
    Change::Grant { role: role.into(), permission }
}

fn put(key: String, lease: i64) -> Put {
    Put { key: key.into(), lease, ..Put::default() }
}

fn assert_linear(workload: impl Fn(&mut Member, usize)) {
    let [few, many] = [N, 10 * N].map(|count| {
        let mut member = Member::new(&Sim::new(1));
        workload(&mut member, count);
        member.counted
    });
    let factors = [0, 1].map(|at| many[at] as f64 / few[at] as f64);
    println!("allocations and bytes: {few:?} for N, {many:?} for 10 N, factors {factors:.1?}");
    assert!(factors.iter().all(|factor| *factor <= FACTOR_MAX), "superlinear: {factors:.1?}");
}

#[test]
#[should_panic(expected = "superlinear")]
fn a_quadratic_workload_is_detected() {
    assert_linear(|member, count| {
        for n in 0..count / 3 {
            member.count(|_| (0..n + 2).map(|n| n.to_string()).collect::<Vec<_>>());
        }
    });
}

#[test]
fn users() {
    assert_linear(|member, count| {
        (0..count).for_each(|n| member.change(add_user(&name("u", n))));
        (0..count).for_each(|n| member.change(Change::DeleteUser { name: name("u", n) }));
    });
}

#[test]
fn roles() {
    assert_linear(|member, count| {
        (0..count).for_each(|n| member.change(Change::AddRole { name: name("r", n) }));
        (0..count).for_each(|n| member.change(Change::DeleteRole { name: name("r", n) }));
    });
}

#[test]
fn permissions_of_a_role_that_is_in_use() {
    assert_linear(|member, count| {
        for n in 0..count {
            member.change(grant("role", &name("k", n), ""));
            member.run("ada", Command::Put(put(name("k", n), 0)));
        }
        for n in 0..count {
            let (key, range_end) = (name("k", n).into(), Bytes::new());
            member.change(Change::Revoke { role: "role".into(), key, range_end });
        }
    });
}

#[test]
fn roles_of_a_user_that_is_active() {
    assert_linear(|member, count| {
        for n in 0..count {
            member.change(Change::AddRole { name: name("r", n) });
            member.change(grant(&name("r", n), &name("k", n), ""));
            member.change(grant_role("ada", &name("r", n)));
            member.run("ada", Command::Put(put(name("k", n), 0)));
        }
        for n in 0..count {
            member.change(Change::RevokeRole { user: "ada".into(), role: name("r", n) });
        }
    });
}

#[test]
fn holders_of_a_role_that_changes() {
    assert_linear(|member, count| {
        for n in 0..count {
            member.change(add_user(&name("u", n)));
            member.change(grant_role(&name("u", n), "role"));
            member.change(grant("role", "a", "b"));
            member.run(&name("u", n), Command::Put(put("a".into(), 0)));
        }
        member.change(Change::DeleteRole { name: "role".into() });
    });
}

#[test]
fn keys_of_a_lease_that_is_renewed() {
    assert_linear(|member, count| {
        let ada = member.caller("ada");
        for n in 0..count {
            member.run("ada", Command::Put(put(name("a", n), 1)));
            let renew = |machine: &mut Machine| {
                machine.permissions().auth().check(&ada, &Need::WriteLeased(1), &machine.view())
            };
            assert_eq!(member.count(renew).unwrap(), Ok(()));
        }
        member.run("ada", Command::LeaseRevoke { id: 1 });
    });
}

#[test]
fn denied_requests_on_a_lease_with_many_keys() {
    assert_linear(|member, count| {
        (0..count).for_each(|n| member.run(ROOT, Command::Put(put(name("a", n), 1))));
        member.run(ROOT, Command::Put(put("forbidden".into(), 1)));
        for caller in [member.caller("ada"), Caller::Anonymous].iter().cycle().take(count) {
            let renew = |machine: &mut Machine| {
                machine.permissions().auth().check(caller, &Need::WriteLeased(1), &machine.view())
            };
            assert!(member.count(renew).unwrap().is_err());
        }
    });
}

#[test]
fn leases() {
    assert_linear(|member, count| {
        for n in 2..count {
            member.run("ada", Command::LeaseGrant { id: n as i64, ttl: 60 });
            member.run("ada", Command::Put(put(name("a", n), n as i64)));
        }
        (2..count).for_each(|n| member.run("ada", Command::LeaseRevoke { id: n as i64 }));
    });
}

#[test]
fn keys_and_versions_of_one_key() {
    assert_linear(|member, count| {
        for n in 0..count {
            member.run("ada", Command::Put(put(name("a", n), 0)));
            member.run("ada", Command::Put(put("a".into(), 0)));
        }
        for n in 0..count {
            let delete = DeleteRange { key: name("a", n).into(), ..DeleteRange::default() };
            member.run("ada", Command::DeleteRange(delete));
        }
    });
}

#[test]
fn operations_and_compares_of_a_transaction() {
    assert_linear(|member, count| {
        let puts = || (0..count).map(|n| Op::Put(put(name("a", n), 1)));
        let nest = |op| Op::Txn(Txn { success: vec![op], ..Txn::default() });
        let compare = |n| Compare { key: name("a", n).into(), result: 1, ..Compare::default() };
        member.txn(Vec::new(), puts().collect());
        member.txn((0..count).map(compare).collect(), puts().map(nest).collect());
    });
}

#[test]
fn watches() {
    assert_linear(|member, count| {
        let stream = member.process.machine.hub().stream(WatchOptions::default());
        let respond = || assert!(stream.poll_next(Waker::noop()).is_ready());
        for n in 0..count {
            let range_end = if n % 2 == 0 { Bytes::new() } else { name("a", n + 1).into() };
            let watch = Watch { key: name("a", n).into(), range_end, ..Watch::default() };
            member.count(|_| (stream.create(watch), respond()));
            member.run("ada", Command::Put(put(name("a", n), 0)));
            member.count(|_| respond());
        }
        for n in 0..count {
            member.count(|_| (stream.cancel(n as i64), respond()));
        }
    });
}

#[test]
fn children_of_a_v2_directory() {
    assert_linear(|member, count| {
        let path = |n| v2::Path::read(name("/d/", n).as_bytes());
        let writes = (0..count).map(|n| v2::Write { path: path(n), ..v2::Write::default() });
        let deletes = (0..count).map(|n| v2::Delete { path: path(n), ..v2::Delete::default() });
        for operation in writes.map(v2::Operation::Write).chain(deletes.map(v2::Operation::Delete))
        {
            member.run(ROOT, Command::V2(Box::new(v2::Change { at: v2::Moment(5), operation })));
        }
    });
}

#[test]
fn token_keys() {
    assert_linear(|member, count| {
        for n in 0..count {
            let public = name(&"k".repeat(26), n).as_bytes().try_into().unwrap();
            member
                .run(ROOT, Command::TokenKey(KeyChange::Register(TokenKey::new(public, 7, 0, 1))));
        }
    });
}

/// Long rows are deferred, which must not be visible after a restart.
#[test]
fn a_role_with_many_permissions_is_complete_in_a_checkpoint() {
    let disk = Sim::new(1);
    let mut member = Member::new(&disk);
    (0..N).for_each(|n| member.change(grant("role", &name("k", n), "")));
    let applied = member.process.machine.applied().index;
    member.process.checkpoint().unwrap();
    drop(member);
    let machine = Member::open(&disk).process.event_loop.cx.machine;
    assert!(machine.checkpointed() >= applied);
    assert_eq!(machine.permissions().auth().role("role").unwrap().permissions().len(), N + 1);
}
