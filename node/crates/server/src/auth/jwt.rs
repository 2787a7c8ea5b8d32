//! JSON Web Tokens (JWT), selected with `--auth-token jwt,…`.
//!
//! A token carries a user name, an auth revision and an expiry time. It is stateless: any member
//! with the key can verify it, and it survives restarts.
//!
//! The signature is verified before any other part of the token is parsed. Verification always uses
//! the configured `sign-method`. The token's `alg` header must name that method, so a token cannot
//! choose how it is verified.

mod cache;
mod claims;
mod files;
#[cfg(feature = "fuzzing")]
pub(super) mod fuzzing;
mod keys;
mod options;
#[cfg(test)]
mod tests;

use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aws_lc_rs::digest::{self, SHA256};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use parking_lot::{Mutex, RwLock};
use revd_net::fields::causes;

use cache::TokenCache;
pub(crate) use claims::Claims;
use claims::TimedClaims;
use files::{Fingerprint, KeyFiles};
use keys::Keys;
use options::Options;

/// The maximum token length. Tokens that members issue are below 1,000 bytes unless the user name
/// is very long, but other issuers may add their own claims.
const TOKEN_BYTES_MAX: usize = 16 << 10;

/// The maximum signature length, which is that of an 8,192-bit RSA key.
const SIGNATURE_BYTES_MAX: usize = 1024;

/// Why `--auth-token jwt,…` is invalid. Each message starts with etcd's text for the same error.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JwtError {
    /// An option has no value.
    #[error("auth: invalid auth options: {0:?} in --auth-token is not of the form name=value")]
    NoValue(String),
    /// An option is given twice.
    #[error("auth: invalid auth options: {0} is given twice in --auth-token; remove one")]
    Duplicate(String),
    /// `sign-method` is missing or unknown.
    #[error(
        "auth: invalid auth options: --auth-token jwt needs a known sign-method, not {0:?}: HS256, \
         RS256, PS256 or ES256, one of these with 384 or 512, or EdDSA"
    )]
    Method(String),
    /// `ttl` is not a positive duration.
    #[error("auth: invalid auth options: ttl={0} must be a positive duration, such as 5m")]
    Ttl(String),
    /// A key file cannot be read.
    #[error("auth: invalid auth options: cannot read {option}={}: {source}", path.display())]
    Unreadable {
        /// The option that names the file.
        option: &'static str,
        /// The file.
        path: PathBuf,
        /// Why it cannot be read.
        source: std::io::Error,
    },
    /// A key file contains no key, or a key of the wrong type.
    #[error(
        "auth: invalid auth options: {option}={} has no key that {method} can use; it needs \
         {needed} in an unencrypted PEM file, with matching BEGIN and END labels",
        path.display()
    )]
    NoKey {
        /// The option that names the file.
        option: &'static str,
        /// The file.
        path: PathBuf,
        /// The sign-method.
        method: &'static str,
        /// The kind of key that this method needs.
        needed: &'static str,
    },
    /// No key is configured.
    #[error("auth: missing key data: {method} needs {needed}; set the key file in --auth-token")]
    NoKeys {
        /// The sign-method.
        method: &'static str,
        /// The kind of key that this method needs.
        needed: &'static str,
    },
    /// The public key does not belong to the private key.
    #[error(
        "auth: public and private keys don't match: {} is not the public key of {}; omit \
         pub-key to derive it from priv-key",
        public.display(), private.display()
    )]
    Mismatch {
        /// The public key file.
        public: PathBuf,
        /// The private key file.
        private: PathBuf,
    },
}

/// Why no token can be issued after a successful login.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SignError {
    /// The server has only the public key. Clients see this message, which is etcd's.
    #[error("auth: token signing attempted with verify-only key")]
    VerifyOnly,
    /// The token would exceed the maximum length that members accept.
    #[error("auth: the user name is too long for a token; shorten it, or use simple tokens")]
    TooLong,
    /// The cryptography library failed to sign.
    #[error("auth: signing with the key in priv-key failed; replace the key")]
    Failed,
}

/// Signs and verifies JWTs. Changed key files are hot-reloaded: they are checked on use, at most
/// once per second.
pub(crate) struct Jwt {
    files: KeyFiles,
    ttl: Duration,
    current: RwLock<Current>,
    /// The fingerprint of the key files when they were last read.
    fingerprint: Mutex<Fingerprint>,
    /// The Unix time in seconds at which the key files were last read.
    last_check_second: AtomicU64,
}

/// The current keys, and the cache of tokens that they have verified.
struct Current {
    keys: Keys,
    cache: TokenCache,
}

