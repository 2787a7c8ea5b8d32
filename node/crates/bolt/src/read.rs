//! Reads a bbolt file: lists its buckets, and iterates over their records in key order.

use std::path::Path;
use std::sync::Arc;

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use revd_disk::{Disk, File, Open, Real};

use crate::page::{BRANCH, BUCKET_HEADER_BYTES, ELEMENT_BYTES, HEADER_BYTES, IS_BUCKET, LEAF};
use crate::{Error, HASH, meta::Meta};

/// The maximum depth of a tree. A branch has at least two children, and a file has fewer than 2^64
/// pages.
const DEPTH_MAX: usize = 64;

/// Page sizes are multiples of this, so the remainder of the file size reveals a trailing hash.
const SECTOR_BYTES: u64 = 512;

/// The size of the read buffer for hashing.
const READ_BYTES: usize = 1 << 20;

/// An open bbolt file. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Database {
    file: Arc<dyn File>,
    meta: Meta,
}

impl Database {
    /// Opens a file on the real disk; see [`Database::open`].
    ///
    /// # Errors
    /// [`Error`]
    pub fn open_path(path: impl AsRef<Path>) -> Result<Self, Error> {
        Self::open(Real::new().open(path.as_ref(), Open::read())?)
    }

    /// Reads the meta pages. The file must not change while it is open. A running etcd writes to
    /// its database, so read a snapshot instead.
    ///
    /// # Errors
    /// [`Error`]
    pub fn open(file: Arc<dyn File>) -> Result<Self, Error> {
        let meta = Meta::find(&*file)?;
        Ok(Self { file, meta })
    }

    /// The size of the database in bytes, including its free pages. The file may be longer.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.meta.pages * u64::from(self.meta.page_size)
    }

    /// The buckets, sorted by name.
    ///
    /// # Errors
    /// [`Error`]
    pub fn buckets(&self) -> Result<Vec<Bucket>, Error> {
        let elements = Elements::below(self.clone(), Root::Page(self.meta.root));
        elements.map(|element| self.bucket_of(element?)).collect()
    }

    /// The bucket with this name, if there is one.
    ///
    /// # Errors
    /// [`Error`]
    pub fn bucket(&self, name: &[u8]) -> Result<Option<Bucket>, Error> {
        Ok(self.buckets()?.into_iter().find(|bucket| bucket.name == name))
    }

    fn bucket_of(&self, element: Element) -> Result<Bucket, Error> {
        let Element { page, is_bucket, key: name, value } = element;
        let corrupt = |what| Error::Damaged { page, what };
        if !is_bucket || value.len() < BUCKET_HEADER_BYTES {
            return Err(corrupt("the root bucket has a record that is not a bucket"));
        }
        let root = match self.meta.order.u64(&value, 0) {
            0 if value.len() < BUCKET_HEADER_BYTES + HEADER_BYTES => {
                return Err(corrupt("an inline bucket is truncated"));
            }
            0 => Root::Inline { page, bytes: value.slice(BUCKET_HEADER_BYTES..) },
            root => Root::Page(root),
        };
        Ok(Bucket { database: self.clone(), name, root })
    }

    /// Verifies the file against its trailing SHA-256 hash, which every snapshot has.
    ///
    /// # Errors
    /// [`Error::NoHash`], [`Error::WrongHash`], or [`Error::Disk`].
    pub fn verify(&self) -> Result<(), Error> {
        let len = self.file.len()?;
        if len % SECTOR_BYTES != HASH as u64 {
            return Err(Error::NoHash);
        }
        let (mut hash, mut buffer, mut at) = (Context::new(&SHA256), vec![0; READ_BYTES], 0);
        let end = len - HASH as u64;
        while at < end {
            let buffer = &mut buffer[..READ_BYTES.min((end - at) as usize)];
            self.file.read_exact_at(buffer, at)?;
            hash.update(buffer);
            at += buffer.len() as u64;
        }
        let mut expected = [0; HASH];
        self.file.read_exact_at(&mut expected, end)?;
        if hash.finish().as_ref() == expected { Ok(()) } else { Err(Error::WrongHash) }
    }

    /// Reads a page with its overflow pages.
    fn page(&self, number: u64) -> Result<Page, Error> {
        let corrupt = |what| Error::Damaged { page: number, what };
        if number >= self.meta.pages {
            return Err(corrupt("it is past the end of the database"));
        }
        let (order, size) = (self.meta.order, self.meta.page_size as usize);
        let mut bytes = vec![0; size];
        let at = number * size as u64;
        self.file.read_exact_at(&mut bytes, at)?;
        let overflow = u64::from(order.u32(&bytes, 12));
        if order.u64(&bytes, 0) != number {
            return Err(corrupt("its header has a different page number"));
        }
        if overflow >= self.meta.pages - number {
            return Err(corrupt("its overflow pages extend past the end of the database"));
        }
        bytes.resize(size * (1 + overflow as usize), 0);
        self.file.read_exact_at(&mut bytes[size..], at + size as u64)?;
        Page::new(self, number, 1 + overflow, bytes.into())
    }
}

