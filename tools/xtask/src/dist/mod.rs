//! `cargo xtask dist`: builds the files of a release. This module compiles the binaries and lists
//! their components; the scripts in `deploy/` assemble the packages from them.

mod compile;
mod components;
mod options;
mod pgo;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;
use std::{env, io};

use cargo_metadata::MetadataCommand;

use crate::Outcome;
use crate::release::{Result, output};
use components::Components;
pub(crate) use options::USAGE;
use options::{Architecture, Options};

/// All crates of the workspace have the release's version.
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The name of [`Build::work`] in `--out`.
const WORK: &str = ".unfinished";

/// One run of the command.
struct Build<'a> {
    root: &'a Path,
    options: Options,
    target: PathBuf,
    /// Has the unfinished files, so that a failure leaves nothing in `--out`.
    work: PathBuf,
    /// The time stamp of all files, in seconds since 1970.
    epoch: String,
}

pub(crate) fn run(root: &Path, arguments: &[&str]) -> Outcome {
    let options = Options::parse(arguments)?;
    check_prerequisites(root, &options)?;
    let epoch = source_date(root)?;
    let target = MetadataCommand::new().current_dir(root).no_deps().exec()?.target_directory;
    let out = std::path::absolute(&options.out)?;
    let work = out.join(WORK);
    // An interrupted run leaves it.
    if work.exists() {
        fs::remove_dir_all(&work).map_err(about(&work))?;
    }
    fs::create_dir_all(work.join("out"))
        .and_then(|()| set_mode(&work, 0o755))
        .map_err(about(&out))?;
    let build = Build { root, options, target: target.into(), work, epoch };
    let result = build.all().and_then(|()| build.publish(&out));
    fs::remove_dir_all(&build.work).map_err(about(&build.work))?;
    result.map(|()| true)
}

/// Finds what is missing before the compilation, which takes minutes.
fn check_prerequisites(root: &Path, options: &Options) -> Result<()> {
    let out = &options.out;
    if fs::read_dir(out).into_iter().flatten().flatten().any(|entry| entry.file_name() != WORK) {
        return Err(format!("{} is not empty: empty it, or change --out", out.display()).into());
    }
    options.pgo.iter().try_for_each(|profdata| pgo::check(root, profdata))?;
    let mut needs: Vec<(String, String)> = Vec::new();
    for (file, package) in options.formats.iter().map(|format| format.needs) {
        needs.push((file.into(), package.into()));
    }
    for &architecture in &options.architectures {
        compile::check_target(root, architecture)?;
        let package = format!("crossbuild-essential-{}", architecture.name);
        let is_host = architecture == Architecture::host()?;
        let package = if is_host { "build-essential".to_owned() } else { package };
        needs.push((architecture.tool("gcc"), package));
    }
    let path = env::var_os("PATH").unwrap_or_default();
    needs.retain(|(file, _)| !env::split_paths(&path).any(|dir| dir.join(file).exists()));
    if needs.is_empty() {
        return Ok(());
    }
    let (files, packages): (Vec<String>, Vec<String>) = needs.into_iter().unzip();
    Err(format!(
        "cannot find {}: run `apt-get install {}`, or build less with --arch and --only",
        files.join(", "),
        packages.join(" ")
    )
    .into())
}

/// `SOURCE_DATE_EPOCH`, or else the time of the commit.
fn source_date(root: &Path) -> Result<String> {
    let commit =
        || output(Command::new("git").args(["log", "-1", "--format=%ct"]).current_dir(root));
    let epoch = env::var("SOURCE_DATE_EPOCH").ok().or_else(|| commit().ok());
    epoch.filter(|epoch| epoch.parse::<u32>().is_ok()).ok_or_else(|| {
        "cannot date the files: build in a Git checkout, or set SOURCE_DATE_EPOCH to a number of \
         seconds since 1970"
            .into()
    })
}

