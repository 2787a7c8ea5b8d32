//! Runs blocking work for snapshots on low-priority threads, so that it does not take CPU time
//! away from client requests.

use std::thread::JoinHandle;

use tokio::sync::oneshot;

/// Added to the nice value of a background thread. When the CPUs are saturated, the thread gets
/// about 10% of the CPU time of a normal thread.
const NICE_INCREMENT: i32 = 10;

/// Why background work did not complete.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BackgroundError {
    /// The thread could not be spawned.
    #[error("cannot spawn a thread: {0}")]
    Spawn(#[from] std::io::Error),
    /// The work panicked. The panic hook has already reported it.
    #[error("the background thread panicked")]
    Panicked,
}

/// Runs `work` on a new low-priority thread.
///
/// The threads are not pooled: spawning one is negligible compared with the data that each piece of
/// work moves, and a thread cannot raise its priority again once it has lowered it.
pub(crate) async fn run<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, BackgroundError> {
    let (_thread, done) = spawn(work)?;
    done.await.map_err(|_| BackgroundError::Panicked)
}

/// Like [`run`], for work that modifies files. Dropping the future blocks until the work has
/// finished, so that it cannot interfere with a member that is restarted in the same directory.
pub(crate) async fn run_to_completion<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, BackgroundError> {
    let (thread, done) = spawn(work)?;
    let mut thread = JoinOnDrop(Some(thread));
    let outcome = done.await;
    // The work is done. Do not join the thread: at its low priority it may be slow to exit.
    thread.0 = None;
    outcome.map_err(|_| BackgroundError::Panicked)
}

fn spawn<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> std::io::Result<(JoinHandle<()>, oneshot::Receiver<T>)> {
    let (sender, done) = oneshot::channel();
    let thread = std::thread::Builder::new().name("revd-snapshot".into()).spawn(move || {
        if revd_disk::internal::can_change_scheduling() {
            revd_net::system::lower_thread_priority(NICE_INCREMENT);
        }
        // Fails if the caller was cancelled.
        let _ = sender.send(work());
    })?;
    Ok((thread, done))
}

struct JoinOnDrop(Option<JoinHandle<()>>);

impl Drop for JoinOnDrop {
    fn drop(&mut self) {
        // The panic hook has already reported any panic.
        drop(self.0.take().map(JoinHandle::join));
    }
}

#[cfg(test)]
mod tests {
    use rustix::process::getpriority_process;

    use super::*;

    const NICE_MAX: i32 = 19;

    #[cfg_attr(
        any(not(target_os = "linux"), revd_portable),
        ignore = "needs Linux: thread priorities"
    )]
    #[tokio::test]
    async fn work_runs_at_a_lower_priority() {
        let own = getpriority_process(None).unwrap();
        let worker = run(|| getpriority_process(None).unwrap()).await.unwrap();
        assert_eq!(worker, (own + NICE_INCREMENT).min(NICE_MAX));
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
        assert!(matches!(outcome, Err(BackgroundError::Panicked)));
    }
}
