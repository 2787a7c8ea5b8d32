//! `snapshot restore`: restores a snapshot with etcdutl's flags and defaults.

use std::ffi::{OsStr, OsString};
use std::fs::{File, TryLockError};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use revd_etcd::RestoreHandle;
use revd_files::unquote;

use super::convert::write_snapshot;
use super::input::{Access, Input, Kind, Work, is_in_place, with_spinner};
use super::only_path;
use super::status::note_missing_hash;
use crate::context::{RestoreOptions, ServerCommands, interruption};
use crate::failure::{Failure, Outcome, code};
use crate::output::terminal::{Unit, note, progress};

/// The names in a data directory that remain after an interrupted restore, or after `member` was
/// deleted, and the one that a new file system has.
const HARMLESS_NAMES: [&str; 4] = ["lock", "vote", "member", "lost+found"];

/// An unfinished restore's link to `--wal-dir`.
const WAL_LINK: &str = "member/revd.import/wal";

const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// Create the revd data directory of a member of a new cluster from a snapshot
#[derive(clap::Args)]
#[command(
    after_help = "Examples:\n  revctl snapshot restore backup.db --data-dir /var/lib/etcd\n  \
    revctl snapshot restore backup.db --name m1 --data-dir m1.etcd \\\n    \
    --initial-cluster m1=http://10.0.0.1:2380,m2=http://10.0.0.2:2380 \\\n    \
    --initial-advertise-peer-urls http://10.0.0.1:2380"
)]
pub(crate) struct Restore {
    /// The snapshot, - for standard input, or a stopped data directory
    #[arg(value_name = "PATH")]
    paths: Vec<PathBuf>,
    /// The data directory to create [default: NAME.etcd]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<OsString>,
    /// A separate directory to create for the WAL
    #[arg(long, value_name = "DIR")]
    wal_dir: Option<OsString>,
    /// The name of the member
    #[arg(long, default_value = "default")]
    name: String,
    /// The names and peer URLs of all members
    #[arg(long, value_name = "NAME=URL,...", default_value = "default=http://localhost:2380")]
    initial_cluster: String,
    /// The token from which the cluster's and members' IDs are derived
    #[arg(long, value_name = "TOKEN", default_value = "etcd-cluster")]
    initial_cluster_token: String,
    /// The peer URLs of this member
    #[arg(long, value_name = "URLS", default_value = "http://localhost:2380")]
    initial_advertise_peer_urls: String,
    /// Accept a file without a valid hash, such as a copy of etcd's database file
    #[arg(long)]
    skip_hash_check: bool,
    /// Raise the revision by exactly N, at most 2^55. Requires --mark-compacted, except for 0,
    /// with which revisions repeat as in etcd [default: above all that clients can have seen]
    #[arg(long, value_name = "N")]
    bump_revision: Option<u64>,
    /// Mark all earlier revisions as compacted. Requires --bump-revision
    #[arg(long)]
    mark_compacted: bool,
    /// Has no effect
    #[arg(long = "initial-memory-map-size", value_name = "BYTES")]
    _initial_memory_map_size: Option<u64>,
}

