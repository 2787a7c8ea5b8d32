//! The cases of the full-disk fault injection test: each command, and the state to which it is
//! applied.
//!
//! The test can make a database write fail only if that write needs more disk blocks than the
//! previous one. Names and values are therefore [`long`], so that each of their rows takes its own
//! block.

use revd_api::authpb::Permission;
use revd_disk::Sim;
use revd_mvcc::{Compare, DeleteRange, Interval, KeyValue, LeaseId, Put, Range, Txn};
use revd_replica::DowngradeChange;
use revd_replica::auth::{Change, KeyChange, PasswordHash, ROOT, Secret, TokenKey};
use revd_replica::migration::step::Batch;
use revd_replica::v2::{self, Operation, Rule};
use revd_replica::{AlarmAction, Command, Follow, Membership};

use super::kinds::NOW;
use super::kinds::Step::{self, Alarm, Auth, Members, Migration, NewTerm, OwnedLease, Plain, V2};
use super::member::{self, Member, OWN, TERM};

pub(super) struct Case {
    pub(super) name: &'static str,
    /// The disk of a stopped member.
    pub(super) disk: Sim,
    /// Entries that are applied after the start, so that no checkpoint has them.
    pub(super) prelude: Vec<Step>,
    pub(super) step: Step,
}

/// The number of keys of lease 1.
const KEYS: u64 = 150;
/// The ids of enough leases to fill more pages than the reserve has.
const MANY_LEASES: std::ops::Range<i64> = 1_000..2_200;

pub(super) fn long(text: &str) -> String {
    format!("{text:-<1100}")
}

