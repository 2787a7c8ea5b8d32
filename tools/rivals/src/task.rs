//! Runs one measurement in a child process, so that no engine is affected by the threads, caches or
//! memory of another. The parent passes a [`Task`] as arguments, and reads `name value` lines from
//! the child's output.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use clap::{Args, ValueEnum};

use crate::Result;
use crate::engines::{LOGS, LogEngine, STORES, Store, StoreEngine};
use crate::raft::{CLUSTERS, ClusterEngine};

/// What to measure, and with which engine.
#[derive(Args, Clone, Debug)]
pub(crate) struct Task {
    /// What to do.
    #[arg(value_enum)]
    pub step: Step,
    /// The engine.
    pub engine: String,
    /// The engine's directory.
    pub dir: PathBuf,
    /// Bytes of one record or value.
    #[arg(long, default_value_t = 256)]
    pub bytes: usize,
    /// Records per batch, or proposals in flight.
    #[arg(long, default_value_t = 1)]
    pub batch: usize,
    /// Threads.
    #[arg(long, default_value_t = 1)]
    pub threads: usize,
    /// How long to measure, in milliseconds.
    #[arg(long, default_value_t = 400)]
    pub millis: u64,
    /// How many records are put, got or scanned, or how many elections are held.
    #[arg(long, default_value_t = 0)]
    pub count: u64,
    /// The number of records in the store that is read.
    #[arg(long, default_value_t = 0)]
    pub population: u64,
    /// The number of the run. Each run uses other keys.
    #[arg(long, default_value_t = 0)]
    pub run: u64,
    /// Which keys are overwritten, and with how many bytes.
    #[arg(long, value_enum, default_value_t = Pattern::Uniform)]
    pub pattern: Pattern,
}

/// The distribution of overwrites.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Pattern {
    /// All keys are equally likely, and all values have the same size.
    Uniform,
    /// Nine in ten overwrites go to a thousand keys.
    Skewed,
    /// Each overwrite draws the size of its value.
    Mixed,
}

/// What a process does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Step {
    /// Appends for some time.
    Log,
    /// Appends records, and keeps them.
    FillLog,
    /// Replays these records.
    Replay,
    /// Commits batches for some time.
    Commits,
    /// Fills a store.
    Fill,
    /// Gets records, all with one snapshot.
    Gets,
    /// Gets records, each with a new snapshot.
    GetsFresh,
    /// Scans.
    Scans,
    /// Puts records while 90% of the existing ones are deleted.
    Purge,
    /// Puts records, and deletes none.
    Control,
    /// Puts until it is killed.
    WriteOn,
    /// Opens the store.
    Open,
    /// Fills a store with random keys.
    DbFill,
    /// Ages that store, and then reads and writes in several ways.
    Db,
    /// Fills a store with random keys, and overwrites them without a pause.
    Sustained,
    /// Proposes for some time.
    Raft,
    /// Counts what proposals cost.
    RaftCosts,
    /// Holds elections.
    Elect,
}

/// The results of a measurement, by name.
pub(crate) type Figures = BTreeMap<String, f64>;

/// The line after which [`Step::WriteOn`] may be killed.
pub(crate) const READY: &str = "ready";

impl Task {
    /// A task with the defaults.
    #[must_use]
    pub(crate) fn new(step: Step, engine: &str, dir: &Path) -> Task {
        Task {
            step,
            engine: engine.to_owned(),
            dir: dir.to_owned(),
            bytes: 256,
            batch: 1,
            threads: 1,
            millis: 400,
            count: 0,
            population: 0,
            run: 0,
            pattern: Pattern::Uniform,
        }
    }

    /// Opens the task's store.
    ///
    /// # Errors
    ///
    /// There is no such store, or it cannot be opened.
    pub(crate) fn open_store(&self) -> Result<Box<dyn Store>> {
        let is_named = |engine: &&StoreEngine| engine.name == self.engine;
        let engine = STORES.iter().find(is_named).ok_or("there is no such store")?;
        (engine.open)(&self.dir)
    }

    /// The task's log engine.
    ///
    /// # Errors
    ///
    /// There is no such log.
    pub(crate) fn log_engine(&self) -> Result<&'static LogEngine> {
        let is_named = |engine: &&LogEngine| engine.name == self.engine;
        LOGS.iter().find(is_named).ok_or_else(|| "there is no such log".into())
    }

    /// The task's implementation of consensus.
    ///
    /// # Errors
    ///
    /// There is no such implementation.
    pub(crate) fn cluster_engine(&self) -> Result<&'static ClusterEngine> {
        let is_named = |engine: &&ClusterEngine| engine.name == self.engine;
        CLUSTERS.iter().find(is_named).ok_or_else(|| "there is no such engine".into())
    }

    /// Runs the task in a process of its own, and returns its results.
    ///
    /// # Errors
    ///
    /// The process fails. It says why on its standard error.
    pub(crate) fn run(&self) -> Result<Figures> {
        std::fs::create_dir_all(&self.dir)?;
        let output = self.command()?.stdout(Stdio::piped()).output()?;
        if !output.status.success() {
            return Err(
                format!("{:?} of {} failed: {}", self.step, self.engine, output.status).into()
            );
        }
        let output = String::from_utf8(output.stdout)?;
        let pair = |line: &str| {
            let (name, value) = line.split_once(' ')?;
            Some((name.to_owned(), value.parse().ok()?))
        };
        Ok(output.lines().filter_map(pair).collect())
    }

    /// Starts the task's process, and returns when it reports that it is ready.
    ///
    /// # Errors
    ///
    /// The process exits before that.
    pub(crate) fn start(&self) -> Result<Child> {
        let mut child = self.command()?.stdout(Stdio::piped()).spawn()?;
        let output = child.stdout.take().ok_or("the output is a pipe")?;
        let mut line = String::new();
        BufReader::new(output).read_line(&mut line)?;
        if line.trim() == READY {
            return Ok(child);
        }
        let status = child.wait()?;
        Err(format!("{:?} of {} ended: {status}", self.step, self.engine).into())
    }

    fn command(&self) -> Result<Command> {
        let mut command = Command::new(std::env::current_exe()?);
        let step = self.step.to_possible_value().ok_or("each step has a name")?;
        command.args(["task", step.get_name(), &self.engine]).arg(&self.dir);
        let pattern = self.pattern.to_possible_value().ok_or("each pattern has a name")?;
        command.args(["--pattern", pattern.get_name()]);
        let numbers = [
            ("--bytes", self.bytes as u64),
            ("--batch", self.batch as u64),
            ("--threads", self.threads as u64),
            ("--millis", self.millis),
            ("--count", self.count),
            ("--population", self.population),
            ("--run", self.run),
        ];
        for (name, number) in numbers {
            command.args([name, &number.to_string()]);
        }
        command.stdin(Stdio::null());
        Ok(command)
    }
}
