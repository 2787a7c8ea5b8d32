//! Retries with exponential backoff, and [`InFlight`], which stores a future so that the next
//! caller can resume it if the current caller is cancelled.

use std::fmt;
use std::pin::Pin;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::error::Error;

/// The delay after the first failure. Each further delay is twice the previous one.
const BACKOFF_MIN: Duration = Duration::from_millis(10);

const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Exponential backoff.
#[derive(Debug, Default)]
pub(crate) struct Backoff(Option<Duration>);

impl Backoff {
    /// A backoff whose first [`Backoff::next`] already sleeps, for callers that call it only after
    /// a failure.
    pub(crate) const fn after_failure() -> Self {
        Self(Some(BACKOFF_MIN))
    }

    /// Sleeps for the next delay, which is zero before the first attempt.
    pub(crate) fn next(&mut self) -> impl Future<Output = ()> + Send + use<> {
        let delay = self.0;
        self.0 = Some(delay.map_or(BACKOFF_MIN, |delay| (2 * delay).min(BACKOFF_MAX)));
        async move {
            if let Some(delay) = delay {
                tokio::time::sleep(delay).await;
            }
        }
    }

    /// Returns to the minimum delay after a success.
    pub(crate) fn reset(&mut self) {
        self.0 = Some(BACKOFF_MIN);
    }
}

/// Holds a future across cancellations: if the caller is dropped, the next caller resumes it.
pub(crate) struct InFlight<T>(Option<BoxedFuture<T>>);

/// The mutex is never locked. It makes the owner `Sync` although the future is not.
type BoxedFuture<T> = Mutex<Pin<Box<dyn Future<Output = T> + Send>>>;

impl<T> InFlight<T> {
    /// Awaits the future in flight, after creating it with `start` if there is none.
    pub(crate) async fn run<F>(&mut self, start: impl FnOnce() -> F) -> T
    where
        F: Future<Output = T> + Send + 'static,
    {
        let future = self.0.get_or_insert_with(|| Mutex::new(Box::pin(start())));
        let outcome = future.get_mut().await;
        self.0 = None;
        outcome
    }
}

impl<T> Default for InFlight<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T> fmt::Debug for InFlight<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("InFlight").field(&self.0.is_some()).finish()
    }
}

/// Retries an idempotent call with backoff while it fails with a transient error or an outdated
/// auth revision. The first failure after `limit` is returned.
pub(crate) async fn retry_transient<T, F>(
    limit: Duration,
    mut call: impl FnMut() -> F,
) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let (started, mut backoff) = (Instant::now(), Backoff::default());
    loop {
        backoff.next().await;
        let outcome = call().await;
        let is_retryable = |error: &Error| error.is_transient() || error.is_auth_revision_old();
        if !outcome.as_ref().is_err_and(is_retryable) || started.elapsed() >= limit {
            return outcome;
        }
    }
}

#[cfg(test)]
mod tests {
    use tonic::Status;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn delays_double_up_to_1_s_and_restart_after_a_reset() {
        let mut backoff = Backoff::default();
        let mut waited = async || {
            let started = Instant::now();
            backoff.next().await;
            started.elapsed().as_millis()
        };
        let first = [waited().await, waited().await, waited().await];
        assert_eq!(first, [0, 10, 20]);
        for _ in 0..10 {
            waited().await;
        }
        assert_eq!(waited().await, 1000);
        backoff.reset();
        let started = Instant::now();
        backoff.next().await;
        assert_eq!(started.elapsed(), BACKOFF_MIN);
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_is_retried_until_the_time_limit_or_a_permanent_error() {
        let call = async |status: Status| {
            let mut calls = 0;
            let limit = Duration::from_secs(10);
            let outcome = retry_transient(limit, || {
                calls += 1;
                std::future::ready(Err::<(), _>(Error::of_call(String::new())(status.clone())))
            });
            outcome.await.unwrap_err();
            calls
        };
        assert_eq!(call(Status::permission_denied("no")).await, 1);
        let auth_revision_old = "etcdserver: revision of auth store is old";
        assert_eq!(call(Status::invalid_argument(auth_revision_old)).await, 17);
        assert_eq!(
            call(Status::unavailable("gone")).await,
            17,
            "7 retries in 1.27 s, then one each second"
        );
    }
}
