//! Recognizes a snapshot or a data directory, and keeps servers off it while it is read.

use std::error::Error;
use std::fs::{File, TryLockError};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use revd_disk::{Disk, Real};
use revd_etcd::Directory;
use revd_net::task::spawn_blocking;
use tempfile::{NamedTempFile, TempDir, TempPath};

use crate::context::interruption;
use crate::failure::{Failure, Outcome, code};
use crate::output::terminal::{Unit, progress};

/// The first bytes of a snapshot in revd's own format.
pub(super) const OWN_FORM_MAGIC: &[u8] = b"revdsnap";

/// The first bytes of the file that takes the place of a `vote` file that has moved to `member`.
const VOTE_PLACEHOLDER: &[u8] = b"This is not a vote file.";

/// The first bytes of revd's database, vote file and WAL segments.
const MEMBER_FILE_MAGICS: [&[u8]; 4] = [b"revdtree", b"revdvote", b"revd-wal", VOTE_PLACEHOLDER];

/// etcd's database, in its data directory.
pub(super) const ETCD_DATABASE: &str = "member/snap/db";

const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(50);

pub(super) type Work<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

#[derive(Clone)]
pub(super) enum Kind {
    /// A snapshot in etcd's format, or etcd's database file.
    EtcdFile,
    /// A snapshot in revd's own format.
    OwnFile,
    EtcdDirectory(Directory),
    /// `state` is the directory with the member's files.
    RevdDirectory {
        state: PathBuf,
        wal: PathBuf,
    },
}

/// How a command opens its input.
#[derive(Clone, Copy, Default)]
pub(super) struct Access<'a> {
    /// The WAL directory of a member that ran with `--wal-dir`.
    pub(super) wal_dir: Option<&'a Path>,
    /// How long to wait for a server to stop.
    pub(super) timeout: Duration,
    /// Whether the command changes the input, so that it excludes readers too.
    pub(super) is_exclusive: bool,
}

/// A snapshot or a data directory that no server uses. Clones share the locks.
#[derive(Clone)]
pub(super) struct Input {
    pub(super) path: PathBuf,
    pub(super) kind: Kind,
    _locks: Arc<[File]>,
    /// The content of a pipe or a compressed file.
    copy: Option<Arc<TempPath>>,
}

impl Input {
    pub(super) async fn open(path: &Path, access: Access<'_>) -> Outcome<Self> {
        let failed = |error: &dyn std::fmt::Display| {
            Failure::error(format!("cannot read {}: {error}", path.display()))
        };
        if !is_in_place(path) {
            let copy = copy_stream(path).await?.map_err(|error| failed(&error))?;
            let kind = file_kind(&copy).map_err(|error| failed(&error))?;
            let copy = Some(Arc::new(copy));
            return Ok(Self { path: path.to_owned(), kind, _locks: Arc::new([]), copy });
        }
        let metadata = path.metadata().map_err(|error| match error.kind() {
            io::ErrorKind::NotADirectory if path.ends_with("snap/db") => {
                failed(&"revd has no such file; name the data directory instead")
            }
            _ => failed(&error),
        })?;
        let lock_files = match metadata.is_dir() {
            true => ["lock", "member/lock", ETCD_DATABASE].map(|name| path.join(name)).to_vec(),
            false => vec![path.to_owned()],
        };
        let mut locks = Vec::new();
        for file in lock_files.iter().filter(|file| file.is_file()) {
            locks.push(lock(file, access).await.map_err(|error| failed(&error))?);
        }
        let kind = match metadata.is_dir() {
            true => directory_kind(path, access.wal_dir),
            false => file_kind(path),
        };
        let kind = kind.map_err(|error| failed(&error))?;
        Ok(Self { path: path.to_owned(), kind, _locks: locks.into(), copy: None })
    }

    /// Where a snapshot can be read at any offset.
    pub(super) fn file(&self) -> &Path {
        self.copy.as_deref().map_or(&self.path, |copy| copy)
    }

    /// Removes the name of the copy, so that nothing remains if the process is killed. Files that
    /// are open stay readable.
    pub(super) fn unlink_copy(&self) {
        if let Some(copy) = &self.copy {
            drop(std::fs::remove_file(&**copy));
        }
    }

    pub(super) fn is_directory(&self) -> bool {
        matches!(self.kind, Kind::EtcdDirectory(_) | Kind::RevdDirectory { .. })
    }

