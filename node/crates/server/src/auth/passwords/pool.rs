//! Runs bcrypt on a limited number of low-priority threads, with a fair queue for waiting callers.

use std::sync::Arc;
use std::thread::Builder;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::Busy;
use super::queue::{FairQueue, Requester};

/// How much higher the nice value of these threads is than that of the threads that serve clients.
/// When the CPUs are saturated, a check gets about 33% of the CPU time of such a thread.
const NICE_INCREMENT: i32 = 5;

/// Runs CPU-intensive work with bounded concurrency.
pub(super) struct Pool {
    state: Arc<Mutex<State>>,
    /// The number of jobs that have started.
    #[cfg(test)]
    pub(super) started: std::sync::atomic::AtomicUsize,
}

struct State {
    free_threads: usize,
    /// Empty unless `free_threads` is 0.
    queue: FairQueue<oneshot::Sender<Permit>>,
}

/// A permit to run one thread. Dropping it passes it to the next waiting caller.
struct Permit(Option<Arc<Mutex<State>>>);

impl Drop for Permit {
    fn drop(&mut self) {
        while let Some(shared) = self.0.take() {
            let mut state = shared.lock();
            let Some(next) = state.queue.pop() else {
                state.free_threads += 1;
                return;
            };
            drop(state);
            if let Err(mut unwanted) = next.send(Self(Some(shared))) {
                self.0 = unwanted.0.take();
            }
        }
    }
}

/// Removes a cancelled caller from the queue.
struct QueueGuard<'a>(&'a Mutex<State>, u64);

impl Drop for QueueGuard<'_> {
    fn drop(&mut self) {
        self.0.lock().queue.remove(self.1);
    }
}

impl Pool {
    /// Allows `running` concurrent jobs and `waiting` queued ones.
    pub(super) fn new(running: usize, waiting: usize) -> Self {
        let state = State { free_threads: running, queue: FairQueue::new(waiting) };
        Self {
            state: Arc::new(Mutex::new(state)),
            #[cfg(test)]
            started: Default::default(),
        }
    }

    async fn acquire(&self, requester: Requester) -> Result<Permit, Busy> {
        let (sender, permit) = oneshot::channel();
        let _queued = {
            let mut state = self.state.lock();
            if state.free_threads > 0 {
                state.free_threads -= 1;
                return Ok(Permit(Some(Arc::clone(&self.state))));
            }
            QueueGuard(&self.state, state.queue.push(requester, sender))
        };
        // A full queue rejects a caller by dropping its sender.
        permit.await.map_err(|_| Busy)
    }

    /// Waits for a permit, and runs `work` on a new thread: spawning one is cheap compared with
    /// bcrypt. A caller that is canceled while it waits leaves the queue.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        requester: Requester,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Busy> {
        let permit = self.acquire(requester).await?;
        #[cfg(test)]
        self.started.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let (sender, done) = oneshot::channel();
        let thread = Builder::new().name("revd-password".into()).spawn(move || {
            // Declared first, so that a panic releases the permit before the caller wakes up.
            let sender = sender;
            // The thread keeps the permit, because it continues when its caller has cancelled.
            let permit = permit;
            if revd_disk::internal::can_change_scheduling() {
                revd_net::system::lower_thread_priority(NICE_INCREMENT);
            }
            let result = work();
            drop(permit);
            // Sending fails if the caller was canceled.
            let _ = sender.send(result);
        });
        if let Err(error) = thread {
            let error = error.to_string();
            tracing::warn!(error, "cannot start a thread to check a password");
            return Err(Busy);
        }
        done.await.map_err(|_| Busy)
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::sync::mpsc;
    use std::task::{Context, Waker};

    use super::*;

    const CLIENT: Requester = Requester { connection: 1, name: 1 };

    /// Polls a call once, and asserts that it is still pending.
    fn assert_pending(call: &mut Pin<Box<impl Future>>) {
        let mut context = Context::from_waker(Waker::noop());
        assert!(call.as_mut().poll(&mut context).is_pending(), "the call completed too early");
    }

    #[tokio::test]
    async fn a_full_queue_rejects_until_a_waiter_cancels() {
        let pool = Pool::new(1, 1);
        let (release, held) = mpsc::channel();
        let mut running = Box::pin(pool.run(CLIENT, move || held.recv()));
        assert_pending(&mut running);
        let mut waiting = Box::pin(pool.run(CLIENT, || "waited"));
        assert_pending(&mut waiting);
        assert_eq!(pool.run(CLIENT, || "rejected").await, Err(Busy));

        drop(waiting);
        let mut next = Box::pin(pool.run(CLIENT, || "next"));
        assert_pending(&mut next);
        release.send("released").unwrap();
        assert_eq!(running.await, Ok(Ok("released")));
        assert_eq!(next.await, Ok("next"));
    }

    #[tokio::test]
    async fn running_work_keeps_its_permit_after_cancellation() {
        let pool = Pool::new(1, 0);
        let (release, held) = mpsc::channel::<()>();
        let mut running = Box::pin(pool.run(CLIENT, move || held.recv()));
        assert_pending(&mut running);
        drop(running);
        assert_eq!(pool.run(CLIENT, || ()).await, Err(Busy));
        drop(release);
        while pool.state.lock().free_threads == 0 {
            tokio::task::yield_now().await;
        }
        assert_eq!(pool.run(CLIENT, || "next").await, Ok("next"));
    }

    #[tokio::test]
    async fn work_that_panics_releases_its_permit() {
        let pool = Pool::new(1, 0);
        assert_eq!(pool.run(CLIENT, || panic!("as intended")).await, Err::<(), _>(Busy));
        assert_eq!(pool.run(CLIENT, || "next").await, Ok("next"));
    }

    #[cfg_attr(
        any(not(target_os = "linux"), revd_portable),
        ignore = "needs Linux: thread priorities"
    )]
    #[tokio::test]
    async fn work_has_a_lower_priority_than_its_caller() {
        use rustix::process::getpriority_process;
        const NICE_MAX: i32 = 19;
        let own = getpriority_process(None).unwrap();
        let its = Pool::new(1, 0).run(CLIENT, || getpriority_process(None).unwrap()).await;
        assert_eq!(its, Ok((own + NICE_INCREMENT).min(NICE_MAX)));
    }
}
