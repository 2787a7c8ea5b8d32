//! Lists the leases, with their remaining time and their keys.

use revd_client::Keys;
use serde_json::{Value, json};

use super::Context;
use crate::error::{Error, Result};
use crate::wire::{self, Arguments, Page};

/// On a follower, each lease takes a request to the leader.
const LEASES_MAX: usize = 25;
const SHOWN_KEYS_MAX: usize = 5;
const KEYS_BYTES_MAX: usize = 128 << 10;

pub(super) async fn list(context: &Context) -> Result<Value> {
    let from = context.arguments.optional("from", Arguments::id)?.unwrap_or(0);
    context.require_leader().await?;
    let leases = context.client.lease_list().await?.leases;
    let total = leases.len();
    let mut ids =
        Vec::from_iter(leases.into_iter().map(|it| it.id as u64).filter(|id| *id >= from));
    ids.sort_unstable();
    ids.truncate(LEASES_MAX + 1);
    ids.shrink_to_fit();
    let (mut page, mut ids) = (Page::new(), ids.into_iter());
    for id in ids.by_ref().take(LEASES_MAX) {
        if let Some(lease) = describe(context, id as i64).await? {
            page.push(lease);
        }
        if page.is_finished() {
            break;
        }
    }
    let next = ids.next().map(|id| format!("{id:x}"));
    Ok(json!({ "leases": page.items, "total": total, "next": next }))
}

pub(super) async fn revoke(Context { client, arguments, .. }: &Context) -> Result<Value> {
    let response = client.lease_revoke(arguments.id("lease")? as i64).await;
    response.map(|_| json!({})).map_err(Error::of_write)
}

/// Returns `None` if the lease has ended since it was listed.
async fn describe(context: &Context, id: i64) -> Result<Option<Value>> {
    let client = context.client.clone().with_message_limits(None, Some(KEYS_BYTES_MAX));
    let (lease, has_keys) = match client.lease_time_to_live(id, true).await {
        Err(error) if revd_admin::read::exceeds_limit(&error) => {
            (client.lease_time_to_live(id, false).await?, false)
        }
        lease => (lease?, true),
    };
    let keys = lease.keys.iter().take(SHOWN_KEYS_MAX).map(|key| wire::short_key(key));
    let description = json!({
        "id": format!("{id:x}"),
        "ttl": lease.ttl.max(0),
        "grantedTtl": lease.granted_ttl,
        "mayRevoke": lease.keys.iter().all(|key| context.may_write(&Keys::one(key.clone()))),
        "keyCount": has_keys.then_some(lease.keys.len()),
        "keys": keys.collect::<Value>(),
    });
    Ok((lease.granted_ttl > 0).then_some(description))
}
