use std::path::Path;

use revd_api::authpb::permission::Type;
use revd_disk::Sim;
use revd_mvcc::internal::work;
use revd_mvcc::store::Op;
use revd_mvcc::{Compare, DeleteRange, Put, Range, Store, Txn};
use revd_sim::{Chance, Replay};

use super::*;
use crate::command::entry::Author;
use crate::{Command, RequestId};

type Outcome = Result<(), Refused>;

fn permission(of: Type, key: &str, range_end: &str) -> Permission {
    let (key, range_end) = (key.to_owned().into(), range_end.to_owned().into());
    Permission { perm_type: of as i32, key, range_end }
}

fn add_user(name: &str) -> Change {
    let hash = PasswordHash("$2a$".to_owned());
    Change::AddUser { name: name.to_owned(), hash, no_password: false }
}

fn grant_role(user: &str, role: &str) -> Change {
    Change::GrantRole { user: user.to_owned(), role: role.to_owned() }
}

fn grant(role: &str, permission: Permission) -> Change {
    Change::Grant { role: role.to_owned(), permission }
}

fn delete_role(name: &str) -> Change {
    Change::DeleteRole { name: name.to_owned() }
}

/// Changes that enable authentication with two users: the administrator `root`, and `ada` with the
/// role `role`.
fn initial_changes() -> Vec<Change> {
    vec![
        add_user(ROOT),
        grant_role(ROOT, ROOT),
        add_user("ada"),
        Change::AddRole { name: "role".to_owned() },
        grant_role("ada", "role"),
        Change::Enable { secret: Secret([7; 32]) },
    ]
}

impl Auth {
    fn after_all<'a>(&self, changes: impl IntoIterator<Item = &'a Change>) -> Self {
        changes.into_iter().fold(self.clone(), |auth, change| auth.after(change).unwrap())
    }

    fn user_now(&self, name: &str) -> Caller {
        Caller::User { name: name.to_owned(), auth_revision: self.revision() }
    }

    fn allows(&self, name: &str, request: &impl Needs) -> Outcome {
        let leased = |id| Ok::<_, ()>(if id == 1 { vec![Bytes::from("leased")] } else { vec![] });
        self.check(&self.user_now(name), request, &leased).unwrap()
    }
}

fn read<'a>(key: &'a str, range_end: &'a str) -> Need<'a> {
    Need::Read { key: key.as_bytes(), range_end: range_end.as_bytes() }
}

#[test]
fn adjacent_permissions_are_merged() {
    let mut changes = initial_changes();
    changes.push(grant("role", permission(Type::Read, "a", "c")));
    changes.push(grant("role", permission(Type::Readwrite, "c", "e")));
    changes.push(grant("role", permission(Type::Write, "e", "g")));
    changes.push(grant("role", permission(Type::Read, "k", "")));
    let auth = Auth::default().after_all(&changes);
    for (key, end) in [("a", "e"), ("b", ""), ("c", "d"), ("k", ""), ("k", "k\0"), ("d", "a")] {
        assert_eq!(auth.allows("ada", &read(key, end)), Ok(()), "{key} {end:?}");
    }
    for (key, end) in [("a", "f"), ("e", ""), ("k", "k\0\0"), ("a", "\0"), ("", ""), ("x", "a")] {
        assert_eq!(auth.allows("ada", &read(key, end)), Err(Refused::Denied), "{key} {end:?}");
    }
}

#[test]
fn reading_all_keys_needs_a_permission_that_starts_at_the_first_key() {
    let auth = Auth::default().after_all(&initial_changes());
    let from = |key| auth.after(&grant("role", permission(Type::Read, key, "\0"))).unwrap();
    assert_eq!(from("\0").allows("ada", &read("\0", "\0")), Ok(()));
    assert_eq!(from("a").allows("ada", &read("\0", "\0")), Err(Refused::Denied));
    assert_eq!(from("a").allows("ada", &read("b", "\0")), Ok(()));
}

