//! The duplicate-key check for transactions: no key may be put twice, or both put and deleted.
//!
//! The result is that of etcd's `checkIntervals`, including two quirks. A deletion in a nested
//! transaction does not conflict with a put in an earlier nested transaction. And a deletion whose
//! `range_end` is a single zero byte is taken literally, as an empty interval, so it never
//! conflicts. Deletions are merged into disjoint intervals, so the time is O(n log n) for each
//! level of nesting.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use crate::error::Invalid;
use crate::request::{DeleteRange, Op};

/// Checks one branch of the outermost transaction.
pub(crate) fn check(ops: &[Op]) -> Result<(), Invalid> {
    if ops.iter().any(|op| matches!(op, Op::Txn(_))) {
        return write_set(ops).map(drop);
    }
    // Fast path: nearly all transactions are flat, and this is many times faster for them. That
    // matters because both the API layer and the store run the check.
    let (mut puts, mut deletes) = (Vec::new(), Intervals::default());
    for op in ops {
        match op {
            Op::Put(put) => puts.push(&put.key[..]),
            Op::DeleteRange(delete) => deletes.add(delete),
            _ => {}
        }
    }
    puts.sort_unstable();
    let has_duplicate = puts.windows(2).any(|pair| pair[0] == pair[1]);
    let conflicts = has_duplicate || puts.iter().any(|key| deletes.contains(key));
    if conflicts { Err(Invalid::DuplicateKey) } else { Ok(()) }
}

/// All keys that a list of operations may put or delete, in any branch.
#[derive(Default)]
struct WriteSet<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Intervals<'a>,
}

fn write_set(ops: &[Op]) -> Result<WriteSet<'_>, Invalid> {
    let mut all = WriteSet::default();
    for op in ops {
        if let Op::DeleteRange(delete) = op {
            all.deletes.add(delete);
        }
    }
    for op in ops {
        if let Op::Txn(txn) = op {
            all.add_nested(write_set(&txn.success)?, write_set(&txn.failure)?)?;
        }
    }
    for op in ops {
        if let Op::Put(put) = op {
            if all.conflicts(&put.key) {
                return Err(Invalid::DuplicateKey);
            }
            all.puts.insert(&put.key);
        }
    }
    Ok(all)
}

impl<'a> WriteSet<'a> {
    fn conflicts(&self, key: &[u8]) -> bool {
        self.puts.contains(key) || self.deletes.contains(key)
    }

    /// Adds both branches of a nested transaction. Only one of them will run, so they do not
    /// conflict with each other. Their deletions conflict only with the puts that are added
    /// afterwards: those of later nested transactions, and all of the parent's own.
    fn add_nested(&mut self, success: Self, failure: Self) -> Result<(), Invalid> {
        let has_conflict = success.puts.iter().chain(&failure.puts).any(|key| self.conflicts(key));
        if has_conflict {
            return Err(Invalid::DuplicateKey);
        }
        self.puts.extend(success.puts);
        self.puts.extend(failure.puts);
        self.deletes.merge(success.deletes);
        self.deletes.merge(failure.deletes);
        Ok(())
    }
}

/// The upper end of a deleted interval.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum End<'a> {
    Exclusive(&'a [u8]),
    Inclusive(&'a [u8]),
}

impl End<'_> {
    fn key(&self) -> &[u8] {
        match self {
            Self::Exclusive(key) | Self::Inclusive(key) => key,
        }
    }

    /// Whether `key` is within this upper bound.
    fn covers(&self, key: &[u8]) -> bool {
        match self {
            Self::Exclusive(end) => key < *end,
            Self::Inclusive(last) => key <= *last,
        }
    }

    fn max(self, other: Self) -> Self {
        let is_inclusive = |end: &Self| matches!(end, Self::Inclusive(_));
        if (self.key(), is_inclusive(&self)) >= (other.key(), is_inclusive(&other)) {
            self
        } else {
            other
        }
    }
}

/// Disjoint intervals, by their first key.
#[derive(Default)]
struct Intervals<'a> {
    by_start: BTreeMap<&'a [u8], End<'a>>,
}

impl<'a> Intervals<'a> {
    fn add(&mut self, delete: &'a DeleteRange) {
        if delete.range_end.is_empty() {
            self.insert(&delete.key, End::Inclusive(&delete.key));
        } else if delete.key < delete.range_end {
            self.insert(&delete.key, End::Exclusive(&delete.range_end));
        }
    }

    fn merge(&mut self, other: Self) {
        for (start, end) in other.by_start {
            self.insert(start, end);
        }
    }

    /// Adds an interval, and merges it with all that it overlaps.
    fn insert(&mut self, mut start: &'a [u8], mut end: End<'a>) {
        if let Some((&before, &other_end)) = self.at_or_before(start)
            && other_end.covers(start)
        {
            start = before;
            end = end.max(other_end);
        }
        let after = (Bound::Included(start), Bound::Unbounded);
        while let Some((&next, &other_end)) = self.by_start.range::<[u8], _>(after).next()
            && end.covers(next)
        {
            self.by_start.remove(next);
            end = end.max(other_end);
        }
        self.by_start.insert(start, end);
    }

    fn contains(&self, key: &[u8]) -> bool {
        self.at_or_before(key).is_some_and(|(_, end)| end.covers(key))
    }

    fn at_or_before(&self, key: &[u8]) -> Option<(&&'a [u8], &End<'a>)> {
        self.by_start.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Interval, Put, Range};

    /// The fast path for flat lists must agree with the general algorithm.
    #[test]
    fn flat_lists_follow_the_rules_of_nested_ones() {
        let known: [Op; 7] = [
            Put::new("a", "").into(),
            Put::new("b", "").into(),
            DeleteRange::new("a").into(),
            DeleteRange::new(Interval::between("a", "b")).into(),
            DeleteRange::new(Interval::starting_at("a")).into(),
            DeleteRange::new(Interval::between("b", "a")).into(),
            Range::new("a").into(),
        ];
        let mut rejected = 0;
        for number in 0..known.len().pow(4) {
            let digit = |position| known[number / known.len().pow(position) % known.len()].clone();
            let ops: Vec<Op> = (0..4).map(digit).collect();
            assert_eq!(check(&ops), write_set(&ops).map(drop), "{ops:?}");
            rejected += usize::from(check(&ops).is_err());
        }
        assert!(rejected > 1000, "{rejected}");
    }
}
