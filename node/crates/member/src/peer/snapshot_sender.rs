//! Sends a snapshot to a follower whose next entries are no longer in the Raft log.
//!
//! The snapshot uses its own connection, so that it does not delay heartbeats. After the stream
//! handshake, the protocol is:
//!
//! | from | data |
//! |---|---|
//! | sender | its term, as a little-endian u64 |
//! | receiver | 1 and a resume position if it has a partial snapshot, else 0 and 42 padding bytes |
//! | sender | 1 if it resumes at that position, or 0 if it starts from the beginning |
//! | sender | the remaining chunks |
//! | receiver | 1, once the snapshot is durable and has been passed to Raft |
//!
//! On an error, either side closes the connection. The sender then reconnects with exponential
//! backoff and resumes at the receiver's position. If the receiver's disk is slow, TCP provides
//! backpressure.
//!
//! Client requests have priority, so [`super::throttle`] limits the rate. In addition, the sender
//! sleeps after each chunk for at least as long as reading the chunk took. That limits the sender
//! to 50% of one CPU. Under CPU contention each read takes longer, so the sender also sleeps longer
//! and uses less.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use revd_mvcc::store::{ExportError, SnapshotPosition};
use revd_net::backoff::Backoff;
use revd_net::task::boxed;
use revd_raft::{NodeId, SnapshotOutcome};
use revd_replica::{Outgoing, snapshot::Start};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::task::AbortHandle;

use super::outgoing::{DialError, Target, connect};
use super::{EventHandler, PeerEvent};
use crate::background;
use crate::progress::Progress;
use crate::throttle::{CommitLatency, Throttle};

/// The approximate chunk size. Smaller chunks have more overhead. Larger ones occupy a CPU, and
/// then the receiver's disk, for longer, which delays requests.
const CHUNK_BYTES: usize = 256 << 10;

/// The timeout for each read and write. It is long because the receiver may be syncing.
const IO_TIMEOUT: Duration = Duration::from_secs(30);

/// Retries stop when no chunk has been sent for this long. Raft requests a new snapshot when it
/// hears from the follower again.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The minimum average rate of a transfer. It needs a limit because a snapshot in flight blocks
/// compaction and the truncation of the Raft log.
const BYTES_PER_SECOND_MIN: u64 = 1 << 20;

/// The initial retry delay, which doubles up to [`BACKOFF_MAX`].
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// The task that sends a snapshot. Dropping this cancels it.
pub(super) struct SnapshotTask(AbortHandle);

impl Drop for SnapshotTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Reports the outcome to the core thread when it is dropped, including on cancellation.
struct OutcomeGuard {
    listener: EventHandler,
    to: NodeId,
    outcome: SnapshotOutcome,
}

impl Drop for OutcomeGuard {
    fn drop(&mut self) {
        // The core thread may have exited.
        let _ = (self.listener)(PeerEvent::SnapshotSent { to: self.to, outcome: self.outcome });
    }
}

