//! Live migration of users and roles: compares this cluster's users and roles with those of the
//! source etcd cluster, and plans the changes that make this cluster match the source.

use std::collections::{BTreeMap, BTreeSet};

use revd_api::authpb::{Permission, Role, User};
use revd_replica::auth::{self, Accounts, Auth, Change, PasswordHash, Secret};
use revd_replica::migration::step::Follow;

/// Returns the steps that turn the `local` users and roles into those of the `source` cluster.
/// There are none if they are already equal.
///
/// A user with an empty hash in `source` keeps the local password, because etcd reveals hashes only
/// in snapshots.
#[must_use]
pub fn account_steps(local: &Auth, source: &Accounts) -> Vec<Follow> {
    let mut plan = Plan { auth: local.clone(), steps: Vec::new() };
    let users = by_name(&source.users, |user| &user.name);
    let roles = by_name(&source.roles, |role| &role.name);
    if !source.is_enabled && local.is_enabled() {
        plan.add(Change::Disable);
    }
    // The `no_password` option is fixed when a user is added, so changing it recreates the user.
    let stays = |name: &str| {
        let held = local.user(name).map(auth::User::has_no_password);
        users.get(name).is_some_and(|user| held == Some(has_no_password(user)))
    };
    for name in local.users().filter(|name| !stays(name)) {
        plan.add(Change::DeleteUser { name: name.to_owned() });
    }
    for name in local.roles().filter(|name| !roles.contains_key(name)) {
        plan.add(Change::DeleteRole { name: name.to_owned() });
    }
    roles.iter().for_each(|(name, role)| plan.role(name, role));
    users.iter().for_each(|(name, user)| plan.user(name, user));
    if source.is_enabled && !plan.auth.is_enabled() {
        // The first login sets the secret.
        plan.add(Change::Enable { secret: Secret::default() });
    }
    plan.steps
}

/// Describes the first difference between the `local` users and roles and those of the `source`
/// cluster; `None` if they are equal. A difference that remains after [`account_steps`] is one that
/// no step can remove.
#[must_use]
pub fn account_difference(local: &Auth, source: &Accounts) -> Option<String> {
    let text = |name: &[u8]| String::from_utf8_lossy(name).into_owned();
    let has_user = |user: &&User| {
        local.user(&text(&user.name)).is_some_and(|held| {
            let roles: BTreeSet<&str> = user.roles.iter().map(String::as_str).collect();
            (user.password.is_empty() || held.hash().0.as_bytes() == user.password)
                && held.has_no_password() == has_no_password(user)
                && held.roles().collect::<BTreeSet<_>>() == roles
        })
    };
    let set = |permissions: &[Permission]| -> BTreeSet<_> {
        permissions.iter().map(|it| (it.key.clone(), it.range_end.clone(), it.perm_type)).collect()
    };
    let has_role = |role: &&Role| {
        let held = local.role(&text(&role.name));
        held.is_some_and(|held| set(held.permissions()) == set(&role.key_permission))
    };
    if let Some(user) = source.users.iter().find(|user| !has_user(user)) {
        return Some(format!("user {:?}", text(&user.name)));
    }
    if let Some(role) = source.roles.iter().find(|role| !has_role(role)) {
        return Some(format!("role {:?}", text(&role.name)));
    }
    if (local.users().len(), local.roles().len()) != (source.users.len(), source.roles.len()) {
        return Some("the number of users or roles".to_owned());
    }
    (local.is_enabled() != source.is_enabled).then(|| "whether authentication is on".to_owned())
}

fn by_name<T>(all: &[T], name: impl Fn(&T) -> &[u8]) -> BTreeMap<&str, &T> {
    all.iter().filter_map(|one| Some((std::str::from_utf8(name(one)).ok()?, one))).collect()
}

fn has_no_password(user: &User) -> bool {
    user.options.as_ref().is_some_and(|options| options.no_password)
}

/// The steps planned so far, and the state that they produce.
struct Plan {
    auth: Auth,
    steps: Vec<Follow>,
}

impl Plan {
    /// Adds a change, unless it would be rejected.
    fn add(&mut self, change: Change) {
        let next = match self.auth.after(&change) {
            Ok(next) => next,
            Err(_) if self.auth.is_enabled() => {
                // Root cannot lose its permissions while authentication is enabled, so the source
                // must have disabled it temporarily, too.
                let off = self.auth.after(&Change::Disable);
                if off.is_ok_and(|off| off.after(&change).is_ok()) {
                    self.add(Change::Disable);
                    self.add(change);
                }
                return;
            }
            Err(_) => return,
        };
        self.steps.push(Follow::Account { after: self.auth.revision(), change });
        self.auth = next;
    }

