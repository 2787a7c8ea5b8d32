//! Memory mappings of sealed segments: WAL files that are no longer appended to.
//!
//! This file has the only `unsafe` code of the crate, and its safety argument.
//!
//! # Why the mapped bytes cannot change
//!
//! A segment is *sealed* when the log continues in the next one. The batches in a sealed segment do
//! not change while any `Arc` of the segment exists:
//!
//! - Entries are written only to the segment that the writer holds. The writer drops that segment
//!   when it seals it, so the writer never holds a sealed segment.
//! - Zeros are written only past the end of the newest segment, under the lock of the segment file
//!   pool. Sealing takes the same lock.
//! - A file is reused only after it has become a [`Spare`](crate::pool::Spare). `Pool::reclaim_one`
//!   turns a segment into a spare only if `Arc::get_mut` has shown that no other `Arc` exists. No
//!   new `Arc` can be created, because the segment has left the log. Files are removed by the same
//!   rule.
//! - This crate never truncates a segment's file or punches holes in it. Each reader holds the lock
//!   of the log's directory, which keeps other instances of this crate out. It is a precondition of
//!   opening a log that no other application changes the files.

#![expect(unsafe_code, reason = "borrowing a slice of a mapped file requires unsafe code")]

use std::sync::Arc;

use revd_disk::{Disk, Error, Mapping};

use crate::segment::Segment;

/// A sealed segment, mapped into memory.
#[derive(Debug)]
pub(crate) struct MappedSegment {
    /// Keeps the file from being used again.
    _segment: Arc<Segment>,
    mapping: Mapping,
    /// The end of the segment's last batch.
    end: u64,
}

impl MappedSegment {
    /// Maps a segment. The caller must know that the segment is sealed.
    pub(crate) fn map(segment: Arc<Segment>, disk: &dyn Disk) -> Result<MappedSegment, Error> {
        let end = segment.end();
        let mapping = segment.file(disk)?.map(end)?;
        Ok(MappedSegment { _segment: segment, mapping, end })
    }

    /// The `len` bytes at `offset`, or fewer if the segment ends before.
    pub(crate) fn bytes(&self, offset: u64, len: usize) -> &[u8] {
        let left = self.end.saturating_sub(offset);
        let len = len.min(usize::try_from(left).unwrap_or(usize::MAX));
        // SAFETY: these bytes are in front of the end of a sealed segment, and `self` holds an
        // `Arc` of that segment. As argued above, the bytes do not change, and the file is not
        // truncated, while `self` lives. The bytes are within the file, because batches were
        // written or read there.
        unsafe { self.mapping.slice(offset.min(self.end), len) }
    }
}
