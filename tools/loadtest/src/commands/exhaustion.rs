//! Finds how many clients that hold memory a member with a memory limit survives.
//!
//! The clients arrive in steps. A member has survived a step if none of the writes and none of the
//! bystander's calls has failed. It may close the connections of the clients that hold the memory.

use std::path::Path;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::etcdserverpb::{PutRequest, RangeRequest, WatchCreateRequest, WatchRequest};
use revd_loadtest::client::{Connection, Requests, Responses};
use revd_loadtest::interrupt::block_on;
use revd_loadtest::servers::memory::MemoryLimit;
use revd_loadtest::servers::process::{Server, allow_open_files};
use revd_loadtest::workloads::bystander::Bystander;
use revd_loadtest::workloads::fill;
use revd_loadtest::workloads::keys::{first_put, incompressible};
use revd_measure::comparison::Figure;
use tokio::time::timeout;

use super::figures::milliseconds;
use super::sides::Sides;

const STEPS: u64 = 16;

/// A step that takes longer has failed.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// HTTP/2's default: what a server can send to a client that does not read.
const WINDOW_BYTES: u32 = 65_535;

/// After each step, the watched key gets this many values of this size.
const EVENTS: u32 = 40;
const EVENT_BYTES: usize = 4_000;

/// The keys that each list asks for, and how many of them are overwritten after each list.
const KEYS: u64 = 100_000;
const OVERWRITES: u64 = 200;
const VALUE_BYTES: usize = 150;

/// Compares revd with etcd on how many stalled watchers, idle connections and paused lists a member
/// survives. Needs root and cgroup v1.
#[derive(Parser)]
pub(crate) struct Arguments {
    #[command(flatten)]
    sides: Sides,
    /// The server's memory limit in MiB, which includes its page cache and its sockets.
    #[arg(long, default_value_t = 512, value_parser = super::positive::<u32>())]
    memory: u32,
    /// The most watchers and connections. There are 1/32 as many lists.
    #[arg(long, default_value_t = 19_456, value_parser = super::positive::<u64>())]
    clients: u64,
    /// Runs only these loads.
    #[arg(long, value_delimiter = ',')]
    only: Vec<Load>,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Load {
    Watchers,
    Connections,
    Lists,
}

/// A client that does nothing more.
type Client = (Connection, Option<(Requests, Responses)>);

pub(crate) fn run(arguments: &Arguments) -> Result<(), String> {
    allow_open_files(arguments.clients + 200, "use fewer --clients")?;
    let is_wanted = |load: &&Load| arguments.only.is_empty() || arguments.only.contains(load);
    arguments.sides.compare(1, |program| {
        let loads = Load::value_variants().iter().filter(is_wanted);
        let figures = loads.map(|load| block_on(measure(program, *load, arguments)));
        Ok(figures.collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect())
    })
}

async fn measure(program: &Path, load: Load, arguments: &Arguments) -> Result<Vec<Figure>, String> {
    let limit = MemoryLimit::new(u64::from(arguments.memory) << 20)?;
    let mut server = Server::new(program, &arguments.sides.dir)?;
    server.launch_with(limit.command(program))?;
    first_put(&server.address).await?;
    let writer = [Connection::open(&server.address).await?];
    let (name, most) = match load {
        Load::Watchers => ("stalled watchers", arguments.clients),
        Load::Connections => ("idle connections", arguments.clients),
        Load::Lists => ("paused lists", arguments.clients / 32),
    };
    if load == Load::Lists {
        fill::records(&writer, KEYS, KEYS, VALUE_BYTES).await?;
    }
    let (mut clients, mut survived, mut slowest) = (Vec::new(), 0, Duration::ZERO);
    for _ in 0..STEPS {
        let added = step(load, most.div_ceil(STEPS), &server.address, &writer, &mut clients);
        match timeout(STEP_TIMEOUT, added).await.unwrap_or(Err("a step timed out".to_owned())) {
            Ok(wait) => (survived, slowest) = (clients.len(), slowest.max(wait)),
            Err(error) => {
                eprintln!("with {} {name}: {error}", clients.len());
                break;
            }
        }
    }
    Ok(vec![
        Figure::median(format!("{name} survived"), survived as f64),
        Figure::median(format!("{name}: slowest call until then, ms"), milliseconds(slowest)),
    ])
}

/// Adds `count` clients, and writes. Returns the bystander's longest wait.
async fn step(
    load: Load,
    count: u64,
    address: &str,
    writer: &[Connection; 1],
    clients: &mut Vec<Client>,
) -> Result<Duration, String> {
    let bystander = Bystander::start(address, None).await?;
    for _ in 0..count {
        clients.push(connect(load, address).await?);
        if load == Load::Lists {
            // Multiples of a prime are scattered over all keys.
            let (first, value) = (clients.len() as u64 * OVERWRITES, incompressible(VALUE_BYTES));
            let key = move |n: u64| ((first + n) * 7_919 % KEYS).to_be_bytes().to_vec().into();
            let put = move |n| PutRequest { key: key(n), value: value.clone(), ..<_>::default() };
            fill::puts(writer, OVERWRITES, put).await?;
        }
    }
    let value = incompressible(EVENT_BYTES);
    let put = PutRequest { key: "watched".into(), value, ..PutRequest::default() };
    for _ in 0..EVENTS {
        writer[0].method("/etcdserverpb.KV/Put").call(&put).await?;
    }
    let outcome = bystander.stop().await?;
    let calls = [outcome.renewals, outcome.livez, outcome.readyz, outcome.lists];
    match calls.iter().map(|calls| calls.failed).sum::<u64>() {
        0 => Ok(calls.iter().map(|calls| calls.slowest).max().unwrap_or_default()),
        failed => Err(format!("{failed} calls of the bystander have failed")),
    }
}

/// Connects, and waits for the first response.
async fn connect(load: Load, address: &str) -> Result<Client, String> {
    let connection = Connection::with_stream_window(address, WINDOW_BYTES).await;
    let connection = connection.map_err(|e| format!("cannot connect to {address}: {e}"))?;
    let range = |key: &'static str, range_end: &'static str| RangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        ..RangeRequest::default()
    };
    let call = match load {
        Load::Connections => {
            connection.method("/etcdserverpb.KV/Range").call(&range("absent", "")).await?;
            return Ok((connection, None));
        }
        Load::Watchers => {
            let mut call = connection.method("/etcdserverpb.Watch/Watch").stream().await?;
            let create = WatchCreateRequest { key: "watched".into(), ..<_>::default() };
            call.0
                .send(&WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) })?;
            call
        }
        Load::Lists => {
            let mut call = connection.method("/etcdserverpb.KV/Range").stream().await?;
            call.0.send_last(&range("\0", "\0"))?;
            call
        }
    };
    let (requests, mut responses) = call;
    responses.read(|_| {}).await?;
    Ok((connection, Some((requests, responses))))
}
