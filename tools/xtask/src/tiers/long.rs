//! `cargo xtask long`: the long test tier. It has the checks that take too long to run for every
//! change, in parts that can be selected by name.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use super::{catalog, requirements};
use crate::Outcome;
use crate::tidy::workspace::Workspace;

struct Part {
    name: &'static str,
    what: &'static str,
    /// Tests select the whole workspace, so that they reuse what the standard tier has compiled.
    command: &'static str,
}

const PARTS: [Part; 27] = [
    Part {
        name: "simulations",
        what: "every seed and fault; the other tiers run only a sample",
        command: "cargo xtask full --lib --test simulation --test scenarios --test files \
                  --test memory",
    },
    Part {
        name: "system",
        what: "the system tests of the full tier, with all their rounds",
        command: "cargo xtask full --test system -- --skip migration::differential:: \
                  --skip migration::backups::",
    },
    Part {
        name: "faults",
        what: "the fault matrix: one member has a lasting fault, and the rest continue; needs root",
        command: "cargo test --workspace --test system -- --ignored --nocapture \
                  matrix::the_healthy_majority_continues_in_every_case",
    },
    Part {
        name: "faults-etcd",
        what: "measures etcd in the cases of the fault matrix; needs root",
        command: "cargo test --workspace --test system -- --ignored --nocapture \
                  matrix::etcd_is_measured_in_every_case",
    },
    Part {
        name: "faults-chart",
        what: "a table and a chart from the stored results of the previous two parts",
        command: "cargo test --workspace --test system -- --ignored --nocapture \
                  matrix::the_stored_results_make_a_table_and_a_chart",
    },
    Part {
        name: "robustness",
        what: "200 rounds of etcd's robustness checker, each with a random fault",
        command: "cargo test --workspace --test system -- --ignored --nocapture \
                  robustness::a_history_of_etcds_traffic_is_valid_after_random_faults",
    },
    Part {
        name: "operations",
        what: "200 random sequences of moves, restores and changes of members, beside etcd",
        command: "cargo test --workspace --test system -- --ignored --nocapture \
                  operations::revd_survives_many_random_operations_that_etcd_does",
    },
    Part {
        name: "revctl",
        what: "all etcdctl comparisons, etcd 3.5 and 3.6, large data, `undo` with a kube-apiserver",
        command: "cargo test --workspace --test revctl -- --include-ignored",
    },
    Part {
        name: "console",
        what: "the browser tests of the web console, with a million keys",
        command: "cargo test --workspace --test browser -- --include-ignored",
    },
    Part {
        name: "migration",
        what: "200 random migrations from etcd 3.4 to 3.7, and backups that each release restores",
        command: "cargo test --workspace --test system -- --include-ignored \
                  migration::differential:: migration::backups::",
    },
    Part {
        name: "clients",
        what: "clients in Java, JavaScript, Python and Rust, nginx, HAProxy and Patroni",
        command: "cargo test --workspace --test system -- --ignored clients:: --skip ::clients::",
    },
    Part {
        name: "file-systems",
        what: "a member on ext2, XFS, Btrfs, tmpfs and overlayfs; needs root",
        command: "cargo test --workspace --test system -- --ignored file_systems::",
    },
    Part {
        name: "large-replica",
        what: "a member of the example `replicated` joins with 500 MB of data",
        command: "cargo test --workspace -- --ignored a_member_joins_with_500_mb",
    },
    Part {
        name: "object-stores",
        what: "the archive in MinIO and SeaweedFS, with Object Lock",
        command: "cargo test --workspace --test scenarios -- --ignored servers::",
    },
    Part {
        name: "large-data",
        what: "Debian's package list: written, watched, listed, compacted, restarted",
        command: "cargo run --package revd --example packages",
    },
    Part {
        name: "packages",
        what: "every crate from its package, outside of the checkout",
        command: "cargo xtask package",
    },
    Part {
        name: "from-git",
        what: "the core crates from a git URL, with the oldest Rust that each declares",
        command: "bash .ci/from-git",
    },
    Part {
        name: "rivals",
        what: "the benchmarks against other engines compile, without lint warnings",
        command: "cargo clippy --manifest-path tools/rivals/Cargo.toml --all-targets --locked \
                  -- -D warnings",
    },
    Part {
        name: "container",
        what: "the standard tests on overlayfs and one CPU, without capabilities and IPv6",
        command: "bash .ci/constrained overlayfs no-capabilities no-ipv6 one-cpu",
    },
    Part {
        name: "small-memory",
        what: "a new build and 16 standard tests at once, in 4 GiB of memory; needs root",
        command: "bash .ci/constrained 4-gib 16-threads",
    },
    Part {
        name: "portable",
        what: "the standard tests, with the code for macOS in place of that for Linux",
        // With `REVD_LONG`, the tests would look for etcd in this part's build directory.
        command: "env -u REVD_LONG cargo test --workspace --no-fail-fast \
                  --target-dir target/portable --config build.rustflags=[\"--cfg=revd_portable\"]",
    },
    Part {
        name: "apple",
        what: "every crate, test and benchmark compiles for macOS, without lint warnings",
        command: "bash .ci/apple",
    },
    Part {
        name: "armv7",
        what: "the storage crates' examples on 32-bit ARM, under qemu",
        command: "bash .ci/armv7",
    },
    Part {
        name: "dist",
        what: "the release build, twice; its packages in a clean Debian system; arm64; needs root",
        command: "cargo test --workspace --test dist -- --ignored --test-threads=1 the_release_",
    },
    Part {
        name: "chart",
        what: "the Helm chart's pods in network namespaces; Helm with a kube-apiserver; needs root",
        // With `--test dist`, Cargo would not build the binaries that these tests package.
        command: "cargo test --workspace --tests -- --ignored --test-threads=1 --nocapture chart::",
    },
    Part {
        name: "readme",
        what: "the README's commands in a fresh copy, as a new user, with their times",
        command: "bash .ci/readme",
    },
    Part {
        name: "soak",
        what: "all simulations with new seeds, for ten minutes",
        command: "cargo xtask soak --minutes 10",
    },
];

