//! Benchmarks granting, renewing and revoking many leases on revd and on etcd. Then lets many
//! leases, each with a key, expire at the same time.

use std::path::Path;
use std::time::{Duration, Instant};

use clap::Parser;
use prost::Message;
use revd_api::etcdserverpb::{RangeRequest, RangeResponse};
use revd_loadtest::client::Connection;
use revd_loadtest::interrupt::{block_on, sleep};
use revd_loadtest::servers::process::Server;
use revd_loadtest::workloads::keys::PacedPuts;
use revd_loadtest::workloads::leases;
use revd_loadtest::workloads::leases::{Action, LEASED};
use revd_measure::comparison::Figure;

use super::figures::{milliseconds, of_load, percentiles};
use super::sides::Sides;

/// The lease TTL in seconds: long enough that none expires during the benchmark.
const TTL: i64 = 3600;

/// The TTL in seconds of the leases that expire together: long enough to grant all of them, put
/// their keys and renew them.
const ENDING_TTL: i64 = 90;

/// The timeout in seconds for the last lease to expire.
const EXPIRY_TIMEOUT_SECS: u64 = 300;

/// Puts per second while the leases expire.
const RATE: u32 = 200;

/// Measures throughput, CPU time and memory with many leases, and the CPU use of an idle server
/// that holds them.
#[derive(Parser)]
pub(crate) struct Arguments {
    #[command(flatten)]
    sides: Sides,
    /// Number of runs of each server.
    #[arg(long, default_value_t = 1, value_parser = super::positive::<u32>())]
    rounds: u32,
    /// How many leases exist after the grants.
    #[arg(long, default_value_t = 100_000)]
    leases: i64,
    /// How many of them are renewed, and how many are revoked.
    #[arg(long, default_value_t = 100_000)]
    sample: i64,
    /// How many leases expire together; 0 skips this measurement.
    #[arg(long, default_value_t = 100_000)]
    ending: i64,
    /// For how many seconds the idle server is measured.
    #[arg(long, default_value_t = 10)]
    idle: u64,
    /// The number of connections, which the clients share.
    #[arg(long, default_value_t = 10, value_parser = super::positive::<usize>())]
    connections: usize,
    /// The number of clients. Each has one call in flight.
    #[arg(long, default_value_t = 500, value_parser = super::positive::<usize>())]
    clients: usize,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), String> {
    let Arguments { sides, leases, ending, .. } = arguments;
    let rounds = |count: i64| if count > 0 { arguments.rounds } else { 0 };
    let start = |program: &Path| Server::start(program, &sides.dir);
    sides.compare(rounds(*leases), |program| measure(&start(program)?, arguments))?;
    sides.compare(rounds(*ending), |program| expire_together(&start(program)?, arguments))
}

fn measure(server: &Server, arguments: &Arguments) -> Result<Vec<Figure>, String> {
    let Arguments { connections, clients, .. } = *arguments;
    let run = |label, action, ids| {
        let load = || leases::run(&server.address, action, ids, connections, clients);
        of_load(label, &[server.id()], load)
    };
    // Waits for the first leader, and excludes one-time work of the first grants.
    run("warm-up", Action::Grant(TTL), 1..10_001)?;
    let empty = server.anonymous_memory()?;
    let mut figures = run("grant", Action::Grant(TTL), 10_001..10_001 + arguments.leases)?;
    let bytes = server.anonymous_memory()?.saturating_sub(empty) as f64 / arguments.leases as f64;
    figures.push(Figure::median("RssAnon per lease, bytes", bytes));
    let sample = 10_001..10_001 + arguments.sample.min(arguments.leases);
    figures.extend(run("renew", Action::Renew, sample.clone())?);
    // Let the server finish the background work of the earlier calls.
    sleep(Duration::from_secs(2))?;
    let before = server.cpu_time()?;
    sleep(Duration::from_secs(arguments.idle))?;
    let idle = milliseconds(server.cpu_time()? - before) / arguments.idle as f64;
    figures.push(Figure::median("idle: server CPU, ms/s", idle));
    figures.extend(run("revoke", Action::Revoke, sample)?);
    Ok(figures)
}

/// The delay from the expiry of the last lease until the last key is deleted, and the put latencies
/// from one second before that expiry.
fn expire_together(server: &Server, arguments: &Arguments) -> Result<Vec<Figure>, String> {
    let Arguments { connections, clients, ending, .. } = *arguments;
    for action in [Action::Grant(ENDING_TTL), Action::Attach, Action::Renew] {
        leases::run(&server.address, action, 1..ending + 1, connections, clients)?;
    }
    let end = Instant::now() + Duration::from_secs(ENDING_TTL as u64);
    sleep(Duration::from_secs(ENDING_TTL as u64 - 1))?;
    let (puts, delay) = block_on(async {
        let connections = [Connection::open(&server.address).await?];
        let puts = PacedPuts { rate: RATE, value_bytes: 256, key_space: 1000 };
        puts.during(&connections, last_key(&server.address, end)).await
    })?;
    let mut figures = vec![Figure::median(format!("expiry of {ending} leases, s"), delay)];
    figures.extend(percentiles("puts during the expiry", &puts.latencies, [50.0, 99.0, 100.0]));
    Ok(figures)
}

/// The seconds from `end` until no key with a lease is left.
async fn last_key(address: &str, end: Instant) -> Result<f64, String> {
    let mut range = Connection::open(address).await?.method("/etcdserverpb.KV/Range");
    let leased = RangeRequest {
        key: vec![LEASED].into(),
        range_end: vec![LEASED + 1].into(),
        count_only: true,
        ..RangeRequest::default()
    };
    loop {
        let response = range.call(&leased).await?;
        let left = RangeResponse::decode(response).map_err(|e| e.to_string())?.count;
        if left == 0 {
            return Ok(end.elapsed().as_secs_f64());
        }
        if end.elapsed() > Duration::from_secs(EXPIRY_TIMEOUT_SECS) {
            return Err(format!("{left} keys are left after {EXPIRY_TIMEOUT_SECS} s"));
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
