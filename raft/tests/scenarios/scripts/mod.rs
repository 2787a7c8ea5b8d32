//! Raft in plain text. Each script names the section that it shows and the outcome that must hold.
//! Then it has commands, each followed by a transcript of its effects.
//!
//! - `cargo test -p revd-raft scripts::` runs all scripts, and fails if a transcript differs.
//! - With `REVD_SCRIPTS=rewrite` it writes the transcripts anew. It still checks the outcomes,
//!   because they are not part of the transcript.
//!
//! `command` has the commands, `claim` the outcomes, `stage` runs the cluster, and `tell` writes
//! the transcript. README.md in this folder explains how to write a script.

mod claim;
mod command;
mod disk;
mod script;
mod stage;
mod tell;
mod wires;
mod words;

use std::fs;
use std::path::{Path, PathBuf};

use script::Script;

/// The least number of scenarios.
const SCENARIOS_MIN: usize = 80;

/// The folder of the scripts.
fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios/scripts")
}

/// The names of all scenarios, as `chapter/name`. The list makes sure that none gets lost.
fn scenarios() -> Vec<String> {
    let list = fs::read_to_string(folder().join("scenarios.txt")).unwrap();
    list.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect()
}

#[test]
fn every_script_shows_its_outcome_and_repeats_its_transcript() {
    let rewrite = std::env::var("REVD_SCRIPTS").is_ok_and(|value| value == "rewrite");
    let mut failures = Vec::new();
    for scenario in scenarios() {
        let path = folder().join(format!("{scenario}.txt"));
        let text = fs::read_to_string(&path).unwrap_or_default();
        // A script that panics is reported with its name, like one that fails.
        let play = || Script::parse(&text).and_then(|script| script.play());
        let played = std::panic::catch_unwind(play);
        let failure = match played.unwrap_or_else(|_| Err("panics, as told above".to_owned())) {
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

/// Where the transcript in the file differs from the one of this run.
fn first_difference(text: &str, told: &str) -> String {
    let mut lines = text.lines();
    for (number, told) in (1..).zip(told.lines()) {
        let line = lines.next().unwrap_or("the end of the file");
        if line != told {
            return format!("line {number}:\n  in the file: {line}\n  in this run: {told}");
        }
    }
    format!("{:?} at the end, or other blanks", lines.next().unwrap_or_default())
}

#[test]
fn every_scenario_is_there() {
    let listed = scenarios();
    assert!(listed.is_sorted(), "the list is in order");
    let count = listed.len();
    assert!(count >= SCENARIOS_MIN, "only {count} scenarios, at least {SCENARIOS_MIN} are needed");
    let mut found = Vec::new();
    for chapter in fs::read_dir(folder()).unwrap().map(|entry| entry.unwrap().path()) {
        if chapter.is_dir() {
            let scripts = fs::read_dir(chapter).unwrap().map(|entry| entry.unwrap().path());
            let named = |path: PathBuf| path.strip_prefix(folder()).unwrap().with_extension("");
            found.extend(scripts.map(|path| named(path).to_str().unwrap().to_owned()));
        }
    }
    found.sort_unstable();
    assert_eq!(found, listed);
}
