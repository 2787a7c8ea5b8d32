//! A randomized lock simulation with fault injection, against a real server on a simulated disk.
//!
//! Contenders acquire locks, cancel their waits, lose their leases and join the wait queue again.
//! Requests and responses are lost, watch streams break, and the server is killed and restarted.
//!
//! Whenever a contender is told that it holds the lock, the simulation reads the store at the
//! reported revision. The simulation checks that:
//!
//! - a contender that is told that it holds the lock is first in the wait queue, and stays first
//!   until it leaves or its lease ends;
//! - no contender loses its position in the queue without a reason;
//! - a waiter acquires the lock soon after its predecessors are gone, however they left;
//! - no key is left at the end;
//! - a watch delivers every write once and in order.

mod outages;

use std::ops::AddAssign;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body::{Body as HttpBody, Frame};
use parking_lot::Mutex;
use revd_api::etcdserverpb as pb;
use revd_disk::Sim;
use revd_server::Channel as InProcess;
use revd_server::{Config, Server};
use revd_sim::Chance;
use revd_sim::runs::{self, Seeds};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::body::Body;
use tower_service::Service;

use crate::planted::{Bug, plant};
use crate::queue::{Place, Queue};
use crate::{Client, Error, Keys, Txn};

const CONTENDERS: u64 = 5;

/// How many times each contender tries to acquire a lock.
const ROUNDS: u64 = 12;

/// A longer wait counts as a hang. A round takes milliseconds.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// The shorter limit while searching for a planted bug, which may cause a hang.
const BUG_SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

/// Long enough that no lease expires during a run.
const LEASE_TTL: Duration = Duration::from_secs(600);

/// A channel that loses requests and responses.
#[derive(Clone)]
struct LossyChannel(Arc<Mutex<ChannelState>>);

struct ChannelState {
    server: InProcess,
    rng: Chance,
    /// The probability of each kind of loss, per thousand calls.
    loss_permille: u64,
}

/// A response body that fails after a number of frames.
struct TruncatedBody(Body, u64);

impl HttpBody for TruncatedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.1 == 0 {
            return Poll::Ready(Some(Err(Status::unavailable("the connection is lost"))));
        }
        self.1 -= 1;
        Pin::new(&mut self.0).poll_frame(cx)
    }
}

impl Service<Request<Body>> for LossyChannel {
    type Response = Response<Body>;
    type Error = Status;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Status>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let mut state = self.0.lock();
        let (mut server, loss_permille) = (state.server.clone(), state.loss_permille);
        let [lost, response_lost, breaks] = [(); 3].map(|()| state.rng.permille(loss_permille));
        let messages = if breaks { state.rng.below(4) } else { u64::MAX };
        drop(state);
        Box::pin(async move {
            if lost {
                return Err(Status::unavailable("the request is lost"));
            }
            let response = server.call(request).await.unwrap_or_else(|never| match never {});
            if response_lost {
                return Err(Status::unavailable("the response is lost"));
            }
            Ok(response.map(|body| Body::new(TruncatedBody(Body::new(body), messages))))
        })
    }
}

/// Counts of what happened, to check that the runs exercise every case.
#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    acquired: u64,
    waited: u64,
    cancelled: u64,
    revoked: u64,
    reentered: u64,
    restarts: u64,
}

impl AddAssign for Totals {
    fn add_assign(&mut self, other: Self) {
        self.acquired += other.acquired;
        self.waited += other.waited;
        self.cancelled += other.cancelled;
        self.revoked += other.revoked;
        self.reentered += other.reentered;
        self.restarts += other.restarts;
    }
}

/// A client that competes for locks, with a new lease in each round.
struct Contender {
    client: Client<LossyChannel>,
    /// A client whose channel loses nothing.
    oracle: Client<LossyChannel>,
    rng: Chance,
    wait_timeout: Duration,
    totals: Totals,
}

type Acquired = (Place<LossyChannel>, pb::ResponseHeader);

async fn acquire(queue: Queue<LossyChannel>) -> Result<Acquired, Error> {
    let mut place = queue.enter(None).await?;
    let header = place.first().await?;
    Ok((place, header))
}

/// Retries a call of the oracle while the server is down.
async fn retry_uncertain<T, F>(mut call: impl FnMut() -> F) -> T
where
    F: Future<Output = Result<T, Error>>,
{
    loop {
        match call().await {
            Ok(response) => return response,
            Err(error) if error.is_uncertain() => sleep(Duration::from_millis(2)).await,
            Err(error) => panic!("a call of the oracle was rejected: {error}"),
        }
    }
}

async fn revoke(oracle: &Client<LossyChannel>, lease: i64) {
    let revoke = || async move {
        match oracle.revoke(lease).await {
            // An earlier attempt revoked the lease, and its response was lost.
            Err(error) if !error.is_uncertain() => Ok(()),
            outcome => outcome,
        }
    };
    retry_uncertain(revoke).await;
}

