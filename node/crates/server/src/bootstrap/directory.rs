//! Creates, locks and classifies the data directory: new, in use, or not revd's at all.
//!
//! A server keeps its member's files in `member/revd` (see the module `layout`). Earlier releases,
//! and applications that open a member at [`DataDir::path`] themselves, with revd's lower-level
//! crates, use the *flat layout*, with all files at the top level:
//!
//! ```text
//! <data dir>/lock    held by the process that uses the directory
//! <data dir>/vote    Raft's term and vote; without this file, there is no member yet
//! <data dir>/tree    the database
//! <data dir>/wal/    the WAL
//! ```
//!
//! With `--wal-dir`, `wal` is a symbolic link to `<wal dir>/wal`. A later start therefore finds the
//! WAL even if it has different flags.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use revd_disk::{Access, Disk, Open};
use revd_member::peer::{INCARNATIONS_FILE, Origin};
use revd_replica::RESTORE_OR_SALVAGE;

use super::layout::{Contents, ETCD_ASIDE, ETCD_BLOCKER, Layout, is_etcd_wal};

/// The file whose lock keeps other processes out.
pub(super) const LOCK: &str = "lock";

/// The file that every member has, see `revd_replica::recover`.
pub(super) const VOTE: &str = "vote";

/// A file that is created and removed at startup, to test that the directory is writable.
pub(super) const PROBE: &str = ".touch";

/// The name of the WAL directory, both in the member's directory and in `--wal-dir`.
pub(super) const WAL: &str = "wal";

/// Names that belong to a member. An interrupted first start may leave any of them.
const MEMBER_FILES: &[&str] = &[
    LOCK,
    VOTE,
    "vote.new",
    "tree",
    "tree.new",
    "tree.import",
    "tree.fresh",
    "tree.fresh.new",
    WAL,
    "refill",
    "refill.new",
    "damaged",
    revd_etcd::MARK,
    super::SOURCE_SNAPSHOT,
];

/// The directory that etcd's tools and runbooks treat as the member.
pub(super) const MEMBER: &str = "member";

/// Names that any directory may contain. File systems create `lost+found`, and `fixtures` has the
/// server's self-signed certificates. A downgrade by 0.1.5 moves the last two to the top level.
const IGNORED_NAMES: &[&str] = &[
    "lost+found",
    PROBE,
    "fixtures",
    FORCE_REQUEST,
    FORCE_RESPONSE,
    Origin::FILE_NAME,
    INCARNATIONS_FILE,
];

/// File managers and backup programs leave hidden files, such as `.DS_Store`, in any directory.
fn is_ignored(name: &str) -> bool {
    name.starts_with('.') || IGNORED_NAMES.contains(&name)
}

/// The files through which `revd force-new-cluster` talks to the running member.
pub(crate) const FORCE_REQUEST: &str = "force-new-cluster";
pub(crate) const FORCE_RESPONSE: &str = "force-new-cluster.response";

