//! Counts the revisions that the store holds, by watching from the last compaction.
//!
//! A key's `version` cannot tell: it includes compacted revisions, and deleted keys have none. The
//! store holds each change after the compacted revision, and the value that each key had at that
//! revision. Such a value is either still current, or the previous value in the key's first change.

use revd_admin::du::{Shape, Tree, Usage};
use revd_admin::read::{NEEDS_ALL_KEYS, Replay, Scan, compacted_revision};
use revd_admin::sort::{Sorted, Sorter};
use revd_client::{Connection, KeyValue, Keys};

use crate::connect::Target;
use crate::failure::{Failure, Outcome};
use crate::output::terminal::{Unit, note, progress};

/// For every 1000 revisions that etcd sends, it reads all later ones while it blocks writes.
const ETCD_REVISIONS_MAX: i64 = 10_000;

pub(super) struct History {
    /// The oldest revision that can be read. Revision 1 is the empty store.
    pub(super) compacted: i64,
    /// The revisions and their bytes, by the deepest prefix that the tree shows.
    totals: Sorted<2>,
}

pub(super) fn bytes(kv: &KeyValue) -> u64 {
    (kv.key.len() + kv.value.len()) as u64
}

impl History {
    /// Reads the history up to the scan's revision. Unless `is_required`, returns `None` with a
    /// note where that could harm the cluster or is not permitted.
    pub(super) async fn read(
        target: &Target,
        scan: &Scan<Connection>,
        shape: &Shape,
        is_required: bool,
    ) -> Outcome<Option<Self>> {
        let compacted =
            compacted_revision(&scan.client, scan.limits, &scan.prefix, scan.revision).await?;
        let revisions = scan.revision - compacted;
        let skip = |why: String| match is_required {
            true => Err(Failure::error(format!("cannot count the history: {why}"))),
            false => {
                note(format_args!("The history is not counted: {why}"));
                Ok(None)
            }
        };
        if !is_required && revisions > ETCD_REVISIONS_MAX && !is_revd(target).await {
            return skip(format!(
                "reading its {revisions} revisions would delay etcd's writes; add --history to \
                 read them anyway"
            ));
        }
        let mut totals = Sorter::default();
        if revisions > 0 {
            let keys = Keys::prefix(scan.prefix.clone());
            let Some(replay) = Replay::new(&scan.client, keys, scan.limits).await else {
                return skip(NEEDS_ALL_KEYS.to_owned());
            };
            watch(scan, compacted, replay, |kv| {
                let [revisions, stored_bytes] = totals.entry(shape.deepest_prefix(&kv.key))?;
                (*revisions, *stored_bytes) = (*revisions + 1, *stored_bytes + bytes(kv));
                Ok(())
            })
            .await?;
        }
        Ok(Some(Self { compacted, totals: totals.finish()? }))
    }

    /// Adds the totals up to and including a key, or all that remain.
    pub(super) fn add_to(&mut self, tree: &mut Tree, last: Option<&[u8]>) -> Outcome {
        let is_due = |key: &[u8]| last.is_none_or(|last| key <= last);
        while let Some((key, [revisions, stored_bytes])) = self.totals.next_if(is_due)? {
            tree.add(&key, Usage::of_history(revisions, stored_bytes));
        }
        Ok(())
    }
}

/// Whether all members that respond are revd.
async fn is_revd(target: &Target) -> bool {
    let pages = target.endpoints.iter().map(|endpoint| target.http_get(endpoint, "/version"));
    let pages: Vec<_> = futures_util::future::join_all(pages).await.into_iter().flatten().collect();
    let names_revd = |page: &[u8]| String::from_utf8_lossy(page).contains("\"revd\"");
    !pages.is_empty() && pages.iter().all(|page| names_revd(page.body()))
}

/// Passes each stored revision of the prefix to `count`, except current values that are no newer
/// than the compacted revision.
async fn watch(
    scan: &Scan<Connection>,
    compacted: i64,
    mut replay: Replay<'_, Connection>,
    mut count: impl FnMut(&KeyValue) -> Outcome,
) -> Outcome {
    replay.prev_kv = compacted > 1;
    let bar = progress("Reading history", Unit::Items, Some((scan.revision - compacted) as u64));
    let visit = |kv: KeyValue, previous: Option<KeyValue>| -> Outcome {
        bar.set_position((kv.mod_revision - compacted).max(0) as u64);
        if !kv.key.starts_with(&scan.prefix) {
            return Ok(());
        }
        count(&kv)?;
        previous.iter().filter(|old| old.mod_revision <= compacted).try_for_each(&mut count)
    };
    replay.run((compacted, scan.revision), &scan.prefix, "add --history=false", visit).await
}
