//! Lists the versions of a key, newest first.

use std::collections::VecDeque;

use bytes::Bytes;
use revd_admin::read::Replay;
use revd_client::Keys;
use serde_json::{Value, json};

use super::Context;
use crate::error::{Kind, Result};
use crate::store;
use crate::wire::{self, Arguments, Page};

/// How much of the history one step replays, and how many versions it keeps.
const WINDOW_REVISIONS: i64 = 50_000;
const WINDOW_VERSIONS_MAX: usize = 20;

pub(super) async fn span(context: &Context) -> Result<Value> {
    let key = context.require_readable(&Bytes::new())?.start().cloned().unwrap_or_default();
    let (first, last) = store::revisions(&context.client, &key).await?;
    Ok(json!({ "first": first.to_string(), "last": last.to_string() }))
}

/// While the key exists, one read finds the previous version. Only a deletion takes a replay.
pub(super) async fn list(context: &Context) -> Result<Value> {
    let Context { client, arguments, .. } = context;
    let (key, from) = (arguments.key("key")?, arguments.optional("from", Arguments::revision)?);
    let (first, last) = store::revisions(client, &key).await?;
    let (mut page, mut at) = (Page::new(), from.unwrap_or(last).min(last));
    while at >= first {
        at = match store::get(client, &key, at).await? {
            Some(kv) => {
                page.push(wire::change(&kv));
                kv.mod_revision - 1
            }
            None if at == first => at - 1,
            // The browser can show these while a long replay runs.
            None if from.is_none() && !page.items.is_empty() => break,
            None => replay(context, &key, first.max(at - WINDOW_REVISIONS), at, &mut page).await?,
        };
        if page.is_finished() {
            break;
        }
    }
    let next = (at >= first).then(|| at.to_string());
    Ok(json!({ "versions": page.items, "next": next, "isCompacted": first > 1 }))
}

/// Adds the newest changes above `after` and up to `last`. Returns the revision to continue at.
async fn replay(
    context: &Context,
    key: &Bytes,
    mut after: i64,
    last: i64,
    page: &mut Page,
) -> Result<i64> {
    let replay = Replay::new(&context.client, Keys::one(key.clone()), store::limits()).await;
    let replay = replay.ok_or_else(|| Kind::Unavailable.error("cannot read the history; retry"))?;
    let mut found = VecDeque::new();
    let run = replay.run((after, last), key, "use `revctl history`", |kv, _| {
        if kv.key == key {
            found.push_front((kv.mod_revision, wire::change(&kv)));
        }
        if found.len() > WINDOW_VERSIONS_MAX {
            after = found.pop_back().map_or(after, |(revision, _)| revision);
        }
        Ok(())
    });
    run.await?;
    found.into_iter().for_each(|(_, version)| page.push(version));
    Ok(after)
}
