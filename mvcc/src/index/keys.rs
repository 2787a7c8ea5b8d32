//! The keys of an index node, packed into one buffer.
//!
//! Clones share that buffer, because most writes change no key of the nodes that they copy. The
//! overhead is 4 bytes per key, or none if all keys in the node have the same length.

use std::ops::Range;

use revd_disk::internal::prefetch_lines;

use super::buffer::Buffer;

/// The spare capacity after an insertion. It is small, because most nodes are then kept unchanged.
const SPARE_BYTES: usize = 96;
const SPARE_ENDS: usize = 3;

#[derive(Clone, Debug, Default)]
pub(super) struct Keys {
    bytes: Buffer<u8>,
    bounds: Bounds,
}

/// The key boundaries within the buffer.
#[derive(Clone, Debug)]
enum Bounds {
    /// All `len` keys have `width` bytes.
    Uniform { width: u32, len: u32 },
    /// The end offset of each key, which is also the start of the next.
    Ends(Buffer<u32>),
}

impl Default for Bounds {
    fn default() -> Self {
        Self::Uniform { width: 0, len: 0 }
    }
}

/// The length of the common prefix.
pub(super) fn common_len(left: &[u8], right: &[u8]) -> usize {
    left.iter().zip(right).take_while(|(l, r)| l == r).count()
}

/// The first eight bytes as a number, padded with zeros. Where the numbers of two keys differ, they
/// have the keys' order, which saves a call of `memcmp`.
#[inline(always)]
pub(crate) fn leading(key: &[u8]) -> u64 {
    let len = key.len();
    if let Some(first) = key.first_chunk() {
        u64::from_be_bytes(*first)
    } else if let Some((first, last)) = key.first_chunk().zip(key.last_chunk()) {
        let [first, last] = [first, last].map(|half| u64::from(u32::from_be_bytes(*half)));
        first << 32 | last << (64 - 8 * len)
    } else if len > 0 {
        let byte = |at: usize| u64::from(key[at]) << (56 - 8 * at);
        byte(0) | byte(len / 2) | byte(len - 1)
    } else {
        0
    }
}

impl Bounds {
    fn len(&self) -> usize {
        match self {
            Self::Uniform { len, .. } => *len as usize,
            Self::Ends(ends) => ends.len(),
        }
    }

    #[inline]
    fn begin(&self, at: usize) -> usize {
        match self {
            Self::Uniform { width, .. } => at * *width as usize,
            Self::Ends(ends) => at.checked_sub(1).map_or(0, |before| ends[before] as usize),
        }
    }

    /// The bounds for keys with these ends, if all have the same length.
    fn uniform(ends: impl ExactSizeIterator<Item = u32> + Clone) -> Option<Self> {
        let (len, width) = (ends.len() as u32, ends.clone().next().unwrap_or(0));
        let is_uniform = ends.zip(1..).all(|(end, nth)| Some(end) == width.checked_mul(nth));
        is_uniform.then_some(Self::Uniform { width, len })
    }

    /// Switches to explicit end offsets, so that a key of a different length can be added.
    fn ends(&mut self) -> &mut Buffer<u32> {
        if let Self::Uniform { width, len } = *self {
            *self = Self::Ends((1..=len).map(|nth| nth * width).collect());
        }
        match self {
            Self::Ends(ends) => ends,
            Self::Uniform { .. } => unreachable!("`self` was converted to `Ends` above"),
        }
    }

    /// Adds the boundary for a key of `added` bytes at `at`.
    fn insert(&mut self, at: usize, added: u32, spare: usize) {
        if let Self::Uniform { width, len } = self
            && (*len == 0 || *width == added)
        {
            (*width, *len) = (added, *len + 1);
            return;
        }
        let begin = self.begin(at) as u32;
        let later = self.ends().splice(at..at, &[begin + added], spare);
        later.iter_mut().for_each(|end| *end += added);
    }

    fn remove(&mut self, at: usize) {
        match self {
            Self::Uniform { len, .. } => *len -= 1,
            Self::Ends(ends) => {
                let begin = at.checked_sub(1).map_or(0, |before| ends[before]);
                let removed = ends[at] - begin;
                ends.splice(at..at + 1, &[], 0).iter_mut().for_each(|end| *end -= removed);
            }
        }
    }