/// A member that has lost its vote might vote twice in a term, so it needs a new id.
pub(crate) const WITHOUT_VOTE: &str = "If the member has peers, remove it and add it again with an \
    empty data directory. Otherwise";

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DirectoryError {
    /// The directory cannot be created, listed or written.
    #[error("cannot write to data directory {}: {source}{}", path.display(), remedy(source))]
    Unwritable {
        /// The directory.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: revd_disk::Error,
    },
    /// The directory has both a revd member and the data of an unrelated etcd member.
    #[error(
        "data directory {} has both a revd member and an unrelated etcd `member` directory; move \
         one of them away, or name another directory with --data-dir",
        .0.display()
    )]
    Etcd(PathBuf),
    /// The directory belongs to another application.
    #[error(
        "data directory {} contains another application's files ({name}); set --data-dir to an \
         empty directory",
        path.display()
    )]
    Foreign {
        /// The directory.
        path: PathBuf,
        /// A file that has one of revd's names, but was not created by revd.
        name: String,
    },
    /// Another process uses the directory.
    #[error("data directory {} is in use by another revd process", .0.display())]
    InUse(PathBuf),
    /// `--wal-dir` contains other files, or another member's WAL.
    #[error(
        "--wal-dir {} is not empty ({name}); the WAL needs its own directory. If it is this \
         member's, check --data-dir and whether its disk is mounted. If these files belong to a \
         member that was removed or replaced, remove them too",
        path.display()
    )]
    LogNotEmpty {
        /// The WAL directory.
        path: PathBuf,
        /// One of the files in it.
        name: String,
    },
    /// The member's WAL is not in the configured `--wal-dir`.
    #[error(
        "this member's WAL is in {found}, not in --wal-dir {asked}. Revert the flag, or run \
         `mkdir -p {asked} && mv {found} {asked}/`",
        found = revd_net::fields::shell::shell_path(found),
        asked = revd_net::fields::shell::shell_path(asked)
    )]
    LogElsewhere {
        /// Where the WAL is.
        found: PathBuf,
        /// The configured WAL directory.
        asked: PathBuf,
        /// The symbolic link to the WAL.
        link: PathBuf,
    },
    /// The member's WAL is in a separate directory, which does not exist.
    #[error(
        "this member's WAL is missing: {} is a dangling link; is its disk mounted? If the WAL has \
         moved, set --wal-dir to its new directory",
        .0.display()
    )]
    NoLog(PathBuf),
    /// etcd is running on the directory.
    #[error("data directory {} is in use by etcd; stop etcd first", .0.display())]
    EtcdRunning(PathBuf),
    /// There is a member in the flat layout, and another one in `member`.
    #[error(
        "found two revd members, one with the vote file {} and one in {}. Move one of them out of \
         the data directory: either the first one's `vote`, `tree` and `wal`, or the directory \
         `member`",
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
        "{dir}/member/snap/db was modified after this member imported it, so a snapshot seems to \
         have been restored there. To use that snapshot, move `vote`, `tree`, `wal` and {mark} out \
         of {dir}; to keep the member's current data, move {dir}/member away",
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
        "there are no etcd files in {}/member/{ETCD_ASIDE}. Check --data-dir, or move to etcd \
         with `etcdctl snapshot save` and `etcdutl snapshot restore`",
        .0.display()
    )]
    NoEtcdFiles(PathBuf),
    /// etcd's database was kept, but its WAL is not in the configured directory.
    #[error(
        "cannot find etcd's WAL for the member in {}; pass the --wal-dir that etcd had",
        .0.display()
    )]
    NoEtcdWal(PathBuf),
    /// Files could not be moved. The next attempt resumes the operation.
    #[error(
        "cannot rearrange the files in data directory {}: {source}. No data is lost: remove the \
         cause and run the same command again",
        path.display()
    )]
    Interrupted {
        /// The directory.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: revd_disk::Error,
    },
    /// Another data directory uses the WAL, probably the original of this one.
    #[error(
        "the WAL in {wal} belongs to {owner}; nothing was changed. If you have copied the WAL too, \
         set --wal-dir to that copy. If this data directory replaces the other one, run \
         `rm {owner}/wal`",
        wal = wal.display(), owner = owner.display()
    )]
    LogOfOther {
        /// The WAL.
        wal: PathBuf,
        /// The directory with the other member's files.
        owner: PathBuf,
    },
    /// The WAL in `--wal-dir` lacks writes of the one that the member has used.
    #[error(
        "the WAL in {named} is outdated, damaged or another member's; nothing was changed. Revert \
         --wal-dir, or run `mv {named} {named}.old && mv {found} {named}`",
        named = named.display(), found = found.display()
    )]
    LogOutdated {
        /// The WAL in `--wal-dir`.
        named: PathBuf,
        /// The member's WAL.
        found: PathBuf,
    },
    /// A member that has run before lacks its vote file.
    #[error(
        "{} is missing; nothing was changed. If the directory was copied, complete the copy. \
         {WITHOUT_VOTE}, {RESTORE_OR_SALVAGE}",
        .0.display()
    )]
    NoVote(PathBuf),
    /// The data directory has a WAL of its own, and `--wal-dir` has that of another one.
    #[error(
        "the WAL in {named} is another data directory's, and this one has its own, as after a \
         restore; nothing was changed. Remove --wal-dir. Or, if this directory replaces the other \
         one, run `mv {named} {named}.old && mv {found} {named}`",
        named = named.display(), found = found.display()
    )]
    LogOfFormer {
        /// The WAL that the flag names.
        named: PathBuf,
        /// The member's WAL.
        found: PathBuf,
    },
}

/// The remedy for the two causes that are common under a service manager.
fn remedy(error: &revd_disk::Error) -> &'static str {
    let cause = std::error::Error::source(error).and_then(|cause| cause.downcast_ref());
    match cause.map(std::io::Error::kind) {
        Some(ErrorKind::PermissionDenied) => {
            "; the directory and its files must belong to the user that runs revd (chown -R)"
        }
        Some(ErrorKind::ReadOnlyFilesystem) => {
            "; mount a writable volume there, or under systemd add it to ReadWritePaths"
        }
        _ => "",
    }
}

