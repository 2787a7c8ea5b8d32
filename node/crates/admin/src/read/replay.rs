//! Reads a cluster's past changes with a watch that ends at a given revision.

use std::time::Duration;

use bytes::Bytes;
use revd_client::etcdserverpb::WatchCreateRequest;
use revd_client::{Channel, Client, Error, Event, KeyValue, Keys, Notification, request};
use tokio::time::{Instant, timeout};

use super::Limits;
use super::scan::{failure, is_compacted};
use crate::failure::{Failure, Outcome};

/// A server ignores progress requests until the watch has caught up, so they are repeated.
const PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(2);
const PROGRESS_INTERVAL_MAX: Duration = Duration::from_millis(50);

/// Only a restore by revd gives a cluster such revisions.
const RESTORED_REVISION_MIN: i64 = 1_000_000_000_000;

/// Why [`Replay::new`] returns `None`.
pub const NEEDS_ALL_KEYS: &str = "this etcd release needs a user who may read all keys";

/// Reads past changes with a watch that ends at a given revision.
pub struct Replay<'a, C> {
    client: &'a Client<C>,
    keys: Keys,
    trusts_progress: bool,
    timeout: Duration,
    /// Whether each change comes with the key's previous version.
    pub prev_kv: bool,
}

impl<'a, C: Channel> Replay<'a, C> {
    /// Returns `None` for the reason in [`NEEDS_ALL_KEYS`].
    pub async fn new(client: &'a Client<C>, keys: Keys, limits: Limits) -> Option<Self> {
        let trusts_progress = has_ordered_progress(client).await;
        if !trusts_progress && keys != Keys::all() && !may_read_all(client, limits).await {
            return None;
        }
        // Without progress notifications, only an event shows that the last revision was reached,
        // and that event may be for any key.
        let keys = if trusts_progress { keys } else { Keys::all() };
        Some(Self { client, keys, trusts_progress, timeout: limits.timeout, prev_kv: false })
    }

    /// Visits the changes above the revision `after`, up to `last`. They can include other keys
    /// than the requested ones. An error names the `prefix`, or suggests the `alternative`.
    pub async fn run(
        self,
        (after, last): (i64, i64),
        prefix: &[u8],
        alternative: &str,
        mut visit: impl FnMut(KeyValue, Option<KeyValue>) -> Outcome,
    ) -> Outcome {
        let mut watch = self.client.watch_in_parts(WatchCreateRequest {
            start_revision: after + 1,
            prev_kv: self.prev_kv,
            ..request::watch(self.keys)
        });
        let (mut reached, mut last_response) = (after, Instant::now());
        let mut interval = PROGRESS_INTERVAL_MIN;
        while reached < last {
            let Ok(next) = timeout(interval, watch.next_notification()).await else {
                if last_response.elapsed() > self.timeout {
                    return Err(Failure::error(format!(
                        "the cluster sent no history for {:?}; raise --command-timeout, or \
                         {alternative}",
                        self.timeout
                    )));
                }
                if self.trusts_progress {
                    watch.request_progress();
                }
                interval = (interval * 2).min(PROGRESS_INTERVAL_MAX);
                continue;
            };
            let Notification { changes, is_partial, .. } =
                next.map_err(|error| watch_failure(error, prefix, last, alternative))?;
            if !changes.events.is_empty() {
                // The watch may have caught up with these.
                interval = PROGRESS_INTERVAL_MIN;
            } else if self.trusts_progress {
                reached = changes.header.revision;
            }
            for Event { kv, prev_kv, .. } in changes.events {
                let kv = kv.unwrap_or_default();
                reached = kv.mod_revision - i64::from(is_partial);
                if kv.mod_revision <= last {
                    visit(kv, prev_kv)?;
                }
            }
            last_response = Instant::now();
        }
        Ok(())
    }
}

/// The oldest readable revision. Later ones may have been skipped by a restore.
pub async fn oldest_revision(
    client: &Client<impl Channel>,
    limits: Limits,
    prefix: &Bytes,
    current: i64,
) -> Outcome<i64> {
    let first = compacted_revision(client, limits, prefix, current).await?;
    if first < RESTORED_REVISION_MIN {
        return Ok(first);
    }
    let probe = limits.probe(prefix, 1);
    let key = Keys::one(probe.key.clone());
    match client.range(probe).await {
        Err(error) if is_compacted(&error) => {}
        read => return Ok(read.map(|_| 1)?),
    }
    match timeout(limits.timeout, client.watch_from(key, 1).next()).await {
        Ok(Err(Error::Compacted { revision, .. })) => Ok(revision),
        _ => Ok(first),
    }
}

/// Finds the revision from which on all can be read. Bisection needs no administrator's
/// permissions, and is cheaper for etcd than a watch.
pub async fn compacted_revision(
    client: &Client<impl Channel>,
    limits: Limits,
    prefix: &Bytes,
    current: i64,
) -> Outcome<i64> {
    let (mut low, mut high) = (1, current);
    while low < high {
        let middle = low + (high - low) / 2;
        match client.range(limits.probe(prefix, middle)).await {
            Ok(_) => high = middle,
            Err(error) if is_compacted(&error) => low = middle + 1,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(low)
}

/// Whether a progress notification follows the events that it covers. The releases that may send it
/// earlier show their status to every user.
async fn has_ordered_progress(client: &Client<impl Channel>) -> bool {
    let status = match client.status().await {
        Ok(status) => status,
        Err(error) => return !error.is_transient(),
    };
    let version: Vec<u32> = status.version.split('.').map_while(|part| part.parse().ok()).collect();
    !matches!(version[..], [3, ..4, ..] | [3, 4, ..31] | [3, 5, ..13])
}

async fn may_read_all(client: &Client<impl Channel>, limits: Limits) -> bool {
    client.range(limits.count(Keys::all(), 0)).await.is_ok()
}

fn watch_failure(error: Error, prefix: &[u8], last: i64, alternative: &str) -> Failure {
    match error {
        Error::Compacted { revision, .. } => Failure::error(format!(
            "the history was compacted up to revision {revision} while it was being read; run the \
             command again, or {alternative}"
        )),
        other => failure(other, prefix, last),
    }
}