/// A bucket of a database.
#[derive(Clone, Debug)]
pub struct Bucket {
    database: Database,
    name: Bytes,
    root: Root,
}

impl Bucket {
    /// The name.
    #[must_use]
    pub const fn name(&self) -> &Bytes {
        &self.name
    }

    /// Iterates over the records in key order. The iteration stops after the first error.
    #[must_use]
    pub fn records(&self) -> Records {
        Records(Elements::below(self.database.clone(), self.root.clone()))
    }

    /// The record with the greatest key. Only the pages that lead to it are read.
    ///
    /// # Errors
    /// One of them cannot be read, or is corrupt.
    pub fn last(&self) -> Result<Option<Record>, Error> {
        Records(Elements { only_last_leaf: true, ..self.records().0 }).last().transpose()
    }
}

/// The root page of a bucket.
#[derive(Clone, Debug)]
enum Root {
    Page(u64),
    /// A small bucket stores its only page inline, in its record on page `page`.
    Inline {
        page: u64,
        bytes: Bytes,
    },
}

/// A record of a bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The key.
    pub key: Bytes,
    /// The value.
    pub value: Bytes,
}

/// An iterator over the records of a bucket. Created by [`Bucket::records`].
#[derive(Debug)]
pub struct Records(Elements);

impl Iterator for Records {
    type Item = Result<Record, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let element = match self.0.next()? {
            Ok(element) => element,
            Err(error) => return Some(Err(error)),
        };
        let Element { page, is_bucket, key, value } = element;
        if is_bucket {
            let what = "it has a nested bucket, which etcd never creates";
            return Some(Err(self.0.fail(Error::Damaged { page, what })));
        }
        Some(Ok(Record { key, value }))
    }
}

/// One element of a leaf.
#[derive(Debug)]
struct Element {
    /// The page that contains it.
    page: u64,
    is_bucket: bool,
    key: Bytes,
    value: Bytes,
}

/// A loaded page, with the index of the next element to read.
#[derive(Debug)]
struct Page {
    number: u64,
    /// The number of pages, including overflow pages.
    pages: u64,
    is_branch: bool,
    bytes: Bytes,
    count: usize,
    next: usize,
}

impl Page {
    fn new(database: &Database, number: u64, pages: u64, bytes: Bytes) -> Result<Self, Error> {
        let order = database.meta.order;
        let count = usize::from(order.u16(&bytes, 10));
        let is_branch = match order.u16(&bytes, 8) {
            BRANCH => true,
            LEAF => false,
            _ => {
                return Err(Error::Damaged {
                    page: number,
                    what: "it is neither a branch nor a leaf",
                });
            }
        };
        let fits = HEADER_BYTES + count * ELEMENT_BYTES <= bytes.len();
        if !fits || (is_branch && count == 0) {
            return Err(Error::Damaged { page: number, what: "its element count is invalid" });
        }
        Ok(Self { number, pages, is_branch, bytes, count, next: 0 })
    }

