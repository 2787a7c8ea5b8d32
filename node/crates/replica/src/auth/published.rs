//! The copy of the auth state (users, roles and permissions) that is visible to other threads. The
//! API layer uses it to authorize reads.
//!
//! Writes are authorized at apply time, against the auth state as of their log index. Reads bypass
//! the log. A read is authorized before it starts, and its result is returned only if the auth
//! state used for that check was the one in effect at the revision that was read. A client
//! therefore receives a value only if, at some point while that value existed, the client was
//! permitted to read it.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::task::{Poll, Waker};

use parking_lot::{Mutex, RwLock};

use super::{Auth, User};
use crate::planted::{Bug, planted};

/// A handle to the published auth state. Cloning is cheap, and all clones see the same state.
#[derive(Clone, Debug)]
pub struct PublishedPermissions(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// Twice the number of changes so far, plus 1 while authentication is enabled.
    stamp: AtomicU64,
    /// The key space revision at which the state took effect. Stored before `stamp`, so a reader
    /// that sees a stamp sees this revision or a later one.
    since: AtomicI64,
    /// The number of changes that may have taken a permission away. Stored after `stamp`, so a
    /// reader that sees a number gets that state or a later one from `pass`.
    restrictions: AtomicU64,
    auth: RwLock<Arc<Auth>>,
    /// The tasks waiting for the next change, without duplicates.
    waiting: Mutex<Vec<Waker>>,
}

/// The auth state with which a read was authorized.
#[derive(Clone, Debug)]
pub struct Pass {
    stamp: u64,
    /// `None` while authentication is disabled.
    auth: Option<Arc<Auth>>,
}

impl Pass {
    /// The auth state; `None` while authentication is disabled.
    #[must_use]
    pub fn auth(&self) -> Option<&Auth> {
        self.auth.as_deref()
    }
}

impl User {
    /// An id that distinguishes this user from an earlier or later one with the same name.
    #[must_use]
    pub const fn id(&self) -> u64 {
        self.number
    }
}

impl PublishedPermissions {
    pub(crate) fn new(auth: Arc<Auth>) -> Self {
        let stamp = AtomicU64::new(u64::from(auth.is_enabled()));
        let since = AtomicI64::new(auth.since);
        let (restrictions, auth) = (AtomicU64::new(0), RwLock::new(auth));
        Self(Arc::new(Shared { stamp, since, restrictions, auth, waiting: Mutex::default() }))
    }

    /// Publishes a new auth state. Must be called before the matching key space state is published:
    /// see [`PublishedPermissions::hold`].
    pub(crate) fn publish(&self, auth: Arc<Auth>) {
        let mut published = self.0.auth.write();
        self.0.since.store(auth.since, Ordering::Relaxed);
        let changes = (self.0.stamp.load(Ordering::Relaxed) >> 1) + 1;
        self.0.stamp.store(changes << 1 | u64::from(auth.is_enabled()), Ordering::Release);
        if !Arc::ptr_eq(&published.lineage, &auth.lineage) {
            self.0.restrictions.fetch_add(1, Ordering::Release);
        }
        *published = auth;
        drop(published);
        let waiting = std::mem::take(&mut *self.0.waiting.lock());
        waiting.into_iter().for_each(Waker::wake);
    }

