//! Quotas on the current keys that have a prefix.
//!
//! Each write updates the usage of the quotas that cover its key, so a check needs no scan. A key
//! counts with the upper bound of its size class. The index has that class, so no record is read,
//! and the usage need not be stored: counting it from the index gives the same result everywhere.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::Bytes;

use super::Store;
use crate::error::Rejected;
use crate::index::{KeyIndex, RecordPos};
use crate::interval::Interval;
use crate::request::{Op, Put};
use crate::view::Branch;

/// A number of keys, and the bytes that they count as.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The number of keys.
    pub keys: u64,
    /// The sum of their sizes, each rounded up by less than an eighth.
    pub bytes: u64,
}

/// The limits of a prefix.
#[derive(Clone, Debug)]
pub struct PrefixQuota {
    /// Names the quota in [`Rejected::OverQuota`].
    pub id: u32,
    /// Not empty.
    pub prefix: Bytes,
    /// The usage that no write may exceed.
    pub max: Usage,
}

/// The usage of a quota after all writes so far, for any thread.
#[derive(Clone, Debug, Default)]
pub struct SharedUsage(Arc<[AtomicU64; 2]>);

impl SharedUsage {
    /// The current value.
    #[must_use]
    pub fn get(&self) -> Usage {
        Usage { keys: self.0[0].load(Relaxed), bytes: self.0[1].load(Relaxed) }
    }

    fn add(&self, growth: Growth) {
        for (counter, more) in self.0.iter().zip(growth.0) {
            let sum = counter.load(Relaxed).checked_add_signed(more);
            counter.store(sum.expect("only what was counted is removed"), Relaxed);
        }
    }
}

/// A change of keys and of bytes.
#[derive(Clone, Copy, Debug, Default)]
struct Growth([i64; 2]);

impl Growth {
    /// Adds the replacement of a key's record. Either may be missing, or be a tombstone.
    fn replace(mut self, before: Option<RecordPos>, after: Option<RecordPos>) -> Self {
        for (sign, pos) in [(-1, before), (1, after)] {
            if let Some(pos) = pos.filter(|pos| !pos.is_tombstone()) {
                self.0[0] += sign;
                self.0[1] += sign * pos.bytes_max().cast_signed();
            }
        }
        self
    }
}

#[derive(Debug)]
struct Counted {
    quota: PrefixQuota,
    usage: SharedUsage,
}

impl Counted {
    /// A usage that is above the quota already may stay there, or fall.
    fn is_exceeded_by(&self, Growth([keys, bytes]): Growth) -> bool {
        let exceeds =
            |more: i64, used: u64, max: u64| more > 0 && used.saturating_add_signed(more) > max;
        let (used, max) = (self.usage.get(), self.quota.max);
        exceeds(keys, used.keys, max.keys) || exceeds(bytes, used.bytes, max.bytes)
    }
}

/// The quotas of a store, ordered by prefix.
#[derive(Debug, Default)]
pub(super) struct PrefixQuotas(Vec<Counted>);

/// The puts that remain at the end of a request, and what it deletes.
#[derive(Default)]
struct Writes<'a> {
    puts: BTreeMap<&'a [u8], &'a Put>,
    deletions: Vec<Interval>,
}

impl<'a> Writes<'a> {
    fn add(&mut self, branch: &Branch<'a>) {
        let mut nested = branch.nested.iter();
        for op in branch.ops {
            match op {
                Op::Put(put) => drop(self.puts.insert(&put.key, put)),
                Op::DeleteRange(delete) => {
                    let interval = delete.interval();
                    self.puts.retain(|key, _| !interval.contains(key));
                    self.deletions.push(interval);
                }
                Op::Txn(_) => self.add(nested.next().expect("each nested txn has a branch")),
                Op::Range(_) | Op::Empty => {}
            }
        }
    }
}

