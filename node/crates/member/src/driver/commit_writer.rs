//! The thread `revd-commit`, which keeps the [commit file](revd_replica::raft_log::commit) current.
//!
//! Storing the commit index with the next WAL append would leave out the last write of a quiet
//! cluster. Even an unsynced write can block, so the event loop does not make it.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crossbeam::channel::{Receiver, Sender, bounded};
use parking_lot::Mutex;
use revd_raft::Position;
use revd_replica::raft_log::commit::CommitFile;

use crate::handle::Shared;

/// The minimum time between two writes.
const WRITE_INTERVAL: Duration = Duration::from_millis(20);

/// The longest time for which a write stays unsynced.
const SYNC_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Default)]
struct Latest {
    position: Position,
    needs_sync: bool,
}

/// Dropping this stops and joins the thread.
pub(super) struct CommitWriter {
    latest: Arc<Mutex<Latest>>,
    thread: Option<(Sender<()>, JoinHandle<()>)>,
}

impl CommitWriter {
    pub(super) fn start(mut file: CommitFile, shared: &Arc<Shared>) -> std::io::Result<Self> {
        let ((sender, changes), latest) = (bounded(1), Arc::<Mutex<Latest>>::default());
        let (position, shared) = (Arc::clone(&latest), Arc::clone(shared));
        let thread = std::thread::Builder::new().name("revd-commit".into()).spawn(move || {
            let mut was_failing = false;
            while changes.recv().is_ok() {
                let result = write_and_sync(&mut file, &position, &changes);
                match &result {
                    Ok(false) => {}
                    Ok(true) => shared.storage_meters.commit_index.add(revd_disk::BLOCK as u64),
                    Err(_) if was_failing => {}
                    Err(error) => tracing::warn!(
                        %error,
                        "cannot store the commit index; after a crash, this member's serializable \
                         reads may lack recent writes until it reaches a quorum"
                    ),
                }
                was_failing = result.is_err();
            }
        })?;
        Ok(Self { latest, thread: Some((sender, thread)) })
    }

    /// The only member of a cluster commits its whole log when it starts, and uses the file just to
    /// detect damage. That is not worth a sync per second, so the kernel chooses the time.
    pub(super) fn update(&self, position: Position, is_lone: bool) {
        *self.latest.lock() = Latest { position, needs_sync: !is_lone };
        // If the channel is full, the thread has yet to read the position.
        let _ = self.thread.as_ref().map(|(sender, _)| sender.try_send(()));
    }
}

/// Writes the changes of one [`SYNC_DELAY`]. Returns whether it has synced them.
fn write_and_sync(
    file: &mut CommitFile,
    latest: &Mutex<Latest>,
    changes: &Receiver<()>,
) -> Result<bool, revd_disk::Error> {
    let sync_at = Instant::now() + SYNC_DELAY;
    loop {
        let Latest { position, needs_sync } = *latest.lock();
        let written = file.write(position);
        std::thread::sleep(WRITE_INTERVAL);
        written?;
        if !needs_sync {
            return Ok(false);
        }
        if Instant::now() >= sync_at || changes.recv_deadline(sync_at).is_err() {
            return file.sync().map(|()| true);
        }
    }
}

impl Drop for CommitWriter {
    fn drop(&mut self) {
        if let Some((sender, thread)) = self.thread.take() {
            drop(sender);
            if thread.join().is_err() {
                tracing::error!("the thread that stores the commit index has panicked");
            }
        }
    }
}
