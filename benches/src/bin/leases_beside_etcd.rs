//! Benchmarks granting, renewing and revoking many leases on revd and on etcd. Then lets many
//! leases, each with a key, expire at the same time.
//!
//! ```text
//! cargo build --profile dist
//! cargo run --release -p benches --bin leases-beside-etcd
//! ```

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};

use benches::client::Connection;
use benches::leasing::{self, Action, LEASED};
use benches::open_loop::{self, OpenLoop};
use benches::process::{Server, processor_time};
use benches::sides::Sides;
use benches::statistics::Latencies;
use clap::Parser;
use prost::Message;
use revd_api::etcdserverpb::{RangeRequest, RangeResponse};
use tokio::task::LocalSet;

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
struct Arguments {
    #[command(flatten)]
    sides: Sides,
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
    #[arg(long, default_value_t = 10)]
    connections: usize,
    #[arg(long, default_value_t = 500)]
    clients: usize,
}

fn main() -> Result<(), String> {
    let arguments = Arguments::parse();
    let programs = arguments.sides.programs()?;
    println!("| server | step | leases/s | p99 µs | server CPU µs | client CPU µs |");
    println!("|---|---|---:|---:|---:|---:|");
    for binary in programs {
        if arguments.leases > 0 {
            measure(binary, &arguments)?;
        }
        if arguments.ending > 0 {
            end_together(binary, &arguments)?;
        }
    }
    Ok(())
}

fn measure(binary: &Path, arguments: &Arguments) -> Result<(), String> {
    let name = binary.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let server = Server::start(binary, &arguments.sides.dir)?;
    let run = |step: &str, action, leases: std::ops::Range<i64>| {
        let before = (server.processor_time()?, processor_time(std::process::id())?);
        let count = (leases.end - leases.start) as f64;
        let (connections, clients) = (arguments.connections, arguments.clients);
        let outcome = leasing::run(&server.address, action, leases, connections, clients)?;
        let cpu = server.processor_time()? - before.0;
        let client_cpu = processor_time(std::process::id())? - before.1;
        let micros = |d: Duration| d.as_secs_f64() * 1e6;
        println!(
            "| {name} | {step} | {:.0} | {:.0} | {:.1} | {:.1} |",
            outcome.rate(),
            micros(outcome.latencies.percentile(0.99)),
            micros(cpu) / count,
            micros(client_cpu) / count,
        );
        Ok::<(), String>(())
    };
    // Warms up: waits for the first leader, and excludes one-time work of the first grants.
    run("warm up", Action::Grant(TTL), 1..10_001)?;
    let empty = server.own_memory()?;
    let end = 10_001 + arguments.leases;
    run("grant", Action::Grant(TTL), 10_001..end)?;
    let full = server.own_memory()?;
    let sample = 10_001..10_001 + arguments.sample.min(arguments.leases);
    run("renew", Action::Renew, sample.clone())?;
    idle(&name, &server, arguments.idle)?;
    run("revoke", Action::Revoke, sample)?;
    let bytes = full.saturating_sub(empty) as f64 / arguments.leases as f64;
    println!("| {name} | memory, bytes per lease (RssAnon) | {bytes:.0} | | | |");
    Ok(())
}

/// Prints the CPU time of an idle server.
fn idle(name: &str, server: &Server, seconds: u64) -> Result<(), String> {
    // Let the server finish the background work of the earlier calls.
    std::thread::sleep(Duration::from_secs(2));
    let before = server.processor_time()?;
    std::thread::sleep(Duration::from_secs(seconds));
    let cpu = (server.processor_time()? - before).as_secs_f64() / seconds as f64;
    println!("| {name} | idle, ms of CPU per second | {:.2} | | | |", cpu * 1e3);
    Ok(())
}

/// Prints the delay from the expiry of the last lease until the last key is deleted, and the put
/// latencies during that time.
fn end_together(binary: &Path, arguments: &Arguments) -> Result<(), String> {
    let name = binary.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let server = Server::start(binary, &arguments.sides.dir)?;
    for action in [Action::Grant(ENDING_TTL), Action::Attach, Action::Renew] {
        let (connections, clients) = (arguments.connections, arguments.clients);
        leasing::run(&server.address, action, 1..arguments.ending + 1, connections, clients)?;
    }
    let end = Instant::now() + Duration::from_secs(ENDING_TTL as u64);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|e| format!("cannot start a runtime: {e}"))?;
    let (late, puts) = LocalSet::new().block_on(&runtime, last_key(&server.address, end))?;
    println!("| {name} | {} expire: s to the last | {late:.2} | | | |", arguments.ending);
    for (what, share) in [("p50", 0.5), ("p99", 0.99), ("longest", 1.0)] {
        let ms = puts.percentile(share).as_secs_f64() * 1e3;
        println!("| {name} | puts meanwhile, {what}, ms | {ms:.1} | | | |");
    }
    Ok(())
}

/// The seconds from `end` until no key with a lease is left, and the latencies of puts from one
/// second before `end` on.
async fn last_key(address: &str, end: Instant) -> Result<(f64, Latencies), String> {
    let connection = Connection::open(address).await.map_err(|e| e.to_string())?;
    let mut range = connection.method("/etcdserverpb.KV/Range");
    tokio::time::sleep_until((end - Duration::from_secs(1)).into()).await;
    let is_over = Rc::new(Cell::new(false));
    let load = OpenLoop { rate: RATE, value_bytes: 256, key_space: 1000 };
    let (others, done) = (Connection::open(address).await, Rc::clone(&is_over));
    let others = [others.map_err(|e| e.to_string())?];
    let puts = tokio::task::spawn_local(async move { open_loop::puts(&others, load, done).await });
    let leased = RangeRequest {
        key: vec![LEASED].into(),
        range_end: vec![LEASED + 1].into(),
        count_only: true,
        ..RangeRequest::default()
    };
    loop {
        let response = range.call(&leased).await.map_err(|e| e.to_string())?;
        let left = RangeResponse::decode(response).map_err(|e| e.to_string())?.count;
        if left == 0 {
            break;
        }
        if end.elapsed() > Duration::from_secs(EXPIRY_TIMEOUT_SECS) {
            return Err(format!("{left} keys are left after {EXPIRY_TIMEOUT_SECS} s"));
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let late = end.elapsed().as_secs_f64();
    is_over.set(true);
    Ok((late, puts.await.map_err(|e| e.to_string())??))
}
