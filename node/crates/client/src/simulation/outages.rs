//! Fault injection for clients of three real members over sockets: a member is frozen or
//! partitioned, the cluster is restored from a backup, or a client's runtime stalls.
//!
//! Each seed runs with and without TLS and authentication. The seed determines the order and timing
//! of the faults, the members that they affect, and how the clients connect. Threads and sockets
//! are real, so a seed does not fix the interleaving.
//!
//! Workers compete for one lock throughout. The simulation checks that:
//!
//! - no operation hangs;
//! - a session acquires the lock only when no other session that holds it still reports its lease
//!   as alive;
//! - logins, reads, watches and lock waits fail over from the affected member to a healthy member;
//! - a watch delivers each write once and in order, and returns an error after a restore.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use revd_sim::Chance;
use revd_sim::runs::{self, Seeds};
use tokio::runtime::{Builder, Runtime};
use tokio::task::{LocalSet, spawn_blocking, spawn_local};
use tokio::time::{sleep, timeout};

use crate::planted::{Bug, plant};
use crate::testbed::{Cluster, Connector, TEST_TIMEOUT, backup, retry};
use crate::{Client, Connection, Error, FailureKind, Lock, Session, Txn, Watch, request};

const TTL: Duration = Duration::from_secs(2);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The timeout of an operation while searching for a planted bug, which may cause a hang.
const SEARCH_LIMIT: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug)]
enum Fault {
    Freeze,
    Partition,
    Restore,
    StalledClient,
}

#[derive(Clone, Copy, Debug)]
struct Security {
    has_tls: bool,
    has_users: bool,
}

type Checked<T = ()> = Result<T, String>;

/// What the tasks of a run share.
struct Observer {
    /// An operation that takes longer counts as a hang.
    limit: Duration,
    holders: RefCell<Vec<Rc<Session<Connection>>>>,
    acquisitions: Cell<u64>,
    /// Keeps the workers from starting new sessions.
    is_paused: Cell<bool>,
}

struct Held {
    session: Rc<Session<Connection>>,
    lock: Lock<Connection>,
    observer: Rc<Observer>,
}

/// Runs before the lock is dropped, so the holder is unregistered before the lock is released.
impl Drop for Held {
    fn drop(&mut self) {
        self.observer.holders.borrow_mut().retain(|holder| !Rc::ptr_eq(holder, &self.session));
    }
}

async fn acquire(
    client: &Client<Connection>,
) -> Result<(Session<Connection>, Lock<Connection>), Error> {
    let session = client.session(TTL).await?;
    let lock = session.lock("lock").await?;
    Ok((session, lock))
}

fn is_expected(error: &Error) -> bool {
    // A lease that has expired is "not found" for the put that enters the queue.
    error.is_transient()
        || matches!(error, Error::LeaseEnded { .. } | Error::PlaceLost { .. })
        || error.status().is_some_and(|status| status.code() == crate::Code::NotFound)
}

impl Observer {
    /// Boxes the operation: in a debug build, nested futures of this size overflow the stack.
    fn within<T>(
        &self,
        what: &str,
        operation: impl Future<Output = T>,
    ) -> impl Future<Output = Checked<T>> {
        let operation = Box::pin(operation);
        async move { timeout(self.limit, operation).await.map_err(|_| format!("{what} hangs")) }
    }

    fn register(
        self: &Rc<Self>,
        (session, lock): (Session<Connection>, Lock<Connection>),
    ) -> Checked<Held> {
        let (session, mut holders) = (Rc::new(session), self.holders.borrow_mut());
        if holders.iter().any(|holder| holder.is_alive()) && session.is_alive() {
            return Err("two sessions believe they hold the lock".to_owned());
        }
        holders.push(Rc::clone(&session));
        self.acquisitions.set(self.acquisitions.get() + 1);
        Ok(Held { session, lock, observer: Rc::clone(self) })
    }

    /// One attempt to get the lock.
    async fn try_hold(self: &Rc<Self>, client: &Client<Connection>) -> Checked<Option<Held>> {
        match self.within("a wait for the lock", acquire(client)).await? {
            Ok(acquired) => self.register(acquired).map(Some),
            Err(error) if is_expected(&error) => Ok(None),
            Err(error) => Err(format!("a wait for the lock fails: {error}")),
        }
    }

    async fn hold(self: &Rc<Self>, client: &Client<Connection>) -> Checked<Held> {
        let attempts = async {
            loop {
                if let Some(held) = self.try_hold(client).await? {
                    return Ok(held);
                }
                sleep(Duration::from_millis(20)).await;
            }
        };
        self.within("a wait for the lock", attempts).await?
    }

    /// Acquires and releases the lock repeatedly, until a check fails.
    async fn work(self: Rc<Self>, client: Client<Connection>, mut rng: Chance) -> Checked {
        loop {
            sleep(Duration::from_millis(rng.between(50, 250))).await;
            if self.is_paused.get() {
                continue;
            }
            let Some(held) = self.try_hold(&client).await? else { continue };
            let write = Txn::new().when(held.lock.is_held()).then(request::put("log", "worker"));
            drop(self.within("a write", client.txn(write)).await?);
            sleep(Duration::from_millis(rng.below(50))).await;
        }
    }
}

