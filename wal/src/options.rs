//! The options for opening a WAL, and their validation.

use revd_disk::BLOCK;
use thiserror::Error;

use crate::format::NUMBER_MAX;

/// The settings of a log. Start from [`Options::default`] and change what you need.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Options {
    /// The full length of a segment file: a multiple of 4096, at least 16 KiB. A batch that does
    /// not fit gets a larger segment of its own. Default: 64 MiB.
    pub segment_bytes: u64,
    /// The length of the first segment of a new or reset log; all later ones have the full length.
    /// The same limits apply as to `segment_bytes`. Default: `None`, which means that segments
    /// start at 1 MiB and grow with the log, unless `spares_min` is set.
    pub first_segment_bytes: Option<u64>,
    /// The store ID. [`Wal::open`](crate::Wal::open) rejects a log that was created with another
    /// ID, which detects mixed-up directories. Default: zeros.
    pub owner: [u8; 16],
    /// The seed of the segments' salts, ideally random. A salt distinguishes the batches of a
    /// segment from stale ones in a recycled file. Default: 0.
    pub salt_seed: u64,
    /// The index of the first entry of a new log, at most 2^62. An existing log ignores it.
    /// Default: 1.
    pub first_index: u64,
    /// The number of released segments that are kept for reuse. Others are removed. Default: 2.
    pub spares_max: usize,
    /// The number of spare files, up to `spares_max`, that [`Wal::maintain`](crate::Wal::maintain)
    /// keeps allocated once 1/8 of the first segment is used. They cost no writes, and maintenance
    /// reports a full disk while the log still has space. Default: 0.
    pub spares_min: usize,
    /// The number of bytes past the end of the log that [`Wal::maintain`](crate::Wal::maintain)
    /// fills with zeros, continuing into the next segment, unless the recent batches average more
    /// than 128 KiB. Default: 8 MiB, roughly 100 ms of appending at full speed.
    pub fill_ahead_bytes: u64,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            segment_bytes: 64 << 20,
            first_segment_bytes: None,
            owner: [0; 16],
            salt_seed: 0,
            first_index: 1,
            spares_max: 2,
            spares_min: 0,
            fill_ahead_bytes: 8 << 20,
        }
    }
}

/// The size from which segments grow.
const FIRST_BYTES: u64 = 1 << 20;

/// The smallest segment has a header and three blocks.
const SEGMENT_BYTES_MIN: u64 = 4 * BLOCK as u64;

impl Options {
    /// Checks that every field is in its range.
    ///
    /// # Errors
    ///
    /// The first field that is out of its range.
    pub fn validate(&self) -> Result<(), InvalidOptions> {
        for found in [self.segment_bytes, self.origin_bytes()] {
            if !(SEGMENT_BYTES_MIN..=NUMBER_MAX).contains(&found)
                || !found.is_multiple_of(BLOCK as u64)
            {
                return Err(InvalidOptions::SegmentBytes { found });
            }
        }
        if self.first_index == 0 || self.first_index > NUMBER_MAX {
            return Err(InvalidOptions::FirstIndex);
        }
        Ok(())
    }

    /// The size of the first segment of a new or reset log, unless it uses a spare file.
    pub(crate) fn origin_bytes(&self) -> u64 {
        self.first_segment_bytes.unwrap_or(self.grown_bytes(0))
    }

    /// The size of the segments of a log that has use for `wanted` bytes in each.
    pub(crate) fn grown_bytes(&self, wanted: u64) -> u64 {
        if self.first_segment_bytes.is_some() || self.spares_min > 0 || wanted >= self.segment_bytes
        {
            return self.segment_bytes;
        }
        (1 << wanted.max(FIRST_BYTES).ilog2()).min(self.segment_bytes)
    }
}

/// A field of [`Options`] that is out of its range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum InvalidOptions {
    /// The length of a segment is out of its range, or no multiple of a block.
    #[error(
        "segment_bytes is {found}, but must be a multiple of {BLOCK} between {SEGMENT_BYTES_MIN} \
         and {NUMBER_MAX}"
    )]
    SegmentBytes {
        /// The length in the options.
        found: u64,
    },
    /// The first index is 0 or above 2^62. Indexes begin at 1, because an empty log has the last
    /// index `first - 1`. They begin at 2^62 at most, so that no index overflows.
    #[error("first_index must be between 1 and {NUMBER_MAX}")]
    FirstIndex,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_valid_and_out_of_range_values_are_rejected() {
        let options = Options::default();
        assert_eq!(options.validate(), Ok(()));
        for segment_bytes in [0, 4096, 12288, 16385, u64::MAX - 4095] {
            let options = Options { segment_bytes, ..options.clone() };
            let expected = InvalidOptions::SegmentBytes { found: segment_bytes };
            assert_eq!(options.validate(), Err(expected));
        }
        let options = Options { first_index: 0, ..options };
        assert_eq!(options.validate(), Err(InvalidOptions::FirstIndex));
    }
}
