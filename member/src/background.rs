//! Blocking work on snapshots, at a low priority. A member reads and writes snapshots while it
//! serves clients, and must not take the processors from them.

use std::thread::JoinHandle;

use rustix::process::{getpriority_process, setpriority_process};
use tokio::sync::oneshot;

/// How far the priority is below that of the threads that serve clients, in steps of niceness. If
/// the processors are busy, the work gets about a tenth of what one such thread gets.
const NICENESS: i32 = 10;

/// The lowest priority that there is.
const NICEST: i32 = 19;

/// Why the work is not done.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotDone {
    /// The system refused to start a thread.
    #[error("cannot start a thread: {0}")]
    NoThread(#[from] std::io::Error),
    /// The work has panicked. The panic was printed.
    #[error("the thread has panicked")]
    Panicked,
}

/// Runs work on a thread of its own, at a low priority.
///
/// A new thread each time costs nothing beside the megabytes that each piece of work moves. And a
/// thread whose priority was lowered cannot raise it again.
pub(crate) async fn run<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, NotDone> {
    let (_thread, done) = spawn(work)?;
    done.await.map_err(|_| NotDone::Panicked)
}

/// As [`run`], for work that changes files. Dropping the future blocks until the work has ended, so
/// that it cannot disturb the next member in the same directory.
pub(crate) async fn run_to_completion<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, NotDone> {
    let (thread, done) = spawn(work)?;
    let mut thread = JoinOnDrop(Some(thread));
    let outcome = done.await;
    // The work is done. At its low priority, the thread may take a while to exit.
    thread.0 = None;
    outcome.map_err(|_| NotDone::Panicked)
}

fn spawn<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> std::io::Result<(JoinHandle<()>, oneshot::Receiver<T>)> {
    let (sender, done) = oneshot::channel();
    let thread = std::thread::Builder::new().name("revd-snapshot".into()).spawn(move || {
        give_way();
        // Sending fails if the caller has given up.
        let _ = sender.send(work());
    })?;
    Ok((thread, done))
}

struct JoinOnDrop(Option<JoinHandle<()>>);

impl Drop for JoinOnDrop {
    fn drop(&mut self) {
        // A panic was printed.
        drop(self.0.take().map(JoinHandle::join));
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
    use super::*;

    #[tokio::test]
    async fn work_is_done_at_a_lower_priority_than_this_thread_has() {
        let own = getpriority_process(None).unwrap();
        let its = run(|| getpriority_process(None).unwrap()).await.unwrap();
        assert_eq!(its, (own + NICENESS).min(NICEST));
        assert_eq!(getpriority_process(None).unwrap(), own);
    }

    #[tokio::test]
    async fn cancelling_waits_for_work_that_changes_files() {
        let (sender, ended) = std::sync::mpsc::channel();
        let work = run_to_completion(move || {
            std::thread::sleep(std::time::Duration::from_millis(50));
            sender.send(()).unwrap();
        });
        drop(tokio::time::timeout(std::time::Duration::ZERO, work).await);
        assert_eq!(ended.try_recv(), Ok(()));
    }

    #[tokio::test]
    async fn a_panic_is_reported() {
        let outcome: Result<(), _> = run(|| panic!("as intended")).await;
        assert!(matches!(outcome, Err(NotDone::Panicked)));
    }
}