#[test]
fn only_changes_increment_the_auth_revision() {
    let steps = [
        (add_user("ada"), 2),
        (Change::AddRole { name: "role".into() }, 3),
        (grant_role("ada", "role"), 4),
        (grant_role("ada", "role"), 4),
        // As in etcd, these increment the revision although they change nothing.
        (grant("role", permission(Type::Read, "a", "")), 5),
        (grant("role", permission(Type::Read, "a", "")), 6),
        (Change::SetPassword { name: "ada".into(), hash: PasswordHash("$2a$".into()) }, 7),
        (Change::Disable, 7),
        (add_user(ROOT), 8),
        (grant_role(ROOT, ROOT), 9),
        (Change::Enable { secret: Secret([1; 32]) }, 9),
        (Change::Enable { secret: Secret([2; 32]) }, 9),
        (Change::Disable, 10),
        (delete_role("role"), 11),
    ];
    let mut auth = Auth::default();
    assert_eq!(auth.revision(), 1);
    for (change, revision) in &steps {
        auth = auth.after(change).unwrap();
        assert_eq!(auth.revision(), *revision, "{change:?}");
    }
    assert_eq!(auth.secret(), &Secret([1; 32]), "enabling again keeps the secret");
}

#[test]
fn enabling_auth_again_supplies_a_missing_secret() {
    let enable = |byte| Change::Enable { secret: Secret([byte; 32]) };
    let auth = Auth::default().after_all(&[add_user(ROOT), grant_role(ROOT, ROOT), enable(0)]);
    assert!(auth.is_enabled() && !auth.has_secret());
    let auth = auth.after_all(&[enable(1), enable(2)]);
    assert_eq!((auth.secret(), auth.revision()), (&Secret([1; 32]), 3));
}

#[test]
fn invalid_changes_are_rejected_as_in_etcd() {
    let named = |name: &str| name.to_owned();
    let auth = Auth::default().after_all(&initial_changes());
    let off = auth.after(&Change::Disable).unwrap();
    let long = "x".repeat(NAME_BYTES_MAX + 1);
    for (change, error) in [
        (add_user("ada"), Refused::UserExists),
        (add_user(""), Refused::NamelessUser),
        (add_user(&long), Refused::TooLarge),
        (Change::AddRole { name: named("role") }, Refused::RoleExists),
        (Change::AddRole { name: named("") }, Refused::NamelessRole),
        (grant_role("bob", "role"), Refused::UserNotFound),
        (grant_role("ada", "none"), Refused::RoleNotFound),
        (grant("none", permission(Type::Read, "a", "")), Refused::RoleNotFound),
        (grant("role", permission(Type::Read, "", "")), Refused::Invalid),
        (grant("role", permission(Type::Read, "b", "a")), Refused::Invalid),
        (delete_role("none"), Refused::RoleNotFound),
    ] {
        assert_eq!(auth.after(&change).err(), Some(error), "{change:?}");
        assert_eq!(off.after(&change).err(), Some(error), "{change:?}");
    }
    // These are rejected only while they would lock out every administrator.
    for (change, then) in [
        (Change::DeleteUser { name: named(ROOT) }, Ok(())),
        (Change::RevokeRole { user: named(ROOT), role: named(ROOT) }, Ok(())),
        (delete_role(ROOT), Err(Refused::RoleNotFound)),
    ] {
        assert_eq!(auth.after(&change).err(), Some(Refused::Invalid));
        let enable = Change::Enable { secret: Secret::default() };
        let after = off.after(&change);
        assert_eq!(after.as_ref().map(drop).map_err(|why| *why), then);
        assert!(!after.is_ok_and(|auth| auth.after(&enable).is_ok()));
    }
}

#[test]
fn a_deleted_role_is_revoked_from_its_users() {
    let mut changes = initial_changes();
    changes.push(grant("role", permission(Type::Read, "a", "")));
    let auth = Auth::default().after_all(&changes);
    assert_eq!(auth.allows("ada", &read("a", "")), Ok(()));
    let after = auth.after(&delete_role("role")).unwrap();
    assert_eq!(after.user("ada").unwrap().roles().count(), 0);
    assert_eq!(after.allows("ada", &read("a", "")), Err(Refused::Denied));
    // A new role with the same name does not get the old permissions.
    let after = after.after(&Change::AddRole { name: "role".into() }).unwrap();
    assert_eq!(after.role("role").unwrap().permissions(), []);
}