impl Restore {
    pub(super) async fn run(self, server: ServerCommands, timeout: Duration) -> Outcome {
        let path = only_path("snapshot restore", &self.paths)?;
        if (self.bump_revision > Some(0)) != self.mark_compacted {
            let message = "--bump-revision and --mark-compacted must be used together";
            return Err(Failure::bad_arguments(message));
        }
        let data_dir = given_directory(self.data_dir.as_deref());
        let data_dir = data_dir.map_or_else(|| default_directory(unquote(&self.name)), Ok)?;
        let wal_dir = given_directory(self.wal_dir.as_deref());
        check_unused(&data_dir, wal_dir.as_deref())?;
        // The server copies a stream to the data directory's volume, which has room for it.
        let input = match is_in_place(path) {
            true => Some(Input::open(path, Access { timeout, ..Access::default() }).await?),
            false => None,
        };
        let directory = input.as_ref().filter(|input| input.is_directory());
        let scratch = directory.map(Input::scratch).transpose()?;
        let snapshot = match directory.zip(scratch.as_ref()) {
            Some((input, scratch)) => {
                with_spinner("Reading", input.read(scratch, snapshot_of)).await?
            }
            None => path.to_owned(),
        };
        let options = RestoreOptions {
            file: snapshot,
            data_dir: data_dir.clone(),
            wal_dir: wal_dir.clone(),
            name: unquote(&self.name).to_owned(),
            initial_cluster: unquote(&self.initial_cluster).to_owned(),
            initial_cluster_token: unquote(&self.initial_cluster_token).to_owned(),
            initial_advertise_peer_urls: self.initial_advertise_peer_urls.clone(),
            skip_hash_check: self.skip_hash_check,
            bump_revision: self.bump_revision,
        };
        let new_data = missing_directories(&data_dir);
        let new_wal = wal_dir.as_deref().map(missing_directories).unwrap_or_default();
        if let Err(failure) = run_with_progress(server, options).await {
            remove_created(&data_dir, &new_data, &new_wal);
            return Err(failure);
        }
        let is_database = path.metadata().is_ok_and(|file| file.len().is_multiple_of(512));
        if input.is_some_and(|it| matches!(it.kind, Kind::EtcdFile)) && is_database {
            note_missing_hash(path);
        }
        let data_dir = revd_net::fields::shell::shell_path(&data_dir);
        note(format_args!("Restored. Start revd with --data-dir {data_dir}; etcd cannot use it."));
        Ok(())
    }
}

/// etcdutl's default. A server without `--data-dir` prefers its own, and would serve the old data.
fn default_directory(name: &str) -> Result<PathBuf, Failure> {
    if Path::new(&format!("{name}.revd")).exists() {
        return Err(Failure::error(format!(
            "{name}.revd exists, so a server without --data-dir would not use the restored data; \
             move that directory away, or set --data-dir to a new directory"
        )));
    }
    Ok(format!("{name}.etcd").into())
}

/// Reads a flag as the server does, so that the same text names the same directory there.
fn given_directory(flag: Option<&OsStr>) -> Option<PathBuf> {
    let dir = flag.map(|dir| dir.to_str().map_or(dir, |text| OsStr::new(unquote(text))));
    dir.filter(|dir| !dir.is_empty()).map(PathBuf::from)
}

/// Runs the restore, and shows its progress. After a signal, it waits until the restore has stopped
/// writing, so that the caller can clean up. A second signal ends that wait.
async fn run_with_progress(server: ServerCommands, options: RestoreOptions) -> Outcome {
    let bar = progress("Restoring", Unit::Bytes, None);
    let (handle, mut interrupted) = (Arc::new(RestoreHandle::default()), Box::pin(interruption()?));
    let shared = Arc::clone(&handle);
    let mut restore = tokio::task::spawn_blocking(move || (server.restore)(options, &shared));
    loop {
        tokio::select! {
            done = &mut restore => {
                return done.map_err(Failure::error)?.map_err(|why| match handle.is_cancelled() {
                    true => Failure::new(code::INTERRUPTED, "interrupted; nothing was restored"),
                    false => Failure::error(why),
                });
            }
            () = &mut interrupted => {
                if handle.is_cancelled() {
                    let message = "interrupted twice; delete the data directory's contents";
                    return Err(Failure::new(code::INTERRUPTED, message));
                }
                handle.cancel();
                bar.set_prefix("Cancelling");
                interrupted = Box::pin(interruption()?);
            }
            () = tokio::time::sleep(PROGRESS_INTERVAL) => bar.set_position(handle.bytes()),
        }
    }
}

