//! Streaming of large ranges, so that their records need not all be in memory at once.
//!
//! A first pass copies the records at the start of the range, and only adds up the encoded sizes of
//! the rest. The size of the whole response is therefore known before it is sent. The remaining
//! records are then copied a chunk at a time, from the same state of the store.

use bytes::Bytes;
use revd_btree::Pin;

use super::View;
use super::cursor::{Cursor, Scope};
use super::get::is_get;
use super::range::{ReadContext, is_in_order, limit};
use crate::encode::{RANGE_KVS_FIELD, encode_range_element, range_element_len};
use crate::error::{Fatal, ReadError};
use crate::key_value::Revision;
use crate::record::Records;
use crate::request::Range;
use crate::response::RangeResponse;

/// The records of a range that have not been copied yet. They are pinned: they do not change, and
/// their space in the file is not reused, until this is dropped.
#[derive(Debug)]
pub struct RemainingRecords {
    pin: Pin<'static>,
    cursor: Cursor,
}

/// How far a scan continues.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    /// Until the copied records have the wanted size.
    Copied,
    /// Until all records of the response are measured.
    Measured,
    /// Until all keys of the range are counted, too.
    Counted,
}

/// The result of a scan.
#[derive(Default)]
pub(super) struct RangeScan {
    /// The first records, encoded.
    pub(super) kvs: Bytes,
    /// The number of records in `kvs`, and in the whole response.
    pub(super) copied: usize,
    returned: usize,
    /// The encoded size of all records.
    bytes: usize,
    /// The encoded size of the largest record.
    largest: usize,
    more: bool,
    visible: i64,
    /// The first key that was not copied.
    pub(super) next: Option<Bytes>,
}

impl View {
    /// Reads a range of keys at one revision. If the encoded records exceed `bytes_max`, the
    /// response has only the first of them, and [`RemainingRecords`] yields the others. Ranges that
    /// need sorting are returned whole.
    ///
    /// # Errors
    /// As [`View::range`].
    pub fn range_streamed(
        &self,
        range: &Range,
        bytes_max: usize,
    ) -> Result<(RangeResponse, Option<RemainingRecords>), ReadError> {
        if range.count_only || is_get(range) || !is_in_order(range) {
            return Ok((self.range(range)?, None));
        }
        let (snapshot, pin) = self.pinned();
        let at = snapshot.resolve(range.revision)?;
        let context = self.read_context(&snapshot, pin.clone());
        let count = context.count(range, at)?;
        let goal = if count.is_some() { Goal::Measured } else { Goal::Counted };
        let scanned = context.scan_range(range, at, bytes_max, goal);
        let scanned =
            self.unless_cancelled(scanned.map_err(|fatal| self.to_read_error(fatal, at)))?;
        let RangeScan { kvs, copied, returned, bytes, more, visible, next, largest } = scanned;
        drop(context);
        let (count, revision) = (count.unwrap_or(visible), Revision(snapshot.revision));
        let rest = next.map(|key| {
            let (scope, range) =
                (Scope { snapshot, at, sub_end: None }, Range { key, ..range.clone() });
            let sizes = (bytes - kvs.len(), largest);
            RemainingRecords::new(pin, Cursor::in_order(scope, range, returned - copied, sizes))
        });
        Ok((RangeResponse { kvs, returned, more, count, revision }, rest))
    }
}

impl RemainingRecords {
    pub(super) fn new(pin: Pin<'static>, cursor: Cursor) -> Self {
        Self { pin: pin.may_wait(true), cursor }
    }

    /// The encoded size of the remaining records.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.cursor.bytes
    }

    /// An upper bound on the encoded size of one record.
    #[must_use]
    pub const fn largest(&self) -> usize {
        self.cursor.largest
    }

    /// The bytes of memory that this cursor has allocated.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.cursor.memory()
    }

    /// By how much [`RemainingRecords::release_index`] would raise [`RemainingRecords::memory`].
    #[must_use]
    pub fn list_bytes(&self) -> usize {
        self.cursor.list_bytes()
    }

    /// Lists the positions of the records, and drops the copy of the key index. That copy shares
    /// its memory with the store at first, but grows to the size of the whole index as the store
    /// changes. Afterwards even a range with `keys_only` reads the file.
    ///
    /// # Errors
    /// [`Fatal`] if storage fails.
    pub fn release_index(&mut self) -> Result<(), ReadError> {
        Ok(self.cursor.release_index(Records::new(self.pin.clone(), &[]))?)
    }

    /// Copies the next records: up to `bytes_max` bytes, or a single larger record. They are
    /// encoded as in [`RangeResponse::kvs`]. Empty when none remain.
    ///
    /// # Errors
    /// [`Fatal`] if storage fails.
    pub fn next(&mut self, bytes_max: usize) -> Result<Bytes, ReadError> {
        let mut kvs = Vec::with_capacity(self.bytes().min(bytes_max));
        self.append(RANGE_KVS_FIELD, bytes_max, &mut kvs)?;
        kvs.shrink_to_fit();
        Ok(kvs.into())
    }

    /// Appends the next records to `out` as elements of the protobuf field with the number `field`,
    /// as long as `out` stays within `bytes_max` bytes. If `out` is empty, it gets at least one.
    ///
    /// # Errors
    /// [`Fatal`] if storage fails.
    ///
    /// # Panics
    /// If `field` is not between 1 and 15.
    pub fn append(
        &mut self,
        field: u8,
        bytes_max: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), ReadError> {
        assert!((1..16).contains(&field), "the tag of field {field} is not one byte");
        Ok(self.cursor.append(Records::new(self.pin.clone(), &[]), field, bytes_max, out)?)
    }
}

