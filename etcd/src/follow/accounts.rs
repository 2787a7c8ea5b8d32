//! The steps from the users and roles of one cluster to those of another.

use std::collections::{BTreeMap, BTreeSet};

use revd_api::authpb::{Permission, Role, User};
use revd_replica::auth::{self, Accounts, Auth, Change, PasswordHash, Secret};
use revd_replica::follow::Follow;

/// The steps that give a cluster with the users and roles `here` those of `there`. None if they are
/// the same.
///
/// A user whose hash is empty in `there` keeps the password: etcd tells hashes in snapshots alone.
#[must_use]
pub fn account_steps(here: &Auth, there: &Accounts) -> Vec<Follow> {
    let mut way = Way { auth: here.clone(), steps: Vec::new() };
    let users = by_name(&there.users, |user| &user.name);
    let roles = by_name(&there.roles, |role| &role.name);
    if !there.is_enabled && here.is_enabled() {
        way.go(Change::Disable);
    }
    // Whether a user may have a password is decided when the user is added.
    let stays = |name: &str| {
        let held = here.user(name).map(auth::User::has_no_password);
        users.get(name).is_some_and(|user| held == Some(has_no_password(user)))
    };
    for name in here.users().filter(|name| !stays(name)) {
        way.go(Change::DeleteUser { name: name.to_owned() });
    }
    for name in here.roles().filter(|name| !roles.contains_key(name)) {
        way.go(Change::DeleteRole { name: name.to_owned() });
    }
    roles.iter().for_each(|(name, role)| way.role(name, role));
    users.iter().for_each(|(name, user)| way.user(name, user));
    if there.is_enabled && !way.auth.is_enabled() {
        // The first login brings a secret.
        way.go(Change::Enable { secret: Secret::default() });
    }
    way.steps
}