struct Run {
    cluster: Cluster,
    rng: Chance,
    observer: Rc<Observer>,
}

impl Run {
    /// Returns a client of these members after a successful read. No attempt may reach its
    /// deadline, because failover from a dead endpoint must happen much earlier.
    async fn client(&mut self, members: std::ops::Range<usize>) -> Checked<Client<Connection>> {
        let connector = self.rng.pick(&[Connector::BuiltIn, Connector::Custom]);
        let mut options = self.cluster.options(members);
        options.connect_timeout = CONNECT_TIMEOUT;
        let open = async {
            loop {
                let keepalive = |it: crate::connect::Builder| it.keepalive(TTL / 2, TTL);
                match connector.open(options.clone(), &self.cluster.tls, keepalive).await {
                    Ok(connection) => return Ok(Client::new(connection)),
                    Err(crate::ConnectError::LogIn { status, .. })
                        if status.code() == crate::Code::Unavailable => {}
                    Err(error) => return Err(format!("no failover of a login: {error}")),
                }
            }
        };
        let client = self.observer.within("a login", open).await??;
        self.read(&client).await.map(|()| client)
    }

    async fn read(&self, client: &Client<Connection>) -> Checked {
        let attempts = async {
            loop {
                match client.get("log").await {
                    Ok(_) => return Ok(()),
                    Err(error) if error.status().unwrap().code() == crate::Code::Unavailable => {}
                    Err(error) if error.kind() == Some(FailureKind::NoLeader) => {}
                    Err(error) => return Err(format!("no failover of a read: {error}")),
                }
                sleep(Duration::from_millis(20)).await;
            }
        };
        self.observer.within("a read", attempts).await?
    }

    /// Reads a watch of the key "log" up to revision `last`. Returns its error, if it fails first.
    async fn read_watch(&self, watch: &mut Watch<Connection>, last: i64) -> Checked<Option<Error>> {
        let mut version = None;
        loop {
            let changes = match self.observer.within("a watch", watch.next()).await? {
                Ok(changes) => changes,
                Err(error) => return Ok(Some(error)),
            };
            for kv in changes.events.into_iter().filter_map(|event| event.kv) {
                if version.replace(kv.version).is_some_and(|before| kv.version != before + 1) {
                    return Err(format!("a watch skips or repeats a write, at {kv:?}"));
                }
                if kv.mod_revision >= last {
                    return Ok(None);
                }
            }
        }
    }

    /// Freezes or partitions a member on which a watch, a lock holder and a waiter depend.
    async fn lose_member(&mut self, fault: fn(&Cluster, usize)) -> Checked {
        let victim = self.rng.place(3);
        let healthy = self.client(victim + 1..victim + 3).await?;
        let trapped = self.client(victim..victim + 1).await?;
        // Separate connections, so that none of them learns of the fault from another.
        let watcher = self.client(victim..victim + 3).await?;
        let reader = self.client(victim..victim + 3).await?;
        let waiter = self.client(victim..victim + 3).await?;
        let mut watch = retry(async || watcher.watch("log").await).await;
        retry(async || healthy.put("log", "before").await).await;
        let held = self.observer.hold(&trapped).await?;
        let observer = Rc::clone(&self.observer);
        let waiting = spawn_local(async move { observer.hold(&waiter).await.map(drop) });
        sleep(Duration::from_millis(self.rng.below(300))).await;

        fault(&self.cluster, victim);
        self.client(victim..victim + 3).await?;
        self.read(&reader).await?;
        let revision = retry(async || healthy.put("log", "during").await).await;
        if let Some(error) = self.read_watch(&mut watch, revision).await? {
            return Err(format!("a watch fails: {error}"));
        }
        waiting.await.unwrap()?;
        self.observer.within("the end of a session", held.session.ended()).await?;
        let trapped = trapped.with_call_timeout(CONNECT_TIMEOUT);
        if self.observer.within("a write", trapped.put("log", "trapped")).await?.is_ok() {
            return Err("the fault has no effect".to_owned());
        }
        self.cluster.heal();
        Ok(())
    }

    async fn restore(&mut self) -> Checked {
        let first = self.rng.place(3);
        let client = self.client(first..first + 3).await?;
        let snapshot = retry(async || backup(&client).await).await;
        let mut watch = retry(async || client.watch("log").await).await;
        let held = self.observer.hold(&client).await?;
        for _ in 0..20 {
            let revision = retry(async || client.put("log", "lost").await).await;
            self.read_watch(&mut watch, revision).await?;
        }
        // A watch can detect the restore only while the revision is still lower.
        self.observer.is_paused.set(true);
        self.cluster.stop().await;
        // No client can know of a restore at once, so the operator waits for the longest TTL.
        sleep(TTL).await;
        self.cluster.restore(&snapshot, Some(0)).await;
        match self.read_watch(&mut watch, i64::MAX).await? {
            Some(Error::RevisionWentBack { .. }) => self.observer.is_paused.set(false),
            other => return Err(format!("a watch ends with {other:?} after a restore")),
        }
        self.observer.hold(&client).await?;
        drop(held);
        Ok(())
    }

