//! Benchmarks the impact of a live migration on the source cluster: etcd's put latency and memory
//! before, during and after the initial copy. Then performs the cutover.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use clap::Parser;
use revd_loadtest::client::Connection;
use revd_loadtest::interrupt::block_on;
use revd_loadtest::servers::process::Server;
use revd_loadtest::workloads::fill;
use revd_loadtest::workloads::keys::PacedPuts;
use revd_measure::comparison::{Comparison, Figure};

use super::figures::{mebibytes, percentiles};
use super::sides::Sides;

const KEYS: u64 = 100_000;
const PUTS: PacedPuts = PacedPuts { rate: 500, value_bytes: 256, key_space: KEYS };
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
const PHASES: [&str; 3] = ["before the migration", "during the initial copy", "after it"];

/// Measures etcd under 500 puts per second during a live migration to revd. Prints the medians of
/// several rounds.
#[derive(Parser)]
pub(crate) struct Arguments {
    #[command(flatten)]
    sides: Sides,
    /// The directory for revd's data, if not `--dir`. On etcd's disk, both compete for syncs.
    #[arg(long)]
    revd_dir: Option<PathBuf>,
    /// The uncompacted records in etcd's history. Their values have 1,000 bytes.
    #[arg(long, default_value_t = 1_000_000)]
    records: u64,
    /// The length of the phases before and after the copy.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// The number of initial copies.
    #[arg(long, default_value_t = 3)]
    rounds: u32,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), String> {
    block_on(migrate(arguments))
}

async fn migrate(arguments: &Arguments) -> Result<(), String> {
    let Arguments { sides, revd_dir, records, seconds, rounds } = arguments;
    let [revd, etcd] = sides.programs()?[..] else {
        return Err("this benchmark needs --etcd".to_owned());
    };
    let etcd = Server::start(etcd, &sides.dir)?;
    let connection = Connection::open(&etcd.address).await?;
    let connections = [connection];
    fill::records(&connections, *records, KEYS, 1_000).await?;
    let (length, mut table) = (Duration::from_secs(*seconds), Comparison::default());
    for round in 1..=*rounds {
        table.add(0, &measure(PHASES[0], &etcd, &connections, |took| Ok(took > length)).await?);
        let mut follower = Server::new(revd, revd_dir.as_ref().unwrap_or(&sides.dir))?;
        follower.member.flags.push(format!("--follow={}", etcd.address));
        follower.launch()?;
        let mut copy = command(revd, "follow-status", &follower);
        let copy = copy.arg("--wait").stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let mut copy = copy.map_err(|error| error.to_string())?;
        let is_copied = |_| match copy.try_wait().map_err(|error| error.to_string())? {
            Some(status) if !status.success() => Err("the copy has failed".to_owned()),
            status => Ok(status.is_some()),
        };
        table.add(0, &measure(PHASES[1], &etcd, &connections, is_copied).await?);
        table.add(0, &measure(PHASES[2], &etcd, &connections, |took| Ok(took > length)).await?);
        if round == *rounds
            && !command(revd, "take-over", &follower).status().is_ok_and(|it| it.success())
        {
            return Err("cutover has failed".to_owned());
        }
    }
    println!("{table}");
    Ok(())
}

fn command(revd: &Path, name: &str, server: &Server) -> Command {
    let mut command = revd_launcher::command(revd.with_file_name("revctl"));
    command.args([name, "--endpoints", &server.address]);
    command
}

/// Puts, and samples etcd's memory, until a phase is over. `is_over` receives the elapsed time.
async fn measure(
    phase: &str,
    etcd: &Server,
    connections: &[Connection],
    mut is_over: impl FnMut(Duration) -> Result<bool, String>,
) -> Result<Vec<Figure>, String> {
    let begun = Instant::now();
    let sample = async {
        let mut peaks = (0, 0);
        while !is_over(begun.elapsed())? {
            peaks = (etcd.anonymous_memory()?.max(peaks.0), etcd.resident_memory()?.max(peaks.1));
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
        Ok(peaks)
    };
    let (puts, (anonymous, resident)) = PUTS.during(connections, sample).await?;
    let mut figures = vec![Figure::median("s", begun.elapsed().as_secs_f64())];
    figures.extend(percentiles("puts", &puts.latencies, [99.0, 100.0]));
    figures.extend([mebibytes("etcd's RssAnon", anonymous), mebibytes("etcd's VmRSS", resident)]);
    Ok(figures.into_iter().map(|figure| figure.of(phase)).collect())
}
