//! Benchmarks put latency while a server compacts most of its history.

use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use revd_api::etcdserverpb::CompactionRequest;
use revd_loadtest::client::Connection;
use revd_loadtest::interrupt::block_on;
use revd_loadtest::servers::metrics;
use revd_loadtest::servers::process::Server;
use revd_loadtest::workloads::fill;
use revd_loadtest::workloads::keys::PacedPuts;
use revd_measure::comparison::Figure;

use super::figures::percentiles;
use super::sides::Sides;

/// Loads records, compacts 90% of them under an open-loop load of puts, and prints how the put
/// latency changes.
#[derive(Parser)]
pub(crate) struct Arguments {
    /// The servers to measure, one after the other.
    #[arg(long, visible_alias = "revd", default_value = "target/dist/revd")]
    server: Vec<PathBuf>,
    /// A server to compare each with.
    #[arg(long, default_value = "none")]
    etcd: PathBuf,
    /// Number of runs of each server.
    #[arg(long, default_value_t = 1, value_parser = super::positive::<u32>())]
    rounds: u32,
    /// The directory for the servers' data; must be on a real disk.
    #[arg(long, default_value = "target")]
    dir: PathBuf,
    /// How many records are loaded, in transactions of 100 puts.
    #[arg(long, default_value_t = 5_000_000, value_parser = super::positive::<u64>())]
    records: u64,
    /// How many different keys the records have.
    #[arg(long, default_value_t = 500_000, value_parser = clap::value_parser!(u64).range(100..))]
    keys: u64,
    /// Puts per second.
    #[arg(long, default_value_t = 2_000, value_parser = super::positive::<u32>())]
    rate: u32,
    /// Seconds of puts before the compaction.
    #[arg(long, default_value_t = 15)]
    seconds: u64,
    /// Maximum number of seconds for which puts continue after the compaction request.
    #[arg(long, default_value_t = 600)]
    limit: u64,
}

/// The time for the checkpoints of earlier changes to finish.
const SETTLE_TIME: Duration = Duration::from_secs(3);

const PERCENTS: [f64; 5] = [50.0, 90.0, 99.0, 99.9, 100.0];

pub(crate) fn run(arguments: &Arguments) -> Result<(), String> {
    let Arguments { etcd, dir, rounds, .. } = arguments;
    for revd in &arguments.server {
        let sides = Sides { revd: revd.clone(), etcd: etcd.clone(), dir: dir.clone() };
        println!("{}\n", revd.display());
        let mut page = String::new();
        sides.compare(*rounds, |program| {
            let server = Server::start(program, dir)?;
            let figures = block_on(measure(&server.address, arguments))?;
            if program == revd {
                page = metrics::page(&server.address)?;
            }
            Ok(figures)
        })?;
        for line in page.lines().filter(|line| line.contains("compaction_pause")) {
            println!("{line}");
        }
    }
    Ok(())
}

async fn measure(address: &str, arguments: &Arguments) -> Result<Vec<Figure>, String> {
    let connections = Connection::open_each(&[address; 4]).await?;
    let revision = fill::records(&connections, arguments.records, arguments.keys, 256).await?;
    tokio::time::sleep(SETTLE_TIME).await;
    let puts = PacedPuts { rate: arguments.rate, value_bytes: 256, key_space: arguments.keys };
    let before = puts.run(&connections, Duration::from_secs(arguments.seconds)).await?;
    let mut figures = percentiles("puts before", &before.latencies, PERCENTS).to_vec();
    let size_before = database_size(address, "database before, MB")?;
    let compact = async {
        let request = CompactionRequest { revision: revision * 9 / 10, physical: true };
        let mut method = connections[0].method("/etcdserverpb.KV/Compact");
        let limit = Duration::from_secs(arguments.limit);
        Ok(tokio::time::timeout(limit, method.call(&request)).await.ok().transpose()?)
    };
    let (during, response) = puts.during(&connections, compact).await?;
    figures.extend(percentiles("puts during the compaction", &during.latencies, PERCENTS));
    let name = if response.is_some() { "compaction, s" } else { "NOT FINISHED after, s" };
    figures.push(Figure::median(name, during.took.as_secs_f64()));
    tokio::time::sleep(SETTLE_TIME).await;
    figures.extend([size_before, database_size(address, "database afterwards, MB")?]);
    Ok(figures)
}

fn database_size(address: &str, name: &str) -> Result<Figure, String> {
    let bytes = metrics::value(address, "etcd_mvcc_db_total_size_in_bytes")?;
    Ok(Figure::median(name, bytes.unwrap_or(f64::NAN) / 1e6))
}