#[test]
fn callers_are_authorized_by_identity() {
    let auth = Auth::default().after_all(&initial_changes());
    let put = Put { key: "a".into(), ..Put::default() };
    let old = Caller::User { name: "ada".into(), auth_revision: auth.revision() - 1 };
    for (caller, identity, admin, keys) in [
        (Caller::Anonymous, false, Some(Refused::Anonymous), Some(Refused::Anonymous)),
        (Caller::Internal, true, None, None),
        (auth.user_now(ROOT), true, None, None),
        (auth.user_now("ada"), true, Some(Refused::Denied), Some(Refused::Denied)),
        (auth.user_now("bob"), true, Some(Refused::UserNotFound), Some(Refused::Denied)),
        (auth.user_now(""), true, Some(Refused::Anonymous), Some(Refused::Denied)),
        // Only key permission checks require the latest auth revision.
        (old, true, Some(Refused::Denied), Some(Refused::OldRevision)),
    ] {
        assert_eq!(auth.check_identity(&caller).is_ok(), identity, "{caller:?}");
        assert_eq!(auth.check_admin(&caller).err(), admin, "{caller:?}");
        assert_eq!(auth.check(&caller, &put, &()).unwrap().err(), keys, "{caller:?}");
        // A request that accesses no keys needs no user.
        assert_eq!(auth.check(&caller, &Txn::default(), &()).unwrap(), Ok(()));
        let off = auth.after(&Change::Disable).unwrap();
        assert_eq!(off.check(&caller, &put, &()).unwrap(), Ok(()));
    }
}

/// Generates requests and permissions over a few keys, so that range boundaries often coincide.
struct Generator(Chance);

const KEYS: [&str; 9] = ["a", "a\0", "ab", "b", "b\0", "c", "ca", "d", "leased"];

impl Generator {
    fn interval(&mut self) -> (Bytes, Bytes) {
        let ends = ["", "", "\0", "a\0", "b", "b\0", "c", "d", "e"];
        (self.0.pick(&KEYS).into(), self.0.pick(&ends).into())
    }

    fn permission(&mut self) -> Permission {
        loop {
            let (key, range_end) = self.interval();
            if is_interval(&key, &range_end) {
                let perm_type = self.0.pick(&[Type::Read, Type::Write, Type::Readwrite]) as i32;
                return Permission { perm_type, key, range_end };
            }
        }
    }

    fn op(&mut self, depth: usize) -> Op {
        let ((key, range_end), prev_kv) = (self.interval(), self.0.permille(300));
        match self.0.below(if depth == 0 { 3 } else { 4 }) {
            0 => Op::Range(Range { key, range_end, ..Range::default() }),
            1 => Op::DeleteRange(DeleteRange { key, range_end, prev_kv }),
            2 => {
                let lease = self.0.pick(&[0, 0, 0, 1, 2]);
                Op::Put(Put { key, lease, prev_kv, ..Put::default() })
            }
            _ => Op::Txn(self.txn(depth - 1)),
        }
    }

    fn txn(&mut self, depth: usize) -> Txn {
        let compare = |generator: &mut Self| {
            let (key, range_end) = generator.interval();
            Compare { key, range_end, ..Compare::default() }
        };
        Txn {
            compare: (0..self.0.below(2)).map(|_| compare(self)).collect(),
            success: (0..self.0.below(3)).map(|_| self.op(depth)).collect(),
            failure: (0..self.0.below(2)).map(|_| self.op(depth)).collect(),
        }
    }
}

