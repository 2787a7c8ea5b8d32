//! Cursors that iterate in key order over the history (the append-only tree) and over tables.

use std::fmt;

use crate::leaf::{LeafView, RawRecord, Value};
use crate::pages::{Pages, ReadScope};
use crate::prefetch::Readahead;
use crate::rows::RowsView;
use crate::view::{BoundedLeaf, Seek, View, value_bytes};
use crate::{Error, Key, Table};

/// How many records a cursor prefetches. Records are too far apart for the CPU's own prefetching.
const PREFETCH_RECORDS: usize = 16;

/// A record of the history. Borrows its bytes from the tree.
#[derive(Clone, Copy)]
pub struct Record<'a> {
    /// The key of the record.
    pub key: Key,
    /// The application's description of the value, stored next to the key.
    pub head: &'a [u8],
    value: Value<'a>,
    pages: &'a Pages,
    scope: ReadScope<'a>,
}

impl<'a> Record<'a> {
    #[inline]
    pub(crate) fn new(raw: RawRecord<'a>, view: View<'a>) -> Record<'a> {
        let View { pages, scope, .. } = view;
        Record { key: raw.key, head: raw.head, value: raw.value, pages, scope }
    }

    /// The length of the value. Does not read the value.
    #[must_use]
    pub fn value_len(&self) -> usize {
        self.value.len()
    }

    /// Whether the value is in the record's leaf, so that [`Record::value`] needs no further read.
    #[must_use]
    pub fn is_inline(&self) -> bool {
        matches!(self.value, Value::Inline(_))
    }

    /// The value.
    ///
    /// # Errors
    ///
    /// [`Error::Corrupt`] or [`Error::Disk`] if the value is in an extent that cannot be read.
    #[inline]
    pub fn value(&self) -> Result<&'a [u8], Error> {
        match self.value {
            Value::Inline(bytes) => Ok(bytes),
            value => value_bytes(value, self.pages, self.scope),
        }
    }
}

impl fmt::Debug for Record<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Record")
            .field("key", &self.key)
            .field("head", &self.head)
            .field("value_len", &self.value_len())
            .finish()
    }
}

/// A position between two records of the history. The iterator returns the records after it;
/// [`Cursor::prev`] goes backwards. After an error the cursor is at its end.
pub struct Cursor<'a> {
    view: View<'a>,
    /// The key to start from, until the first step.
    from: Option<Key>,
    /// The leaf at the position. `None` before the first step, in an empty history, and after an
    /// error.
    current: Option<BoundedLeaf<'a>>,
    /// The number of records of the leaf before the position.
    index: usize,
    readahead: Readahead,
}

impl<'a> Cursor<'a> {
    pub(crate) fn new(view: View<'a>, from: Key) -> Cursor<'a> {
        Cursor { view, from: Some(from), current: None, index: 0, readahead: Readahead::default() }
    }

    /// Reads large values ahead, up to that of the key `last`. For a caller that needs most values.
    /// A cursor that moves forward always reads leaves ahead.
    #[must_use]
    pub fn with_values(mut self, last: Key) -> Self {
        self.readahead.values = Some((Key::MIN, last));
        self
    }

    /// Moves to the record before the position and returns it.
    pub fn prev(&mut self) -> Option<Result<Record<'a>, Error>> {
        let step = self.step_back();
        self.end_on_error(step)
    }

