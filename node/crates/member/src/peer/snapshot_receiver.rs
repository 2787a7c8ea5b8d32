//! Receives a snapshot from the leader, and resumes it after a broken connection.
//! [`super::snapshot_sender`] describes the protocol.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use revd_mvcc::store::{
    ChunkError, ImportError, SNAPSHOT_HEADER_BYTES, SnapshotPosition, snapshot_chunk_len,
};
use revd_net::task::boxed;
use revd_raft::{NodeId, Term};
use revd_replica::{Incoming, ReceiveError, Received, TreeFile};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;

use super::handshake::Handshake;
use super::polled::OnPartial;
use super::{EventHandler, PeerEvent};
use crate::background;
use crate::metric::Counter;
use crate::progress::Progress;

/// The transfer fails if a read from the sender takes longer than this.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a partial snapshot is retained for the sender to resume. The sender stops retrying
/// before that.
const PARTIAL_RETENTION: Duration = Duration::from_secs(60);

/// Receives snapshots from peers, one at a time.
#[derive(Clone)]
pub struct SnapshotReceiver {
    file: TreeFile,
    partial: Arc<Mutex<PartialSnapshot>>,
    in_progress: Arc<Counter>,
    /// The term of the sender that has connected last.
    sender_term: watch::Sender<Term>,
    /// Held by the transfer that receives chunks.
    receiving: Arc<tokio::sync::Mutex<()>>,
    /// Called when a chunk has arrived.
    on_chunk: Option<OnPartial>,
}

/// The received part of an interrupted snapshot.
#[derive(Default)]
struct PartialSnapshot {
    incoming: Option<Incoming>,
    /// Counts interrupted transfers, so that the cleanup timer of an earlier one does not remove a
    /// later one.
    sequence: u64,
}