/// A data directory that is locked until this value is dropped.
#[derive(Debug)]
pub(crate) struct DataDir {
    path: PathBuf,
    contents: Contents,
    /// Whether the directory has an etcd member's files.
    has_etcd: bool,
    /// Unknown files in the directory. They are harmless.
    strays: Vec<String>,
    layout: Layout,
}

impl DataDir {
    /// Creates the directory if needed, locks it, and classifies its contents. The caller continues
    /// with [`DataDir::layout`].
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
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the directory has no member yet.
    #[must_use]
    pub(crate) fn is_new(&self) -> bool {
        matches!(self.contents, Contents::Empty | Contents::Etcd | Contents::Restoring)
    }

    /// Whether the directory has an etcd member's files.
    #[must_use]
    pub(crate) fn has_etcd(&self) -> bool {
        self.has_etcd
    }

    /// Whether the lock excludes other processes. Some file systems do not support locks.
    #[must_use]
    pub(crate) fn excludes_processes(&self) -> bool {
        self.layout.excludes_processes()
    }

    /// The names of unknown files in the directory, for a warning.
    #[must_use]
    pub(crate) fn strays(&self) -> &[String] {
        &self.strays
    }
}

/// Creates a data directory if needed, and locks it. Also returns the unknown file names in it.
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
    layout.update_wal_link()?;
    Ok((layout, strays))
}

/// Returns the unknown file names in the directory. They are tolerated, because launchers keep
/// their own files there. Fails if another application's files have names that revd uses.
fn check_names(
    path: &Path,
    names: &[String],
    log: Option<&Path>,
) -> Result<Vec<String>, DirectoryError> {
    let has = |wanted: &str| names.iter().any(|name| name == wanted);
    let is_data_dir = has(LOCK) || has(VOTE);
    let foreign: Vec<String> = names
        .iter()
        .filter(|name| !MEMBER_FILES.contains(&name.as_str()) && !is_ignored(name))
        .filter(|name| {
            *name != MEMBER && *name != ETCD_BLOCKER && !contains_wal_dir(path, name, log)
        })
        .cloned()
        .collect();
    let clashing = names
        .iter()
        .find(|name| MEMBER_FILES.contains(&name.as_str()) && !contains_wal_dir(path, name, log));
    match clashing {
        Some(name) if !is_data_dir && !foreign.is_empty() => {
            Err(DirectoryError::Foreign { path: path.to_owned(), name: name.clone() })
        }
        _ => Ok(foreign),
    }
}

/// Whether the WAL directory `log` is `path/name` or inside it.
fn contains_wal_dir(path: &Path, name: &str, log: Option<&Path>) -> bool {
    log.is_some_and(|log| log.starts_with(path.join(name)))
}

/// Fails if `link` is a link to a directory that does not exist.
pub(super) fn check_wal_link(disk: &dyn Disk, link: &Path) -> Result<(), DirectoryError> {
    let unusable = |source| DirectoryError::Unwritable { path: link.to_owned(), source };
    if disk.link_target(link).map_err(unusable)?.is_some()
        && !disk.exists(link).map_err(unusable)?
    {
        return Err(DirectoryError::NoLog(link.to_owned()));
    }
    Ok(())
}

