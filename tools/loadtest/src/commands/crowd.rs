//! Benchmarks revd and etcd with many clients, each with its own connection, a watch, and a lease
//! that it keeps alive. Prints the server memory per client, and the time until all clients have
//! recovered after the server is killed and restarted.

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};

use clap::Parser;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, PutRequest,
    WatchCreateRequest, WatchRequest,
};
use revd_loadtest::client::{CallError, Connection};
use revd_loadtest::interrupt::block_on;
use revd_loadtest::servers::process::{Server, allow_open_files};
use revd_measure::comparison::Figure;
use tokio::sync::Notify;

use super::figures::milliseconds;
use super::sides::Sides;

/// The timeout for all clients to complete a step.
const LIMIT: Duration = Duration::from_secs(300);
/// How many clients make their first connection at the same time.
const CONCURRENCY: usize = 100;
/// The initial reconnect backoff. It doubles with each attempt, up to 1 s.
const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
/// The lease TTL in seconds.
const TTL: i64 = 60;
/// The key that all clients watch.
const WATCHED: &[u8] = b"news";

/// Compares revd with etcd on memory per connected client, and on the time until all clients have
/// recovered after the server is killed. Prints medians.
#[derive(Parser)]
pub(crate) struct Arguments {
    #[command(flatten)]
    sides: Sides,
    /// Number of runs of each server.
    #[arg(long, default_value_t = 1, value_parser = super::positive::<u32>())]
    rounds: u32,
    /// The number of clients. The process and each server need a file descriptor for each.
    #[arg(long, default_value_t = 9_900, value_parser = super::positive::<usize>())]
    clients: usize,
    /// Number of times that each server is killed and restarted.
    #[arg(long, default_value_t = 3)]
    starts: u32,
}

/// State shared by the clients. Each client is counted once per server start.
struct Crowd {
    address: String,
    working: Cell<usize>,
    told: Cell<usize>,
    changed: Notify,
    failure: RefCell<String>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), String> {
    // A client may reconnect before its old socket is closed.
    allow_open_files(arguments.clients as u64 * 2 + 200, "use fewer --clients")?;
    arguments.sides.compare(arguments.rounds, |program| block_on(measure(program, arguments)))
}

async fn measure(binary: &Path, arguments: &Arguments) -> Result<Vec<Figure>, String> {
    let mut server = Server::start(binary, &arguments.sides.dir)?;
    let crowd = Rc::new(Crowd {
        address: server.address.clone(),
        working: Cell::new(0),
        told: Cell::new(0),
        changed: Notify::new(),
        failure: RefCell::default(),
    });
    crowd.put().await?;
    let before = server.anonymous_memory()?;
    for first in (0..arguments.clients).step_by(CONCURRENCY) {
        let end = (first + CONCURRENCY).min(arguments.clients);
        for n in first..end {
            tokio::task::spawn_local(client(Rc::clone(&crowd), 1 + n as i64));
        }
        crowd.reach(&crowd.working, end).await?;
    }
    crowd.put().await?;
    crowd.reach(&crowd.told, arguments.clients).await?;
    let each = server.anonymous_memory()?.saturating_sub(before) as f64 / arguments.clients as f64;
    let mut figures = vec![Figure::median("RssAnon per client, KiB", each / 1024.0)];
    for _ in 0..arguments.starts {
        crowd.working.set(0);
        crowd.told.set(0);
        server.kill();
        let start = Instant::now();
        server.launch()?;
        crowd.reach(&crowd.working, arguments.clients).await?;
        figures.extend([
            Figure::median("from SIGKILL to full recovery, ms", milliseconds(start.elapsed())),
            Figure::median("server CPU for the recovery, ms", milliseconds(server.cpu_time()?)),
        ]);
        crowd.put().await?;
        crowd.reach(&crowd.told, arguments.clients).await?;
    }
    Ok(figures)
}

impl Crowd {
    /// Waits until `count` reaches `clients`.
    async fn reach(&self, count: &Cell<usize>, clients: usize) -> Result<(), String> {
        let reached = async {
            while count.get() < clients {
                self.changed.notified().await;
            }
        };
        tokio::time::timeout(LIMIT, reached).await.map_err(|_| {
            format!("{} of {clients} clients are ready: {}", count.get(), self.failure.borrow())
        })
    }

    fn count(&self, count: &Cell<usize>) {
        count.set(count.get() + 1);
        self.changed.notify_one();
    }

    /// Writes the key that all clients watch.
    async fn put(&self) -> Result<(), String> {
        let connection = Connection::open(&self.address).await?;
        let put = PutRequest { key: WATCHED.into(), ..PutRequest::default() };
        let response = connection.method("/etcdserverpb.KV/Put").call(&put).await;
        response.map(drop).map_err(|e| e.to_string())
    }
}

/// A client with its lease. It reconnects whenever its connection closes.
async fn client(crowd: Rc<Crowd>, lease: i64) {
    let (mut pause, mut is_granted) = (INITIAL_BACKOFF, false);
    loop {
        let connection =
            Connection::open(&crowd.address).await.inspect(|_| pause = INITIAL_BACKOFF);
        let ended = match connection {
            Ok(connection) => serve(&crowd, &connection, lease, &mut is_granted)
                .await
                .map_or_else(|error| error.to_string(), |()| "a stream has ended".to_owned()),
            Err(error) => error,
        };
        *crowd.failure.borrow_mut() = ended;
        tokio::time::sleep(pause).await;
        pause = (2 * pause).min(Duration::from_secs(1));
    }
}

/// Watches, and keeps the lease alive, until the connection closes.
async fn serve(
    crowd: &Crowd,
    connection: &Connection,
    lease: i64,
    is_granted: &mut bool,
) -> Result<(), CallError> {
    if !*is_granted {
        let grant = LeaseGrantRequest { id: lease, ttl: TTL };
        connection.method("/etcdserverpb.Lease/LeaseGrant").call(&grant).await?;
        *is_granted = true;
    }
    let create = WatchCreateRequest { key: WATCHED.into(), ..WatchCreateRequest::default() };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let (mut watches, mut events) = connection.method("/etcdserverpb.Watch/Watch").stream().await?;
    watches.send(&create)?;
    events.latest().await?;
    let (mut renewals, mut renewed) =
        connection.method("/etcdserverpb.Lease/LeaseKeepAlive").stream().await?;
    let renew = LeaseKeepAliveRequest { id: lease };
    let mut is_counted = false;
    loop {
        renewals.send(&renew)?;
        let response = renewed.latest().await?;
        let response = <LeaseKeepAliveResponse as prost::Message>::decode(&response[..]);
        if !response.is_ok_and(|response| response.ttl > 0) {
            return Err(CallError::Status("the lease has expired".to_owned()));
        }
        if !std::mem::replace(&mut is_counted, true) {
            crowd.count(&crowd.working);
        }
        let pause = tokio::time::sleep(Duration::from_secs(TTL as u64 / 3));
        tokio::pin!(pause);
        loop {
            tokio::select! {
                () = &mut pause => break,
                event = events.latest() => {
                    event?;
                    crowd.count(&crowd.told);
                }
            }
        }
    }
}