/// Why a snapshot was not received completely.
#[derive(Debug, thiserror::Error)]
pub(super) enum TransferError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Receive(#[from] ReceiveError),
    #[error(transparent)]
    Background(#[from] background::BackgroundError),
    #[error("a later leader is sending a snapshot")]
    Superseded,
}

impl From<ImportError> for TransferError {
    fn from(error: ImportError) -> Self {
        Self::Receive(error.into())
    }
}

impl From<ChunkError> for TransferError {
    fn from(error: ChunkError) -> Self {
        ImportError::from(error).into()
    }
}

impl SnapshotReceiver {
    /// Creates a receiver that stores snapshots next to this database file.
    #[must_use]
    pub fn new(file: TreeFile) -> Self {
        let (partial, in_progress, sender_term, receiving) = Default::default();
        Self { file, partial, in_progress, sender_term, receiving, on_chunk: None }
    }

    pub(crate) fn on_chunk(self, on_chunk: OnPartial) -> Self {
        Self { on_chunk: Some(on_chunk), ..self }
    }

    /// Returns whether a snapshot is being received.
    #[must_use]
    pub fn is_receiving(&self) -> bool {
        self.in_progress.get() > 0
    }

    /// Receives a snapshot on a connection whose handshake was accepted, and notifies the core
    /// thread when it is complete.
    pub(super) async fn receive(
        self,
        handshake: Handshake,
        listener: EventHandler,
        upgrade: OnUpgrade,
        stopping: impl Future<Output = ()>,
    ) {
        let Ok(connection) = upgrade.await else { return };
        let _in_progress = self.in_progress.hold();
        let from = format!("{:x}", handshake.from);
        tracing::info!("remote-snapshot-sender-id" = from, "receiving database snapshot");
        let outcome = tokio::select! {
            outcome = self.exchange(TokioIo::new(connection), handshake, &listener) => outcome,
            () = stopping => return,
        };
        if let Err(error) = outcome {
            if let TransferError::Receive(ReceiveError::Import(error)) = &error
                && error.is_full()
            {
                listener(PeerEvent::NoRoomForSnapshot);
                // It cannot be resumed, and would keep the disk full until the next attempt. If
                // this fails, that attempt removes it.
                let file = self.file.clone();
                let _ = background::run_to_completion(move || Incoming::clear(&file)).await;
                return tracing::warn!(
                    "remote-snapshot-sender-id" = from,
                    error = %error,
                    "failed to receive database snapshot: not enough disk space for the leader's \
                     whole database beside this member's files"
                );
            }
            tracing::warn!(
                "remote-snapshot-sender-id" = from,
                error = %error,
                "failed to receive database snapshot"
            );
        }
    }

    /// Runs the receiver's side of the protocol on one connection.
    pub(super) async fn exchange(
        &self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        handshake: Handshake,
        listener: &EventHandler,
    ) -> Result<(), TransferError> {
        let term = Term(with_timeout(stream.read_u64_le()).await?);
        if self.sender_term.send_replace(term) < term {
            // The superseded transfer must release the file first.
            drop(with_timeout(async { Ok(self.receiving.lock().await) }).await?);
        }
        let partial = self.partial.lock().incoming.take();
        let at = partial.as_ref().and_then(Incoming::position);
        let mut resume_offer = [0; 1 + SnapshotPosition::BYTES];
        if let Some(at) = at {
            resume_offer[0] = 1;
            resume_offer[1..].copy_from_slice(&at.encode());
        }
        stream.write_all(&resume_offer).await?;
        let resumes = with_timeout(stream.read_u8()).await? == 1;
        let incoming = match partial.filter(|_| resumes) {
            Some(incoming) => incoming,
            None => {
                let file = self.file.clone();
                background::run_to_completion(move || Incoming::begin(&file)).await??
            }
        };
        let incoming = self.receive_chunks(incoming, term, &mut stream).await?;
        let received = background::run_to_completion(move || incoming.finish()).await??;
        tracing::info!(
            "remote-snapshot-sender-id" = %format_args!("{:x}", handshake.from),
            "incoming-snapshot-index" = received.position().index.0,
            "received and saved database snapshot"
        );
        self.notify_core(received, handshake, term, listener);
        stream.write_u8(1).await?;
        Ok(())
    }

    fn notify_core(
        &self,
        received: Received,
        handshake: Handshake,
        term: Term,
        listener: &EventHandler,
    ) {
        let message = received.raft_message(NodeId(handshake.from), NodeId(handshake.to), term);
        let received = Box::new(received);
        // If the member has stopped, the leader sends the snapshot again after the restart.
        let _ = listener(PeerEvent::Snapshot { received, message });
    }

    /// Receives all remaining chunks. If the connection breaks or a chunk is corrupt, retains the
    /// chunks received so far.
    async fn receive_chunks(
        &self,
        mut incoming: Incoming,
        term: Term,
        stream: &mut (impl AsyncRead + Unpin),
    ) -> Result<Incoming, TransferError> {
        let _receiving = self.receiving.lock().await;
        let (mut progress, mut terms) = (Progress::start(), self.sender_term.subscribe());
        while !incoming.is_complete() {
            // A deposed leader may hang, and would keep its successor waiting until the timeout.
            let chunk = tokio::select! {
                chunk = read_chunk(stream) => chunk,
                _ = terms.wait_for(|latest| *latest > term) => Err(TransferError::Superseded),
            };
            let chunk = match chunk {
                Ok(chunk) => chunk,
                Err(error) => {
                    self.retain_partial(incoming);
                    return Err(error);
                }
            };
            self.on_chunk.iter().for_each(|on_chunk| on_chunk());
            if let Some(bytes) = progress.add(chunk.len(), Instant::now()) {
                tracing::info!(bytes, "still receiving the database snapshot");
            }
            let pushed;
            (incoming, pushed) = background::run_to_completion(move || {
                let pushed = incoming.push(&chunk);
                (incoming, pushed)
            })
            .await?;
            match pushed {
                Ok(()) => {}
                Err(error @ ImportError::Chunk(_)) => {
                    self.retain_partial(incoming);
                    return Err(error.into());
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(incoming)
    }

    /// Retains a partial snapshot for the sender to resume, and removes it after
    /// [`PARTIAL_RETENTION`].
    fn retain_partial(&self, incoming: Incoming) {
        let sequence = {
            let mut partial = self.partial.lock();
            partial.incoming = Some(incoming);
            partial.sequence += 1;
            partial.sequence
        };
        let snapshot_receiver = self.clone();
        tokio::spawn(boxed(async move {
            tokio::time::sleep(PARTIAL_RETENTION).await;
            if snapshot_receiver.discard_partial(sequence) {
                let file = snapshot_receiver.file;
                // If this fails, the next transfer or the next start removes the file.
                let _ = background::run_to_completion(move || Incoming::clear(&file)).await;
            }
        }));
    }

    /// Discards the partial snapshot with this sequence number. Returns whether it was still
    /// retained.
    fn discard_partial(&self, sequence: u64) -> bool {
        let mut partial = self.partial.lock();
        let is_latest = partial.sequence == sequence;
        partial.incoming.take_if(|_| is_latest).is_some()
    }
}

async fn read_chunk(stream: &mut (impl AsyncRead + Unpin)) -> Result<Vec<u8>, TransferError> {
    let mut chunk = vec![0; SNAPSHOT_HEADER_BYTES];
    with_timeout(stream.read_exact(&mut chunk)).await?;
    let length = snapshot_chunk_len(&chunk)?;
    chunk.resize(length, 0);
    with_timeout(stream.read_exact(&mut chunk[SNAPSHOT_HEADER_BYTES..])).await?;
    Ok(chunk)
}

async fn with_timeout<T>(
    step: impl Future<Output = std::io::Result<T>>,
) -> Result<T, std::io::Error> {
    tokio::time::timeout(READ_TIMEOUT, step).await?
}
