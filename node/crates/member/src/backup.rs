//! Online backups of a member, as an etcd snapshot file or in revd's native format.

use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use revd_mvcc::store::ExportError;

use crate::background::{self, BackgroundError};
use crate::error::CallError;
use crate::handle::Handle;
use crate::progress::Progress;

/// A backup in progress. Its data is read on low-priority threads while the member keeps serving.
#[derive(Debug)]
pub struct Backup {
    len: Option<u64>,
    /// Shared with the thread that reads the next chunk.
    format: Arc<Mutex<Format>>,
    progress: Progress,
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
    /// The thread that reads the state could not be spawned, or panicked.
    #[error("{0}")]
    NotDone(String),
}

impl From<BackgroundError> for BackupError {
    fn from(error: BackgroundError) -> Self {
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
        let mut progress = Progress::start();
        let log = move |bytes| {
            if let Some(bytes) = progress.add(bytes, Instant::now()) {
                tracing::info!(bytes, "still measuring the database for a backup");
            }
        };
        let file = background::run(move || source.measure_with_progress(log)).await??;
        Ok(Self {
            len: Some(file.len()),
            format: Arc::new(Mutex::new(Format::Etcd(Box::new(file)))),
            progress: Progress::start(),
        })
    }

    /// Starts a backup in revd's native format, which is smaller and reads the data only once.
    ///
    /// # Errors
    /// [`BackupError::Refused`] if the member rejects the request.
    pub async fn begin_in_own_form(member: &Handle) -> Result<Self, BackupError> {
        let source = member.backup_source().await.map_err(BackupError::Refused)?;
        Ok(Self {
            len: None,
            format: Arc::new(Mutex::new(Format::Native(source.stream()))),
            progress: Progress::start(),
        })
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
        let chunk = background::run(next).await??;
        if let Some(bytes) = self.progress.add(chunk.as_ref().map_or(0, Vec::len), Instant::now()) {
            tracing::info!(bytes, "total-bytes" = self.len, "still sending a backup");
        }
        Ok(chunk)
    }
}
