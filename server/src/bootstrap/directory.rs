//! The data directory: whether it is new, in use, or not a revd directory at all.
//!
//! ```text
//! <data dir>/lock    held by the process that uses the directory
//! <data dir>/vote    the vote file; without it, the directory has no member yet
//! <data dir>/tree    the stored data
//! <data dir>/wal/    the log
//! ```
//!
//! A member that is being refilled also has a marker and a folder for damaged files there
//! (`revd_replica::refill`).
//!
//! The log may have a disk of its own (`--wal-dir`). Then `wal` is a link to the folder `wal` in
//! that place. So the data directory remembers where the log is, whatever a later start asks for.
//!
//! The data of an etcd member lies in a folder `member`. A member that takes it over has its own
//! files beside that folder, which stays as it is (`revd_etcd`).

use std::path::{Path, PathBuf};
use std::sync::Arc;

use revd_disk::{Access, Disk, Lock, Open};

/// The file whose lock keeps other processes out.
const LOCK: &str = "lock";

/// The file that every member has, see `revd_replica::recover`.
const VOTE: &str = "vote";

/// A file that is made and removed at the start, to find out whether the directory can be written.
const PROBE: &str = ".touch";

/// The folder of the log, also in a place of its own.
const LOG: &str = "wal";

/// Names that belong to a member. An interrupted first start may leave any of them.
const OURS: &[&str] = &[
    LOCK,
    VOTE,
    "vote.new",
    "tree",
    "tree.new",
    "tree.import",
    "tree.fresh",
    "tree.fresh.new",
    LOG,
    "refill",
    "refill.new",
    "damaged",
    revd_etcd::MARK,
    crate::migration::SNAPSHOT,
];

/// The folder of an etcd member's data.
const ETCD: &str = "member";

/// Names that any directory may have: `lost+found` is made by file systems, `fixtures` has the
/// certificates that a server makes for itself.
const NEUTRAL: &[&str] = &["lost+found", PROBE, "fixtures"];

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DirectoryError {
    /// The directory cannot be made, listed or written.
    #[error("cannot write to data directory {}: {source}", path.display())]
    Unwritable {
        /// The directory.
        path: PathBuf,
        /// The error of the disk.
        #[source]
        source: revd_disk::Error,
    },
    /// The directory has a member of revd, and the data of an etcd member from elsewhere.
    #[error(
        "data directory {} has a revd member and a folder `member` of etcd that it did not come \
         from; move one of them away, or name another directory with --data-dir",
        .0.display()
    )]
    Etcd(PathBuf),
    /// The directory belongs to another program.
    #[error(
        "data directory {} holds something else ({name}); name an empty one with --data-dir",
        path.display()
    )]
    Foreign {
        /// The directory.
        path: PathBuf,
        /// One of the foreign names.
        name: String,
    },
    /// Another process uses the directory.
    #[error("data directory {} is in use by another revd process", .0.display())]
    InUse(PathBuf),
    /// The place for the log has other files, or another member's log.
    #[error(
        "--wal-dir {} is not empty ({name}); the log needs a directory of its own",
        path.display()
    )]
    LogNotEmpty {
        /// The place for the log.
        path: PathBuf,
        /// One of the names there.
        name: String,
    },
    /// The member has its log in another place than it is told.
    #[error(
        "the log of this member is in {}, not in --wal-dir {}; leave out --wal-dir, or move the \
         log while the member is stopped, and put a link to it at {}",
        found.display(), asked.display(), link.display()
    )]
    LogElsewhere {
        /// Where the log is.
        found: PathBuf,
        /// Where it should be.
        asked: PathBuf,
        /// What leads to the log.
        link: PathBuf,
    },
    /// The member's log has a place of its own, and that does not exist now.
    #[error(
        "the log of this member is missing: {} leads nowhere; is its disk mounted?",
        .0.display()
    )]
    NoLog(PathBuf),
}

/// A data directory that is locked until this value is dropped.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    is_new: bool,
    /// Whether there are files of an etcd member.
    has_etcd: bool,
    /// Foreign names in a directory that holds a member. They do no harm.
    strays: Vec<String>,
    lock: Lock,
}

impl DataDir {
    /// Makes the directory if it does not exist, checks the names in it, and locks it.
    ///
    /// # Errors
    /// [`DirectoryError`]. Nothing in the directory has changed then, apart from the lock file.
    pub fn open(disk: &Arc<dyn Disk>, path: &Path) -> Result<DataDir, DirectoryError> {
        DataDir::open_with_log(disk, path, None)
    }