impl Contender {
    async fn compete(mut self) -> Result<Totals, String> {
        for _ in 0..ROUNDS {
            let name = self.rng.pick(&["a", "b"]);
            let lease = retry_uncertain(|| self.oracle.lease(LEASE_TTL)).await;
            let mut queue = Queue::new(self.client.clone(), name, lease);
            let is_held_by_lease = self.rng.permille(500);
            if is_held_by_lease {
                queue = queue.held_by_lease();
            }
            match self.rng.below(8) {
                0..=2 => self.hold(name, queue, false).await?,
                3 | 4 => self.cancel_wait(queue).await,
                5 => self.lose_lease(name, queue, lease).await?,
                _ => {
                    self.cancel_wait(queue.clone()).await;
                    self.totals.reentered += 1;
                    self.hold(name, queue, false).await?;
                }
            }
            // A key that belongs to the lease is deleted with it. The queue must delete all others.
            if is_held_by_lease {
                revoke(&self.oracle, lease).await;
            }
        }
        Ok(self.totals)
    }

    /// Acquires a lock, writes under it, and releases it.
    async fn hold(
        &mut self,
        name: &str,
        queue: Queue<LossyChannel>,
        may_lose: bool,
    ) -> Result<(), String> {
        let Ok(outcome) = timeout(self.wait_timeout, acquire(queue)).await else {
            let left = retry_uncertain(|| self.oracle.list(Keys::prefix(format!("{name}/"))));
            return Err(format!("the queue is stuck: {:?}", left.await));
        };
        let (place, header) = match outcome {
            Ok(acquired) => acquired,
            Err(error) if may_lose || error.is_uncertain() => return Ok(()),
            Err(error) => return Err(format!("a place is lost without a reason: {error}")),
        };
        self.totals.acquired += 1;
        self.totals.waited += u64::from(header.revision > place.revision());
        self.check_head(name, &place, header.revision).await?;
        for _ in 0..self.rng.below(3) {
            let put = pb::PutRequest { key: "log".into(), ..Default::default() };
            let write = Txn::new().when(place.is_held()).then(put);
            let written = retry_uncertain(|| self.oracle.txn(write.clone())).await;
            if !written.succeeded && !may_lose {
                return Err(format!("the holder of {:?} has lost the lock", place.key()));
            }
            sleep(Duration::from_micros(self.rng.below(500))).await;
        }
        if self.rng.permille(500) {
            drop(place.leave().await);
        }
        Ok(())
    }

    /// Checks that `place` was the head of the queue at the revision reported to it.
    async fn check_head(
        &self,
        name: &str,
        place: &Place<LossyChannel>,
        revision: i64,
    ) -> Result<(), String> {
        let keys = Keys::prefix(format!("{name}/"));
        let then = pb::RangeRequest { revision, ..crate::queue::head(&keys) };
        let found = retry_uncertain(|| self.oracle.range(then.clone())).await;
        let head = found.kvs.decode().expect("the response is valid").pop();
        match head {
            Some(head) if head.key == place.key() && head.create_revision == place.revision() => {
                Ok(())
            }
            other => {
                let key = place.key();
                Err(format!("{key:?} was reported as the head, but the head is {other:?}"))
            }
        }
    }

    /// Waits for a lock, and cancels within 4 ms.
    async fn cancel_wait(&mut self, queue: Queue<LossyChannel>) {
        let limit = Duration::from_micros(self.rng.below(4000));
        let outcome = timeout(limit, acquire(queue)).await;
        self.totals.cancelled += u64::from(outcome.is_err());
    }

    /// Waits for a lock with a lease that is revoked within 4 ms.
    async fn lose_lease(
        &mut self,
        name: &str,
        queue: Queue<LossyChannel>,
        lease: i64,
    ) -> Result<(), String> {
        let (oracle, after) = (self.oracle.clone(), Duration::from_micros(self.rng.below(4000)));
        let revokes = tokio::spawn(async move {
            sleep(after).await;
            revoke(&oracle, lease).await;
        });
        self.totals.revoked += 1;
        let held = self.hold(name, queue, true).await;
        revokes.await.expect("the task does not panic");
        held
    }
}

/// The last value that is written.
const LAST: &str = "last";

/// Watches the key that is written under the locks. Returns the revisions of its events.
async fn watch_log(client: Client<LossyChannel>) -> Vec<i64> {
    let (mut watch, mut delivered) = (client.watch_from("log", 1), Vec::new());
    loop {
        for event in watch.next().await.expect("nothing is compacted").events {
            let kv = event.kv.expect("a put has a record");
            delivered.push(kv.mod_revision);
            if kv.value == LAST {
                return delivered;
            }
        }
    }
}

