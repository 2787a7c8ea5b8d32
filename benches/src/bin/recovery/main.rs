//! Benchmarks `revd restore` from an archive, and `revctl undo` of a deletion under write load.
//!
//! ```text
//! cargo build --profile dist
//! cargo run --release -p benches --bin recovery
//! ```
//!
//! It needs GNU `time`.

mod keys;
mod restore;
mod undo;

use std::path::PathBuf;

use benches::interrupt;
use benches::process::is_in_memory;
use benches::statistics::median;
use clap::{Parser, value_parser};

/// Measures a restore from an archive and an undo, checks all recovered keys and values, and
/// prints the medians of several rounds.
#[derive(Parser)]
struct Arguments {
    /// The server to measure.
    #[arg(long, default_value = "target/dist/revd")]
    revd: PathBuf,
    /// The tool to measure.
    #[arg(long, default_value = "target/dist/revctl")]
    revctl: PathBuf,
    /// The directory for the servers' data and the archive; must be on a real disk.
    #[arg(long, default_value = "target")]
    dir: PathBuf,
    /// The keys in the archive's base; 0 skips the restore.
    #[arg(long, default_value_t = 1_000_000)]
    keys: u32,
    /// The puts after the base, which overwrite its keys round-robin, 100 per revision.
    #[arg(long, default_value_t = 1_000_000)]
    changes: u32,
    /// The keys whose deletion is undone; 0 skips the undo.
    #[arg(long, default_value_t = 100_000)]
    deleted: u32,
    /// The size of each value, which consists of random hexadecimal digits.
    #[arg(long, default_value_t = 256, value_parser = value_parser!(u16).range(1..=10_000))]
    value_bytes: u16,
    /// Puts per second to other keys during the undo.
    #[arg(long, default_value_t = 1_000, value_parser = value_parser!(u32).range(1..=100_000))]
    rate: u32,
    /// How often each command runs.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..=1000))]
    rounds: u32,
}

fn main() -> Result<(), String> {
    let arguments = Arguments::parse();
    let Arguments { ref dir, keys, changes, deleted, rate, rounds, .. } = arguments;
    if is_in_memory(dir) {
        return Err(format!("{} is in memory; use --dir on a real disk", dir.display()));
    }
    interrupt::handle_signals()?;
    println!("| command | s | peak resident MiB |");
    println!("|---|---:|---:|");
    if keys > 0 {
        let archive = restore::Archive::write(&arguments)?;
        let size = format!("{:.0} MB", archive.bytes as f64 / 1e6);
        let name = format!("`revd restore` of {keys} keys and {changes} changes ({size})");
        row(&name, rounds, || archive.restore(&arguments))?;
    }
    if deleted > 0 {
        for prefix in ["/app/", "/registry/configmaps/default/"] {
            let name = format!("`revctl undo {prefix}` of {deleted} keys, at {rate} puts/s");
            row(&name, rounds, || undo::measure(&arguments, prefix))?;
        }
    }
    Ok(())
}

fn row(
    name: &str,
    rounds: u32,
    measure: impl Fn() -> Result<(f64, f64), String>,
) -> Result<(), String> {
    let report = |(seconds, peak): &(f64, f64)| eprintln!("{seconds:.2} s, {peak:.0} MiB");
    let (times, peaks): (Vec<_>, Vec<_>) =
        (0..rounds).map(|_| measure().inspect(report)).collect::<Result<_, _>>()?;
    println!("| {name} | {:.1} | {:.0} |", median(&times), median(&peaks));
    Ok(())
}
