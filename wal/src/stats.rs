//! The counters that a log reports.

/// Counters of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// The number of segments in the log.
    pub segments: usize,
    /// The number of spare files, which wait to become segments.
    pub spares: usize,
    /// The disk space of the segments, in bytes.
    pub capacity_bytes: u64,
    /// The part of this space that is written. A segment that was sealed before the log was opened
    /// counts with its full length until it is read.
    pub used_bytes: u64,
    /// The bytes past the end of the log, in its newest segment, that maintenance has filled with
    /// zeros.
    pub filled_ahead_bytes: u64,
    /// The number of batches appended since the log was opened, truncations included.
    pub appended_batches: u64,
    /// The number of entries appended since the log was opened.
    pub appended_entries: u64,
    /// The bytes that these batches take, in whole blocks of 4096.
    pub appended_bytes: u64,
    /// The number of write operations for these batches.
    pub writes: u64,
    /// The allocated bytes that appends can still use on a full disk: the rest of the newest
    /// segment, and the spares. A batch cannot span two files.
    pub available_bytes: u64,
}

/// What a log has written, apart from one header per segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BytesWritten {
    /// The bytes of all batches, in whole blocks of 4096.
    pub batches: u64,
    /// The bytes of new files that maintenance has filled with zeros. Recycled files need none.
    pub zeros: u64,
}
