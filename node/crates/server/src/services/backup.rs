//! The `Maintenance.Snapshot` RPC: streams a backup of the member as an etcd snapshot file.
//!
//! If the call's metadata contains [`NATIVE_FORMAT_HEADER`], the backup is in revd's native format
//! instead.
//!
//! Each message carries a chunk of the file and the number of bytes that remain. The file's hash
//! comes last, in a separate message.

use std::time::Duration;

use bytes::Bytes;
use revd_api::etcdserverpb::SnapshotResponse;
use revd_member::Handle;
use revd_member::backup::{Backup, BackupError};
use revd_mvcc::store::ExportError;
use revd_net::task::boxed;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::ETCD_VERSION;
use crate::errors;
use crate::limits::{Account, BACKUP_RATE, LARGE_RESPONSE_TIMEOUT, Need};
use crate::status::{Code, Status};

/// The size of one read, and the maximum payload of one message. Some clients reject messages
/// larger than 4 MiB.
const CHUNK_BYTES: usize = 1 << 20;
const MESSAGE_BYTES_MAX: usize = 256 << 10;

/// The metadata key that requests revd's native backup format. Its value is ignored.
pub(super) const NATIVE_FORMAT_HEADER: &str = "revd-own-form";

/// The size of the SHA-256 hash at the end of the file.
const HASH_BYTES: u64 = 32;

/// Backpressure threshold: reading pauses while this many messages wait for the client.
const QUEUED_MESSAGES_MAX: usize = 4;

type ResponseItem = Result<SnapshotResponse, Status>;

/// Starts the backup in a separate task, which stops when the client disconnects.
pub(super) async fn start(
    member: Handle,
    account: Account,
    is_native_format: bool,
) -> Result<ReceiverStream<ResponseItem>, Status> {
    let backup = match is_native_format {
        true => Backup::begin_in_own_form(&member).await,
        false => Backup::begin(&member).await,
    };
    let backup = backup.map_err(|why| backup_status(&member, why))?;
    let len = backup.len().unwrap_or(member.sizes().db_size.unsigned_abs());
    let time_limit = LARGE_RESPONSE_TIMEOUT + Duration::from_secs(len / BACKUP_RATE);
    let (responses, stream) = mpsc::channel(QUEUED_MESSAGES_MAX);
    tokio::spawn(boxed(async move {
        let sent =
            tokio::time::timeout(time_limit, send(backup, &member, &account, &responses)).await;
        let timed_out = || {
            Err(Status::new(
                Code::DeadlineExceeded,
                "backup timed out: the client reads too slowly",
            ))
        };
        if let Err(status) = sent.unwrap_or_else(|_| timed_out()) {
            // Sending fails if the client has disconnected.
            let _ = responses.send(Err(status)).await;
        }
    }));
    Ok(ReceiverStream::new(stream))
}

async fn send(
    mut backup: Backup,
    member: &Handle,
    account: &Account,
    responses: &mpsc::Sender<ResponseItem>,
) -> Result<(), Status> {
    // The length of a native backup is not known in advance, so `remaining` stays 0.
    let mut remaining = backup.len().map_or(0, |len| len - HASH_BYTES);
    let trailer_bytes = if backup.len().is_some() { HASH_BYTES } else { u64::MAX };
    let failed = |why| backup_status(member, why);
    let mut header = super::header::at(member, backup.revision());
    while let Some(chunk) = backup.next(CHUNK_BYTES).await.map_err(failed)? {
        let charge =
            account.clone().reserve(Need::Start, chunk.len()).await.map_err(errors::exhausted)?;
        let mut chunk = charge.tie(Bytes::from(chunk));
        while !chunk.is_empty() {
            // When `remaining` reaches 0, only the hash is left. No message mixes data and hash.
            let limit = if remaining == 0 { trailer_bytes } else { remaining };
            let len = chunk
                .len()
                .min(MESSAGE_BYTES_MAX)
                .min(usize::try_from(limit).unwrap_or(MESSAGE_BYTES_MAX));
            let blob = chunk.split_to(len);
            remaining = remaining.saturating_sub(len as u64);
            let version = ETCD_VERSION.to_owned();
            let response = SnapshotResponse {
                header: header.take(),
                remaining_bytes: remaining,
                blob,
                version,
            };
            if responses.send(Ok(response)).await.is_err() {
                return Ok(());
            }
        }
    }
    Ok(())
}

fn backup_status(member: &Handle, why: BackupError) -> Status {
    match why {
        BackupError::Refused(why) => errors::call_failed(why),
        BackupError::Export(ExportError::Fatal(why)) => errors::broken(member, why),
        BackupError::Export(why @ ExportError::Released) => {
            Status::new(Code::Aborted, format!("{why}; see the member's log, and retry"))
        }
        why => Status::internal(format!("failed to create a backup: {why}")),
    }
}
