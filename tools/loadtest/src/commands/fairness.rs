//! Benchmarks the latency of a modest client while another client floods the same member.

use std::path::Path;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use revd_loadtest::client::Connection;
use revd_loadtest::interrupt::{block_on, sleep};
use revd_loadtest::servers::cluster::Cluster;
use revd_loadtest::workloads::fill;
use revd_loadtest::workloads::floods::{self, Flood, LISTED_KEYS};
use revd_measure::comparison::Figure;

use super::figures::{milliseconds, percentiles};
use super::sides::Sides;

/// How long the flood runs before the modest client starts, and after it should have ended.
const MARGIN: Duration = Duration::from_secs(1);

/// Compares revd with etcd on the latency of a modest client beside a client that floods the
/// leader with puts, large transactions or lists.
#[derive(Parser)]
pub(crate) struct Arguments {
    #[command(flatten)]
    sides: Sides,
    /// Number of runs of each server per flood.
    #[arg(long, default_value_t = 3)]
    rounds: u32,
    /// Seconds for which the modest client is measured in each run.
    #[arg(long, default_value_t = 5, value_parser = super::positive::<u64>())]
    seconds: u64,
    /// Number of members.
    #[arg(long, default_value_t = 1, value_parser = super::positive::<usize>())]
    members: usize,
    /// Number of connections of the flood.
    #[arg(long, default_value_t = 1, value_parser = super::positive::<usize>())]
    connections: usize,
    /// Puts per second of the modest client. It makes as many gets.
    #[arg(long, default_value_t = 100, value_parser = super::positive::<u32>())]
    rate: u32,
    /// Measure only these floods.
    #[arg(long, value_delimiter = ',')]
    only: Vec<Flood>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), String> {
    let floods = if arguments.only.is_empty() { Flood::value_variants() } else { &arguments.only };
    floods.iter().try_for_each(|flood| {
        arguments.sides.compare(arguments.rounds, |program| measure(arguments, program, *flood))
    })
}

fn measure(arguments: &Arguments, program: &Path, flood: Flood) -> Result<Vec<Figure>, String> {
    let cluster = Cluster::start(program, &arguments.sides.dir, arguments.members)?;
    let (address, time) =
        (cluster.addresses()[cluster.leader()?], Duration::from_secs(arguments.seconds));
    block_on(async {
        fill::records(&[Connection::open(address).await?], LISTED_KEYS, LISTED_KEYS, 256).await
    })?;
    // The flood has its own thread, so that it does not delay the modest client in this process.
    let (flooded, modest) = std::thread::scope(|scope| {
        let flooded = scope.spawn(|| flood.run(address, arguments.connections, time + 2 * MARGIN));
        let modest = sleep(MARGIN)
            .and_then(|()| block_on(floods::modest(address, arguments.rate.into(), time)));
        (flooded.join(), modest)
    });
    let (flooded, modest) = (flooded.map_err(|_| "the thread of the flood panicked")??, modest?);
    let label = format!("beside {flood:?}").to_lowercase();
    let mut figures = Vec::new();
    for (name, outcome) in [("put", &modest.puts), ("get", &modest.gets)] {
        figures.extend(percentiles(&format!("{name} {label}"), &outcome.latencies, [50.0, 99.0]));
    }
    figures.push(Figure::median("first put, ms", milliseconds(modest.first_put)).of(&label));
    figures.push(Figure::median("calls/s of the flood", flooded.rate()).of(&label));
    Ok(figures)
}
