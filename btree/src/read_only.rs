//! Read-only access to a B+tree file that another process may be writing.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use revd_disk::{Access, Disk, File, Kind, Open};

use crate::format::BLOCK_BYTES;
use crate::marks::{UNDECIDED, location_of};
use crate::open::{Root, check_header, load_state, read_slots, recover};
use crate::pages::Pages;
use crate::reader::{Pin, PublishedState, Reader, State};
use crate::{Key, OpenError, OpenReport, Options};

/// The number of attempts to read the root slots while the writer keeps replacing them.
const ATTEMPTS: u32 = 100;

/// A file opened for reading only, even while another process writes it.
///
/// It reads one checkpoint until [`refresh`](ReadOnly::refresh) switches to a newer one. The writer
/// may still be waiting for that checkpoint's sync. An advisory lock, the *mark*
/// ([`revd_disk::File::mark`]), tells the writer not to reuse the checkpoint's blocks. It is
/// released when the last pin on that checkpoint is dropped, or when the process exits.
///
/// A long-lived reader keeps the blocks of its checkpoint, however often the writer is restarted.
/// The writer of the next checkpoint also keeps those of that one.
///
/// Where the file system has no such locks, the reader takes the writer's lock instead. The file
/// can then be open only once.
pub struct ReadOnly {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    options: Options,
    published: Arc<PublishedState>,
    reader: Reader,
    sequence: u64,
    metadata: Vec<u8>,
    last_key: Option<Key>,
    used_blocks: u64,
}

impl ReadOnly {
    /// Opens a file for reading and changes nothing in it. It selects the same checkpoint as
    /// [`Tree::open`](crate::Tree::open).
    ///
    /// # Errors
    ///
    /// As [`Tree::open`](crate::Tree::open); [`OpenError::Busy`].
    pub fn open(
        disk: Arc<dyn Disk>,
        path: &Path,
        options: Options,
    ) -> Result<(ReadOnly, OpenReport), OpenError> {
        options.validate()?;
        let path = disk.absolute(path)?;
        let (state, (root, used_blocks), opened) = load(&*disk, &path, &options)?;
        let published = PublishedState::new(state);
        let tree = ReadOnly {
            disk,
            path,
            options,
            reader: Reader::new(published.clone()),
            published,
            sequence: root.slot.sequence,
            metadata: root.commit.metadata,
            last_key: root.commit.last_key,
            used_blocks,
        };
        Ok((tree, opened))
    }

    /// Takes the newest checkpoint. Returns false if there is no newer one. Existing pins keep
    /// their state; existing readers see the new state with their next pin. A refresh opens the
    /// file again and checks each node again at its first use, so refresh a few times a second, not
    /// before each read.
    ///
    /// # Errors
    ///
    /// As [`ReadOnly::open`]. The old state stays.
    pub fn refresh(&mut self) -> Result<bool, OpenError> {
        let pages = Arc::clone(&self.published.get().pages);
        let newest = read_slots(&pages)?.slots.first().map(|slot| slot.sequence);
        if newest == Some(self.sequence) || pages.reader_lock.get().is_some() {
            return Ok(false);
        }
        let (state, (root, used_blocks), _) = load(&*self.disk, &self.path, &self.options)?;
        let is_new = root.slot.sequence != self.sequence;
        self.published.replace(state);
        self.sequence = root.slot.sequence;
        self.metadata = root.commit.metadata;
        (self.last_key, self.used_blocks) = (root.commit.last_key, used_blocks);
        Ok(is_new)
    }

    /// Pins the current state for reading.
    pub fn pin(&self) -> Pin<'_> {
        self.reader.pin()
    }

    /// A handle for reading on other threads. It follows each refresh.
    #[must_use]
    pub fn reader(&self) -> Reader {
        self.reader.clone()
    }

    /// The number of the checkpoint that is being read.
    #[must_use]
    pub fn sequence(&self) -> u64 {
        self.sequence
    }

    /// The metadata that the application stored with this checkpoint.
    #[must_use]
    pub fn checkpoint_metadata(&self) -> &[u8] {
        &self.metadata
    }

    /// The bytes of the file that this checkpoint uses.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.used_blocks * BLOCK_BYTES as u64
    }

    /// The last key ever appended to the history.
    #[must_use]
    pub fn last_key(&self) -> Option<Key> {
        self.last_key
    }
}

impl fmt::Debug for ReadOnly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReadOnly")
            .field("file", &self.path)
            .field("sequence", &self.sequence)
            .finish_non_exhaustive()
    }
}

/// Marks the newest intact checkpoint, so that the writer does not reuse its blocks, and loads it,
/// with the number of its blocks.
/// Fact 5 of the pin rule in [`pages`](crate::pages) explains why the slots are read twice.
fn load(
    disk: &dyn Disk,
    path: &Path,
    options: &Options,
) -> Result<(State, (Root, u64), OpenReport), OpenError> {
    let file = disk.open(path, Open::existing(Access::Read))?;
    if file.len()? > options.map_bytes {
        return Err(OpenError::Options("map_bytes is less than the length of the file"));
    }
    let pages = Arc::new(Pages::new(path.to_owned(), file, None, options.map_bytes)?);
    check_header(&pages, options)?;
    let second = disk.open(path, Open::existing(Access::Read))?;
    let location = Arc::clone(pages.location_mark.get_or_init(|| second));
    mark(disk, &pages, &*location, UNDECIDED)?;
    for attempt in 1..=ATTEMPTS {
        // A slot that is being written may look corrupt. It counts as corrupt only if it stays so.
        let before = read_slots(&pages)?;
        if !before.is_intact() && attempt < ATTEMPTS {
            continue;
        }
        // If neither slot is valid, `recover` reports that below.
        let oldest = before.slots.last().map_or(0, |slot| slot.sequence);
        mark(disk, &pages, &*pages.file, oldest)?;
        let slots = read_slots(&pages)?;
        let newest = slots.slots.first().map_or(0, |slot| slot.sequence);
        if !(oldest..=oldest + 1).contains(&newest) || (!slots.is_intact() && attempt < ATTEMPTS) {
            continue;
        }
        let blocks = (pages.file.len()?.min(options.map_bytes) / BLOCK_BYTES as u64) as u32;
        pages.map_up_to(blocks)?;
        pages.grown_to(blocks);
        let found = recover(&pages, slots, options.owner)?;
        let sequence = found.root.slot.sequence;
        mark(disk, &pages, &*pages.file, sequence)?;
        mark(disk, &pages, &*location, location_of(found.root.slot.commit))?;
        let (state, _) = load_state(pages, &found.root.commit)?;
        let fell_back = found.corruption.is_some();
        return Ok((
            state,
            (found.root, found.map.used()),
            OpenReport { sequence, fell_back, damage: found.corruption },
        ));
    }
    Err(OpenError::Busy { file: path.to_owned() })
}

fn mark(
    disk: &dyn Disk,
    pages: &Pages,
    handle: &dyn File,
    at: u64,
) -> Result<(), revd_disk::Error> {
    match handle.mark(at) {
        Err(error) if error.kind() == Kind::Unsupported => {}
        marked => return marked,
    }
    if pages.reader_lock.get().is_none() {
        let lock = disk.lock(&pages.path)?;
        pages.reader_lock.get_or_init(|| lock);
    }
    Ok(())
}