/// Reference implementation of range coverage. The first uncovered key, if there is one, is either
/// the start of the range or the end of a permission.
fn covers(granted: &[Permission], other: Type, key: &[u8], range_end: &[u8]) -> bool {
    let end = |key: &[u8], range_end: &[u8]| match range_end {
        b"\0" => None,
        range_end if range_end <= key => Some([key, b"\0"].concat()),
        range_end => Some(range_end.to_vec()),
    };
    let types = [other as i32, Type::Readwrite as i32];
    let intervals: Vec<(&[u8], Option<Vec<u8>>)> = granted
        .iter()
        .filter(|held| types.contains(&held.perm_type))
        .map(|held| (&held.key[..], end(&held.key, &held.range_end)))
        .collect();
    let is_below =
        |key: &[u8], end: &Option<Vec<u8>>| end.as_ref().is_none_or(|end| key < &end[..]);
    let wanted = end(key, range_end);
    let ends = intervals.iter().filter_map(|(_, end)| end.as_deref());
    let mut suspects = std::iter::once(key).chain(ends.filter(|at| *at > key));
    let is_endless = intervals.iter().any(|(_, end)| end.is_none());
    (wanted.is_some() || is_endless)
        && suspects.all(|at| {
            !is_below(at, &wanted)
                || intervals.iter().any(|(first, end)| *first <= at && is_below(at, end))
        })
}

/// Guards against the permission bypasses through nested operations that etcd's security advisories
/// describe. Each operation is checked with the reference implementation.
#[test]
fn a_transaction_is_allowed_exactly_if_each_of_its_operations_is() {
    fn is_allowed(auth: &Auth, granted: &[Permission], op: &Op) -> bool {
        let may = |of, key: &Bytes, end: &Bytes| covers(granted, of, key, end);
        let none = Bytes::new();
        let allowed = match op {
            Op::Range(range) => may(Type::Read, &range.key, &range.range_end),
            Op::DeleteRange(delete) => {
                may(Type::Write, &delete.key, &delete.range_end)
                    && (!delete.prev_kv || may(Type::Read, &delete.key, &delete.range_end))
            }
            Op::Put(put) => {
                may(Type::Write, &put.key, &none)
                    && (!put.prev_kv || may(Type::Read, &put.key, &none))
                    && (put.lease != 1 || may(Type::Write, &"leased".into(), &none))
            }
            Op::Txn(txn) => {
                txn.compare.iter().all(|compare| may(Type::Read, &compare.key, &compare.range_end))
                    && txn
                        .success
                        .iter()
                        .chain(&txn.failure)
                        .all(|op| is_allowed(auth, granted, op))
            }
            Op::Empty => true,
        };
        assert_eq!(auth.allows("ada", op).is_ok(), allowed, "{op:?} with {granted:?}");
        allowed
    }
    let mut allowed = 0;
    for seed in 0..5_000 {
        let (_replay, mut generator) = (Replay(seed), Generator(Chance::new(seed)));
        let mut changes = initial_changes();
        let count = generator.0.below(8);
        changes.extend((0..count).map(|_| grant("role", generator.permission())));
        let auth = Auth::default().after_all(&changes);
        let txn = Op::Txn(generator.txn(2));
        allowed += usize::from(is_allowed(&auth, auth.role("role").unwrap().permissions(), &txn));
    }
    assert!((500..4_500).contains(&allowed), "{allowed} of 5,000 were allowed");
}

fn store(disk: &Sim) -> Store {
    let mut options = revd_mvcc::store::StoreOptions::new([0; 16]);
    options.map_bytes = 1 << 30;
    options.reserve_bytes = 64 << 10;
    Store::create(Arc::new(disk.clone()), Path::new("tree"), options, &[]).unwrap()
}

/// The parts of the state that must survive a reload.
fn summary(auth: &Auth) -> String {
    let users = auth.users.iter().map(|(name, user)| {
        (user.message(name), user.hash.0.clone(), user.number, user.password_since)
    });
    let (users, roles): (Vec<_>, Vec<_>) = (users.collect(), auth.roles.iter().collect());
    let holders: Vec<_> = auth.holders.iter().collect();
    let Auth { is_enabled, revision, disabled_at, secret: Secret(secret), .. } = auth;
    format!("{is_enabled} {revision} {disabled_at} {secret:?} {users:?} {roles:?} {holders:?}")
}

