//! Range iterators that return decoded [`KeyValue`]s instead of an encoded response.

use std::sync::Arc;

use bytes::Bytes;
use revd_btree::Pin;

use super::long::{Goal, RangeScan};
use super::range::{is_in_order, limit};
use super::{Snapshot, View};
use crate::decode::take_record;
use crate::error::ReadError;
use crate::key_value::KeyValue;
use crate::request::Range;

/// How many bytes of records a scan copies at a time.
const CHUNK_BYTES: usize = 64 << 10;

/// A range that is read incrementally from an immutable state.
struct Scan {
    view: View,
    snapshot: Arc<Snapshot>,
    pin: Pin<'static>,
    at: u64,
    /// Copied records that were not returned yet.
    chunk: Bytes,
    /// The part of the range after `chunk`.
    rest: Option<Range>,
}

impl View {
    /// Iterates over the records of a range, all from the state at the time of the call. Memory use
    /// is bounded, except that a range in any order other than ascending by key is read whole.
    ///
    /// The state's space in the file is not reused until the iterator is dropped.
    ///
    /// # Errors
    /// As [`View::range`]. A later read error is yielded by the iterator, which then ends.
    pub fn scan(
        &self,
        range: &Range,
    ) -> Result<impl Iterator<Item = Result<KeyValue, ReadError>> + use<>, ReadError> {
        let (snapshot, pin) = self.pinned();
        let at = snapshot.resolve(range.revision)?;
        let rest = (!range.count_only).then(|| range.clone());
        Ok(Scan { view: self.clone(), snapshot, pin, at, chunk: Bytes::new(), rest })
    }
}

impl Iterator for Scan {
    type Item = Result<KeyValue, ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.chunk.is_empty() {
            let range = self.rest.take()?;
            if let Err(error) = self.read(range) {
                return Some(Err(error));
            }
        }
        take_record(&mut self.chunk).map(Ok)
    }
}

impl Scan {
    /// Copies the next chunk. It is empty only if the range has no more records.
    fn read(&mut self, mut range: Range) -> Result<(), ReadError> {
        let to_read_error = |fatal| self.view.to_read_error(fatal, self.at);
        let context = self.view.read_context(&self.snapshot, self.pin.clone());
        if !is_in_order(&range) {
            let whole = context.range(&range, self.at).map_err(to_read_error);
            self.chunk = self.view.unless_cancelled(whole)?.kvs;
            return Ok(());
        }
        let scanned = context.scan_range(&range, self.at, CHUNK_BYTES, Goal::Copied);
        let scanned = self.view.unless_cancelled(scanned.map_err(to_read_error));
        let RangeScan { kvs, copied, next, .. } = scanned?;
        self.chunk = kvs;
        self.rest = next.map(|key| {
            if limit(&range) < usize::MAX {
                range.limit -= copied as i64;
            }
            Range { key, ..range }
        });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::range::tests::{all, filled};
    use crate::{SortOrder, SortTarget};

    use super::*;

    #[test]
    fn a_scan_returns_the_same_records_as_a_range() {
        let view = filled(20_000).view();
        for range in [
            all(),
            Range { limit: 15_000, ..all() },
            Range { limit: 1, ..all() },
            Range { revision: 400, ..all() },
            Range { min_mod_revision: 100, max_create_revision: 300, ..all() },
            Range { sort_order: SortOrder::Descend, limit: 7, ..all() },
            Range { sort_target: SortTarget::Value, ..all() },
            Range { count_only: true, ..all() },
            Range::new("k00009"),
            Range::new("missing"),
        ] {
            let scanned: Result<Vec<_>, _> = view.scan(&range).unwrap().collect();
            let expected: Vec<_> = view.range(&range).unwrap().records().collect();
            assert_eq!(scanned.unwrap(), expected, "{range:?}");
        }
    }
}
