//! The I/O threads that serve client connections.
//!
//! Each thread has its own single-threaded runtime, and a connection never changes threads, so its
//! socket, task and timers are all woken on the thread that runs it. A work-stealing runtime would
//! wake a second thread for every call, only to find no work, which makes a single client's puts
//! about 10% slower. Load is balanced only when a connection is accepted: a new connection goes to
//! the thread with the fewest connections.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use revd_net::task::boxed;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::wake_queue::WakeQueue;
use crate::limits::turn;

/// A fixed pool of I/O threads. Dropping it stops them and closes their connections.
#[derive(Debug)]
pub(crate) struct Workers {
    workers: Vec<Worker>,
}

/// A thread with its own runtime. Dropping it stops both.
#[derive(Debug)]
pub(crate) struct Worker {
    runtime: Handle,
    /// The number of connections that the thread is serving.
    load: Arc<AtomicUsize>,
    end: Option<oneshot::Sender<()>>,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl Workers {
    /// Starts `count` threads.
    ///
    /// # Errors
    /// The system cannot create a thread, or a file descriptor for its runtime.
    pub(crate) fn start(count: usize) -> std::io::Result<Workers> {
        let workers = (0..count).map(|_| Worker::start("revd-io")).collect::<Result<_, _>>()?;
        Ok(Workers { workers })
    }

    /// A pool of one thread.
    #[cfg(feature = "console")]
    pub(crate) fn of(worker: Worker) -> Workers {
        Workers { workers: vec![worker] }
    }

    /// Runs a connection on the thread with the fewest connections.
    pub(crate) fn spawn(&self, connection: impl Future<Output = ()> + Send + 'static) {
        let worker = self.workers.iter().min_by_key(|worker| worker.load.load(Relaxed));
        let worker = worker.expect("there is at least one worker");
        let load = Arc::clone(&worker.load);
        load.fetch_add(1, Relaxed);
        worker.runtime.spawn(boxed(async move {
            connection.await;
            load.fetch_sub(1, Relaxed);
        }));
    }
}

impl Worker {
    /// Starts the thread.
    ///
    /// # Errors
    /// As [`Workers::start`].
    pub(crate) fn start(name: &str) -> std::io::Result<Worker> {
        let wake_queue = Arc::new(WakeQueue::default());
        let (before, after) = (Arc::clone(&wake_queue), Arc::clone(&wake_queue));
        let runtime = Builder::new_current_thread()
            .enable_all()
            .on_thread_park(move || before.before_sleep())
            .on_thread_unpark(move || {
                after.after_sleep();
                turn::restart_slice();
            })
            .build()?;
        let handle = runtime.handle().clone();
        let (end, ended) = oneshot::channel();
        let thread = std::thread::Builder::new().name(name.into()).spawn(move || {
            wake_queue.own();
            runtime.spawn(boxed(turn::serve_queue(move || wake_queue.drain())));
            // An error means that the sender was dropped, which is the signal to stop.
            let _ = runtime.block_on(ended);
            // Do not wait for blocking reads that are still running: their results are not needed.
            runtime.shutdown_background();
        })?;
        let load = Arc::default();
        Ok(Worker { runtime: handle, load, end: Some(end), thread: Some(thread) })
    }

    /// Runs a task on the thread. The result can be awaited on any runtime.
    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.runtime.spawn(task)
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        drop(self.end.take());
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("an I/O thread panicked");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    #[test]
    fn a_connection_goes_to_the_thread_with_the_fewest_and_stays() {
        let workers = Workers::start(2).unwrap();
        let (sender, receiver) = mpsc::channel();
        let mut held = Vec::new();
        for _ in 0..4 {
            let (release, released) = oneshot::channel::<()>();
            held.push(release);
            let sender = sender.clone();
            workers.spawn(async move {
                let before = std::thread::current().id();
                sender.send(before).unwrap();
                let _ = released.await;
                assert_eq!(std::thread::current().id(), before);
            });
        }
        let mut threads: Vec<_> = receiver.iter().take(4).collect();
        threads.sort_by_key(|id| format!("{id:?}"));
        assert_eq!(threads[0], threads[1]);
        assert_ne!(threads[1], threads[2]);
        assert_eq!(threads[2], threads[3]);
        drop(held);
        drop(workers);
    }
}
