//! The kinds of reads on blocking threads, by their cost.

use super::{long_reads_max, turn};

/// The maximum number of short reads of one connection that wait for the disk at a time. That is
/// enough to keep an SSD busy.
const SHORT_COLD_READS_MAX: usize = 32;

/// The work of a medium read: about 30,000 small records, or 30 ms.
const MEDIUM_UNITS: usize = 1 << 16;

/// A kind of read on a blocking thread. Each has its own permits, so that a read that waits for
/// the disk delays no cached one, and a longer read no shorter one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadClass {
    ShortCold,
    MediumCached,
    MediumCold,
    LongCached,
    LongCold,
}

impl ReadClass {
    /// In the order of their discriminants.
    pub(super) const ALL: [Self; 5] =
        [Self::ShortCold, Self::MediumCached, Self::MediumCold, Self::LongCached, Self::LongCold];

    /// The work of a short read: about 250 small records. If they are cached, it needs no thread.
    pub(crate) const SHORT_UNITS: usize = 512;

    pub(crate) const fn may_wait(self) -> bool {
        !matches!(self, Self::MediumCached | Self::LongCached)
    }

    /// The work after which a read is repeated in a longer class.
    pub(crate) const fn units_max(self) -> usize {
        match self {
            // It repeats any read that a step allows, which must not end sooner for being cold.
            Self::ShortCold => turn::STEP_UNITS,
            Self::MediumCached | Self::MediumCold => MEDIUM_UNITS,
            Self::LongCached | Self::LongCold => usize::MAX,
        }
    }

    /// The class for a read that was too long for this one, or else has missed the page cache.
    pub(crate) const fn next(self, is_too_long: bool) -> Self {
        match (self, is_too_long) {
            (Self::ShortCold, _) | (Self::MediumCached, false) => Self::MediumCold,
            (Self::MediumCached, true) => Self::LongCached,
            (Self::MediumCold | Self::LongCached | Self::LongCold, _) => Self::LongCold,
        }
    }

    /// The maximum number of concurrent reads of one connection. All connections get twice as many.
    pub(super) fn reads_max(self) -> usize {
        if self == Self::ShortCold { SHORT_COLD_READS_MAX } else { long_reads_max() }
    }
}
