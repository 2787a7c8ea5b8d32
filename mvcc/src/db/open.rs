//! Creates, recovers and repairs the directory of a [`Db`](super::Db).
//!
//! Creation makes the WAL, then the tree, and then sets the WAL's metadata. So a tree without a
//! WAL, or metadata without a tree, proves that files were lost.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use revd_disk::Disk;
use revd_wal::{Replay, Wal};

use super::error::{Error, FileError, Result};
use super::format::{Group, Progress};
use super::options::{self, Options, Remembered};
use super::settings::Settings;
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

/// What [`Db::repair`](super::Db::repair) has found and done.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RepairReport {
    /// The corruption that was found. If there is none, nothing was changed.
    pub corruption: Vec<String>,
    /// The revision of the repaired store. Any later writes are lost, and the next write
    /// [skips their revisions](super::Db::backup).
    pub revision: i64,
    /// The damaged files, as they were. Remove them when you have no more use for them.
    pub saved_files: Vec<PathBuf>,
}

pub(super) fn open(dir: &Path, options: &Options) -> Result<Writer> {
    // The retention is checked against the quota that the store remembers.
    Remembered { retention: None, ..options.remembered }.check()?;
    if !options.creates
        && !options.disk.exists(&dir.join(TREE))?
        && !options.disk.exists(&dir.join(WAL))?
    {
        return Err(Error::NotFound(dir.to_owned()));
    }
    let (mut store, wal, path) = open_files(dir, options)?;
    let mut progress = read_progress(store.checkpoint_metadata(), &path)?;
    let has_no_group = progress.groups == 0 && store.revision().0 > 1;
    let stored = Settings::read(&store.view().pin(), &path)?;
    let is_copy = has_no_group || (progress.groups == 0 && stored.is_some());
    let entries = wal.replay(progress.next_index).map_err(|error| match error {
        revd_wal::Error::Missing { .. } => mismatch(&path),
        error => Error::of_wal(error, &path),
    });
    replay_into(&mut store, entries?, &mut progress, &path)?;
    // The WAL does not say which compactions the application has requested.
    store.remove_compacted();
    let mut settings = stored.unwrap_or_else(|| first_settings(&store));
    settings.options = options.remembered.or(settings.options);
    // The original may have continued. So may an earlier release in this copy, which is harmless.
    settings.must_skip |= is_copy;
    settings.options.check()?;
    if settings.must_skip {
        // The IDs of the lost leases may still be in use too.
        progress.last_lease = progress.last_lease.max(super::leases::now().as_micros() as i64);
    }
    let unchanged = settings.options.retention.is_none().then(|| store.revision().0);
    let mut writer = Writer::new(store, wal, path, options, (progress, settings));
    writer.limits.unchanged = unchanged;
    Ok(writer)
}

fn first_settings(store: &Store) -> Settings {
    Settings::first(&store.view().snapshot(), store.bytes_in_use())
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
    Progress::decode(metadata).ok_or_else(|| Error::newer_release(path))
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
pub(super) fn replay(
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

pub(super) fn check_exists(disk: &dyn Disk, dir: &Path) -> Result<()> {
    match disk.exists(&dir.join(TREE))? {
        true => Ok(()),
        false if disk.exists(&dir.join(WAL))? => Err(Error::missing(&dir.join(TREE))),
        false => Err(Error::Invalid(format!("{} has no `Db`", dir.display()))),
    }
}

pub(super) fn repair(dir: &Path, mut options: Options) -> Result<RepairReport> {
    // A rebuild of the index finds damaged leaves.
    options.store.loads_image = false;
    let (disk, wal_dir) = (&options.disk, dir.join(WAL));
    check_exists(&**disk, dir)?;
    let mut report = RepairReport { corruption: Vec::new(), revision: 0, saved_files: Vec::new() };
    match open(dir, &options) {
        Err(Error::Corrupt(_)) => {}
        // Corruption in entries that the tree has already is no reason to drop later ones.
        opened => return Ok(RepairReport { revision: opened?.store.revision().0, ..report }),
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
        }
        replayed => replayed?,
    }
    let settings = Settings::read(&store.view().pin(), &path)?;
    let settings =
        Settings { must_skip: true, ..settings.unwrap_or_else(|| first_settings(&store)) };
    let saved = settings.put(&mut store).and_then(|()| store.save(&progress.encode()));
    saved.map_err(|fatal| Error::of_store(fatal, &path))?;
    Ok(RepairReport { revision: store.revision().0, ..report })
}