    fn split_off(&mut self, at: usize) -> Self {
        match self {
            Self::Uniform { width, len } => {
                let right = Self::Uniform { width: *width, len: *len - at as u32 };
                *len = at as u32;
                right
            }
            Self::Ends(ends) => {
                let begin = at.checked_sub(1).map_or(0, |before| ends[before]);
                let moved = ends[at..].iter().map(|end| end - begin);
                let right =
                    Self::uniform(moved.clone()).unwrap_or_else(|| Self::Ends(moved.collect()));
                ends.truncate(at);
                if let Some(left) = Self::uniform(ends.iter().copied()) {
                    *self = left;
                }
                right
            }
        }
    }

    fn append(&mut self, right: &Self) {
        match (&mut *self, right) {
            (_, Self::Uniform { len: 0, .. }) => {}
            (Self::Uniform { width, len }, Self::Uniform { width: other, len: more })
                if *len == 0 || width == other =>
            {
                (*width, *len) = (*other, *len + *more);
            }
            _ => {
                let (len, shift) = (self.len(), self.begin(self.len()) as u32);
                let more = (1..=right.len()).map(|nth| right.begin(nth) as u32 + shift);
                self.ends().splice(len..len, &more.collect::<Vec<_>>(), 0);
            }
        }
    }
}

impl Keys {
    /// Creates an empty list with capacity for `bytes` bytes of keys.
    pub(super) fn with_capacity(bytes: usize) -> Self {
        Self::from_parts(&[], &[], (bytes, 0))
    }

    /// The keys that end at these offsets of `bytes`, with a capacity in bytes and in keys.
    pub(super) fn from_parts(bytes: &[u8], ends: &[u32], capacity: (usize, usize)) -> Self {
        let bounds = Bounds::uniform(ends.iter().copied())
            .unwrap_or_else(|| Bounds::Ends(Buffer::with_capacity(ends, capacity.1)));
        Self { bytes: Buffer::with_capacity(bytes, capacity.0), bounds }
    }

    pub(super) fn len(&self) -> usize {
        self.bounds.len()
    }

    pub(super) fn bytes_len(&self) -> usize {
        self.bytes.len()
    }

    #[inline(always)]
    pub(super) fn get(&self, at: usize) -> &[u8] {
        &self.bytes[self.bounds.begin(at)..self.bounds.begin(at + 1)]
    }

    /// The start of the first key, which must be that long.
    pub(super) fn first_bytes(&self, len: usize) -> &[u8] {
        &self.bytes[..len]
    }

    /// Starts to load these keys into the CPU cache.
    #[inline]
    pub(super) fn prefetch(&self, keys: Range<usize>) {
        prefetch_lines(&self.bytes[self.bounds.begin(keys.start)..self.bounds.begin(keys.end)]);
    }

    /// Starts to load what locates the keys.
    #[inline]
    pub(super) fn prefetch_bounds(&self) {
        if let Bounds::Ends(ends) = &self.bounds {
            prefetch_lines(&**ends);
        }
    }

    /// The number of keys below `key`.
    pub(super) fn below(&self, key: &[u8]) -> usize {
        self.partition(0..self.len(), key, |other| other < key)
    }

    /// A binary search `within` some keys. `is_left` decides for those that start like `key`.
    #[inline(always)]
    pub(super) fn partition(
        &self,
        within: Range<usize>,
        key: &[u8],
        is_left: impl Fn(&[u8]) -> bool,
    ) -> usize {
        let (mut low, mut len, wanted) = (within.start, within.len(), leading(key));
        if len > 2 {
            self.prefetch(within);
        }
        while len > 0 {
            let (half, other) = (len / 2, self.get(low + len / 2));
            let found = leading(other);
            let is_left = if found == wanted { is_left(other) } else { found < wanted };
            // The CPU would mispredict a branch half of the time.
            low = std::hint::select_unpredictable(is_left, low + len - half, low);
            len = half;
        }
        low
    }

    pub(super) fn insert(&mut self, at: usize, key: &[u8]) {
        let begin = self.bounds.begin(at);
        let len = u32::try_from(key.len()).expect("a key's length fits in a u32");
        self.bytes.splice(begin..begin, key, SPARE_BYTES);
        self.bounds.insert(at, len, SPARE_ENDS);
    }

    /// Appends a key, and leaves space for many more.
    pub(super) fn push(&mut self, key: &[u8]) {
        let len = u32::try_from(key.len()).expect("a key's length fits in a u32");
        let (end, count) = (self.bytes.len(), self.len());
        self.bytes.splice(end..end, key, end / 2);
        self.bounds.insert(count, len, count + SPARE_ENDS);
    }

