//! Where passwords are hashed: a few threads at a time, and a queue before them.

use std::sync::Arc;
use std::thread::Builder;

use parking_lot::Mutex;
use rustix::process::{getpriority_process, setpriority_process};
use tokio::sync::oneshot;

use super::Busy;
use super::queue::{FairQueue, Requester};

/// How far the priority is below that of the threads that serve clients, in steps of niceness. If
/// the processors are busy, a check gets about a third of what one such thread gets.
const NICENESS: i32 = 5;

/// The lowest priority that there is.
const NICEST: i32 = 19;

/// Runs work that keeps a processor busy for long.
pub(super) struct Pool {
    state: Arc<Mutex<State>>,
    /// How much work has begun.
    #[cfg(test)]
    pub(super) begun: std::sync::atomic::AtomicUsize,
}

struct State {
    free_threads: usize,
    /// Empty unless `free_threads` is 0.
    queue: FairQueue<oneshot::Sender<Permit>>,
}

/// The right to run one thread. Dropping it passes it on to the next waiting caller.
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
struct Queued<'a>(&'a Mutex<State>, u64);

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.0.lock().queue.remove(self.1);
    }
}

impl Pool {
    /// At most `running` at a time, with `waiting` before them.
    pub(super) fn new(running: usize, waiting: usize) -> Self {
        let state = State { free_threads: running, queue: FairQueue::new(waiting) };
        Self {
            state: Arc::new(Mutex::new(state)),
            #[cfg(test)]
            begun: Default::default(),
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
            Queued(&self.state, state.queue.push(requester, sender))
        };
        // A full queue rejects a caller by dropping its sender.
        permit.await.map_err(|_| Busy)
    }

    /// Runs `work` when its turn has come, on a thread of its own: starting one costs nothing
    /// beside a hash. A caller who gives up before leaves the queue.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        requester: Requester,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Busy> {
        let permit = self.acquire(requester).await?;
        #[cfg(test)]
        self.begun.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let (sender, done) = oneshot::channel();
        let thread = Builder::new().name("revd-password".into()).spawn(move || {
            // Declared first, so that a panic releases the permit before the caller is told.
            let sender = sender;
            // The thread keeps the permit, because it continues when its caller has cancelled.
            let permit = permit;
            give_way();
            let result = work();
            drop(permit);
            // Sending fails if the caller has given up.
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

/// Lowers the priority of the calling thread, which Linux means by "this process" here.
fn give_way() {
    // Errors do not matter: the work is done at any priority.
    if let Ok(priority) = getpriority_process(None) {
        let _ = setpriority_process(None, (priority + NICENESS).min(NICEST));
    }
}

#[cfg(test)]
mod tests {
    use std::pin::Pin;
    use std::sync::mpsc;
    use std::task::{Context, Waker};

    use super::*;

    const CLIENT: Requester = Requester { connection: 1, name: 1 };

    /// Lets a call run as far as it comes. It must not end.
    fn begin(call: &mut Pin<Box<impl Future>>) {
        let mut context = Context::from_waker(Waker::noop());
        assert!(call.as_mut().poll(&mut context).is_pending(), "the call has ended");
    }

    #[tokio::test]
    async fn a_full_queue_refuses_until_somebody_has_left() {
        let pool = Pool::new(1, 1);
        let (release, held) = mpsc::channel();
        let mut running = Box::pin(pool.run(CLIENT, move || held.recv()));
        begin(&mut running);
        let mut waiting = Box::pin(pool.run(CLIENT, || "waited"));
        begin(&mut waiting);
        assert_eq!(pool.run(CLIENT, || "refused").await, Err(Busy));

        drop(waiting);
        let mut next = Box::pin(pool.run(CLIENT, || "next"));
        begin(&mut next);
        release.send("released").unwrap();
        assert_eq!(running.await, Ok(Ok("released")));
        assert_eq!(next.await, Ok("next"));
    }

    #[tokio::test]
    async fn work_keeps_its_turn_when_its_caller_has_left() {
        let pool = Pool::new(1, 0);
        let (release, held) = mpsc::channel::<()>();
        let mut running = Box::pin(pool.run(CLIENT, move || held.recv()));
        begin(&mut running);
        drop(running);
        assert_eq!(pool.run(CLIENT, || ()).await, Err(Busy));
        drop(release);
        while pool.state.lock().free_threads == 0 {
            tokio::task::yield_now().await;
        }
        assert_eq!(pool.run(CLIENT, || "next").await, Ok("next"));
    }

    #[tokio::test]
    async fn work_that_panics_frees_its_place() {
        let pool = Pool::new(1, 0);
        assert_eq!(pool.run(CLIENT, || panic!("as intended")).await, Err::<(), _>(Busy));
        assert_eq!(pool.run(CLIENT, || "next").await, Ok("next"));
    }

    #[tokio::test]
    async fn work_has_a_lower_priority_than_its_caller() {
        let own = getpriority_process(None).unwrap();
        let its = Pool::new(1, 0).run(CLIENT, || getpriority_process(None).unwrap()).await;
        assert_eq!(its, Ok((own + NICENESS).min(NICEST)));
    }
}
