//! The state that all measurements of one invocation share: the options, and the working directory.

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::task::{Figures, Task};
use crate::{Arguments, Result};

/// The options of the user, and the directory for files.
#[derive(Debug)]
pub(crate) struct Session {
    /// Runs of each engine for each case.
    pub runs: usize,
    /// Fewer cases, less data and less time.
    pub quick: bool,
    /// Also measure with 20 million records.
    pub large: bool,
    /// The duration of a measurement of `sustained`.
    pub sustained_seconds: u64,
    millis: Option<u64>,
    only: Vec<String>,
    cases: Vec<String>,
    scratch: TempDir,
}

impl Session {
    /// Creates the working directory.
    ///
    /// # Errors
    ///
    /// The directory is on an in-memory file system, where syncs are free.
    pub(crate) fn new(arguments: &Arguments) -> Result<Session> {
        let program = std::env::current_exe()?;
        let beside = program.parent().ok_or("the binary has no parent directory")?;
        let dir = arguments.dir.as_deref().unwrap_or(beside);
        if revd_measure::volume::Volume::of(dir)?.is_in_memory() {
            return Err(format!("{} is in memory; use --dir on a real disk", dir.display()).into());
        }
        Ok(Session {
            runs: arguments.runs.max(1),
            quick: arguments.quick,
            large: arguments.large,
            sustained_seconds: arguments.seconds.unwrap_or(if arguments.quick { 1 } else { 10 }),
            millis: arguments.millis,
            only: arguments.only.clone(),
            cases: arguments.cases.clone(),
            scratch: tempfile::Builder::new().prefix("rivals-").tempdir_in(dir)?,
        })
    }

    /// Whether this engine takes part.
    #[must_use]
    pub(crate) fn takes(&self, engine: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|name| name == engine)
    }

    /// Whether this case is measured.
    #[must_use]
    pub(crate) fn has(&self, case: &str) -> bool {
        self.cases.is_empty() || self.cases.iter().any(|part| case.contains(part.as_str()))
    }

    /// The duration of a time-limited measurement.
    #[must_use]
    pub(crate) fn millis(&self) -> u64 {
        self.millis.unwrap_or(if self.quick { 150 } else { 400 })
    }

    /// The directory of an engine.
    #[must_use]
    pub(crate) fn dir(&self, name: &str) -> PathBuf {
        self.scratch.path().join(name)
    }

    /// Calls `measure` for each engine in each run. Each run begins with another engine, so that no
    /// engine always comes after the same one.
    pub(crate) fn in_turns<E>(&self, engines: &[E], mut measure: impl FnMut(usize, &E)) {
        for run in 0..self.runs {
            for turn in 0..engines.len() {
                measure(run, &engines[(run + turn) % engines.len()]);
            }
        }
    }

    /// Runs a task. A failed task is reported and has no results; the other tasks still run.
    #[must_use]
    pub(crate) fn run(&self, task: &Task) -> Option<Figures> {
        tell(&format!("{:?} {}, {} B x {}", task.step, task.engine, task.bytes, task.batch));
        task.run().inspect_err(|error| eprintln!("{error}")).ok()
    }

    /// Runs a task in a new directory, which is removed afterwards.
    #[must_use]
    pub(crate) fn run_apart(&self, task: &Task) -> Option<Figures> {
        let figures = self.run(task);
        discard(&task.dir);
        figures
    }
}

/// On a terminal, replaces the progress line.
pub(crate) fn tell(what: &str) {
    if std::io::stderr().is_terminal() {
        eprint!("\r\x1b[K{what}");
    }
}

/// Removes one of this tool's directories. Whatever cannot be removed now is removed at exit.
pub(crate) fn discard(dir: &Path) {
    let _ = std::fs::remove_dir_all(dir);
}
