//! Writes an archive with one base and the changes after it, and measures its restore.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use revd_loadtest::interrupt;
use revd_loadtest::servers::metrics;
use revd_loadtest::servers::process::Server;
use revd_measure::comparison::Figure;
use tempfile::TempDir;

use super::Arguments;
use super::keys::Keys;
use crate::commands::timed;

const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// An archive in a directory, and the state that it must restore.
pub(crate) struct Archive {
    dir: TempDir,
    keys: Keys,
    hash: u64,
    pub(crate) bytes: u64,
}

impl Archive {
    pub(crate) fn write(arguments: &Arguments) -> Result<Self, String> {
        let Arguments { keys: count, changes, value_bytes, .. } = *arguments;
        let keys = Keys { prefix: "/app/", count, value_bytes };
        let dir = directory(arguments)?;
        let mut server = Server::start(&arguments.revd, &arguments.dir)?;
        let revision = keys.write(&server.address, count)?;
        // The archive is enabled only now, so that its first base has all keys.
        server.kill();
        server.member.flags.push(format!("--archive-url={}", url(&dir)));
        server.launch()?;
        wait_until_restorable(&server.address, revision)?;
        let failed = |e| format!("cannot prepare the archive in {}: {e}", dir.path().display());
        let first_files = files(dir.path()).map_err(failed)?;
        wait_until_restorable(&server.address, keys.write(&server.address, changes)?)?;
        let hash = keys.hash(&server.address)?;
        server.kill();
        let bytes = remove_later_bases(dir.path(), &first_files).map_err(failed)?;
        Ok(Self { dir, keys, hash, bytes })
    }

    /// One round into a new directory. Returns the seconds and the peak MiB of `revd restore`.
    pub(crate) fn restore(&self, arguments: &Arguments) -> Result<[Figure; 2], String> {
        let mut server = Server::new(&arguments.revd, &arguments.dir)?;
        let (url, identity) = (url(&self.dir), server.member.identity_flags());
        let data_dir = format!("--data-dir={}", server.member.data_dir.display());
        let mut words = vec!["restore", &url, "--at=latest", &data_dir];
        words.extend(identity.iter().map(String::as_str));
        let figures = timed::run(&arguments.revd, &words)?;
        server.launch()?;
        self.keys.verify(&server.address, self.hash)?;
        Ok(figures)
    }
}

fn directory(Arguments { dir, .. }: &Arguments) -> Result<TempDir, String> {
    let created = dir.canonicalize().and_then(tempfile::tempdir_in);
    created.map_err(|e| format!("cannot create a directory in {}: {e}", dir.display()))
}

fn url(dir: &TempDir) -> String {
    format!("file://{}", dir.path().display())
}

fn wait_until_restorable(address: &str, revision: i64) -> Result<(), String> {
    let (start, metric) = (Instant::now(), "revd_archive_restorable_last_revision");
    while metrics::value(address, metric)?.is_none_or(|last| last < revision as f64) {
        if start.elapsed() > ARCHIVE_TIMEOUT {
            return Err(format!("revision {revision} was not archived in {ARCHIVE_TIMEOUT:?}"));
        }
        interrupt::sleep(POLL_INTERVAL)?;
    }
    Ok(())
}

/// After enough changes a member writes another base, with which a restore would skip them.
/// Returns the size of the remaining files.
fn remove_later_bases(dir: &Path, first_files: &[PathBuf]) -> io::Result<u64> {
    let mut bytes = 0;
    for file in files(dir)? {
        if file.parent().is_some_and(|it| it.ends_with("bases")) && !first_files.contains(&file) {
            fs::remove_file(file)?;
        } else {
            bytes += file.metadata()?.len();
        }
    }
    Ok(bytes)
}

fn files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        found.extend(if path.is_dir() { files(&path)? } else { vec![path] });
    }
    Ok(found)
}
