//! Fuzz targets for the parsers that read from the network or from files that other software wrote.
//!
//! A target is a plain function, so every build of the workspace type-checks it. It adds valid
//! checksums and signatures to its input, because the parser would otherwise reject almost every
//! mutated input at that check. No target opens a socket, resolves a host name, or uses a path that
//! its input names.
//!
//! `cargo xtask fuzz` runs the targets under libFuzzer; see CONTRIBUTING.md.

mod bbolt;
mod config;
mod data_dir;
mod etcd_wal;
mod grpc;
mod input;
mod json;
mod peer;
mod tokens;
mod v2_form;
mod x509;

use std::path::Path;
use std::{fs, io};

/// One fuzz target.
#[derive(Debug)]
pub struct Target {
    /// The name for `cargo xtask fuzz`.
    name: &'static str,
    parse: fn(&[u8]) -> bool,
    /// Valid inputs from which mutation starts.
    seeds: fn() -> Vec<Vec<u8>>,
    /// The most heap memory that an input of 16 KiB may take. libFuzzer's `-malloc_limit_mb` has no
    /// effect without a sanitizer, and sanitizers need a nightly toolchain.
    peak_mib_max: u64,
}

static TARGETS: &[Target] = &[
    Target { name: "bbolt", parse: bbolt::run, seeds: bbolt::seeds, peak_mib_max: 64 },
    Target { name: "etcd_wal", parse: etcd_wal::run, seeds: etcd_wal::seeds, peak_mib_max: 64 },
    Target { name: "peer", parse: peer::run, seeds: peer::seeds, peak_mib_max: 8 },
    Target { name: "config", parse: config::run, seeds: config::seeds, peak_mib_max: 64 },
    Target { name: "v2_form", parse: v2_form::run, seeds: v2_form::seeds, peak_mib_max: 1 },
    Target { name: "json", parse: json::run, seeds: json::seeds, peak_mib_max: 8 },
    Target { name: "grpc", parse: grpc::run, seeds: grpc::seeds, peak_mib_max: 64 },
    Target { name: "tokens", parse: tokens::run, seeds: tokens::seeds, peak_mib_max: 8 },
    Target { name: "x509", parse: x509::run, seeds: x509::seeds, peak_mib_max: 8 },
];

impl Target {
    /// The target with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<&'static Self> {
        TARGETS.iter().find(|target| target.name == name)
    }

    /// Parses one input. Returns whether the parser accepted it.
    ///
    /// # Panics
    /// The input violates a property of the parser. That is a finding.
    pub fn run(&self, input: &[u8]) -> bool {
        let mut is_accepted = false;
        let peak = allocation_counter::measure(|| is_accepted = (self.parse)(input)).bytes_max;
        assert!(peak <= self.peak_mib_max << 20, "{} bytes took {peak} bytes", input.len());
        is_accepted
    }

    /// Writes the seeds into an existing directory, one file each.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn write_seeds(&self, corpus: &Path) -> io::Result<()> {
        let mut seeds = (self.seeds)().into_iter().enumerate();
        seeds.try_for_each(|(number, seed)| fs::write(corpus.join(format!("seed-{number}")), seed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After a format change, a target that stops at a checksum would still run without findings.
    #[test]
    fn every_target_accepts_its_seeds() {
        for target in TARGETS {
            let (name, seeds) = (target.name, (target.seeds)());
            assert!(!seeds.is_empty(), "{name} has no seeds");
            for seed in seeds {
                assert!(target.run(&seed), "{name} rejects {}", seed.escape_ascii());
            }
        }
    }
}
