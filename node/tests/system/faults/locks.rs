//! Workers that take turns with one lock. Each writes only while it holds the lock, which it shows
//! by the revision of its key.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use revd_api::etcdserverpb::PutRequest;
use revd_client::{Client, Connection, Error, Options, Txn};
use tokio::task::JoinSet;

use crate::faults::cluster::{Cluster, PATIENCE};

/// How many workers there are.
const WORKERS: usize = 4;

/// The least time to live that a member gives. A worker that dies holds up the others for so long.
const TTL: Duration = Duration::from_secs(2);

/// Each worker dies with the lock in its hands once in so many turns.
const DIES: usize = 60;

/// The revision of the lock, and that of what was written under it.
type Written = (i64, i64);

pub struct Workers {
    written: Arc<Mutex<Vec<Written>>>,
    _tasks: JoinSet<()>,
}

/// Takes the lock once, and writes.
async fn turn(client: &Client<Connection>, dies: bool) -> Result<Option<Written>, Error> {
    let session = client.session(TTL).await?;
    let lock = session.lock("lock").await?;
    let put = PutRequest { key: "shared".into(), ..Default::default() };
    let answer = client.txn(Txn::new().when(lock.is_held()).then(put)).await?;
    let revision = answer.header.unwrap_or_default().revision;
    let written = answer.succeeded.then_some((lock.revision(), revision));
    if dies {
        // Nothing of it says good-bye: as far as the cluster can tell, its machine has stopped.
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
                for count in worker * DIES / WORKERS.. {
                    match turn(&client, count % DIES == DIES - 1).await {
                        Ok(done) => written.lock().extend(done),
                        // A member has gone with the answer. The lock is free when the lease ends.
                        Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
                    }
                }
            });
        }
        Self { written, _tasks: tasks }
    }

    /// Waits until the workers have written so many more times.
    pub async fn progress(&self, more: usize) {
        let (start, before) = (Instant::now(), self.written.lock().len());
        while self.written.lock().len() < before + more {
            assert!(start.elapsed() < PATIENCE, "nobody gets the lock any more");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Checks that no owner has written after a later one. Returns how often they have written.
    pub fn check(self) -> usize {
        let mut written = std::mem::take(&mut *self.written.lock());
        written.sort_by_key(|(_, revision)| *revision);
        assert!(written.is_sorted(), "an owner writes after the next one: {written:?}");
        written.len()
    }
}
