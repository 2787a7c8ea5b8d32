//! Raft's stable storage: the WAL with the log entries, and the vote file.
//!
//! Each WAL record is one Raft entry with the same index, encoded as described in `FORMAT.md` of
//! `revd-raft`.
//!
//! Changes are persisted in this order: a new term or vote, the truncation of conflicting entries,
//! and then the new entries. A crash may leave any prefix of these steps. Each prefix is a valid
//! state, because the member sends nothing that depends on them until all steps are durable.

use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use revd_disk::Disk;
use revd_raft::{Entry, EntryKind, HardState, Index, Persist};
use revd_wal::{Payload, Recovery, Wal};

use crate::error::{Fatal, OpenError};
use crate::raft_log::vote::{Identity, VoteFile};

/// The name of the WAL directory in the data directory.
pub const FOLDER: &str = "wal";

/// The size of the header in front of an entry's data.
const RECORD_HEADER_BYTES: usize = Entry::HEADER_BYTES;

/// One member's WAL and vote file.
#[derive(Debug)]
pub struct LogStore {
    wal: Wal,
    vote: Mutex<VoteFile>,
    /// Raft still waits for these. It has one fetch at most for each peer, and one for itself.
    pub(crate) failed_fetches: Mutex<Vec<revd_raft::Fetch>>,
}

/// The file sizes of a member's WAL.
#[must_use]
pub fn wal_options() -> revd_wal::Options {
    let mut options = revd_wal::Options::default();
    options.segment_bytes = 16 << 20;
    // A member with few writes needs only this file.
    options.first_segment_bytes = Some(8 << 20);
    // On a full disk, deletions and compactions use these until older segments are released.
    options.spares_min = 2;
    // Enough for what one checkpoint releases, so that no file is zero-filled twice.
    options.spares_max = 8;
    options.fill_ahead_bytes = 2 << 20;
    options
}

impl LogStore {
    /// Opens the WAL in `dir`, for the member that owns the vote file.
    ///
    /// # Errors
    /// [`OpenError::Log`] if the WAL is corrupt or belongs to another member, or an I/O error.
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        vote: VoteFile,
        mut options: revd_wal::Options,
    ) -> Result<(Self, Recovery), OpenError> {
        options.owner = vote.identity().owner();
        let (wal, recovery) = Wal::open(disk, &dir.join(FOLDER), options)?;
        Ok((Self::new(wal, vote), recovery))
    }

    pub(crate) fn new(wal: Wal, vote: VoteFile) -> Self {
        Self { wal, vote: Mutex::new(vote), failed_fetches: Mutex::default() }
    }

    /// The identity of the member that owns the log.
    pub fn identity(&self) -> Identity {
        self.vote.lock().identity()
    }

    /// The newest durable term and vote.
    pub fn hard_state(&self) -> HardState {
        self.vote.lock().state()
    }

    /// Persists the term and vote, the truncation and the entries, in that order.
    ///
    /// # Errors
    /// Unless [`Fatal::is_full`], the member must stop: it is unknown what has become durable.
    pub fn persist(&self, persist: &Persist) -> Result<(), Fatal> {
        if let Some(state) = persist.hard_state {
            self.vote.lock().store(state)?;
        }
        if let Some(from) = persist.truncate_from {
            self.wal.truncate_suffix(from.0)?;
        }
        let Some(first) = persist.entries.first() else { return Ok(()) };
        let records: Vec<Record<'_>> = persist.entries.iter().map(Record::of).collect();
        Ok(self.wal.append(first.index.0, &records)?)
    }

    /// Reads at least one entry, and then as many as fit in `max_bytes`.
    ///
    /// # Errors
    /// A WAL error, including when the WAL does not hold the requested entries.
    pub fn read(&self, first: Index, last: Index, max_bytes: usize) -> Result<Vec<Entry>, Fatal> {
        let records = self.wal.read(first.0, last.0, max_bytes)?;
        (first.0..)
            .zip(records)
            .map(|(index, record)| {
                decode(index, record).ok_or_else(|| {
                    Fatal::Consensus(format!("WAL record {index} is not a valid Raft entry"))
                })
            })
            .collect()
    }

    /// Whether the log holds all of these entries.
    pub(crate) fn holds(&self, first: Index, last: Index) -> bool {
        let (begin, end) = self.wal.bounds();
        begin <= first.0 && last.0 <= end
    }

    /// The underlying WAL.
    pub fn wal(&self) -> &Wal {
        &self.wal
    }
}

/// An entry as a WAL record. Borrows the entry's data.
pub(crate) struct Record<'a> {
    header: [u8; RECORD_HEADER_BYTES],
    data: &'a [u8],
}

impl Record<'_> {
    pub(crate) fn of(entry: &Entry) -> Record<'_> {
        Record { header: entry.header(), data: &entry.data }
    }
}

impl Payload for Record<'_> {
    fn parts(&self) -> [&[u8]; 2] {
        [&self.header, self.data]
    }
}

/// Decodes a record. `None` if it is not a valid Raft entry.
pub(crate) fn decode(index: u64, record: Vec<u8>) -> Option<Entry> {
    Entry::decode(Index(index), record.into()).ok()
}

/// The code of an entry kind in the state hash.
pub(crate) fn kind_number(kind: EntryKind) -> u8 {
    match kind {
        EntryKind::Normal => 0,
        EntryKind::Configuration => 1,
        EntryKind::Empty => 2,
    }
}
