//! Signed tokens (JWT), for `--auth-token jwt,…`.
//!
//! A token says who its bearer is, as of which revision of the users and roles, and until when.
//! Whoever has the key can check it: no member keeps a list, and a restart ends no token.
//!
//! Nothing in a token is read before its signature is found to be good. The signature is checked by
//! the one method that the operator has chosen; the method that the token names only has to be the
//! same.

mod claims;
mod files;
#[cfg(feature = "fuzzing")]
pub(super) mod fuzzing;
mod keys;
mod options;
mod pem;
#[cfg(test)]
mod tests;
mod verified;

use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aws_lc_rs::digest::{self, SHA256};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use parking_lot::{Mutex, RwLock};
use revd_member::fields::causes;

pub(crate) use claims::Claims;
use claims::Statement;
use files::{Fingerprint, KeyFiles};
use keys::Keys;
use options::Options;
use verified::Verified;

/// The longest token in bytes. Those that members sign have less than a thousand, but for very long
/// user names; other issuers may add claims of their own.
const TOKEN_BYTES_MAX: usize = 16 << 10;

/// The longest signature in bytes: that of an RSA key of 8,192 bits.
const SIGNATURE_BYTES_MAX: usize = 1024;

/// Why a server cannot start with its `--auth-token jwt,…`. The texts begin as etcd's do.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JwtError {
    /// An option has no value.
    #[error("auth: invalid auth options: {0:?} in --auth-token is not of the form name=value")]
    NoValue(String),
    /// An option is there twice.
    #[error("auth: invalid auth options: --auth-token names {0} twice; leave one of them out")]
    Twice(String),
    /// There is no sign-method, or an unknown one.
    #[error(
        "auth: invalid auth options: --auth-token jwt needs a known sign-method, not {0:?}: HS256, \
         RS256, PS256 or ES256, one of these with 384 or 512, or EdDSA"
    )]
    Method(String),
    /// The tokens have no time to live.
    #[error("auth: invalid auth options: ttl={0} must be a time above zero, such as 5m or 1h30m")]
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
    /// A key file has no key, or one of another kind.
    #[error(
        "auth: invalid auth options: {option}={} has no key that {method} can use; it needs \
         {needed} as PEM text without a password",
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
    /// There is no key at all.
    #[error("auth: missing key data: {method} needs {needed}; name its file in --auth-token")]
    NoKeys {
        /// The sign-method.
        method: &'static str,
        /// What this method needs.
        needed: &'static str,
    },
    /// What one key signs, the other one does not verify.
    #[error(
        "auth: public and private keys don't match: {} is not the public key of {}; leave out \
         pub-key, and it is taken from priv-key",
        public.display(), private.display()
    )]
    Mismatch {
        /// The file of the public key.
        public: PathBuf,
        /// The file of the private key.
        private: PathBuf,
    },
}

/// Why there is no token for somebody who has logged in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SignError {
    /// The server has the public key alone. Clients see this text, which is etcd's.
    #[error("auth: token signing attempted with verify-only key")]
    VerifyOnly,
    /// The token would be longer than any member takes.
    #[error("auth: the user name is too long for a token; shorten it, or use simple tokens")]
    TooLong,
    /// The library for cryptography has failed.
    #[error("auth: the key in priv-key cannot sign; replace it by a new one")]
    Failed,
}

/// Signs and verifies tokens. Follows its key files: a change is noticed within a second of use.
pub(crate) struct Jwt {
    files: KeyFiles,
    ttl: Duration,
    current: RwLock<Current>,
    /// What the files held when they were last read.
    seen: Mutex<Fingerprint>,
    /// In which second since 1970 the files were last read.
    looked: AtomicU64,
}

/// The keys in use, and the tokens that were verified by them.
struct Current {
    keys: Keys,
    verified: Verified,
}

impl Jwt {
    /// Reads the options that stand behind `jwt,` in `--auth-token`, and the key files that they
    /// name. Without the option `ttl`, tokens live for `default_ttl`. Unknown options are logged.
    ///
    /// # Errors
    /// [`JwtError`].
    pub(crate) fn open(options: &str, default_ttl: Duration) -> Result<Self, JwtError> {
        let Options { files, ttl } = Options::parse(options, default_ttl)?;
        let contents = files.read();
        let seen = contents.fingerprint();
        let keys = files.keys(contents)?;
        Ok(Self {
            files,
            ttl,
            current: RwLock::new(Current { keys, verified: Verified::default() }),
            seen: Mutex::new(seen),
            looked: AtomicU64::new(0),
        })
    }

    /// A token for a user, as of a revision of the users and roles.
    ///
    /// # Errors
    /// [`SignError`].
    pub(crate) fn sign(
        &self,
        user: &str,
        revision: u64,
        now: SystemTime,
    ) -> Result<String, SignError> {
        self.follow_files(now);
        let expiry = since_1970(now).saturating_add(self.ttl).as_secs();
        let header = format!(r#"{{"alg":"{}","typ":"JWT"}}"#, self.files.method_name());
        let mut token = BASE64_URL_SAFE_NO_PAD.encode(header);
        token.push('.');
        BASE64_URL_SAFE_NO_PAD.encode_string(claims::payload(user, revision, expiry), &mut token);
        let signature = self.current.read().keys.sign(token.as_bytes())?;
        token.push('.');
        BASE64_URL_SAFE_NO_PAD.encode_string(signature, &mut token);
        if token.len() > TOKEN_BYTES_MAX { Err(SignError::TooLong) } else { Ok(token) }
    }

    /// What a token says, if it is good now. The user may be unknown, and the revision an old one.
    pub(crate) fn verify(&self, token: &str, now: SystemTime) -> Option<Claims> {
        if token.len() > TOKEN_BYTES_MAX {
            return None;
        }
        self.follow_files(now);
        // The lock is held to the end, so that nothing is remembered beside a newer key.
        let current = self.current.read();
        let hash = digest::digest(&SHA256, token.as_bytes());
        let statement = current.verified.get(hash.as_ref()).or_else(|| {
            let statement = self.read(token, &current.keys)?;
            current.verified.remember(hash.as_ref(), statement.clone());
            Some(statement)
        })?;
        statement.at(since_1970(now))
    }

    /// What a token says, at whatever time, if its signature is good.
    fn read(&self, token: &str, keys: &Keys) -> Option<Statement> {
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
        if is_same { Statement::parse(&payload) } else { None }
    }

    /// Reads the key files again, at most once a second, and takes what is new. They are compared
    /// by content, because their times need not change with it.
    fn follow_files(&self, now: SystemTime) {
        let second = since_1970(now).as_secs();
        if self.looked.load(Relaxed) == second {
            return;
        }
        // Nobody waits for another who looks already.
        let Some(mut seen) = self.seen.try_lock() else { return };
        if self.looked.swap(second, Relaxed) == second {
            return;
        }
        let contents = self.files.read();
        let found = contents.fingerprint();
        if *seen == found {
            return;
        }
        *seen = found;
        match self.files.keys(contents) {
            Ok(keys) => {
                *self.current.write() = Current { keys, verified: Verified::default() };
                tracing::info!("the key files for tokens have changed; the new keys are in use");
            }
            Err(error) => tracing::warn!(
                error = causes(&error),
                "the key files for tokens have changed, but cannot be used; the old keys stay"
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

/// The time since 1970, which is how tokens count it.
fn since_1970(now: SystemTime) -> Duration {
    now.duration_since(UNIX_EPOCH).unwrap_or_default()
}
