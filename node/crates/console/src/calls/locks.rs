//! Finds locks and elections. The store has no list of them: each holder or waiter has the key
//! `NAME/LEASE`, attached to that lease, and the oldest key of a name holds the lock.

use bytes::Bytes;
use revd_client::{KeyValue, Keys};
use serde_json::{Value, json};

use super::Context;
use crate::error::Result;
use crate::store;
use crate::wire::{self, Page, key, merge};

const SHOWN_MAX: usize = 10;

/// Splits a key into `NAME/` and the lease that it names.
fn parse(key: &Bytes) -> Option<(Bytes, i64)> {
    let at = memchr::memrchr(b'/', key)? + 1;
    let lease = i64::from_str_radix(str::from_utf8(&key[at..]).ok()?, 16).ok()?;
    (key[at] != b'0').then(|| (key.slice(..at), lease))
}

fn queue_of(kv: &KeyValue) -> Option<Bytes> {
    parse(&kv.key).filter(|(_, lease)| *lease == kv.lease && *lease != 0).map(|(queue, _)| queue)
}

pub(super) async fn list(context: &Context) -> Result<Value> {
    let (cursor, total) = context.cursor(&context.arguments.key("prefix")?, 0).await?;
    let (mut cursor, mut page, mut scanned) = (cursor.keys_only(true), Page::new(), 0);
    let (mut has_leader, mut known) = (context.require_leader().await.is_ok(), Vec::new());
    while let Some(kv) = cursor.next().await? {
        scanned += 1;
        if parse(&kv.key).is_some_and(|(queue, _)| !known.contains(&queue))
            && let Some(queue) = cursor.complete(kv).await?.as_ref().and_then(queue_of)
        {
            if let Some(lock) = describe(context, &queue, &mut has_leader).await? {
                page.push(lock);
            }
            known.push(Bytes::copy_from_slice(&queue));
        }
        if page.is_finished() {
            break;
        }
    }
    let next = cursor.position().map(key::escape);
    Ok(json!({ "locks": page.items, "scanned": scanned, "total": total, "next": next }))
}

/// Returns `None` if the lock has been released.
async fn describe(context: &Context, name: &Bytes, has_leader: &mut bool) -> Result<Option<Value>> {
    // Like the clients, this counts every key below the name as a member of the queue.
    let (oldest, length) = context.readable(name).oldest(&context.client, SHOWN_MAX).await?;
    let may_revoke = oldest.first().is_some_and(|it| context.may_write(&Keys::one(it.key.clone())));
    let mut queue = Vec::new();
    for listed in oldest {
        // One request for each value, because they can be large.
        let kv = store::get(&context.client, &listed.key, 0).await?;
        let Some(KeyValue { create_revision, lease, value, .. }) =
            kv.filter(|kv| kv.create_revision == listed.create_revision)
        else {
            continue;
        };
        let mut ttl = None;
        if *has_leader {
            ttl = context.client.lease_time_to_live(lease, false).await.ok().map(|it| it.ttl);
            *has_leader = ttl.is_some();
        }
        queue.push(json!({
            "lease": format!("{lease:x}"),
            "ttl": ttl.filter(|ttl| *ttl >= 0),
            "revision": create_revision.to_string(),
            "preview": wire::preview(&value),
        }));
    }
    let name = wire::short_key(&name[..name.len() - 1]);
    let details = json!({ "length": length, "mayRevoke": may_revoke, "queue": queue });
    Ok((length > 0).then(|| merge(name, details)))
}
