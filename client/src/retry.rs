//! Backoff, retries, and work that survives the cancellation of its caller.

use std::fmt;
use std::pin::Pin;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::error::Error;

/// The pause after the first failure. Each pause is twice as long as the one before.
const FIRST: Duration = Duration::from_millis(10);

/// The longest pause.
const LONGEST: Duration = Duration::from_secs(1);

/// Exponential backoff.
#[derive(Debug, Default)]
pub(crate) struct Backoff(Option<Duration>);

impl Backoff {
    /// For a caller whose first attempt needs no call of [`Backoff::next`].
    pub(crate) const fn after_failure() -> Self {
        Self(Some(FIRST))
    }

    /// The next pause; none before the first attempt.
    pub(crate) fn next(&mut self) -> impl Future<Output = ()> + Send + use<> {
        let pause = self.0;
        self.0 = Some(pause.map_or(FIRST, |pause| (2 * pause).min(LONGEST)));
        async move {
            if let Some(pause) = pause {
                tokio::time::sleep(pause).await;
            }
        }
    }

    /// An attempt has succeeded. The next failure is a first one.
    pub(crate) fn reset(&mut self) {
        self.0 = Some(FIRST);
    }
}

/// Work that goes on where it was when a future that waits for it is dropped.
pub(crate) struct Underway<T>(Option<Work<T>>);

/// Never locked: the mutex lets the owner be shared, whatever the work holds.
type Work<T> = Mutex<Pin<Box<dyn Future<Output = T> + Send>>>;

impl<T> Underway<T> {
    /// Waits for the end of the work, which begins now unless it is under way.
    pub(crate) async fn end<F>(&mut self, begin: impl FnOnce() -> F) -> T
    where
        F: Future<Output = T> + Send + 'static,
    {
        let work = self.0.get_or_insert_with(|| Mutex::new(Box::pin(begin())));
        let outcome = work.get_mut().await;
        self.0 = None;
        outcome
    }
}

impl<T> Default for Underway<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T> fmt::Debug for Underway<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Underway").field(&self.0.is_some()).finish()
    }
}

/// Repeats a call that does no harm when it is repeated, until it has an answer, but begins no
/// attempt after this time.
pub(crate) async fn until_answered<T, F>(
    limit: Duration,
    mut call: impl FnMut() -> F,
) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let (begun, mut backoff) = (Instant::now(), Backoff::default());
    loop {
        backoff.next().await;
        let outcome = call().await;
        let again = |error: &Error| error.is_transient() || error.is_overtaken();
        if !outcome.as_ref().is_err_and(again) || begun.elapsed() >= limit {
            return outcome;
        }
    }
}

#[cfg(test)]
mod tests {
    use tonic::Status;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn pauses_grow_up_to_a_second_until_an_attempt_succeeds() {
        let mut backoff = Backoff::default();
        let mut waited = async || {
            let begun = Instant::now();
            backoff.next().await;
            begun.elapsed().as_millis()
        };
        let first = [waited().await, waited().await, waited().await];
        assert_eq!(first, [0, 10, 20]);
        for _ in 0..10 {
            waited().await;
        }
        assert_eq!(waited().await, 1000);
        backoff.reset();
        let begun = Instant::now();
        backoff.next().await;
        assert_eq!(begun.elapsed(), FIRST);
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_is_repeated_until_its_time_is_over_or_somebody_refuses_it() {
        let call = async |status: Status| {
            let mut calls = 0;
            let limit = Duration::from_secs(10);
            let outcome = until_answered(limit, || {
                calls += 1;
                std::future::ready(Err::<(), _>(Error::of_call(String::new())(status.clone())))
            });
            outcome.await.unwrap_err();
            calls
        };
        assert_eq!(call(Status::permission_denied("no")).await, 1);
        let overtaken = "etcdserver: revision of auth store is old";
        assert_eq!(call(Status::invalid_argument(overtaken)).await, 17);
        assert_eq!(
            call(Status::unavailable("gone")).await,
            17,
            "seven in 1.27 s, then each second"
        );
    }
}
