//! A request timeout that reuses tokio timers from a thread-local pool.
//!
//! Almost every call completes long before its timeout. Registering a new timer for it still takes
//! a lock and, if it is the earliest timer, two system calls to wake tokio's timer driver. So the
//! timer of a completed call stays registered in the pool, and the next call only moves its
//! deadline forward. If a timer fires while it is in the pool, it merely wakes the task that last
//! used it.

use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::runtime::{Handle, Id};
use tokio::time::{Instant, Sleep, sleep_until};

/// The maximum number of pooled timers per thread.
const POOL_TIMERS_MAX: usize = 1024;

thread_local! {
    static POOL: RefCell<Vec<(Id, Pin<Box<Sleep>>)>> = const { RefCell::new(Vec::new()) };
}

/// Awaits `future` for at most `duration`. Returns `None` on timeout.
pub(super) async fn timeout<T>(duration: Duration, future: impl Future<Output = T>) -> Option<T> {
    let deadline = Instant::now() + duration;
    let (mut future, mut timer) = (pin!(future), None);
    poll_fn(|cx| match future.as_mut().poll(cx) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending => {
            timer.get_or_insert_with(|| PooledTimer::set(deadline)).poll(cx).map(|()| None)
        }
    })
    .await
}

/// A timer that returns to the pool when it is dropped.
struct PooledTimer {
    runtime: Id,
    /// `None` once it has been returned to the pool.
    sleep: Option<Pin<Box<Sleep>>>,
}

impl PooledTimer {
    fn set(deadline: Instant) -> Self {
        let runtime = Handle::current().id();
        // A timer is tied to its runtime, and this thread may have run a different one before.
        let pooled = POOL.with_borrow_mut(|pooled| {
            pooled.pop_if(|(owner, _)| *owner == runtime).or_else(|| {
                pooled.clear();
                None
            })
        });
        let sleep = match pooled {
            Some((_, mut sleep)) => {
                sleep.as_mut().reset(deadline);
                sleep
            }
            None => Box::pin(sleep_until(deadline)),
        };
        Self { runtime, sleep: Some(sleep) }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.sleep.as_mut().map_or(Poll::Pending, |sleep| sleep.as_mut().poll(cx))
    }
}

impl Drop for PooledTimer {
    fn drop(&mut self) {
        let Some(sleep) = self.sleep.take() else { return };
        // The pool may already be destroyed if the thread is exiting.
        let _ = POOL.try_with(|pooled| {
            if let Ok(mut pooled) = pooled.try_borrow_mut()
                && pooled.len() < POOL_TIMERS_MAX
            {
                pooled.push((self.runtime, sleep));
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    const LONG: Duration = Duration::from_secs(7);

    fn pooled() -> usize {
        POOL.with_borrow(Vec::len)
    }

    #[tokio::test(start_paused = true)]
    async fn reused_timers_fire_at_the_new_deadline() {
        let start = Instant::now();
        for round in 1..4 {
            assert_eq!(timeout(LONG, pending::<()>()).await, None);
            assert_eq!(start.elapsed().as_secs(), 7 * round);
            assert_eq!(pooled(), 1, "the timer is reused");
        }
        // A reused timer honours both an earlier and a later deadline.
        let soon = async { tokio::time::sleep(Duration::from_secs(1)).await };
        assert_eq!(timeout(LONG, soon).await, Some(()));
        assert_eq!(timeout(Duration::from_secs(2), pending::<()>()).await, None);
        assert_eq!(timeout(2 * LONG, pending::<()>()).await, None);
        assert_eq!(start.elapsed().as_secs(), 21 + 1 + 2 + 14);
    }

    #[test]
    fn timers_do_not_outlive_their_runtime() {
        for _ in 0..2 {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
            runtime.unwrap().block_on(async {
                assert_eq!(timeout(LONG, ready(7)).await, Some(7));
                assert_eq!(timeout(Duration::from_millis(1), pending::<()>()).await, None);
            });
            assert_eq!(pooled(), 1);
        }
    }
}
