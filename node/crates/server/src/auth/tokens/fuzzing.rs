//! The entry point for fuzzing simple tokens.

use std::time::Duration;

use revd_replica::Auth;

use super::{Now, Verification, Verifier};

/// The user of a simple token at a member that has just started, if the token is valid.
///
/// # Panics
///
/// If the cached result differs from the uncached one.
#[must_use]
pub fn simple_token_user(auth: &Auth, token: &str, unix_ms: u64) -> Option<String> {
    let (verifier, now) =
        (Verifier::new(1, Duration::from_secs(300)), Now { monotonic_ms: 0, unix_ms });
    let first = verifier.verify(auth, token, now);
    assert_eq!(first, verifier.verify(auth, token, now));
    match first {
        Verification::Valid(user) => Some(user),
        Verification::Invalid | Verification::NotYetApplied => None,
    }
}
