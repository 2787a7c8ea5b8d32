//! The ages of keys and tokens, without comparing the wall clocks of two members.
//!
//! A token states how old its key was at the issue. Each member estimates on its own monotonic
//! clock when a key was made: no later than it first saw the key, and no later than any token of
//! the key implies. The estimate is never too early, so a token never expires early.
//!
//! After a restart the estimate is too late. The error is bounded, because a key signs only for a
//! short period, and the first member that finds its lifetime over removes it for all members. For
//! its own keys a restarted member uses its own wall clock, which covers a restart of all members.

use std::collections::HashMap;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use revd_replica::Auth;
use revd_replica::auth::{KeyChange, TokenKey};

/// The time on both clocks of this member.
#[derive(Clone, Copy, Debug)]
pub(super) struct Now {
    pub(super) monotonic_ms: i64,
    pub(super) unix_ms: u64,
}

impl Now {
    pub(super) fn since(start: Instant) -> Self {
        let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self { monotonic_ms: start.elapsed().as_millis() as i64, unix_ms: unix.as_millis() as u64 }
    }
}

#[derive(Debug)]
pub(super) struct KeyAges {
    member: u64,
    /// When each public key was made, at the latest.
    created_ms: HashMap<[u8; 32], i64>,
    /// Since when the shared secret has not been used for signing.
    secret_unused_since_ms: Option<i64>,
}

/// Limits a duration to about 35 years, so that sums cannot overflow.
fn signed(ms: u64) -> i64 {
    ms.min(1 << 40) as i64
}

impl KeyAges {
    pub(super) fn new(member: u64) -> Self {
        Self { member, created_ms: HashMap::new(), secret_unused_since_ms: None }
    }

    fn created_ms(&mut self, key: &TokenKey, now: Now) -> &mut i64 {
        let is_own = key.member == self.member;
        let age_ms = if is_own { now.unix_ms.saturating_sub(key.created_unix_ms) } else { 0 };
        self.created_ms.entry(key.public).or_insert(now.monotonic_ms - signed(age_ms))
    }

    /// The age of a token that was issued when its key was `issued_ms` old.
    pub(super) fn token_age_ms(&mut self, key: &TokenKey, issued_ms: u64, now: Now) -> i64 {
        let latest = now.monotonic_ms - signed(issued_ms);
        let created_ms = self.created_ms(key, now);
        *created_ms = latest.min(*created_ms);
        latest - *created_ms
    }

    /// Notes the keys that are new. Returns a change that removes something whose time is over.
    pub(super) fn observe(&mut self, auth: &Auth, ttl_ms: i64, now: Now) -> Option<KeyChange> {
        let keys = auth.token_keys();
        self.created_ms.retain(|public, _| keys.iter().any(|key| key.public == *public));
        let mut due = None;
        for key in keys.iter() {
            if now.monotonic_ms - *self.created_ms(key, now) > signed(key.lifetime_ms) {
                due = due.or(Some(KeyChange::Expire(key.public)));
            }
        }
        if !(keys.is_in_use() && auth.has_secret()) {
            self.secret_unused_since_ms = None;
        } else if now.monotonic_ms - *self.secret_unused_since_ms.get_or_insert(now.monotonic_ms)
            > ttl_ms
        {
            due = Some(KeyChange::RetireSecret);
        }
        due.filter(|_| auth.is_enabled())
    }
}