    /// As [`DataDir::open`], for a member whose log has a place of its own, if one is given.
    ///
    /// # Errors
    /// As [`DataDir::open`].
    pub fn open_with_log(
        disk: &Arc<dyn Disk>,
        path: &Path,
        log: Option<&Path>,
    ) -> Result<DataDir, DirectoryError> {
        let unwritable = |source| DirectoryError::Unwritable { path: path.to_owned(), source };
        disk.create_dir(path).map_err(unwritable)?;
        let names = disk.list(path).map_err(unwritable)?;
        let strays = check_names(path, &names, log)?;
        let has_etcd = names.iter().any(|name| name == ETCD) && !has_log(path, ETCD, log);
        let lock = disk.lock(&path.join(LOCK)).map_err(|error| {
            if error.is_locked() {
                DirectoryError::InUse(path.to_owned())
            } else {
                unwritable(error)
            }
        })?;
        let probe = path.join(PROBE);
        match disk.open(&probe, Open::either(Access::Buffered)) {
            Ok(_) => disk.remove(&probe).map_err(unwritable)?,
            // A member with a full disk can still read, delete and compact.
            Err(error) if error.is_full() => {}
            Err(error) => return Err(unwritable(error)),
        }
        let is_new = !disk.exists(&path.join(VOTE)).map_err(unwritable)?;
        let link = path.join(LOG);
        if names.iter().any(|name| name == LOG) && !disk.exists(&link).map_err(unwritable)? {
            return Err(DirectoryError::NoLog(link));
        }
        if let Some(log) = log {
            place_log(&**disk, &link, log, has_etcd)?;
        }
        Ok(DataDir { path: path.to_owned(), is_new, has_etcd, strays, lock })
    }

    /// The directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the directory has no member yet.
    #[must_use]
    pub fn is_new(&self) -> bool {
        self.is_new
    }

    /// Whether there are files of an etcd member beside those of this one.
    #[must_use]
    pub fn has_etcd(&self) -> bool {
        self.has_etcd
    }

    /// Whether other processes are kept out. Some file systems have no locks.
    #[must_use]
    pub fn excludes_processes(&self) -> bool {
        self.lock.excludes_processes()
    }

    /// Foreign names in the directory, for a warning.
    #[must_use]
    pub fn strays(&self) -> &[String] {
        &self.strays
    }
}

/// Returns the foreign names in the directory, which do no harm: those who start a member keep
/// files of their own there. Refuses a directory where another program has files with the names of
/// revd's.
fn check_names(
    path: &Path,
    names: &[String],
    log: Option<&Path>,
) -> Result<Vec<String>, DirectoryError> {
    let has = |wanted: &str| names.iter().any(|name| name == wanted);
    let ours = has(LOCK) || has(VOTE);
    let foreign: Vec<String> = names
        .iter()
        .filter(|name| !OURS.contains(&name.as_str()) && !NEUTRAL.contains(&name.as_str()))
        .filter(|name| *name != ETCD && !has_log(path, name, log))
        .cloned()
        .collect();
    if has(ETCD) && has(VOTE) && !has(revd_etcd::MARK) && !has_log(path, ETCD, log) {
        return Err(DirectoryError::Etcd(path.to_owned()));
    }
    let taken = names.iter().find(|name| OURS.contains(&name.as_str()));
    match taken {
        Some(name) if !ours && !foreign.is_empty() => {
            Err(DirectoryError::Foreign { path: path.to_owned(), name: name.clone() })
        }
        _ => Ok(foreign),
    }
}

/// Whether the log has its place below `name` in the directory.
fn has_log(path: &Path, name: &str, log: Option<&Path>) -> bool {
    log.is_some_and(|log| log.starts_with(path.join(name)))
}

