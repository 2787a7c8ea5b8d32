//! Builds the programs of a report, runs each command line once, and stores its output.

use std::collections::BTreeMap;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use revd_loadtest::interrupt;
use rustix::param::clock_ticks_per_second;
use rustix::process::{Pid, Signal, kill_process};

use super::table::{self, Table};
use super::{Arguments, markdown, read, write};
use crate::commands::sides::{Sides, locate, volume};

const RIVALS: [&str; 3] = ["--release", "--locked", "--manifest-path=tools/rivals/Cargo.toml"];

/// How often the runner looks for a signal while a command runs.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

const OTHER_CPUS_MAX: f64 = 0.25;

pub(super) struct Runner {
    sides: Sides,
    /// Its name depends on the contents of both servers, so that no page mixes two builds.
    outputs: PathBuf,
    results: BTreeMap<&'static str, Result<String, String>>,
}

impl Runner {
    /// Builds everything first, so that no compiler runs during a measurement.
    pub(super) fn build(arguments: &Arguments, tables: &[Table]) -> Result<Self, String> {
        let Arguments { revd, etcd, dir, resume, .. } = arguments;
        volume(dir)?;
        let target = PathBuf::from(std::env::var_os("CARGO_TARGET_DIR").unwrap_or("target".into()));
        let program = |given: &Option<PathBuf>, build: &mut Command, built| match given {
            Some(path) => locate(path).ok_or_else(|| format!("cannot find {}", path.display())),
            None => run(build).map(|()| target.join(built)),
        };
        let mut build_etcd = Command::new("node/tests/etcds/build-newest");
        let sides = Sides {
            etcd: program(etcd, &mut build_etcd, "newest-etcd/etcd")
                .map_err(|e| format!("{e}; name an etcd with --etcd, or install Go to build it"))?,
            revd: program(revd, cargo("build").arg("--release"), "release/revd")?,
            dir: dir.clone(),
        };
        if tables.iter().any(Table::is_of_crates) {
            run(cargo("build").args(RIVALS))?;
        }
        let contents = [&sides.revd, &sides.etcd].map(|path| fs::read(path).ok());
        let outputs = dir.join("report").join(hash(contents));
        fs::create_dir_all(&outputs)
            .map_err(|e| format!("cannot create {}: {e}", outputs.display()))?;
        let runner = Self { sides, outputs, results: BTreeMap::new() };
        // All at the start, so that resuming this run cannot pick up the rest of an older one.
        let files = tables.iter().flat_map(|it| &it.commands).map(|it| runner.file(it.line));
        for file in files.filter(|file| !resume && file.exists()) {
            fs::remove_file(&file).map_err(|e| format!("cannot remove {}: {e}", file.display()))?;
        }
        Ok(runner)
    }

    fn file(&self, line: &str) -> PathBuf {
        self.outputs.join(format!("{}-{}.md", table::words(line)[1], hash(line)))
    }

    /// What a command line of `tables.txt` prints.
    pub(super) fn output(&mut self, line: &'static str) -> Result<String, String> {
        if !self.results.contains_key(line) {
            self.results.insert(line, self.measure(line));
        }
        self.results[line].clone()
    }

    fn measure(&self, line: &str) -> Result<String, String> {
        let (words, Sides { revd, etcd, dir }) = (table::words(line), &self.sides);
        let stored = self.file(line);
        if stored.exists() {
            eprintln!("reusing {}; remove it to measure again", stored.display());
            return read(&stored);
        }
        eprintln!("$ {line}");
        warn_if_busy()?;
        let mut command;
        if words[0] == "rivals" {
            command = cargo("run");
            command.args(RIVALS).args(["--quiet", "--", "--markdown"]).args(&words[1..]);
        } else {
            let own = std::env::current_exe().map_err(|e| format!("cannot find loadtest: {e}"))?;
            command = Command::new(own);
            command.args(&words[1..]).arg("--revd").arg(revd).arg("--etcd").arg(etcd);
        }
        let output = format!("`{line}`\n\n{}", stdout(command.arg("--dir").arg(dir))?);
        write(&stored, &output).map(|()| output)
    }

    /// A table of the hardware and the versions.
    pub(super) fn machine(&self) -> Result<String, String> {
        let version = stdout(Command::new(&self.sides.etcd).arg("--version"))?;
        let version = version.lines().next().and_then(|line| line.rsplit(' ').next());
        let cpus = read(Path::new("/proc/cpuinfo"))?;
        let model = cpus.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
        let count = std::thread::available_parallelism().map_or(1, usize::from);
        let kernel = rustix::system::uname().release().to_string_lossy().into_owned();
        let profile = self.sides.revd.parent().and_then(Path::file_name).unwrap_or_default();
        let cells = vec![
            format!("{count} × {}", model.map_or("unknown", |(_, name)| name)),
            volume(&self.sides.dir)?.to_string(),
            kernel.split('-').next().unwrap_or_default().to_owned(),
            format!("`{}`", profile.display()),
            version.unwrap_or("unknown").to_owned(),
        ];
        Ok(markdown::table(&["CPUs", "disk", "Linux", "revd's build", "etcd"], [cells]))
    }
}

fn warn_if_busy() -> Result<(), String> {
    // The first three counters are the ticks of all CPUs in user, nice and system mode.
    let ticks = || -> Result<u64, String> {
        let stat = read(Path::new("/proc/stat"))?;
        Ok(stat.split_whitespace().skip(1).take(3).flat_map(str::parse::<u64>).sum())
    };
    let before = ticks()?;
    interrupt::sleep(Duration::from_secs(1))?;
    let cpus = ticks()?.saturating_sub(before) as f64 / clock_ticks_per_second() as f64;
    if cpus > OTHER_CPUS_MAX {
        eprintln!("warning: other programs keep {cpus:.1} CPUs busy, which distorts the figures");
    }
    Ok(())
}

fn cargo(subcommand: &str) -> Command {
    let mut command = Command::new("cargo");
    command.arg(subcommand);
    // `cargo run` sets these, and build scripts that read them would run again.
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|it| name.to_string_lossy().starts_with(it))
        {
            command.env_remove(name);
        }
    }
    command
}

fn hash(value: impl Hash) -> String {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}

/// Passes a signal on to the command, which then stops its servers.
fn run(command: &mut Command) -> Result<(), String> {
    let name = command.get_program().display().to_string();
    let about = |error| format!("cannot run {name}: {error}");
    let mut child = command.stdin(Stdio::null()).spawn().map_err(about)?;
    while child.try_wait().map_err(about)?.is_none() {
        if interrupt::sleep(POLL_INTERVAL).is_err() {
            kill_process(Pid::from_child(&child), Signal::TERM).map_err(|e| about(e.into()))?;
            break;
        }
    }
    let status = child.wait().map_err(about)?;
    status.success().then_some(()).ok_or_else(|| format!("{name} has failed with {status}"))
}

fn stdout(command: &mut Command) -> Result<String, String> {
    let about = |error| format!("cannot create a temporary file: {error}");
    let file = tempfile::NamedTempFile::new().map_err(about)?;
    run(command.stdout(file.reopen().map_err(about)?))?;
    read(file.path())
}
