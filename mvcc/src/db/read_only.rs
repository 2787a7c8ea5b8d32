//! Reads a store that another process may be writing.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use revd_btree::{Key, Pin, ReadOnly};
use revd_disk::Disk;

use super::error::{Call, Error, Result};
use super::format::Group;
use super::leases::{DEADLINES, RENEWED, time_left};
use super::open::{TREE, WAL, check_exists, read_progress, replay};
use super::options::{self, Options};
use super::overlay::Writes;
use super::scope::{Layout, Scope};
use super::settings::Settings;
use super::snapshot::Snapshot;
use crate::{Change, Fatal, LeaseId};

/// How often a read is tried while a writer removes the entries that it needs.
const READ_ATTEMPTS: u32 = 10;

/// A store that is read without changing or locking any file. On Linux, this also works while
/// another process writes.
///
/// It has the calls of a [`Snapshot`], for the state at the opening or at the last
/// [`refresh`](ReadOnlyDb::refresh). That lacks the keys whose lease had expired by then.
///
/// ```
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let dir = tempfile::tempdir()?;
/// let db = revd_mvcc::Db::open(&dir)?;
/// let mut reader = revd_mvcc::ReadOnlyDb::open(&dir)?;
/// db.put("greeting", "hello")?;
/// reader.refresh()?;
/// assert_eq!(reader.get("greeting")?.unwrap(), "hello");
/// # Ok(())
/// # }
/// ```
pub struct ReadOnlyDb {
    disk: Arc<dyn Disk>,
    /// The random number of the store, which a backup in its place does not have.
    id: u64,
    state: Snapshot,
}

impl ReadOnlyDb {
    /// Opens the store in `dir`. That takes time in proportion to the number of keys.
    ///
    /// # Errors
    /// As [`Db::open`](super::Db::open); [`Error::Invalid`] if there is no store.
    pub fn open(dir: impl AsRef<Path>) -> Result<Self> {
        Self::open_with(dir, Options::default())
    }

    /// Like [`ReadOnlyDb::open`], on the [disk](Options::disk) of `options`.
    ///
    /// # Errors
    /// As [`ReadOnlyDb::open`].
    pub fn open_with(dir: impl AsRef<Path>, options: Options) -> Result<Self> {
        let dir = options.disk.absolute(dir.as_ref())?;
        check_exists(&*options.disk, &dir)?;
        Self::read(options.disk, &dir.join(TREE), None)
    }

    /// Moves on to the store's current state. That reads the changes since the last one, and up to
    /// about 16 MiB of the WAL. It takes as long as an opening if those changes were compacted.
    ///
    /// # Errors
    /// As [`ReadOnlyDb::open`]. The state is then unchanged.
    pub fn refresh(&mut self) -> Result<()> {
        *self = Self::read(Arc::clone(&self.disk), self.state.path(), Some(self))?;
        Ok(())
    }

    /// The state that it has now, which a refresh does not change.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        self.state.clone()
    }

    fn read(disk: Arc<dyn Disk>, path: &Path, earlier: Option<&Self>) -> Result<Self> {
        let failed = |fatal| Error::of_store(fatal, path).of_call(Call::OpenReadOnly);
        let (tree, id, changes, logged) =
            read_files(&disk, path).map_err(|error| error.of_call(Call::OpenReadOnly))?;
        let earlier = earlier.filter(|it| it.id == id).map(|it| &*it.state.state);
        let (source, compacted) = ((&*disk, path, &options::for_store()), logged.compacted);
        let state =
            crate::store::read_state(source, &tree, (&changes, compacted.unwrap_or(-1)), earlier);
        let (state, pin) = (state.map_err(failed)?, tree.reader().pin_owned());
        let settings = Settings::read(&pin, path)?;
        let layout = settings.map_or_else(|| Layout::around(&state.keys), |it| it.layout);
        let expired = expired_leases(&pin, &logged).map_err(failed)?;
        let scope = Scope::new(path.into(), layout);
        let mut state = Snapshot::new(Arc::new(state), pin, Some(changes.into()), scope);
        state.writes =
            deletions(&state, &expired).map_err(failed)?.map(|it| Arc::new(Mutex::new(it)));
        Ok(Self { disk, id, state })
    }
}

impl Deref for ReadOnlyDb {
    type Target = Snapshot;

    fn deref(&self) -> &Snapshot {
        &self.state
    }
}

impl fmt::Debug for ReadOnlyDb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ReadOnlyDb").field(&self.state).finish()
    }
}

/// The last checkpoint, the store's random number, the changes since, and their other effects.
fn read_files(disk: &Arc<dyn Disk>, path: &Path) -> Result<(ReadOnly, u64, Vec<Change>, Group)> {
    let failed = |error: revd_btree::OpenError| Error::of_open(error.into(), path);
    let opened = ReadOnly::open(Arc::clone(disk), path, options::for_store().tree());
    let (mut tree, mut attempts) = (opened.map_err(failed)?.0, 1..READ_ATTEMPTS);
    loop {
        let mut progress = read_progress(tree.checkpoint_metadata(), path)?;
        let (mut changes, mut all) = (Vec::new(), Group::default());
        let wal = path.with_file_name(WAL);
        let entries = revd_wal::replay_read_only(Arc::clone(disk), &wal, progress.next_index);
        let replayed = entries.map_err(Error::of_wal_open).and_then(|entries| {
            replay(entries, &mut progress, path, |group, more| {
                changes.extend(more);
                all.compacted = group.compacted.or(all.compacted);
                all.deadlines.extend(&group.deadlines);
                all.deadlines.extend(group.revoked.iter().map(|lease| (*lease, RENEWED)));
                Ok(())
            })
        });
        match replayed {
            Err(_) if attempts.next().is_some() => _ = tree.refresh().map_err(failed)?,
            replayed => return replayed.map(|()| (tree, progress.id, changes, all)),
        }
    }
}

/// The leases that the next opening would revoke, in order.
fn expired_leases(pin: &Pin<'_>, logged: &Group) -> Result<Vec<LeaseId>, Fatal> {
    let mut left = BTreeMap::new();
    for row in pin.rows(DEADLINES, Key::MIN) {
        let (key, row) = row?;
        left.insert(LeaseId(key.main as i64), time_left(row));
    }
    left.extend(logged.deadlines.iter().map(|(id, at)| (*id, time_left(&at.to_le_bytes()))));
    left.retain(|_, left| left.is_some_and(|left| left.is_zero()));
    Ok(left.into_keys().collect())
}

/// The deletions of the keys of these leases, if there are any leases.
fn deletions(state: &Snapshot, leases: &[LeaseId]) -> Result<Option<Writes>, Fatal> {
    if leases.is_empty() {
        return Ok(None);
    }
    let (mut writes, context) = (Writes::default(), state.context());
    for (key, _) in state.state.keys.range(b"", None).filter(|(_, entry)| entry.lease() > 0) {
        let found = context.get(key, state.revision() as u64)?;
        if found.is_some_and(|kv| leases.binary_search(&LeaseId(kv.lease)).is_ok()) {
            writes.delete(&state.state, key);
        }
    }
    Ok(Some(writes))
}
