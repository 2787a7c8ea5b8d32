//! Compares the wall time and the peak memory of `revctl get` and `etcdctl get`.
//!
//! ```text
//! cargo build --profile dist
//! cargo run --release -p benches --bin ctl-beside-etcdctl
//! ```
//!
//! It needs GNU `time`, which reports the peak memory of a process after its exit.

use std::path::{Path, PathBuf};

use benches::client::Connection;
use benches::process::Server;
use benches::sides::Sides;
use benches::statistics::median;
use benches::{fill, timed};
use clap::Parser;
use tokio::task::LocalSet;

/// A read of one key is short, so its median needs this many times more runs.
const SHORT_RUNS_FACTOR: u32 = 10;

/// Fills each server, reads from it with both tools in turn, and prints the medians.
#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    sides: Sides,
    /// The tool to measure.
    #[arg(long, default_value = "target/dist/revctl")]
    revctl: PathBuf,
    /// The tool to compare with.
    #[arg(long, default_value = "etcdctl")]
    etcdctl: PathBuf,
    /// How many keys the server has, rounded up to a multiple of 100.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1..))]
    keys: u32,
    /// The size of each value, whose bytes are random.
    #[arg(long, default_value_t = 256)]
    value_bytes: usize,
    /// How often each tool reads all keys in each format.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1000))]
    runs: u32,
}

fn main() -> Result<(), String> {
    let arguments = Arguments::parse();
    let keys = u64::from(arguments.keys).next_multiple_of(100);
    for program in arguments.sides.programs()? {
        let server = Server::start(program, &arguments.sides.dir)?;
        load(&server, keys, arguments.value_bytes)?;
        println!("\n{}, {keys} values of {} bytes\n", program.display(), arguments.value_bytes);
        println!("| command | revctl ms | etcdctl ms | ratio | revctl MiB | etcdctl MiB |");
        println!("| --- | --- | --- | --- | --- | --- |");
        // The keys are big-endian numbers, and an argument cannot contain their zero bytes.
        run(&arguments.etcdctl, &server, &["put", "key", "value"])?;
        compare(&arguments, &server, &["get", "key"], arguments.runs * SHORT_RUNS_FACTOR)?;
        for format in ["simple", "json", "fields"] {
            compare(&arguments, &server, &["get", "", "--prefix", "-w", format], arguments.runs)?;
        }
    }
    Ok(())
}

fn load(server: &Server, keys: u64, value_bytes: usize) -> Result<i64, String> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|e| format!("cannot start a runtime: {e}"))?;
    LocalSet::new().block_on(&runtime, async {
        let connection = Connection::open(&server.address).await.map_err(|e| e.to_string())?;
        fill::records(&[connection], keys, keys, value_bytes).await
    })
}

/// Prints one row of the table. The tools alternate, so that a change in the machine's load
/// affects both.
fn compare(tools: &Arguments, server: &Server, words: &[&str], runs: u32) -> Result<(), String> {
    let (mut times, mut peaks) = ([Vec::new(), Vec::new()], [Vec::new(), Vec::new()]);
    for _ in 0..runs {
        for (side, tool) in [&tools.revctl, &tools.etcdctl].into_iter().enumerate() {
            let (seconds, mebibytes) = run(tool, server, words)?;
            times[side].push(seconds * 1000.0);
            peaks[side].push(mebibytes);
        }
    }
    let [time, their_time] = times.map(|times| median(&times));
    let [peak, their_peak] = peaks.map(|peaks| median(&peaks));
    let words: Vec<_> =
        words.iter().map(|word| if word.is_empty() { "''" } else { word }).collect();
    println!(
        "| `{}` | {time:.1} | {their_time:.1} | {:.2} | {peak:.1} | {their_peak:.1} |",
        words.join(" "),
        time / their_time,
    );
    Ok(())
}

fn run(tool: &Path, server: &Server, words: &[&str]) -> Result<(f64, f64), String> {
    timed::run(tool, &[words, &["--endpoints", &server.address, "--command-timeout=10m"]].concat())
}
