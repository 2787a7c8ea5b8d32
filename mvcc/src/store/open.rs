//! Creating and opening a store.

use std::path::Path;
use std::sync::{Arc, Weak};

use revd_btree::{Key, Pin, SpaceEstimate, Tree};
use revd_disk::{Disk, Real};

use super::load::{Index, Source};
use super::space::tombstone_space;
use super::tables::{
    FINISHED_COMPACTION_ROW, FORMAT, FORMAT_ROW, LEASES, META, SCHEDULED_COMPACTION_ROW,
};
use super::{Store, lease};
use crate::StoreOptions;
use crate::compaction::{Compaction, Spans};
use crate::error::{Fatal, OpenError};
use crate::gaps::Gaps;
use crate::image::Schedule;
use crate::index::RecentChanges;
use crate::key_value::LeaseId;
use crate::leases::{Lease, LeaseNumbers, LeaseTable};
use crate::lock::RwLock;
use crate::view::{Snapshot, View};
use crate::watch::Hub;

/// Information about how a store was opened.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct OpenReport {
    /// The newest checkpoint was torn, or corrupt with [`StoreOptions::allows_fallback`], so the
    /// one before it was opened.
    pub fell_back: bool,
    /// How many records were read to build the index.
    pub records: u64,
    /// Whether the others came from an image; see [`Store::plan_image`].
    pub used_image: bool,
}

/// The file name that [`Store::open_dir`] uses.
pub(crate) const FILE_NAME: &str = "store";

impl Store {
    /// Opens the store in the directory `dir` at its last checkpoint, creating the directory and
    /// the store if necessary. Use [`Store::create`] and [`Store::open`] to choose the path, the
    /// options or a simulated disk.
    ///
    /// ```
    /// # use revd_mvcc::{Put, Store};
    /// # fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let temp = tempfile::tempdir()?;
    /// # let dir = temp.path().join("data");
    /// let mut store = Store::open_dir(&dir)?;
    /// store.put(&Put::new("fruit", "pear"))??;
    /// store.save(b"")?; // visible and durable
    /// drop(store);
    /// assert_eq!(Store::open_dir(&dir)?.view().get("fruit")?.expect("saved").value, "pear");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Store::create`] and [`Store::open`].
    pub fn open_dir(dir: impl AsRef<Path>) -> Result<Self, OpenError> {
        let (disk, dir) = (Arc::new(Real::new()), dir.as_ref());
        disk.create_dir(dir).map_err(revd_btree::OpenError::from)?;
        let path = dir.join(FILE_NAME);
        match Self::create(disk.clone(), &path, StoreOptions::default(), b"") {
            Err(OpenError::Tree(error)) if error.is_existing_file() => {
                Ok(Self::open(disk, &path, StoreOptions::default())?.0)
            }
            created => created,
        }
    }

    /// Creates an empty store, with `metadata` as the metadata of its first checkpoint. The store
    /// is durable on return. After a crash the file at `path` is either complete or absent.
    ///
    /// # Errors
    /// [`OpenError`] if the file exists or cannot be written. A failed call leaves no new file
    /// behind.
    pub fn create(
        disk: Arc<dyn Disk>,
        path: &Path,
        options: StoreOptions,
        metadata: &[u8],
    ) -> Result<Self, OpenError> {
        let tree = Tree::create_with(Arc::clone(&disk), path, options.tree(), |tree| {
            tree.put_row(META, FORMAT_ROW, &[FORMAT])?;
            Ok(metadata.to_vec())
        })?;
        let snapshot = Snapshot { revision: 1, compacted: -1, ..Snapshot::default() };
        let compaction = Compaction::resume((-1, -1), Spans::new(&options), &snapshot.keys, 1);
        Ok(Self::assemble((disk, tree), snapshot, LeaseNumbers::default(), compaction, options))
    }

    /// Opens a store at its last checkpoint.
    ///
    /// # Errors
    /// [`OpenError`] if the tree cannot be opened or a record cannot be read.
    pub fn open(
        disk: Arc<dyn Disk>,
        path: &Path,
        options: StoreOptions,
    ) -> Result<(Self, OpenReport), OpenError> {
        let (tree, opened) = Tree::open(Arc::clone(&disk), path, options.tree())?;
        check_format(&tree)?;
        let scheduled = read_revision(&tree, SCHEDULED_COMPACTION_ROW)?;
        let finished = read_revision(&tree, FINISHED_COMPACTION_ROW)?;
        let mut numbers = LeaseNumbers::default();
        let mut leases = read_leases(&tree.reader().pin(), &mut numbers)?;
        let (reader, records) = (tree.reader(), tree.stats().records);
        let tree_file = (&reader, tree.path(), records);
        let source =
            Source { tree: tree_file, leases: &leases, floor: scheduled, options: &options };
        let Index { keys, spans, garbage, image_records, read } = source.index(&*disk)?;
        if leases.count() > 0 {
            for (key, entry) in keys.range(b"", None).filter(|(_, entry)| entry.lease() > 0) {
                leases.attach(entry.lease(), entry.pos(), key);
            }
        }
        // Compaction may have removed the newest records, but the revision must never decrease.
        let last = tree.last_key().map_or(0, |key| key.main as i64);
        let revision = last.max(1).max(scheduled).max(finished);
        let mut compaction = Compaction::resume((scheduled, finished), spans, &keys, revision);
        compaction.garbage = garbage;
        let recent = RecentChanges::since(revision);
        let hashes = Arc::default();
        let key_count = keys.weight().live;
        let (compacted, gaps) = (scheduled, Gaps::load(&keys, &tree.reader().pin())?);
        let snapshot =
            Snapshot { keys, key_count, recent, leases, revision, compacted, gaps, hashes };
        let mut store = Self::assemble((disk, tree), snapshot, numbers, compaction, options);
        let ((records, bytes), used_image) = (read, image_records.is_some());
        store.image.opened(image_records.unwrap_or(0), bytes);
        Ok((store, OpenReport { fell_back: opened.fell_back, records, used_image }))
    }

