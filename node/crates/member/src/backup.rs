//! Online backups of a member, as an etcd snapshot file or in revd's native format.

use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use revd_mvcc::store::ExportError;
use revd_net::task::spawn_blocking;
use tokio::task::JoinError;

use crate::error::CallError;
use crate::handle::Handle;
use crate::progress::Progress;
use crate::throttle::Throttle;

/// The initial rate. A client waits for a backup, so it slows down only once commits suffer.
const BYTES_PER_SECOND: u64 = 1 << 30;

/// A backup in progress. Its data is read on blocking threads while the member keeps serving.
#[derive(Debug)]
pub struct Backup {
    revision: i64,
    len: Option<u64>,
    /// Shared with the thread that reads the next chunk.
    format: Arc<Mutex<Format>>,
    progress: Progress,
    throttle: Throttle,
}

#[derive(Debug)]
enum Format {
    Etcd(Box<revd_replica::Backup>),
    Native(revd_replica::backup::Stream),
}

/// Why a backup failed.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The member rejected the request. [`CallError::TooManyRequests`] means that two backups are
    /// already in progress.
    #[error("the member rejected the backup request: {0:?}")]
    Refused(CallError),
    /// The state could not be read.
    #[error(transparent)]
    Export(#[from] ExportError),
    /// The thread that reads the state has panicked.
    #[error("{0}")]
    NotDone(String),
}

impl From<JoinError> for BackupError {
    fn from(error: JoinError) -> Self {
        Self::NotDone(error.to_string())
    }
}

impl Backup {
    /// Starts a backup of the currently published state, as an etcd snapshot file.
    ///
    /// # Errors
    /// [`BackupError`] if the member rejects the request or the state cannot be read.
    pub async fn begin(member: &Handle) -> Result<Self, BackupError> {
        let source = member.backup_source().await.map_err(BackupError::Refused)?;
        let (revision, mut progress) = (source.revision(), Progress::start());
        let log = move |bytes| {
            if let Some(bytes) = progress.add(bytes, Instant::now()) {
                tracing::info!(bytes, "still measuring the database for a backup");
            }
        };
        let file = spawn_blocking(move || source.measure_with_progress(log)).await??;
        Ok(Self::new(member, revision, Some(file.len()), Format::Etcd(Box::new(file))))
    }

    /// Starts a backup in revd's native format, which is smaller and reads the data only once.
    ///
    /// # Errors
    /// [`BackupError::Refused`] if the member rejects the request.
    pub async fn begin_in_own_form(member: &Handle) -> Result<Self, BackupError> {
        let source = member.backup_source().await.map_err(BackupError::Refused)?;
        Ok(Self::new(member, source.revision(), None, Format::Native(source.stream())))
    }

    fn new(member: &Handle, revision: i64, len: Option<u64>, format: Format) -> Self {
        let latency = Arc::clone(&member.shared.commit_latency);
        let (format, progress) = (Arc::new(Mutex::new(format)), Progress::start());
        let throttle = Throttle::new(latency).starting_at(BYTES_PER_SECOND);
        Self { revision, len, format, progress, throttle }
    }

    /// Returns the revision of the state that is backed up.
    #[must_use]
    pub const fn revision(&self) -> i64 {
        self.revision
    }

    /// Returns the total size in bytes. It is unknown for the native format.
    #[must_use]
    #[expect(clippy::len_without_is_empty, reason = "a backup is never empty")]
    pub const fn len(&self) -> Option<u64> {
        self.len
    }

    /// Returns the next chunk, of about `budget` bytes, or `None` at the end.
    ///
    /// # Errors
    /// [`BackupError`] if the state cannot be read. The backup cannot be continued after an error.
    pub async fn next(&mut self, budget: usize) -> Result<Option<Vec<u8>>, BackupError> {
        let format = Arc::clone(&self.format);
        let next = move || match &mut *format.lock() {
            Format::Etcd(file) => file.next_chunk(budget),
            Format::Native(stream) => stream.next_chunk(budget),
        };
        let chunk = spawn_blocking(next).await??;
        let len = chunk.as_ref().map_or(0, Vec::len);
        self.throttle.pace(len, Instant::now()).await;
        if let Some(bytes) = self.progress.add(len, Instant::now()) {
            tracing::info!(bytes, "total-bytes" = self.len, "still sending a backup");
        }
        Ok(chunk)
    }
}
