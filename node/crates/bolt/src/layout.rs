//! Assigns the records of a new bbolt file to pages. The pages are in this order:
//!
//! ```text
//! page 0, 1   2 …                                                        last
//! meta        leaves of the first bucket, its branches, the next bucket, …, the root bucket
//! ```
//!
//! The meta pages come first and point to the root, so all page numbers must be known before the
//! first byte is written. Writing a file therefore takes two passes over the records. The first
//! ([`Layout`]) only computes the page numbers, from the keys and value lengths, and the second
//! (the writer) produces the bytes. Both use [`PageAllocator`], so they arrive at the same page
//! numbers.

use std::collections::BTreeMap;

use crate::page::{BUCKET_HEADER_BYTES, ELEMENT_BYTES, HEADER_BYTES};
use crate::write::Writer;

/// The page size of written files.
pub(crate) const PAGE_BYTES: usize = 4096;

/// After this many leaves, a bucket's leaves are filled to [`LARGE_LEAF_BYTES`], using overflow
/// pages. Each leaf costs memory until the bucket ends, and on average half a page of padding if
/// its records are long. Small buckets keep small leaves, which bbolt rewrites faster.
const SMALL_LEAVES_MAX: usize = 1 << 15;
const LARGE_LEAF_BYTES: usize = 64 << 10;

/// The first page after the meta pages.
const FIRST_DATA_PAGE: u64 = 2;

/// bbolt's size limits.
const KEY_BYTES_MAX: usize = 32_768;
const VALUE_BYTES_MAX: usize = (1 << 31) - 2;

/// A branch page's reference to a child.
#[derive(Debug)]
pub(crate) struct Child {
    /// The first key on the page or below it.
    pub(crate) key: Box<[u8]>,
    pub(crate) page: u64,
}

/// A page that is complete.
pub(crate) enum Page<'a> {
    /// The bucket's last leaf. It may be empty.
    Leaf,
    Branch(&'a [Child]),
}

/// The first page number of a node, and its number of pages, including overflow pages.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PageSpan {
    pub(crate) page: u64,
    pub(crate) pages: u64,
}

/// Allocates pages for records as they are added in key order.
#[derive(Debug)]
pub(crate) struct PageAllocator {
    /// The number of the next page.
    next: u64,
    /// The leaf that is being filled: its first key, number of records and size.
    first: Box<[u8]>,
    count: usize,
    bytes: usize,
    /// The last key of the bucket.
    last: Vec<u8>,
    /// The leaves of the bucket that are full.
    leaves: Vec<Child>,
}

impl Default for PageAllocator {
    fn default() -> Self {
        Self {
            next: FIRST_DATA_PAGE,
            first: Box::default(),
            count: 0,
            bytes: HEADER_BYTES,
            last: Vec::new(),
            leaves: Vec::new(),
        }
    }
}

impl PageAllocator {
    /// The number of pages allocated so far.
    pub(crate) const fn pages(&self) -> u64 {
        self.next
    }

    /// Adds a record. If it does not fit in the current leaf, closes that leaf and returns its
    /// pages.
    pub(crate) fn record(&mut self, key: &[u8], value_len: usize) -> Option<PageSpan> {
        assert!(
            (1..=KEY_BYTES_MAX).contains(&key.len()),
            "a key must have 1 to {KEY_BYTES_MAX} bytes"
        );
        assert!(value_len <= VALUE_BYTES_MAX, "a value must have at most {VALUE_BYTES_MAX} bytes");
        let is_next = self.last.is_empty() || *self.last < *key;
        assert!(is_next, "keys must be unique and in ascending order");
        self.last.clear();
        self.last.extend(key);
        let len = ELEMENT_BYTES + key.len() + value_len;
        let is_small = self.leaves.len() < SMALL_LEAVES_MAX;
        let bytes_max = if is_small { PAGE_BYTES } else { LARGE_LEAF_BYTES };
        let is_full = self.count > 0 && self.bytes + len > bytes_max;
        let ended = is_full.then(|| self.end_leaf());
        if self.count == 0 {
            self.first = key.into();
        }
        self.count += 1;
        self.bytes += len;
        ended
    }

    fn allocate(&mut self, bytes: usize) -> PageSpan {
        let span = PageSpan { page: self.next, pages: bytes.div_ceil(PAGE_BYTES) as u64 };
        self.next += span.pages;
        span
    }

    fn end_leaf(&mut self) -> PageSpan {
        let span = self.allocate(self.bytes);
        let key = std::mem::take(&mut self.first);
        self.leaves.push(Child { key, page: span.page });
        (self.count, self.bytes) = (0, HEADER_BYTES);
        span
    }