    fn role(&mut self, name: &str, source: &Role) {
        if self.auth.role(name).is_none() {
            self.add(Change::AddRole { name: name.to_owned() });
        }
        let held = self.auth.role(name).map_or_else(Vec::new, |role| role.permissions().to_vec());
        let wanted = &source.key_permission;
        let intervals: BTreeSet<_> = wanted.iter().map(|it| (&it.key, &it.range_end)).collect();
        let present: BTreeSet<_> =
            held.iter().map(|it| (&it.key, &it.range_end, it.perm_type)).collect();
        for held in &held {
            if !intervals.contains(&(&held.key, &held.range_end)) {
                let (key, range_end) = (held.key.clone(), held.range_end.clone());
                self.add(Change::Revoke { role: name.to_owned(), key, range_end });
            }
        }
        for permission in
            wanted.iter().filter(|it| !present.contains(&(&it.key, &it.range_end, it.perm_type)))
        {
            let permission = permission.clone();
            self.add(Change::Grant { role: name.to_owned(), permission });
        }
    }

    fn user(&mut self, name: &str, source: &User) {
        let hash = PasswordHash(String::from_utf8_lossy(&source.password).into_owned());
        match self.auth.user(name) {
            None => {
                let (name, no_password) = (name.to_owned(), has_no_password(source));
                self.add(Change::AddUser { name, hash, no_password });
            }
            Some(user) if *user.hash() != hash && !hash.0.is_empty() => {
                self.add(Change::SetPassword { name: name.to_owned(), hash });
            }
            Some(_) => {}
        }
        let held = self.auth.user(name).into_iter().flat_map(auth::User::roles);
        let held: BTreeSet<String> = held.map(str::to_owned).collect();
        let wanted: BTreeSet<&String> = source.roles.iter().collect();
        for role in held.iter().filter(|held| !wanted.contains(held)) {
            self.add(Change::RevokeRole { user: name.to_owned(), role: role.clone() });
        }
        for role in source.roles.iter().filter(|role| !held.contains(*role)) {
            self.add(Change::GrantRole { user: name.to_owned(), role: role.clone() });
        }
    }
}

#[cfg(test)]
mod tests {
    use revd_api::authpb::UserAddOptions;
    use revd_replica::auth::ROOT;
    use revd_sim::Chance;

    use super::*;

    const NAMES: [&str; 3] = [ROOT, "ada", "bob"];

    fn change(rng: &mut Chance) -> Change {
        let [one, other] = [(); 2].map(|()| rng.pick(&NAMES).to_owned());
        let hash = PasswordHash(rng.pick(&["hash", "other hash"]).to_owned());
        let key = bytes::Bytes::from(rng.pick(&["a", "b"]));
        match rng.below(12) {
            0 => Change::Disable,
            1 => Change::Enable { secret: Secret([1; 32]) },
            2 | 3 => Change::AddUser { name: one, hash, no_password: rng.permille(300) },
            4 => Change::DeleteUser { name: one },
            5 => Change::SetPassword { name: one, hash },
            6 | 7 => Change::GrantRole { user: one, role: other },
            8 => Change::AddRole { name: one },
            9 if rng.permille(300) => Change::DeleteRole { name: one },
            9 => Change::RevokeRole { user: one, role: other },
            10 => {
                let perm_type = rng.below(3) as i32;
                let permission = Permission { perm_type, key, range_end: bytes::Bytes::new() };
                Change::Grant { role: one, permission }
            }
            _ => Change::Revoke { role: one, key, range_end: bytes::Bytes::new() },
        }
    }

    /// The users and roles as etcd would store them.
    fn accounts(auth: &Auth) -> Accounts {
        let user = |name: &str| {
            let user = auth.user(name).expect("the name is listed");
            User {
                name: name.as_bytes().to_vec().into(),
                password: user.hash().0.as_bytes().to_vec().into(),
                roles: user.roles().map(str::to_owned).collect(),
                options: Some(UserAddOptions { no_password: user.has_no_password() }),
            }
        };
        let role = |name: &str| Role {
            name: name.as_bytes().to_vec().into(),
            key_permission: auth.role(name).expect("the name is listed").permissions().to_vec(),
        };
        Accounts {
            is_enabled: auth.is_enabled(),
            revision: auth.revision(),
            users: auth.users().map(user).collect(),
            roles: auth.roles().map(role).collect(),
        }
    }

    #[test]
    fn the_steps_transform_any_users_and_roles_into_any_others() {
        let rng = &mut Chance::new(7);
        let (mut local, mut source) = (Auth::default(), Auth::default());
        let mut enabled = 0;
        for round in 0..3_000 {
            let changes = rng.below(if round % 50 == 0 { 60 } else { 4 });
            for _ in 0..changes {
                source = source.after(&change(rng)).unwrap_or(source);
            }
            let wanted = accounts(&source);
            let steps = account_steps(&local, &wanted);
            assert_eq!(account_difference(&local, &wanted).is_none(), steps.is_empty());
            assert!(steps.len() as u64 <= changes + 2, "{steps:?} for {changes} changes");
            for step in steps {
                let Follow::Account { after, change } = step else { panic!("{step:?}") };
                assert_eq!(after, local.revision());
                local = local.after(&change).unwrap();
            }
            let found = accounts(&local);
            assert_eq!(found.is_enabled, wanted.is_enabled);
            assert_eq!((&found.users, &found.roles), (&wanted.users, &wanted.roles));
            assert_eq!(account_steps(&local, &wanted), []);
            enabled += u64::from(wanted.is_enabled);
        }
        assert!(enabled > 100, "{enabled}");
    }
}