    pub(super) fn shrink_to_fit(&mut self) {
        self.bytes.shrink_to_fit();
        if let Bounds::Ends(ends) = &mut self.bounds {
            ends.shrink_to_fit();
        }
    }

    pub(super) fn remove(&mut self, at: usize) {
        let (begin, end) = (self.bounds.begin(at), self.bounds.begin(at + 1));
        self.bytes.splice(begin..end, &[], 0);
        self.bounds.remove(at);
    }

    /// Removes and returns the keys from `at` on. The capacity stays.
    pub(super) fn split_off(&mut self, at: usize) -> Self {
        let begin = self.bounds.begin(at);
        let bytes = self.bytes[begin..].into();
        self.bytes.truncate(begin);
        Self { bytes, bounds: self.bounds.split_off(at) }
    }

    /// Appends keys that sort after all existing ones.
    pub(super) fn append(&mut self, right: &Self) {
        self.bounds.append(&right.bounds);
        let end = self.bytes.len();
        self.bytes.splice(end..end, &right.bytes, 0);
    }

    /// A position that divides the keys into two halves with about the same number of bytes.
    /// Neither half is empty.
    pub(super) fn middle_by_bytes(&self) -> usize {
        let half = self.bytes.len() / 2;
        let at = (1..=self.len()).take_while(|nth| self.bounds.begin(*nth) <= half).count();
        at.clamp(1, self.len() - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leading_bytes_are_padded_with_zeros() {
        for len in 0..=9 {
            let padded = std::array::from_fn(|at| if at < len { at as u8 + 1 } else { 0 });
            assert_eq!(leading(&Vec::from_iter(1..=len as u8)), u64::from_be_bytes(padded));
        }
    }

    #[test]
    fn keys_are_inserted_found_removed_split_and_appended() {
        let mut keys = Keys::default();
        for key in ["m", "", "zz", "abc", "n"] {
            keys.insert(keys.below(key.as_bytes()), key.as_bytes());
        }
        let all = |keys: &Keys| (0..keys.len()).map(|i| keys.get(i).to_vec()).collect::<Vec<_>>();
        assert_eq!(all(&keys), [&b""[..], b"abc", b"m", b"n", b"zz"]);
        assert_eq!((keys.below(b"m"), keys.below(b"ma")), (2, 3));
        keys.remove(1);
        let right = keys.split_off(2);
        assert_eq!(all(&keys), [&b""[..], b"m"]);
        assert_eq!(all(&right), [&b"n"[..], b"zz"]);
        keys.append(&right);
        assert_eq!(all(&keys), [&b""[..], b"m", b"n", b"zz"]);
    }

    #[test]
    fn keys_of_equal_length_behave_like_others() {
        let mut state = 1_u64;
        let mut random = |bound: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) as usize % bound as usize
        };
        // The percentage of keys whose length is not 2 bytes.
        for others in [0, 1, 20, 100] {
            let (mut keys, mut model) = (Keys::default(), Vec::<Vec<u8>>::new());
            for _ in 0..2_000 {
                match random(5) {
                    0 if !model.is_empty() => {
                        let at = random(model.len() as u64);
                        keys.remove(at);
                        model.remove(at);
                    }
                    1 if model.len() > 40 => {
                        let at = random(model.len() as u64 + 1);
                        let (mut right, cut) = (keys.split_off(at), model.split_off(at));
                        assert!((0..cut.len()).all(|at| right.get(at) == cut[at]));
                        if random(2) == 0 {
                            std::mem::swap(&mut keys, &mut right);
                            model = cut;
                        } else if random(2) == 0 {
                            keys.append(&right);
                            model.extend(cut);
                        }
                    }
                    _ => {
                        let len = if random(100) < others { random(4) } else { 2 };
                        let key: Vec<u8> = (0..len).map(|_| random(256) as u8).collect();
                        let at = random(model.len() as u64 + 1);
                        keys.insert(at, &key);
                        model.insert(at, key);
                    }
                }
                keys = keys.clone();
                let found: Vec<_> = (0..keys.len()).map(|at| keys.get(at).to_vec()).collect();
                assert_eq!(found, model);
                let is_uniform = matches!(keys.bounds, Bounds::Uniform { .. });
                assert!(is_uniform || others > 0, "keys of equal length have a list of ends");
            }
        }
    }
}
