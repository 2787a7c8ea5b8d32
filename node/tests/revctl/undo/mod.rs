//! Tests of `history`, `diff`, `undo` and `archive`.

mod archive;
mod failures;
mod kubernetes;
mod live;
mod stored;

use std::path::Path;
use std::process::Output;

use tempfile::TempDir;

use crate::deployment::{Deployment, Kind, REVCTL, kinds, text, wait_until};
use crate::doctor::with_client;
use crate::support::scratch;
use crate::transfer::{start_with, succeeds};

const REVERSE: &str = "To undo this run: revctl ";
const RESUME: &str = "continue with: revctl ";

/// Runs revctl with arguments that a shell splits, so that printed commands run as if pasted.
pub fn output(cluster: &Deployment, line: &str) -> Output {
    cluster.command("sh").args(["-c", &format!("exec \"$0\" {line}"), REVCTL]).output().unwrap()
}

/// Checks the exit code and a part of the output. Returns standard output and error.
#[track_caller]
pub fn expect(cluster: &Deployment, line: &str, code: i32, part: &str) -> String {
    let output = output(cluster, line);
    let all = text(&output.stdout) + &text(&output.stderr);
    assert!(output.status.code() == Some(code), "{line}: {}\n{all}", output.status);
    assert!(all.contains(part), "{line}: no {part:?} in\n{all}");
    all
}

/// Runs commands that are separated by semicolons. Returns the last one's standard output.
#[track_caller]
pub fn run(cluster: &Deployment, lines: &str) -> String {
    let mut last = String::new();
    for line in lines.split(';') {
        let output = output(cluster, line);
        assert!(output.status.success(), "{line}: {}", text(&output.stderr));
        last = text(&output.stdout);
    }
    last
}

/// The command that follows `label`, with its confirmation.
#[track_caller]
fn printed(output: &str, label: &str) -> String {
    let (_, rest) = output.split_once(label).unwrap_or_else(|| panic!("no {label:?} in {output}"));
    format!("{} --yes", rest.lines().next().unwrap().trim())
}

/// The keys and values, separated by spaces.
fn dump(cluster: &Deployment, prefix: &str) -> String {
    succeeds(cluster, &["get", "--prefix", prefix]).trim().replace('\n', " ")
}

fn revision(cluster: &Deployment) -> i64 {
    with_client(cluster, async |client| client.list("any").await.unwrap().revision)
}

fn compact(cluster: &Deployment) {
    run(cluster, &format!("compaction --physical {}", revision(cluster)));
}

pub fn url(archive: &Path) -> String {
    format!("file://{}", archive.display())
}

/// Starts a member with an archive, and waits for its first base.
pub fn start_archiving() -> (TempDir, Deployment) {
    let archive = scratch();
    let cluster = start_with(Kind::Revd, &["--archive-url", &url(archive.path())]);
    let verify = format!("archive verify {}", url(archive.path()));
    wait_until("the archive has a base", || output(&cluster, &verify).status.success());
    (archive, cluster)
}

/// Writes the revisions 2 to 7. The last three are the mistake.
fn make_mistake(cluster: &Deployment) {
    run(cluster, "put a/1 one; put a/2 two; put a/x old; del a/1 a/3; put a/x new; put a/y added");
}

const BEFORE_MISTAKE: &str = "a/1 one a/2 two a/x old";
const AFTER_MISTAKE: &str = "a/x new a/y added";
const MISTAKE_DIFF: &str = r#"- "a/1"  "one"
- "a/2"  "two"
~ "a/x"  "old" -> "new"
+ "a/y"  "added"
"#;
const MISTAKE_HISTORY: &str = r#"5  delete  "a/1" and 1 more key
6  update  "a/x"  "new"
7  create  "a/y"  "added"
"#;
