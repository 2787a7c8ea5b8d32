//! Counts the revisions that a store holds, and merges them with its current keys.
//!
//! A key's `version` cannot tell: it includes compacted revisions, and deleted keys have none. The
//! store holds each change after the compacted revision, and the value that each key had at that
//! revision. Such a value is either still current, or the previous value in the key's first change.
//!
//! The history arrives in the order of revisions, so it is read first and sorted by key.

use bytes::Bytes;
use revd_client::{Channel, KeyValue};

use super::{Node, Shape, Tree, Usage};
use crate::failure::Outcome;
use crate::history::{Scope, Source};
use crate::read::Replay;
use crate::sort::{Sorted, Sorter};

/// The stored revisions of a prefix.
pub struct History {
    /// Current values up to this revision are not in the totals.
    counted_after: i64,
    /// The revisions and their bytes, by the deepest prefix that the tree shows.
    totals: Sorted<2>,
}

fn bytes(kv: &KeyValue) -> u64 {
    (kv.key.len() + kv.value.len()) as u64
}

fn count(totals: &mut Sorter<2>, shape: &Shape, kv: &KeyValue) -> Outcome {
    let [revisions, stored_bytes] = totals.entry(shape.deepest_prefix(&kv.key))?;
    (*revisions, *stored_bytes) = (*revisions + 1, *stored_bytes + bytes(kv));
    Ok(())
}

impl History {
    /// Watches a cluster from its compacted revision up to `last`. `progress` receives revisions.
    pub async fn replay(
        mut replay: Replay<'_, impl Channel>,
        prefix: &Bytes,
        (compacted, last): (i64, i64),
        shape: &Shape,
        progress: impl Fn(i64),
    ) -> Outcome<Self> {
        let mut totals = Sorter::default();
        replay.prev_kv = compacted > 1;
        let visit = |kv: KeyValue, previous: Option<KeyValue>| {
            progress(kv.mod_revision);
            let previous = previous.filter(|old| old.mod_revision <= compacted);
            let mut stored = previous.iter().chain([&kv]).filter(|it| it.key.starts_with(prefix));
            stored.try_for_each(|kv| count(&mut totals, shape, kv))
        };
        replay.run((compacted, last), prefix, "run `revctl du --history=false`", visit).await?;
        Ok(Self { counted_after: compacted, totals: totals.finish()? })
    }

    /// Reads a snapshot, whose changes start with the versions that its compaction has kept.
    pub fn of_snapshot(
        source: &mut dyn Source,
        scope: &Scope,
        last: i64,
        shape: &Shape,
    ) -> Outcome<Self> {
        let mut totals = Sorter::default();
        source.changes(scope, 0, last, &mut |_, kv| count(&mut totals, shape, &kv))?;
        Ok(Self { counted_after: 0, totals: totals.finish()? })
    }
}

/// Builds the tree from the current keys, and from the history if there is one.
pub struct Counter {
    tree: Tree,
    history: Option<History>,
}

impl Counter {
    /// The history must have been read with the same shape.
    pub fn new(shape: Shape, history: Option<History>) -> Self {
        Self { tree: Tree::new(shape), history }
    }

    /// Counts a current key. The keys must ascend.
    pub fn add(&mut self, kv: &KeyValue) -> Outcome {
        self.add_history(Some(&kv.key))?;
        let mut usage = Usage::of_key(bytes(kv));
        if self.history.as_ref().is_some_and(|it| kv.mod_revision <= it.counted_after) {
            usage += Usage::of_history(1, usage.bytes);
        }
        self.tree.add(&kv.key, usage);
        Ok(())
    }

    /// Returns the root.
    pub fn finish(mut self) -> Outcome<Node> {
        self.add_history(None)?;
        Ok(self.tree.finish())
    }

    /// Adds the totals up to and including a key, or all that remain.
    fn add_history(&mut self, last: Option<&[u8]>) -> Outcome {
        let Some(history) = &mut self.history else { return Ok(()) };
        let is_due = |key: &[u8]| last.is_none_or(|last| key <= last);
        while let Some((key, [revisions, stored_bytes])) = history.totals.next_if(is_due)? {
            self.tree.add(&key, Usage::of_history(revisions, stored_bytes));
        }
        Ok(())
    }
}
