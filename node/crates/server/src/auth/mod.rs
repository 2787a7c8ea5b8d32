//! Authentication and role-based access control (RBAC) for client requests.
//!
//! A caller is identified by a token that it obtained with its password (`tokens` or `jwt`), or,
//! with mutual TLS, by the common name of its client certificate. The users, roles and permissions
//! are replicated state: see `revd_replica::auth`.
//!
//! This module parses input from unauthenticated clients, so every size, queue and cache in it is
//! bounded.

pub(crate) mod audit;
mod authenticator;
mod authorize;
mod identity;
mod jwt;
mod passwords;
mod tokens;

pub(crate) use authenticator::{Authenticator, NotYetApplied, TokenScope, validate_settings};
pub(crate) use authorize::{deny, verified_caller};
pub(crate) use identity::{AccessLevel, CallerIdentity, IdentitySource, MethodInfo};
pub(crate) use passwords::HashError;

#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing {
    pub use super::jwt::fuzzing::*;
    pub use super::tokens::fuzzing::*;
}

/// Returns cryptographically secure random bytes. They come from the kernel, because the first use
/// of aws-lc's generator can take longer than the rest of the startup.
pub(crate) fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).expect("the operating system provides random numbers");
    bytes
}
