//! Chooses which unsynced changes survive a simulated power loss.

use std::path::Path;

/// The result of a power loss: how many pending changes there were, and how many survived. See
/// [`Sim::recover`].
///
/// A change is one sector of one write, one change of a file's length, or one change of a
/// directory.
///
/// [`Sim::recover`]: super::Sim::recover
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Survivors {
    /// The number of pending changes.
    pub pending: u64,
    /// The number of pending changes that survived.
    pub kept: u64,
    /// A hash of the surviving changes that determine the content of the disk. A change does not
    /// count if a later one overwrites it, or if it is in an unlinked file or past the end of its
    /// file. So two outcomes of one crash with equal digests left the same disk, barring a 64-bit
    /// collision.
    pub digest: u64,
}

impl Survivors {
    pub(super) fn count(&mut self, pending: u64, kept: u64) {
        self.pending += pending;
        self.kept += kept;
    }

    /// Adds a survivor to the digest, identified by these numbers. The order of the calls does not
    /// matter.
    pub(super) fn digest(&mut self, change: [u64; 4]) {
        let hash = change.into_iter().fold(0, |hash, number| mix(hash ^ number));
        self.digest = self.digest.wrapping_add(hash);
    }
}

/// A hash of a path.
pub(super) fn number_of(path: &Path) -> u64 {
    path.as_os_str().as_encoded_bytes().iter().fold(0, |hash, &byte| mix(hash ^ u64::from(byte)))
}

/// The output function of SplitMix64: spreads a number over all 64 bits.
fn mix(number: u64) -> u64 {
    let mut mixed = number.wrapping_add(GOLDEN);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// The increment of SplitMix64.
const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;

/// A small, deterministic random number generator (SplitMix64).
#[derive(Clone, Debug)]
pub(super) struct Random(u64);

impl Random {
    pub(super) fn new(seed: u64) -> Random {
        Random(seed)
    }

    pub(super) fn next(&mut self) -> u64 {
        let mixed = mix(self.0);
        self.0 = self.0.wrapping_add(GOLDEN);
        mixed
    }

    /// A number below `bound`.
    pub(super) fn below(&mut self, bound: u64) -> u64 {
        assert!(bound > 0, "the bound must be positive");
        self.next() % bound
    }
}

/// How a power loss chooses the surviving changes. Independent coin tosses would hardly ever
/// produce the simple cases (nothing survives, everything, or a prefix), which expose most bugs.
#[derive(Clone, Debug)]
pub(super) enum Survival {
    Nothing,
    Everything,
    /// All changes before this moment.
    Before(u64),
    /// Each change survives independently, with this probability out of 256.
    Each(u8),
}

impl Survival {
    /// Chooses one of these strategies. `oldest` is the number of the first pending change, `now`
    /// the number of the next change.
    pub(super) fn choose(random: &mut Random, oldest: u64, now: u64) -> Survival {
        match random.below(8) {
            0 => Survival::Nothing,
            1 => Survival::Everything,
            2 | 3 => Survival::Before(oldest + random.below(now.saturating_sub(oldest) + 1)),
            4 => Survival::Each(32),
            5 => Survival::Each(224),
            _ => Survival::Each(128),
        }
    }

    /// Decides whether one change, or one sector of it, survives.
    pub(super) fn survives(&self, order: u64, random: &mut Random) -> bool {
        match self {
            Survival::Nothing => false,
            Survival::Everything => true,
            Survival::Before(moment) => order < *moment,
            Survival::Each(chance) => random.below(256) < u64::from(*chance),
        }
    }
}