/// Points `link` to the subdirectory `wal` of `wal_dir`. Changes nothing if the member already has
/// a WAL. With `has_etcd`, `wal_dir` may also contain etcd's WAL.
pub(super) fn link_wal_dir(
    disk: &dyn Disk,
    link: &Path,
    wal_dir: &Path,
    has_etcd: bool,
) -> Result<(), DirectoryError> {
    let unusable = |source| DirectoryError::Unwritable { path: wal_dir.to_owned(), source };
    let wal_dir = disk.absolute(wal_dir).map_err(unusable)?;
    let link = disk.absolute(link).map_err(unusable)?;
    let target = wal_dir.join(WAL);
    if [&wal_dir, &target].contains(&&link)
        || disk.link_target(&link).map_err(unusable)?.as_ref() == Some(&wal_dir)
    {
        // The default location needs no link, and a WAL may have been moved into `wal_dir` itself.
        return Ok(());
    }
    if !disk.exists(&link).map_err(unusable)? {
        disk.create_dir(&target).map_err(unusable)?;
        let siblings = disk.list(&wal_dir).map_err(unusable)?;
        let siblings = siblings.into_iter().filter(|name| name != WAL);
        let mut names = siblings.chain(disk.list(&target).map_err(unusable)?);
        let may_stay = |name: &str| {
            let is_etcds = name.starts_with(ETCD_ASIDE) || (has_etcd && is_etcd_wal(name));
            is_ignored(name) || is_etcds
        };
        if let Some(name) = names.find(|name| !may_stay(name)) {
            return Err(DirectoryError::LogNotEmpty { path: wal_dir, name });
        }
    }
    match disk.link_dir(&link, &target).map_err(unusable)? {
        None => Ok(()),
        Some(found) => Err(DirectoryError::LogElsewhere { found, asked: wal_dir, link }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use revd_disk::Real;

    fn open(path: &Path) -> Result<DataDir, DirectoryError> {
        let disk: Arc<dyn Disk> = Arc::new(Real::new());
        DataDir::lock(&disk, path, None)
    }

    #[test]
    fn a_missing_directory_is_created_with_its_parents() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("a/b");
        assert!(open(&path).unwrap().is_new());
        assert!(!path.join(PROBE).exists());
        // The lock file of an earlier start does not make the directory look foreign.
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
    fn etcd_files_may_coexist_only_with_the_member_that_imported_them() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(root.path().join("member/snap")).unwrap();
        std::fs::write(root.path().join("member/snap/db"), "etcd").unwrap();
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
    fn another_applications_directory_is_rejected() {
        let root = tempfile::tempdir().unwrap();
        std::fs::write(root.path().join("notes"), "").unwrap();
        std::fs::write(root.path().join("tree"), "oak").unwrap();
        let error = open(root.path()).unwrap_err().to_string();
        assert!(error.contains("application's files (tree)"), "{error}");
        assert_eq!(std::fs::read(root.path().join("tree")).unwrap(), b"oak");
    }

    #[test]
    fn unrelated_files_are_tolerated() {
        let root = tempfile::tempdir().unwrap();
        std::fs::write(root.path().join("config"), "").unwrap();
        let found = open(root.path()).unwrap();
        assert!(found.is_new());
        assert_eq!(found.strays(), ["config"]);
    }

    fn open_with_log(path: &Path, log: &Path) -> Result<DataDir, DirectoryError> {
        let disk: Arc<dyn Disk> = Arc::new(Real::new());
        let directory = DataDir::lock(&disk, path, Some(log))?;
        if directory.is_new() {
            directory.layout().create(None)?;
            std::fs::write(path.join("member/revd").join(VOTE), "").unwrap();
        }
        directory.layout().resume(directory.contents())?;
        Ok(directory)
    }

    #[test]
    fn the_data_directory_remembers_the_wal_directory() {
        let root = tempfile::tempdir().unwrap();
        let [data, fast, other] = ["data", "fast", "other"].map(|name| root.path().join(name));
        std::fs::create_dir_all(fast.join("lost+found")).unwrap();
        std::fs::write(fast.join(".DS_Store"), "").unwrap();
        drop(open_with_log(&data, &fast).unwrap());
        std::fs::write(data.join("member/revd/wal/segment"), "").unwrap();
        assert!(fast.join("wal/segment").exists());
        drop(open_with_log(&data, &fast).unwrap());
        assert!(open(&data).unwrap().strays().is_empty());
        let error = open_with_log(&data, &other).unwrap_err();
        assert!(matches!(error, DirectoryError::LogElsewhere { .. }), "{error}");
        // Another member must not share the WAL directory.
        let error = open_with_log(&root.path().join("data2"), &fast).unwrap_err();
        assert!(matches!(error, DirectoryError::LogNotEmpty { .. }), "{error}");
        std::fs::rename(&fast, root.path().join("unmounted")).unwrap();
        let resumed = open(&data).and_then(|it| it.layout().resume(it.contents()).map(|_| it));
        for error in [resumed, open_with_log(&data, &fast)].map(Result::unwrap_err) {
            assert!(matches!(error, DirectoryError::NoLog(_)), "{error}");
        }
    }

    #[test]
    fn the_wal_directory_may_be_inside_the_data_directory() {
        for wal_dir in ["", "wal", "member/wal", "log"] {
            let root = tempfile::tempdir().unwrap();
            for _ in 0..2 {
                let directory = open_with_log(root.path(), &root.path().join(wal_dir)).unwrap();
                assert!(directory.strays().is_empty(), "{wal_dir}");
            }
        }
    }

    #[test]
    fn a_second_process_is_locked_out() {
        let root = tempfile::tempdir().unwrap();
        let first = open(root.path()).unwrap();
        assert!(matches!(open(root.path()), Err(DirectoryError::InUse(_))));
        drop(first);
        assert!(open(root.path()).is_ok());
    }

    #[test]
    fn a_directory_that_cannot_be_created_is_an_error() {
        let root = tempfile::tempdir().unwrap();
        let file = root.path().join("file");
        std::fs::write(&file, "").unwrap();
        let error = open(&file.join("data")).unwrap_err();
        assert!(matches!(error, DirectoryError::Unwritable { .. }), "{error}");
    }
}