/// The places of those `sorted` items whose distinct prefixes cover `key`, from the longest.
pub fn covering<'a, T>(
    mut sorted: &'a [T],
    prefix_of: fn(&T) -> &[u8],
    mut key: &'a [u8],
) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        loop {
            let at = sorted.partition_point(|it| prefix_of(it) <= key).checked_sub(1)?;
            let prefix = prefix_of(&sorted[at]);
            // An earlier prefix of the key sorts before this one, so it is a prefix of both.
            let shared = key.iter().zip(prefix).take_while(|(a, b)| a == b).count();
            (sorted, key) = (&sorted[..at], &key[..shared]);
            if shared == prefix.len() {
                return Some(at);
            }
        }
    })
}

impl PrefixQuotas {
    fn covering<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = usize> {
        covering(&self.0, |it| &it.quota.prefix, key)
    }

    /// Counts a record that has replaced `before`.
    #[inline]
    pub(super) fn count(&self, key: &[u8], before: Option<RecordPos>, after: RecordPos) {
        if !self.0.is_empty() {
            let growth = Growth::default().replace(before, Some(after));
            self.covering(key).for_each(|at| self.0[at].usage.add(growth));
        }
    }

    fn check(&self, keys: &KeyIndex, mut writes: Writes<'_>) -> Result<(), Rejected> {
        let mut growths = BTreeMap::<usize, Growth>::new();
        for (key, put) in writes.puts.iter().filter(|(_, put)| !put.ignore_value) {
            let after = RecordPos::new(0, 0, false).with_bytes(key.len() + put.value.len());
            for at in self.covering(key) {
                let growth = growths.entry(at).or_default();
                *growth = growth.replace(keys.get(key).map(|entry| entry.pos()), Some(after));
            }
        }
        writes.deletions.retain(|interval| !interval.is_empty());
        writes.deletions.sort_unstable_by(|a, b| a.start().cmp(b.start()));
        let mut growths = growths.into_iter().map(|(at, growth)| (&self.0[at], growth));
        match growths.find(|(counted, growth)| !fits(counted, *growth, keys, &writes)) {
            Some((counted, _)) => Err(Rejected::OverQuota(counted.quota.id)),
            None => Ok(()),
        }
    }
}

/// Whether the deletions make room for the puts. It visits only as many keys as that takes.
fn fits(counted: &Counted, mut growth: Growth, keys: &KeyIndex, writes: &Writes<'_>) -> bool {
    let (prefix, mut last) = (&counted.quota.prefix[..], &[][..]);
    for interval in &writes.deletions {
        let from = prefix.max(interval.start()).max(last);
        for (key, entry) in keys.range(from, None) {
            if !counted.is_exceeded_by(growth) {
                return true;
            }
            if !key.starts_with(prefix) || !interval.contains(key) {
                break;
            }
            // Intervals may overlap.
            if std::mem::replace(&mut last, key) != key && !writes.puts.contains_key(key) {
                growth = growth.replace(Some(entry.pos()), None);
            }
        }
    }
    !counted.is_exceeded_by(growth)
}

/// Replaces the store's quotas, and returns their usage. It visits the keys of each new prefix.
///
/// # Panics
/// Unless the prefixes ascend.
pub fn set_quotas(store: &mut Store, quotas: Vec<PrefixQuota>) -> Vec<SharedUsage> {
    assert!(quotas.is_sorted_by(|a, b| a.prefix < b.prefix), "the prefixes must ascend");
    let (before, keys) = (std::mem::take(&mut store.quotas.0), store.keys());
    for quota in quotas {
        let known = before.binary_search_by(|it| it.quota.prefix.cmp(&quota.prefix));
        let usage = known.map(|at| before[at].usage.clone()).unwrap_or_else(|_| {
            let found = keys.range(&quota.prefix, None);
            let found = found.take_while(|(key, _)| key.starts_with(&quota.prefix));
            let usage = SharedUsage::default();
            usage.add(found.fold(Growth::default(), |sum, it| sum.replace(None, Some(it.1.pos()))));
            usage
        });
        store.quotas.0.push(Counted { quota, usage });
    }
    store.quotas.0.iter().map(|it| it.usage.clone()).collect()
}

