//! A script of the calls that a kube-apiserver makes, in order, with the response fields that it
//! relies on.
//!
//! Revisions in requests and responses are those of an empty store without other writers.
//! `session.rs` translates them to the revisions of the server under test.

use prost::Message;
use revd_api::etcdserverpb as pb;

use crate::differential::requests::{
    CompareResult, Operation, Rpc, TargetUnion, compare, create, delete, grant, put, put_leased,
    range, then, txn, watch, with,
};
use crate::differential::session::Observed;
use crate::ops;

/// One step of the session.
pub struct Step {
    /// The purpose of the step.
    pub name: &'static str,
    /// What the client does.
    pub action: Action,
    /// The expected response fields, as `path=value`, separated by `; `. An absent field has an
    /// empty value.
    pub response: &'static str,
}

/// What the client does in a step. Streams have names.
pub enum Action {
    /// A call, by the name of its method.
    Call(&'static str, Vec<u8>),
    /// Reads a range as a stream, and merges the responses.
    Stream(Vec<u8>),
    /// Creates a watcher on a stream, opening the stream if necessary.
    Watch(&'static str, pb::WatchRequest),
    /// Receives messages until this many events have come.
    Events(&'static str, usize),
    /// Receives one message.
    Next(&'static str),
    /// Sends a progress request every 100 ms until there is a response.
    Progress(&'static str),
    /// Expects no message.
    Quiet(&'static str),
}

const PODS: (&str, &str) = ("/registry/pods/", "/registry/pods0");
const NAMESPACES: (&str, &str) = ("/registry/namespaces/", "/registry/namespaces0");
const MASTERS: (&str, &str) = ("/registry/masterleases/", "/registry/masterleases0");
const MASTER: &str = "/registry/masterleases/10.0.0.1";
const COMPACTED: &str = "compact_rev_key";

fn pod(name: &str) -> String {
    format!("/registry/pods/default/{name}")
}

fn call<R: Rpc>(name: &'static str, request: R, response: &'static str) -> Step {
    Step { name, action: Action::Call(R::METHOD, request.encode_to_vec()), response }
}

fn on(name: &'static str, action: Action, response: &'static str) -> Step {
    Step { name, action, response }
}

fn get(key: &str) -> pb::RangeRequest {
    with(range(key, ""), |r| r.limit = 1)
}

fn list((key, end): (&str, &str), set: impl FnOnce(&mut pb::RangeRequest)) -> pb::RangeRequest {
    with(range(key, end), set)
}

fn unchanged_since(key: &str, revision: i64) -> Vec<pb::Compare> {
    vec![compare(key, CompareResult::Equal, TargetUnion::ModRevision(revision))]
}

fn created(put: pb::PutRequest) -> pb::TxnRequest {
    let key = String::from_utf8(put.key.to_vec()).unwrap();
    txn(unchanged_since(&key, 0), ops![put], Vec::new())
}

fn updated(key: &str, revision: i64, value: &str) -> pb::TxnRequest {
    txn(unchanged_since(key, revision), ops![put(key, value)], ops![range(key, "")])
}

fn deleted(key: &str, revision: i64) -> pb::TxnRequest {
    txn(unchanged_since(key, revision), ops![delete(key, "")], ops![range(key, "")])
}

/// Records the revision of 5 minutes ago, unless another API server has done so.
fn compaction_turn(version: i64, revision: &str) -> pb::TxnRequest {
    let is_turn = compare(COMPACTED, CompareResult::Equal, TargetUnion::Version(version));
    txn(vec![is_turn], ops![put(COMPACTED, revision)], ops![range(COMPACTED, "")])
}

fn watcher((key, end): (&str, &str), start_revision: i64) -> pb::WatchRequest {
    create(watch(key, end), |r| {
        r.start_revision = start_revision;
        r.prev_kv = true;
        r.progress_notify = true;
    })
}

/// A part of the session, built from the revisions and lease ids that the server has returned so
/// far. It is rebuilt for each step, so a large group of steps gets its own part: leases must not
/// expire meanwhile.
pub type Part = fn(&Observed) -> Vec<Step>;

/// The whole session.
pub const ALL: &[Part] = &[start, objects, pods, changes, compaction, expiry, many_on_one_lease];

/// The parts that depend only on the session's own changes, so that other clients may write too.
pub const BEFORE_COMPACTION: &[Part] = &[start, objects, pods, changes];

/// An API server starts, and the first objects are created.
fn start(known: &Observed) -> Vec<Step> {
    let at = |revision| known.revision(revision);
    let system = || created(put("/registry/namespaces/kube-system", "1"));
    vec![
        call("1 status", pb::StatusRequest {}, "header.revision=1"),
        call("2 health", get("/registry/health"), "kvs[0]=; count=; header.revision=1"),
        call("3 the last compaction", get(COMPACTED), "kvs[0]=; count=; header.revision=1"),
        on(
            "4 watch compactions",
            Action::Watch(
                "compactions",
                create(watch(COMPACTED, ""), |r| r.start_revision = at(1)),
            ),
            "created=true; watch_id=",
        ),
        on(
            "5 no namespaces",
            Action::Stream(list(NAMESPACES, |r| r.limit = 10_000).encode_to_vec()),
            "kvs[0]=; count=; more=; header.revision=1",
        ),
        on(
            "6 watch namespaces from the next revision on",
            Action::Watch("namespaces", watcher(NAMESPACES, at(2))),
            "created=true; canceled=; header.revision=1",
        ),
        call(
            "7 create a namespace",
            system(),
            "succeeded=true; header.revision=2; responses[0].response_put.header.revision=2",
        ),
        on(
            "8 its event",
            Action::Events("namespaces", 1),
            "events[0].kv.create_revision=2; events[0].kv.mod_revision=2; \
             events[0].kv.version=1; events[0].prev_kv=",
        ),
        call("9 create it again", system(), "succeeded=; responses[0]=; header.revision=2"),
        call(
            "10 create another one",
            created(put("/registry/namespaces/default", "2")),
            "succeeded=true; header.revision=3",
        ),
        on("10 its event", Action::Events("namespaces", 1), "events[0].kv.mod_revision=3"),
        call(
            "11 get a namespace",
            get("/registry/namespaces/kube-system"),
            "kvs[0].mod_revision=2; count=1; header.revision=3",
        ),
    ]
}

/// Objects with leases.
fn objects(known: &Observed) -> Vec<Step> {
    let master = || put_leased(MASTER, "10.0.0.1", known.lease(0));
    let event = |name: &str| {
        created(put_leased(&format!("/registry/events/default/{name}"), "e", known.lease(1)))
    };
    vec![
        call("12 a lease", grant(0, 15), "TTL=15; header.revision=3"),
        call("13 no API server yet", get(MASTER), "kvs[0]=; header.revision=3"),
        call(
            "14 an API server",
            txn(unchanged_since(MASTER, 0), ops![master()], ops![range(MASTER, "")]),
            "succeeded=true; header.revision=4",
        ),
        call(
            "15 all API servers",
            range(MASTERS.0, MASTERS.1),
            "kvs[0].lease=lease 0; kvs[0].mod_revision=4; count=1",
        ),
        call("16 a lease for events", grant(0, 3660), "TTL=3660; header.revision=4"),
        call("17 an event", event("a.1"), "succeeded=true; header.revision=5"),
        call("18 another event", event("a.2"), "succeeded=true; header.revision=6"),
    ]
}

/// Pods, and lists of them.
fn pods(known: &Observed) -> Vec<Step> {
    let at = |revision| known.revision(revision);
    let first_two = || list(PODS, |r| r.limit = 2);
    let (after_b, end) = (format!("{}\0", pod("b")), PODS.1);
    let rest = list((&after_b, end), |r| (r.limit, r.revision) = (2, at(9)));
    vec![
        call("19 a pod", created(put(pod("a"), "a")), "succeeded=true; header.revision=7"),
        call("20 a pod", created(put(pod("b"), "b")), "succeeded=true; header.revision=8"),
        call("21 a pod", created(put(pod("c"), "c")), "succeeded=true; header.revision=9"),
        call(
            "22 the first page",
            first_two(),
            "kvs[0].value=a; kvs[1].value=b; kvs[2]=; more=true; count=3; header.revision=9",
        ),
        call("23 one more pod", created(put(pod("d"), "d")), "header.revision=10"),
        call(
            "24 the next page is as old as the first",
            rest,
            "kvs[0].value=c; kvs[1]=; more=; count=1; header.revision=10",
        ),
        on(
            "24b the first page as a stream",
            Action::Stream(first_two().encode_to_vec()),
            "kvs[0].value=a; kvs[1].value=b; kvs[2]=; more=true; count=4; header.revision=10",
        ),
        call("25 how many", list(PODS, |r| r.count_only = true), "count=4; kvs[0]="),
        call(
            "26 which",
            list(PODS, |r| r.keys_only = true),
            "kvs[3].mod_revision=10; kvs[3].value=; count=4",
        ),
    ]
}

/// Updates and deletions, and a watcher that starts at an earlier revision.
fn changes(known: &Observed) -> Vec<Step> {
    let at = |revision| known.revision(revision);
    let (a, b) = (pod("a"), pod("b"));
    vec![
        call("27 update a pod", updated(&a, at(7), "A"), "succeeded=true; header.revision=11"),
        call(
            "28 the same again comes too late",
            updated(&a, at(7), "A"),
            "succeeded=; header.revision=11; responses[0].response_range.count=1; \
             responses[0].response_range.kvs[0].mod_revision=11; \
             responses[0].response_range.kvs[0].version=2; \
             responses[0].response_range.kvs[0].value=A",
        ),
        call("29 update it", updated(&a, at(11), "AA"), "succeeded=true; header.revision=12"),
        on(
            "30 watch pods from the past",
            Action::Watch("pods", watcher(PODS, at(8))),
            "created=true",
        ),
        on(
            "30 their history",
            Action::Events("pods", 5),
            "events[0].kv.mod_revision=8; events[1].kv.mod_revision=9; \
             events[2].kv.mod_revision=10; events[3].kv.mod_revision=11; \
             events[3].prev_kv.mod_revision=7; events[4].kv.mod_revision=12; \
             events[4].prev_kv.mod_revision=11; events[0].prev_kv=",
        ),
        call(
            "31 delete a pod",
            deleted(&b, at(8)),
            "succeeded=true; header.revision=13; \
             responses[0].response_delete_range.deleted=1",
        ),
        on(
            "31 its event",
            Action::Events("pods", 1),
            "events[0].type=1; events[0].kv.mod_revision=13; events[0].kv.create_revision=; \
             events[0].kv.value=; events[0].prev_kv.mod_revision=8; events[0].prev_kv.value=b",
        ),
        call(
            "32 delete it again",
            deleted(&b, at(8)),
            "succeeded=; header.revision=13; responses[0].response_range={}; \
             responses[0].response_range.kvs[0]=",
        ),
        on(
            "33 how far the watch is",
            Action::Progress("pods"),
            "watch_id=-1; events[0]=; created=; canceled=; header.revision=13",
        ),
        call(
            "a Secret that is too large",
            created(put("/registry/secrets/default/s", "s".repeat(1_600_000))),
            "status=3 etcdserver: request is too large",
        ),
    ]
}

/// Two API servers take turns in compacting.
fn compaction(known: &Observed) -> Vec<Step> {
    let at = |revision| known.revision(revision);
    let compact = |revision| pb::CompactionRequest { revision: at(revision), physical: false };
    let pods_at = |revision| list(PODS, |r| r.revision = at(revision));
    let compacted = "status=11 etcdserver: mvcc: required revision has been compacted";
    let future = "status=11 etcdserver: mvcc: required revision is a future revision";
    vec![
        call("34 the first turn", compaction_turn(0, "0"), "succeeded=true; header.revision=14"),
        on("34 its event", Action::Events("compactions", 1), "events[0].kv.mod_revision=14"),
        call("35 the next turn", compaction_turn(1, "14"), "succeeded=true; header.revision=15"),
        on("35 its event", Action::Events("compactions", 1), "events[0].kv.version=2"),
        call("36 compact", compact(14), "header.revision=15"),
        call(
            "37 another API server comes late",
            compaction_turn(0, "0"),
            "succeeded=; responses[0].response_range.kvs[0].version=2; \
             responses[0].response_range.kvs[0].value=14",
        ),
        call("38 list a compacted revision", pods_at(9), compacted),
        call("39 list at the compaction", pods_at(14), "count=3; kvs[2].value=d"),
        call("40 list a future revision", pods_at(1000), future),
        call("41 compact again", compact(14), compacted),
        on(
            "42 watch from before the compaction",
            Action::Watch("late", watcher(PODS, at(9))),
            "created=true; canceled=",
        ),
        on(
            "42 which is too late",
            Action::Next("late"),
            "canceled=true; compact_revision=14; header.revision=; cancel_reason=",
        ),
        on(
            "43 watch from the compaction on",
            Action::Watch("just in time", watcher(PODS, at(14))),
            "created=true; canceled=",
        ),
        on("43 which stays open", Action::Quiet("just in time"), ""),
    ]
}

/// An API server is gone, and its lease expires.
fn expiry(known: &Observed) -> Vec<Step> {
    vec![
        on(
            "44 watch API servers",
            Action::Watch("masters", watcher(MASTERS, known.revision(16))),
            "created=true; header.revision=15",
        ),
        on(
            "44 one is gone",
            Action::Events("masters", 1),
            "events[0].type=1; events[0].kv.mod_revision=16; events[0].prev_kv.mod_revision=4",
        ),
        call("44 all API servers", range(MASTERS.0, MASTERS.1), "kvs[0]=; header.revision=16"),
    ]
}

/// 1,000 Kubernetes events expire with their shared lease.
fn many_on_one_lease(known: &Observed) -> Vec<Step> {
    const EVENTS: (&str, &str) = ("/registry/events/busy/", "/registry/events/busy0");
    let event = |n| put_leased(&format!("{}{n:03}", EVENTS.0), "e", known.lease(2)).op();
    let hundred = |from| then((from..from + 100).map(event).collect());
    let mut steps = vec![call("a lease for many events", grant(0, 10), "TTL=10")];
    steps.extend((0..1000).step_by(100).map(|from| call("a hundred events", hundred(from), "")));
    steps.extend([
        on(
            "watch the events",
            Action::Watch("events", watcher(EVENTS, 0)),
            "created=true; header.revision=26",
        ),
        on(
            "all of them end at once",
            Action::Events("events", 1000),
            "events[0].type=1; events[0].kv.mod_revision=27; events[999].type=1; \
             events[999].kv.mod_revision=27; events[999].prev_kv.mod_revision=26",
        ),
    ]);
    steps
}