impl Jwt {
    /// Parses the options after `jwt,` in `--auth-token`, and loads the key files. `default_ttl`
    /// applies if there is no `ttl` option. Unknown options are logged and ignored.
    ///
    /// # Errors
    ///
    /// [`JwtError`].
    pub(crate) fn open(options: &str, default_ttl: Duration) -> Result<Self, JwtError> {
        let Options { files, ttl } = Options::parse(options, default_ttl)?;
        let contents = files.read();
        let fingerprint = contents.fingerprint();
        let keys = files.keys(contents)?;
        Ok(Self {
            files,
            ttl,
            current: RwLock::new(Current { keys, cache: TokenCache::default() }),
            fingerprint: Mutex::new(fingerprint),
            last_check_second: AtomicU64::new(0),
        })
    }

    /// Issues a token for a user at an auth revision.
    ///
    /// # Errors
    ///
    /// [`SignError`].
    pub(crate) fn sign(
        &self,
        user: &str,
        revision: u64,
        now: SystemTime,
    ) -> Result<String, SignError> {
        self.reload_keys(now);
        let expiry = unix_time(now).saturating_add(self.ttl).as_secs();
        let header = format!(r#"{{"alg":"{}","typ":"JWT"}}"#, self.files.method_name());
        let mut token = BASE64_URL_SAFE_NO_PAD.encode(header);
        token.push('.');
        BASE64_URL_SAFE_NO_PAD.encode_string(claims::payload(user, revision, expiry), &mut token);
        let signature = self.current.read().keys.sign(token.as_bytes())?;
        token.push('.');
        BASE64_URL_SAFE_NO_PAD.encode_string(signature, &mut token);
        if token.len() > TOKEN_BYTES_MAX { Err(SignError::TooLong) } else { Ok(token) }
    }

    /// Returns a token's claims if it is valid at `now`. This checks neither that the user exists
    /// nor that the auth revision is current.
    pub(crate) fn verify(&self, token: &str, now: SystemTime) -> Option<Claims> {
        if token.len() > TOKEN_BYTES_MAX {
            return None;
        }
        self.reload_keys(now);
        // Hold the lock throughout, so that a token verified by an old key is not cached for a new
        // one.
        let current = self.current.read();
        let hash = digest::digest(&SHA256, token.as_bytes());
        let claims = current.cache.get(hash.as_ref()).or_else(|| {
            let claims = self.read(token, &current.keys)?;
            current.cache.insert(hash.as_ref(), claims.clone());
            Some(claims)
        })?;
        claims.at(unix_time(now))
    }

    /// Verifies a token's signature and parses its claims, without checking its validity period.
    fn read(&self, token: &str, keys: &Keys) -> Option<TimedClaims> {
        let (signed, signature) = token.rsplit_once('.')?;
        let (header, payload) = signed.split_once('.')?;
        if payload.contains('.') {
            return None;
        }
        let mut bytes = [0; SIGNATURE_BYTES_MAX];
        let length = BASE64_URL_SAFE_NO_PAD.decode_slice(signature, &mut bytes).ok()?;
        if !keys.verify(signed.as_bytes(), &bytes[..length]) {
            return None;
        }
        let header = BASE64_URL_SAFE_NO_PAD.decode(header).ok()?;
        let payload = BASE64_URL_SAFE_NO_PAD.decode(payload).ok()?;
        let is_same = claims::method(&header)? == self.files.method_name();
        if is_same { TimedClaims::parse(&payload) } else { None }
    }

    /// Rereads the key files at most once per second, and switches to changed keys. Files are
    /// compared by content, because the content can change without the modification time.
    fn reload_keys(&self, now: SystemTime) {
        let second = unix_time(now).as_secs();
        if self.last_check_second.load(Relaxed) == second {
            return;
        }
        // If another thread is already reloading, do not wait for it.
        let Some(mut fingerprint) = self.fingerprint.try_lock() else { return };
        if self.last_check_second.swap(second, Relaxed) == second {
            return;
        }
        let contents = self.files.read();
        let found = contents.fingerprint();
        if *fingerprint == found {
            return;
        }
        *fingerprint = found;
        match self.files.keys(contents) {
            Ok(keys) => {
                *self.current.write() = Current { keys, cache: TokenCache::default() };
                tracing::info!("reloaded the JWT key files");
            }
            Err(error) => tracing::warn!(
                error = causes(&error),
                "failed to reload the JWT key files; keeping the previous keys"
            ),
        }
    }
}

impl fmt::Debug for Jwt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let method = self.files.method_name();
        f.debug_struct("Jwt")
            .field("method", &method)
            .field("ttl", &self.ttl)
            .finish_non_exhaustive()
    }
}

/// The time since the Unix epoch, which is the time base of JWT claims.
fn unix_time(now: SystemTime) -> Duration {
    now.duration_since(UNIX_EPOCH).unwrap_or_default()
}