    /// Closes a bucket, and calls `ended` for its last leaf and each branch. Returns the root page
    /// number.
    pub(crate) fn end_bucket(&mut self, mut ended: impl FnMut(PageSpan, Page<'_>)) -> u64 {
        ended(self.end_leaf(), Page::Leaf);
        self.last.clear();
        let mut level = std::mem::take(&mut self.leaves);
        while level.len() > 1 {
            let (mut above, mut rest) = (Vec::new(), &mut level[..]);
            while !rest.is_empty() {
                let (count, bytes) = branch_of(rest);
                let span = self.allocate(bytes);
                let (children, others) = rest.split_at_mut(count);
                ended(span, Page::Branch(children));
                let key = std::mem::take(&mut children[0].key);
                above.push(Child { key, page: span.page });
                rest = others;
            }
            level = above;
        }
        level[0].page
    }
}

/// Returns how many of these children go into the next branch, and its size in bytes.
///
/// Every branch gets at least two children, even if they overflow its page. bbolt merges a page
/// that has become small with a sibling, and panics if there is none.
fn branch_of(children: &[Child]) -> (usize, usize) {
    let ends = children.iter().scan(HEADER_BYTES, |bytes, child| {
        *bytes += ELEMENT_BYTES + child.key.len();
        Some(*bytes)
    });
    let fitting = ends.take_while(|bytes| *bytes <= PAGE_BYTES).count().max(2);
    let count = match children.len() - fitting {
        1 if fitting > 2 => fitting - 1,
        1 => children.len(),
        _ => fitting,
    };
    let keys: usize = children[..count].iter().map(|child| child.key.len()).sum();
    (count, HEADER_BYTES + count * ELEMENT_BYTES + keys)
}

/// The first of two passes over the records of a new file. It needs the keys, but only the lengths
/// of the values.
///
/// Buckets may be added in any order. Their records must be added in key order.
#[derive(Debug, Default)]
pub struct Layout {
    allocator: PageAllocator,
    buckets: Buckets,
}

impl Layout {
    /// An empty layout.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Starts a bucket. It may stay empty.
    ///
    /// # Panics
    /// A bucket with this name already exists. If the name is not 1 to 32,768 bytes long,
    /// [`Layout::finish`] panics.
    pub fn bucket(&mut self, name: &[u8]) {
        self.end();
        self.buckets.begin(name);
    }

    /// Adds a record to the current bucket.
    ///
    /// # Panics
    /// No bucket was started, the key is not greater than the previous one, the key is not 1 to
    /// 32,768 bytes long, or the value exceeds 2 GiB minus 2 bytes.
    pub fn record(&mut self, key: &[u8], value_len: usize) {
        self.buckets.assert_begun();
        self.allocator.record(key, value_len);
    }

    fn end(&mut self) {
        if self.buckets.is_open() {
            self.buckets.end(self.allocator.end_bucket(|_, _| {}));
        }
    }

    /// Finishes the first pass. Give the writer the same buckets and records again, with their
    /// values.
    #[must_use]
    pub fn finish(mut self) -> Writer {
        self.end();
        for (name, _) in self.buckets.all() {
            self.allocator.record(&name, BUCKET_HEADER_BYTES);
        }
        let root = self.allocator.end_bucket(|_, _| {});
        Writer::new(root, self.allocator.pages())
    }
}

/// The buckets of a file so far.
#[derive(Debug, Default)]
pub(crate) struct Buckets {
    open: Option<Box<[u8]>>,
    /// The root page of each finished bucket, by name.
    ended: BTreeMap<Box<[u8]>, u64>,
}

impl Buckets {
    pub(crate) fn begin(&mut self, name: &[u8]) {
        assert!(!self.ended.contains_key(name), "bucket names must be unique");
        self.open = Some(name.into());
    }

    pub(crate) const fn is_open(&self) -> bool {
        self.open.is_some()
    }

    pub(crate) fn assert_begun(&self) {
        assert!(self.is_open(), "a bucket must be started before records are added");
    }

    pub(crate) fn end(&mut self, root: u64) {
        let name = self.open.take().expect("a bucket is started before it is ended");
        self.ended.insert(name, root);
    }

    /// All buckets, sorted by name.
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
        let full =
            (FIRST_DATA_PAGE..).take(leaves - 1).map(|page| Child { key: key.clone(), page });
        let (full, next) = (full.collect(), FIRST_DATA_PAGE + leaves as u64 - 1);
        let mut allocator =
            PageAllocator { next, first: key, leaves: full, ..PageAllocator::default() };
        // The number of levels below each page, by page number.
        let mut heights = vec![0; next as usize];
        let mut next_child = FIRST_DATA_PAGE;
        let root = allocator.end_bucket(|span, page| {
            assert_eq!((span.page, span.pages), (heights.len() as u64, 1), "{leaves} leaves");
            let Page::Branch(children) = page else { return heights.push(0) };
            assert!(children.len() >= 2, "{leaves} leaves: a branch has one child");
            let height = heights[children[0].page as usize];
            for child in children {
                assert_eq!((child.page, heights[child.page as usize]), (next_child, height));
                next_child += 1;
            }
            heights.push(height + 1);
        });
        assert_eq!(
            (root, root + 1),
            (next_child, allocator.pages()),
            "only the root has no parent"
        );
        heights[root as usize]
    }

    #[test]
    fn a_large_bucket_has_few_leaves_and_little_padding() {
        let (mut allocator, mut bytes) = (PageAllocator::default(), 0);
        for n in 0..1_000_000_usize {
            let len = 1024 + n * 613 % 7168;
            allocator.record(&n.to_be_bytes(), len);
            bytes += len as u64;
        }
        assert!(allocator.leaves.len() < 110_000, "{} leaves", allocator.leaves.len());
        assert!(allocator.pages() * PAGE_BYTES as u64 <= bytes / 100 * 107);
    }

    /// `tests/files.rs` checks the bytes, but whole files of all these sizes would be terabytes.
    #[test]
    fn every_leaf_count_of_etcds_large_buckets_has_valid_branches() {
        let step = revd_sim::sample(61) as usize;
        // The key lengths of revisions, tombstones and lease IDs.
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
