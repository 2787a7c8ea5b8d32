//! The keys of an index node, with the *head* of each: four bytes after their common prefix.
//!
//! The heads are in the node itself, and a search compares all of them at once. It then reads only
//! the keys that have its own head, which are rarely more than one. A binary search would have to
//! load nearly all keys, or else wait for one cache miss after another.

use std::ops::{Deref, Range};

use revd_disk::internal::prefetch_lines;

use super::keys::{Keys, common_len, leading};

/// Sorted keys. If there are more than `N`, searches are binary.
#[derive(Clone, Debug)]
pub(super) struct NodeKeys<const N: usize> {
    keys: Keys,
    /// The [`leading`] bytes of a prefix of all keys, and its length.
    prefix: u64,
    prefix_len: u32,
    len: u32,
    /// Signed, because SSE2 compares only such numbers. The unused ones are the maximum.
    heads: [i32; N],
}

impl<const N: usize> Default for NodeKeys<N> {
    fn default() -> Self {
        Keys::default().into()
    }
}

impl<const N: usize> Deref for NodeKeys<N> {
    type Target = Keys;

    fn deref(&self) -> &Keys {
        &self.keys
    }
}

impl<const N: usize> From<Keys> for NodeKeys<N> {
    fn from(keys: Keys) -> Self {
        let mut node = Self { keys, prefix: 0, prefix_len: 0, len: 0, heads: [i32::MAX; N] };
        node.renew();
        node
    }
}

impl<const N: usize> NodeKeys<N> {
    fn renew(&mut self) {
        let len = self.keys.len();
        (self.prefix, self.prefix_len, self.len) = (0, 0, len as u32);
        if len <= N {
            self.heads[len..].fill(i32::MAX);
        }
        if (1..=N).contains(&len) {
            let first = self.keys.get(0);
            let prefix = &first[..common_len(first, self.keys.get(len - 1))];
            (self.prefix, self.prefix_len) = (leading(prefix), prefix.len() as u32);
            (0..len).for_each(|at| self.heads[at] = self.head(self.keys.get(at)));
        }
    }

    #[inline(always)]
    fn head(&self, key: &[u8]) -> i32 {
        (leading(&key[self.prefix_len as usize..]) >> 32) as i32 ^ i32::MIN
    }

    #[inline(always)]
    fn has_prefix(&self, key: &[u8]) -> bool {
        let len = self.prefix_len as usize;
        let unused = u64::MAX.checked_shr(self.prefix_len.min(8) * 8).unwrap_or(0);
        key.len() >= len
            && leading(key) & !unused == self.prefix
            && (len <= 8 || self.keys.first_bytes(len) == &key[..len])
    }

    /// Starts to load what [`NodeKeys::candidates`] needs besides the node.
    #[inline]
    pub(super) fn prefetch_prefix(&self) {
        if self.prefix_len > 8 {
            prefetch_lines(self.keys.first_bytes(self.prefix_len as usize));
        }
    }

    /// The keys before these are less than `key`, and those after them are greater.
    #[inline(always)]
    pub(super) fn candidates(&self, key: &[u8]) -> Range<usize> {
        let len = self.len as usize;
        if len > N || !self.has_prefix(key) {
            return 0..len;
        }
        let wanted = self.head(key);
        let start = self.heads.iter().map(|head| u32::from(*head < wanted)).sum::<u32>() as usize;
        start..start + self.heads[start..len].iter().take_while(|head| **head == wanted).count()
    }

    /// The number of keys below `key`.
    pub(super) fn below(&self, key: &[u8]) -> usize {
        self.keys.partition(self.candidates(key), key, |other| other < key)
    }

    /// The number of keys less than or equal to `key`.
    #[inline]
    pub(super) fn not_above(&self, key: &[u8]) -> usize {
        self.keys.partition(self.candidates(key), key, |other| other <= key)
    }

    /// The index of `key` among its `candidates`, or `Err` with its insertion point.
    #[inline]
    pub(super) fn find(&self, candidates: Range<usize>, key: &[u8]) -> Result<usize, usize> {
        if candidates.len() == 1 && self.keys.get(candidates.start) == key {
            return Ok(candidates.start);
        }
        let at = self.keys.partition(candidates.clone(), key, |other| other < key);
        if at < candidates.end && self.keys.get(at) == key { Ok(at) } else { Err(at) }
    }

    pub(super) fn insert(&mut self, at: usize, key: &[u8]) {
        let len = self.len as usize;
        let keeps_heads = (1..N).contains(&len) && self.has_prefix(key);
        self.keys.insert(at, key);
        if keeps_heads {
            self.heads.copy_within(at..len, at + 1);
            (self.heads[at], self.len) = (self.head(key), self.len + 1);
        } else {
            self.renew();
        }
    }

    pub(super) fn remove(&mut self, at: usize) {
        let len = self.len as usize;
        self.keys.remove(at);
        if (2..=N).contains(&len) {
            self.heads.copy_within(at + 1..len, at);
            (self.heads[len - 1], self.len) = (i32::MAX, self.len - 1);
        } else {
            self.renew();
        }
    }

    /// Removes and returns the keys from `at` on. The capacity stays.
    pub(super) fn split_off(&mut self, at: usize) -> Self {
        let right = self.keys.split_off(at).into();
        self.renew();
        right
    }

    /// Appends keys that sort after all existing ones.
    pub(super) fn append(&mut self, right: &Self) {
        self.keys.append(right);
        self.renew();
    }

    pub(super) fn shrink_to_fit(&mut self) {
        self.keys.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use revd_sim::Chance;

    use super::*;

    #[test]
    fn searches_agree_with_a_sorted_list() {
        let mut rng = Chance::new(1);
        for prefix_len in 0..12 {
            let (mut keys, mut model) = (NodeKeys::<8>::default(), Vec::<Vec<u8>>::new());
            // Zeros look like the end of a key, and 255 like an unused head.
            let random = |rng: &mut Chance| {
                let mut key =
                    vec![7; if rng.permille(50) { rng.below(12) as usize } else { prefix_len }];
                key.extend((0..rng.below(7)).map(|_| rng.pick(&[0, 255])));
                key
            };
            for _ in 0..3_000 {
                let key = random(&mut rng);
                let found = keys.find(keys.candidates(&key), &key);
                assert_eq!(found, model.binary_search(&key));
                assert_eq!(keys.below(&key), model.partition_point(|it| *it < key));
                assert_eq!(keys.not_above(&key), model.partition_point(|it| *it <= key));
                if rng.below(12) < model.len() as u64 {
                    let at = rng.below(model.len() as u64) as usize;
                    keys.remove(at);
                    model.remove(at);
                } else if let Err(at) = found {
                    keys.insert(at, &key);
                    model.insert(at, key);
                }
            }
        }
    }
}
