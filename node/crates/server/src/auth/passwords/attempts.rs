//! Deduplicates concurrent password checks, and caches the successful ones.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::Busy;

/// The capacity and the TTL of the cache of correct passwords.
const CACHED_PASSWORDS_MAX: usize = 1_024;
const CACHE_TTL: Duration = Duration::from_secs(600);

/// A keyed hash of a user name, a password and the stored hash. Changing the password changes the
/// stored hash, which invalidates the cache entry.
pub(super) type Fingerprint = [u8; 32];

#[derive(Default)]
pub(super) struct Attempts {
    /// Correct passwords, with the time of their check. Wrong passwords are never cached.
    verified: HashMap<Fingerprint, Instant>,
    in_flight: HashMap<Fingerprint, Check>,
}

/// A check that all callers with the same fingerprint share.
#[derive(Default)]
struct Check {
    callers: usize,
    outcome: Arc<OnceCell<bool>>,
}

impl Attempts {
    /// Joins or starts a check. Returns `None` if the password is cached as correct.
    pub(super) fn join(
        this: &Mutex<Self>,
        fingerprint: Fingerprint,
        now: Instant,
    ) -> Option<Attempt<'_>> {
        let mut attempts = this.lock();
        let checked = attempts.verified.get(&fingerprint);
        if checked.is_some_and(|checked| now.duration_since(*checked) < CACHE_TTL) {
            return None;
        }
        let check = attempts.in_flight.entry(fingerprint).or_default();
        check.callers += 1;
        let outcome = Arc::clone(&check.outcome);
        Some(Attempt { attempts: this, fingerprint, outcome })
    }

    /// Caches a correct password. A full cache evicts its oldest entry.
    pub(super) fn insert(&mut self, fingerprint: Fingerprint, now: Instant) {
        self.verified.retain(|_, checked| now.duration_since(*checked) < CACHE_TTL);
        if self.verified.len() >= CACHED_PASSWORDS_MAX {
            let oldest = self.verified.iter().min_by_key(|(_, checked)| **checked);
            let oldest = *oldest.expect("a full cache has an oldest entry").0;
            self.verified.remove(&oldest);
        }
        self.verified.insert(fingerprint, now);
    }
}

/// One caller's handle to a shared check.
pub(super) struct Attempt<'a> {
    attempts: &'a Mutex<Attempts>,
    fingerprint: Fingerprint,
    outcome: Arc<OnceCell<bool>>,
}

impl Attempt<'_> {
    /// Waits for the result. Only one caller runs its `check`. If that caller is canceled or fails,
    /// the next one runs its own.
    pub(super) async fn outcome(
        &self,
        check: impl Future<Output = Result<bool, Busy>>,
    ) -> Result<bool, Busy> {
        self.outcome.get_or_try_init(|| check).await.copied()
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        let mut attempts = self.attempts.lock();
        let check = attempts.in_flight.get_mut(&self.fingerprint);
        let check = check.expect("a password check stays in `in_flight` while it has callers");
        check.callers -= 1;
        if check.callers == 0 {
            attempts.in_flight.remove(&self.fingerprint);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fingerprint(number: usize) -> Fingerprint {
        let mut fingerprint = [0; 32];
        fingerprint[..8].copy_from_slice(&number.to_le_bytes());
        fingerprint
    }

    #[test]
    fn a_correct_password_is_cached_for_ten_minutes() {
        let (attempts, start) = (Mutex::new(Attempts::default()), Instant::now());
        attempts.lock().insert(fingerprint(1), start);
        let is_known =
            |number, time| Attempts::join(&attempts, fingerprint(number), time).is_none();
        assert!(is_known(1, start + Duration::from_secs(599)));
        assert!(!is_known(1, start + Duration::from_secs(600)));
        assert!(!is_known(2, start));
        assert!(attempts.lock().in_flight.is_empty(), "no check is in flight");
    }

    #[test]
    fn a_full_cache_evicts_the_oldest_password() {
        let (attempts, start) = (Mutex::new(Attempts::default()), Instant::now());
        for number in 0..=CACHED_PASSWORDS_MAX {
            let time = start + Duration::from_millis(number as u64);
            attempts.lock().insert(fingerprint(number), time);
        }
        let verified = &attempts.lock().verified;
        assert_eq!(verified.len(), CACHED_PASSWORDS_MAX);
        assert!(!verified.contains_key(&fingerprint(0)) && verified.contains_key(&fingerprint(1)));
    }
}
