//! Benchmarks revd and etcd with many clients, each with its own connection, a watch, and a lease
//! that it keeps alive. Prints the server memory per client, and the time until all clients have
//! recovered after the server is killed and restarted.
//!
//! ```text
//! cargo build --profile dist
//! ulimit -n 20000
//! cargo run --release -p benches --bin crowd-beside-etcd
//! ```

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};

use benches::client::{CallError, Connection, Responses};
use benches::process::Server;
use benches::sides::Sides;
use benches::statistics::median;
use clap::Parser;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, PutRequest,
    WatchCreateRequest, WatchRequest,
};
use tokio::sync::Notify;
use tokio::task::LocalSet;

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
struct Arguments {
    #[command(flatten)]
    sides: Sides,
    /// The number of clients. The process and each server need a file descriptor for each.
    #[arg(long, default_value_t = 9_900)]
    clients: usize,
    /// Number of times that each server is killed and restarted.
    #[arg(long, default_value_t = 3)]
    starts: usize,
}

/// State shared by the clients. Each client is counted once per server start.
struct Crowd {
    address: String,
    working: Cell<usize>,
    told: Cell<usize>,
    changed: Notify,
    failure: RefCell<String>,
}

fn main() -> Result<(), String> {
    let arguments = Arguments::parse();
    let programs = arguments.sides.programs()?;
    println!(
        "| server | KiB per client | kill to full recovery, ms | CPU time of the recovery, ms |"
    );
    println!("|---|---:|---:|---:|");
    for binary in programs {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|e| format!("cannot start a runtime: {e}"))?;
        LocalSet::new().block_on(&runtime, measure(binary, &arguments))?;
    }
    Ok(())
}

async fn measure(binary: &Path, arguments: &Arguments) -> Result<(), String> {
    let mut server = Server::start(binary, &arguments.sides.dir)?;
    let crowd = Rc::new(Crowd {
        address: server.address.clone(),
        working: Cell::new(0),
        told: Cell::new(0),
        changed: Notify::new(),
        failure: RefCell::default(),
    });
    crowd.put().await?;
    let before = server.own_memory()?;
    for first in (0..arguments.clients).step_by(CONCURRENCY) {
        let end = (first + CONCURRENCY).min(arguments.clients);
        for n in first..end {
            tokio::task::spawn_local(client(Rc::clone(&crowd), 1 + n as i64));
        }
        crowd.reach(&crowd.working, end).await?;
    }
    crowd.put().await?;
    crowd.reach(&crowd.told, arguments.clients).await?;
    let each = (server.own_memory()? - before) as f64 / arguments.clients as f64 / 1024.0;
    let (mut times, mut costs) = (Vec::new(), Vec::new());
    for _ in 0..arguments.starts {
        crowd.working.set(0);
        crowd.told.set(0);
        server.kill()?;
        let start = Instant::now();
        server.start_again()?;
        crowd.reach(&crowd.working, arguments.clients).await?;
        times.push(start.elapsed().as_secs_f64() * 1e3);
        costs.push(server.processor_time()?.as_secs_f64() * 1e3);
        crowd.put().await?;
        crowd.reach(&crowd.told, arguments.clients).await?;
    }
    let name = binary.file_name().unwrap_or_default().to_string_lossy().into_owned();
    println!("| {name} | {each:.1} | {:.0} | {:.0} |", median(&times), median(&costs));
    Ok(())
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
        let connection = Connection::open(&self.address).await.map_err(|e| e.to_string())?;
        let put = PutRequest { key: WATCHED.into(), ..PutRequest::default() };
        let response = connection.method("/etcdserverpb.KV/Put").call(&put).await;
        response.map(drop).map_err(|e| e.to_string())
    }
}

/// A client with its lease. It reconnects whenever its connection closes.
async fn client(crowd: Rc<Crowd>, lease: i64) {
    let (mut pause, mut is_granted) = (INITIAL_BACKOFF, false);
    loop {
        let connection = match Connection::open(&crowd.address).await {
            Ok(connection) => {
                pause = INITIAL_BACKOFF;
                Ok(connection)
            }
            Err(error) => Err(error.to_string()),
        };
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
    next(&mut events).await?;
    let (mut renewals, mut renewed) =
        connection.method("/etcdserverpb.Lease/LeaseKeepAlive").stream().await?;
    let renew = LeaseKeepAliveRequest { id: lease };
    let mut is_counted = false;
    loop {
        renewals.send(&renew)?;
        let response = next(&mut renewed).await?;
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
                event = next(&mut events) => {
                    event?;
                    crowd.count(&crowd.told);
                }
            }
        }
    }
}

/// The next message of a stream.
async fn next(responses: &mut Responses) -> Result<Vec<u8>, CallError> {
    let mut message = None;
    while message.is_none() {
        if !responses.read(|bytes| message = Some(bytes.to_vec())).await? {
            return Err(CallError::Status("the server has ended a stream".to_owned()));
        }
    }
    Ok(message.unwrap_or_default())
}