/// Why an attempt to send a snapshot failed.
#[derive(Debug, thiserror::Error)]
enum SendError {
    #[error(transparent)]
    Dial(#[from] DialError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("the receiver has discarded the partial snapshot; check its log and its free space")]
    CannotResume,
    #[error("the transfer did not complete within {0:?}")]
    TooSlow(Duration),
    #[error(transparent)]
    Export(#[from] ExportError),
    #[error(transparent)]
    Background(#[from] background::BackgroundError),
}

impl SendError {
    /// Returns whether retrying with the same snapshot is pointless.
    fn is_permanent(&self) -> bool {
        !matches!(self, Self::Dial(_) | Self::Io(_))
    }
}

/// Spawns a task that sends a snapshot and reports the outcome. Dropping the returned value cancels
/// it.
pub(super) fn start(
    runtime: &tokio::runtime::Handle,
    target: Target,
    outgoing: Outgoing,
    listener: EventHandler,
    commit_latency: Arc<CommitLatency>,
) -> SnapshotTask {
    let guard = OutcomeGuard { listener, to: outgoing.to(), outcome: SnapshotOutcome::Failed };
    let transfer = Transfer::new(outgoing, Throttle::new(commit_latency));
    SnapshotTask(runtime.spawn(boxed(send(target, transfer, guard))).abort_handle())
}

async fn send(target: Target, mut transfer: Transfer, mut guard: OutcomeGuard) {
    let to = format!("{:x}", target.handshake.to);
    let (position, size) = {
        let outgoing = transfer.outgoing.lock();
        (outgoing.position(), outgoing.bytes())
    };
    let index = position.index.0;
    tracing::info!(
        "snapshot-index" = index,
        "remote-peer-id" = to,
        bytes = size,
        "sending database snapshot"
    );
    let start = Instant::now();
    let timeout = STALL_TIMEOUT + Duration::from_secs(size / BYTES_PER_SECOND_MIN);
    let sent = tokio::time::timeout(timeout, transfer.deliver(&target)).await;
    match sent.unwrap_or(Err(SendError::TooSlow(timeout))) {
        Ok(()) => {
            guard.outcome = SnapshotOutcome::Delivered(position);
            tracing::info!(
                "snapshot-index" = index,
                "remote-peer-id" = to,
                bytes = transfer.bytes,
                took = revd_net::fields::took(start.elapsed()),
                "sent database snapshot"
            );
        }
        Err(error) => tracing::warn!(
            "snapshot-index" = index,
            "remote-peer-id" = to,
            bytes = transfer.bytes,
            error = %error,
            "failed to send database snapshot"
        ),
    }
}

/// The state of one snapshot transfer, across reconnections.
struct Transfer {
    /// Shared with the thread that reads the next chunk.
    outgoing: Arc<Mutex<Outgoing>>,
    /// The bytes sent so far.
    bytes: u64,
    /// When the last chunk was sent.
    last_progress: Instant,
    throttle: Throttle,
}

impl Transfer {
    fn new(outgoing: Outgoing, throttle: Throttle) -> Self {
        let outgoing = Arc::new(Mutex::new(outgoing));
        Self { outgoing, bytes: 0, last_progress: Instant::now(), throttle }
    }

    /// Retries until the snapshot is delivered, an error is permanent, or the transfer stalls.
    async fn deliver(&mut self, target: &Target) -> Result<(), SendError> {
        let mut backoff = Backoff::new(BACKOFF_MIN, BACKOFF_MAX);
        loop {
            let error = match self.attempt(target).await {
                Ok(()) => return Ok(()),
                Err(error) => error,
            };
            if error.is_permanent() || self.last_progress.elapsed() > STALL_TIMEOUT {
                return Err(error);
            }
            tracing::debug!(error = %error, "snapshot transfer interrupted; retrying");
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    async fn attempt(&mut self, target: &Target) -> Result<(), SendError> {
        let (_, upgraded) = connect(target).await?;
        self.exchange(TokioIo::new(upgraded)).await
    }

    /// Runs the sender's side of the protocol on one connection.
    async fn exchange(
        &mut self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
    ) -> Result<(), SendError> {
        let term = self.outgoing.lock().term();
        stream.write_u64_le(term.0).await?;
        let mut resume_offer = [0; 1 + SnapshotPosition::BYTES];
        with_timeout(stream.read_exact(&mut resume_offer)).await?;
        let at = SnapshotPosition::decode(&resume_offer[1..]).filter(|_| resume_offer[0] == 1);
        let start = self.outgoing.lock().resume(at.as_ref());
        let resumes = start.ok_or(SendError::CannotResume)? == Start::There;
        stream.write_u8(u8::from(resumes)).await?;
        let mut progress = Progress::start();
        loop {
            let read_start = Instant::now();
            let outgoing = Arc::clone(&self.outgoing);
            let chunk = background::run(move || outgoing.lock().next_chunk(CHUNK_BYTES)).await??;
            let Some(chunk) = chunk else { break };
            let busy = read_start.elapsed();
            with_timeout(stream.write_all(&chunk)).await?;
            self.bytes += chunk.len() as u64;
            self.last_progress = Instant::now();
            if progress.add(chunk.len(), self.last_progress).is_some() {
                let outgoing = self.outgoing.lock();
                tracing::info!(
                    "remote-peer-id" = %format_args!("{:x}", outgoing.to().0),
                    bytes = self.bytes,
                    "db-size-in-use-bytes" = outgoing.bytes(),
                    "still sending the database snapshot"
                );
            }
            self.throttle.pace(chunk.len(), self.last_progress + busy).await;
        }
        if with_timeout(stream.read_u8()).await? == 1 {
            Ok(())
        } else {
            Err(SendError::CannotResume)
        }
    }
}

async fn with_timeout<T>(
    step: impl Future<Output = std::io::Result<T>>,
) -> Result<T, std::io::Error> {
    tokio::time::timeout(IO_TIMEOUT, step).await?
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use revd_disk::Sim;
    use revd_mvcc::Put;
    use revd_raft::{Config, Index, RaftInput, RaftMessage, SnapshotRequest, Term};
    use revd_replica::{
        Author, Command, DecodedEntry, Identity, Member, RequestId, Retention, Settings, recover,
    };
    use tokio::io::{DuplexStream, duplex};

    use super::*;
    use crate::peer::SnapshotReceiver;
    use crate::peer::handshake::{Handshake, StreamKind};

    fn open(member: u64, founders: &[u64]) -> recover::Opened {
        let identity = Identity { cluster: 7, member };
        let founder = |id: &u64| Member { id: *id, ..Member::default() };
        let mut store = revd_mvcc::store::StoreOptions::new(identity.owner());
        store.map_bytes = 1 << 30;
        let settings = Settings {
            identity,
            founders: founders.iter().map(founder).collect(),
            raft: Config::new(NodeId(member)),
            log: revd_wal::Options::default(),
            store,
            retention: Retention::default(),
            seed: 1,
            unix_ms: None,
        };
        recover::open(Arc::new(Sim::new(member)), Path::new("data"), settings).unwrap()
    }

    /// Returns a single-member leader with data to send.
    fn leader() -> recover::Opened {
        let mut opened = open(1, &[1]);
        opened.consensus.handle(RaftInput::Campaign).unwrap();
        process_ready(&mut opened);
        (0..40).for_each(|n| put(&mut opened, n));
        opened
    }

    fn put(opened: &mut recover::Opened, n: u64) {
        let value = vec![b'v'; 50_000].into();
        let put = Put { key: format!("k{n}").into(), value, ..Put::default() };
        let (request, command, author) = (RequestId(0), Command::Put(put), Author::default());
        let bytes = command.encode(request, &author);
        opened.consensus.submit(bytes, DecodedEntry { request, author, command }).unwrap();
        process_ready(opened);
    }

    fn process_ready(opened: &mut recover::Opened) {
        loop {
            let output = opened.consensus.take_output();
            let idle = output.persist.is_none() && output.committed.is_empty();
            if let Some(persist) = output.persist {
                opened.consensus.done(persist.run().unwrap()).unwrap();
            }
            let application = opened.machine.apply_entries(output.committed, &|_| true).unwrap();
            let applied = opened.machine.applied().index;
            opened.consensus.applied(applied, application.reconfigured).unwrap();
            if idle {
                return;
            }
        }
    }

    fn transfer(leader: &mut recover::Opened) -> Transfer {
        let request = SnapshotRequest { to: NodeId(2), term: Term(9), after: Index(1) };
        let outgoing =
            leader.machine.export(&request).unwrap().expect("no other snapshot is in flight");
        Transfer::new(outgoing, Throttle::new(Arc::default()))
    }

    struct Receiver {
        snapshot_receiver: SnapshotReceiver,
        events: Arc<Mutex<Vec<PeerEvent>>>,
    }

    impl Receiver {
        fn new(joiner: &recover::Opened) -> Self {
            let snapshot_receiver = SnapshotReceiver::new(joiner.machine.file().clone());
            Self { snapshot_receiver, events: Arc::default() }
        }

        /// Spawns the receiver on the other end of the returned stream.
        fn listen(&self) -> (DuplexStream, tokio::task::JoinHandle<bool>) {
            let (near, far) = duplex(4 << 10);
            let (snapshot_receiver, events) =
                (self.snapshot_receiver.clone(), Arc::clone(&self.events));
            let handshake = Handshake {
                cluster: 7,
                from: 1,
                to: 2,
                kind: StreamKind::Snapshot,
                urls: Vec::new(),
                configured: Vec::new(),
                generation: 0,
            };
            let task = tokio::spawn(async move {
                let listener: EventHandler = Arc::new(move |event| {
                    events.lock().push(event);
                    true
                });
                snapshot_receiver.exchange(far, handshake, &listener).await.is_ok()
            });
            (near, task)
        }

        fn message(&self) -> RaftMessage {
            let mut events = self.events.lock();
            assert_eq!(events.len(), 1, "exactly one event is reported");
            match events.remove(0) {
                PeerEvent::Snapshot { message, .. } => message,
                other => panic!("{other:?}"),
            }
        }
    }

    /// Sends `chunks` chunks, and then closes the connection.
    async fn send_partial(transfer: &Transfer, mut stream: DuplexStream, chunks: usize) {
        send_chunks(transfer, 9, &mut stream, chunks).await;
    }

    async fn send_chunks(transfer: &Transfer, term: u64, stream: &mut DuplexStream, chunks: usize) {
        stream.write_u64_le(term).await.unwrap();
        stream.read_exact(&mut [0; 1 + SnapshotPosition::BYTES]).await.unwrap();
        stream.write_u8(0).await.unwrap();
        for _ in 0..chunks {
            let chunk =
                transfer.outgoing.lock().next_chunk(50_000).unwrap().expect("more chunks remain");
            stream.write_all(&chunk).await.unwrap();
        }
    }

    #[tokio::test]
    async fn a_delivered_snapshot_is_reported_to_raft() {
        let (mut leader, joiner) = (leader(), open(2, &[]));
        let (receiver, mut transfer) = (Receiver::new(&joiner), transfer(&mut leader));
        let (stream, task) = receiver.listen();
        transfer.exchange(stream).await.unwrap();
        assert!(task.await.unwrap() && transfer.bytes > 2_000_000, "{}", transfer.bytes);
        let message = receiver.message();
        assert_eq!((message.from, message.to, message.term), (NodeId(1), NodeId(2), Term(9)));
        assert_eq!(joiner.machine.applied().index, Index(0), "the snapshot is not installed yet");
    }

    #[tokio::test]
    async fn a_transfer_resumes_after_a_broken_connection() {
        let (mut leader, joiner) = (leader(), open(2, &[]));
        let (receiver, mut transfer) = (Receiver::new(&joiner), transfer(&mut leader));
        let (stream, task) = receiver.listen();
        send_partial(&transfer, stream, 20).await;
        assert!(!task.await.unwrap());
        let (stream, task) = receiver.listen();
        transfer.exchange(stream).await.unwrap();
        assert!(task.await.unwrap());
        assert!(transfer.bytes < 1_500_000, "{} bytes were sent again", transfer.bytes);
        receiver.message();
    }

    #[tokio::test]
    async fn a_transfer_fails_if_the_receiver_lost_its_progress() {
        let (mut leader, joiner) = (leader(), open(2, &[]));
        let (receiver, mut transfer) = (Receiver::new(&joiner), transfer(&mut leader));
        transfer.outgoing.lock().next_chunk(1_000).unwrap().expect("the first chunk");
        let (stream, task) = receiver.listen();
        let lost = transfer.exchange(stream).await.unwrap_err();
        assert!(matches!(lost, SendError::CannotResume) && lost.is_permanent(), "{lost}");
        assert!(!task.await.unwrap());
    }

    /// A leader that needs the recipient for its quorum may resign before a second attempt.
    #[tokio::test]
    async fn the_first_attempt_of_a_later_leader_replaces_a_hanging_transfer() {
        let (mut leader, joiner) = (leader(), open(2, &[]));
        let (receiver, older) = (Receiver::new(&joiner), transfer(&mut leader));
        let (mut hanging, superseded) = receiver.listen();
        send_chunks(&older, 8, &mut hanging, 5).await;
        put(&mut leader, 0);
        let (stream, task) = receiver.listen();
        transfer(&mut leader).exchange(stream).await.unwrap();
        assert!(task.await.unwrap() && !superseded.await.unwrap());
        assert_eq!(receiver.message().term, Term(9));
    }

    #[tokio::test]
    async fn a_newer_snapshot_replaces_an_interrupted_one() {
        let (mut leader, joiner) = (leader(), open(2, &[]));
        let (receiver, mut older) = (Receiver::new(&joiner), transfer(&mut leader));
        let (stream, task) = receiver.listen();
        send_partial(&older, stream, 5).await;
        assert!(!task.await.unwrap());
        put(&mut leader, 0);
        let mut newer = transfer(&mut leader);
        let (stream, task) = receiver.listen();
        newer.exchange(stream).await.unwrap();
        assert!(task.await.unwrap());
        receiver.message();
        let (stream, task) = receiver.listen();
        assert!(older.exchange(stream).await.unwrap_err().is_permanent());
        assert!(!task.await.unwrap());
    }
}
