//! Simple tokens: signed statements that a user has logged in.
//!
//! Each member signs with a key that exists only in its memory, and registers the public half in
//! the replicated state (`issuer`). So a token is valid at every member, also after a restart, and
//! a copy of the data cannot make one. Until all members support that, they sign with a shared
//! secret instead (`format`).
//!
//! A token lives for some time from its issue (`ages`), and as long from each use, as far as this
//! member knows: a member does not tell the others about uses. It dies at once when its user is
//! deleted or gets another password, when the keys are rotated, and when authentication is turned
//! off.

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
pub(crate) use issuer::Tokens;

/// How many tokens a member remembers. The uses of further ones do not count.
const REMEMBERED: usize = 65_536;

/// The minimum time between two scans of a full cache for expired tokens.
const SWEEP_INTERVAL_MS: i64 = 1_000;

/// Verifies tokens, and remembers those in use.
#[derive(Debug)]
struct Verifier {
    ttl_ms: i64,
    ages: Mutex<KeyAges>,
    used: Mutex<Used>,
}

/// The tokens that were used at this member.
#[derive(Debug, Default)]
struct Used {
    tokens: HashMap<String, Token>,
    next_sweep_ms: i64,
}

/// A token whose signature is right.
#[derive(Clone, Debug)]
struct Token {
    claims: Claims,
    signer: Signer,
    /// When it expires if it is not used.
    until_ms: i64,
}

/// What must not change for a verified signature to stay valid.
#[derive(Clone, Copy, Debug)]
enum Signer {
    Secret(Secret),
    /// The key itself may expire: a token that is in use outlives it.
    Key {
        epoch: u64,
    },
}

/// What a token is worth.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Worth {
    /// Its user has logged in.
    Good(String),
    /// It is wrong, or its time is over.
    Nothing,
    /// It may come from a member that has applied more than this one. Only that can tell.
    Later,
}

impl Verifier {
    fn new(member: u64, ttl: Duration) -> Self {
        let ttl_ms = ttl.as_millis() as i64;
        Self { ttl_ms, ages: Mutex::new(KeyAges::new(member)), used: Mutex::default() }
    }

    fn verify(&self, auth: &Auth, text: &str, now: Now) -> Worth {
        if let Some(token) = self.used.lock().tokens.get_mut(text) {
            return self.accept(auth, token, now);
        }
        let mut token = match self.read(auth, text, now) {
            Ok(token) => token,
            Err(worth) => return worth,
        };
        let worth = self.accept(auth, &mut token, now);
        if matches!(worth, Worth::Good(_)) {
            self.used.lock().remember(text, token, now);
        }
        worth
    }

    /// Checks a token against the present state, and extends its life if it is valid.
    fn accept(&self, auth: &Auth, token: &mut Token, now: Now) -> Worth {
        let Claims { user, auth_revision, password_since, .. } = &token.claims;
        if *auth_revision > auth.revision() {
            return Worth::Later;
        }
        let is_signer_valid = match token.signer {
            Signer::Secret(secret) => secret == *auth.secret(),
            Signer::Key { epoch } => epoch == auth.token_keys().epoch(),
        };
        let is_current = auth.user(user).is_some_and(|it| it.password_since() == *password_since);
        if !is_signer_valid || !is_current || token.until_ms <= now.monotonic_ms {
            return Worth::Nothing;
        }
        token.until_ms = now.monotonic_ms + self.ttl_ms;
        Worth::Good(user.clone())
    }

    /// Checks the signature of a token that was not used here, and determines its age.
    fn read(&self, auth: &Auth, text: &str, now: Now) -> Result<Token, Worth> {
        let envelope = Envelope::parse(text).ok_or(Worth::Nothing)?;
        let (claims, signer, age_ms) = match envelope.key_id() {
            Some(id) => {
                let keys = auth.token_keys();
                let key = keys.iter().find(|key| key.public.starts_with(id)).ok_or(Worth::Later)?;
                let claims = envelope.open_with_key(&key.public).ok_or(Worth::Nothing)?;
                let age_ms = self.ages.lock().token_age_ms(key, claims.issued, now);
                (claims, Signer::Key { epoch: keys.epoch() }, age_ms)
            }
            // The absent secret is all zeros, with which any client could sign.
            None if !auth.has_secret() => return Err(Worth::Nothing),
            None => {
                let claims = envelope.open_with_secret(auth.secret()).ok_or(Worth::Nothing)?;
                let age_seconds = (now.unix_ms / 1_000).saturating_sub(claims.issued);
                (claims, Signer::Secret(*auth.secret()), age_seconds as i64 * 1_000)
            }
        };
        Ok(Token { claims, signer, until_ms: now.monotonic_ms + self.ttl_ms - age_ms })
    }
}

impl Used {
    fn remember(&mut self, text: &str, token: Token, now: Now) {
        if self.tokens.len() >= REMEMBERED && now.monotonic_ms >= self.next_sweep_ms {
            self.tokens.retain(|_, token| token.until_ms > now.monotonic_ms);
            self.next_sweep_ms = now.monotonic_ms + SWEEP_INTERVAL_MS;
        }
        if self.tokens.len() < REMEMBERED {
            self.tokens.insert(text.to_owned(), token);
        }
    }
}