/// Starts or restarts the server on its disk.
async fn start(disk: &Sim) -> Server {
    Server::start_on(Arc::new(disk.clone()), Config::new("n1", "data"))
        .await
        .expect("the server starts")
}

async fn compete(seed: u64, wait_timeout: Duration) -> Result<Totals, String> {
    let (disk, mut rng) = (Sim::new(seed), Chance::new(seed));
    let mut server = start(&disk).await;
    let channel = |rng: &mut Chance, loss_permille| {
        let (server, rng) = (server.channel(), Chance::new(rng.next()));
        LossyChannel(Arc::new(Mutex::new(ChannelState { server, rng, loss_permille })))
    };
    let channels = [channel(&mut rng, 30), channel(&mut rng, 0)];
    let [client, oracle] = [&channels[0], &channels[1]].map(|channel| Client::new(channel.clone()));
    let mut contenders = JoinSet::new();
    for _ in 0..CONTENDERS {
        let (client, oracle) = (client.clone(), oracle.clone());
        let (rng, totals) = (Chance::new(rng.next()), Totals::default());
        contenders.spawn(Contender { client, oracle, rng, wait_timeout, totals }.compete());
    }
    let watcher = tokio::spawn(watch_log(client));
    let mut totals = Totals::default();
    loop {
        let pause = sleep(Duration::from_millis(rng.between(20, 60)));
        tokio::select! {
            result = contenders.join_next() => match result {
                Some(result) => totals += result.expect("no contender panics")?,
                None => break,
            },
            () = pause, if totals.restarts < 2 => {
                if rng.permille(500) {
                    server.stop().await;
                } else {
                    drop(server);
                }
                server = start(&disk).await;
                channels.iter().for_each(|channel| channel.0.lock().server = server.channel());
                totals.restarts += 1;
            }
        }
    }
    // The cleanup of the last cancelled wait may still be in progress.
    let empty = async {
        while !retry_uncertain(|| oracle.list(Keys::between("a/", "b0"))).await.kvs.is_empty() {
            sleep(Duration::from_millis(1)).await;
        }
    };
    let is_empty = timeout(wait_timeout, empty).await.is_ok();
    retry_uncertain(|| oracle.put("log", LAST)).await;
    let delivered = timeout(wait_timeout, watcher).await;
    let written = watch_log(oracle).await;
    server.stop().await;
    match delivered {
        _ if !is_empty => Err("a key is left over".to_owned()),
        Ok(delivered) if delivered.as_ref().is_ok_and(|delivered| *delivered == written) => {
            Ok(totals)
        }
        delivered => Err(format!("a watch delivered {delivered:?}, but {written:?} was written")),
    }
}

/// Each run uses one thread, because a bug is planted per thread.
fn run(seed: u64, bug: Option<Bug>) -> Result<Totals, String> {
    plant(bug);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let wait_timeout = if bug.is_some() { BUG_SEARCH_TIMEOUT } else { WAIT_TIMEOUT };
    let outcome = runtime.expect("a runtime").block_on(compete(seed, wait_timeout));
    plant(None);
    outcome
}

#[test]
fn locks_are_exclusive_and_every_wait_ends() {
    let seeds = Seeds::wanted(20);
    let all = runs::each(seeds, |seed| run(seed, None).unwrap_or_else(|what| panic!("{what}")));
    let Totals { acquired, waited, cancelled, revoked, reentered, restarts } = all.totals;
    println!("{} runs\n{acquired} locks held\n{waited} of them after a wait", all.runs);
    println!(
        "{cancelled} waits cancelled\n{revoked} leases revoked\n{reentered} queues re-entered"
    );
    println!("{restarts} server restarts");
    let all = [acquired, waited, cancelled, revoked, reentered, restarts];
    assert!(!seeds.are_fixed() || all.iter().all(|count| *count >= 20), "a case is too rare");
}

#[test]
fn planted_bugs_are_found() {
    let bugs = [
        Bug::ForgetOwnKey,
        Bug::WatchFromNow,
        Bug::KeepPlace,
        Bug::LeaveForAll,
        Bug::JumpQueue,
        Bug::ForgetLostEntry,
        Bug::RepeatChanges,
    ];
    // Some bugs show only as a timeout, so the searches run concurrently.
    let missed: Vec<Bug> = std::thread::scope(|scope| {
        let search = |bug| scope.spawn(move || (0..20).find_map(|seed| run(seed, Some(bug)).err()));
        let searches: Vec<_> = bugs.into_iter().map(|bug| (bug, search(bug))).collect();
        let missed = searches.into_iter().filter_map(|(bug, search)| {
            let found = search.join().expect("no search panics");
            println!("{bug:?}: {found:?}");
            found.is_none().then_some(bug)
        });
        missed.collect()
    });
    assert!(missed.is_empty(), "not found: {missed:?}");
}