    /// A private directory for converting the input, which is removed on drop. A file in etcd's
    /// format needs none, so that it can be read where no directory is writable.
    pub(super) fn scratch(&self) -> Outcome<Scratch> {
        if matches!(self.kind, Kind::EtcdFile) {
            return Ok(Scratch(None));
        }
        let mut builder = tempfile::Builder::new();
        let mode = std::os::unix::fs::PermissionsExt::from_mode(0o700);
        let created = builder.prefix("revctl-").permissions(mode).tempdir().map_err(|error| {
            Failure::error(format!("cannot create a temporary directory: {error}; set TMPDIR"))
        });
        Ok(Scratch(Some(created?)))
    }

    /// Runs `work` with the input and its scratch directory; see [`in_background`].
    pub(super) async fn read<T: Send + 'static>(
        &self,
        scratch: &Scratch,
        work: impl FnOnce(&Self, &Path) -> Work<T> + Send + 'static,
    ) -> Outcome<T> {
        let (input, has_scratch) = (self.clone(), scratch.0.is_some());
        let scratch = scratch.0.as_ref().map(|dir| dir.path().to_owned()).unwrap_or_default();
        let result = in_background(move || work(&input, &scratch)).await;
        // After a signal, the thread keeps its clone of the input.
        let result = result.inspect_err(|_| self.unlink_copy())?;
        result.map_err(|error| {
            let mut cause = Failure::from_error(&*error).to_string();
            let is_write = matches!(error.downcast_ref(), Some(revd_etcd::Error::Write(_)));
            if has_scratch && (is_write || is_disk_full(&*error)) {
                cause = format!(
                    "{cause}; it is converted in {}, so free space there or set TMPDIR",
                    std::env::temp_dir().display()
                );
            }
            Failure::error(format!("cannot read {}: {cause}", self.path.display()))
        })
    }
}

/// Whether `path` is read where it is, or is missing. Anything else is read as a stream.
pub(super) fn is_in_place(path: &Path) -> bool {
    !revd_files::is_standard_input(path) && path.is_dir()
        || revd_files::is_plain_file(path).unwrap_or(true)
}

async fn copy_stream(path: &Path) -> Outcome<Work<TempPath>> {
    let (mut file, copy) = NamedTempFile::with_prefix("revctl-")
        .map_err(|error| {
            Failure::error(format!("cannot create a temporary file: {error}; set TMPDIR"))
        })?
        .into_parts();
    let path = path.to_owned();
    let work = move || io::copy(&mut revd_files::Reader::open(&path)?, &mut file);
    Ok(match with_spinner("Reading", in_background(work)).await? {
        Ok(0) => Err("it is empty".into()),
        Ok(_) => Ok(copy),
        Err(error) if is_disk_full(&error) => {
            Err(format!("cannot copy it to {}: {error}; set TMPDIR", copy.display()).into())
        }
        Err(error) => Err(error.into()),
    })
}

pub(super) struct Scratch(Option<TempDir>);

