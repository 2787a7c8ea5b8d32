//! Per-stream wakers, which tell an HTTP/2 connection which of its streams to poll.
//!
//! All streams of a connection share one task. Each stream has a waker that adds its stream ID to a
//! ready list and wakes that task. Wakeups are coalesced until the task drains the list.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::task::{Wake, Waker};

use parking_lot::Mutex;

use crate::transport::wake_queue::WakeQueue;

/// The maximum number of wakers that are kept for reuse.
const SPARE_WAKERS_MAX: usize = 64;

/// The stream wakers of one connection.
#[derive(Debug)]
pub(super) struct StreamWakers {
    shared: Arc<Shared>,
    spare: Vec<Arc<StreamWaker>>,
}

/// The state that all wakers of a connection share.
#[derive(Debug)]
struct Shared {
    ready: Mutex<ReadyList>,
    /// The wake queue of the connection's thread, if that thread has one.
    wake_queue: Option<Arc<WakeQueue>>,
}

#[derive(Debug, Default)]
struct ReadyList {
    calls: Vec<u32>,
    /// The connection's task, while it is waiting.
    task: Option<Waker>,
}

/// The waker of one stream. After it is reused, a stale clone can cause a harmless spurious wakeup.
#[derive(Debug)]
pub(super) struct StreamWaker {
    call: AtomicU32,
    is_queued: AtomicBool,
    shared: Arc<Shared>,
}

impl StreamWakers {
    pub(super) fn new() -> Self {
        let (ready, wake_queue) = (Mutex::default(), WakeQueue::of_this_thread());
        Self { shared: Arc::new(Shared { ready, wake_queue }), spare: Vec::new() }
    }

    pub(super) fn of(&mut self, call: u32) -> Arc<StreamWaker> {
        let Some(waker) = self.spare.pop() else {
            let shared = Arc::clone(&self.shared);
            return Arc::new(StreamWaker { call: call.into(), is_queued: false.into(), shared });
        };
        waker.call.store(call, Ordering::Relaxed);
        waker.is_queued.store(false, Ordering::Relaxed);
        waker
    }

    /// Keeps the waker of a finished call for reuse.
    pub(super) fn recycle(&mut self, waker: Arc<StreamWaker>) {
        if self.spare.len() < SPARE_WAKERS_MAX {
            self.spare.push(waker);
        }
    }

    /// Records that a call is waiting for its response. See [`WakeQueue::expect`].
    pub(super) fn expect(&self) {
        self.shared.wake_queue.iter().for_each(|wake_queue| wake_queue.expect());
    }

    /// Records that a call has stopped waiting.
    pub(super) fn complete(&self) {
        self.shared.wake_queue.iter().for_each(|wake_queue| wake_queue.complete());
    }

    /// Appends the IDs of all woken streams to `calls`.
    pub(super) fn collect(&self, calls: &mut Vec<u32>) {
        if let Some(wake_queue) = &self.shared.wake_queue {
            wake_queue.drain();
        }
        let mut ready = self.shared.ready.lock();
        ready.task = None;
        calls.append(&mut ready.calls);
    }

    /// Registers `task` for the next wakeup. Returns false if a stream is already ready.
    pub(super) fn wait(&self, task: &Waker) -> bool {
        let mut ready = self.shared.ready.lock();
        let may_wait = ready.calls.is_empty();
        if may_wait {
            ready.task = Some(task.clone());
        }
        may_wait
    }
}

impl StreamWaker {
    /// Re-arms the waker and returns it. Call this just before polling the stream.
    pub(super) fn arm(self: &Arc<Self>) -> Waker {
        self.is_queued.store(false, Ordering::Release);
        Arc::clone(self).into()
    }
}

impl Wake for StreamWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.is_queued.swap(true, Ordering::AcqRel) {
            return;
        }
        let mut ready = self.shared.ready.lock();
        ready.calls.push(self.call.load(Ordering::Relaxed));
        let task = ready.task.take();
        drop(ready);
        match (task, &self.shared.wake_queue) {
            (Some(task), Some(wake_queue)) => wake_queue.wake(task),
            (Some(task), None) => task.wake(),
            (None, _) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_waker::Woken;

    #[test]
    fn wakeups_are_coalesced() {
        let (mut wakers, woken) = (StreamWakers::new(), Woken::default());
        let (task, mut calls) = (woken.waker(), Vec::new());
        let [first, second] = [1, 3].map(|call| wakers.of(call));
        assert!(wakers.wait(&task));
        let waker = first.arm();
        waker.wake_by_ref();
        waker.wake();
        second.arm().wake();
        assert!(!wakers.wait(&task), "a stream is ready");
        wakers.collect(&mut calls);
        assert_eq!((woken.times(), &calls[..]), (1, &[1, 3][..]));
        wakers.recycle(first);
        calls.clear();
        wakers.of(5).arm().wake();
        wakers.collect(&mut calls);
        assert_eq!(calls, [5]);
    }
}
