//! Runs blocking file operations on the data directory. A cancelled caller waits for the operation
//! to finish, so the directory is never unlocked while an operation is still running.

use std::convert::Infallible;
use std::sync::mpsc;

use revd_net::task::spawn_blocking;
use tokio::sync::oneshot;
use tokio::task::JoinError;

/// Runs `work` on a blocking thread. Unlike with `spawn_blocking`, dropping the future blocks until
/// the work has ended and its result, which may own threads and file locks, has been dropped.
///
/// # Errors
/// The work has panicked.
pub(super) async fn run_to_completion<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    let (running, ended) = mpsc::channel();
    let _wait = WaitOnDrop(ended);
    let (sender, mut result) = oneshot::channel();
    // A task that never runs is dropped in this order, too.
    let task = (work, sender, running);
    spawn_blocking(move || {
        let (work, sender, _running) = { task };
        // If the caller was cancelled, this drops the result.
        drop(sender.send(work()));
    })
    .await?;
    Ok(result.try_recv().expect("the blocking task sent its result before it finished"))
}

/// Waits until the sender has been dropped.
struct WaitOnDrop(mpsc::Receiver<Infallible>);

impl Drop for WaitOnDrop {
    fn drop(&mut self) {
        let _ = self.0.recv();
    }
}
