//! Simple tokens (`--auth-token simple`): signed proof that a user has logged in.
//!
//! Each member signs with a key that exists only in its memory, and registers the public key in the
//! replicated state (module `issuer`). A token is therefore valid at every member, even after a
//! restart, and a copy of the data is not enough to forge one. A member of 0.1.5 may sign with a
//! secret that the whole cluster shares, so such tokens are accepted until that secret is retired.
//! The module `format` describes both kinds of token.
//!
//! A member treats a token as expired one TTL after the token was issued or was last used at that
//! member, whichever is later. Uses at other members do not count, because they are not replicated.
//! The module `ages` estimates the time of issue. A token is revoked immediately when its user is
//! deleted or gets a new password, when the operator rotates the signing keys, and when
//! authentication is disabled.

mod ages;
mod format;
#[cfg(feature = "fuzzing")]
pub(super) mod fuzzing;
mod issuer;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use revd_replica::Auth;
use revd_replica::auth::Secret;

use ages::{KeyAges, Now};
use format::{Claims, Envelope};
pub(crate) use issuer::SimpleTokens;

/// The maximum number of cached tokens. Using an uncached token does not extend its lifetime.
const CACHED_TOKENS_MAX: usize = 65_536;

/// The minimum time between two scans of a full cache for expired tokens.
const SWEEP_INTERVAL_MS: i64 = 1_000;

/// Verifies tokens, and caches those in use.
#[derive(Debug)]
struct Verifier {
    ttl_ms: i64,
    ages: Mutex<KeyAges>,
    cache: Mutex<TokenCache>,
}

/// The tokens that were used at this member.
#[derive(Debug, Default)]
struct TokenCache {
    tokens: HashMap<String, Token>,
    next_sweep_ms: i64,
}

/// A token with a valid signature.
#[derive(Clone, Debug)]
struct Token {
    claims: Claims,
    signer: Signer,
    /// When it expires if it is not used.
    expires_ms: i64,
}

/// What must not change for a verified signature to stay valid.
#[derive(Clone, Copy, Debug)]
enum Signer {
    Secret(Secret),
    /// The key itself may expire: a token that is in use outlives it.
    Key {
        epoch: u64,
    },
    /// The token of a local login has no signature, and exists only in the cache.
    Member {
        epoch: u64,
        disabled_at: u64,
    },
}

/// The result of verifying a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verification {
    /// The token is valid for this user.
    Valid(String),
    /// The token is malformed, forged, revoked or expired.
    Invalid,
    /// The token may depend on entries that this member has not applied. Retry after catching up.
    NotYetApplied,
}

impl Verifier {
    fn new(member: u64, ttl: Duration) -> Self {
        let ttl_ms = ttl.as_millis() as i64;
        Self { ttl_ms, ages: Mutex::new(KeyAges::new(member)), cache: Mutex::default() }
    }

    fn verify(&self, auth: &Auth, text: &str, now: Now) -> Verification {
        if let Some(token) = self.cache.lock().tokens.get_mut(text) {
            return self.accept(auth, token, now);
        }
        let mut token = match self.read(auth, text, now) {
            Ok(token) => token,
            Err(verification) => return verification,
        };
        let verification = self.accept(auth, &mut token, now);
        if matches!(verification, Verification::Valid(_)) {
            self.cache.lock().insert(text, token, now);
        }
        verification
    }

    /// Checks a token against the current state, and extends its lifetime if it is valid.
    fn accept(&self, auth: &Auth, token: &mut Token, now: Now) -> Verification {
        let Claims { user, auth_revision, password_since, .. } = &token.claims;
        if *auth_revision > auth.revision() {
            return Verification::NotYetApplied;
        }
        let is_signer_valid = match token.signer {
            Signer::Secret(secret) => secret == *auth.secret(),
            Signer::Key { epoch } => epoch == auth.token_keys().epoch(),
            Signer::Member { epoch, disabled_at } => {
                (epoch, disabled_at) == (auth.token_keys().epoch(), auth.disabled_at())
            }
        };
        let is_current = auth.user(user).is_some_and(|it| it.password_since() == *password_since);
        if !is_signer_valid || !is_current || token.expires_ms <= now.monotonic_ms {
            return Verification::Invalid;
        }
        token.expires_ms = now.monotonic_ms + self.ttl_ms;
        Verification::Valid(user.clone())
    }

    /// Verifies the signature of an uncached token, and determines its age.
    fn read(&self, auth: &Auth, text: &str, now: Now) -> Result<Token, Verification> {
        let envelope = Envelope::parse(text).ok_or(Verification::Invalid)?;
        let (claims, signer, age_ms) = match envelope.key_id() {
            Some(id) => {
                let keys = auth.token_keys();
                let key = keys
                    .iter()
                    .find(|key| key.public.starts_with(id))
                    .ok_or(Verification::NotYetApplied)?;
                let claims = envelope.open_with_key(&key.public).ok_or(Verification::Invalid)?;
                let age_ms = self.ages.lock().token_age_ms(key, claims.issued, now);
                (claims, Signer::Key { epoch: keys.epoch() }, age_ms)
            }
            // A missing secret is all zeros, so any client could sign with it.
            None if !auth.has_secret() => return Err(Verification::Invalid),
            None => {
                let claims =
                    envelope.open_with_secret(auth.secret()).ok_or(Verification::Invalid)?;
                let age_seconds = (now.unix_ms / 1_000).saturating_sub(claims.issued);
                (claims, Signer::Secret(*auth.secret()), age_seconds as i64 * 1_000)
            }
        };
        Ok(Token { claims, signer, expires_ms: now.monotonic_ms + self.ttl_ms - age_ms })
    }
}

impl TokenCache {
    fn insert(&mut self, text: &str, token: Token, now: Now) {
        if self.tokens.len() >= CACHED_TOKENS_MAX && now.monotonic_ms >= self.next_sweep_ms {
            self.tokens.retain(|_, token| token.expires_ms > now.monotonic_ms);
            self.next_sweep_ms = now.monotonic_ms + SWEEP_INTERVAL_MS;
        }
        if self.tokens.len() < CACHED_TOKENS_MAX {
            self.tokens.insert(text.to_owned(), token);
        }
    }
}
