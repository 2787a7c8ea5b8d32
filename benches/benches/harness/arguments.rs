//! The command line, and the benchmarks that it selects.

use std::collections::BTreeSet;
use std::env;
use std::path::PathBuf;

use clap::Parser;

use super::Part;

/// The name that selects all parts that measure write throughput.
const WRITES: &str = "writes";

/// Runs revd's criterion benchmarks and compares the results with the previous run.
#[derive(Parser)]
#[command(bin_name = "cargo bench --")]
pub(super) struct Arguments {
    /// `writes`, parts or benchmark name prefixes, such as `wal` or `wal/append` [default: all]
    names: Vec<String>,
    /// An existing directory on the disk to measure [default: Cargo's target directory]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Options for criterion, such as `--measurement-time 10` or `--list`
    #[arg(last = true)]
    pub(super) criterion: Vec<String>,
    /// Under `cargo test`, each benchmark runs only once.
    #[arg(skip)]
    pub(super) is_test: bool,
}

impl Arguments {
    pub(super) fn read() -> Self {
        // Cargo appends this flag, even after a `--`.
        let (flag, rest): (Vec<_>, Vec<_>) = env::args_os().partition(|word| word == "--bench");
        Self { is_test: flag.is_empty(), ..Self::parse_from(rest) }
    }

    pub(super) fn dir(&self) -> PathBuf {
        // Cargo runs benchmarks in their package's directory, not in the shell's.
        let current = PathBuf::from(env::var_os("PWD").unwrap_or_default());
        self.dir.as_ref().map_or(env!("CARGO_TARGET_TMPDIR").into(), |dir| current.join(dir))
    }

    /// The given prefixes of benchmark names.
    fn prefixes(&self) -> impl Iterator<Item = &str> {
        self.names.iter().map(String::as_str).filter(|name| *name != WRITES)
    }

    /// The parts to measure, each with criterion's filter for the names of its benchmarks.
    pub(super) fn select<'a>(&self, parts: &'a [Part]) -> Result<Vec<(&'a Part, String)>, String> {
        let is_in = |name: &str, part: &Part| name.split('/').next() == Some(part.name);
        if let Some(name) = self.prefixes().find(|name| !parts.iter().any(|it| is_in(name, it))) {
            let parts: BTreeSet<&str> = parts.iter().map(|part| part.name).collect();
            let parts = Vec::from_iter(parts).join(", ");
            return Err(format!("there is no part for {name:?}; use {WRITES}, or any of {parts}"));
        }
        let has_writes = self.names.iter().any(|name| name == WRITES);
        let selected = parts.iter().filter_map(|part| {
            let prefixes = match self.names.is_empty() || (has_writes && part.measures_writes) {
                true => vec![part.name],
                false => self.prefixes().filter(|name| is_in(name, part)).collect(),
            };
            let filter = format!("^({}|{})", prefixes.join("|"), super::baseline::GROUP);
            (!prefixes.is_empty()).then_some((part, filter))
        });
        Ok(selected.collect())
    }
}
