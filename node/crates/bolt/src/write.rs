//! Writes a new bbolt file as a stream of bytes.

use aws_lc_rs::digest::{Context, SHA256};

use crate::HASH;
use crate::layout::{Buckets, Child, PAGE_BYTES, Page, PageAllocator, PageSpan};
use crate::meta::Meta;
use crate::page::{
    BRANCH, BUCKET_HEADER_BYTES, ByteOrder, ELEMENT_BYTES, IS_BUCKET, LEAF, write_header,
};

/// The transaction IDs of the two meta pages, as in a copy made by bbolt.
const TRANSACTIONS: [u64; 2] = [2, 1];

/// The second of two passes over the records of a new file. Created by [`Layout::finish`].
///
/// Call [`Writer::take`] regularly, because the output stays in memory until then. The file ends
/// with a SHA-256 hash, like every etcd snapshot.
///
/// [`Layout::finish`]: crate::Layout::finish
pub struct Writer {
    /// The root page and the page count that the first pass computed.
    root: u64,
    pages: u64,
    allocator: PageAllocator,
    buckets: Buckets,
    leaf: Leaf,
    out: Vec<u8>,
    /// The hash of the bytes taken so far. `None` once it has been appended.
    hash: Option<Context>,
}

impl std::fmt::Debug for Writer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Writer").field("pages", &self.pages).finish_non_exhaustive()
    }
}

/// The records of the leaf that is being filled.
#[derive(Debug, Default)]
struct Leaf {
    /// The flags, key length and value length of each record.
    elements: Vec<[u32; 3]>,
    /// Keys and values.
    data: Vec<u8>,
}

impl Leaf {
    fn push(&mut self, flags: u32, key: &[u8], value: &[u8]) {
        let len = |bytes: &[u8]| {
            u32::try_from(bytes.len()).expect("the length was already checked to fit in a u32")
        };
        self.elements.push([flags, len(key), len(value)]);
        self.data.extend_from_slice(key);
        self.data.extend_from_slice(value);
    }

    /// Writes the leaf, and clears it for the next one.
    fn write(&mut self, out: &mut Vec<u8>, span: PageSpan) {
        let begin = out.len();
        write_header(out, span.page, LEAF, self.elements.len(), span.pages - 1);
        let mut at = (self.elements.len() * ELEMENT_BYTES) as u32;
        for [flags, key, value] in self.elements.drain(..) {
            for field in [flags, at, key, value] {
                out.extend(field.to_le_bytes());
            }
            at = at + key + value - ELEMENT_BYTES as u32;
        }
        out.append(&mut self.data);
        out.resize(begin + span.pages as usize * PAGE_BYTES, 0);
    }
}

fn write_branch(out: &mut Vec<u8>, span: PageSpan, children: &[Child]) {
    let begin = out.len();
    write_header(out, span.page, BRANCH, children.len(), span.pages - 1);
    let mut at = (children.len() * ELEMENT_BYTES) as u32;
    for child in children {
        out.extend(at.to_le_bytes());
        out.extend((child.key.len() as u32).to_le_bytes());
        out.extend(child.page.to_le_bytes());
        at = at + child.key.len() as u32 - ELEMENT_BYTES as u32;
    }
    children.iter().for_each(|child| out.extend_from_slice(&child.key));
    out.resize(begin + span.pages as usize * PAGE_BYTES, 0);
}

impl Writer {
    pub(crate) fn new(root: u64, pages: u64) -> Self {
        let mut out = Vec::new();
        for (number, transaction) in (0..).zip(TRANSACTIONS) {
            let page_size = PAGE_BYTES as u32;
            Meta { order: ByteOrder::Little, page_size, root, pages, transaction }
                .write(&mut out, number);
        }
        let (allocator, buckets, leaf) = Default::default();
        Self { root, pages, allocator, buckets, leaf, out, hash: Some(Context::new(&SHA256)) }
    }

    /// The length of the whole file, including its hash.
    #[must_use]
    #[expect(clippy::len_without_is_empty, reason = "a bbolt file is never empty")]
    pub const fn len(&self) -> u64 {
        self.pages * PAGE_BYTES as u64 + HASH as u64
    }

    /// The number of bytes that [`Writer::take`] would return.
    #[must_use]
    pub const fn ready(&self) -> usize {
        self.out.len()
    }

    /// Removes and returns the bytes produced since the last call.
    #[must_use]
    pub fn take(&mut self) -> Vec<u8> {
        if let Some(hash) = &mut self.hash {
            hash.update(&self.out);
        }
        std::mem::take(&mut self.out)
    }

    /// Starts the next bucket.
    ///
    /// # Panics
    /// As [`Layout::bucket`](crate::Layout::bucket).
    pub fn bucket(&mut self, name: &[u8]) {
        self.end();
        self.buckets.begin(name);
    }

    /// Writes the next record.
    ///
    /// # Panics
    /// As [`Layout::record`](crate::Layout::record).
    pub fn record(&mut self, key: &[u8], value: &[u8]) {
        self.buckets.assert_begun();
        self.push(0, key, value);
    }

    fn push(&mut self, flags: u32, key: &[u8], value: &[u8]) {
        if let Some(span) = self.allocator.record(key, value.len()) {
            self.leaf.write(&mut self.out, span);
        }
        self.leaf.push(flags, key, value);
    }

    fn end_tree(&mut self) -> u64 {
        let Self { allocator, leaf, out, .. } = self;
        allocator.end_bucket(|span, page| match page {
            Page::Leaf => leaf.write(out, span),
            Page::Branch(children) => write_branch(out, span, children),
        })
    }

    fn end(&mut self) {
        if self.buckets.is_open() {
            let root = self.end_tree();
            self.buckets.end(root);
        }
    }

    /// Writes the rest of the file, and its hash.
    ///
    /// # Panics
    /// The buckets and records differ from those of the layout, or the file is already finished.
    pub fn finish(&mut self) {
        self.end();
        for (name, root) in std::mem::take(&mut self.buckets).all() {
            let mut value = [0; BUCKET_HEADER_BYTES];
            value[..8].copy_from_slice(&root.to_le_bytes());
            self.push(IS_BUCKET, &name, &value);
        }
        let found = (self.end_tree(), self.allocator.pages());
        assert_eq!(
            found,
            (self.root, self.pages),
            "the Writer must be given the same buckets and records as the Layout"
        );
        let mut hash = self.hash.take().expect("Writer::finish must be called only once");
        hash.update(&self.out);
        self.out.extend(hash.finish().as_ref());
    }
}
