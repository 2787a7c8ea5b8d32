//! [`KeyIndex`]: the map of the newest records, together with the queue of the older ones.

use std::sync::Arc;

use super::entry::{Entry, KeyEntry, NewRecord};
use super::map::{Bounds, Map};
use super::position::RecordPos;
use super::queue::{Front, Link, Queue};
use super::weight::Weight;
use crate::error::Fatal;
use crate::work::WorkLimit;

/// Gets entries, until it returns false.
type Visitor<'v, 'a> = &'v mut dyn FnMut(&'a [u8], Entry<'a>) -> bool;

/// All records by key. A clone is cheap, and never changes.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyIndex {
    pub(super) map: Map<KeyEntry>,
    pub(super) older: Arc<Queue>,
}

impl KeyIndex {
    fn entry<'a>(&'a self, newest: &'a KeyEntry) -> Entry<'a> {
        Entry { newest, older: &self.older }
    }

    pub(crate) fn weight(&self) -> Weight {
        self.map.weight()
    }

    pub(crate) fn queue(&self) -> &Arc<Queue> {
        &self.older
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<Entry<'_>> {
        self.map.get(key).map(|newest| self.entry(newest))
    }

    /// As [`Map::prefetch`].
    pub(crate) fn prefetch<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        self.map.prefetch(keys);
    }

    /// As [`Map::range`].
    pub(crate) fn range<'a>(
        &'a self,
        start: &[u8],
        end: Option<&'a [u8]>,
    ) -> impl Iterator<Item = (&'a [u8], Entry<'a>)> + use<'a> {
        self.map.range(start, end).map(|(key, newest)| (key, self.entry(newest)))
    }

    /// As [`Map::for_each`].
    #[inline]
    pub(crate) fn for_each<'a>(&'a self, mut visit: impl FnMut(&'a [u8], Entry<'a>)) {
        self.map.for_each(|key, newest| visit(key, self.entry(newest)));
    }

    /// As [`Map::visit`].
    pub(crate) fn visit<'a>(
        &'a self,
        bounds: Bounds<'_>,
        is_reverse: bool,
        revision: u64,
        visit: &mut impl FnMut(&'a [u8], Entry<'a>) -> bool,
    ) -> bool {
        self.map.visit(bounds, is_reverse, revision, &mut |key, it| visit(key, self.entry(it)))
    }

    /// As [`Map::visit_changed`].
    pub(crate) fn visit_changed<'a>(
        &'a self,
        bounds: Bounds<'_>,
        revision: u64,
        visit: Visitor<'_, 'a>,
    ) -> bool {
        self.map.visit_changed(bounds, revision, &mut |key, it| visit(key, self.entry(it)))
    }

    /// As [`Map::count`].
    pub(crate) fn count(
        &self,
        bounds: Bounds<'_>,
        revision: u64,
        limit: WorkLimit,
    ) -> Result<u64, Fatal> {
        self.map.count(bounds, revision, limit, &|it, at| self.entry(it).visible_at(at).is_some())
    }

    /// Adds the record that `next` makes from the key's newest one, if it makes any. It must be
    /// newer than all records. Returns it, and the one that it has replaced. `floor` is a hint: the
    /// compaction floor, or -1.
    pub(crate) fn write(
        &mut self,
        key: &[u8],
        floor: i64,
        next: impl FnOnce(Option<&KeyEntry>) -> Option<NewRecord>,
    ) -> Option<(NewRecord, Option<KeyEntry>)> {
        self.map.modify(key, |entry| match (next(entry.as_deref()), entry) {
            (None, _) => (None, None),
            (Some(new), None) => (Some(KeyEntry::new(new, Link::NONE)), Some((new, None))),
            (Some(new), Some(entry)) => {
                let before = entry.pos();
                assert!(before < new.pos, "record {:?} is not newer than {before:?}", new.pos);
                let link =
                    Arc::make_mut(&mut self.older).push((before, entry.link), new.pos, floor);
                (None, Some((new, Some(std::mem::replace(entry, KeyEntry::new(new, link))))))
            }
        })
    }

    /// Makes this the only record of a key, or removes the key. The queue stays as it is, so the
    /// index must not be trimmed afterwards.
    #[cfg(feature = "db")]
    pub(crate) fn overwrite(&mut self, key: &[u8], record: Option<NewRecord>) {
        match record {
            Some(record) => self.map.insert(key, KeyEntry::new(record, Link::NONE)),
            None => self.map.remove(key),
        };
    }

    /// The first part of a trim: removes the result of [`Queue::front`].
    pub(crate) fn remove_front(&mut self, front: &Front) {
        Arc::make_mut(&mut self.older).remove(front);
    }

    /// The second part: removes the keys from `from` on that were deleted before `floor`, and adds
    /// their tombstones to `dead`. It stops after a leaf, and returns where to continue and how
    /// many deleted keys it has seen.
    pub(crate) fn remove_deleted(
        &mut self,
        floor: u64,
        from: &[u8],
        dead: &mut Vec<RecordPos>,
    ) -> Option<(Vec<u8>, usize)> {
        let mut seen = 0;
        let next = self.map.retain_deleted(from, |entry| {
            let is_compacted = entry.pos().main < floor;
            dead.extend(is_compacted.then(|| entry.pos()));
            seen += 1;
            !is_compacted
        });
        Some((next?, seen))
    }

    /// The last part: removes the replaced tombstones up to `last`.
    pub(crate) fn remove_replaced_tombstones(&mut self, last: RecordPos) {
        Arc::make_mut(&mut self.older).remove_tombstones(last);
    }

    /// Removes all records that are compacted at `floor`, and returns them.
    pub(crate) fn trim(&mut self, floor: u64) -> Vec<RecordPos> {
        let front = self.older.front(floor, usize::MAX);
        self.remove_front(&front);
        let (mut dead, mut from) = (front.records, Vec::new());
        while let Some((next, _)) = self.remove_deleted(floor, &from, &mut dead) {
            from = next;
        }
        let (before, replaced) = (dead.len(), self.older.records().map(|(pos, _)| pos));
        dead.extend(replaced.filter(|pos| pos.is_tombstone() && pos.main < floor));
        let last = dead[before..].iter().max();
        last.into_iter().for_each(|last| self.remove_replaced_tombstones(*last));
        dead
    }

    /// Checks the map, and that each record of the queue belongs to one key.
    ///
    /// # Panics
    /// If a check fails. Only a bug in this crate can cause that.
    pub(crate) fn assert_invariants(&self) {
        self.map.assert_invariants();
        let mut linked = Vec::new();
        self.for_each(|_, entry| linked.extend(entry.since(0).filter(|pos| *pos != entry.pos())));
        let mut queued = Vec::from_iter(self.older.records().map(|(pos, _)| pos));
        linked.sort_unstable();
        queued.sort_unstable();
        assert!(linked == queued, "the keys do not have the records of the queue");
    }
}

#[cfg(test)]
mod tests;
