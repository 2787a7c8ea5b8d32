//! Downloads a snapshot into a file, and verifies it.

use std::error::Error;
use std::io::Write;
use std::path::Path;
use std::time::Duration;

use aws_lc_rs::digest::{Context, SHA256};
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_api::etcdserverpb::{RangeRequest, SnapshotRequest, SnapshotResponse};
use revd_client::Connection;
use revd_mvcc::store::{SNAPSHOT_HEADER_BYTES, snapshot_chunk_len};
use tonic::metadata::MetadataValue;

use super::destination::create_output;
use super::input::OWN_FORM_MAGIC;

/// The gRPC metadata key that requests revd's own snapshot format.
const OWN_FORM_KEY: &str = "revd-own-form";

const WRONG_HASH: &str = "the received data does not match its SHA-256 hash; try again";
const WRONG_CHECKSUM: &str = "the received data does not match its checksums; try again";
const NO_OWN_FORM: &str =
    "the endpoint is etcd or a proxy, which cannot send revd's own format; omit --own-form";

/// Waits until the member has every write that was acknowledged before the call.
///
/// # Errors
/// Why it cannot confirm that within `limit`.
pub(super) async fn confirm_current(connection: Connection, limit: Duration) -> Result<(), String> {
    let read = RangeRequest { key: "\0".into(), count_only: true, ..RangeRequest::default() };
    let mut client = KvClient::new(connection);
    match tokio::time::timeout(limit, client.range(read)).await {
        Ok(read) => read.map(drop).map_err(|status| status.message().to_owned()),
        Err(_) => Err("a linearizable read has timed out".to_owned()),
    }
}

/// Saves a snapshot at `path`, and returns the version that the server reports. `progress` is
/// called for each part. After an error, or if the future is dropped, no new file remains.
/// `path` may be a pipe or `-`, and the extensions `.gz` and `.zst` select compression.
///
/// # Errors
/// A `tonic::Status` from the server, an I/O error, a failed verification, or a `path` that would
/// replace a member's file.
pub(super) async fn download_snapshot(
    connection: Connection,
    path: &Path,
    own_form: bool,
    mut progress: impl FnMut(&SnapshotResponse),
) -> Result<String, Box<dyn Error + Send + Sync>> {
    let mut client = MaintenanceClient::new(connection).max_decoding_message_size(usize::MAX);
    let mut request = tonic::Request::new(SnapshotRequest {});
    if own_form {
        request.metadata_mut().insert(OWN_FORM_KEY, MetadataValue::from_static("true"));
    }
    let mut parts = client.snapshot(request).await?.into_inner();
    let mut output = create_output(path)?.binary()?;
    let (mut hasher, mut unverified, mut version) = (Context::new(&SHA256), Vec::new(), None);
    while let Some(part) = parts.message().await? {
        if own_form && version.is_none() && !part.blob.starts_with(OWN_FORM_MAGIC) {
            return Err(NO_OWN_FORM.into());
        }
        output.write_all(&part.blob)?;
        unverified.extend_from_slice(&part.blob);
        if own_form {
            verify_chunks(&mut unverified)?;
        } else {
            let data = unverified.len().saturating_sub(revd_bolt::HASH);
            hasher.update(unverified.drain(..data).as_slice());
        }
        progress(&part);
        version.get_or_insert(part.version);
    }
    match own_form {
        true if version.is_none() || !unverified.is_empty() => return Err(WRONG_CHECKSUM.into()),
        false if hasher.finish().as_ref() != unverified => return Err(WRONG_HASH.into()),
        _ => output.finish()?,
    }
    Ok(version.unwrap_or_default())
}

/// Verifies and removes the complete chunks of revd's own format. Each ends with its CRC-32C.
fn verify_chunks(bytes: &mut Vec<u8>) -> Result<(), &'static str> {
    while bytes.len() >= SNAPSHOT_HEADER_BYTES {
        let len = snapshot_chunk_len(bytes).map_err(|_| WRONG_CHECKSUM)?;
        let Some((chunk, checksum)) = bytes.get(..len).and_then(<[u8]>::split_last_chunk) else {
            break;
        };
        if crc32c::crc32c(chunk) != u32::from_le_bytes(*checksum) {
            return Err(WRONG_CHECKSUM);
        }
        bytes.drain(..len);
    }
    Ok(())
}