    fn step(&mut self) -> Result<Option<Record<'a>>, Error> {
        self.start()?;
        loop {
            let Some(current) = self.current else { return Ok(None) };
            if self.index < current.leaf.count() {
                if let LeafView::Disk(leaf) = &current.leaf {
                    (1..=PREFETCH_RECORDS).for_each(|ahead| leaf.prefetch(self.index + ahead));
                }
                let raw = current.leaf.record(self.index, self.view.pages)?;
                if let Value::Disk { .. } = raw.value {
                    self.readahead.before_value(self.view, current.leaf, self.index);
                }
                self.index += 1;
                return Ok(Some(Record::new(raw, self.view)));
            }
            let Some(high) = current.high else { return Ok(None) };
            self.readahead.before_leaf(self.view, high);
            let next = self.view.leaf(Seek::At(high))?;
            if next.is_none_or(|next| next.low <= current.low) {
                return Err(self.view.pages.corrupt(
                    0,
                    "leaves are not in key order",
                    high.main,
                    0,
                ));
            }
            self.current = next;
            self.index = 0;
        }
    }

    fn step_back(&mut self) -> Result<Option<Record<'a>>, Error> {
        self.start()?;
        loop {
            let Some(current) = self.current else { return Ok(None) };
            if self.index > 0 {
                let raw = current.leaf.record(self.index - 1, self.view.pages)?;
                self.index -= 1;
                return Ok(Some(Record::new(raw, self.view)));
            }
            let Some(before) = self.view.leaf(Seek::Before(current.low))? else {
                return Ok(None);
            };
            if before.low >= current.low {
                return Err(self.view.pages.corrupt(
                    0,
                    "leaves are not in key order",
                    current.low.main,
                    0,
                ));
            }
            self.index = before.leaf.count();
            self.current = Some(before);
        }
    }

    fn start(&mut self) -> Result<(), Error> {
        if let Some(from) = self.from.take() {
            self.current = self.view.leaf(Seek::At(from))?;
            if let Some(current) = self.current {
                self.index = current.leaf.lower_bound(from, self.view.pages)?;
            }
        }
        Ok(())
    }

    /// Converts a step into an iterator item, and ends the iteration after an error.
    fn end_on_error<T>(&mut self, step: Result<Option<T>, Error>) -> Option<Result<T, Error>> {
        if step.is_err() {
            self.current = None;
        }
        step.transpose()
    }
}

impl<'a> Iterator for Cursor<'a> {
    type Item = Result<Record<'a>, Error>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        // Most steps stay within a leaf on disk. `step` handles the others, and reports corruption.
        if let Some(BoundedLeaf { leaf: view @ LeafView::Disk(leaf), .. }) = &self.current
            && self.index < view.count()
            && let Some(raw) = leaf.record(self.index)
            && (self.readahead.values.is_none() || matches!(raw.value, Value::Inline(_)))
        {
            leaf.prefetch(self.index + PREFETCH_RECORDS);
            self.index += 1;
            return Some(Ok(Record::new(raw, self.view)));
        }
        let step = self.step();
        self.end_on_error(step)
    }
}

impl fmt::Debug for Cursor<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let low = self.current.map(|current| current.low);
        f.debug_struct("Cursor").field("leaf", &low).field("index", &self.index).finish()
    }
}

/// The rows of a table in ascending order, from a key on. After an error the iterator is at its
/// end.
pub struct Rows<'a> {
    view: View<'a>,
    table: Table,
    /// The key with which to find the next leaf.
    next: Option<Key>,
    leaf: Option<RowsView<'a>>,
    index: usize,
}

impl<'a> Rows<'a> {
    pub(crate) fn new(view: View<'a>, table: Table, from: Key) -> Rows<'a> {
        Rows { view, table, next: Some(from), leaf: None, index: 0 }
    }

    fn step(&mut self) -> Result<Option<(Key, &'a [u8])>, Error> {
        loop {
            if let Some(leaf) = self.leaf
                && self.index < leaf.count()
            {
                let (key, value) = leaf.row(self.index, self.view.pages)?;
                self.index += 1;
                return Ok(Some((key, self.view.value(value)?)));
            }
            let Some(from) = self.next.take() else { return Ok(None) };
            let Some((leaf, high)) = self.view.rows(self.table, from)? else { return Ok(None) };
            self.index = leaf.lower_bound(from, self.view.pages)?.0;
            self.leaf = Some(leaf);
            // In a corrupt file the next separator may be too low. It would lead to the same leaf
            // again.
            self.next = high.filter(|high| *high > from);
        }
    }
}

impl<'a> Iterator for Rows<'a> {
    type Item = Result<(Key, &'a [u8]), Error>;

    fn next(&mut self) -> Option<Self::Item> {
        let step = self.step();
        if step.is_err() {
            self.leaf = None;
            self.next = None;
        }
        step.transpose()
    }
}

impl fmt::Debug for Rows<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rows").field("table", &self.table).field("index", &self.index).finish()
    }
}