/// Runs before the restore, which creates lock files even in a directory that it rejects. If
/// root owns them, the server cannot start.
fn check_unused(data_dir: &Path, wal_dir: Option<&Path>) -> Outcome {
    let is_foreign = |name: OsString| {
        !HARMLESS_NAMES.iter().any(|it| name == *it) && !name.as_encoded_bytes().starts_with(b".")
    };
    let mut entries = data_dir.read_dir().into_iter().flatten().flatten();
    let message = match wal_dir {
        _ if entries.any(|entry| is_foreign(entry.file_name())) => {
            format!("{} is not empty; set --data-dir to a new directory", data_dir.display())
        }
        _ if has_member(data_dir) => format!(
            "{} has a member already; set --data-dir to a new directory",
            data_dir.display()
        ),
        Some(wal_dir) if wal_dir.exists() => {
            format!("{} exists; set --wal-dir to a new directory", wal_dir.display())
        }
        _ => return Ok(()),
    };
    Err(Failure::error(message))
}

fn has_member(data_dir: &Path) -> bool {
    let member = data_dir.join("member");
    member.join("revd/vote").exists()
        || member.join("snap").is_dir()
        || member.join("wal").read_dir().is_ok_and(|mut entries| entries.next().is_some())
}

/// The directories that creating `dir` creates, innermost first.
fn missing_directories(dir: &Path) -> Vec<PathBuf> {
    let is_missing = |path: &&Path| {
        path.symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound)
    };
    let dir: PathBuf = Path::new(".").join(dir).components().collect();
    let missing: Vec<_> = dir.ancestors().take_while(is_missing).map(Path::to_owned).collect();
    // `new/../old` is missing too, but names an existing directory once `new` has been created.
    if missing.iter().any(|path| path.ends_with("..")) { Vec::new() } else { missing }
}

/// Removes the [`missing_directories`] that a failed restore has created. In a data directory that
/// stays, the unfinished restore remains and blocks a start. Errors are ignored, because the
/// restore's own error matters more.
fn remove_created(data_dir: &Path, data: &[PathBuf], wal: &[PathBuf]) {
    // A server or a restore may be using the directory.
    let lock = File::open(data_dir.join("lock"));
    let is_held = |lock: &File| matches!(lock.try_lock(), Err(TryLockError::WouldBlock));
    if lock.as_ref().is_ok_and(is_held) || has_member(data_dir) {
        return;
    }
    if !wal.is_empty() {
        // The retry would take a dangling link for a disk that is not mounted.
        let _ = std::fs::remove_file(data_dir.join(WAL_LINK));
    }
    for dir in wal.first().into_iter().chain(data.first()) {
        let _ = std::fs::remove_dir_all(dir);
    }
    for dir in wal.iter().chain(data) {
        let _ = std::fs::remove_dir(dir);
    }
}

/// Writes a snapshot of a data directory, in the format that includes the v2 keys.
fn snapshot_of(input: &Input, scratch: &Path) -> Work<PathBuf> {
    let path = scratch.join("snapshot");
    write_snapshot(&mut input.member(scratch)?, true, &mut File::create(&path)?)?;
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_locked_directory_is_not_removed() {
        let parent = tempfile::tempdir().unwrap();
        let data_dir = parent.path().join("data");
        let created = missing_directories(&data_dir);
        std::fs::create_dir(&data_dir).unwrap();
        let lock = File::create(data_dir.join("lock")).unwrap();
        lock.lock().unwrap();
        remove_created(&data_dir, &created, &[]);
        assert!(data_dir.exists());
        lock.unlock().unwrap();
        remove_created(&data_dir, &created, &[]);
        assert!(!data_dir.exists());
    }

    #[test]
    fn the_root_of_a_new_file_system_is_unused() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("lost+found")).unwrap();
        check_unused(dir.path(), None).unwrap();
    }

    #[test]
    fn spaces_or_quotes_around_a_used_directory_do_not_hide_it() {
        let dir = tempfile::tempdir().unwrap();
        File::create(dir.path().join("file")).unwrap();
        for flag in [format!("{} ", dir.path().display()), format!("'{}'", dir.path().display())] {
            let data_dir = given_directory(Some(OsStr::new(&flag))).unwrap();
            assert!(check_unused(&data_dir, None).is_err(), "{flag}");
        }
    }
}
