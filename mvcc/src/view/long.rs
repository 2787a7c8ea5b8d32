//! Long ranges, whose records need not be in memory at the same time.
//!
//! A range is walked once. The first records are copied, and of the others only the lengths are
//! added up, so the length of the whole answer is known before it is sent. The rest is copied piece
//! by piece, from the same state.

use bytes::Bytes;
use revd_btree::Pin;

use super::View;
use super::cursor::{Cursor, Scope};
use super::range::{Found, Reading, is_in_order, limit};
use crate::answer::Ranged;
use crate::encode::{RANGE_KVS_FIELD, encode_range_element, range_element_len};
use crate::error::{Fatal, ReadError};
use crate::key_value::Revision;
use crate::record::Records;
use crate::request::Range;

/// The records of a range that were not copied yet. They stay as they are, and their room in the
/// file is not used anew, until this is dropped.
#[derive(Debug)]
pub struct Rest {
    pin: Pin<'static>,
    cursor: Cursor,
}

/// How far a walk goes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    /// Until the copied records have the wanted size.
    Copied,
    /// Until all records of the answer are measured.
    Answered,
    /// Until all keys of the range are counted, too.
    Counted,
}

/// The result of a walk.
#[derive(Default)]
pub(super) struct Gathered {
    /// The first records, encoded.
    pub(super) kvs: Bytes,
    /// How many records these are, and how many there are in all.
    pub(super) copied: usize,
    returned: usize,
    /// How many bytes all of them have.
    bytes: usize,
    /// The bytes of the largest one.
    largest: usize,
    more: bool,
    visible: i64,
    /// The first key that was not copied.
    pub(super) next: Option<Bytes>,
}

impl View {
    /// Reads a range of keys at one revision. If the encoded records have more than `bytes_max`
    /// bytes, the answer has only the first of them, and the [`Rest`] has the others. Ranges that
    /// have to be sorted come as a whole.
    ///
    /// # Errors
    /// As [`View::range`].
    pub fn long_range(
        &self,
        range: &Range,
        bytes_max: usize,
    ) -> Result<(Ranged, Option<Rest>), ReadError> {
        if range.count_only || !is_in_order(range) {
            return Ok((self.range(range)?, None));
        }
        let (snapshot, pin) = self.pinned();
        let at = snapshot.resolve(range.revision)?;
        let reading = self.reading(&snapshot, pin.clone());
        let count = reading.count(range, at);
        let goal = if count.is_some() { Goal::Answered } else { Goal::Counted };
        let gathered = reading.gather(range, at, bytes_max, goal);
        let gathered = self.complete(gathered.map_err(|fatal| self.explain(fatal, at)))?;
        let Gathered { kvs, returned, bytes, more, visible, next, largest, .. } = gathered;
        drop(reading);
        let (count, revision) = (count.unwrap_or(visible), Revision(snapshot.revision));
        let rest = next.map(|key| {
            let (scope, range) =
                (Scope { snapshot, at, sub_end: None }, Range { key, ..range.clone() });
            Rest::new(pin, Cursor::in_order(scope, range, bytes - kvs.len(), largest))
        });
        Ok((Ranged { kvs, returned, more, count, revision }, rest))
    }
}

impl Rest {
    pub(super) const fn new(pin: Pin<'static>, cursor: Cursor) -> Self {
        Self { pin, cursor }
    }

    /// How many bytes the encoded records have.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.cursor.bytes
    }

    /// No encoded record has more bytes than this.
    #[must_use]
    pub const fn largest(&self) -> usize {
        self.cursor.largest
    }

    /// How many bytes of memory this has allocated.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.cursor.memory()
    }

    /// Copies the next records, of at most `bytes_max` bytes, or a single larger one. They are
    /// encoded as those in [`Ranged::kvs`]. Empty once there are none.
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

impl Reading<'_> {
    /// Copies the first records of a range, and measures what follows as far as the goal says.
    pub(super) fn gather(
        &self,
        range: &Range,
        at: u64,
        bytes_max: usize,
        goal: Goal,
    ) -> Result<Gathered, Fatal> {
        let mut done = Gathered::default();
        let (mut copied, mut room) = (Vec::new(), 0);
        self.visit(range, at, &mut |key, version| {
            done.visible += 1;
            if done.more {
                return Ok(true);
            }
            let Some(found) = self.look(range, Found { key, version, value: &[] })? else {
                return Ok(true);
            };
            if done.returned == limit(range) {
                done.more = true;
                return Ok(goal == Goal::Counted);
            }
            let kv = self.returned(range, &found)?;
            let length = range_element_len(kv);
            let fits = done.next.is_none() && (copied.is_empty() || room + length <= bytes_max);
            if fits {
                copied.push(kv);
                room += length;
            } else if done.next.is_none() {
                done.next = Some(Bytes::copy_from_slice(key));
            }
            done.returned += 1;
            done.bytes += length;
            done.largest = done.largest.max(length);
            Ok(fits || goal != Goal::Copied)
        })?;
        let mut kvs = Vec::with_capacity(room);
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

    /// Reads a range in pieces of at most so many bytes.
    fn read(view: &View, range: &Range, bytes_max: usize) -> (Ranged, usize) {
        let (mut whole, rest) = view.long_range(range, bytes_max).unwrap();
        let (mut kvs, mut pieces) = (whole.kvs.to_vec(), 1);
        if let Some(mut rest) = rest {
            let expected = kvs.len() + rest.bytes();
            while rest.bytes() > 0 {
                kvs.extend(rest.next(bytes_max).unwrap());
                pieces += 1;
            }
            assert_eq!(kvs.len(), expected, "the length is known beforehand");
            assert!(rest.next(bytes_max).unwrap().is_empty());
        }
        whole.kvs = kvs.into();
        (whole, pieces)
    }

    #[test]
    fn pieces_are_together_what_the_range_is() {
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
                let (found, pieces) = read(&view, &range, bytes_max);
                assert_eq!(found, expected, "{range:?} in pieces of {bytes_max}");
                let is_cut = range.sort_order != SortOrder::Descend && bytes_max == 1;
                assert!(!is_cut || pieces >= expected.returned.min(2), "{range:?}: {pieces}");
            }
        }
    }

    #[test]
    fn the_rest_stays_as_it_was() {
        let mut store = filled(500);
        let view = store.view().clone();
        let expected = view.range(&all()).unwrap();
        let (first, rest) = view.long_range(&all(), 100).unwrap();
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