#[test]
fn the_loaded_state_matches_after_every_change() {
    let mut store = store(&Sim::new(1));
    let mut auth = Auth::load(&store).unwrap();
    assert!(auth.is_untouched());
    let mut changes = initial_changes();
    changes.extend([
        grant("role", permission(Type::Read, "a", "c")),
        grant("role", permission(Type::Write, "a", "")),
        Change::SetPassword { name: "ada".into(), hash: PasswordHash::default() },
        Change::Revoke { role: "role".into(), key: "a".into(), range_end: "c".into() },
        add_user("bob"),
        Change::DeleteUser { name: "bob".into() },
        delete_role("role"),
        Change::Disable,
    ]);
    for change in &changes {
        auth = auth.apply(&mut store, change).unwrap().unwrap();
        assert_eq!(summary(&Auth::load(&store).unwrap()), summary(&auth), "{change:?}");
        assert_eq!(Auth::load(&store).unwrap().role_index, auth.role_index, "{change:?}");
    }
    let mut rows = 0;
    store
        .scan_rows(AUTH, revd_btree::Key::MIN, &mut |_, _| {
            rows += 1;
            true
        })
        .unwrap();
    assert_eq!(rows, 3, "the state, root and ada: nothing old is left behind");
}

#[test]
fn a_change_has_no_effect_on_a_full_disk() {
    let disk = Sim::new(1);
    let mut store = store(&disk);
    let mut auth = Auth::default();
    for change in &initial_changes() {
        auth = auth.apply(&mut store, change).unwrap().unwrap();
    }
    disk.set_capacity(disk.allocated());
    let mut failed = 0;
    // Each change has a little less space than the previous one.
    for number in 0..100_000_u64 {
        let name = format!("{number}{}", "x".repeat(900));
        match auth.apply(&mut store, &add_user(&name)) {
            Ok(done) => auth = done.unwrap(),
            Err(fatal) => {
                assert!(fatal.is_full(), "{fatal}");
                failed += 1;
            }
        }
        if failed > 0 {
            assert_eq!(summary(&Auth::load(&store).unwrap()), summary(&auth), "after a reload");
        }
        if failed == 3 {
            return;
        }
    }
    panic!("the disk was never full");
}

#[test]
fn changes_round_trip_and_debug_output_hides_secrets() {
    let mut changes = initial_changes();
    changes.extend([
        Change::DeleteUser { name: "a".into() },
        Change::SetPassword { name: "a".into(), hash: PasswordHash("$2a$".into()) },
        Change::RevokeRole { user: "a".into(), role: "b".into() },
        delete_role("b"),
        grant("b", permission(Type::Readwrite, "k", "\0")),
        Change::Revoke { role: "b".into(), key: "k".into(), range_end: "l".into() },
        Change::Disable,
    ]);
    for change in changes {
        let shown = format!("{change:?} {:?}", Payload::from(&change));
        assert!(!shown.contains("$2a$") && !shown.contains("7, 7"), "{shown}");
        let command = Command::Auth(change);
        let bytes = command.encode(RequestId(1), &Author::default());
        assert_eq!(crate::DecodedEntry::decode(&bytes).unwrap().command, command);
    }
}

fn revoke(role: &str, Permission { key, range_end, .. }: Permission) -> Change {
    Change::Revoke { role: role.to_owned(), key, range_end }
}