/// Makes `link` lead to a folder for the log in `place`. Changes nothing if the member has a log.
/// The log of an etcd member may be in that place, too.
fn place_log(
    disk: &dyn Disk,
    link: &Path,
    place: &Path,
    has_etcd: bool,
) -> Result<(), DirectoryError> {
    let unusable = |source| DirectoryError::Unwritable { path: place.to_owned(), source };
    let place = disk.absolute(place).map_err(unusable)?;
    let link = disk.absolute(link).map_err(unusable)?;
    let folder = place.join(LOG);
    if [&place, &folder].contains(&&link) {
        // The usual place.
        return Ok(());
    }
    if !disk.exists(&link).map_err(unusable)? {
        disk.create_dir(&folder).map_err(unusable)?;
        let beside = disk.list(&place).map_err(unusable)?;
        let beside = beside.into_iter().filter(|name| name != LOG);
        let mut names = beside.chain(disk.list(&folder).map_err(unusable)?);
        let is_neutral = |name: &str| {
            let endings = [".wal", ".tmp", ".broken"];
            NEUTRAL.contains(&name) || (has_etcd && endings.iter().any(|end| name.ends_with(end)))
        };
        if let Some(name) = names.find(|name| !is_neutral(name)) {
            return Err(DirectoryError::LogNotEmpty { path: place, name });
        }
    }
    match disk.link_dir(&link, &folder).map_err(unusable)? {
        None => Ok(()),
        Some(found) => Err(DirectoryError::LogElsewhere { found, asked: place, link }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use revd_disk::Real;

    fn open(path: &Path) -> Result<DataDir, DirectoryError> {
        let disk: Arc<dyn Disk> = Arc::new(Real::new());
        DataDir::open(&disk, path)
    }

    #[test]
    fn an_absent_directory_is_made_with_its_parents() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("a/b");
        assert!(open(&path).unwrap().is_new());
        assert!(!path.join(PROBE).exists());
        // The lock file of an earlier start does not make the directory a foreign one.
        assert!(open(&path).unwrap().is_new());
    }

    #[test]
    fn a_directory_with_a_member_is_not_new() {
        let root = tempfile::tempdir().unwrap();
        for name in ["vote", "tree", "lock", "stray"] {
            std::fs::write(root.path().join(name), "").unwrap();
        }
        let found = open(root.path()).unwrap();
        assert!(!found.is_new());
        assert_eq!(found.strays(), ["stray"]);
    }

    #[test]
    fn the_files_of_etcd_are_for_the_member_that_has_taken_them_over() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("member")).unwrap();
        let found = open(root.path()).unwrap();
        assert!(found.is_new() && found.has_etcd() && found.strays().is_empty());
        drop(found);
        std::fs::write(root.path().join(VOTE), "").unwrap();
        let error = open(root.path()).unwrap_err();
        assert!(matches!(error, DirectoryError::Etcd(_)), "{error}");
        std::fs::write(root.path().join(revd_etcd::MARK), "").unwrap();
        assert!(!open(root.path()).unwrap().is_new());
    }

    #[test]
    fn the_directory_of_another_program_is_refused() {
        let root = tempfile::tempdir().unwrap();
        std::fs::write(root.path().join("notes"), "").unwrap();
        std::fs::write(root.path().join("tree"), "oak").unwrap();
        let error = open(root.path()).unwrap_err().to_string();
        assert!(error.contains("holds something else (tree)"), "{error}");
        assert_eq!(std::fs::read(root.path().join("tree")).unwrap(), b"oak");
    }

    #[test]
    fn files_of_those_who_start_the_member_do_no_harm() {
        let root = tempfile::tempdir().unwrap();
        std::fs::write(root.path().join("config"), "").unwrap();
        let found = open(root.path()).unwrap();
        assert!(found.is_new());
        assert_eq!(found.strays(), ["config"]);
    }

    fn open_with_log(path: &Path, log: &Path) -> Result<DataDir, DirectoryError> {
        let disk: Arc<dyn Disk> = Arc::new(Real::new());
        DataDir::open_with_log(&disk, path, Some(log))
    }

    #[test]
    fn the_directory_remembers_where_the_log_is() {
        let root = tempfile::tempdir().unwrap();
        let [data, fast, other] = ["data", "fast", "other"].map(|name| root.path().join(name));
        std::fs::create_dir_all(fast.join("lost+found")).unwrap();
        drop(open_with_log(&data, &fast).unwrap());
        std::fs::write(data.join("wal/segment"), "").unwrap();
        assert!(fast.join("wal/segment").exists());
        drop(open_with_log(&data, &fast).unwrap());
        assert!(open(&data).unwrap().strays().is_empty());
        let error = open_with_log(&data, &other).unwrap_err();
        assert!(matches!(error, DirectoryError::LogElsewhere { .. }), "{error}");
        // Another member must not share the place.
        let error = open_with_log(&root.path().join("data2"), &fast).unwrap_err();
        assert!(matches!(error, DirectoryError::LogNotEmpty { .. }), "{error}");
        std::fs::rename(&fast, root.path().join("unmounted")).unwrap();
        for error in [open(&data), open_with_log(&data, &fast)].map(Result::unwrap_err) {
            assert!(matches!(error, DirectoryError::NoLog(_)), "{error}");
        }
    }

    #[test]
    fn the_log_may_lie_within_the_data_directory() {
        for place in ["", "wal", "member/wal", "log"] {
            let root = tempfile::tempdir().unwrap();
            for _ in 0..2 {
                let directory = open_with_log(root.path(), &root.path().join(place)).unwrap();
                assert!(directory.strays().is_empty(), "{place}");
                std::fs::create_dir_all(root.path().join("wal")).unwrap();
            }
        }
    }

    #[test]
    fn a_second_process_is_refused() {
        let root = tempfile::tempdir().unwrap();
        let first = open(root.path()).unwrap();
        assert!(matches!(open(root.path()), Err(DirectoryError::InUse(_))));
        drop(first);
        assert!(open(root.path()).is_ok());
    }

    #[test]
    fn a_directory_that_cannot_be_made_is_refused() {
        let root = tempfile::tempdir().unwrap();
        let file = root.path().join("file");
        std::fs::write(&file, "").unwrap();
        let error = open(&file.join("data")).unwrap_err();
        assert!(matches!(error, DirectoryError::Unwritable { .. }), "{error}");
    }
}
