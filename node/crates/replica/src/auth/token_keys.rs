//! The public keys with which members verify each other's auth tokens.
//!
//! Private keys exist only in the memory of the signing member, so a data directory, a snapshot or
//! the Raft log is not enough to forge a token.

use std::sync::Arc;

use super::{Auth, Secret};

/// The maximum number of keys. At the limit, a new key replaces the oldest one.
const KEYS_MAX: usize = 256;

/// The public half of a signing key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TokenKey {
    /// The Ed25519 public key.
    pub public: [u8; 32],
    /// The member that holds the private key.
    pub member: u64,
    /// The creation time on the wall clock of `member`. Only that member may interpret it.
    pub created_unix_ms: u64,
    /// The key age after which all of its unused tokens have expired.
    pub lifetime_ms: u64,
}

impl TokenKey {
    /// Creates a key from its fields.
    #[must_use]
    pub const fn new(
        public: [u8; 32],
        member: u64,
        created_unix_ms: u64,
        lifetime_ms: u64,
    ) -> Self {
        Self { public, member, created_unix_ms, lifetime_ms }
    }
}

/// The registered keys of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TokenKeys {
    pub(super) is_in_use: bool,
    pub(super) epoch: u64,
    /// Oldest first.
    pub(super) keys: Arc<[TokenKey]>,
}

impl TokenKeys {
    /// Whether members sign with their own keys. Otherwise they sign with the shared [`Secret`].
    #[must_use]
    pub const fn is_in_use(&self) -> bool {
        self.is_in_use
    }

    /// A counter that is incremented whenever all tokens are revoked.
    #[must_use]
    pub const fn epoch(&self) -> u64 {
        self.epoch
    }

    /// The keys, oldest first.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &TokenKey> {
        self.keys.iter()
    }

    /// Revokes all keys. A cluster that has never used keys keeps the state of earlier releases.
    pub(super) fn revoke_all(&mut self) {
        self.epoch += u64::from(self.is_in_use);
        self.keys = Arc::default();
    }
}

/// A change to the [`TokenKeys`]. It has no effect while authentication is disabled, and never
/// changes the auth revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyChange {
    /// Adds a key. The first key must not be registered until all members support token keys.
    Register(TokenKey),
    /// Removes a public key whose lifetime is over. Tokens that are in use stay valid.
    Expire([u8; 32]),
    /// Removes the shared secret, once the cluster signs with keys.
    RetireSecret,
    /// Removes all keys and the shared secret, which revokes every token.
    Rotate,
}

impl Auth {
    /// The public keys for verifying tokens.
    #[must_use]
    pub const fn token_keys(&self) -> &TokenKeys {
        &self.token_keys
    }

    /// Returns the state after a change to the token keys.
    #[must_use]
    pub fn after_key_change(&self, change: &KeyChange) -> Self {
        let mut next = self.clone();
        let TokenKeys { is_in_use, keys, .. } = &mut next.token_keys;
        match change {
            _ if !self.is_enabled => {}
            KeyChange::Register(key) if keys.iter().any(|held| held.public == key.public) => {}
            KeyChange::Register(key) => {
                let evicted = (keys.len() + 1).saturating_sub(KEYS_MAX);
                *keys = keys.iter().skip(evicted).chain([key]).copied().collect();
                *is_in_use = true;
            }
            KeyChange::Expire(public) => {
                *keys = keys.iter().filter(|key| key.public != *public).copied().collect();
            }
            KeyChange::RetireSecret if !*is_in_use => {}
            KeyChange::RetireSecret => next.secret = Secret::default(),
            KeyChange::Rotate => {
                *is_in_use = true;
                next.token_keys.revoke_all();
                next.secret = Secret::default();
            }
        }
        next
    }
}
