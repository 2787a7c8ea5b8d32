//! Data-driven Raft tests in plain text. Each script names a section of the dissertation, lists
//! assertions, and then has commands, each followed by a transcript of its effects.
//!
//! - `cargo test -p revd-raft scripts::` runs all scripts, and fails if a transcript differs.
//! - `REVD_SCRIPTS=rewrite` regenerates the transcripts. The assertions are still checked.
//!
//! `command` and `assertion` implement the script language, `runner` drives the cluster, and
//! `transcript` formats the output. README.md in this directory explains how to write a script.

mod assertion;
mod command;
mod disk;
mod network;
mod runner;
mod script;
mod tokens;
mod transcript;

use std::fs;
use std::path::{Path, PathBuf};

use script::Script;

/// The minimum number of scenarios.
const SCENARIOS_MIN: usize = 80;

/// The directory that contains the scripts.
fn scripts_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios/scripts")
}

/// The names of all scenarios, as `topic/name`. The explicit list detects a deleted script.
fn scenarios() -> Vec<String> {
    let list = fs::read_to_string(scripts_dir().join("scenarios.txt")).unwrap();
    list.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect()
}

#[test]
fn every_script_passes_its_assertions_and_matches_its_transcript() {
    let rewrite = std::env::var("REVD_SCRIPTS").is_ok_and(|value| value == "rewrite");
    let mut failures = Vec::new();
    for scenario in scenarios() {
        let path = scripts_dir().join(format!("{scenario}.txt"));
        let text = fs::read_to_string(&path).unwrap_or_default();
        // A script that panics is reported with its name, like one that fails.
        let play = || Script::parse(&text).and_then(|script| script.play());
        let played = std::panic::catch_unwind(play);
        let failure = match played.unwrap_or_else(|_| Err("panicked; see above".to_owned())) {
            Err(what) => Some(what),
            Ok(played) => {
                if rewrite && played.text != text {
                    fs::write(&path, &played.text).unwrap();
                }
                let same = rewrite || played.text == text;
                let differs = (!same).then(|| first_difference(&text, &played.text));
                played.broken.or(differs)
            }
        };
        failures.extend(failure.map(|what| format!("{scenario}: {what}")));
    }
    assert!(failures.is_empty(), "{}\n{} scripts fail", failures.join("\n"), failures.len());
}

/// Describes the first difference between the expected and the actual transcript.
fn first_difference(text: &str, recorded: &str) -> String {
    let mut lines = text.lines();
    for (number, recorded) in (1..).zip(recorded.lines()) {
        let line = lines.next().unwrap_or("the end of the file");
        if line != recorded {
            return format!("line {number}:\n  in the file: {line}\n  in this run: {recorded}");
        }
    }
    format!("{:?} at the end, or different whitespace", lines.next().unwrap_or_default())
}

#[test]
fn every_scenario_is_listed() {
    let listed = scenarios();
    assert!(listed.is_sorted(), "the list is in order");
    let count = listed.len();
    assert!(count >= SCENARIOS_MIN, "only {count} scenarios, at least {SCENARIOS_MIN} are needed");
    let mut found = Vec::new();
    for chapter in fs::read_dir(scripts_dir()).unwrap().map(|entry| entry.unwrap().path()) {
        if chapter.is_dir() {
            let scripts = fs::read_dir(chapter).unwrap().map(|entry| entry.unwrap().path());
            let named =
                |path: PathBuf| path.strip_prefix(scripts_dir()).unwrap().with_extension("");
            found.extend(scripts.map(|path| named(path).to_str().unwrap().to_owned()));
        }
    }
    found.sort_unstable();
    assert_eq!(found, listed);
}
