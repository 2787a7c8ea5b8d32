//! Reads a cluster's past changes with a watch that ends at a given revision.

use std::time::Duration;

use bytes::Bytes;
use revd_client::etcdserverpb::{RangeRequest, WatchCreateRequest};
use revd_client::{Client, Connection, Error, Event, KeyValue, Keys, request};
use tokio::time::{Instant, timeout};

use super::scan::{failure, is_compacted, probe};
use crate::failure::{Failure, Outcome};

/// A server ignores progress requests until the watch has caught up, so they are repeated.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(50);

/// Why [`Replay::new`] returns `None`.
pub(crate) const NEEDS_ALL_KEYS: &str = "this etcd release needs a user who may read all keys";

pub(crate) struct Replay<'a> {
    client: &'a Client<Connection>,
    keys: Keys,
    trusts_progress: bool,
    timeout: Duration,
    /// Whether each change comes with the key's previous version.
    pub(crate) prev_kv: bool,
}

impl<'a> Replay<'a> {
    pub(crate) async fn new(
        client: &'a Client<Connection>,
        keys: Keys,
        timeout: Duration,
    ) -> Option<Self> {
        let trusts_progress = has_ordered_progress(client).await;
        if !trusts_progress && keys != Keys::all() && !may_read_all(client).await {
            return None;
        }
        // Without progress notifications, only an event shows that the last revision was reached,
        // and that event may be for any key.
        let keys = if trusts_progress { keys } else { Keys::all() };
        Some(Self { client, keys, trusts_progress, timeout, prev_kv: false })
    }

    /// Visits the changes above the revision `after`, up to `last`. They can include other keys
    /// than the requested ones. An error names the `prefix`, or suggests the `alternative`.
    pub(crate) async fn run(
        self,
        (after, last): (i64, i64),
        prefix: &[u8],
        alternative: &str,
        mut visit: impl FnMut(KeyValue, Option<KeyValue>) -> Outcome,
    ) -> Outcome {
        let mut watch = self.client.watch_all(vec![WatchCreateRequest {
            start_revision: after + 1,
            prev_kv: self.prev_kv,
            fragment: true,
            ..request::watch(self.keys)
        }]);
        let (mut reached, mut last_response) = (after, Instant::now());
        while reached < last {
            let Ok(next) = timeout(PROGRESS_INTERVAL, watch.next_notification()).await else {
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
                continue;
            };
            let changes =
                next.map_err(|error| watch_failure(error, prefix, last, alternative))?.changes;
            if changes.events.is_empty() && self.trusts_progress {
                reached = changes.header.revision;
            }
            for Event { kv, prev_kv, .. } in changes.events {
                let kv = kv.unwrap_or_default();
                reached = kv.mod_revision;
                if reached <= last {
                    visit(kv, prev_kv)?;
                }
            }
            last_response = Instant::now();
        }
        Ok(())
    }
}

/// Finds the oldest readable revision by bisection, which needs no administrator's permissions.
pub(crate) async fn compacted_revision(
    client: &Client<Connection>,
    prefix: &Bytes,
    current: i64,
) -> Outcome<i64> {
    let (mut low, mut high) = (1, current);
    while low < high {
        let middle = low + (high - low) / 2;
        match client.range(probe(prefix, middle)).await {
            Ok(_) => high = middle,
            Err(error) if is_compacted(&error) => low = middle + 1,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(low)
}

/// Whether a progress notification follows the events that it covers. The releases that may send it
/// earlier show their status to every user.
async fn has_ordered_progress(client: &Client<Connection>) -> bool {
    let status = match client.status().await {
        Ok(status) => status,
        Err(error) => return !error.is_transient(),
    };
    let version: Vec<u32> = status.version.split('.').map_while(|part| part.parse().ok()).collect();
    !matches!(version[..], [3, ..4, ..] | [3, 4, ..31] | [3, 5, ..13])
}

async fn may_read_all(client: &Client<Connection>) -> bool {
    client.range(RangeRequest { count_only: true, ..request::get(Keys::all()) }).await.is_ok()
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
