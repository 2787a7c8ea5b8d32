//! Entry points for fuzzing JWTs and their key files.

use std::time::{Duration, SystemTime};

use revd_net::tls::keys;

use super::Jwt;
use super::options::Options;

/// Verifies JWTs.
#[derive(Debug)]
pub struct JwtVerifier(Jwt);

impl JwtVerifier {
    /// A verifier for the options after `jwt,` in `--auth-token`. It reads the key files.
    #[must_use]
    pub fn open(options: &str) -> Option<Self> {
        Jwt::open(options, Duration::from_secs(300)).ok().map(Self)
    }

    /// The user of a valid token.
    #[must_use]
    pub fn verify(&self, token: &str, now: SystemTime) -> Option<String> {
        self.0.verify(token, now).map(|claims| claims.user)
    }
}

/// Whether the options after `jwt,` are valid. No file is read.
#[must_use]
pub fn are_jwt_options(options: &str) -> bool {
    Options::parse(options, Duration::from_secs(300)).is_ok()
}

/// Whether a PEM file has a private key, a public key or a certificate.
#[must_use]
pub fn has_pem_key(text: &[u8]) -> bool {
    keys::private_key(text).is_some() | keys::public_key(text).is_some()
}
