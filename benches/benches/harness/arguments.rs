//! The command line, and the benchmarks that it selects.

use std::collections::BTreeSet;
use std::env;
use std::path::PathBuf;

use clap::{CommandFactory, FromArgMatches, Parser};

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
    /// Options for criterion, such as `--measurement-time 10` or `--list`, after the names
    #[arg(last = true)]
    pub(super) criterion: Vec<String>,
    /// Under `cargo test`, each benchmark runs only once.
    #[arg(skip)]
    pub(super) is_test: bool,
}

impl Arguments {
    pub(super) fn read(parts: &[Part]) -> Self {
        let (mut own, mut criterion, mut is_test) = (Vec::new(), Vec::new(), true);
        let mut words = env::args_os();
        while let Some(word) = words.next() {
            match &*word.to_string_lossy() {
                "--" => {}
                // Cargo appends this flag.
                "--bench" => is_test = false,
                "--dir" => {
                    own.extend([word].into_iter().chain(words.next().filter(|it| it != "--bench")))
                }
                text if text.starts_with("--dir=") || ["-h", "--help"].contains(&text) => {
                    own.push(word)
                }
                text if text.starts_with('-') || !criterion.is_empty() => criterion.push(word),
                _ => own.push(word),
            }
        }
        let command = Self::command().after_help(format!("Parts: {}", names_of(parts)));
        let matches = command.get_matches_from([own, vec!["--".into()], criterion].concat());
        Self { is_test, ..Self::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()) }
    }

    /// Whether any of these options of criterion is given.
    pub(super) fn has_any(&self, options: &[&str]) -> bool {
        self.criterion.iter().any(|word| options.iter().any(|option| word.starts_with(option)))
    }

    pub(super) fn saves_results(&self) -> bool {
        let others =
            ["--list", "--test", "--profile-time", "--discard-baseline", "--load-baseline"];
        !self.is_test && !self.has_any(&others)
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
            let parts = names_of(parts);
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

fn names_of(parts: &[Part]) -> String {
    Vec::from_iter(BTreeSet::from_iter(parts.iter().map(|part| part.name))).join(", ")
}
