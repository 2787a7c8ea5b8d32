//! The data directory: whether it is new, in use, or not a revd directory at all.
//!
//! A server keeps its member in `member/revd` (see `layout`). Earlier releases, and programs that
//! pass [`DataDir::path`] to the lower crates themselves, use the flat layout:
//!
//! ```text
//! <data dir>/lock    held by the process that uses the directory
//! <data dir>/vote    the vote file; without it, the directory has no member yet
//! <data dir>/tree    the stored data
//! <data dir>/wal/    the log
//! ```
//!
//! The log may have a disk of its own (`--wal-dir`). Then `wal` is a link to the folder `wal` in
//! that place. So the data directory remembers where the log is, whatever a later start asks for.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use revd_disk::{Access, Disk, Open};

use super::layout::{Contents, ETCD_ASIDE, ETCD_BLOCKER, Layout, is_etcd_wal};

/// The file whose lock keeps other processes out.
pub(super) const LOCK: &str = "lock";

/// The file that every member has, see `revd_replica::recover`.
pub(super) const VOTE: &str = "vote";

/// A file that is made and removed at the start, to find out whether the directory can be written.
const PROBE: &str = ".touch";

/// The folder of the log, also in a place of its own.
pub(super) const LOG: &str = "wal";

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

/// The directory that etcd's tools and runbooks treat as the member.
pub(super) const MEMBER: &str = "member";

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
        "--wal-dir {} is not empty ({name}); the log needs a directory of its own. If these files \
         belong to a member that was removed or replaced, remove them too",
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
    /// etcd is running on the directory.
    #[error("data directory {} is in use by etcd; stop etcd first", .0.display())]
    EtcdRunning(PathBuf),
    /// There is a member in the flat layout, and another one in `member`.
    #[error(
        "found two revd members, with {} and in {}. Move either the first one's vote, tree and wal \
         or the directory `member` out of the data directory",
        first.display(), second.display()
    )]
    TwoMembers {
        /// The vote file of the member in the flat layout.
        first: PathBuf,
        /// The directory of the other member.
        second: PathBuf,
    },
    /// In the flat layout, `member` seems to have been replaced by a restore after the import.
    #[error(
        "{dir}/member/snap/db is newer than this member's import of it, so a snapshot seems to \
         have been restored there. To use that snapshot, move vote, tree, wal and {mark} out of \
         {dir}; to keep the member's current data, move {dir}/member away",
        dir = .0.display(), mark = revd_etcd::MARK
    )]
    RestoredAfterImport(PathBuf),
    /// etcd's files were put into a `member` directory that has revd's state.
    #[error(
        "{dir} has both revd's state and etcd's files. To use etcd's files, move {dir}/revd away; \
         to use revd's state, move {dir}/snap and {dir}/wal away and run `touch {dir}/snap`",
        dir = .0.display()
    )]
    PartlyReplaced(PathBuf),
    /// `member/snap` was removed, but revd's state was not.
    #[error(
        "{dir}/snap was removed, but {dir}/revd still has the member's data. To start without \
         data, remove all of {dir}; to keep the data, run `touch {dir}/snap`",
        dir = .0.display()
    )]
    PartlyRemoved(PathBuf),
    /// revd's state was removed, but etcd's earlier files were not.
    #[error(
        "{dir}/revd is missing, and {dir}/{ETCD_ASIDE} has only etcd's data from before the move \
         to revd. To use that data, run `revd revert-to-etcd`; to start without data, remove all \
         of {dir}",
        dir = .0.display()
    )]
    StateMissing(PathBuf),
    /// A restore has failed or was interrupted.
    #[error(
        "a restore into {dir} did not finish. Run `revd restore` again, or remove {dir}/member to \
         start without data",
        dir = .0.display()
    )]
    Restoring(PathBuf),
    /// A revert to etcd was interrupted.
    #[error("`revd revert-to-etcd` did not finish in {}; run it again", .0.display())]
    Reverting(PathBuf),
    /// There is nothing to revert to.
    #[error(
        "there are no files of etcd in {}/member/{ETCD_ASIDE}. Check --data-dir, or move to etcd \
         with `etcdctl snapshot save` and `etcdutl snapshot restore`",
        .0.display()
    )]
    NoEtcdFiles(PathBuf),
    /// etcd's database was kept, but its WAL is not where the flags say.
    #[error(
        "cannot find etcd's WAL for the member in {}; pass the --wal-dir that etcd had",
        .0.display()
    )]
    NoEtcdWal(PathBuf),
    /// Files could not be moved. The next attempt continues.
    #[error(
        "cannot rearrange the files in data directory {}: {source}. No data is lost: remove the \
         cause and run the same command again",
        path.display()
    )]
    Interrupted {
        /// The directory.
        path: PathBuf,
        /// The error of the disk.
        #[source]
        source: revd_disk::Error,
    },
}