/// The first user or role of `there` that `here` lacks or has in another form, or that only `here`
/// has. `None` if they are equal. After [`account_steps`], a difference is one that no step can
/// remove.
#[must_use]
pub fn account_difference(here: &Auth, there: &Accounts) -> Option<String> {
    let text = |name: &[u8]| String::from_utf8_lossy(name).into_owned();
    let has_user = |user: &&User| {
        here.user(&text(&user.name)).is_some_and(|held| {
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
        let held = here.role(&text(&role.name));
        held.is_some_and(|held| set(held.permissions()) == set(&role.key_permission))
    };
    if let Some(user) = there.users.iter().find(|user| !has_user(user)) {
        return Some(format!("user {:?}", text(&user.name)));
    }
    if let Some(role) = there.roles.iter().find(|role| !has_role(role)) {
        return Some(format!("role {:?}", text(&role.name)));
    }
    if (here.users().len(), here.roles().len()) != (there.users.len(), there.roles.len()) {
        return Some("the number of users or roles".to_owned());
    }
    (here.is_enabled() != there.is_enabled).then(|| "whether authentication is on".to_owned())
}

fn by_name<T>(all: &[T], name: impl Fn(&T) -> &[u8]) -> BTreeMap<&str, &T> {
    all.iter().filter_map(|one| Some((std::str::from_utf8(name(one)).ok()?, one))).collect()
}

fn has_no_password(user: &User) -> bool {
    user.options.as_ref().is_some_and(|options| options.no_password)
}

/// The steps so far, and where they lead.
struct Way {
    auth: Auth,
    steps: Vec<Follow>,
}

impl Way {
    /// Adds a change, unless it is refused.
    fn go(&mut self, change: Change) {
        let next = match self.auth.after(&change) {
            Ok(next) => next,
            Err(_) if self.auth.is_enabled() => {
                // Root cannot lose its rights while callers are judged. The source has turned that
                // off for a while, too.
                let off = self.auth.after(&Change::Disable);
                if off.is_ok_and(|off| off.after(&change).is_ok()) {
                    self.go(Change::Disable);
                    self.go(change);
                }
                return;
            }
            Err(_) => return,
        };
        self.steps.push(Follow::Account { after: self.auth.revision(), change });
        self.auth = next;
    }

    fn role(&mut self, name: &str, there: &Role) {
        if self.auth.role(name).is_none() {
            self.go(Change::AddRole { name: name.to_owned() });
        }
        let held = self.auth.role(name).map_or_else(Vec::new, |role| role.permissions().to_vec());
        let wanted = &there.key_permission;
        let intervals: BTreeSet<_> = wanted.iter().map(|it| (&it.key, &it.range_end)).collect();
        let present: BTreeSet<_> =
            held.iter().map(|it| (&it.key, &it.range_end, it.perm_type)).collect();
        for held in &held {
            if !intervals.contains(&(&held.key, &held.range_end)) {
                let (key, range_end) = (held.key.clone(), held.range_end.clone());
                self.go(Change::Revoke { role: name.to_owned(), key, range_end });
            }
        }
        for permission in
            wanted.iter().filter(|it| !present.contains(&(&it.key, &it.range_end, it.perm_type)))
        {
            let permission = permission.clone();
            self.go(Change::Grant { role: name.to_owned(), permission });
        }
    }

    fn user(&mut self, name: &str, there: &User) {
        let hash = PasswordHash(String::from_utf8_lossy(&there.password).into_owned());
        match self.auth.user(name) {
            None => {
                let (name, no_password) = (name.to_owned(), has_no_password(there));
                self.go(Change::AddUser { name, hash, no_password });
            }
            Some(user) if *user.hash() != hash && !hash.0.is_empty() => {
                self.go(Change::SetPassword { name: name.to_owned(), hash });
            }
            Some(_) => {}
        }
        let held = self.auth.user(name).into_iter().flat_map(auth::User::roles);
        let held: BTreeSet<String> = held.map(str::to_owned).collect();
        let wanted: BTreeSet<&String> = there.roles.iter().collect();
        for role in held.iter().filter(|held| !wanted.contains(held)) {
            self.go(Change::RevokeRole { user: name.to_owned(), role: role.clone() });
        }
        for role in there.roles.iter().filter(|role| !held.contains(*role)) {
            self.go(Change::GrantRole { user: name.to_owned(), role: role.clone() });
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

    fn change(chance: &mut Chance) -> Change {
        let [one, other] = [(); 2].map(|()| chance.pick(&NAMES).to_owned());
        let hash = PasswordHash(chance.pick(&["hash", "other hash"]).to_owned());
        let key = bytes::Bytes::from(chance.pick(&["a", "b"]));
        match chance.below(12) {
            0 => Change::Disable,
            1 => Change::Enable { secret: Secret([1; 32]) },
            2 | 3 => Change::AddUser { name: one, hash, no_password: chance.permille(300) },
            4 => Change::DeleteUser { name: one },
            5 => Change::SetPassword { name: one, hash },
            6 | 7 => Change::GrantRole { user: one, role: other },
            8 => Change::AddRole { name: one },
            9 if chance.permille(300) => Change::DeleteRole { name: one },
            9 => Change::RevokeRole { user: one, role: other },
            10 => {
                let perm_type = chance.below(3) as i32;
                let permission = Permission { perm_type, key, range_end: bytes::Bytes::new() };
                Change::Grant { role: one, permission }
            }
            _ => Change::Revoke { role: one, key, range_end: bytes::Bytes::new() },
        }
    }

    /// All that etcd would store.
    fn accounts(auth: &Auth) -> Accounts {
        let user = |name: &str| {
            let user = auth.user(name).expect("it has a name");
            User {
                name: name.as_bytes().to_vec().into(),
                password: user.hash().0.as_bytes().to_vec().into(),
                roles: user.roles().map(str::to_owned).collect(),
                options: Some(UserAddOptions { no_password: user.has_no_password() }),
            }
        };
        let role = |name: &str| Role {
            name: name.as_bytes().to_vec().into(),
            key_permission: auth.role(name).expect("it has a name").permissions().to_vec(),
        };
        Accounts {
            is_enabled: auth.is_enabled(),
            revision: auth.revision(),
            users: auth.users().map(user).collect(),
            roles: auth.roles().map(role).collect(),
        }
    }

    #[test]
    fn the_steps_lead_from_any_users_and_roles_to_any_others() {
        let chance = &mut Chance::new(7);
        let (mut here, mut there) = (Auth::default(), Auth::default());
        let mut enabled = 0;
        for turn in 0..3_000 {
            let changes = chance.below(if turn % 50 == 0 { 60 } else { 4 });
            for _ in 0..changes {
                there = there.after(&change(chance)).unwrap_or(there);
            }
            let wanted = accounts(&there);
            let steps = account_steps(&here, &wanted);
            assert_eq!(account_difference(&here, &wanted).is_none(), steps.is_empty());
            assert!(steps.len() as u64 <= changes + 2, "{steps:?} for {changes} changes");
            for step in steps {
                let Follow::Account { after, change } = step else { panic!("{step:?}") };
                assert_eq!(after, here.revision());
                here = here.after(&change).unwrap();
            }
            let found = accounts(&here);
            assert_eq!(found.is_enabled, wanted.is_enabled);
            assert_eq!((&found.users, &found.roles), (&wanted.users, &wanted.roles));
            assert_eq!(account_steps(&here, &wanted), []);
            enabled += u64::from(wanted.is_enabled);
        }
        assert!(enabled > 100, "{enabled}");
    }
}