    fn assemble(
        (disk, mut tree): (Arc<dyn Disk>, Tree),
        mut snapshot: Snapshot,
        numbers: LeaseNumbers,
        compaction: Compaction,
        options: StoreOptions,
    ) -> Self {
        if !options.counts_recent_revisions {
            snapshot.recent = RecentChanges::since(i64::MAX);
        }
        let keys = Arc::new(RwLock::new(snapshot.keys.clone()));
        let view = View::new(snapshot.clone().with_keys(()), Arc::clone(&keys), tree.reader());
        let mut tombstones = SpaceEstimate::default();
        snapshot.keys.for_each(|key, entry| {
            if entry.is_live() {
                tombstones.add(tombstone_space(key.len()));
            }
        });
        tree.reserve_for(tombstones);
        Self {
            image: Schedule::new(disk, tree.path(), options.tests_images),
            repack: crate::compaction::Repack::new(&tree.stats()),
            tree,
            tombstones,
            keys,
            has_edited_keys: false,
            recent: snapshot.recent,
            leases: snapshot.leases,
            numbers,
            revision: snapshot.revision,
            gaps: snapshot.gaps,
            pending: Vec::new(),
            is_changed: false,
            compaction,
            sweep_in_flight: Weak::new(),
            removed_records: 0,
            hashes: snapshot.hashes,
            exports: Arc::default(),
            retained_after: i64::MAX,
            retained_readers: Arc::default(),
            hub: Hub::new(view.clone()),
            view,
            next_pin: None,
            prefetched: None,
            put_rejection: None,
            quotas: Default::default(),
            is_poisoned: false,
            head: Vec::new(),
            next_checkpoint_at: std::time::Duration::ZERO,
            options,
        }
    }
}

/// The format row has passed the tree's checksums, so an unknown value means a newer version, not
/// corruption.
fn check_format(tree: &Tree) -> Result<(), OpenError> {
    match tree.row(META, FORMAT_ROW)?.as_deref() {
        Some([FORMAT]) => Ok(()),
        Some([found, ..]) => {
            let file = tree.path().to_owned();
            Err(OpenError::Version { file, found: *found, known: FORMAT })
        }
        _ => {
            Err(Fatal::corrupt_row("the store's format version row is missing or empty".to_owned())
                .into())
        }
    }
}

fn read_revision(tree: &Tree, row: Key) -> Result<i64, Fatal> {
    decode_revision(row, tree.row(META, row)?.as_deref())
}

/// -1 if the row does not exist.
pub(super) fn decode_revision(row: Key, value: Option<&[u8]>) -> Result<i64, Fatal> {
    let Some(value) = value else { return Ok(-1) };
    value.try_into().map(i64::from_le_bytes).map_err(|_| {
        Fatal::corrupt_row(format!(
            "metadata row {}: expected an 8-byte revision, found {} bytes",
            row.main,
            value.len()
        ))
    })
}

pub(super) fn read_leases(pin: &Pin<'_>, numbers: &mut LeaseNumbers) -> Result<LeaseTable, Fatal> {
    let mut leases = LeaseTable::default();
    for row in pin.rows(LEASES, Key::MIN) {
        let (key, row) = row?;
        let id = LeaseId(key.main as i64);
        let lease = Lease::decode(row).filter(|_| key == lease::row(id));
        let bad = || Fatal::corrupt_row(format!("the row of lease {id} cannot be decoded"));
        leases.grant(numbers, id, lease.ok_or_else(bad)?);
    }
    Ok(leases)
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;
    use crate::Put;

    #[test]
    fn opening_reports_its_progress() {
        static REPORTS: Mutex<Vec<(u64, u64)>> = Mutex::new(Vec::new());
        let options = StoreOptions {
            map_bytes: 1 << 30,
            open_progress: |read, total| REPORTS.lock().unwrap().push((read, total)),
            open_progress_bytes: 4_000,
            ..StoreOptions::default()
        };
        let (disk, path) = (Arc::new(revd_disk::Sim::new(1)), Path::new(FILE_NAME));
        let mut store = Store::create(disk.clone(), path, options.clone(), b"").unwrap();
        for _ in 0..10 {
            store.put(&Put::new("key", vec![0; 1_000])).unwrap().unwrap();
        }
        store.save(b"").unwrap();
        drop(store);
        Store::open(disk, path, options).unwrap();
        assert_eq!(*REPORTS.lock().unwrap(), [(4, 10), (8, 10)]);
    }
}
