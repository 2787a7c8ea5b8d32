//! Watch broadcasts: each fans the events of one server watch out to many client watchers.
//!
//! Watchers with the same key range and auth token share a broadcast, unless they need events
//! that it has already delivered. A watcher that starts at a past revision, or has fallen behind,
//! joins a broadcast that is catching up and is shortly before the revision that the watcher needs.
//! If there is none, a new broadcast starts at that revision. Once it is level with another
//! broadcast, the smaller of the two is merged into the larger. Past events thus always come from
//! the servers, and the proxy stores no event history.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use revd_api::etcdserverpb::ResponseHeader;
use revd_net::task::boxed;
use tokio::sync::Notify;

use super::server_watch;
use super::stream::WatchStream;
use super::table::{Table, Watcher};
use crate::grpc::metrics::Metrics;
use crate::grpc::namespace::Namespace;
use crate::grpc::upstream::Upstream;
use crate::grpc::work::pace;

/// All broadcasts of the proxy. Cheap to clone.
#[derive(Clone)]
pub(in crate::grpc) struct Broadcasts(Arc<Shared>);

struct Shared {
    servers: Upstream,
    namespace: Namespace,
    metrics: Arc<Metrics>,
    table: Mutex<Table>,
}

impl Broadcasts {
    pub(in crate::grpc) fn new(
        servers: Upstream,
        namespace: Namespace,
        metrics: Arc<Metrics>,
    ) -> Self {
        let table = Mutex::new(Table::new(Arc::clone(&metrics)));
        Self(Arc::new(Shared { servers, namespace, metrics, table }))
    }

    pub(super) fn servers(&self) -> Upstream {
        self.0.servers.clone()
    }

    pub(super) fn namespace(&self) -> &Namespace {
        &self.0.namespace
    }

    pub(super) fn metrics(&self) -> &Arc<Metrics> {
        &self.0.metrics
    }

    pub(super) fn table(&self) -> MutexGuard<'_, Table> {
        self.0.table.lock()
    }

    /// Records `header`, and returns the header with the highest revision so far.
    pub(super) fn latest_header(&self, header: Option<ResponseHeader>) -> ResponseHeader {
        let mut table = self.table();
        table.observe_header(header);
        table.latest_header
    }

    /// Adds a watcher to a suitable broadcast, starting one if necessary.
    pub(super) fn join(&self, watcher: Watcher) {
        self.join_in(&mut self.table(), watcher);
    }

    pub(super) fn join_in(&self, table: &mut Table, watcher: Watcher) {
        let serial = table.find(&watcher).unwrap_or_else(|| self.start(table, &watcher));
        table.attach(serial, watcher);
    }

    /// Starts a broadcast at the start revision of its first watcher.
    fn start(&self, table: &mut Table, first: &Watcher) -> u64 {
        let (serial, progress_wanted) = (table.next_serial(), Arc::new(Notify::new()));
        let run = server_watch::run(
            Arc::downgrade(&self.0).into(),
            serial,
            server_watch::ServerWatch {
                servers: self.servers(),
                topic: Arc::clone(&first.topic),
                progress_wanted: Arc::clone(&progress_wanted),
            },
        );
        table.insert(serial, first, progress_wanted, tokio::spawn(boxed(run)).abort_handle());
        serial
    }

    /// Removes a watcher from the proxy. Returns it, unless a server has cancelled it or there is
    /// none with this ID.
    pub(super) fn remove(&self, stream: &WatchStream, id: i64) -> Option<Watcher> {
        let serial = stream.find(id)?;
        let active = self.table().detach(serial);
        // This comes second, because a watcher can start to lag while it is in a broadcast.
        let lagging = stream.unregister(id);
        self.0.metrics.watches.sub(1);
        active.or(lagging)
    }

    /// The revision at which to open or reopen the server watch; `None` if the broadcast has been
    /// removed. It does not depend on the current watchers, because an earlier one may join.
    pub(super) fn resume_revision(&self, serial: u64) -> Option<i64> {
        Some(self.table().broadcasts.get(&serial)?.synced_revision.saturating_add(1))
    }

    /// Handles a client's progress request by querying the progress of all broadcasts that its
    /// stream uses.
    pub(super) async fn request_progress(&self, stream: &WatchStream) {
        if !stream.begin_progress() {
            return;
        }
        let mut from = Some(i64::MIN);
        while let Some(first) = from {
            let watchers = stream.watchers_from(first);
            from = watchers.last().and_then(|(id, _)| id.checked_add(1));
            {
                let mut table = self.table();
                watchers.into_iter().for_each(|(_, serial)| table.request_progress(serial));
            }
            pace().await;
        }
        stream.complete_progress(None);
    }
}

/// A weak reference to [`Broadcasts`], so that their tasks do not keep the proxy alive.
pub(super) struct WeakBroadcasts(std::sync::Weak<Shared>);

impl From<std::sync::Weak<Shared>> for WeakBroadcasts {
    fn from(shared: std::sync::Weak<Shared>) -> Self {
        Self(shared)
    }
}

impl WeakBroadcasts {
    pub(super) fn get(&self) -> Option<Broadcasts> {
        self.0.upgrade().map(Broadcasts)
    }
}