    /// A holder whose runtime stops running, like that of a stopped process.
    async fn stall_client(&mut self) -> Checked {
        let (client, rival) = (self.client(0..3).await?, self.client(1..4).await?);
        let stalled = spawn_blocking(move || {
            let runtime = runtime();
            let acquired = runtime.block_on(async {
                loop {
                    match acquire(&client).await {
                        Ok(acquired) => return acquired,
                        Err(error) => assert!(is_expected(&error), "{error}"),
                    }
                }
            });
            (StalledRuntime(Some(runtime)), acquired)
        });
        let (runtime, acquired) = self.observer.within("a second runtime", stalled).await?.unwrap();
        let held = self.observer.register(acquired);
        let taken_over = self.observer.hold(&rival).await;
        drop(runtime);
        held.and(taken_over).map(drop)
    }

    async fn inject(&mut self, faults: &[Fault]) -> Checked {
        for fault in faults {
            let checked = match fault {
                Fault::Freeze => self.lose_member(Cluster::freeze).await,
                Fault::Partition => self.lose_member(Cluster::partition).await,
                Fault::Restore => self.restore().await,
                Fault::StalledClient => self.stall_client().await,
            };
            checked.map_err(|what| format!("{fault:?}: {what}"))?;
        }
        Ok(())
    }
}

/// A runtime that no thread drives. Unlike a plain one, it may be dropped in async code, which
/// happens when an observer ends the run first.
struct StalledRuntime(Option<Runtime>);

impl Drop for StalledRuntime {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

/// One run, on one thread, which has the planted bug. Returns how often the lock was acquired.
fn run(seed: u64, security: Security, faults: &[Fault], bug: Option<Bug>) -> Checked<u64> {
    plant(bug);
    LocalSet::new().block_on(&runtime(), async {
        let mut cluster = Cluster::start(3, security.has_tls).await;
        if security.has_users {
            cluster.add_root().await;
        }
        let observer = Rc::new(Observer {
            limit: if bug.is_some() { SEARCH_LIMIT } else { TEST_TIMEOUT },
            holders: RefCell::default(),
            acquisitions: Cell::default(),
            is_paused: Cell::default(),
        });
        let mut run = Run { cluster, rng: Chance::new(seed), observer: Rc::clone(&observer) };
        let mut worker = async |first| {
            let client = run.client(first..first + 3).await?;
            Checked::Ok(Rc::clone(&observer).work(client, Chance::new(run.rng.next())))
        };
        let workers = (worker(0).await?, worker(1).await?);
        tokio::select! {
            checked = Box::pin(run.inject(faults)) => checked?,
            checked = workers.0 => checked?,
            checked = workers.1 => checked?,
        }
        Ok(observer.acquisitions.get())
    })
}

const SECURITY: [Security; 4] = [
    Security { has_tls: false, has_users: false },
    Security { has_tls: true, has_users: false },
    Security { has_tls: false, has_users: true },
    Security { has_tls: true, has_users: true },
];

#[test]
#[ignore = "full tier: cargo xtask full"]
fn no_operation_hangs_and_no_lock_has_two_holders() {
    let all = runs::each(Seeds::wanted(8 / revd_sim::sample(8)), |seed| {
        let mut rng = Chance::new(seed);
        let runs = SECURITY.map(|security| {
            let mut faults =
                [Fault::Freeze, Fault::Partition, Fault::Restore, Fault::StalledClient];
            faults.sort_by_cached_key(|_| rng.next());
            let seed = rng.next();
            std::thread::spawn(move || {
                let failed = |what| panic!("{security:?}, {faults:?}: {what}");
                run(seed, security, &faults, None).unwrap_or_else(failed)
            })
        });
        runs.into_iter().map(|run| run.join().unwrap()).sum::<u64>()
    });
    println!("{} clusters with 4 faults each, {} locks acquired", 4 * all.runs, all.totals);
}

#[test]
#[ignore = "full tier: cargo xtask full"]
fn planted_bugs_are_found() {
    let bugs = [
        (Bug::NoHandshakeTimeout, Fault::Freeze, SECURITY[3], "no failover"),
        // A wait for the lock has a watch, too.
        (Bug::WatchWithoutLeader, Fault::Partition, SECURITY[0], "hangs"),
        (Bug::IgnoreRollback, Fault::Restore, SECURITY[2], "a watch hangs"),
        (Bug::IgnoreClock, Fault::StalledClient, SECURITY[1], "two sessions"),
    ];
    let searches = bugs.map(|(bug, fault, security, symptom)| {
        std::thread::spawn(move || {
            let findings = (0..3).filter_map(|seed| run(seed, security, &[fault], Some(bug)).err());
            let found = findings
                .inspect(|what| println!("{bug:?}: {what}"))
                .any(|what| what.contains(symptom));
            assert!(found, "{bug:?} is not found");
        })
    });
    searches.into_iter().for_each(|search| search.join().unwrap());
}
