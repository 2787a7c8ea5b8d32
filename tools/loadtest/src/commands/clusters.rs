//! Benchmarks clusters of revd and of etcd in alternating runs, and prints the ratios.
//!
//! The first command below measures one member while other processes keep two CPUs busy. The second
//! throttles the member's disk to 10 writes per second, which needs root and cgroup v1:
//!
//! ```text
//! cargo loadtest clusters --members 1 --failovers 0 --keys 0 --busy 2 --rows "put 1×1"
//! cargo loadtest clusters --members 1 --failovers 0 --keys 0 --writes 10 --rows "beside"
//! ```

use std::path::Path;
use std::time::{Duration, Instant};

use clap::Parser;
use revd_loadtest::client::Connection;
use revd_loadtest::interrupt::block_on;
use revd_loadtest::servers::cluster::{
    Cluster, SEPARATE_HTTP, Setup, compact_periodically, status,
};
use revd_loadtest::servers::degraded::{Busy, SlowDisks};
use revd_loadtest::workloads::keys::{Load, Operation, PacedPuts};
use revd_loadtest::workloads::{fill, keys};
use revd_measure::comparison::Figure;
use rustix::process::Signal;

use super::figures::{WARM_UP, milliseconds, of_steady_load, percentiles};
use super::sides::Sides;

/// Compares revd and etcd clusters on puts, gets, memory, failover, and the catch-up of a new
/// member.
#[derive(Parser)]
pub(crate) struct Arguments {
    #[command(flatten)]
    sides: Sides,
    /// The number of members in each cluster.
    #[arg(long, default_value_t = 3, value_parser = super::positive::<usize>())]
    members: usize,
    /// Use mutual TLS for clients and peers.
    #[arg(long)]
    tls: bool,
    /// Serve HTTP on a port of its own, which makes etcd's gRPC over TLS faster.
    #[arg(long)]
    separate_http: bool,
    /// Write all 100,000 keys first. Otherwise a faster server has more keys for its gets to find.
    #[arg(long)]
    preload: bool,
    /// How many clusters of each kind are measured for puts and gets.
    #[arg(long, default_value_t = 5)]
    rounds: u32,
    /// Seconds for each row in each round.
    #[arg(long, default_value_t = 4, value_parser = super::positive::<u64>())]
    seconds: u64,
    /// Compact at this interval in seconds, and first put for two intervals, so that the history
    /// no longer grows. 0 means no compaction.
    #[arg(long, default_value_t = 0)]
    compact_every: u64,
    /// Measure only rows of puts and gets whose name contains this text.
    #[arg(long, default_value = "")]
    rows: String,
    /// Measure only the rows with exactly these names, separated by commas.
    #[arg(long, value_delimiter = ',', conflicts_with = "rows")]
    #[arg(value_parser = ROWS.map(|row| row.0))]
    only: Vec<String>,
    /// Number of background processes during these rows. Each keeps one CPU busy.
    #[arg(long, default_value_t = 0)]
    busy: usize,
    /// Limit on each member's disk writes per second during these rows; 0 means no limit.
    #[arg(long, default_value_t = 0)]
    writes: u32,
    /// Number of times that the leader is killed, and also frozen.
    #[arg(long, default_value_t = 20)]
    failovers: u32,
    /// The number of keys in the cluster when a new member joins; 0 skips this measurement.
    #[arg(long, default_value_t = 1_000_000)]
    keys: u64,
    /// Puts per second while the new member joins.
    #[arg(long, default_value_t = 1_000)]
    rate: u32,
}

/// A row: name, operation, connections, clients, and the number of other clients that put at the
/// same time.
type Row = (&'static str, Operation, usize, usize, usize);

const ROWS: [Row; 10] = [
    ("put 1×1", Operation::Put, 1, 1, 0),
    ("put 10×50", Operation::Put, 10, 50, 0),
    ("put 10×100", Operation::Put, 10, 100, 0),
    ("put 100×1000", Operation::Put, 100, 1000, 0),
    ("txn 100×1000", Operation::Txn, 100, 1000, 0),
    ("get 1×1", Operation::Get, 1, 1, 0),
    ("get 100×1000", Operation::Get, 100, 1000, 0),
    ("serializable get 100×1000", Operation::SerializableGet, 100, 1000, 0),
    ("page 10×50", Operation::Page, 10, 50, 0),
    ("get 1×1 beside 10 who put", Operation::Get, 1, 1, 10),
];

/// How long puts run before a member joins.
const BEFORE: Duration = Duration::from_secs(10);

/// The timeout for a new member to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(300);

pub(crate) fn run(arguments: &Arguments) -> Result<(), String> {
    let Arguments { sides, members, rounds, failovers, keys, .. } = arguments;
    let http = arguments.separate_http.then(|| SEPARATE_HTTP.to_owned());
    let setup = Setup { has_tls: arguments.tls, flags: http.as_slice() };
    let start = |program: &Path| Cluster::start_with(program, &sides.dir, *members, setup);
    sides.compare(*rounds, |program| {
        let (cluster, interval) = (start(program)?, Duration::from_secs(arguments.compact_every));
        beside_compactions(cluster.addresses()[0], interval, || measure_rows(&cluster, arguments))
    })?;
    for (name, signal) in [("leader killed", Signal::KILL), ("leader frozen", Signal::STOP)] {
        // A smaller cluster has no quorum without its leader.
        sides.compare((*failovers > 0 && *members >= 3).into(), |program| {
            let mut cluster = start(program)?;
            let figure = |time| Figure::median("to the next put, ms", milliseconds(time)).of(name);
            (0..*failovers).map(|_| cluster.lose_leader(signal).map(figure)).collect()
        })?;
    }
    sides.compare((*keys > 0).into(), |program| {
        let mut cluster = start(program)?;
        let load = Load { key_space: *keys, total: *keys, ..Load::new(10, 500, Duration::MAX) };
        keys::run(&cluster.addresses(), Operation::Put, load)?;
        let leader = cluster.addresses()[cluster.leader()?].to_owned();
        block_on(measure_join(&mut cluster, &leader, arguments))
    })
}

impl Arguments {
    fn rows(&self) -> impl Iterator<Item = &'static Row> {
        let is_listed = |name| self.only.is_empty() || self.only.iter().any(|only| only == name);
        ROWS.iter().filter(move |(name, ..)| name.contains(&self.rows) && is_listed(*name))
    }
}