#[test]
fn after_any_changes_a_user_may_access_exactly_what_its_roles_cover_together() {
    const ROLES: [&str; 6] = ["role", "b", "c", "d", "e", "f"];
    let (mut denied, mut by_one_role, mut by_several_roles) = (0, 0, 0);
    for seed in 0..150 {
        let (_replay, mut generator) = (Replay(seed), Generator(Chance::new(seed)));
        let mut auth = Auth::default().after_all(&initial_changes());
        for _ in 0..150 {
            let role = generator.0.pick(&ROLES).to_owned();
            let held = auth.role(&role).map_or(&[][..], Role::permissions);
            let change = match generator.0.below(20) {
                0 => delete_role(&role),
                1..=4 => Change::AddRole { name: role },
                5..=7 => grant_role("ada", &role),
                8 => Change::RevokeRole { user: "ada".into(), role },
                9..=12 if !held.is_empty() => {
                    revoke(&role, held[generator.0.place(held.len())].clone())
                }
                _ => grant(&role, generator.permission()),
            };
            auth = auth.after(&change).unwrap_or(auth);
            let roles = auth.user("ada").unwrap().roles();
            let roles: Vec<_> = roles.map(|role| auth.role(role).unwrap().permissions()).collect();
            let all = roles.concat();
            for (key, range_end) in (0..4).map(|_| generator.interval()) {
                let (key, range_end) = (&key[..], &range_end[..]);
                for (of, need) in [
                    (Type::Read, Need::Read { key, range_end }),
                    (Type::Write, Need::Write { key, range_end }),
                ] {
                    let expected = covers(&all, of, key, range_end);
                    assert_eq!(auth.allows("ada", &need).is_ok(), expected, "{need:?} {roles:?}");
                    match roles.iter().any(|role| covers(role, of, key, range_end)) {
                        true => by_one_role += 1,
                        false if expected => by_several_roles += 1,
                        false => denied += 1,
                    }
                }
            }
        }
    }
    let counts = [denied, by_one_role, by_several_roles];
    assert!(counts.iter().all(|count| *count > 500), "{counts:?}");
}

#[test]
fn a_role_that_is_created_again_has_none_of_its_former_permissions() {
    let mut changes = initial_changes();
    changes.push(grant("role", permission(Type::Read, "k", "")));
    changes.extend([delete_role("role"), Change::AddRole { name: "role".into() }]);
    changes.push(grant_role("ada", "role"));
    let auth = Auth::default().after_all(&changes);
    assert_eq!(auth.allows("ada", &read("k", "")), Err(Refused::Denied));
    assert_eq!(auth.role_index, RoleIndex::default());
}

fn work_of<T>(job: impl FnOnce() -> T) -> (T, u64) {
    let before = work::done();
    (job(), work::done() - before)
}

fn directory(number: usize) -> Permission {
    permission(Type::Readwrite, &format!("d/{number:04}/"), &format!("d/{number:04}0"))
}

/// Each one ends where the next one starts.
fn shard(number: usize) -> Permission {
    permission(Type::Readwrite, &format!("d/{number:04}"), &format!("d/{:04}", number + 1))
}

fn read_of(permission: &Permission) -> Need<'_> {
    Need::Read { key: &permission.key, range_end: &permission.range_end }
}

#[test]
fn a_revocation_and_the_checks_after_it_cost_the_same_for_any_size_of_the_role() {
    let [few, many] = [10, 1_000].map(|count| {
        let mut changes = initial_changes();
        changes.extend((0..count).map(|number| grant("role", directory(number))));
        let users: Vec<_> = (0..count).map(|number| format!("user{number}")).collect();
        changes.extend(users.iter().flat_map(|user| [add_user(user), grant_role(user, "role")]));
        let auth = Auth::default().after_all(&changes);
        let (auth, change) = work_of(|| auth.after(&revoke("role", directory(5))).unwrap());
        let checks = users.iter().enumerate().map(|(number, user)| {
            let (outcome, units) = work_of(|| auth.allows(user, &read_of(&directory(number))));
            assert_eq!(outcome.is_ok(), number != 5);
            units
        });
        (change, checks.max().unwrap())
    });
    assert!(few == many && few.0 > 0 && few.1 > 0, "{few:?} and {many:?}");
}

#[test]
fn permissions_that_merge_are_granted_in_linear_work_and_revoked_in_one_pass() {
    const COUNT: usize = 1_000;
    let nested = |number: usize| permission(Type::Readwrite, "d/", &format!("d/{number:04}"));
    for shape in [shard, nested] {
        let grants: Vec<_> = (0..COUNT).map(|number| grant("role", shape(number))).collect();
        let auth = Auth::default().after_all(&initial_changes());
        let (auth, units) = work_of(|| auth.after_all(&grants));
        assert!(units <= 8 * COUNT as u64, "{units} units to grant");
        for number in [0, COUNT / 2, COUNT - 1] {
            let (_, units) = work_of(|| auth.after(&revoke("role", shape(number))).unwrap());
            assert!(units <= 10 * COUNT as u64, "{units} units to revoke");
        }
    }
}

