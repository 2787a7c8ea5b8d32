//! The corruption check: compares the state hashes of several members at the same log index. A
//! *state hash* is a rolling hash of all changes applied up to that index.
//!
//! Each member keeps a [`HashHistory`]: the hashes of its 64 latest entries, and further back the
//! hash of every 1,024th entry. Members report their hashes at slightly different times. Under
//! light load their latest 64 entries overlap; under heavy load they may not, but the members still
//! share some of the multiples of 1,024.
//!
//! A member requests the hashes of all its peers and then checks *itself* (`compare`). It has
//! diverged if more than half of all members agree on a different hash at the same index. Only a
//! majority is trusted, so a leader can find itself corrupt like any other member.
//!
//! If all members have responded and no majority agrees, some member has diverged, but it is
//! unknown which.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;

/// The number of latest entries whose hashes are kept.
const RECENT_HASHES_MAX: usize = 64;

/// Entries whose index is a multiple of this number are sampled, and their hashes kept longer.
const SAMPLE_INTERVAL_ENTRIES: u64 = 1_024;

/// The number of sampled hashes that are kept; they cover 131,072 entries.
const SAMPLED_HASHES_MAX: usize = 128;

/// The state hash after an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HashAt {
    /// The index of the entry.
    pub index: u64,
    /// The hash.
    pub hash: u64,
}

/// One member's recent and sampled state hashes, for comparison with its peers.
#[derive(Clone, Debug, Default)]
pub struct HashHistory {
    recent: VecDeque<HashAt>,
    sampled: VecDeque<HashAt>,
}

impl HashHistory {
    /// Adds the hash of the next entry.
    pub(crate) fn push(&mut self, index: u64, hash: u64) {
        let at = HashAt { index, hash };
        if self.recent.len() == RECENT_HASHES_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back(at);
        if index.is_multiple_of(SAMPLE_INTERVAL_ENTRIES) {
            if self.sampled.len() == SAMPLED_HASHES_MAX {
                self.sampled.pop_front();
            }
            self.sampled.push_back(at);
        }
    }

    /// All retained hashes, sorted by index.
    pub fn hashes(&self) -> Vec<HashAt> {
        let first = self.recent.front().map_or(u64::MAX, |at| at.index);
        let sampled = self.sampled.iter().filter(|at| at.index < first);
        sampled.chain(&self.recent).copied().collect()
    }
}

/// The result of a corruption check, for the member that ran it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// Too few members have a hash at any index for which this member has one.
    Unknown,
    /// This member has the same hash as a majority.
    Agrees,
    /// A majority agrees on a different hash.
    Differs(Difference),
    /// All members have a hash at this index, and no majority agrees.
    Split {
        /// The index of the entry.
        index: u64,
        /// The members with their hashes.
        hashes: Vec<(u64, u64)>,
    },
}

/// How a member differs from a majority.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The newest entry that could be compared. The state diverged at or before this entry.
    pub index: u64,
    /// This member's hash at that entry.
    pub own: u64,
    /// The majority's hash.
    pub agreed: u64,
    /// The members that have the majority's hash.
    pub by: Vec<u64>,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { index, own, agreed, by } = self;
        write!(f, "its state hash after entry {index} is {own:016x}, but the hash of members ")?;
        for (n, member) in by.iter().enumerate() {
            write!(f, "{}{member:x}", if n > 0 { ", " } else { "" })?;
        }
        write!(f, " is {agreed:016x}")
    }
}

