//! The auth state as the door sees it.
//!
//! Writes are judged when they are applied, so they meet the state of their place in the log. Reads
//! do not go through the log. A read is judged before it begins, with the state at that time, and
//! what it has read must not be older or newer than that state. So nobody gets anything that was
//! out of reach as long as it was there.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::task::{Poll, Waker};

use parking_lot::{Mutex, RwLock};

use super::{Auth, User};
use crate::planted::{Bug, planted};

/// The published auth state. Cheap to clone: all clones show the same.
#[derive(Clone, Debug)]
pub struct Rights(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// Twice the number of changes so far, plus one while authentication is on.
    stamp: AtomicU64,
    /// The revision of the key space at which the state began to hold. Stored before `stamp`, so
    /// who sees a stamp sees this revision or a later one.
    since: AtomicI64,
    auth: RwLock<Arc<Auth>>,
    /// The tasks that wait for the next change, each once.
    waiting: Mutex<Vec<Waker>>,
}

/// The state with which a read was judged.
#[derive(Clone, Debug)]
pub struct Pass {
    stamp: u64,
    /// `None` while authentication is off.
    auth: Option<Arc<Auth>>,
}

impl Pass {
    /// The state; `None` while authentication is off.
    #[must_use]
    pub fn auth(&self) -> Option<&Auth> {
        self.auth.as_deref()
    }
}

impl User {
    /// Tells this user from an earlier or later one with the same name.
    #[must_use]
    pub const fn id(&self) -> u64 {
        self.number
    }
}

impl Rights {
    pub(crate) fn new(auth: Arc<Auth>) -> Self {
        let stamp = AtomicU64::new(u64::from(auth.is_enabled()));
        let since = AtomicI64::new(auth.since);
        Self(Arc::new(Shared { stamp, since, auth: RwLock::new(auth), waiting: Mutex::default() }))
    }

    /// Shows another state from now on. It must be called before the state of the key space is
    /// published that belongs to it: see [`Rights::hold`].
    pub(crate) fn publish(&self, auth: Arc<Auth>) {
        let mut published = self.0.auth.write();
        self.0.since.store(auth.since, Ordering::Relaxed);
        let changes = (self.0.stamp.load(Ordering::Relaxed) >> 1) + 1;
        self.0.stamp.store(changes << 1 | u64::from(auth.is_enabled()), Ordering::Release);
        *published = auth;
        drop(published);
        let waiting = std::mem::take(&mut *self.0.waiting.lock());
        waiting.into_iter().for_each(Waker::wake);
    }

    /// A number that differs after each published change.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.0.stamp.load(Ordering::Acquire)
    }

    /// The [version](Self::version), once it differs from `seen`. Until then `waker` is kept, so
    /// this is meant for a few long-lived tasks.
    pub fn poll_change(&self, seen: u64, waker: &Waker) -> Poll<u64> {
        let mut waiting = self.0.waiting.lock();
        let version = self.version();
        if version != seen {
            return Poll::Ready(version);
        }
        if !waiting.iter().any(|other| other.will_wake(waker)) {
            waiting.push(waker.clone());
        }
        Poll::Pending
    }

    /// Whether callers are judged at all.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.0.stamp.load(Ordering::Acquire) & 1 == 1
    }

    /// The state.
    #[must_use]
    pub fn auth(&self) -> Arc<Auth> {
        Arc::clone(&self.0.auth.read())
    }

    /// The state to judge a read with.
    #[must_use]
    pub fn pass(&self) -> Pass {
        let stamp = self.0.stamp.load(Ordering::Acquire);
        if stamp & 1 == 0 {
            return Pass { stamp, auth: None };
        }
        let auth = self.0.auth.read();
        Pass { stamp: self.0.stamp.load(Ordering::Acquire), auth: Some(Arc::clone(&auth)) }
    }

    /// Whether a read that was judged with `pass`, and has seen the key space at `revision`, may be
    /// answered. Otherwise it has to be judged and done again. This holds while authentication is
    /// off, too: what was out of reach before must not be answered from an older revision.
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
    use super::*;

    fn rights(is_enabled: bool, since: i64) -> Arc<Auth> {
        Arc::new(Auth { is_enabled, since, ..Auth::default() })
    }

    #[test]
    fn rule_2_24_a_read_with_new_rights_is_not_answered_from_older_keys() {
        for (before, after) in [(true, true), (true, false), (false, true)] {
            let published = Rights::new(rights(before, 3));
            let old = published.pass();
            assert!(published.hold(&old, 3), "the rights began to hold at this revision");
            published.publish(rights(after, 7));
            assert!(!published.hold(&old, 7), "the rights are no longer the newest");
            let new = published.pass();
            assert!(!published.hold(&new, 6), "enabled {before}, then {after}");
            assert!(published.hold(&new, 7), "enabled {before}, then {after}");
        }
    }
}
