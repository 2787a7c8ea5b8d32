//! Benchmarks puts, transactions and gets on revd and on etcd, with small and large key spaces.

use std::path::Path;
use std::time::Duration;

use clap::Parser;
use revd_loadtest::client::Connection;
use revd_loadtest::interrupt::block_on;
use revd_loadtest::servers::process::Server;
use revd_loadtest::workloads::keys::{Load, Operation, Order};
use revd_loadtest::workloads::{fill, keys};
use revd_measure::comparison::Figure;

use super::figures::of_load;
use super::sides::Sides;

/// The minimum number of consecutive keys in a page of a server's database file.
const KEYS_OF_A_PAGE: u64 = 12;

/// Measures calls per second for random keys, on servers with different numbers of keys. Prints the
/// medians of alternating runs.
#[derive(Parser)]
pub(crate) struct Arguments {
    #[command(flatten)]
    sides: Sides,
    /// The number of keys in each server that is started. They have 8 bytes, with values of 256
    /// bytes.
    #[arg(long, value_delimiter = ',', default_values_t = [10_000, 1_000_000])]
    #[arg(value_parser = super::positive::<u64>())]
    keys: Vec<u64>,
    /// Number of runs of each server.
    #[arg(long, default_value_t = 5, value_parser = super::positive::<u32>())]
    rounds: u32,
    /// Seconds of each run.
    #[arg(long, default_value_t = 2, value_parser = super::positive::<u64>())]
    seconds: u64,
    /// The number of clients. Ten clients share one connection.
    #[arg(long, default_value_t = 500, value_parser = super::positive::<usize>())]
    clients: usize,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), String> {
    arguments.sides.compare(1, |program| measure(program, arguments))
}

fn measure(program: &Path, arguments: &Arguments) -> Result<Vec<Figure>, String> {
    let servers = arguments.keys.iter().map(|keys| start(program, arguments, *keys));
    let (servers, mut figures) = (servers.collect::<Result<Vec<_>, _>>()?, Vec::new());
    for operation in [Operation::Put, Operation::Txn, Operation::Get, Operation::SerializableGet] {
        for round in 0..arguments.rounds {
            for (server, &keys) in servers.iter().zip(&arguments.keys) {
                // Each round uses other keys.
                let load = Load { order: Order::Scattered(round.into()), ..load(arguments, keys) };
                let run = || keys::run(&[&server.address], operation, load);
                let label = format!("{operation:?}, {keys} keys");
                figures.extend(of_load(&label, &[server.id()], run)?);
            }
        }
    }
    Ok(figures)
}

fn start(program: &Path, arguments: &Arguments, keys: u64) -> Result<Server, String> {
    eprintln!("writing {keys} keys");
    let server = Server::start(program, &arguments.sides.dir)?;
    block_on(async {
        let connections = Connection::open_each(&[&server.address; 4]).await?;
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
    keys::run(&[&server.address], Operation::SerializableGet, one_of_each_page)?;
    Ok(server)
}

fn load(arguments: &Arguments, key_space: u64) -> Load {
    let Arguments { clients, seconds, .. } = *arguments;
    Load { key_space, ..Load::new(clients.div_ceil(10), clients, Duration::from_secs(seconds)) }
}