/// Compares a member's `own` hashes with those of the `others` that have responded. `members` is
/// the cluster size. All hashes must be sorted by index.
pub(crate) fn compare(
    (me, own): (u64, &[HashAt]),
    others: &[(u64, Vec<HashAt>)],
    members: usize,
) -> Comparison {
    for HashAt { index, hash } in own.iter().rev().copied() {
        let there = |hashes: &Vec<HashAt>| {
            let position = hashes.binary_search_by_key(&index, |at| at.index).ok()?;
            Some(hashes[position].hash)
        };
        let found = others.iter().filter_map(|(id, hashes)| Some((*id, there(hashes)?)));
        let hashes: Vec<(u64, u64)> = found.chain([(me, hash)]).collect();
        let mut agreed: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
        for (id, hash) in &hashes {
            agreed.entry(*hash).or_default().push(*id);
        }
        let is_split = agreed.len() > 1 && hashes.len() >= members;
        match agreed.into_iter().find(|(_, by)| 2 * by.len() > members) {
            Some((agreed, _)) if agreed == hash => return Comparison::Agrees,
            Some((agreed, by)) => {
                return Comparison::Differs(Difference { index, own: hash, agreed, by });
            }
            None if is_split => return Comparison::Split { index, hashes },
            None => {}
        }
    }
    Comparison::Unknown
}

#[cfg(test)]
mod tests {
    use super::*;

    fn history(entries: std::ops::RangeInclusive<u64>, wrong_from: u64) -> Vec<HashAt> {
        let mut history = HashHistory::default();
        entries.for_each(|index| history.push(index, index + u64::from(index >= wrong_from)));
        history.hashes()
    }

    fn correct(last: u64) -> Vec<HashAt> {
        history(1..=last, u64::MAX)
    }

    #[test]
    fn the_history_is_bounded_and_sorted() {
        let hashes = correct(1_000_000);
        assert_eq!(hashes.len(), RECENT_HASHES_MAX + SAMPLED_HASHES_MAX);
        assert!(hashes.is_sorted());
        assert_eq!(hashes.last(), Some(&HashAt { index: 1_000_000, hash: 1_000_000 }));
        assert_eq!(correct(1_030).len(), RECENT_HASHES_MAX, "a sampled entry is listed once");
        assert_eq!(correct(3).len(), 3);
    }

    #[test]
    fn a_member_finds_out_whether_it_differs_from_a_majority() {
        let others = [(2, correct(5_000)), (3, correct(4_990))];
        assert_eq!(compare((1, &correct(5_000)), &others, 3), Comparison::Agrees);
        let own = history(1..=5_000, 4_995);
        // Member 3 lags: at index 4,990 all agree, at 5,000 there is no majority.
        assert_eq!(compare((1, &own), &others, 3), Comparison::Agrees);
        let others = [(2, correct(5_000)), (3, correct(5_000))];
        let expected = Difference { index: 5_000, own: 5_001, agreed: 5_000, by: vec![2, 3] };
        assert_eq!(compare((1, &own), &others, 3), Comparison::Differs(expected));
        // Member 2 finds no difference, either.
        let others = [(1, own), (3, correct(5_000))];
        assert_eq!(compare((2, &correct(5_000)), &others, 3), Comparison::Agrees);
    }

    #[test]
    fn members_far_apart_are_compared_at_sampled_indexes() {
        let others = [(2, correct(10_000)), (3, correct(20_000))];
        let own = history(1..=3_000, 1_500);
        let expected = Difference { index: 2_048, own: 2_049, agreed: 2_048, by: vec![2, 3] };
        assert_eq!(compare((1, &own), &others, 3), Comparison::Differs(expected));
        let own = history(1..=3_000, 2_500);
        assert_eq!(compare((1, &own), &others, 3), Comparison::Agrees, "not seen yet");
    }

    #[test]
    fn without_a_majority_no_member_is_reported_as_diverged() {
        let own = history(1..=100, 90);
        let split = |hashes: &[(u64, u64)]| Comparison::Split { index: 100, hashes: hashes.into() };
        let other = [(2, correct(100))];
        assert_eq!(compare((1, &own), &other, 2), split(&[(2, 100), (1, 101)]));
        // Member 3 has not responded.
        assert_eq!(compare((1, &history(1..=100, 1)), &other, 3), Comparison::Unknown);
        assert_eq!(compare((1, &own), &[], 3), Comparison::Unknown);
        assert_eq!(compare((1, &[]), &other, 2), Comparison::Unknown);
    }
}