impl Build<'_> {
    fn all(&self) -> Result<()> {
        let Options { architectures, formats, binaries, pgo, .. } = &self.options;
        let host = Architecture::host()?;
        let foreign = architectures.iter().filter(|architecture| **architecture != host).count();
        let mut progress = Progress::new(1 + foreign + architectures.len() * (1 + formats.len()));
        // Every architecture needs these binaries, because they write the man pages.
        let native =
            progress.step(&format!("{}: binaries", host.name), || match (binaries, pgo) {
                (Some(directory), _) => Ok(fs::canonicalize(directory).map_err(about(directory))?),
                (None, Some(profdata)) => pgo::build(self, profdata),
                (None, None) => compile::run(self.root, &self.target, host),
            })?;
        for &architecture in architectures {
            let title = |what: &str| format!("{}: {what}", architecture.name);
            let compile = || compile::run(self.root, &self.target, architecture);
            let binaries = match architecture == host {
                true => native.clone(),
                false => progress.step(&title("binaries"), compile)?,
            };
            progress.step(&title("debug symbols, man pages, SBOM and notices"), || {
                self.stage(architecture, &binaries, &native)
            })?;
            for format in formats {
                progress.step(&title(format.name), || {
                    self.script(&format!("{}/build", format.name), &[], architecture)
                })?;
            }
        }
        Ok(())
    }

    /// Prepares the files that all formats share.
    fn stage(&self, architecture: Architecture, binaries: &Path, native: &Path) -> Result<()> {
        self.script("stage", &[binaries, native], architecture)?;
        let components = Components::find(self.root, architecture)?;
        let documents = self.staging(architecture).join("share/doc/revd");
        let sbom = format!("{:#}\n", components.sbom());
        let name = format!("out/revd-{VERSION}-linux-{}", architecture.name);
        let notices = components.notices(self.root)?;
        for (path, text) in [
            (documents.join("sbom.cdx.json"), &sbom),
            (documents.join("THIRD-PARTY-NOTICES.txt"), &notices),
            (self.work.join(format!("{name}.cdx.json")), &sbom),
            (self.work.join(format!("{name}-notices.txt")), &notices),
        ] {
            fs::write(&path, text).and_then(|()| set_mode(&path, 0o644)).map_err(about(&path))?;
        }
        Ok(())
    }

    fn staging(&self, architecture: Architecture) -> PathBuf {
        self.work.join(architecture.name).join("shared")
    }

    /// Runs a script of `deploy/` in an empty directory. `assembly.bash` lists the variables.
    fn script(&self, name: &str, arguments: &[&Path], architecture: Architecture) -> Result<()> {
        let directory = self.work.join(architecture.name).join(name);
        fs::create_dir_all(&directory).map_err(about(&directory))?;
        let mut script = Command::new(self.root.join("deploy").join(name));
        // Variables such as GZIP or ETCDCTL_API would change the result.
        script.env_clear().envs(env::var_os("PATH").map(|path| ("PATH", path)));
        script
            .args(arguments)
            .current_dir(directory)
            .envs([("SOURCE", self.root), ("OUT", &self.work.join("out"))])
            .env("STAGE", self.staging(architecture))
            .envs([("ARCH", architecture.name), ("MACHINE", architecture.machine)])
            .envs([("VERSION", VERSION), ("SOURCE_DATE_EPOCH", &self.epoch)])
            .env("COMPRESSION", if self.options.binaries.is_some() { "1" } else { "9" });
        let output =
            script.output().map_err(|error| format!("cannot run deploy/{name}: {error}"))?;
        if !output.status.success() {
            let reason = String::from_utf8_lossy(&output.stderr);
            return Err(format!("deploy/{name} failed: {}", reason.trim()).into());
        }
        Ok(())
    }

    /// Adds the checksums, moves the files to `out`, and lists them.
    fn publish(&self, out: &Path) -> Result<()> {
        let finished = self.work.join("out");
        let names = fs::read_dir(&finished)?.map(|entry| entry.map(|entry| entry.file_name()));
        let mut names = names.collect::<io::Result<Vec<_>>>()?;
        names.sort();
        let sums = output(Command::new("sha256sum").args(&names).current_dir(&finished))?;
        fs::write(finished.join("SHA256SUMS"), sums + "\n").map_err(about(out))?;
        for name in names.into_iter().chain(["SHA256SUMS".into()]) {
            let path = out.join(&name);
            fs::rename(finished.join(name), &path).map_err(about(&path))?;
            println!("{:6.1} MB  {}", fs::metadata(&path)?.len() as f64 / 1e6, path.display());
        }
        Ok(())
    }
}

/// Prints each step with its number and duration.
struct Progress {
    done: usize,
    total: usize,
}

impl Progress {
    const fn new(total: usize) -> Self {
        Self { done: 0, total }
    }

    fn step<T>(&mut self, title: &str, run: impl FnOnce() -> Result<T>) -> Result<T> {
        self.done += 1;
        assert!(self.done <= self.total);
        eprintln!("[{:2}/{}] {title}", self.done, self.total);
        let started = Instant::now();
        let result = run()?;
        eprintln!("        done in {:.1} s", started.elapsed().as_secs_f64());
        Ok(result)
    }
}

/// Keeps the umask, and an inherited set-group-ID bit, out of the archives.
fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    fs::set_permissions(path, fs::Permissions::from_mode(mode))
}

/// Adds the path to an I/O error.
fn about(path: &Path) -> impl Fn(io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}
