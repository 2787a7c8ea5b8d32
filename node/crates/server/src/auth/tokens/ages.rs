//! Estimates the ages of signing keys and tokens, without comparing wall clocks across members.
//!
//! A token records how old its signing key was when the token was issued. To turn that into the
//! token's age, each member estimates the key's creation time on its own monotonic clock. The key
//! must have existed when the member first saw it. And if a token says that the key was a minute
//! old, the key must have existed a minute before the member saw that token. The estimate is the
//! earliest of these times. It is never before the real creation time, so a token never looks older
//! than it is, and never expires early.
//!
//! A restart loses a member's estimates. Its new ones are later, so tokens look younger to it and
//! live longer. The error is bounded, because a key signs only for a short period, and the first
//! member that considers the key expired removes it for the whole cluster. Each key also records
//! its creation time on the wall clock of the member that created it. That member uses this time
//! after a restart, so keys expire even if all members restart.

use std::collections::HashMap;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use revd_replica::Auth;
use revd_replica::auth::{KeyChange, TokenKey};

/// The current time on this member's monotonic and wall clocks.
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
    /// The latest possible creation time of each public key.
    created_ms: HashMap<[u8; 32], i64>,
    /// When this member first saw that keys had replaced the shared secret for signing.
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

    /// Records new keys. Returns a change that removes an expired key or the shared secret, if one
    /// is due.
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
