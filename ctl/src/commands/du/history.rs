//! Counts the revisions that the store holds, by watching from the last compaction.
//!
//! A key's `version` cannot tell: it includes compacted revisions, and deleted keys have none. The
//! store holds each change after the compacted revision, and the value that each key had at that
//! revision. Such a value is either still current, or the previous value in the key's first change.

use std::time::Duration;

use revd_client::etcdserverpb::WatchCreateRequest;
use revd_client::{Error, Event, KeyValue, Keys, request};
use tokio::time::{Instant, timeout};

use super::tree::{Shape, Tree, Usage};
use crate::commands::transfer::scan::{Scan, failure, is_compacted, probe};
use crate::commands::transfer::sorter::{Sorted, Sorter};
use crate::connect::Target;
use crate::failure::{Failure, Outcome};
use crate::output::terminal::{Unit, note, progress};

/// For every 1000 revisions that etcd sends, it reads all later ones while it blocks writes.
const ETCD_REVISIONS_MAX: i64 = 10_000;
/// A server ignores progress requests until the watch has caught up, so they are repeated.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(50);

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
        scan: &Scan,
        shape: &Shape,
        is_required: bool,
    ) -> Outcome<Option<Self>> {
        let compacted = compacted_revision(scan).await?;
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
            let trusts_progress = has_ordered_progress(scan).await;
            if !trusts_progress && !scan.prefix.is_empty() && !may_read_all(scan).await {
                return skip("this etcd release needs a user who may read all keys".to_owned());
            }
            watch(scan, compacted, trusts_progress, |kv| {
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
            tree.add(&key, Usage { revisions, stored_bytes, ..Usage::default() });
        }
        Ok(())
    }
}

/// Finds the oldest readable revision by bisection, which needs no administrator's permissions.
async fn compacted_revision(scan: &Scan) -> Outcome<i64> {
    let (mut low, mut high) = (1, scan.revision);
    while low < high {
        let middle = low + (high - low) / 2;
        match scan.client.range(probe(&scan.prefix, middle)).await {
            Ok(_) => high = middle,
            Err(error) if is_compacted(&error) => low = middle + 1,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(low)
}

/// Whether all members that respond are revd.
async fn is_revd(target: &Target) -> bool {
    let pages = target.endpoints.iter().map(|endpoint| target.http_get(endpoint, "/version"));
    let pages: Vec<_> = futures_util::future::join_all(pages).await.into_iter().flatten().collect();
    let names_revd = |page: &[u8]| String::from_utf8_lossy(page).contains("\"revd\"");
    !pages.is_empty() && pages.iter().all(|page| names_revd(page.body()))
}

/// Whether a progress notification follows the events that it covers. The releases that may send it
/// earlier show their status to every user.
async fn has_ordered_progress(scan: &Scan) -> bool {
    let status = match scan.client.status().await {
        Ok(status) => status,
        Err(error) => return !error.is_transient(),
    };
    let version: Vec<u32> = status.version.split('.').map_while(|part| part.parse().ok()).collect();
    !matches!(version[..], [3, ..4, ..] | [3, 4, ..31] | [3, 5, ..13])
}

async fn may_read_all(scan: &Scan) -> bool {
    let all = request::get(Keys::all());
    let count = revd_client::etcdserverpb::RangeRequest { count_only: true, ..all };
    scan.client.range(count).await.is_ok()
}

/// Passes each stored revision of the prefix to `count`, except current values that are no newer
/// than the compacted revision.
async fn watch(
    scan: &Scan,
    compacted: i64,
    trusts_progress: bool,
    mut count: impl FnMut(&KeyValue) -> Outcome,
) -> Outcome {
    // Without progress notifications, only an event shows that the last revision was reached, and
    // that event may be for any key.
    let keys = if trusts_progress { Keys::prefix(scan.prefix.clone()) } else { Keys::all() };
    let mut watch = scan.client.watch_all(vec![WatchCreateRequest {
        start_revision: compacted + 1,
        prev_kv: compacted > 1,
        fragment: true,
        ..request::watch(keys)
    }]);
    let bar = progress("Reading history", Unit::Items, Some((scan.revision - compacted) as u64));
    let (mut reached, mut last_response) = (compacted, Instant::now());
    while reached < scan.revision {
        let Ok(notification) = timeout(PROGRESS_INTERVAL, watch.next_notification()).await else {
            if last_response.elapsed() > scan.timeout {
                return Err(Failure::error(format!(
                    "the cluster sent no history for {:?}; raise --command-timeout, or add \
                     --history=false",
                    scan.timeout
                )));
            }
            if trusts_progress {
                watch.request_progress();
            }
            continue;
        };
        let changes = notification.map_err(|error| watch_failure(error, scan))?.changes;
        if changes.events.is_empty() && trusts_progress {
            reached = changes.header.revision;
        }
        for Event { kv, prev_kv, .. } in changes.events {
            let kv = kv.unwrap_or_default();
            reached = kv.mod_revision;
            if reached <= scan.revision && kv.key.starts_with(&scan.prefix) {
                count(&kv)?;
                prev_kv
                    .iter()
                    .filter(|old| old.mod_revision <= compacted)
                    .try_for_each(&mut count)?;
            }
        }
        bar.set_position((reached - compacted).max(0) as u64);
        last_response = Instant::now();
    }
    Ok(())
}

fn watch_failure(error: Error, scan: &Scan) -> Failure {
    match error {
        Error::Compacted { revision, .. } => Failure::error(format!(
            "the history was compacted up to revision {revision} while it was being read; run the \
             command again, or add --history=false"
        )),
        other => failure(other, &scan.prefix, scan.revision),
    }
}
