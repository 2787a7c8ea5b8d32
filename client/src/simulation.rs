//! Owners of leases who lock, give up, lose their leases, ask again and disturb each other, before
//! a real server on a simulated disk. Requests and answers are lost, watches break off, and the
//! server is killed and started again.
//!
//! The judge asks the store itself, at the revision that the winner was shown:
//!
//! - whoever is told that it is at the head of a queue is there, and so for as long as its lease
//!   lives and it does not leave;
//! - nobody loses a place without a reason;
//! - whoever waits gets its turn soon after all before it have gone, however they went;
//! - in the end no key is left over;
//! - a watch has told all that was written, once and in order.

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
use revd_server::server::Channel as Inside;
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

/// How many owners compete.
const OWNERS: u64 = 5;

/// How often each of them wants a lock.
const TURNS: u64 = 12;

/// How long somebody may wait though nothing is in its way. A turn takes milliseconds.
const SOON: Duration = Duration::from_secs(20);

/// The same while a bug is searched that may let somebody wait for ever.
const SOON_ENOUGH: Duration = Duration::from_secs(5);

/// Leases end by themselves much later than a run.
const LEASE: Duration = Duration::from_secs(600);

/// A channel that loses requests and answers.
#[derive(Clone)]
struct Line(Arc<Mutex<Fate>>);

struct Fate {
    server: Inside,
    chance: Chance,
    /// How many of a thousand messages are lost.
    losses: u64,
}

/// An answer that breaks off after some messages.
struct Broken(Body, u64);

impl HttpBody for Broken {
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

impl Service<Request<Body>> for Line {
    type Response = Response<Body>;
    type Error = Status;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Status>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let mut fate = self.0.lock();
        let (mut server, losses) = (fate.server.clone(), fate.losses);
        let [lost, unanswered, breaks] = [(); 3].map(|()| fate.chance.permille(losses));
        let messages = if breaks { fate.chance.below(4) } else { u64::MAX };
        drop(fate);
        Box::pin(async move {
            if lost {
                return Err(Status::unavailable("the request is lost"));
            }
            let answer = server.call(request).await.unwrap_or_else(|never| match never {});
            if unanswered {
                return Err(Status::unavailable("the answer is lost"));
            }
            Ok(answer.map(|body| Body::new(Broken(Body::new(body), messages))))
        })
    }
}

/// What has happened, to see that the runs are worth something.
#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    won: u64,
    waited: u64,
    given_up: u64,
    revoked: u64,
    asked_again: u64,
    restarts: u64,
}

impl AddAssign for Totals {
    fn add_assign(&mut self, other: Self) {
        self.won += other.won;
        self.waited += other.waited;
        self.given_up += other.given_up;
        self.revoked += other.revoked;
        self.asked_again += other.asked_again;
        self.restarts += other.restarts;
    }
}

/// One who wants locks, each time with another lease.
struct Owner {
    client: Client<Line>,
    /// Loses nothing.
    judge: Client<Line>,
    chance: Chance,
    soon: Duration,
    totals: Totals,
}

type Won = (Place<Line>, pb::ResponseHeader);

async fn take(queue: Queue<Line>) -> Result<Won, Error> {
    let mut place = queue.enter(None).await?;
    let header = place.first().await?;
    Ok((place, header))
}

/// Repeats what the judge asks while the server is down.
async fn at_last<T, F>(mut ask: impl FnMut() -> F) -> T
where
    F: Future<Output = Result<T, Error>>,
{
    loop {
        match ask().await {
            Ok(answer) => return answer,
            Err(error) if error.is_uncertain() => sleep(Duration::from_millis(2)).await,
            Err(error) => panic!("the judge is refused: {error}"),
        }
    }
}

async fn revoke(judge: &Client<Line>, lease: i64) {
    let revoke = || async move {
        match judge.revoke(lease).await {
            // It has ended before, with an answer that was lost.
            Err(error) if !error.is_uncertain() => Ok(()),
            outcome => outcome,
        }
    };
    at_last(revoke).await;
}

