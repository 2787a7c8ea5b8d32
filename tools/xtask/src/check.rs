use std::env;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use crate::Outcome;

/// The step that looks for unknown bugs with new seeds. It reports what it finds, but fails no
/// change, because the bug was there before.
const NEW_SEEDS: &str = "new seeds";

/// The steps: name, and arguments for cargo.
const STEPS: [(&str, &[&str]); 13] = [
    ("format", &["fmt", "--all", "--check"]),
    // All targets include the tests, the examples and the benches.
    ("lints", &["clippy", "--workspace", "--all-targets", "--", "-D", "warnings"]),
    // In the workspace as a whole, the feature `grpc` is on. The crates below the server are built
    // without it.
    ("interface without gRPC", &["check", "--package", "revd-api"]),
    ("documentation", &["doc", "--workspace", "--no-deps"]),
    ("house rules", &["run", "--quiet", "--package", "xtask", "--", "tidy"]),
    ("rules of behaviour", &["run", "--quiet", "--package", "xtask", "--", "rules"]),
    ("packages", &["run", "--quiet", "--package", "xtask", "--", "package"]),
    ("tests", &["test", "--workspace"]),
    (NEW_SEEDS, &["run", "--quiet", "--package", "xtask", "--", "soak", "--minutes", "2"]),
    // The simulator must find bugs that are planted into the core. They exist only with this
    // feature.
    (
        "planted bugs",
        &["test", "-p", "revd-raft", "--features", "planted-bugs", "--test", "simulation"],
    ),
    (
        "planted bugs of the log",
        &["test", "-p", "revd-wal", "--features", "planted-bugs", "--test", "threads", "planted"],
    ),
    (
        "planted bugs of the tree",
        &["test", "-p", "revd-btree", "--features", "planted-bugs", "planted"],
    ),
    (
        "planted bugs of members",
        &[
            "test",
            "-p",
            "revd-replica",
            "--features",
            "planted-bugs",
            "--test",
            "simulation",
            "--test",
            "full_disk",
            "planted",
        ],
    ),
];

/// Under CI, the log also shows what passing tests print: seeds, counts, comparisons.
const SHOWN: [&str; 2] = ["--", "--show-output"];

/// Runs all steps in order, the quick ones first. Ends with the first step that fails.
pub(crate) fn run(root: &Path) -> Outcome {
    let in_ci = env::var("CI").is_ok_and(|value| value == "true");
    let mut has_found = false;
    for (name, arguments) in STEPS {
        let shown: &[&str] = if in_ci && name == "tests" { &SHOWN } else { &[] };
        let arguments = [arguments, shown].concat();
        let command = format!("cargo {}", arguments.join(" "));
        eprintln!("check: {name}: {command}");
        let begun = Instant::now();
        let status = Command::new("cargo")
            .args(&arguments)
            .current_dir(root)
            .env("RUSTDOCFLAGS", "-D warnings")
            .status()
            .map_err(|error| format!("cannot run {command}: {error}"))?;
        if !status.success() && name == NEW_SEEDS {
            has_found = true;
        } else if !status.success() {
            eprintln!("check: {name} failed: {command}");
            return Ok(false);
        }
        eprintln!("check: {name} passed in {:.0?}", begun.elapsed());
    }
    if has_found {
        eprintln!("check: new seeds have found a bug: the lines above say how to repeat it");
    }
    eprintln!("check: all passed");
    Ok(true)
}
