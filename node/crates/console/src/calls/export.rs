//! A prefix as a download, in the format of `revctl export`. It is read twice at one revision,
//! because the response must start with its length.

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use revd_admin::record;
use revd_client::Keys;
use serde_json::{Value, json};

use super::Context;
use super::audit::AuditEntry;
use super::download::{self, Parts, Subject};
use crate::error::Result;
use crate::store::{self, Cursor};
use crate::wire::merge;

pub(super) const METHOD: &str = "ConsoleExport";
const PART_BYTES: usize = 256 << 10;

#[derive(Clone)]
pub(super) struct Measured {
    pub(super) prefix: Bytes,
    revision: i64,
    length: u64,
}

pub(super) async fn ticket(context: &Context) -> Result<Value> {
    let prefix = context.arguments.key("prefix")?;
    let ranges = match context.require_readable(&prefix) {
        Ok(ranges) => ranges,
        Err(denied) => return AuditEntry::new(context, METHOD).finish(Err(denied)),
    };
    let _limits = (context.shared.scan_permit().await?, context.host.reserve(8 * PART_BYTES)?);
    let readable = Keys::one(ranges.start().cloned().unwrap_or_default());
    let (_, revision) = store::count(&context.client, readable, 0).await?;
    let mut cursor = Cursor::new(&context.client, ranges, revision);
    let (mut length, mut keys) = (0, 0);
    while let Some((part, count)) = next_part(&mut cursor).await? {
        (length, keys) = (length + part.len() as u64, keys + count);
    }
    let is_whole = context.may_read(&Keys::prefix(prefix.clone()));
    let ticket = download::ticket(context, Subject::Export(Measured { prefix, revision, length }));
    Ok(merge(
        ticket,
        json!({ "keys": keys, "revision": revision.to_string(), "isWhole": is_whole }),
    ))
}

/// Returns the length and the content.
pub(super) fn open(context: &Context, measured: Measured) -> Result<(u64, Parts)> {
    let ranges = context.require_readable(&measured.prefix)?;
    let cursor = Cursor::new(&context.client, ranges, measured.revision);
    let parts = stream::try_unfold(cursor, |mut cursor| async {
        Ok(next_part(&mut cursor).await?.map(|(part, _)| (part.into(), cursor)))
    });
    Ok((measured.length, parts.boxed()))
}

/// The next lines, and their number.
async fn next_part(cursor: &mut Cursor) -> Result<Option<(Vec<u8>, u64)>> {
    let (mut lines, mut count) = (Vec::new(), 0);
    while lines.len() < PART_BYTES
        && let Some(kv) = cursor.next().await?
    {
        record::write(&kv, &mut lines);
        count += 1;
    }
    Ok((count > 0).then_some((lines, count)))
}