impl Owner {
    async fn play(mut self) -> Result<Totals, String> {
        for _ in 0..TURNS {
            let name = self.chance.pick(&["a", "b"]);
            let lease = at_last(|| self.judge.lease(LEASE)).await;
            let mut queue = Queue::new(self.client.clone(), name, lease);
            let is_held_by_lease = self.chance.permille(500);
            if is_held_by_lease {
                queue = queue.held_by_lease();
            }
            match self.chance.below(8) {
                0..=2 => self.hold(name, queue, false).await?,
                3 | 4 => self.give_up(queue).await,
                5 => self.lose_lease(name, queue, lease).await?,
                _ => {
                    self.give_up(queue.clone()).await;
                    self.totals.asked_again += 1;
                    self.hold(name, queue, false).await?;
                }
            }
            // What belongs to the lease goes with it. All else has to go by itself.
            if is_held_by_lease {
                revoke(&self.judge, lease).await;
            }
        }
        Ok(self.totals)
    }

    /// Takes a lock, uses it, and leaves it.
    async fn hold(&mut self, name: &str, queue: Queue<Line>, may_lose: bool) -> Result<(), String> {
        let Ok(outcome) = timeout(self.soon, take(queue)).await else {
            let left = at_last(|| self.judge.list(Keys::prefix(format!("{name}/"))));
            return Err(format!("nobody moves in the queue {:?}", left.await));
        };
        let (place, header) = match outcome {
            Ok(won) => won,
            Err(error) if may_lose || error.is_uncertain() => return Ok(()),
            Err(error) => return Err(format!("a place is lost without a reason: {error}")),
        };
        self.totals.won += 1;
        self.totals.waited += u64::from(header.revision > place.revision());
        self.judge(name, &place, header.revision).await?;
        for _ in 0..self.chance.below(3) {
            let put = pb::PutRequest { key: "log".into(), ..Default::default() };
            let write = Txn::new().when(place.is_held()).then(put);
            let written = at_last(|| self.judge.txn(write.clone())).await;
            if !written.succeeded && !may_lose {
                return Err(format!("who holds {:?} has lost it", place.key()));
            }
            sleep(Duration::from_micros(self.chance.below(500))).await;
        }
        if self.chance.permille(500) {
            drop(place.leave().await);
        }
        Ok(())
    }

    /// Looks at the queue as it was when somebody was told that it is at the head.
    async fn judge(&self, name: &str, place: &Place<Line>, revision: i64) -> Result<(), String> {
        let keys = Keys::prefix(format!("{name}/"));
        let then = pb::RangeRequest { revision, ..crate::queue::head(&keys) };
        let found = at_last(|| self.judge.range(then.clone())).await;
        let head = found.kvs.decode().expect("the server's records").pop();
        match head {
            Some(head) if head.key == place.key() && head.create_revision == place.revision() => {
                Ok(())
            }
            other => {
                let key = place.key();
                Err(format!("{key:?} is told that it is at the head, where {other:?} is"))
            }
        }
    }

    /// Wants a lock, and loses interest soon.
    async fn give_up(&mut self, queue: Queue<Line>) {
        let patience = Duration::from_micros(self.chance.below(4000));
        let outcome = timeout(patience, take(queue)).await;
        self.totals.given_up += u64::from(outcome.is_err());
    }

    /// Wants a lock with a lease that ends soon.
    async fn lose_lease(
        &mut self,
        name: &str,
        queue: Queue<Line>,
        lease: i64,
    ) -> Result<(), String> {
        let (judge, after) = (self.judge.clone(), Duration::from_micros(self.chance.below(4000)));
        let revokes = tokio::spawn(async move {
            sleep(after).await;
            revoke(&judge, lease).await;
        });
        self.totals.revoked += 1;
        let held = self.hold(name, queue, true).await;
        revokes.await.expect("it ends");
        held
    }
}

/// The last value that is written.
const LAST: &str = "last";

/// Follows what is written under the locks. Returns the revisions.
async fn follow(client: Client<Line>) -> Vec<i64> {
    let (mut watch, mut told) = (client.watch_from("log", 1), Vec::new());
    loop {
        for event in watch.next().await.expect("nothing is compacted").events {
            let kv = event.kv.expect("a put has a record");
            told.push(kv.mod_revision);
            if kv.value == LAST {
                return told;
            }
        }
    }
}