fn measure_rows(cluster: &Cluster, arguments: &Arguments) -> Result<Vec<Figure>, String> {
    let (processes, mut figures) = (cluster.processes(), Vec::new());
    if arguments.preload {
        let Load { key_space, value_bytes, .. } = Load::new(1, 1, Duration::MAX);
        block_on(async {
            let connections = Connection::open_each(&cluster.addresses()).await?;
            fill::records(&connections, key_space, key_space, value_bytes).await
        })?;
    }
    if arguments.compact_every > 0 {
        let load = Load::new(100, 1_000, Duration::from_secs(2 * arguments.compact_every));
        keys::run(&cluster.addresses(), Operation::Put, load)?;
    }
    let _busy = Busy::start(arguments.busy)?;
    let limited = if arguments.writes > 0 { &processes[..] } else { &[] };
    let _slow = SlowDisks::new(&arguments.sides.dir, arguments.writes, limited)?;
    for &(name, operation, connections, clients, writers) in arguments.rows() {
        let load = Load::new(connections, clients, Duration::from_secs(arguments.seconds));
        let (addresses, puts) =
            (cluster.addresses(), Load::new(writers, writers, WARM_UP + load.duration));
        let measure = || of_steady_load(name, &processes, &addresses, operation, load);
        figures.extend(beside_puts(&addresses, puts, measure)?);
        if arguments.compact_every > 0 && operation == Operation::Put {
            // A server whose compaction falls behind owes its rate to a growing database.
            let bytes = block_on(status(addresses[0]))?.db_size_in_use;
            figures.push(Figure::median("database in use, MB", bytes as f64 / 1e6).of(name));
        }
    }
    let bytes = cluster.anonymous_memory()?.into_iter().max().unwrap_or_default();
    figures.push(Figure::median("RssAnon of the largest member, MB", bytes as f64 / 1e6));
    Ok(figures)
}

/// Measures while another thread compacts, unless `interval` is zero.
fn beside_compactions(
    address: &str,
    interval: Duration,
    measure: impl FnOnce() -> Result<Vec<Figure>, String>,
) -> Result<Vec<Figure>, String> {
    if interval.is_zero() {
        return measure();
    }
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let compact = async move {
        tokio::select! {
            error = compact_periodically(address, interval) => Err(error),
            _ = stopped => Ok(()),
        }
    };
    std::thread::scope(|scope| {
        let compactions = scope.spawn(|| block_on(compact));
        let figures = measure();
        drop(stop);
        compactions.join().map_err(|_| "the thread of the compactions panicked")?.and(figures)
    })
}

/// Measures while the clients of another thread put.
fn beside_puts(
    addresses: &[&str],
    puts: Load,
    measure: impl FnOnce() -> Result<Vec<Figure>, String>,
) -> Result<Vec<Figure>, String> {
    std::thread::scope(|scope| {
        let puts = scope.spawn(|| keys::run(addresses, Operation::Put, puts));
        let figures = measure();
        puts.join().map_err(|_| "the thread of the background puts panicked")?.and(figures)
    })
}

/// The time until a new member has caught up, and the latency of puts before and during that time.
async fn measure_join(
    cluster: &mut Cluster,
    leader: &str,
    arguments: &Arguments,
) -> Result<Vec<Figure>, String> {
    let connections = [Connection::open(leader).await?];
    let puts = PacedPuts { rate: arguments.rate, value_bytes: 256, key_space: arguments.keys };
    let before = puts.run(&connections, BEFORE).await?;
    let join = async {
        let (target, start) = (status(leader).await?.raft_applied_index, Instant::now());
        let new = cluster.join().await?;
        // The new member responds only once it serves clients.
        while !status(new).await.is_ok_and(|status| status.raft_applied_index >= target) {
            if start.elapsed() > CATCH_UP_TIMEOUT {
                return Err(format!("the new member needs more than {CATCH_UP_TIMEOUT:?}"));
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(start.elapsed().as_secs_f64())
    };
    let (during, seconds) = puts.during(&connections, join).await?;
    Ok([
        [Figure::median(format!("catch-up with {} keys, s", arguments.keys), seconds)],
        percentiles("puts before", &before.latencies, [99.0]),
        percentiles("puts during the catch-up", &during.latencies, [99.0]),
    ]
    .concat())
}
