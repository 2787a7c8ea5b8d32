//! Chooses the range and the limit of each page of a paged read.
//!
//! For every page, etcd counts all keys of the requested range, so pages that reach to the end of
//! a large prefix take quadratic time. A page therefore covers only the keys that share some
//! leading bytes with its first key: more after etcd counted too many keys, and fewer after none.

use bytes::Bytes;
use revd_client::{KeyValue, Keys};

const PAGE_KEYS_MAX: usize = 1000;
const PAGE_BYTES: usize = 4 << 20;
/// A range with more pages than this is narrowed.
const COUNTED_PAGES_MAX: usize = 16;

pub(super) struct Window {
    /// The lowest key that was not read yet, or `None` when the whole prefix was read.
    from: Option<Bytes>,
    prefix: Bytes,
    /// How many leading bytes the keys of the next page share with `from`.
    shared_bytes: usize,
    empty_pages: usize,
    pub(super) limit: usize,
}

impl Window {
    pub(super) fn new(prefix: Bytes) -> Self {
        let from = Some(prefix.clone());
        // The first page is small, because the size of the values is not known yet.
        Self { from, shared_bytes: prefix.len(), prefix, empty_pages: 0, limit: 8 }
    }

    /// The keys that were not read yet.
    pub(super) fn rest(&self) -> Option<Keys> {
        self.range(self.prefix.len())
    }

    /// The range of the next page.
    pub(super) fn page(&self) -> Option<Keys> {
        self.range(self.shared_bytes)
    }

    fn range(&self, shared_bytes: usize) -> Option<Keys> {
        let from = self.from.clone()?;
        Some(match end_of(&from[..shared_bytes]) {
            Some(end) => Keys::between(from, end),
            None => Keys::from_on(from),
        })
    }

    pub(super) fn continue_after(&mut self, key: &[u8]) {
        self.from = Some([key, b"\0"].concat().into());
    }

    /// Moves past a page, whose range has `count` keys.
    pub(super) fn advance(&mut self, page: &[KeyValue], count: usize) {
        match page {
            [first, .., last] | [first @ last] if count > page.len() => {
                if count > COUNTED_PAGES_MAX * self.limit {
                    let pairs = first.key.iter().zip(&last.key);
                    self.shared_bytes = pairs.take_while(|(a, b)| a == b).count();
                }
                self.continue_after(&last.key);
            }
            _ => {
                let end = self.from.take().and_then(|from| end_of(&from[..self.shared_bytes]));
                self.from = end.filter(|end| end.starts_with(&self.prefix));
                self.shared_bytes = self.shared_bytes.min(self.from.as_ref().map_or(0, Bytes::len));
            }
        }
        if page.is_empty() {
            // The steps grow, because keys may share thousands of bytes.
            let step = 1 + self.empty_pages / 4;
            self.shared_bytes = self.shared_bytes.saturating_sub(step).max(self.prefix.len());
            self.empty_pages += 1;
        } else {
            let largest = page.iter().map(|kv| kv.key.len() + kv.value.len()).fold(1, usize::max);
            self.limit = (PAGE_BYTES / largest).min(self.limit * 2).clamp(1, PAGE_KEYS_MAX);
            self.empty_pages = 0;
        }
    }
}

/// The lowest key above all keys with this prefix, if there is one.
fn end_of(prefix: &[u8]) -> Option<Bytes> {
    let (_, end) = Keys::prefix(Bytes::copy_from_slice(prefix)).into_wire();
    (end != b"\0"[..]).then_some(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads a prefix as from etcd. Returns the number of requests and of keys that etcd counted.
    fn read(prefix: &'static [u8], keys: impl Iterator<Item = Vec<u8>>) -> (usize, usize) {
        let mut keys: Vec<Bytes> = keys.map(Bytes::from).collect();
        keys.sort();
        let mut window = Window::new(Bytes::from_static(prefix));
        let (mut found, mut requests, mut counted) = (Vec::new(), 0, 0);
        while let Some((from, end)) = window.page().map(Keys::into_wire) {
            let range = &keys[keys.partition_point(|key| *key < from)..];
            let range = &range[..range.partition_point(|key| end == b"\0"[..] || *key < end)];
            let kv = |key: &Bytes| KeyValue { key: key.clone(), ..KeyValue::default() };
            let page: Vec<_> = range.iter().take(window.limit).map(kv).collect();
            window.advance(&page, range.len());
            found.extend(page.into_iter().map(|kv| kv.key));
            (requests, counted) = (requests + 1, counted + range.len());
        }
        keys.retain(|key| key.starts_with(prefix));
        assert!(found == keys, "{} keys instead of {}", found.len(), keys.len());
        (requests, counted)
    }

    #[test]
    fn pages_cover_a_prefix_without_counting_it_again_and_again() {
        const KEYS: u32 = 300_000;
        let shapes: [fn(u32) -> Vec<u8>; 4] = [
            |n| format!("k/{n:07}").into(),
            |n| format!("k/{}/a/long/shared/part/{n}", n % 7).into(),
            |n| format!("k/{:08x}", n.wrapping_mul(2_654_435_761)).into(),
            |n| [&b"k/"[..], &n.wrapping_mul(2_654_435_761).to_be_bytes()].concat(),
        ];
        for shape in shapes {
            // Pages that reach to the end of the prefix would count each key 150 times.
            let (requests, counted) = read(b"k/", (0..KEYS).map(shape));
            assert!(requests < 2000 && counted < 30 * KEYS as usize, "{requests}, {counted}");
        }
    }

    #[test]
    fn pages_cover_keys_of_the_lowest_and_the_highest_byte() {
        let key = |n: u32| -> Vec<u8> {
            (0..n.ilog2()).map(|bit| [0, 0xff][(n >> bit & 1) as usize]).collect()
        };
        for prefix in [&b""[..], b"\0", b"\xff", b"\0\xff", b"\xff\xff"] {
            read(prefix, (2..40_000).map(key));
        }
    }
}
