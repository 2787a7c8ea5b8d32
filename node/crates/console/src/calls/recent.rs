//! Lists the past changes of a prefix by revision, newest first. A watch only reads forwards, so
//! this replays ever larger windows of the history until a page is full.

use std::collections::VecDeque;

use bytes::Bytes;
use revd_admin::read::Replay;
use revd_client::{KeyValue, Keys};
use serde_json::{Value, json};

use super::Context;
use crate::error::{Kind, Result};
use crate::store;
use crate::wire::{self, Arguments, Page};

const WINDOW_REVISIONS_MIN: i64 = 64;
const WINDOW_REVISIONS_MAX: i64 = 50_000;
/// How many revisions one window keeps, and how many changes of each.
const KEPT_REVISIONS_MAX: usize = 20;
const SHOWN_CHANGES_MAX: usize = 3;

/// The changes of one revision.
struct Group {
    revision: i64,
    count: u64,
    deletions: u64,
    changes: Vec<Value>,
    /// What all its keys start with.
    prefix: Bytes,
}

impl Group {
    fn new(kv: &KeyValue) -> Self {
        let prefix = Bytes::copy_from_slice(&kv.key);
        Self { revision: kv.mod_revision, count: 0, deletions: 0, changes: Vec::new(), prefix }
    }

    fn add(&mut self, kv: &KeyValue) {
        self.count += 1;
        self.deletions += u64::from(kv.version == 0);
        self.changes.extend((self.changes.len() < SHOWN_CHANGES_MAX).then(|| wire::change(kv)));
        self.prefix.truncate(self.prefix.iter().zip(&kv.key).take_while(|(a, b)| a == b).count());
    }
}

pub(super) async fn list(context: &Context) -> Result<Value> {
    let Context { client, arguments, .. } = context;
    let prefix = arguments.key("prefix")?;
    let keys = Keys::prefix(prefix.clone());
    if !context.may_read(&keys) {
        return Err(Kind::Denied.error("choose a prefix whose keys the user may all read"));
    }
    let (first, last) = store::revisions(client, &keys.into_wire().0).await?;
    let mut at = arguments.optional("from", Arguments::revision)?.unwrap_or(last).min(last);
    let (mut page, mut window) = (Page::new(), WINDOW_REVISIONS_MIN);
    while at > first {
        at = replay(context, &prefix, first.max(at - window), at, &mut page).await?;
        window = (window * 8).min(WINDOW_REVISIONS_MAX);
        if page.is_finished() || page.items.len() >= KEPT_REVISIONS_MAX {
            break;
        }
    }
    let next = (at > first).then(|| at.to_string());
    Ok(json!({ "revisions": page.items, "next": next, "isCompacted": first > 1 }))
}

/// Adds the newest revisions above `after` and up to `last`. Returns the revision to continue at.
async fn replay(
    context: &Context,
    prefix: &Bytes,
    mut after: i64,
    last: i64,
    page: &mut Page,
) -> Result<i64> {
    let replay = Replay::new(&context.client, Keys::prefix(prefix.clone()), store::limits()).await;
    let replay = replay.ok_or_else(|| Kind::Unavailable.error("cannot read the history; retry"))?;
    let mut groups = VecDeque::<Group>::new();
    let run = replay.run((after, last), prefix, "use `revctl history`", |kv, _| {
        if !kv.key.starts_with(prefix) {
            return Ok(());
        }
        if groups.front().is_none_or(|group| group.revision != kv.mod_revision) {
            groups.push_front(Group::new(&kv));
        }
        groups[0].add(&kv);
        if groups.len() > KEPT_REVISIONS_MAX {
            after = groups.pop_back().map_or(after, |group| group.revision);
        }
        Ok(())
    });
    run.await?;
    for Group { revision, count, deletions, changes, prefix } in groups {
        page.push(json!({
            "revision": revision.to_string(),
            "count": count,
            "deletions": deletions,
            "changes": changes,
            "prefix": wire::short_key(&prefix),
        }));
    }
    Ok(after)
}
