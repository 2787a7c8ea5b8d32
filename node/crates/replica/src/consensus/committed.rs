//! What consensus hands to the state machine, and what it gets back.

use bytes::Bytes;
use revd_raft::{Configuration, Entry, EntryKind, Position};

use crate::command::Command;
use crate::command::entry::{DecodedEntry, EntryError};
use crate::planted::{Bug, planted};

/// A committed entry, to be applied.
#[derive(Debug)]
pub struct Committed {
    /// The index and term of the entry.
    pub position: Position,
    /// The Raft entry kind.
    pub kind: EntryKind,
    /// The encoded command.
    pub data: Bytes,
    /// The cached command, if this member proposed it.
    pub(super) decoded: Option<DecodedEntry>,
}

impl Committed {
    /// Wraps an entry that was read from the log.
    pub(crate) fn read(entry: Entry) -> Self {
        Self { position: entry.position(), kind: entry.kind, data: entry.data, decoded: None }
    }

    /// Returns the cached command if there is one, and otherwise decodes the entry.
    ///
    /// # Errors
    /// [`EntryError`] if this version cannot decode the entry.
    pub(crate) fn take_decoded(&mut self) -> Result<DecodedEntry, EntryError> {
        match self.decoded.take() {
            Some(mut kept) => {
                if let Command::Put(put) = &mut kept.command
                    && planted(Bug::ForgetLeaseOfOwn)
                {
                    put.lease = 0;
                }
                if !planted(Bug::KeepAcrossTerms) && !planted(Bug::ForgetLeaseOfOwn) {
                    debug_assert_eq!(
                        DecodedEntry::decode(&self.data).map(|d| d.command).as_ref(),
                        Ok(&kept.command),
                        "the cached command for {:?} differs from the one in the log",
                        self.position
                    );
                }
                Ok(kept)
            }
            None => DecodedEntry::decode(&self.data),
        }
    }

    /// Caches a decoded command for the next [`Committed::take_decoded`].
    pub(crate) fn keep(&mut self, decoded: DecodedEntry) {
        self.decoded = Some(decoded);
    }
}

/// The result of a configuration change, the same on every member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reconfigured {
    /// The new configuration.
    To(Configuration),
    /// The change was rejected, and the configuration stays the same.
    Rejected,
}
