//! The hashing and checking of passwords.
//!
//! A check is meant to be dear: it takes tens of milliseconds of a processor. So checks run beside
//! everything else, a few at a time, at a low priority, behind a bounded, fair queue. And a
//! client that logs in for each of its streams, as those in Go do, costs one check: calls with the
//! same password share it, and a right password is remembered for a while.

mod attempts;
mod pool;
mod queue;
#[cfg(test)]
mod tests;

use std::fmt;
use std::thread::available_parallelism;
use std::time::Instant;

use attempts::{Attempts, Proof};
use aws_lc_rs::hmac::{Context, HMAC_SHA256, Key};
use aws_lc_rs::rand::SystemRandom;
use bcrypt::{BcryptError, HashParts, Version};
use parking_lot::Mutex;
use pool::Pool;
use queue::Requester;
use zeroize::Zeroizing;

/// How many bytes of a password count. A new one may have no more.
const PASSWORD_BYTES_MAX: usize = 72;

/// The logarithm of how much work a hash is, as `--bcrypt-cost` says it.
const COSTS: std::ops::RangeInclusive<u32> = 4..=31;
const DEFAULT_COST: u32 = 10;

/// How many checks may wait for their turn.
const WAITING_MAX: usize = 1_024;

/// Too many passwords wait to be checked, or the system has no thread left.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the password was not checked, because too many others wait; try again later")]
pub(crate) struct Busy;

/// Why there is no hash of a new password.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HashError {
    /// The password has more than 72 bytes. Clients see this text, which is etcd's.
    #[error("bcrypt: password length exceeds 72 bytes")]
    TooLong,
    /// See there.
    #[error(transparent)]
    Busy(#[from] Busy),
    /// The system gives no random bytes.
    #[error("cannot hash the password: {0}")]
    Failed(#[from] BcryptError),
}

/// Hashes and checks passwords.
pub(crate) struct Passwords {
    cost: u32,
    pool: Pool,
    /// For proofs, so that memory holds no password and no hash that another process could use.
    key: Key,
    attempts: Mutex<Attempts>,
    /// A hash that no password has.
    nobody: String,
}

impl Passwords {
    /// New hashes are as much work as `cost` says, from 4 to 31. Any other value means 10.
    pub(crate) fn new(cost: u32) -> Self {
        let processors = available_parallelism().map_or(1, usize::from);
        Self::with_pool(cost, Pool::new(processors, WAITING_MAX))
    }

    fn with_pool(cost: u32, pool: Pool) -> Self {
        let cost = if COSTS.contains(&cost) { cost } else { DEFAULT_COST };
        Self {
            cost,
            pool,
            key: Key::generate(HMAC_SHA256, &SystemRandom::new())
                .expect("the library ends the process if there are no random bytes"),
            attempts: Mutex::default(),
            // Salt and hash are zeros.
            nobody: format!("$2a${cost:02}${}", ".".repeat(53)),
        }
    }

    /// The hash of a new password, as the store keeps it.
    ///
    /// # Errors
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

    /// Whether this is the password that the user's hash was made of. Only the first 72 bytes
    /// count. No password belongs to a hash that is empty or broken.
    ///
    /// # Errors
    /// [`Busy`].
    pub(crate) async fn check(
        &self,
        connection: u64,
        user: &str,
        password: &[u8],
        hash: &str,
    ) -> Result<bool, Busy> {
        let password = &password[..password.len().min(PASSWORD_BYTES_MAX)];
        let proof = self.proof([user.as_bytes(), hash.as_bytes(), password]);
        let Some(attempt) = Attempts::join(&self.attempts, proof, Instant::now()) else {
            return Ok(true);
        };
        let check = async {
            let is_right = self.compare(self.requester(connection, user), password, hash).await?;
            if is_right {
                self.attempts.lock().remember(proof, Instant::now());
            }
            Ok(is_right)
        };
        attempt.outcome(check).await
    }

    /// Takes as long as the check of a wrong password, for a user who does not exist. So the time
    /// of an answer does not tell whether there is such a user.
    ///
    /// # Errors
    /// [`Busy`], as for others.
    pub(crate) async fn check_nobody(
        &self,
        connection: u64,
        user: &str,
        password: &[u8],
    ) -> Result<(), Busy> {
        self.check(connection, user, password, &self.nobody).await.map(|_| ())
    }

    /// Compares a password with a hash, on the pool.
    async fn compare(
        &self,
        requester: Requester,
        password: &[u8],
        hash: &str,
    ) -> Result<bool, Busy> {
        let is_whole = hash.parse::<HashParts>().is_ok();
        let hash = if is_whole { hash } else { &self.nobody }.to_owned();
        let password = Zeroizing::new(password.to_vec());
        self.pool.run(requester, move || bcrypt::verify(&*password, &hash).unwrap_or(false)).await
    }

    fn requester(&self, connection: u64, user: &str) -> Requester {
        let name = self.proof([user.as_bytes(), b"", b""]);
        Requester { connection, name: u64::from_le_bytes(name.as_chunks().0[0]) }
    }

    /// What stands for these values in memory.
    fn proof(&self, values: [&[u8]; 3]) -> Proof {
        let mut proof = Context::with_key(&self.key);
        for value in values {
            proof.update(&value.len().to_le_bytes());
            proof.update(value);
        }
        proof.sign().as_ref().try_into().expect("SHA-256 has 32 bytes")
    }
}

impl fmt::Debug for Passwords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Passwords").field("cost", &self.cost).finish_non_exhaustive()
    }
}
