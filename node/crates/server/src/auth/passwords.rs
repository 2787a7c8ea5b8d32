//! Hashes and verifies passwords with bcrypt.
//!
//! bcrypt is slow by design: one check takes tens of milliseconds of CPU time. Checks therefore run
//! on a limited number of low-priority threads, and wait in a bounded, fair queue. Concurrent
//! logins with the same credentials share one check, and a correct password is cached for 10
//! minutes. So a client that logs in for each stream, as etcd's Go client does, costs only one
//! check.

mod attempts;
mod pool;
mod queue;
#[cfg(test)]
mod tests;

use std::fmt;
use std::thread::available_parallelism;
use std::time::Instant;

use attempts::{Attempts, Fingerprint};
use aws_lc_rs::hmac::{Context, HMAC_SHA256, Key};
use bcrypt::{BcryptError, HashParts, Version};
use parking_lot::Mutex;
use pool::Pool;
use queue::Requester;
use zeroize::Zeroizing;

use crate::limits::PASSWORD_BYTES_MAX;

/// The valid values of `--bcrypt-cost`, which is the base-2 logarithm of the number of rounds.
const COSTS: std::ops::RangeInclusive<u32> = 4..=31;
const DEFAULT_COST: u32 = 10;

/// The maximum number of checks that wait for a thread.
const QUEUED_CHECKS_MAX: usize = 1_024;

/// The queue of password checks is full, or no thread could be spawned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many password checks are queued; retry later")]
pub(crate) struct Busy;

/// Why a new password could not be hashed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HashError {
    /// The password is longer than 72 bytes. Clients see this message, which is etcd's.
    #[error("bcrypt: password length exceeds 72 bytes")]
    TooLong,
    /// See [`Busy`].
    #[error(transparent)]
    Busy(#[from] Busy),
    /// The operating system provided no random bytes for the salt.
    #[error("cannot hash the password: {0}")]
    Failed(#[from] BcryptError),
}

/// Hashes and checks passwords.
pub(crate) struct Passwords {
    cost: u32,
    pool: Pool,
    /// The per-process HMAC key for fingerprints, so that the cache holds neither passwords nor
    /// hashes that another process could use.
    key: Key,
    attempts: Mutex<Attempts>,
    /// A well-formed hash that matches no password.
    dummy_hash: String,
}

impl Passwords {
    /// `cost` is the bcrypt cost for new hashes. Values outside 4 to 31 select the default of 10.
    pub(crate) fn new(cost: u32) -> Self {
        let cpus = available_parallelism().map_or(1, usize::from);
        Self::with_pool(cost, Pool::new(cpus, QUEUED_CHECKS_MAX))
    }

    fn with_pool(cost: u32, pool: Pool) -> Self {
        let cost = if COSTS.contains(&cost) { cost } else { DEFAULT_COST };
        Self {
            cost,
            pool,
            key: Key::new(HMAC_SHA256, &*zeroize::Zeroizing::new(super::random_bytes::<32>())),
            attempts: Mutex::default(),
            // The salt and the hash are all zeros.
            dummy_hash: format!("$2a${cost:02}${}", ".".repeat(53)),
        }
    }

    /// Hashes a new password, in the format in which it is stored.
    ///
    /// # Errors
    ///
    /// [`HashError`].
    pub(crate) async fn hash(&self, connection: u64, password: &[u8]) -> Result<String, HashError> {
        if password.len() > PASSWORD_BYTES_MAX {
            return Err(HashError::TooLong);
        }
        let (password, cost) = (Zeroizing::new(password.to_vec()), self.cost);
        let work = move || bcrypt::hash_with_result(&*password, cost);
        let hash = self.pool.run(self.requester(connection, ""), work).await?;
        Ok(hash?.format_for_version(Version::TwoA))
    }

    /// Whether `password` matches `hash`. Only its first 72 bytes count. An empty or malformed hash
    /// matches no password.
    ///
    /// # Errors
    ///
    /// [`Busy`].
    pub(crate) async fn check(
        &self,
        connection: u64,
        user: &str,
        password: &[u8],
        hash: &str,
    ) -> Result<bool, Busy> {
        let password = &password[..password.len().min(PASSWORD_BYTES_MAX)];
        let fingerprint = self.fingerprint([user.as_bytes(), hash.as_bytes(), password]);
        let Some(attempt) = Attempts::join(&self.attempts, fingerprint, Instant::now()) else {
            return Ok(true);
        };
        let check = async {
            let is_correct = self.compare(self.requester(connection, user), password, hash).await?;
            if is_correct {
                self.attempts.lock().insert(fingerprint, Instant::now());
            }
            Ok(is_correct)
        };
        attempt.outcome(check).await
    }

    /// Runs a dummy check for a user that does not exist. It takes as long as checking a wrong
    /// password, so the response time does not reveal whether the user exists.
    ///
    /// # Errors
    ///
    /// [`Busy`], as for an existing user.
    pub(crate) async fn check_unknown_user(
        &self,
        connection: u64,
        user: &str,
        password: &[u8],
    ) -> Result<(), Busy> {
        self.check(connection, user, password, &self.dummy_hash).await.map(|_| ())
    }

    /// Compares a password with a hash, on the pool.
    async fn compare(
        &self,
        requester: Requester,
        password: &[u8],
        hash: &str,
    ) -> Result<bool, Busy> {
        let is_well_formed = hash.parse::<HashParts>().is_ok();
        let hash = if is_well_formed { hash } else { &self.dummy_hash }.to_owned();
        let password = Zeroizing::new(password.to_vec());
        self.pool.run(requester, move || bcrypt::verify(&*password, &hash).unwrap_or(false)).await
    }

    fn requester(&self, connection: u64, user: &str) -> Requester {
        let name = self.fingerprint([user.as_bytes(), b"", b""]);
        Requester { connection, name: u64::from_le_bytes(name.as_chunks().0[0]) }
    }

    /// A keyed hash of `values`, which is kept in memory instead of them.
    fn fingerprint(&self, values: [&[u8]; 3]) -> Fingerprint {
        let mut fingerprint = Context::with_key(&self.key);
        for value in values {
            fingerprint.update(&value.len().to_le_bytes());
            fingerprint.update(value);
        }
        fingerprint.sign().as_ref().try_into().expect("SHA-256 has 32 bytes")
    }
}

impl fmt::Debug for Passwords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Passwords").field("cost", &self.cost).finish_non_exhaustive()
    }
}
