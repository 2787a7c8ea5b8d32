//! The changes since the browser's last poll, read from the history. No watch stays open, so a
//! paused or slow browser holds nothing.
//!
//! The client's `Watch` would decode a whole revision at once, which can have a million deletions.
//! This module reads the fragments one by one, and stops at a limit.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use prost::Message;
use revd_api::etcdserverpb::watch_client::WatchClient;
use revd_api::etcdserverpb::watch_request::RequestUnion::{CreateRequest, ProgressRequest};
use revd_api::etcdserverpb::{WatchCreateRequest, WatchProgressRequest, WatchRequest};
use revd_client::{Event, Keys, request};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::Context;
use super::tree::matcher;
use crate::error::{Kind, Result};
use crate::store;
use crate::wire::{self, Arguments};

const SHOWN_MAX: usize = 50;

/// Beyond these limits, the response reports a gap.
const EXAMINED_MAX: usize = 20_000;
const TIMEOUT: Duration = Duration::from_secs(2);

/// The member ignores progress requests until the watch has caught up.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Default)]
struct Found {
    newest: VecDeque<Value>,
    matches: usize,
}

pub(super) async fn list(context: &Context) -> Result<Value> {
    let (keys, mut found) = (Keys::prefix(context.arguments.key("prefix")?), Found::default());
    let matches = matcher(&context.arguments.key("text")?);
    let (_, last) = store::count(&context.client, keys.clone(), 0).await?;
    let after = context.arguments.optional("after", Arguments::revision)?.unwrap_or(last);
    let mut is_complete = after == last;
    if after < last {
        let read = read(context, keys, after, last, matches, &mut found);
        is_complete = match timeout(TIMEOUT, read).await {
            // A revision that exceeds the memory budget would fail every later poll too.
            Ok(Err(error)) if error.kind == Kind::Busy => false,
            result => result.unwrap_or(Ok(false))?,
        };
    }
    Ok(json!({
        "omitted": found.matches - found.newest.len(),
        "changes": found.newest,
        "revision": last.to_string(),
        "hasGap": !is_complete,
    }))
}

/// Returns whether it has examined all changes up to `last`.
async fn read(
    context: &Context,
    keys: Keys,
    after: i64,
    last: i64,
    matches: impl Fn(&[u8]) -> bool,
    found: &mut Found,
) -> Result<bool> {
    let create =
        WatchCreateRequest { start_revision: after + 1, fragment: true, ..request::watch(keys) };
    let progress = stream::repeat(()).then(|()| async {
        sleep(PROGRESS_INTERVAL).await;
        ProgressRequest(WatchProgressRequest {})
    });
    let requests = stream::iter([CreateRequest(create)]).chain(progress);
    let requests = requests.map(|it| WatchRequest { request_union: Some(it) });
    let client = WatchClient::new(context.client.channel().clone());
    let responses = client.max_decoding_message_size(usize::MAX).watch(requests).await?;
    let (mut responses, mut examined) = (responses.into_inner(), 0);
    while let Some(response) = responses.message().await?.filter(|it| !it.canceled) {
        let is_progress = response.events.is_empty() && !response.created;
        let mut reached = response.header.filter(|_| is_progress).map_or(0, |it| it.revision);
        let mut newest = Vec::new();
        examined += response.events.len();
        for event in response.events.into_iter().rev() {
            let kv = Event::decode(event)?.kv.unwrap_or_default();
            reached = reached.max(kv.mod_revision - i64::from(response.fragment));
            if kv.mod_revision <= last && matches(&kv.key) {
                found.matches += 1;
                newest.extend((newest.len() < SHOWN_MAX).then(|| wire::change(&kv)));
            }
        }
        found.newest.extend(newest.into_iter().rev());
        found.newest.drain(..found.newest.len().saturating_sub(SHOWN_MAX));
        if reached >= last || examined >= EXAMINED_MAX {
            return Ok(reached >= last);
        }
    }
    Ok(false)
}
