//! Compares the wall time and the peak memory of `revctl get` and `etcdctl get`.
//!
//! It needs GNU `time`, which reports the peak memory of a process after its exit.

use std::path::PathBuf;

use clap::Parser;
use revd_loadtest::client::Connection;
use revd_loadtest::interrupt::block_on;
use revd_loadtest::servers::process::Server;
use revd_loadtest::workloads::fill;
use revd_measure::comparison::{Comparison, alternating};

use super::sides::{BUILD, Sides, find};
use super::timed;

/// A read of one key is short, so its median needs this many times more runs.
const SHORT_RUNS_FACTOR: u32 = 10;

/// Compares `revctl get` with `etcdctl get` on wall time and memory. Needs GNU time.
#[derive(Parser)]
pub(crate) struct Arguments {
    #[command(flatten)]
    sides: Sides,
    /// The tool to measure.
    #[arg(long, default_value = "target/dist/revctl")]
    revctl: PathBuf,
    /// The tool to compare with.
    #[arg(long, default_value = "etcdctl")]
    etcdctl: PathBuf,
    /// How many keys the server has, rounded up to a multiple of 100.
    #[arg(long, default_value_t = 1_000_000, value_parser = super::positive::<u32>())]
    keys: u32,
    /// The size of each value, whose bytes are random.
    #[arg(long, default_value_t = 256)]
    value_bytes: usize,
    /// How often each tool reads all keys in each format.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1000))]
    runs: u32,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), String> {
    let keys = u64::from(arguments.keys).next_multiple_of(100);
    let remedy = "install it, or use --etcdctl PATH";
    let tools = [find(&arguments.revctl, BUILD)?, find(&arguments.etcdctl, remedy)?];
    for program in arguments.sides.programs()? {
        let server = Server::start(program, &arguments.sides.dir)?;
        block_on(async {
            let connections = [Connection::open(&server.address).await?];
            fill::records(&connections, keys, keys, arguments.value_bytes).await
        })?;
        let flags = ["--endpoints", &server.address, "--command-timeout=10m"];
        let run = |side: usize, words: &[&str]| timed::run(tools[side], &[words, &flags].concat());
        // The keys are big-endian numbers, and an argument cannot contain their zero bytes.
        run(1, &["put", "key", "value"])?;
        let mut table = Comparison::new(["revctl", "etcdctl"]);
        for side in alternating(arguments.runs * SHORT_RUNS_FACTOR, 2) {
            table.add(side, &run(side, &["get", "key"])?.map(|figure| figure.of("one key")));
        }
        for format in ["simple", "json", "fields"] {
            let label = format!("all keys, -w {format}");
            for side in alternating(arguments.runs, 2) {
                let figures = run(side, &["get", "", "--prefix", "-w", format])?;
                table.add(side, &figures.map(|figure| figure.of(&label)));
            }
        }
        let bytes = arguments.value_bytes;
        println!("{}, {keys} values of {bytes} bytes\n\n{table}", program.display());
    }
    Ok(())
}