fn on(disk: &Sim, steps: Vec<(&'static str, Step)>) -> Vec<Case> {
    let case = |(name, step)| Case { name, disk: disk.clone(), prelude: Vec::new(), step };
    steps.into_iter().map(case).collect()
}

/// The disk after these entries, which must all succeed.
fn after(disk: &Sim, steps: &[Step]) -> Sim {
    let mut member = Member::open(disk);
    assert!(super::has_succeeded(&member.commit(steps)), "a command of the setup was rejected");
    member.stop()
}

pub(super) fn all() -> Vec<Case> {
    let mut nodes = v2::V2Import::new(9);
    nodes.add(path("/old"), Some("value".into()), None, (8, 9));
    let imported = member::imported((1..=4).map(peer).collect(), &nodes);
    let change = v2::Change { at: NOW, operation: write("/new/file", Rule::Any, None) };
    let inherit = Operation::Inherit(nodes.change(&change).unwrap());
    let rich = after(&imported, &history());
    let found = Membership::Found((1..=20).map(|id| peer(2 * id - 1)).collect());
    let groups = [
        on(&after(&Sim::new(1), &[]), vec![("found", Members(found))]),
        on(&imported, vec![("first term", NewTerm), ("v2 inherit", V2(inherit))]),
        on(&imported, vec![("first migration state", migration_state())]),
        keys(&rich),
        cluster(&rich),
        auth(&rich),
        v2(&rich),
        migration(&rich),
    ];
    groups.into_iter().flatten().collect()
}

/// Entries that populate every part of the state.
fn history() -> Vec<Step> {
    let mut steps = vec![NewTerm];
    steps.extend([1, 2].map(lease));
    steps.extend((0..KEYS).map(|n| put(&leased(n), 1)));
    steps.extend([put("a", 0), put("b", 2), put("a", 0), lease_checkpoint(vec![(2, 30)])]);
    steps.push(Plain(Command::Compact { revision: 9, physical: false }));
    steps.extend([add_user(ROOT), grant_role(ROOT, ROOT), add_role("role"), add_role("idle")]);
    for user in ["ada", "bob", "eve"].map(long) {
        steps.extend([add_user(&user), grant_role(&user, &long("role"))]);
    }
    steps.extend([grant("a"), enable(1), register(1), register(2)]);
    let files = [("/dir/a", None), ("/dir/b", Some(900)), ("/due/a", Some(1)), ("/due/b", Some(2))];
    steps.extend(files.map(|(path, expires)| V2(write(path, Rule::Any, expires))));
    steps
}

fn leased(number: u64) -> String {
    format!("leased/{number:040}")
}

pub(super) fn put(key: &str, lease: i64) -> Step {
    Plain(Command::Put(Put { lease, prev_kv: true, ..Put::new(key.to_owned(), "value") }))
}

pub(super) fn lease(id: i64) -> Step {
    Plain(Command::LeaseGrant { id, ttl: 60 })
}

fn lease_checkpoint(remaining: Vec<(i64, i64)>) -> Step {
    Plain(Command::LeaseCheckpoint { remaining, term: TERM })
}

fn keys(rich: &Sim) -> Vec<Case> {
    let delete = || DeleteRange { prev_kv: true, ..DeleteRange::new(Interval::prefix("leased/")) };
    let large = || Put::new("large", vec![7; 9_000]);
    let nested = Txn::new().then(large()).then(Range::new("large"));
    let txn = Txn::new().when(Compare::exists("a")).then(Put::new("a", "new")).then(nested);
    let steps = vec![
        ("put", put("b", 1)),
        ("large put", Plain(Command::Put(large()))),
        ("delete", Plain(Command::DeleteRange(delete()))),
        ("txn", Plain(Command::Txn(txn.then(delete())))),
        (
            "deleting txn",
            Plain(Command::Txn(Txn::new().then(DeleteRange::new("a")).then(delete()))),
        ),
        ("compact", Plain(Command::Compact { revision: 99, physical: false })),
        ("lease grant", lease(3)),
        ("lease grant to a user", OwnedLease("u".repeat(60_000))),
        ("lease revoke", Plain(Command::LeaseRevoke { id: 1 })),
        ("lease expiry", Plain(Command::LeaseExpire { id: 2, term: TERM })),
        ("lease checkpoint", lease_checkpoint(vec![(1, 20), (77, 5), (2, 10)])),
    ];
    on(rich, steps)
}

fn migration_state() -> Step {
    let mut state = revd_replica::MigrationState::default();
    (state.sequence, state.endpoints) = (1, long("http://etcd"));
    Plain(Command::MigrationState(Box::new(state)))
}

pub(super) fn peer(id: u64) -> revd_replica::Member {
    let peer_urls = vec![long(&format!("http://peer-{id}"))];
    revd_replica::Member { id, peer_urls, is_learner: id == 4, ..Default::default() }
}

fn cluster(rich: &Sim) -> Vec<Case> {
    let (name, client_urls) = ("name".to_owned(), vec!["http://client".to_owned()]);
    let steps = vec![
        ("raise alarm", Alarm(AlarmAction::Activate)),
        (
            "attributes",
            Plain(Command::Attributes { member: 3, name, client_urls, is_read_replica: false }),
        ),
        ("version", Plain(Command::ClusterVersion("3.6.0".to_owned()))),
        ("update member", Plain(Command::MemberUpdate { member: 3, peer_urls: peer(9).peer_urls })),
        ("add member", Members(Membership::Add(peer(5)))),
        ("remove member", Members(Membership::Remove(3))),
        ("promote member", Members(Membership::Promote(4))),
        ("survive", Members(Membership::Survive(peer(OWN)))),
    ];
    let alarmed = after(rich, &[Alarm(AlarmAction::Activate)]);
    let (list, clear) = (Alarm(AlarmAction::Get), Alarm(AlarmAction::Deactivate));
    let mut cases = on(rich, steps);
    cases.extend(on(&alarmed, vec![("list alarms", list), ("clear alarm", clear)]));
    cases
}

fn enable(secret: u8) -> Step {
    Auth(Change::Enable { secret: Secret([secret; 32]) })
}

fn add_user(name: &str) -> Step {
    let hash = PasswordHash("hash".to_owned());
    Auth(Change::AddUser { name: name.to_owned(), hash, no_password: false })
}

pub(super) fn add_role(name: &str) -> Step {
    Auth(Change::AddRole { name: long(name) })
}

fn grant_role(user: &str, role: &str) -> Step {
    Auth(Change::GrantRole { user: user.to_owned(), role: role.to_owned() })
}

fn grant(key: &'static str) -> Step {
    let permission = Permission { key: key.into(), ..Permission::default() };
    Auth(Change::Grant { role: long("role"), permission })
}

fn set_limits() -> Step {
    use revd_replica::tenancy::{Change, Limits, UserLimits};
    let users = vec![UserLimits { user: long("ada"), leases: 1, ..UserLimits::default() }];
    let limits = Some(Limits { users, ..Limits::default() });
    Plain(Command::Limits(Box::new(Change { limits, ..Change::default() })))
}

fn register(key: u8) -> Step {
    Plain(Command::TokenKey(KeyChange::Register(TokenKey::new([key; 32], OWN, 5, 60))))
}

fn auth(rich: &Sim) -> Vec<Case> {
    let (ada, role, hash) = (|| long("ada"), || long("role"), PasswordHash("new".to_owned()));
    let revoke = Change::Revoke { role: role(), key: "a".into(), range_end: "".into() };
    let steps = vec![
        ("disable auth", Auth(Change::Disable)),
        ("add user", add_user(&long("joe"))),
        ("delete user", Auth(Change::DeleteUser { name: ada() })),
        ("set password", Auth(Change::SetPassword { name: ada(), hash })),
        ("grant role", grant_role(&ada(), &long("idle"))),
        ("revoke role", Auth(Change::RevokeRole { user: ada(), role: role() })),
        ("add role", add_role("new")),
        ("delete role", Auth(Change::DeleteRole { name: role() })),
        ("grant permission", grant("b")),
        ("revoke permission", Auth(revoke)),
        ("register token key", register(3)),
        ("expire token key", Plain(Command::TokenKey(KeyChange::Expire([1; 32])))),
        ("retire secret", Plain(Command::TokenKey(KeyChange::RetireSecret))),
        ("rotate token keys", Plain(Command::TokenKey(KeyChange::Rotate))),
        ("enable downgrade", Plain(Command::Downgrade(DowngradeChange::Enable([0, 1, 1])))),
        ("cancel downgrade", Plain(Command::Downgrade(DowngradeChange::Cancel))),
        ("no-op", Plain(Command::Noop)),
        ("set limits", set_limits()),
    ];
    let mut cases = on(rich, steps);
    cases.extend(on(&after(rich, &[Auth(Change::Disable)]), vec![("enable auth", enable(2))]));
    cases
}

fn path(text: &str) -> v2::Path {
    v2::Path::read(text.as_bytes())
}

fn write(at: &str, rule: Rule, expires: Option<u64>) -> Operation {
    let (value, expires) = (long(at).into(), expires.map(v2::Moment));
    Operation::Write(v2::Write { path: path(at), value, rule, expires, ..Default::default() })
}

fn v2(rich: &Sim) -> Vec<Case> {
    let expected = || v2::Expected { value: long("/dir/a").into(), index: 0 };
    let (expires, rule) = (Some(v2::Moment(500)), Rule::Present);
    let refresh =
        v2::Write { path: path("/dir/b"), expires, rule, is_refresh: true, ..Default::default() };
    let delete = |at, expected| {
        let delete = v2::Delete { path: path(at), is_dir: true, is_recursive: true, expected };
        V2(Operation::Delete(delete))
    };
    let steps = vec![
        ("v2 set", V2(write("/due/a", Rule::Any, None))),
        ("v2 create", V2(write("/x/y/z", Rule::Absent, Some(700)))),
        ("v2 update", V2(write("/dir/b", Rule::Present, None))),
        ("v2 compare and swap", V2(write("/dir/a", Rule::Same(expected()), Some(800)))),
        ("v2 create in order", V2(write("/dir", Rule::InOrder, None))),
        ("v2 refresh", V2(Operation::Write(refresh))),
        ("v2 delete", delete("/dir", None)),
        ("v2 compare and delete", delete("/dir/a", Some(expected()))),
        ("v2 expiry", V2(Operation::Expire)),
    ];
    on(rich, steps)
}

fn migration(rich: &Sim) -> Vec<Case> {
    let machine = Member::open(rich).machine;
    let (revision, auth_revision) =
        (machine.view().revision().0, machine.permissions().auth().revision());
    let changed = |sub, key: String, version| {
        let (key, mod_revision) = (key.into(), revision + 1);
        let create_revision = version * mod_revision;
        let kv = KeyValue { key, create_revision, mod_revision, version, ..KeyValue::default() };
        revd_mvcc::store::Change { is_put: version > 0, sub, kv }
    };
    let batch = |batch| Migration(Follow::Batch(Batch { after: revision, ..batch }));
    let part = |parts, is_part| {
        let changes = vec![changed(parts, long(&format!("part {parts}")), 1)];
        batch(Batch { parts, is_part, changes, ..Batch::default() })
    };
    let account =
        Follow::Account { after: auth_revision, change: Change::AddRole { name: long("") } };
    let begin = || Migration(Follow::Begin { source: "etcd".to_owned() });
    let steps = vec![
        ("first part", part(0, true)),
        ("next part", part(1, true)),
        ("last part", part(1, false)),
        ("account", Migration(account)),
        ("migration state", migration_state()),
        ("cutover", Migration(Follow::End)),
        ("cutover in term", Migration(Follow::EndIn { term: TERM })),
    ];
    let disk = after(rich, &[begin(), part(0, true)]);
    let mut cases = on(&disk, steps);

    // Each deletion takes less than a block, and both together take more.
    let deletion = |after, compacted| {
        let mut change = changed(0, "k".repeat(3_000), 0);
        change.kv.mod_revision = after + 1;
        Migration(Follow::Batch(Batch {
            after,
            changes: vec![change],
            compacted,
            ..Batch::default()
        }))
    };
    let (prelude, step) = (vec![deletion(revision, None)], deletion(revision + 1, Some(revision)));
    cases.push(Case { name: "batch with a compaction", disk, prelude, step });

    // These commands change rows all over a large table, so each row is on another page.
    let scattered = || MANY_LEASES.step_by(60);
    let mut leases: Vec<Step> = MANY_LEASES.map(lease).collect();
    leases.push(lease_checkpoint(scattered().map(|id| (id, 9)).collect()));
    let many = after(rich, &leases);
    let checkpoint = lease_checkpoint(scattered().map(|id| (id, 8)).collect());
    cases.extend(on(&many, vec![("scattered checkpoint", checkpoint), ("begin", begin())]));
    let granted = scattered().map(|id| (LeaseId(id), 90)).collect();
    let grants = Batch { granted, changes: vec![changed(0, long("new"), 1)], ..Batch::default() };
    let deletions = Batch {
        changes: (0..KEYS).map(|n| changed(n, leased(n), 0)).collect(),
        gone: scattered().chain([1]).map(LeaseId).collect(),
        compacted: Some(revision + 1),
        ..Batch::default()
    };
    let steps = vec![("batch of grants", batch(grants)), ("batch of deletions", batch(deletions))];
    cases.extend(on(&after(&many, &[begin()]), steps));
    cases
}
