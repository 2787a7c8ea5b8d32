//! A snapshot as a download.

use futures_util::{StreamExt, stream};
use serde_json::Value;

use super::Context;
use super::audit::AuditEntry;
use super::download::{self, Parts, Subject};
use crate::error::{Kind, Result};

pub(super) const METHOD: &str = "ConsoleSnapshot";
/// The SHA-256 hash follows the bytes that the parts announce.
const HASH_BYTES: u64 = 32;

pub(super) fn ticket(context: &Context) -> Result<Value> {
    if !context.caller.is_admin {
        let denied = Kind::Denied.error("permission denied: a snapshot needs the role root");
        return AuditEntry::new(context, METHOD).finish(Err(denied));
    }
    Ok(download::ticket(context, Subject::Snapshot))
}

/// Returns the length and the content.
pub(super) async fn open(context: &Context) -> Result<(u64, Parts)> {
    let mut snapshot = context.client.snapshot().await?;
    let first =
        snapshot.next().await?.ok_or_else(|| Kind::Failed.error("the snapshot is empty"))?;
    let length = first.blob.len() as u64 + first.remaining_bytes + HASH_BYTES;
    let rest = stream::try_unfold(snapshot, |mut snapshot| async {
        Ok(snapshot.next().await?.map(|part| (part.blob, snapshot)))
    });
    Ok((length, stream::iter([Ok(first.blob)]).chain(rest).boxed()))
}