/// A data directory that is locked until this value is dropped.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    contents: Contents,
    /// Whether there are files of an etcd member.
    has_etcd: bool,
    /// Foreign names in a directory that holds a member. They do no harm.
    strays: Vec<String>,
    layout: Layout,
}

impl DataDir {
    /// Makes the directory if it does not exist, checks the names in it, and locks it.
    /// Unlike a server's start, this does not move a member in the flat layout into `member/revd`.
    ///
    /// # Errors
    /// [`DirectoryError`]. The member's data has not changed then.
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
        let mut directory = DataDir::lock(disk, path, log)?;
        let (layout, contents) = (&directory.layout, directory.contents);
        if layout.is_converted().map_err(unwritable)? {
            directory.path = layout.resume(contents)?;
            if contents == Contents::Empty {
                layout.create(None)?;
            }
            return Ok(directory);
        }
        let exists = |name| disk.exists(&path.join(name)).map_err(unwritable);
        directory.has_etcd = exists(MEMBER)? && !has_log(path, MEMBER, log);
        if directory.has_etcd && exists(VOTE)? && !exists(revd_etcd::MARK)? {
            return Err(DirectoryError::Etcd(path.to_owned()));
        }
        check_log_link(&**disk, &path.join(LOG))?;
        if let Some(log) = log {
            place_log(&**disk, &path.join(LOG), log, directory.has_etcd)?;
        }
        Ok(directory)
    }

    /// Makes the directory if it does not exist, locks it, and finds out what it contains. The
    /// caller continues with [`DataDir::layout`].
    pub(crate) fn lock(
        disk: &Arc<dyn Disk>,
        path: &Path,
        log: Option<&Path>,
    ) -> Result<DataDir, DirectoryError> {
        let (layout, strays) = lock_layout(disk, path, log)?;
        let contents = layout.inspect()?;
        let has_etcd = contents == Contents::Etcd;
        Ok(DataDir { path: path.to_owned(), contents, has_etcd, strays, layout })
    }

    pub(crate) fn layout(&self) -> &Layout {
        &self.layout
    }

    /// What the directory contained when it was locked.
    pub(crate) fn contents(&self) -> Contents {
        self.contents
    }

    /// The directory for the member's files: `member/revd` in a data directory that a server of
    /// this release has used, otherwise the data directory itself.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the directory has no member yet.
    #[must_use]
    pub fn is_new(&self) -> bool {
        matches!(self.contents, Contents::Empty | Contents::Etcd | Contents::Restoring)
    }

    /// Whether there are files of an etcd member beside those of this one.
    #[must_use]
    pub fn has_etcd(&self) -> bool {
        self.has_etcd
    }

    /// Whether other processes are kept out. Some file systems have no locks.
    #[must_use]
    pub fn excludes_processes(&self) -> bool {
        self.layout.excludes_processes()
    }

    /// Foreign names in the directory, for a warning.
    #[must_use]
    pub fn strays(&self) -> &[String] {
        &self.strays
    }
}

/// Makes a directory if it does not exist, and locks it. Also returns the foreign names in it.
pub(crate) fn lock_layout(
    disk: &Arc<dyn Disk>,
    path: &Path,
    log: Option<&Path>,
) -> Result<(Layout, Vec<String>), DirectoryError> {
    let unwritable = |source| DirectoryError::Unwritable { path: path.to_owned(), source };
    disk.create_dir(path).map_err(unwritable)?;
    let strays = check_names(path, &disk.list(path).map_err(unwritable)?, log)?;
    let layout = Layout::lock(disk, path, log)?;
    let probe = path.join(PROBE);
    match disk.open(&probe, Open::either(Access::Buffered)) {
        Ok(_) => disk.remove(&probe).map_err(unwritable)?,
        // A member with a full disk can still read, delete and compact.
        Err(error) if error.is_full() => {}
        Err(error) => return Err(unwritable(error)),
    }
    Ok((layout, strays))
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
        .filter(|name| *name != MEMBER && *name != ETCD_BLOCKER && !has_log(path, name, log))
        .cloned()
        .collect();
    let taken =
        names.iter().find(|name| OURS.contains(&name.as_str()) && !has_log(path, name, log));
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

/// Fails if `link` is a link to a directory that does not exist.
pub(super) fn check_log_link(disk: &dyn Disk, link: &Path) -> Result<(), DirectoryError> {
    let unusable = |source| DirectoryError::Unwritable { path: link.to_owned(), source };
    if disk.link_target(link).map_err(unusable)?.is_some()
        && !disk.exists(link).map_err(unusable)?
    {
        return Err(DirectoryError::NoLog(link.to_owned()));
    }
    Ok(())
}

/// Makes `link` lead to a folder for the log in `place`. Changes nothing if the member has a log.
/// The log of an etcd member may be in that place, too.
pub(super) fn place_log(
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
            let is_etcds = name.starts_with(ETCD_ASIDE) || (has_etcd && is_etcd_wal(name));
            NEUTRAL.contains(&name) || is_etcds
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