impl Store {
    /// Rejects a put that would take a prefix beyond its quota.
    pub(super) fn check_quotas_of_put(&self, put: &Put) -> Result<(), Rejected> {
        if self.quotas.covering(&put.key).next().is_none() {
            return Ok(());
        }
        let puts = BTreeMap::from([(&put.key[..], put)]);
        self.quotas.check(&self.keys.read(), Writes { puts, deletions: Vec::new() })
    }

    /// The same for all operations of a transaction together.
    pub(super) fn check_quotas(&self, branch: &Branch<'_>) -> Result<(), Rejected> {
        if self.quotas.0.is_empty() {
            return Ok(());
        }
        let mut writes = Writes::default();
        writes.add(branch);
        self.quotas.check(&self.keys.read(), writes)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::request::{DeleteRange, Txn};
    use crate::store::StoreOptions;

    fn store_with(quotas: &[(&'static str, u64, u64)]) -> (Store, Vec<SharedUsage>) {
        let (disk, options) = (Arc::new(revd_disk::Sim::new(1)), StoreOptions::new([7; 16]));
        let mut store = Store::create(disk, Path::new("tree"), options, b"").unwrap();
        ["a/1", "a/2", "b"].iter().for_each(|key| put(&mut store, key, 7).unwrap());
        let quotas = quotas.iter().zip(0..).map(|(&(prefix, keys, bytes), id)| PrefixQuota {
            id,
            prefix: prefix.into(),
            max: Usage { keys, bytes },
        });
        let usage = set_quotas(&mut store, quotas.collect());
        (store, usage)
    }

    fn put(store: &mut Store, key: &'static str, len: usize) -> Result<(), Rejected> {
        store.put(&Put::new(key, vec![0; len])).unwrap().map(drop)
    }

    #[test]
    fn exactly_the_prefixes_of_a_key_cover_it() {
        let sorted = ["a", "a/", "a/a", "a/b", "a/b/c", "a/c", "b"];
        for key in ["", "0", "a", "a/b/", "a/b/c/d", "a/bz", "a/z", "ab", "b", "c"] {
            let found = Vec::from_iter(covering(&sorted, |it| it.as_bytes(), key.as_bytes()));
            let expected = (0..sorted.len()).rev().filter(|at| key.starts_with(sorted[*at]));
            assert_eq!(found, Vec::from_iter(expected), "{key}");
        }
    }

    #[test]
    fn each_of_nested_quotas_rejects_what_exceeds_it() {
        let (mut store, usage) = store_with(&[("a/", 4, u64::MAX), ("a/x/", u64::MAX, 15)]);
        assert_eq!(put(&mut store, "a/x/1", 11), Err(Rejected::OverQuota(1)));
        put(&mut store, "a/x/1", 10).unwrap();
        put(&mut store, "a/3", 997).unwrap();
        assert_eq!(put(&mut store, "a/4", 0), Err(Rejected::OverQuota(0)));
        put(&mut store, "c", 1 << 20).unwrap();
        assert_eq!(usage[0].get(), Usage { keys: 4, bytes: 10 + 10 + 15 + 1_023 });
        assert_eq!(store.revision().0, 7, "a rejected write takes no revision");
    }

    #[test]
    fn above_the_quota_only_writes_that_add_nothing_succeed() {
        let (mut store, usage) = store_with(&[("a/", 1, 1)]);
        assert_eq!(put(&mut store, "a/1", 8), Err(Rejected::OverQuota(0)));
        put(&mut store, "a/1", 7).unwrap();
        let all = || DeleteRange::new(Interval::prefix("a/2"));
        let rename = |len| Txn::new().then(all()).then(all()).then(Put::new("a/3", vec![0; len]));
        assert_eq!(store.txn(&rename(8)).unwrap().map(drop), Err(Rejected::OverQuota(0)));
        store.txn(&rename(6)).unwrap().unwrap();
        assert_eq!(usage[0].get(), Usage { keys: 2, bytes: 19 });
    }
}
