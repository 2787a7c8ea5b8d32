//! Concurrent writer tasks that run until the test stops them.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::task::JoinHandle;

/// The stop flag and the put counter that the writers share with their test.
#[derive(Default)]
pub struct Work {
    has_ended: AtomicBool,
    done: AtomicUsize,
}

impl Work {
    pub fn is_running(&self) -> bool {
        !self.has_ended.load(Ordering::Relaxed)
    }

    /// Counts a put that was acknowledged.
    pub fn record_put(&self) {
        self.done.fetch_add(1, Ordering::Relaxed);
    }
}

/// Running writers. `T` is the result of each task.
pub struct Writers<T> {
    work: Arc<Work>,
    tasks: Vec<JoinHandle<T>>,
}

impl<T: Send + 'static> Writers<T> {
    /// Starts `count` writers. `write` receives each writer's index.
    pub fn start<F>(count: usize, write: impl Fn(usize, Arc<Work>) -> F) -> Self
    where
        F: Future<Output = T> + Send + 'static,
    {
        let work = Arc::<Work>::default();
        let tasks = (0..count).map(|n| tokio::spawn(write(n, Arc::clone(&work)))).collect();
        Self { work, tasks }
    }

    /// Waits until a total of `puts` puts have been acknowledged.
    pub async fn until(&self, puts: usize) {
        while self.work.done.load(Ordering::Relaxed) < puts {
            assert!(!self.tasks.iter().any(JoinHandle::is_finished), "a writer has failed");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits for `puts` more acknowledged puts.
    pub async fn until_more(&self, puts: usize) {
        self.until(self.work.done.load(Ordering::Relaxed) + puts).await;
    }

    pub async fn stop(self) -> Vec<T> {
        self.work.has_ended.store(true, Ordering::Relaxed);
        let mut written = Vec::new();
        for task in self.tasks {
            written.push(task.await.expect("no writer has failed"));
        }
        written
    }
}