#[test]
fn a_check_visits_few_roles_if_the_user_has_many_or_many_cover_the_key() {
    const COUNT: usize = 1_000;
    // A shard such as d/0009 to d/0010 shares its prefix with up to 8 others, for each digit.
    for (shape, units_max) in [(directory as fn(_) -> _, 20), (shard, 100)] {
        let mut changes = initial_changes();
        changes.extend([add_user("bob"), grant_role("bob", "role")]);
        for number in 0..COUNT {
            let name = format!("role{number}");
            changes.extend([Change::AddRole { name: name.clone() }, grant_role("ada", &name)]);
            changes.push(grant(&name, shape(number)));
            changes.push(grant(&name, permission(Type::Read, "shared", "")));
        }
        let auth = Auth::default().after_all(&changes);
        let check = |user, need: Need<'_>, is_allowed| {
            let (outcome, units) = work_of(|| auth.allows(user, &need));
            assert!(outcome.is_ok() == is_allowed && units <= units_max, "{need:?}: {units} units");
        };
        (0..COUNT + 9).for_each(|number| check("ada", read_of(&shape(number)), number < COUNT));
        check("ada", read("shared", ""), true);
        check("bob", read("shared", ""), false);

        let (outcome, units) = work_of(|| auth.allows("ada", &read("d/0000", "d/1000")));
        assert_eq!(outcome.is_ok(), shape(0).range_end == shape(1).key);
        assert!(units <= 20 * COUNT as u64, "{units} units for the range of all roles");
    }
}

#[test]
fn resumed_checks_of_a_lease_equal_those_that_read_all_of_its_keys() {
    let mut changes = initial_changes();
    changes.push(grant("role", permission(Type::Readwrite, "a", "b")));
    changes.push(grant("role", permission(Type::Read, "b", "c")));
    let (auth, mut store) = (Auth::default().after_all(&changes), store(&Sim::new(1)));
    let (ada, mut random, mut allowed) = (auth.user_now("ada"), Chance::new(1), 0);
    for step in 0..1_500 {
        let lease = revd_mvcc::LeaseId(1);
        if step % 300 == 0 {
            let _ = store.revoke(lease).unwrap();
            store.grant(lease, 60).unwrap().unwrap();
        }
        let key = match random.below(20) {
            0 => "b".to_owned(),
            1 => "c".to_owned(),
            _ => format!("a{}", random.below(80)),
        };
        let put = Put { key: key.into(), lease: random.pick(&[0, 1, 1]), ..Put::default() };
        store.put(&put).unwrap().unwrap();
        if random.permille(100) {
            let delete = DeleteRange { key: "b".into(), range_end: "d".into(), prev_kv: false };
            store.delete_range(&delete).unwrap().unwrap();
        }
        store.publish();
        for need in [Need::ReadLeased(1), Need::WriteLeased(1)] {
            let all_keys = |id| store.keys(id);
            let expected = auth.clone().check(&ada, &need, &all_keys).unwrap();
            let resumed = match random.permille(500) {
                true => auth.check(&ada, &need, &store).unwrap(),
                false => auth.check(&ada, &need, &store.view()).unwrap(),
            };
            assert_eq!(resumed, expected, "{need:?} at step {step}");
            allowed += usize::from(resumed.is_ok());
        }
    }
    assert!((600..2_700).contains(&allowed), "{allowed} of 3,000 were allowed");
}

#[test]
fn long_rows_reach_the_tree_when_they_are_saved() {
    let mut store = store(&Sim::new(1));
    let mut auth = Arc::new(Auth::default());
    let long = |number: u64| format!("{number}{}", "x".repeat(300));
    let mut changes = initial_changes();
    for number in 0..12 {
        changes.push(Change::AddRole { name: long(number) });
        changes.push(grant_role("ada", &long(number)));
        changes.push(grant("role", permission(Type::Read, &long(number), "")));
    }
    changes.extend((0..12).map(|number| delete_role(&long(number))));
    changes.push(grant("role", permission(Type::Read, "a", "")));
    changes.push(delete_role("role"));
    let mut outdated = 0;
    for some in changes.chunks(4) {
        for change in some {
            auth = Arc::new(auth.apply(&mut store, change).unwrap().unwrap());
        }
        outdated += usize::from(summary(&Auth::load(&store).unwrap()) != summary(&auth));
        Auth::save(&mut auth, &mut store).unwrap();
        assert_eq!(summary(&Auth::load(&store).unwrap()), summary(&auth));
    }
    assert!(outdated > 3, "only {outdated} saves had rows to write");
}

