//! Which record comes to which page of a new file.
//!
//! ```text
//! page 0, 1   2 …                                                        last
//! meta        leaves of the first bucket, its branches, the next bucket, …, the bucket of buckets
//! ```
//!
//! The first pages say where everything is, so that has to be known before the first byte is
//! written. [`Shape`] decides it from the lengths alone. [`Layout`] follows it without values, and
//! the writer follows it again with them, so the two agree.

use std::collections::BTreeMap;

use crate::page::{BUCKET, ELEMENT, HEADER};
use crate::write::Writer;

/// The size of the pages that are written.
pub(crate) const PAGE: usize = 4096;

/// The first page behind the meta pages.
const FIRST: u64 = 2;

/// The bounds of the format.
const KEY_MAX: usize = 32_768;
const VALUE_MAX: usize = (1 << 31) - 2;

/// A page as the level above it needs it.
#[derive(Debug)]
pub(crate) struct Child {
    /// The first key on the page or below it.
    pub(crate) key: Box<[u8]>,
    pub(crate) page: u64,
}

/// A page that has ended.
pub(crate) enum Page<'a> {
    /// The leaf of the last records. It may be empty.
    Leaf,
    Branch(&'a [Child]),
}

/// Where a page begins, and how many pages it takes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Place {
    pub(crate) page: u64,
    pub(crate) pages: u64,
}

/// The pages of a file up to some record.
#[derive(Debug)]
pub(crate) struct Shape {
    /// The number of the next page.
    next: u64,
    /// The leaf that is being filled: its first key, and its length so far.
    first: Box<[u8]>,
    count: usize,
    bytes: usize,
    /// The last key of the bucket.
    last: Vec<u8>,
    /// The leaves of the bucket that are full.
    leaves: Vec<Child>,
}

impl Default for Shape {
    fn default() -> Self {
        Self {
            next: FIRST,
            first: Box::default(),
            count: 0,
            bytes: HEADER,
            last: Vec::new(),
            leaves: Vec::new(),
        }
    }
}

impl Shape {
    /// How many pages there are so far.
    pub(crate) const fn pages(&self) -> u64 {
        self.next
    }

    /// Adds a record. If the leaf has no room for it, that leaf ends, and its place is returned.
    pub(crate) fn record(&mut self, key: &[u8], value_len: usize) -> Option<Place> {
        assert!((1..=KEY_MAX).contains(&key.len()), "a key has 1 to {KEY_MAX} bytes");
        assert!(value_len <= VALUE_MAX, "a value has at most {VALUE_MAX} bytes");
        let is_next = self.last.is_empty() || *self.last < *key;
        assert!(is_next, "records come in the order of their keys, each once");
        self.last.clear();
        self.last.extend(key);
        let len = ELEMENT + key.len() + value_len;
        let is_full = self.count > 0 && self.bytes + len > PAGE;
        let ended = is_full.then(|| self.end_leaf());
        if self.count == 0 {
            self.first = key.into();
        }
        self.count += 1;
        self.bytes += len;
        ended
    }

    fn place(&mut self, bytes: usize) -> Place {
        let place = Place { page: self.next, pages: bytes.div_ceil(PAGE) as u64 };
        self.next += place.pages;
        place
    }

    fn end_leaf(&mut self) -> Place {
        let place = self.place(self.bytes);
        let key = std::mem::take(&mut self.first);
        self.leaves.push(Child { key, page: place.page });
        (self.count, self.bytes) = (0, HEADER);
        place
    }

    /// Ends a bucket, and tells the places of its last pages. Returns the number of the top page.
    pub(crate) fn end_bucket(&mut self, mut ended: impl FnMut(Place, Page<'_>)) -> u64 {
        ended(self.end_leaf(), Page::Leaf);
        self.last.clear();
        let mut level = std::mem::take(&mut self.leaves);
        while level.len() > 1 {
            let (mut above, mut rest) = (Vec::new(), &mut level[..]);
            while !rest.is_empty() {
                let (count, bytes) = branch_of(rest);
                let place = self.place(bytes);
                let (children, others) = rest.split_at_mut(count);
                ended(place, Page::Branch(children));
                let key = std::mem::take(&mut children[0].key);
                above.push(Child { key, page: place.page });
                rest = others;
            }
            level = above;
        }
        level[0].page
    }
}

/// How many of these children the next branch has, and how many bytes that takes.
///
/// Every branch gets at least two children, even if they overflow its page. bbolt merges a page
/// that has become small with a sibling, and panics if there is none.
fn branch_of(children: &[Child]) -> (usize, usize) {
    let ends = children.iter().scan(HEADER, |bytes, child| {
        *bytes += ELEMENT + child.key.len();
        Some(*bytes)
    });
    let fitting = ends.take_while(|bytes| *bytes <= PAGE).count().max(2);
    let count = match children.len() - fitting {
        1 if fitting > 2 => fitting - 1,
        1 => children.len(),
        _ => fitting,
    };
    let keys: usize = children[..count].iter().map(|child| child.key.len()).sum();
    (count, HEADER + count * ELEMENT + keys)
}

/// The first of the two passes over the records of a new file: it needs only the lengths of the
/// values.
///
/// Buckets come in any order, and their records in the order of their keys.
#[derive(Debug, Default)]
pub struct Layout {
    shape: Shape,
    buckets: Buckets,
}

impl Layout {
    /// An empty layout.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Begins a bucket. It may stay empty.
    ///
    /// # Panics
    /// The name is empty or too long, or there is a bucket with this name.
    pub fn bucket(&mut self, name: &[u8]) {
        self.end();
        self.buckets.begin(name);
    }

