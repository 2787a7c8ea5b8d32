//! Benchmarks puts, transactions and gets on revd and on etcd, with small and large key spaces.
//!
//! ```text
//! cargo build --profile dist
//! cargo run --release -p benches --bin scale-beside-etcd
//! cargo run --release -p benches --bin scale-beside-etcd -- --etcd none --keys 10000,10000000
//! ```

use std::path::Path;
use std::time::Duration;

use benches::client::Connection;
use benches::fill;
use benches::load::{self, Load, Operation, Order};
use benches::process::Server;
use benches::sides::Sides;
use benches::statistics::median;
use clap::Parser;
use tokio::task::LocalSet;

/// The minimum number of consecutive keys in a page of a server's database file.
const KEYS_OF_A_PAGE: u64 = 12;

/// Measures calls per second for random keys, on servers with different numbers of keys. Prints the
/// medians of alternating runs.
#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    sides: Sides,
    /// The number of keys in each server that is started. They have 8 bytes, with values of 256
    /// bytes.
    #[arg(long, value_delimiter = ',', default_values_t = [10_000, 1_000_000])]
    keys: Vec<u64>,
    /// Number of runs of each server.
    #[arg(long, default_value_t = 5)]
    rounds: u64,
    /// Seconds of each run.
    #[arg(long, default_value_t = 2)]
    seconds: u64,
    /// The number of clients. Ten clients share one connection.
    #[arg(long, default_value_t = 500)]
    clients: usize,
}

/// A loaded server, and the results of one operation: calls per second, and server CPU time per
/// call in µs.
struct Loaded {
    name: String,
    keys: u64,
    server: Server,
    seen: Vec<(f64, f64)>,
}

fn main() -> Result<(), String> {
    let arguments = Arguments::parse();
    let programs = arguments.sides.programs()?;
    println!(
        "| operation | server | keys | calls/s | of those with the fewest keys | CPU µs/call |"
    );
    println!("|---|---|---:|---:|---:|---:|");
    for binary in programs {
        measure(binary, &arguments)?;
    }
    Ok(())
}

fn measure(binary: &Path, arguments: &Arguments) -> Result<(), String> {
    let keys = arguments.keys.iter();
    let mut servers =
        keys.map(|keys| start(binary, arguments, *keys)).collect::<Result<Vec<_>, _>>()?;
    for operation in [Operation::Put, Operation::Txn, Operation::Get, Operation::SerializableGet] {
        servers.iter_mut().for_each(|loaded| loaded.seen.clear());
        for round in 0..arguments.rounds {
            for loaded in &mut servers {
                let run = run(loaded, arguments, operation, round)?;
                loaded.seen.push(run);
            }
        }
        let mut fewest = None;
        for Loaded { name, keys, seen, .. } in &servers {
            let rate = median(&seen.iter().map(|(rate, _)| *rate).collect::<Vec<_>>());
            let cpu = median(&seen.iter().map(|(_, cpu)| *cpu).collect::<Vec<_>>());
            let share = rate / *fewest.get_or_insert(rate);
            println!("| {operation:?} | {name} | {keys} | {rate:.0} | {share:.2} | {cpu:.1} |");
        }
    }
    Ok(())
}

fn start(binary: &Path, arguments: &Arguments, keys: u64) -> Result<Loaded, String> {
    let name = binary.file_name().unwrap_or_default().to_string_lossy().into_owned();
    eprintln!("{name}: {keys} keys are written");
    let server = Server::start(binary, &arguments.sides.dir)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|e| format!("cannot start a runtime: {e}"))?;
    LocalSet::new().block_on(&runtime, async {
        let mut connections = Vec::new();
        for _ in 0..4 {
            let connection = Connection::open(&server.address).await;
            connections.push(connection.map_err(|e| format!("cannot connect: {e}"))?);
        }
        fill::records(&connections, keys, keys, 256).await
    })?;
    // Reload pages that the preload has evicted from the page cache. Otherwise the first reads
    // would measure the disk.
    let one_of_each_page = Load {
        order: Order::OneOf(KEYS_OF_A_PAGE),
        duration: Duration::MAX,
        total: keys / KEYS_OF_A_PAGE,
        ..load(arguments, keys)
    };
    load::run(&[&server.address], Operation::SerializableGet, one_of_each_page)?;
    Ok(Loaded { name, keys, server, seen: Vec::new() })
}

fn load(arguments: &Arguments, keys: u64) -> Load {
    Load {
        connections: arguments.clients.div_ceil(10),
        clients: arguments.clients,
        value_bytes: 256,
        key_space: keys,
        order: Order::InTurn,
        duration: Duration::from_secs(arguments.seconds),
        total: u64::MAX,
    }
}

/// One run. It uses other keys than the runs before.
fn run(
    loaded: &Loaded,
    arguments: &Arguments,
    operation: Operation,
    round: u64,
) -> Result<(f64, f64), String> {
    let load = Load { order: Order::Scattered(round), ..load(arguments, loaded.keys) };
    let before = loaded.server.processor_time()?;
    let outcome = load::run(&[&loaded.server.address], operation, load)?;
    let cpu = (loaded.server.processor_time()? - before).as_secs_f64() * 1e6;
    Ok((outcome.rate(), cpu / outcome.calls as f64))
}
