//! Checks that the bytes of a snapshot satisfy bbolt's invariants. This module shares no code with
//! the crate under test.
//!
//! It checks the rules of bbolt's `Meta.Validate` and `Tx.Check`. It also checks the invariants
//! that bbolt's `node.rebalance` and `node.spill` rely on, but that `Tx.Check` does not verify.

use std::collections::BTreeMap;

/// The shape of a bucket.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tree {
    pub(crate) leaves: usize,
    /// 1 if the root is a leaf.
    pub(crate) levels: usize,
}

/// The flags, key and value of a leaf element.
type Record<'a> = (usize, &'a [u8], &'a [u8]);

/// Panics if the snapshot breaks a rule. Returns its buckets by name.
pub(crate) fn check(snapshot: &[u8]) -> BTreeMap<String, Tree> {
    let page_size = number(snapshot, 24, 4);
    let [meta, other] = [0, 1].map(|id| checked_meta(&snapshot[id * page_size..], id));
    assert_eq!(meta[..48], other[..48], "either meta page must lead to the same data");
    let pages = number(meta, 40, 8);
    assert_eq!(snapshot.len(), pages * page_size + 32, "pages, then a SHA-256 hash");
    assert_eq!(meta[32..40], [0xff; 8], "without a free list, all pages must be reachable");

    let mut file = File { bytes: snapshot, page_size, is_reached: vec![false; pages] };
    file.is_reached[..2].fill(true);
    let mut buckets = BTreeMap::new();
    for (flags, name, value) in file.bucket(number(meta, 16, 8)).1 {
        assert_eq!((flags, value.len()), (1, 16), "the root bucket holds only bucket headers");
        let (tree, records) = file.bucket(number(value, 0, 8));
        assert!(records.iter().all(|(flags, ..)| *flags == 0), "etcd has no nested buckets");
        buckets.insert(name.escape_ascii().to_string(), tree);
    }
    assert_eq!(file.is_reached.iter().position(|is| !is), None, "a page is unreachable");
    buckets
}

/// The little-endian number of `len` bytes at an offset.
fn number(bytes: &[u8], at: usize, len: usize) -> usize {
    bytes[at..at + len].iter().rev().fold(0, |number, byte| number << 8 | usize::from(*byte))
}

fn checked_meta(page: &[u8], id: usize) -> &[u8] {
    assert_eq!((number(page, 0, 8), number(page, 8, 2)), (id, 4), "ID and type of a meta page");
    let meta = &page[16..80];
    assert_eq!((number(meta, 0, 4), number(meta, 4, 4)), (0xED0C_DAED, 2), "magic and version");
    let fnv = |sum: u64, byte: &u8| (sum ^ u64::from(*byte)).wrapping_mul(1_099_511_628_211);
    let sum = meta[..56].iter().fold(14_695_981_039_346_656_037, fnv);
    assert_eq!(meta[56..], sum.to_le_bytes(), "the checksum of meta page {id}");
    assert_eq!(number(meta, 48, 8) % 2, id, "the next commit must replace the older meta page");
    meta
}

struct File<'a> {
    bytes: &'a [u8],
    page_size: usize,
    is_reached: Vec<bool>,
}

impl<'a> File<'a> {
    fn bucket(&mut self, root: usize) -> (Tree, Vec<Record<'a>>) {
        let mut records = Vec::new();
        let tree = self.walk(root, &mut records);
        assert!(records.is_sorted_by(|a, b| a.1 < b.1), "keys below page {root} are not ascending");
        (tree, records)
    }

    /// Appends the records below a page.
    fn walk(&mut self, id: usize, records: &mut Vec<Record<'a>>) -> Tree {
        let (bytes, start) = (self.bytes, id * self.page_size);
        let pages = 1 + number(bytes, start + 12, 4);
        for is_reached in &mut self.is_reached[id..id + pages] {
            assert!(!std::mem::replace(is_reached, true), "page {id} has several references");
        }
        // An element that points out of its page makes the slicing panic.
        let page = &bytes[start..start + pages * self.page_size];
        let (kind, count) = (number(page, 8, 2), number(page, 10, 2));
        assert_eq!(number(page, 0, 8), id, "the ID of a page");
        assert!(count < 0xffff, "page {id} has too many elements");
        let key_at = |at: usize, len: usize| {
            assert!(at >= 16 + count * 16 && (1..=32_768).contains(&len), "a key of page {id}");
            &page[at..at + len]
        };
        let elements = (1..=count).map(|n| n * 16);
        if kind == 2 {
            for at in elements {
                let [flags, offset, key, value] = [0, 4, 8, 12].map(|n| number(page, at + n, 4));
                let value = &page[at + offset + key..][..value];
                records.push((flags, key_at(at + offset, key), value));
            }
            return Tree { leaves: 1, levels: 1 };
        }
        assert_eq!(kind, 1, "page {id} is neither a leaf nor a branch");
        assert!(count >= 2, "branch {id} must have at least 2 children");
        let children = elements.map(|at| {
            let key = key_at(at + number(page, at, 4), number(page, at + 4, 4));
            let first = records.len();
            let child = self.walk(number(page, at + 8, 8), records);
            // bbolt finds a page in its parent by its first key. Only a root may be empty.
            let found = records.get(first).map(|record| record.1);
            assert_eq!(found, Some(key), "the first key of a child of branch {id}");
            child
        });
        let children: Vec<Tree> = children.collect();
        let levels = children[0].levels;
        assert!(children.iter().all(|child| child.levels == levels), "branch {id} is unbalanced");
        Tree { leaves: children.iter().map(|child| child.leaves).sum(), levels: levels + 1 }
    }
}