fn register(number: u64) -> KeyChange {
    let mut public: [u8; 32] = std::array::from_fn(|at| 255 - at as u8);
    public[..8].copy_from_slice(&number.to_le_bytes());
    KeyChange::Register(TokenKey::new(public, u64::MAX, 2, 3))
}

#[test]
fn key_changes_survive_the_log_and_the_tree_but_not_a_backup() {
    let mut store = store(&Sim::new(1));
    let mut auth = Auth::default();
    for change in &initial_changes() {
        auth = auth.apply(&mut store, change).unwrap().unwrap();
    }
    let (revision, KeyChange::Register(first)) = (auth.revision(), register(1)) else { panic!() };
    for (change, keys, has_secret) in [
        (KeyChange::RetireSecret, 0, true),
        (register(1), 1, true),
        (register(1), 1, true),
        (register(2), 2, true),
        (KeyChange::Expire(first.public), 1, true),
        (KeyChange::RetireSecret, 1, false),
        (KeyChange::Rotate, 0, false),
        (register(3), 1, false),
    ] {
        auth = auth.apply_key_change(&mut store, &change).unwrap();
        let found = (auth.token_keys().iter().len(), auth.has_secret(), auth.revision());
        assert_eq!(found, (keys, has_secret, revision), "{change:?}");
        assert_eq!(Auth::load(&store).unwrap().token_keys(), auth.token_keys());
    }
    let key = revd_btree::Key::MIN;
    let row = without_secret(key, &store.row(AUTH, key).unwrap().unwrap());
    assert_eq!(Auth::from_rows(vec![(key, row)]).unwrap().token_keys(), &TokenKeys::default());
}

#[test]
fn a_backup_has_the_state_row_of_0_1_5_which_counts_as_just_disabled() {
    let mut store = store(&Sim::new(1));
    let mut auth = Auth::default();
    for change in initial_changes().iter().chain(&[Change::Disable, add_user("bob")]) {
        auth = auth.apply(&mut store, change).unwrap().unwrap();
    }
    assert_eq!(auth.disabled_at(), auth.revision() - 1);
    let key = revd_btree::Key::MIN;
    let row = without_secret(key, &store.row(AUTH, key).unwrap().unwrap());
    assert_eq!(row, [&[2 << 3, auth.revision() as u8, 3 << 3 | 2, 32][..], &[0; 32]].concat());
    assert_eq!(Auth::from_rows(vec![(key, row)]).unwrap().disabled_at(), auth.revision());
}

#[test]
fn the_oldest_of_256_keys_is_replaced_by_the_next_one() {
    let auth = Auth::default().after_all(&initial_changes());
    let auth = (0..=256).fold(auth, |auth, number| auth.after_key_change(&register(number)));
    let keys = auth.token_keys().iter().map(|key| KeyChange::Register(*key));
    assert!(keys.eq((1..=256).map(register)));
}

#[test]
fn a_secret_from_a_member_without_key_support_ends_the_use_of_keys() {
    let auth = Auth::default().after_all(&initial_changes()).after_key_change(&KeyChange::Rotate);
    let auth = auth.after_key_change(&register(1));
    let enable = |byte| auth.after(&Change::Enable { secret: Secret([byte; 32]) }).unwrap();
    assert_eq!(enable(0).token_keys(), auth.token_keys());
    let reverted = enable(1);
    assert!(reverted.has_secret() && !reverted.token_keys().is_in_use());
    assert!(reverted.token_keys().epoch() > auth.token_keys().epoch());
}