/// These parts measure etcd, or make builds of their own: for a release, or for another platform.
/// They run only when they are named, as in the release checklist.
const FOR_RELEASES: [&str; 10] = [
    "faults-etcd",
    "faults-chart",
    "dist",
    "readme",
    "packages",
    "from-git",
    "rivals",
    "portable",
    "apple",
    "armv7",
];

/// This part only computes, so it runs at a low priority while the others wait for servers.
const BACKGROUND: &str = "simulations";

impl Part {
    /// Returns whether the part has passed, and its duration.
    fn run(&self, root: &Path, in_background: bool) -> Result<(bool, Duration), String> {
        eprintln!("long: {}: REVD_LONG=1 {}", self.name, self.command);
        let begun = Instant::now();
        let mut command = Command::new("nice");
        command.args(["-n", if in_background { "15" } else { "0" }]).args(self.command.split(' '));
        command.env("REVD_LONG", "1").current_dir(root);
        let status = if in_background {
            // Printed at the end, so that it does not mix with the output of other parts.
            command.output().map(|output| {
                eprint!("{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
                output.status
            })
        } else {
            command.status()
        };
        let status = status.map_err(|error| format!("cannot run {}: {error}", self.command))?;
        Ok((status.success(), begun.elapsed()))
    }
}

/// Runs the named parts, or all but [`FOR_RELEASES`]. A failure does not stop the others.
pub(crate) fn run(root: &Path, names: &[&str]) -> Outcome {
    let (parts, workspace) = (select(names)?, Workspace::load(root)?);
    let tests = catalog::tests(workspace.sources());
    let (background, foreground): (Vec<&Part>, Vec<_>) =
        parts.iter().partition(|part| part.name == BACKGROUND && parts.len() > 1);
    let run_all = |parts: Vec<&'static Part>, in_background| {
        Vec::from_iter(parts.into_iter().map(|part| (part, part.run(root, in_background))))
    };
    let runs = std::thread::scope(|scope| {
        let background = scope.spawn(|| run_all(background, true));
        [run_all(foreground, false), background.join().expect("a part does not panic")]
    });
    let mut results = Vec::new();
    for (part, run) in runs.into_iter().flatten() {
        let (has_passed, time) = run?;
        let own = Vec::from_iter(tests.iter().filter(|test| test.long_part() == Some(part.name)));
        let missing = requirements::list(&requirements::missing(root, &own)?);
        results.push((part.name, has_passed, time, missing));
    }
    eprintln!();
    for (name, has_passed, time, missing) in &results {
        let result = if *has_passed { "passed" } else { "FAILED" };
        eprintln!("long: {name}: {result} in {time:.0?}");
        if !has_passed && !missing.is_empty() {
            eprintln!("long: its tests lack:{missing}");
        }
    }
    let all_passed = results.iter().all(|(_, has_passed, ..)| *has_passed);
    if !all_passed {
        eprintln!("long: a test that lacks a tool fails here; `.ci/install long` installs them");
    }
    Ok(all_passed)
}

fn select(names: &[&str]) -> Result<Vec<&'static Part>, String> {
    if names.is_empty() {
        return Ok(PARTS.iter().filter(|part| !FOR_RELEASES.contains(&part.name)).collect());
    }
    let find = |name: &&str| {
        let part = PARTS.iter().find(|part| part.name == *name);
        part.ok_or_else(|| format!("the long tier has no part `{name}`. Its parts:\n{}", list()))
    };
    names.iter().map(find).collect()
}

pub(super) fn has_part(name: &str) -> bool {
    PARTS.iter().any(|part| part.name == name)
}

/// The parts, one per line.
pub(crate) fn list() -> String {
    let parts = PARTS.map(|part| format!("  {:<17} {}", part.name, part.what)).join("\n");
    format!("{parts}\n\nThese run only when they are named: {}", FOR_RELEASES.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_part_is_an_error_before_any_part_runs() {
        let error = select(&["soak", "client"]).err().expect("an error");
        assert!(error.contains("no part `client`") && error.contains("\n  clients "), "{error}");
    }

    #[test]
    fn the_release_checklist_has_the_parts_that_the_tier_omits() {
        assert_eq!(select(&[]).unwrap().len() + FOR_RELEASES.len(), PARTS.len());
        let page = std::fs::read_to_string(crate::root().join("docs/internals/releasing.md"));
        assert!(page.unwrap().contains(&format!("xtask long faults {}", FOR_RELEASES.join(" "))));
    }

    #[test]
    fn the_manual_describes_every_part() {
        let manual =
            std::fs::read_to_string(crate::root().join("docs/internals/testing.md")).unwrap();
        for part in PARTS {
            assert!(manual.contains(&format!("| `{}` |", part.name)), "{}", part.name);
        }
    }
}