    /// Adds a record to the bucket.
    ///
    /// # Panics
    /// There is no bucket yet; the key is not greater than the last one, or not of 1 to 32,768
    /// bytes; the value has 2 GiB or more.
    pub fn record(&mut self, key: &[u8], value_len: usize) {
        self.buckets.assert_begun();
        self.shape.record(key, value_len);
    }

    fn end(&mut self) {
        if self.buckets.is_open() {
            self.buckets.end(self.shape.end_bucket(|_, _| {}));
        }
    }

    /// Ends the first pass. The writer takes the same buckets and records again, with their values.
    #[must_use]
    pub fn finish(mut self) -> Writer {
        self.end();
        for (name, _) in self.buckets.all() {
            self.shape.record(&name, BUCKET);
        }
        let top = self.shape.end_bucket(|_, _| {});
        Writer::new(top, self.shape.pages())
    }
}

/// The buckets of a file so far.
#[derive(Debug, Default)]
pub(crate) struct Buckets {
    open: Option<Box<[u8]>>,
    /// Names and top pages.
    ended: BTreeMap<Box<[u8]>, u64>,
}

impl Buckets {
    pub(crate) fn begin(&mut self, name: &[u8]) {
        assert!(!self.ended.contains_key(name), "each bucket has a name of its own");
        self.open = Some(name.into());
    }

    pub(crate) const fn is_open(&self) -> bool {
        self.open.is_some()
    }

    pub(crate) fn assert_begun(&self) {
        assert!(self.is_open(), "a record belongs to a bucket");
    }

    pub(crate) fn end(&mut self, top: u64) {
        let name = self.open.take().expect("a bucket is open");
        self.ended.insert(name, top);
    }

    /// All buckets, in the order of their names.
    pub(crate) fn all(self) -> impl Iterator<Item = (Box<[u8]>, u64)> {
        self.ended.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks the branches above a number of leaves, and returns the number of their levels.
    fn branch_levels(leaves: usize, key_len: usize) -> usize {
        let key = vec![0; key_len].into_boxed_slice();
        // The last leaf is the open one.
        let full = (FIRST..).take(leaves - 1).map(|page| Child { key: key.clone(), page });
        let (full, next) = (full.collect(), FIRST + leaves as u64 - 1);
        let mut shape = Shape { next, first: key, leaves: full, ..Shape::default() };
        // The number of levels below each page, by page number.
        let mut heights = vec![0; next as usize];
        let mut next_child = FIRST;
        let top = shape.end_bucket(|place, page| {
            assert_eq!((place.page, place.pages), (heights.len() as u64, 1), "{leaves} leaves");
            let Page::Branch(children) = page else { return heights.push(0) };
            assert!(children.len() >= 2, "{leaves} leaves: a branch has one child");
            let height = heights[children[0].page as usize];
            for child in children {
                assert_eq!((child.page, heights[child.page as usize]), (next_child, height));
                next_child += 1;
            }
            heights.push(height + 1);
        });
        assert_eq!((top, top + 1), (next_child, shape.pages()), "only the top has no parent");
        heights[top as usize]
    }

    /// `tests/files.rs` checks the bytes, but whole files of all these sizes would be terabytes.
    #[test]
    fn every_leaf_count_of_etcds_large_buckets_has_valid_branches() {
        let step = revd_sim::sample(61) as usize;
        // Revisions, revisions of deletions, and lease IDs.
        for (key_len, fan_out) in [(17, 123), (18, 120), (8, 170)] {
            let two_levels = fan_out * fan_out;
            let second_boundary = two_levels - 2..two_levels + 2 * fan_out + 3;
            let between = (1_000..second_boundary.start).step_by(step);
            for leaves in (1..1_000).chain(between).chain(second_boundary) {
                let levels = [1, fan_out, two_levels].iter().filter(|most| leaves > **most).count();
                assert_eq!(branch_levels(leaves, key_len), levels, "{leaves} leaves");
            }
        }
    }
}
