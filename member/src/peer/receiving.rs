//! Receiving a snapshot from another member. The protocol is described in [`super::sending`].

use std::sync::Arc;
use std::time::Duration;

use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use revd_mvcc::{
    ChunkError, ImportError, SNAPSHOT_HEADER_BYTES, SnapshotPosition, snapshot_chunk_len,
};
use revd_raft::{NodeId, Term};
use revd_replica::{Incoming, ReceiveError, Received, TreeFile};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::greeting::Greeting;
use super::{Event, Listener};
use crate::background;
use crate::driver::Counter;

/// A sender that is silent for this long is gone.
const SILENCE: Duration = Duration::from_secs(10);

/// How long the received part of an interrupted snapshot is kept for the sender's next attempt. The
/// sender gives up earlier.
const KEPT: Duration = Duration::from_secs(60);

/// Receives snapshots from other members, one at a time.
#[derive(Clone)]
pub struct Reception {
    file: TreeFile,
    kept: Arc<Mutex<Kept>>,
    in_progress: Arc<Counter>,
}

/// The received part of an interrupted snapshot.
#[derive(Default)]
struct Kept {
    incoming: Option<Incoming>,
    /// Counts the interrupted snapshots, so that the timer of an earlier one does not remove a
    /// later one.
    number: u64,
}

/// Why a snapshot was not received to its end.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failed {
    #[error(transparent)]
    Broken(#[from] std::io::Error),
    #[error(transparent)]
    Receive(#[from] ReceiveError),
    #[error(transparent)]
    NotDone(#[from] background::NotDone),
}

impl From<ImportError> for Failed {
    fn from(error: ImportError) -> Self {
        Self::Receive(error.into())
    }
}

impl From<ChunkError> for Failed {
    fn from(error: ChunkError) -> Self {
        ImportError::from(error).into()
    }
}

impl Reception {
    /// Receives snapshots beside this tree.
    #[must_use]
    pub fn new(file: TreeFile) -> Self {
        Self { file, kept: Arc::default(), in_progress: Arc::default() }
    }

    /// Whether a snapshot is being received.
    #[must_use]
    pub fn is_receiving(&self) -> bool {
        self.in_progress.get() > 0
    }

    /// Receives a snapshot on a connection that has been greeted, and tells the core when it is
    /// complete.
    pub(super) async fn receive(
        self,
        greeting: Greeting,
        listener: Listener,
        upgrade: OnUpgrade,
        stopping: impl Future<Output = ()>,
    ) {
        let Ok(connection) = upgrade.await else { return };
        let _in_progress = self.in_progress.hold();
        let from = format!("{:x}", greeting.from);
        tracing::info!("remote-snapshot-sender-id" = from, "receiving database snapshot");
        let outcome = tokio::select! {
            outcome = self.take(TokioIo::new(connection), greeting, &listener) => outcome,
            () = stopping => return,
        };
        if let Err(error) = outcome {
            tracing::warn!(
                "remote-snapshot-sender-id" = from,
                error = %error,
                "failed to receive database snapshot"
            );
        }
    }

    /// The whole exchange on one connection.
    pub(super) async fn take(
        &self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        greeting: Greeting,
        listener: &Listener,
    ) -> Result<(), Failed> {
        let term = Term(within(stream.read_u64_le()).await?);
        let kept = self.kept.lock().incoming.take();
        let at = kept.as_ref().and_then(Incoming::position);
        let mut said = [0; 1 + SnapshotPosition::BYTES];
        if let Some(at) = at {
            said[0] = 1;
            said[1..].copy_from_slice(&at.encode());
        }
        stream.write_all(&said).await?;
        let goes_on = within(stream.read_u8()).await? == 1;
        let incoming = match kept.filter(|_| goes_on) {
            Some(incoming) => incoming,
            None => {
                let file = self.file.clone();
                background::run_to_completion(move || Incoming::begin(&file)).await??
            }
        };
        let incoming = self.fill(incoming, &mut stream).await?;
        let received = background::run_to_completion(move || incoming.finish()).await??;
        tracing::info!(
            "remote-snapshot-sender-id" = %format_args!("{:x}", greeting.from),
            "incoming-snapshot-index" = received.position().index.0,
            "received and saved database snapshot"
        );
        self.tell(received, greeting, term, listener);
        stream.write_u8(1).await?;
        Ok(())
    }

    fn tell(&self, received: Received, greeting: Greeting, term: Term, listener: &Listener) {
        let message = received.message(NodeId(greeting.from), NodeId(greeting.to), term);
        let received = Box::new(received);
        // If the member has stopped, the snapshot is lost, and is sent again after the next start.
        let _ = listener(Event::Snapshot { received, message });
    }

    /// Takes all chunks. If the connection breaks, keeps those that have arrived.
    async fn fill(
        &self,
        mut incoming: Incoming,
        stream: &mut (impl AsyncRead + Unpin),
    ) -> Result<Incoming, Failed> {
        while !incoming.is_complete() {
            let chunk = match read_chunk(stream).await {
                Ok(chunk) => chunk,
                Err(error) => {
                    self.keep(incoming);
                    return Err(error);
                }
            };
            let pushed;
            (incoming, pushed) = background::run_to_completion(move || {
                let pushed = incoming.push(&chunk);
                (incoming, pushed)
            })
            .await?;
            match pushed {
                Ok(()) => {}
                Err(error @ ImportError::Chunk(_)) => {
                    self.keep(incoming);
                    return Err(error.into());
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(incoming)
    }

    /// Keeps the received part for the sender's next attempt, and removes it after a while.
    fn keep(&self, incoming: Incoming) {
        let number = {
            let mut kept = self.kept.lock();
            kept.incoming = Some(incoming);
            kept.number += 1;
            kept.number
        };
        let reception = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep(KEPT).await;
            if reception.forget(number) {
                let file = reception.file;
                // What cannot be removed now is removed by the next reception, or at the next
                // start.
                let _ = background::run_to_completion(move || Incoming::clear(&file)).await;
            }
        });
    }

    /// Forgets the received part with this number. Returns whether it was still kept.
    fn forget(&self, number: u64) -> bool {
        let mut kept = self.kept.lock();
        let is_last = kept.number == number;
        kept.incoming.take_if(|_| is_last).is_some()
    }
}

async fn read_chunk(stream: &mut (impl AsyncRead + Unpin)) -> Result<Vec<u8>, Failed> {
    let mut chunk = vec![0; SNAPSHOT_HEADER_BYTES];
    within(stream.read_exact(&mut chunk)).await?;
    let length = snapshot_chunk_len(&chunk)?;
    chunk.resize(length, 0);
    within(stream.read_exact(&mut chunk[SNAPSHOT_HEADER_BYTES..])).await?;
    Ok(chunk)
}

async fn within<T>(step: impl Future<Output = std::io::Result<T>>) -> Result<T, std::io::Error> {
    tokio::time::timeout(SILENCE, step).await?
}
