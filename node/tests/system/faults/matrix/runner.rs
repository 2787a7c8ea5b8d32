//! Runs each case in a child process with its own network and mount namespaces, several at once,
//! and stores the results.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::{Value, json};

use super::case::Case;
use super::disruption::Counts;
use super::scenario;
use crate::faults::variable;
use crate::support::etcds::Release;
use crate::support::system::run as run_program;

/// Tells a child process which case to run.
const CHILD_VARIABLE: &str = "REVD_MATRIX_CHILD";

/// How many cases run at once by default. A case mostly waits.
const JOBS: u64 = 3;

/// A run of cases, with its own directory of results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Suite {
    /// Kept apart, so that the full tier does not replace results for the chart.
    Sample,
    Revd,
    /// Only measured.
    Etcd,
}

impl Suite {
    pub fn program(self) -> PathBuf {
        if self == Self::Etcd {
            return Release::Newest.program("etcd");
        }
        let chosen = std::env::var_os("REVD_MATRIX_BINARY");
        chosen.unwrap_or_else(|| env!("CARGO_BIN_EXE_revd").into()).into()
    }

    /// The directory with a case's result, and with the log output if the case has failed.
    pub fn directory(self, case: &Case) -> PathBuf {
        results_directory().join(format!("{self:?}").to_lowercase()).join(case.to_string())
    }
}

pub fn results_directory() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("fault-matrix")
}

/// The result of a case that ran to its end.
pub struct CaseResult {
    /// The longest interruption of any client of a healthy member.
    pub interruption: Duration,
    /// The client that had it.
    pub client: String,
    /// The checks that failed.
    pub failures: Vec<String>,
    /// Those of the faulty member's client.
    pub disruptions: Counts,
    /// Describes the disruptions that fail no check.
    pub tolerated: Vec<String>,
}

impl CaseResult {
    pub fn load(suite: Suite, case: &Case) -> Option<Self> {
        let text = fs::read(suite.directory(case).join("result.json")).ok()?;
        let stored: Value = serde_json::from_slice(&text).ok()?;
        Some(Self {
            interruption: Duration::from_millis(stored["interruption_ms"].as_u64()?),
            client: stored["client"].as_str()?.to_owned(),
            failures: serde_json::from_value(stored["failures"].clone()).ok()?,
            disruptions: serde_json::from_value(stored["disruptions"].clone()).ok()?,
            tolerated: serde_json::from_value(stored["tolerated"].clone()).ok()?,
        })
    }

    fn store(&self, suite: Suite, case: &Case) {
        let stored = json!({
            "interruption_ms": self.interruption.as_millis() as u64,
            "client": self.client,
            "failures": self.failures,
            "disruptions": self.disruptions,
            "tolerated": self.tolerated,
        });
        fs::write(suite.directory(case).join("result.json"), format!("{stored}\n")).unwrap();
    }
}

/// Runs the cases, and panics if any has failed. The child processes run the calling test again.
pub fn run(suite: Suite, cases: &[Case]) {
    if let Ok(name) = std::env::var(CHILD_VARIABLE) {
        return run_here(suite, &Case::named(&name));
    }
    let thread = std::thread::current();
    let test = thread.name().expect("the harness names a thread after its test");
    let (queue, failed) = (Mutex::new(cases.iter()), Mutex::new(Vec::new()));
    let next = || queue.lock().next();
    std::thread::scope(|scope| {
        for _ in 0..variable("REVD_MATRIX_JOBS").unwrap_or(JOBS).max(1) {
            scope.spawn(|| {
                while let Some(case) = next() {
                    if !run_in_child(suite, case, test) {
                        failed.lock().push(case.to_string());
                    }
                }
            });
        }
    });
    let failed = failed.into_inner();
    assert!(
        failed.is_empty(),
        "{} of {} cases failed; their log output is in {}. To repeat them:\n\
         REVD_MATRIX_CASES={} cargo xtask long {}",
        failed.len(),
        cases.len(),
        results_directory().display(),
        failed.join(","),
        if suite == Suite::Etcd { "faults-etcd" } else { "faults" },
    );
}

/// Prints the result, and returns whether the case has passed.
fn run_in_child(suite: Suite, case: &Case, test: &str) -> bool {
    let (directory, start) = (suite.directory(case), Instant::now());
    // The directory exists only after an earlier run.
    let _ = fs::remove_dir_all(&directory);
    fs::create_dir_all(&directory).unwrap();
    let output = crate::support::command("unshare")
        .args(["--net", "--mount", "--propagation", "private"])
        .arg(std::env::current_exe().expect("the path of this test"))
        .args(["--exact", test, "--include-ignored", "--nocapture", "--test-threads=2"])
        .env(CHILD_VARIABLE, case.to_string())
        .output()
        .expect("unshare runs");
    let Some(result) = CaseResult::load(suite, case).filter(|_| output.status.success()) else {
        let [stdout, stderr] =
            [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        println!("{case:<44} FAILED to run\n{stdout}{stderr}");
        return false;
    };
    let (has_passed, status) = match suite {
        Suite::Etcd => (true, "measured"),
        _ if result.failures.is_empty() => (true, "ok"),
        _ => (false, "FAILED"),
    };
    let failures: String = result.failures.iter().map(|it| format!("\n    {it}")).collect();
    let tolerated: String = result.tolerated.iter().map(|it| format!("\n    ({it})")).collect();
    println!(
        "{case:<44} {status} in {:.0?}; interrupted for {:.2} s ({}){failures}{tolerated}",
        start.elapsed(),
        result.interruption.as_secs_f64(),
        result.client,
    );
    has_passed
}

fn run_here(suite: Suite, case: &Case) {
    // Files and named network namespaces vanish with this process's mount namespace. Data in
    // memory also keeps concurrent cases from slowing each other's disks.
    for directory in [env!("CARGO_TARGET_TMPDIR"), "/run/netns"] {
        fs::create_dir_all(directory).unwrap();
        run_program("mount", &["-t", "tmpfs", "tmpfs", directory]);
    }
    run_program("ip", &["link", "set", "lo", "up"]);
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.worker_threads(1).enable_all().build().unwrap();
    runtime.block_on(scenario::run(suite, case)).store(suite, case);
}
