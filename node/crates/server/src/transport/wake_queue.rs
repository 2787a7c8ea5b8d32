//! Batches the wakeups that other threads send to an I/O thread.
//!
//! Unparking a thread costs a system call in both the waking and the woken thread. An I/O thread
//! that is woken for every response also writes each response to its socket separately. So once the
//! thread has parked, only the first wakeup unparks it. Wakeups that arrive from then until it
//! parks again are queued, and the thread drains the queue before it polls a connection and before
//! it parks.
//!
//! If more than 16 of its calls are waiting for responses, a thread that runs out of work waits up
//! to 500 µs for a response before it polls its sockets again. Requests accumulate in the sockets
//! meanwhile, so the thread reads and writes in larger batches.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::task::Waker;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

/// An idle thread waits for a response if more than this many are expected.
const BATCHING_THRESHOLD_CALLS: usize = 16;

/// The maximum duration of that wait.
const BATCHING_TIMEOUT: Duration = Duration::from_micros(500);

thread_local! {
    static CURRENT: RefCell<Option<Arc<WakeQueue>>> = const { RefCell::new(None) };
}

/// The queued wakeups for the tasks of one thread.
#[derive(Debug, Default)]
pub(crate) struct WakeQueue {
    state: Mutex<State>,
    task_queued: Condvar,
    has_tasks: AtomicBool,
    /// The approximate number of calls that are waiting for a response.
    expected: AtomicUsize,
}

#[derive(Debug, Default)]
struct State {
    tasks: Vec<Waker>,
    thread: Thread,
}

/// The state of the I/O thread.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Thread {
    #[default]
    Running,
    /// It is waiting only for responses, not for sockets.
    Batching,
    /// It is parked in the runtime, waiting for sockets.
    Parked,
}

impl WakeQueue {
    /// The queue of the current thread, or `None` if it is not an I/O thread.
    pub(crate) fn of_this_thread() -> Option<Arc<Self>> {
        CURRENT.with_borrow(Clone::clone)
    }

    /// Makes this the queue of the current thread, which must then drain it.
    pub(super) fn own(self: &Arc<Self>) {
        CURRENT.set(Some(Arc::clone(self)));
    }

    fn is_own(&self) -> bool {
        CURRENT.with_borrow(|own| own.as_ref().is_some_and(|own| std::ptr::eq(&**own, self)))
    }

    /// Wakes a task of the queue's thread. Any thread may call this.
    pub(crate) fn wake(&self, task: Waker) {
        if self.is_own() {
            return task.wake();
        }
        let mut state = self.state.lock();
        let thread = std::mem::take(&mut state.thread);
        if thread == Thread::Parked {
            drop(state);
            return task.wake();
        }
        state.tasks.push(task);
        self.has_tasks.store(true, Relaxed);
        drop(state);
        if thread == Thread::Batching {
            self.task_queued.notify_one();
        }
    }

    /// Records that a call is waiting for its response.
    pub(crate) fn expect(&self) {
        self.expected.fetch_add(1, Relaxed);
    }

    /// Records that a call has stopped waiting.
    pub(crate) fn complete(&self) {
        let one_less = |expected: usize| expected.checked_sub(1);
        // The count is already 0 if a batching timeout has reset it.
        let _ = self.expected.fetch_update(Relaxed, Relaxed, one_less);
    }

    /// Wakes all queued tasks. Only the queue's own thread calls this.
    pub(crate) fn drain(&self) {
        if self.has_tasks.load(Relaxed) {
            let tasks = self.take(&mut self.state.lock());
            tasks.into_iter().for_each(Waker::wake);
        }
    }

    fn take(&self, state: &mut State) -> Vec<Waker> {
        self.has_tasks.store(false, Relaxed);
        std::mem::take(&mut state.tasks)
    }

    /// The runtime's park hook. The thread parks afterwards, unless this wakes one of its tasks.
    pub(super) fn before_sleep(&self) {
        let mut state = self.state.lock();
        if state.tasks.is_empty() && self.expected.load(Relaxed) > BATCHING_THRESHOLD_CALLS {
            state.thread = Thread::Batching;
            let end = Instant::now() + BATCHING_TIMEOUT;
            while state.tasks.is_empty()
                && !self.task_queued.wait_until(&mut state, end).timed_out()
            {}
            if state.tasks.is_empty() {
                // Some calls, such as `Lock`, wait for a long time. Do not delay later calls for
                // them.
                self.expected.store(0, Relaxed);
            }
        }
        state.thread = if state.tasks.is_empty() { Thread::Parked } else { Thread::Running };
        let tasks = self.take(&mut state);
        drop(state);
        tasks.into_iter().for_each(Waker::wake);
    }

    /// The runtime's unpark hook.
    pub(super) fn after_sleep(&self) {
        self.state.lock().thread = Thread::Running;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_waker::Woken;

    #[test]
    fn only_the_first_wakeup_unparks_the_thread() {
        let (wake_queue, woken) = (WakeQueue::default(), Woken::default());
        let wake = || wake_queue.wake(woken.waker());
        wake();
        assert_eq!(woken.times(), 0, "a running thread drains the queue later");
        wake_queue.before_sleep();
        assert_eq!(woken.times(), 1);
        wake_queue.before_sleep();
        (0..3).for_each(|_| wake());
        assert_eq!(woken.times(), 2);
        wake_queue.after_sleep();
        wake_queue.drain();
        assert_eq!(woken.times(), 4);
    }

    #[test]
    fn batching_stops_after_it_times_out() {
        let (wake_queue, woken) = (Arc::new(WakeQueue::default()), Woken::default());
        (0..=BATCHING_THRESHOLD_CALLS).for_each(|_| wake_queue.expect());
        let (other, waker) = (Arc::clone(&wake_queue), woken.waker());
        let responder = std::thread::spawn(move || other.wake(waker));
        while woken.times() == 0 {
            wake_queue.before_sleep();
        }
        responder.join().unwrap();
        wake_queue.complete();
        wake_queue.before_sleep();
        (0..=BATCHING_THRESHOLD_CALLS).for_each(|_| wake_queue.expect());
        wake_queue.before_sleep();
        assert_eq!(wake_queue.expected.load(Relaxed), 0);
        wake_queue.complete();
        assert_eq!(wake_queue.expected.load(Relaxed), 0);
    }
}
