//! Benchmarks `revd restore` from an archive, and `revctl undo` of a deletion under write load.
//!
//! It needs GNU `time`.

mod keys;
mod restore;
mod undo;

use std::path::PathBuf;

use clap::{Parser, value_parser};
use revd_measure::comparison::{Comparison, Figure};

use super::sides::{BUILD, find, volume};

/// Measures a restore from an archive and an undo, checks all recovered keys and values, and
/// prints the medians of several rounds.
#[derive(Parser)]
pub(crate) struct Arguments {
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

pub(crate) fn run(arguments: &Arguments) -> Result<(), String> {
    let Arguments { ref dir, keys, changes, deleted, rate, rounds, .. } = *arguments;
    volume(dir)?;
    find(&arguments.revd, BUILD).and(find(&arguments.revctl, BUILD))?;
    let mut table = Comparison::default();
    let mut add = |name: &str, figures: [Figure; 2]| table.add(0, &figures.map(|it| it.of(name)));
    if keys > 0 {
        let archive = restore::Archive::write(arguments)?;
        let size = format!("{:.0} MB", archive.bytes as f64 / 1e6);
        let name = format!("`revd restore` of {keys} keys and {changes} changes ({size})");
        for _ in 0..rounds {
            add(&name, archive.restore(arguments)?);
        }
    }
    if deleted > 0 {
        for prefix in ["/app/", "/registry/configmaps/default/"] {
            let name = format!("`revctl undo {prefix}` of {deleted} keys, at {rate} puts/s");
            for _ in 0..rounds {
                add(&name, undo::measure(arguments, prefix)?);
            }
        }
    }
    println!("{table}");
    Ok(())
}
