//! Creates, recovers and repairs the directory of a [`Db`](super::Db).
//!
//! Creation makes the WAL, then the tree, and then sets the WAL's metadata. So a tree without a
//! WAL, or metadata without a tree, proves that files were lost.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use revd_btree::ReadOnly;
use revd_disk::Disk;
use revd_wal::{Replay, Wal};

use super::error::{Error, FileError, Result};
use super::format::{Group, Progress};
use super::options::{self, Options};
use super::shared::Shared;
use super::snapshot::Snapshot;
use super::writer::Writer;
use crate::{Change, Store};

pub(super) const TREE: &str = "tree";
pub(super) const WAL: &str = "wal";

/// Names that show that a directory without a tree is not new, and what it has instead.
const OTHER_CONTENTS: [(&str, &str); 4] = [
    ("store", "a `Store`, which `Store::open_dir` opens"),
    ("member", "the data of a server"),
    ("tree.import", "an incomplete backup"),
    ("tree.import.new", "an incomplete backup"),
];

/// How often a read-only open is tried while a writer removes the entries that it needs.
const READ_ATTEMPTS: u32 = 10;

/// What [`Db::repair`](super::Db::repair) has found and done.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RepairReport {
    /// The corruption that was found. If there is none, nothing was changed.
    pub corruption: Vec<String>,
    /// The revision of the repaired store. Any later writes are lost, and their revisions will be
    /// used again.
    pub revision: i64,
    /// The damaged files, as they were. Remove them when you have no more use for them.
    pub saved_files: Vec<PathBuf>,
}

pub(super) fn open(dir: &Path, options: Options) -> Result<Shared> {
    if !options.creates
        && !options.disk.exists(&dir.join(TREE))?
        && !options.disk.exists(&dir.join(WAL))?
    {
        return Err(Error::NotFound(dir.to_owned()));
    }
    let (mut store, wal, path) = open_files(dir, &options)?;
    let mut progress = read_progress(store.checkpoint_metadata(), &path)?;
    let entries = wal.replay(progress.next_index).map_err(|error| match error {
        revd_wal::Error::Missing { .. } => mismatch(&path),
        error => Error::of_wal(error, &path),
    });
    replay_into(&mut store, entries?, &mut progress, &path)?;
    // The WAL does not say which compactions the application has requested.
    store.remove_compacted();
    Ok(Shared::new(Writer::new(store, wal, path, &options, progress), options))
}

/// Returns the store at its last checkpoint, its WAL and the path of its tree.
fn open_files(dir: &Path, options: &Options) -> Result<(Store, Wal, Arc<Path>)> {
    let Options { disk, store, .. } = options;
    if dir.as_os_str().is_empty() {
        return Err(Error::Invalid("the path of the store's directory is empty".to_owned()));
    }
    let dir = &disk.absolute(dir)?;
    let (path, wal_dir) = (Arc::<Path>::from(dir.join(TREE)), dir.join(WAL));
    if !disk.exists(&path)? {
        check_unused(&**disk, dir)?;
    } else if !revd_wal::exists(&**disk, &wal_dir)? {
        return Err(Error::missing(&wal_dir));
    }
    // The WAL's lock covers the rest.
    let opened = Wal::open(Arc::clone(disk), &wal_dir, options::for_wal_in(&**disk, dir));
    let (wal, _) = opened.map_err(Error::of_wal_open)?;
    let (disk, is_created) = (Arc::clone(disk), !wal.metadata().is_empty());
    let store = if disk.exists(&path)? {
        Store::open(disk, &path, store.clone()).map(|(store, _)| store)
    } else if is_created || wal.bounds() != (1, 0) {
        return Err(Error::missing(&path));
    } else {
        Store::create(disk, &path, store.clone(), &Progress::of_new_store().encode())
    };
    let store = store.map_err(|error| Error::of_open(error, &path))?;
    let id = read_progress(store.checkpoint_metadata(), &path)?.wal_metadata();
    if !is_created {
        wal.set_metadata(id).map_err(|error| Error::of_wal(error, &path))?;
    } else if wal.metadata() != id {
        let (wal, tree) = (wal_dir.display(), path.display());
        return Err(Error::Invalid(format!("{wal} and {tree} belong to different stores")));
    }
    Ok((store, wal, path))
}

fn check_unused(disk: &dyn Disk, dir: &Path) -> Result<()> {
    for (name, contents) in OTHER_CONTENTS {
        if disk.exists(&dir.join(name))? {
            let dir = dir.display();
            return Err(Error::Invalid(format!("{dir} has no `Db`, but {contents} ({name})")));
        }
    }
    Ok(())
}

pub(super) fn read_progress(metadata: &[u8], path: &Path) -> Result<Progress> {
    Progress::decode(metadata).ok_or_else(|| {
        Error::Invalid(format!("{} was written by a newer release of revd-mvcc", path.display()))
    })
}

fn mismatch(path: &Path) -> Error {
    let (tree, wal) = (path.display(), path.with_file_name(WAL));
    let text = format!(
        "{} does not continue {tree}; a file is missing, or they were copied at different times",
        wal.display()
    );
    Error::corrupt(FileError::new(&wal, text))
}

