//! Benchmarks a client that waits for each response, beside a moderate load from other clients.

use std::path::Path;
use std::time::Duration;

use clap::Parser;
use revd_loadtest::client::Connection;
use revd_loadtest::interrupt::block_on;
use revd_loadtest::servers::cluster::{Cluster, Setup};
use revd_loadtest::workloads::keys::{self, Load, Operation, PacedPuts};
use revd_measure::comparison::Figure;

use super::figures::percentiles;
use super::sides::Sides;

/// How long the other clients run alone, so that write batching can start.
const WARM_UP: Duration = Duration::from_secs(2);

/// Compares revd with etcd on the rate of one sequential client of the leader, while three members
/// receive evenly paced puts.
#[derive(Parser)]
pub(crate) struct Arguments {
    #[command(flatten)]
    sides: Sides,
    /// Number of runs of each server.
    #[arg(long, default_value_t = 3)]
    rounds: u32,
    /// Seconds for which the sequential client runs.
    #[arg(long, default_value_t = 10, value_parser = super::positive::<u64>())]
    seconds: u64,
    /// Puts per second of the other clients.
    #[arg(long, default_value_t = 1_000, value_parser = super::positive::<u32>())]
    rate: u32,
    /// Keep the data in /dev/shm instead of `--dir`, to stand for a very fast SSD.
    #[arg(long)]
    in_memory: bool,
    /// A further flag for the members that run `--revd`; may be repeated.
    #[arg(long, allow_hyphen_values = true)]
    revd_flag: Vec<String>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), String> {
    arguments.sides.compare(arguments.rounds, |program| measure(arguments, program))
}

fn measure(arguments: &Arguments, program: &Path) -> Result<Vec<Figure>, String> {
    let dir = if arguments.in_memory { Path::new("/dev/shm") } else { &arguments.sides.dir };
    let flags = if program == arguments.sides.revd { &arguments.revd_flag[..] } else { &[] };
    let cluster = Cluster::start_with(program, dir, 3, Setup { has_tls: false, flags })?;
    let (addresses, leader) = (cluster.addresses(), cluster.leader()?);
    let load = Load::new(1, 1, Duration::from_secs(arguments.seconds));
    let Load { value_bytes, key_space, .. } = load;
    let (others, sequential) = block_on(async {
        let sequential = async {
            let connection = Connection::open(addresses[leader]).await?;
            tokio::time::sleep(WARM_UP).await;
            keys::run_on(&[connection], Operation::Put, load).await
        };
        let others = PacedPuts { rate: arguments.rate, value_bytes, key_space };
        others.during(&Connection::open_each(&addresses).await?, sequential).await
    })?;
    let mut figures = vec![Figure::median("calls/s", sequential.rate()).of("sequential")];
    figures.extend(percentiles("sequential", &sequential.latencies, [50.0, 99.0]));
    figures.extend(percentiles("others", &others.latencies, [50.0, 99.0]));
    Ok(figures)
}