fn is_disk_full(error: &(dyn Error + 'static)) -> bool {
    use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
    std::iter::successors(Some(error), |&error| error.source()).any(|cause| {
        let kind = cause.downcast_ref().map(io::Error::kind);
        matches!(kind, Some(StorageFull | QuotaExceeded | FileTooLarge))
            || matches!(cause.downcast_ref(), Some(revd_mvcc::store::Fatal::Full { .. }))
    })
}

/// Replaces the text of an error, and keeps whether it reports a full disk.
pub(super) fn reworded(error: &(dyn Error + 'static), text: String) -> io::Error {
    let kind = if is_disk_full(error) { io::ErrorKind::StorageFull } else { io::ErrorKind::Other };
    io::Error::new(kind, text)
}

/// Runs blocking work on a thread. A signal ends the wait, so that the caller's temporary files are
/// removed before the process exits.
pub(super) async fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Outcome<T> {
    let interrupted = interruption()?;
    tokio::select! {
        done = spawn_blocking(work) => done.map_err(Failure::error),
        () = interrupted => Err(Failure::new(code::INTERRUPTED, "interrupted")),
    }
}

/// Shows a spinner until `step` completes.
pub(super) async fn with_spinner<T>(label: &'static str, step: impl Future<Output = T>) -> T {
    let spinner = progress(label, Unit::Items, None);
    if let Ok(style) = indicatif::ProgressStyle::with_template("{spinner} {prefix} {elapsed}") {
        spinner.set_style(style);
    }
    step.await
}

/// Takes the lock that a running server holds on this file, without creating or changing the file.
async fn lock(path: &Path, access: Access<'_>) -> Work<File> {
    let (file, started) = (File::open(path)?, Instant::now());
    loop {
        match if access.is_exclusive { file.try_lock() } else { file.try_lock_shared() } {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) if started.elapsed() < access.timeout => {
                tokio::time::sleep(LOCK_RETRY_INTERVAL).await;
            }
            Err(TryLockError::WouldBlock) => {
                let remedy = "stop the member, or run `revctl snapshot save FILE` against it";
                return Err(format!("it is in use; {remedy}").into());
            }
            // A file system without locks cannot tell. Servers run on it nevertheless.
            Err(TryLockError::Error(_)) => return Ok(file),
        }
    }
}

fn starts_with(path: &Path, expected: &[u8]) -> io::Result<bool> {
    let mut found = Vec::new();
    File::open(path)?.take(expected.len() as u64).read_to_end(&mut found)?;
    Ok(found == expected)
}

/// Whether this is one of a member's files, which are useless on their own. etcd's database does
/// not count, because it has the format of a snapshot.
pub(super) fn is_member_file(path: &Path) -> bool {
    let stem = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".wal"));
    let is_number = |text: &str| text.len() == 16 && u64::from_str_radix(text, 16).is_ok();
    let is_etcd_wal = stem.is_some_and(|stem| stem.split('-').all(is_number));
    let has_magic = |magic: &&[u8]| starts_with(path, magic).unwrap_or(false);
    path.is_file() && (is_etcd_wal || MEMBER_FILE_MAGICS.iter().any(has_magic))
}

fn file_kind(path: &Path) -> Work<Kind> {
    if is_member_file(path) {
        return Err("it is only one of a member's files; name the data directory instead".into());
    }
    Ok(if starts_with(path, OWN_FORM_MAGIC)? { Kind::OwnFile } else { Kind::EtcdFile })
}

fn directory_kind(root: &Path, wal_dir: Option<&Path>) -> Work<Kind> {
    let disk: Arc<dyn Disk> = Arc::new(Real::new());
    let (state, etcd) = (root.join("member/revd"), Directory::new(root, wal_dir));
    // `salvage` needs no vote file.
    let has_run =
        ["tree", revd_replica::identity::FILE_NAME].iter().all(|it| state.join(it).exists());
    let has_state = state.join("vote").try_exists()? || has_run;
    // Versions 0.1.0 and 0.1.1 keep the member's files at the top.
    let is_flat =
        root.join("vote").try_exists()? && !starts_with(&root.join("vote"), VOTE_PLACEHOLDER)?;
    // They also leave etcd's files in place after importing them.
    let has_etcd = root.join("member/snap").is_dir()
        && (!(is_flat && root.join(revd_etcd::MARK).exists())
            || revd_etcd::has_changed_since_import(&disk, &etcd, root)?);
    let is_reverting = root.join("member/revd.revert").exists();
    // The link in a copy leads to the original's WAL.
    let named = wal_dir.map(|dir| dir.join("wal")).filter(|wal| wal.is_dir());
    let revd =
        |state: PathBuf| Kind::RevdDirectory { wal: named.unwrap_or(state.join("wal")), state };
    match (has_state, is_flat, has_etcd) {
        _ if is_reverting => Err("`revd revert-to-etcd` was interrupted; run it again".into()),
        (true, false, false) => Ok(revd(state)),
        (false, true, false) => Ok(revd(root.to_owned())),
        (false, false, true) => Ok(Kind::EtcdDirectory(etcd)),
        (false, false, false) => {
            Err("it has no complete member; name the --data-dir of a member, \
                                      and if its last start was interrupted, start it once more"
                .into())
        }
        _ => Err("it has the files of two members; start revd on it to see how to keep one".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_recognized_through_wrappers_and_not_by_its_text() {
        let full = io::Error::from(rustix::io::Errno::NOSPC);
        assert!(!is_disk_full(&io::Error::other(full.to_string())));
        let full = revd_disk::Error::from_io(revd_disk::Operation::Write, Path::new("f"), full);
        assert!(is_disk_full(&reworded(&revd_replica::OpenError::from(full), String::new())));
    }
}