/// Starts the server on its disk, killed or stopped before.
async fn start(disk: &Sim) -> Server {
    Server::start_on(Arc::new(disk.clone()), Config::new("n1", "data")).await.expect("it starts")
}

async fn compete(seed: u64, soon: Duration) -> Result<Totals, String> {
    let (disk, mut chance) = (Sim::new(seed), Chance::new(seed));
    let mut server = start(&disk).await;
    let line = |chance: &mut Chance, losses| {
        let (server, chance) = (server.channel(), Chance::new(chance.next()));
        Line(Arc::new(Mutex::new(Fate { server, chance, losses })))
    };
    let lines = [line(&mut chance, 30), line(&mut chance, 0)];
    let [client, judge] = [&lines[0], &lines[1]].map(|line| Client::new(line.clone()));
    let mut owners = JoinSet::new();
    for _ in 0..OWNERS {
        let (client, judge) = (client.clone(), judge.clone());
        let (chance, totals) = (Chance::new(chance.next()), Totals::default());
        owners.spawn(Owner { client, judge, chance, soon, totals }.play());
    }
    let follower = tokio::spawn(follow(client));
    let mut totals = Totals::default();
    loop {
        let pause = sleep(Duration::from_millis(chance.between(20, 60)));
        tokio::select! {
            played = owners.join_next() => match played {
                Some(played) => totals += played.expect("an owner ends")?,
                None => break,
            },
            () = pause, if totals.restarts < 2 => {
                if chance.permille(500) {
                    server.stop().await;
                } else {
                    drop(server);
                }
                server = start(&disk).await;
                lines.iter().for_each(|line| line.0.lock().server = server.channel());
                totals.restarts += 1;
            }
        }
    }
    // Who has given up last may still be leaving.
    let empty = async {
        while !at_last(|| judge.list(Keys::between("a/", "b0"))).await.kvs.is_empty() {
            sleep(Duration::from_millis(1)).await;
        }
    };
    let is_empty = timeout(soon, empty).await.is_ok();
    at_last(|| judge.put("log", LAST)).await;
    let told = timeout(soon, follower).await;
    let written = follow(judge).await;
    server.stop().await;
    match told {
        _ if !is_empty => Err("a key is left over".to_owned()),
        Ok(told) if told.as_ref().is_ok_and(|told| *told == written) => Ok(totals),
        told => Err(format!("a watch has told {told:?}, where {written:?} was written")),
    }
}

/// Each run has one thread, on which its bug is planted.
fn run(seed: u64, bug: Option<Bug>) -> Result<Totals, String> {
    plant(bug);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let soon = if bug.is_some() { SOON_ENOUGH } else { SOON };
    let outcome = runtime.expect("a runtime").block_on(compete(seed, soon));
    plant(None);
    outcome
}

#[test]
fn whoever_is_told_to_hold_a_lock_holds_it_and_every_wait_ends() {
    let seeds = Seeds::wanted(20);
    let all = runs::each(seeds, |seed| run(seed, None).unwrap_or_else(|what| panic!("{what}")));
    let Totals { won, waited, given_up, revoked, asked_again, restarts } = all.totals;
    println!("{} runs\n{won} locks held\n{waited} of them after a wait", all.runs);
    println!(
        "{given_up} waits given up\n{revoked} leases ended\n{asked_again} locks asked for again"
    );
    println!("{restarts} starts of a server");
    let all = [won, waited, given_up, revoked, asked_again, restarts];
    assert!(!seeds.are_fixed() || all.iter().all(|count| *count >= 20), "too little happens");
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
    // Some of them show when nothing happens for a while, so all are searched side by side.
    let missed: Vec<Bug> = std::thread::scope(|scope| {
        let search = |bug| scope.spawn(move || (0..20).find_map(|seed| run(seed, Some(bug)).err()));
        let searches: Vec<_> = bugs.into_iter().map(|bug| (bug, search(bug))).collect();
        let missed = searches.into_iter().filter_map(|(bug, search)| {
            let found = search.join().expect("a search ends");
            println!("{bug:?}: {found:?}");
            found.is_none().then_some(bug)
        });
        missed.collect()
    });
    assert!(missed.is_empty(), "not found: {missed:?}");
}
