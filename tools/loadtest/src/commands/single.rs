//! Benchmarks puts and startup time of a single member of revd and of etcd, in alternating runs,
//! and prints the ratios.

use std::time::{Duration, Instant};

use clap::Parser;
use revd_loadtest::generator::Outcome;
use revd_loadtest::interrupt::block_on;
use revd_loadtest::servers::process::Server;
use revd_loadtest::workloads::keys::{Load, Operation, first_put};
use revd_loadtest::workloads::{json, keys};
use revd_measure::comparison::Figure;

use super::figures::{milliseconds, of_load};
use super::sides::Sides;

/// Compares revd with etcd on puts and on the time from start to the first put. Prints the medians
/// of alternating runs and their ratios.
#[derive(Parser)]
pub(crate) struct Arguments {
    #[command(flatten)]
    sides: Sides,
    /// Number of runs of each server per row.
    #[arg(long, default_value_t = 5)]
    rounds: u32,
    /// Seconds for each run.
    #[arg(long, default_value_t = 6, value_parser = super::positive::<u64>())]
    seconds: u64,
    /// Measure only these rows, by their number of clients (1, 500 or 1000).
    #[arg(long)]
    clients: Vec<usize>,
    /// Number of starts of each server for measuring the time to the first put.
    #[arg(long, default_value_t = 10)]
    starts: u32,
}

/// Runs a load of puts against an address.
type Puts = fn(&str, Load) -> Result<Outcome, String>;

const GRPC: Puts = |address, load| keys::run(&[address], Operation::Put, load);

/// The name, protocol, connections and clients of each row.
const ROWS: [(&str, Puts, usize, usize); 4] = [
    ("put", GRPC, 1, 1),
    ("put with JSON", json::puts, 1, 1),
    ("put", GRPC, 10, 500),
    ("put", GRPC, 100, 1000),
];

pub(crate) fn run(arguments: &Arguments) -> Result<(), String> {
    let sides = &arguments.sides;
    if let Some(count) = arguments.clients.iter().find(|it| ROWS.iter().all(|row| row.3 != **it)) {
        return Err(format!("no row has {count} clients; --clients takes 1, 500 or 1000"));
    }
    for (name, puts, connections, clients) in ROWS {
        if !arguments.clients.is_empty() && !arguments.clients.contains(&clients) {
            continue;
        }
        let label = format!("{name} {connections}×{clients}");
        let load = Load::new(connections, clients, Duration::from_secs(arguments.seconds));
        sides.compare(arguments.rounds, |program| {
            let server = Server::start(program, &sides.dir)?;
            // Excludes the first election and other one-time work.
            puts(&server.address, Load { total: 2_000, duration: Duration::from_secs(5), ..load })?;
            of_load(&label, &[server.id()], || puts(&server.address, load))
        })?;
    }
    sides.compare(arguments.starts, |program| {
        let start = Instant::now();
        let server = Server::start(program, &sides.dir)?;
        block_on(first_put(&server.address))?;
        Ok(vec![Figure::median("from spawn to the first put, ms", milliseconds(start.elapsed()))])
    })
}
