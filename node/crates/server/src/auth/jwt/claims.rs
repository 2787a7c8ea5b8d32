//! Encodes and parses the claims of a JWT.

use std::time::Duration;

use serde_json::{Value, json};

/// The identity that a token asserts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Claims {
    /// The user name. The user may not exist, and other issuers may leave the name empty.
    pub(crate) user: String,
    /// The auth revision at which the token was issued.
    pub(crate) revision: u64,
}

/// The claims of a correctly signed token, with their validity period.
#[derive(Clone, Debug)]
pub(super) struct TimedClaims {
    claims: Claims,
    /// `nbf` and `exp`, in Unix seconds. A token without `exp` never expires.
    not_before: Option<f64>,
    expires_at: Option<f64>,
}

impl TimedClaims {
    /// Parses a token's payload. Returns `None` if a required claim is missing, or if a claim has a
    /// type that etcd rejects. Unknown claims are ignored.
    pub(super) fn parse(payload: &[u8]) -> Option<Self> {
        let payload: Value = serde_json::from_slice(payload).ok()?;
        let time = |name| match payload.get(name) {
            None => Some(None),
            Some(value) => value.as_f64().map(Some),
        };
        let user = payload.get("username")?.as_str()?.to_owned();
        let revision = revision(payload.get("revision")?)?;
        Some(Self {
            claims: Claims { user, revision },
            not_before: time("nbf")?,
            expires_at: time("exp")?,
        })
    }

    /// Returns the claims if they are valid at this Unix time.
    pub(super) fn at(self, now: Duration) -> Option<Claims> {
        let now = now.as_secs_f64();
        let is_active = self.not_before.is_none_or(|not_before| not_before <= now);
        let is_expired = self.expires_at.is_some_and(|expires_at| expires_at <= now);
        (is_active && !is_expired).then_some(self.claims)
    }
}

/// Accepts any non-negative JSON number, because some issuers write integers as `7.0`.
fn revision(value: &Value) -> Option<u64> {
    let rounded = || value.as_f64().filter(|number| *number >= 0.0).map(|number| number as u64);
    value.as_u64().or_else(rounded)
}

/// Encodes the payload of a token that expires at `expiry`, in Unix seconds.
pub(super) fn payload(user: &str, revision: u64, expiry: u64) -> String {
    json!({ "username": user, "revision": revision, "exp": expiry }).to_string()
}

/// The `alg` field of a token's header.
pub(super) fn method(header: &[u8]) -> Option<String> {
    let header: Value = serde_json::from_slice(header).ok()?;
    header.get("alg")?.as_str().map(str::to_owned)
}
