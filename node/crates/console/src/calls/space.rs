//! Shows what takes the space, as current keys and as history, and frees that of the history.

use bytes::Bytes;
use revd_admin::du::{Counter, History, Node, Shape};
use revd_admin::read::Replay;
use revd_client::Keys;
use serde_json::{Value, json};

use super::Context;
use crate::error::{Error, Result};
use crate::store::{self, Cursor};
use crate::wire::key;

/// The levels of the picture, and the entries of each.
const DEPTH: usize = 2;
const TOP: usize = 12;
const NAME_BYTES_MAX: usize = 128;
/// The sorter of the history and a part of the replay, as a multiple of the database's size, and at
/// most.
const MEMORY_FACTOR: usize = 8;
const MEMORY_BYTES_MAX: usize = 32 << 20;

/// What the member knows without reading any key.
pub(super) async fn totals(context: &Context) -> Result<Value> {
    let key = context.require_readable(&Bytes::new())?.start().cloned().unwrap_or_default();
    let (first, last) = store::revisions(&context.client, &key).await?;
    let status = context.client.status().await?;
    Ok(json!({
        "bytes": status.db_size_in_use,
        "quota": (status.db_size_quota > 0).then_some(status.db_size_quota),
        "first": first.to_string(),
        "last": last.to_string(),
    }))
}

pub(super) async fn usage(context: &Context) -> Result<Value> {
    let Context { client, arguments, .. } = context;
    let prefix = arguments.key("prefix")?;
    let (ranges, keys) = (context.require_readable(&prefix)?, Keys::prefix(prefix.clone()));
    let _permit = context.shared.scan_permit().await?;
    let shape = Shape::new(prefix.len(), Bytes::from_static(b"/"), DEPTH, TOP);
    let status = client.status().await?;
    let bytes = (status.db_size_in_use as usize).saturating_mul(MEMORY_FACTOR);
    // With a small budget, the current data is still shown.
    let memory = context.host.reserve(bytes.min(MEMORY_BYTES_MAX)).ok();
    // A watch needs the permission for its whole range, and a plain learner serves none.
    let may_watch = context.may_read(&keys) && !context.is_plain_learner(&status);
    let replay = match memory.is_some() && may_watch {
        true => Replay::new(client, keys, store::limits()).await,
        false => None,
    };
    let (mut history, mut revision) = (None, 0);
    if let Some(replay) = replay {
        let span = store::revisions(client, ranges.start().unwrap_or(&prefix)).await?;
        history = Some(History::replay(replay, &prefix, span, &shape, drop).await?);
        revision = span.1;
    }
    let has_history = history.is_some();
    let (mut cursor, mut counter) =
        (Cursor::new(client, ranges, revision), Counter::new(shape, history));
    while let Some(kv) = cursor.next().await? {
        counter.add(&kv)?;
    }
    let mut usage = describe(&counter.finish()?);
    usage["hasHistory"] = has_history.into();
    Ok(usage)
}

fn describe(node: &Node) -> Value {
    let (name, is_cut) = key::start(&node.name, NAME_BYTES_MAX);
    json!({
        "name": name,
        "isCut": is_cut,
        "keys": node.usage.keys,
        "bytes": node.usage.bytes,
        "historyBytes": node.usage.stored_bytes.saturating_sub(node.usage.bytes),
        "children": node.children.iter().map(describe).collect::<Value>(),
    })
}

/// Does not wait for the space, which can take longer than a call may.
pub(super) async fn compact(Context { client, arguments, .. }: &Context) -> Result<Value> {
    let response = client.compact(arguments.revision("revision")?, false).await;
    response.map(|_| json!({})).map_err(Error::of_write)
}
