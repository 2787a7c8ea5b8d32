//! Benchmarks the impact of a live migration on the source cluster: etcd's put latency and memory
//! before, during and after the initial copy. Then performs the cutover.
//!
//! ```text
//! cargo build --profile dist
//! cargo run --release -p benches --bin migration
//! ```

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::rc::Rc;
use std::time::{Duration, Instant};

use benches::client::Connection;
use benches::fill;
use benches::open_loop::{self, OpenLoop};
use benches::process::{Seat, Server};
use benches::sides::Sides;
use benches::statistics::median;
use clap::Parser;

const KEYS: u64 = 100_000;
const PUTS: OpenLoop = OpenLoop { rate: 500, value_bytes: 256, key_space: KEYS };
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
const PHASES: [&str; 3] = ["before the migration", "during the initial copy", "after it"];

/// Measures etcd under 500 puts per second during a live migration to revd. Prints the medians of
/// several rounds.
#[derive(Parser)]
struct Arguments {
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
    #[arg(long, default_value_t = 3)]
    rounds: usize,
}

/// Seconds, p99 and maximum of the puts in ms, and the peaks of RssAnon and VmRSS in MiB.
type Figures = [f64; 5];

fn main() -> Result<(), String> {
    let arguments = Arguments::parse();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start a runtime: {error}"))?;
    tokio::task::LocalSet::new().block_on(&runtime, run(&arguments))
}

async fn run(arguments: &Arguments) -> Result<(), String> {
    let Arguments { sides, revd_dir, records, seconds, rounds } = arguments;
    let [revd, etcd] = sides.programs()?[..] else {
        return Err("this benchmark needs --etcd".to_owned());
    };
    let etcd = Server::start(etcd, &sides.dir)?;
    let connection = Connection::open(&etcd.address).await.map_err(|error| error.to_string())?;
    let connections = [connection];
    fill::records(&connections, *records, KEYS, 1_000).await?;
    let (length, mut phases) = (Duration::from_secs(*seconds), [const { Vec::new() }; 3]);
    for round in 1..=*rounds {
        phases[0].push(measure(&etcd, &connections, |took| Ok(took > length)).await?);
        let dir = tempfile::tempdir_in(revd_dir.as_ref().unwrap_or(&sides.dir));
        let dir = dir.map_err(|error| format!("cannot create a directory: {error}"))?;
        let flags = vec![format!("--follow={}", etcd.address)];
        let seat = Seat { flags, ..Seat::new("m0", dir.path())? };
        let mut follower = seat.start(revd, &seat.founder(), "new")?;
        follower.wait_until_listening()?;
        let mut copy = command(revd, "follow-status", &follower);
        let copy = copy.arg("--wait").stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let mut copy = copy.map_err(|error| error.to_string())?;
        let is_copied = |_| match copy.try_wait().map_err(|error| error.to_string())? {
            Some(status) if !status.success() => Err("the copy has failed".to_owned()),
            status => Ok(status.is_some()),
        };
        phases[1].push(measure(&etcd, &connections, is_copied).await?);
        phases[2].push(measure(&etcd, &connections, |took| Ok(took > length)).await?);
        if round == *rounds
            && !command(revd, "take-over", &follower).status().is_ok_and(|it| it.success())
        {
            return Err("cutover has failed".to_owned());
        }
    }
    println!("| etcd | s | put p99, ms | longest put, ms | RssAnon, MiB | VmRSS, MiB |");
    println!("|---|---:|---:|---:|---:|---:|");
    for (name, rounds) in PHASES.iter().zip(phases) {
        let column =
            |n: usize| median(&rounds.iter().map(|it: &Figures| it[n]).collect::<Vec<_>>());
        let [seconds, p99, longest, own, resident] = [0, 1, 2, 3, 4].map(column);
        println!("| {name} | {seconds:.0} | {p99:.1} | {longest:.0} | {own:.0} | {resident:.0} |");
    }
    Ok(())
}

fn command(revd: &Path, name: &str, server: &Server) -> Command {
    let mut command = Command::new(revd);
    command.args([name, "--endpoints", &server.address]);
    command
}

/// Puts, and samples etcd's memory, until a phase is over. `is_over` receives the elapsed time.
async fn measure(
    etcd: &Server,
    connections: &[Connection],
    mut is_over: impl FnMut(Duration) -> Result<bool, String>,
) -> Result<Figures, String> {
    let (begun, stop) = (Instant::now(), Rc::new(Cell::new(false)));
    let sample = async {
        let mut peaks = (0, 0);
        while !is_over(begun.elapsed())? {
            peaks = (etcd.own_memory()?.max(peaks.0), etcd.resident_memory()?.max(peaks.1));
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
        stop.set(true);
        Ok(peaks)
    };
    let puts = open_loop::puts(connections, PUTS, Rc::clone(&stop));
    let (latencies, (own, resident)) = tokio::try_join!(puts, sample)?;
    let milliseconds = |share| latencies.percentile(share).as_secs_f64() * 1e3;
    let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);
    let seconds = begun.elapsed().as_secs_f64();
    let figures = [seconds, milliseconds(0.99), milliseconds(1.0), mib(own), mib(resident)];
    eprintln!("{figures:.1?}");
    Ok(figures)
}