    /// The bytes at an offset relative to an element, with a bounds check.
    fn part(&self, element: usize, at: u64, len: u32) -> Result<Bytes, Error> {
        let begin = element as u64 + at;
        let end = begin + u64::from(len);
        if end > self.bytes.len() as u64 {
            let what = "a record extends past the end of the page";
            return Err(Error::Damaged { page: self.number, what });
        }
        Ok(self.bytes.slice(begin as usize..end as usize))
    }
}

/// An iterator over the elements of all leaves below a page.
#[derive(Debug)]
struct Elements {
    database: Database,
    root: Option<Root>,
    /// The pages from the root to the current leaf.
    path: Vec<Page>,
    /// The number of pages that may still be visited. A valid tree references each page once, so
    /// this bounds the iteration over a corrupt one.
    left: u64,
    /// The previous key. The next one must be greater.
    last: Option<Bytes>,
    /// The key of the parent branch element. No key below it may be smaller.
    lower_bound: Bytes,
    only_last_leaf: bool,
}

impl Elements {
    fn below(database: Database, root: Root) -> Self {
        let left = database.meta.pages;
        let (path, last, lower_bound) = (Vec::new(), None, Bytes::new());
        Self { database, root: Some(root), path, left, last, lower_bound, only_last_leaf: false }
    }

    /// Stops the iteration, and returns the error.
    fn fail(&mut self, error: Error) -> Error {
        (self.root, self.path) = (None, Vec::new());
        error
    }

    fn enter(&mut self, number: u64) -> Result<(), Error> {
        let corrupt = |what| Error::Damaged { page: number, what };
        let page = self.database.page(number)?;
        self.left = self.left.checked_sub(page.pages).ok_or(corrupt("it is referenced twice"))?;
        if self.path.len() == DEPTH_MAX {
            return Err(corrupt("the tree is too deep"));
        }
        self.path.push(page);
        Ok(())
    }

    fn step(&mut self) -> Result<Option<Element>, Error> {
        match self.root.take() {
            Some(Root::Page(number)) => self.enter(number)?,
            Some(Root::Inline { page, bytes }) => {
                let page = Page::new(&self.database, page, 0, bytes)?;
                if page.is_branch {
                    let what = "an inline bucket has a branch page";
                    return Err(Error::Damaged { page: page.number, what });
                }
                self.path.push(page);
            }
            None => {}
        }
        let order = self.database.meta.order;
        while let Some(page) = self.path.last_mut() {
            if page.next == page.count {
                self.path.pop();
                continue;
            }
            if page.is_branch && self.only_last_leaf {
                page.next = page.count - 1;
            }
            let at = HEADER_BYTES + page.next * ELEMENT_BYTES;
            page.next += 1;
            let field = |n: usize| order.u32(&page.bytes, at + 4 * n);
            if page.is_branch {
                self.lower_bound = page.part(at, field(0).into(), field(1))?;
                let child = order.u64(&page.bytes, at + 8);
                self.enter(child)?;
                continue;
            }
            let [flags, offset, key_len, value_len] = [0, 1, 2, 3].map(field);
            let key = page.part(at, offset.into(), key_len)?;
            let value = page.part(at, u64::from(offset) + u64::from(key_len), value_len)?;
            let is_next =
                self.last.as_ref().is_none_or(|last| *last < key) && self.lower_bound <= key;
            if !is_next {
                let what = "its keys are not in order";
                return Err(Error::Damaged { page: page.number, what });
            }
            self.last = Some(key.clone());
            let is_bucket = flags & IS_BUCKET != 0;
            return Ok(Some(Element { page: page.number, is_bucket, key, value }));
        }
        Ok(None)
    }
}

impl Iterator for Elements {
    type Item = Result<Element, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        self.step().map_err(|error| self.fail(error)).transpose()
    }
}