    /// A number that changes with each published change.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.0.stamp.load(Ordering::Acquire)
    }

    /// Like [`Self::version`], but changes only if a user may have lost a permission or a
    /// password, or
    /// authentication was enabled or disabled.
    #[must_use]
    pub fn restrictions(&self) -> u64 {
        self.0.restrictions.load(Ordering::Acquire)
    }

    /// Returns [`Self::restrictions`] once it differs from `seen`. `waker` is retained until then,
    /// so this is meant for a few long-lived tasks.
    pub fn poll_restriction(&self, seen: u64, waker: &Waker) -> Poll<u64> {
        let mut waiting = self.0.waiting.lock();
        let version = self.restrictions();
        if version != seen {
            return Poll::Ready(version);
        }
        if !waiting.iter().any(|other| other.will_wake(waker)) {
            waiting.push(waker.clone());
        }
        Poll::Pending
    }

    /// Whether authentication is enabled.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.0.stamp.load(Ordering::Acquire) & 1 == 1
    }

    /// The current auth state.
    #[must_use]
    pub fn auth(&self) -> Arc<Auth> {
        Arc::clone(&self.0.auth.read())
    }

    /// Captures the auth state with which to authorize a read.
    #[must_use]
    pub fn pass(&self) -> Pass {
        let stamp = self.0.stamp.load(Ordering::Acquire);
        if stamp & 1 == 0 {
            return Pass { stamp, auth: None };
        }
        let auth = self.0.auth.read();
        Pass { stamp: self.0.stamp.load(Ordering::Acquire), auth: Some(Arc::clone(&auth)) }
    }

    /// Whether a read that was authorized with `pass` and saw the key space at `revision` may be
    /// returned to the client. If not, it must be authorized and executed again. This also applies
    /// while authentication is disabled: data that used to be protected must not be served from an
    /// older revision.
    #[must_use]
    pub fn hold(&self, pass: &Pass, revision: i64) -> bool {
        let stamp = self.0.stamp.load(Ordering::Acquire);
        let is_newest = stamp == pass.stamp || planted(Bug::HoldOlderRights);
        let since = self.0.since.load(Ordering::Relaxed);
        is_newest && (since <= revision || planted(Bug::HoldOlderKeys))
    }
}

#[cfg(test)]
mod tests {
    use revd_api::authpb::Permission;
    use revd_api::authpb::permission::Type;

    use super::super::{Change, PasswordHash, ROOT, Secret};
    use super::*;

    fn auth_state(is_enabled: bool, since: i64) -> Arc<Auth> {
        Arc::new(Auth { is_enabled, since, ..Auth::default() })
    }

    #[test]
    fn only_changes_that_can_take_a_permission_away_are_restrictions() {
        let (name, user, role) = (|| ROOT.to_owned(), || "ada".to_owned(), || "cook".to_owned());
        let add = |name| Change::AddUser { name, hash: PasswordHash::default(), no_password: true };
        let grant = |kind: Type| {
            let permission =
                Permission { perm_type: kind.into(), key: "k".into(), range_end: "".into() };
            Change::Grant { role: role(), permission }
        };
        let published = PublishedPermissions::new(Arc::default());
        for (change, is_restriction) in [
            (add(name()), false),
            (Change::GrantRole { user: name(), role: name() }, false),
            (Change::Enable { secret: Secret([1; 32]) }, true),
            (add(user()), false),
            (Change::SetPassword { name: user(), hash: PasswordHash::default() }, true),
            (Change::AddRole { name: role() }, false),
            (Change::GrantRole { user: user(), role: role() }, false),
            (grant(Type::Readwrite), false),
            (grant(Type::Write), true),
            (Change::Revoke { role: role(), key: "k".into(), range_end: "".into() }, true),
            (Change::RevokeRole { user: user(), role: role() }, true),
            (Change::DeleteRole { name: role() }, true),
            (Change::DeleteUser { name: user() }, true),
            (Change::Disable, true),
        ] {
            let seen = published.restrictions();
            published.publish(Arc::new(published.auth().after(&change).unwrap()));
            let polled = published.poll_restriction(seen, Waker::noop());
            assert_eq!(polled.is_ready(), is_restriction, "{change:?}");
        }
        let seen = published.restrictions();
        published.publish(Arc::default());
        assert_ne!(published.restrictions(), seen, "a snapshot can have any state");
    }

    #[test]
    fn rule_2_24_a_read_authorized_with_new_permissions_is_not_served_from_an_older_revision() {
        for (before, after) in [(true, true), (true, false), (false, true)] {
            let published = PublishedPermissions::new(auth_state(before, 3));
            let old = published.pass();
            assert!(published.hold(&old, 3), "the state took effect at this revision");
            published.publish(auth_state(after, 7));
            assert!(!published.hold(&old, 7), "the state is outdated");
            let new = published.pass();
            assert!(!published.hold(&new, 6), "enabled {before}, then {after}");
            assert!(published.hold(&new, 7), "enabled {before}, then {after}");
        }
    }
}
