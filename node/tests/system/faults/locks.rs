//! Workers that compete for one lock. Each writes only while it holds the lock, using the revision
//! of its lock key as a fencing token.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use revd_api::etcdserverpb::PutRequest;
use revd_client::{Client, Connection, Error, Options, Txn};
use tokio::task::JoinSet;

use crate::faults::cluster::Cluster;
use crate::support::cluster::WAIT_TIMEOUT;

const WORKERS: usize = 4;

/// The minimum lease TTL. A worker that dies blocks the others for this long.
const TTL: Duration = Duration::from_secs(2);

/// Each worker dies while holding the lock once in this many acquisitions.
const CRASH_PERIOD: usize = 60;

/// The revision of the lock key, and that of the write made under it.
type Written = (i64, i64);

pub struct Workers {
    written: Arc<Mutex<Vec<Written>>>,
    _tasks: JoinSet<()>,
}

/// Acquires the lock once, and writes.
async fn turn(client: &Client<Connection>, dies: bool) -> Result<Option<Written>, Error> {
    let session = client.session(TTL).await?;
    let lock = session.lock("lock").await?;
    let put = PutRequest { key: "shared".into(), ..Default::default() };
    let response = client.txn(Txn::new().when(lock.is_held()).then(put)).await?;
    let revision = response.header.unwrap_or_default().revision;
    let written = response.succeeded.then_some((lock.revision(), revision));
    if dies {
        // Skip the release: to the cluster, the worker's machine has crashed.
        std::mem::forget(lock);
        return Ok(written);
    }
    lock.release().await?;
    session.end().await?;
    Ok(written)
}

impl Workers {
    pub async fn start(cluster: &Cluster) -> Self {
        let (written, mut tasks) = (Arc::new(Mutex::new(Vec::new())), JoinSet::new());
        for worker in 0..WORKERS {
            let connection = Connection::open(Options::new(cluster.client_urls())).await;
            let client = Client::new(connection.expect("the URLs are good"));
            let written = Arc::clone(&written);
            tasks.spawn(async move {
                for count in worker * CRASH_PERIOD / WORKERS.. {
                    match turn(&client, count % CRASH_PERIOD == CRASH_PERIOD - 1).await {
                        Ok(done) => written.lock().extend(done),
                        // A member died before it responded. The lock is released when the lease
                        // expires.
                        Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
                    }
                }
            });
        }
        Self { written, _tasks: tasks }
    }

    /// Waits for `more` further writes.
    pub async fn progress(&self, more: usize) {
        let (start, before) = (Instant::now(), self.written.lock().len());
        while self.written.lock().len() < before + more {
            assert!(start.elapsed() < WAIT_TIMEOUT, "no worker acquires the lock");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Checks that no lock holder wrote after a later holder. Returns the number of writes.
    pub fn check(self) -> usize {
        let mut written = std::mem::take(&mut *self.written.lock());
        written.sort_by_key(|(_, revision)| *revision);
        assert!(written.is_sorted(), "an owner writes after the next one: {written:?}");
        written.len()
    }
}