/// Passes the groups that follow `progress` to `apply`, and advances it.
fn replay(
    mut entries: Replay,
    progress: &mut Progress,
    path: &Path,
    mut apply: impl FnMut(&Group, Vec<Change>) -> Result<()>,
) -> Result<()> {
    while let Some((index, entry)) = entries.next_entry().map_err(|it| Error::of_wal(it, path))? {
        let expected = (progress.next_index, progress.groups + 1);
        let decoded = Group::decode(entry).filter(|(number, ..)| (index, *number) == expected);
        let (_, group, changes) = decoded.ok_or_else(|| mismatch(path))?;
        apply(&group, changes)?;
        progress.advance(&group);
    }
    Ok(())
}

fn replay_into(
    store: &mut Store,
    entries: Replay,
    progress: &mut Progress,
    path: &Path,
) -> Result<()> {
    replay(entries, progress, path, |group, changes| {
        let applied = store.apply_logged(&group.with(&changes));
        applied.map_err(|fatal| Error::of_store(fatal, path))?.map_err(|_| mismatch(path))?;
        super::leases::replay_deadlines(store, group).map_err(|it| Error::of_store(it, path))?;
        store.publish();
        Ok(())
    })
}

pub(super) fn read_only(dir: &Path, options: &Options) -> Result<Snapshot> {
    let (disk, dir) = (&options.disk, &options.disk.absolute(dir)?);
    let path = Arc::<Path>::from(dir.join(TREE));
    check_exists(&**disk, dir)?;
    let opened = ReadOnly::open(Arc::clone(disk), &path, options::for_store().tree());
    let (mut tree, _) = opened.map_err(|error| Error::of_open(error.into(), &path))?;
    let mut attempts = 1..READ_ATTEMPTS;
    let (changes, compacted) = loop {
        match read_wal(disk, &tree, &path) {
            Err(_) if attempts.next().is_some() => {}
            read => break read?,
        }
        tree.refresh().map_err(|error| Error::of_open(error.into(), &path))?;
    };
    let pin = tree.reader().pin_owned();
    let state = crate::store::read_state(&tree, &changes, compacted);
    let state = state.map_err(|fatal| Error::of_store(fatal, &path))?;
    Ok(Snapshot::new(Arc::new(state), pin, Some(changes.into()), path))
}

pub(super) fn check_exists(disk: &dyn Disk, dir: &Path) -> Result<()> {
    match disk.exists(&dir.join(TREE))? {
        true => Ok(()),
        false if disk.exists(&dir.join(WAL))? => Err(Error::missing(&dir.join(TREE))),
        false => Err(Error::Invalid(format!("{} has no `Db`", dir.display()))),
    }
}

/// The changes since the checkpoint, and the revision of the last compaction among them.
fn read_wal(disk: &Arc<dyn Disk>, tree: &ReadOnly, path: &Path) -> Result<(Vec<Change>, i64)> {
    let mut progress = read_progress(tree.checkpoint_metadata(), path)?;
    let wal_dir = path.with_file_name(WAL);
    let entries = revd_wal::replay_read_only(Arc::clone(disk), &wal_dir, progress.next_index);
    let (mut all, mut compacted) = (Vec::new(), -1);
    replay(entries.map_err(Error::of_wal_open)?, &mut progress, path, |group, changes| {
        all.extend(changes);
        compacted = group.compacted.unwrap_or(compacted);
        Ok(())
    })?;
    Ok((all, compacted))
}

pub(super) fn repair(dir: &Path, mut options: Options) -> Result<RepairReport> {
    // A rebuild of the index finds damaged leaves.
    options.store.loads_image = false;
    let (disk, wal_dir) = (&options.disk, dir.join(WAL));
    check_exists(&**disk, dir)?;
    let mut report = RepairReport { corruption: Vec::new(), revision: 0, saved_files: Vec::new() };
    match open(dir, options.clone()) {
        Err(Error::Corrupt(_)) => {}
        // Corruption in entries that the tree has already is no reason to drop later ones.
        opened => return Ok(RepairReport { revision: opened?.view.revision().0, ..report }),
    }
    if revd_wal::exists(&**disk, &wal_dir)? {
        let repaired = revd_wal::repair(Arc::clone(disk), &wal_dir, &options::for_wal());
        let repaired = repaired.map_err(Error::of_wal_open)?;
        report.corruption = repaired.corruption.iter().map(ToString::to_string).collect();
        report.saved_files = repaired.saved_files;
    } else {
        report.corruption.push(format!("{} is missing", wal_dir.display()));
        Wal::open(Arc::clone(disk), &wal_dir, options::for_wal()).map_err(Error::of_wal_open)?;
    }
    let (mut store, wal, path) = open_files(dir, &options)?;
    let mut progress = read_progress(store.checkpoint_metadata(), &path)?;
    let entries = wal.replay(progress.next_index).map_err(|_| mismatch(&path));
    match entries.and_then(|entries| replay_into(&mut store, entries, &mut progress, &path)) {
        Err(Error::Corrupt(error)) => {
            report.corruption.push(error.without_advice());
            // The remaining entries cannot be applied, so the store continues after them.
            progress.next_index = wal.bounds().1 + 1;
            store.save(&progress.encode()).map_err(|fatal| Error::of_store(fatal, &path))?;
        }
        replayed => replayed?,
    }
    Ok(RepairReport { revision: store.revision().0, ..report })
}