impl ReadContext<'_> {
    /// Copies the first records of a range, and measures the following ones until `goal` is
    /// reached.
    pub(super) fn scan_range(
        &self,
        range: &Range,
        at: u64,
        bytes_max: usize,
        goal: Goal,
    ) -> Result<RangeScan, Fatal> {
        let mut done = RangeScan::default();
        let (mut copied, mut copied_bytes) = (Vec::new(), 0);
        self.visit_preloaded(range, at, &mut |record| {
            done.visible += 1;
            if done.more {
                return Ok(true);
            }
            let Some(record) = self.filter_preloaded(range, record)? else {
                return Ok(true);
            };
            if done.returned == limit(range) {
                done.more = true;
                return Ok(goal == Goal::Counted);
            }
            let kv = self.load_preloaded(range, record)?;
            let length = range_element_len(kv);
            let fits =
                done.next.is_none() && (copied.is_empty() || copied_bytes + length <= bytes_max);
            if fits {
                copied.push(kv);
                copied_bytes += length;
            } else if done.next.is_none() {
                done.next = Some(Bytes::copy_from_slice(record.found.key));
            }
            done.returned += 1;
            done.bytes += length;
            done.largest = done.largest.max(length);
            Ok(fits || goal != Goal::Copied)
        })?;
        let mut kvs = Vec::with_capacity(copied_bytes);
        copied.iter().for_each(|kv| encode_range_element(*kv, &mut kvs));
        (done.kvs, done.copied) = (kvs.into(), copied.len());
        Ok(done)
    }
}

#[cfg(test)]
mod tests {
    use super::super::range::tests::{all, filled};
    use super::*;
    use crate::{DeleteRange, SortOrder};

    /// Reads a range in pieces of at most `bytes_max` bytes.
    fn read(view: &View, range: &Range, bytes_max: usize) -> (RangeResponse, usize) {
        let (mut whole, rest) = view.range_streamed(range, bytes_max).unwrap();
        let (mut kvs, mut chunks) = (whole.kvs.to_vec(), 1);
        if let Some(mut rest) = rest {
            let expected = kvs.len() + rest.bytes();
            while rest.bytes() > 0 {
                kvs.extend(rest.next(bytes_max).unwrap());
                chunks += 1;
                if chunks == 3 {
                    rest.release_index().unwrap();
                    assert_eq!(rest.list_bytes(), 0);
                }
            }
            assert_eq!(kvs.len(), expected, "the length is known beforehand");
            assert!(rest.next(bytes_max).unwrap().is_empty());
        }
        whole.kvs = kvs.into();
        (whole, chunks)
    }

    #[test]
    fn chunks_add_up_to_the_whole_range() {
        let mut store = filled(500);
        let delete = DeleteRange { key: "k00007".into(), ..DeleteRange::default() };
        store.delete_range(&delete).unwrap().unwrap();
        store.publish();
        let view = store.view();
        for range in [
            all(),
            Range { limit: 100, ..all() },
            Range { limit: 499, ..all() },
            Range { revision: 400, limit: 3, ..all() },
            Range { revision: 400, ..all() },
            Range { min_mod_revision: 100, max_create_revision: 300, ..all() },
            Range { keys_only: true, sort_order: SortOrder::Ascend, ..all() },
            Range { count_only: true, ..all() },
            Range { sort_order: SortOrder::Descend, ..all() },
            Range { key: "k00009".into(), range_end: "".into(), ..all() },
        ] {
            let expected = view.range(&range).unwrap();
            for bytes_max in [1, 100, 5_000, usize::MAX] {
                let (found, chunks) = read(&view, &range, bytes_max);
                assert_eq!(found, expected, "{range:?} in pieces of {bytes_max}");
                let is_cut = range.sort_order != SortOrder::Descend && bytes_max == 1;
                assert!(!is_cut || chunks >= expected.returned.min(2), "{range:?}: {chunks}");
            }
        }
    }

    #[test]
    fn remaining_records_survive_deletion_and_compaction() {
        let mut store = filled(500);
        let view = store.view().clone();
        let expected = view.range(&all()).unwrap();
        let (first, rest) = view.range_streamed(&all(), 100).unwrap();
        let everything = DeleteRange { key: "\0".into(), range_end: "\0".into(), prev_kv: false };
        store.delete_range(&everything).unwrap().unwrap();
        store.compact(store.revision().0).unwrap().unwrap();
        store.publish();
        let (mut rest, mut kvs) = (rest.unwrap(), first.kvs.to_vec());
        while rest.bytes() > 0 {
            kvs.extend(rest.next(300).unwrap());
        }
        assert_eq!(kvs, expected.kvs);
    }
}
