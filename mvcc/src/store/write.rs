//! Execution of puts and range deletions.

use bytes::Bytes;

use super::reads::Reads;
use super::{Outcome, Store};
use crate::error::{Fatal, Rejected};
use crate::events::Change;
use crate::index::{KeyEntry, RecordPos};
use crate::key_value::{KeyValue, LeaseId, Revision};
use crate::record;
use crate::request::{DeleteRange, Put, Range};
use crate::response::{DeleteRangeResponse, OpResponse, PutResponse};
use crate::view::{DeferredReads, Read};

/// The revision that a request is writing. Its changes get consecutive sub-revisions. If there are
/// any, the store advances to this revision when the request finishes.
#[derive(Debug)]
pub(super) struct PendingRevision {
    pub(super) main: i64,
    pub(super) changes: u64,
}

impl PendingRevision {
    /// The revision for the response header: the new one once the request has changed something.
    pub(super) fn revision(&self) -> Revision {
        Revision(if self.changes > 0 { self.main } else { self.main - 1 })
    }

    fn next(&mut self, is_tombstone: bool) -> RecordPos {
        let pos = RecordPos::new(self.main as u64, self.changes, is_tombstone);
        self.changes += 1;
        pos
    }
}

/// Makes the next writes of up to [`PREFETCH_KEYS`](crate::index::PREFETCH_KEYS) keys faster.
pub fn prefetch_keys<'k>(store: &Store, keys: impl Iterator<Item = &'k [u8]>) {
    store.keys.lock().prefetch(keys);
}

impl Store {
    /// Writes one key.
    ///
    /// Rejected with [`Rejected::Invalid`], [`Rejected::LeaseNotFound`] or
    /// [`Rejected::KeyNotFound`], checked in that order.
    ///
    /// # Errors
    /// [`Fatal::Full`], [`Fatal::TooLarge`]: nothing was changed. After any other [`Fatal`] the
    /// store must no longer be used.
    pub fn put(&mut self, put: &Put) -> Outcome<PutResponse> {
        let result = self.run_put(put)?;
        self.run_reads(result, OpResponse::Put, |op| {
            if let OpResponse::Put(response) = op { Some(response) } else { None }
        })
    }

    /// Like [`Store::put`], but defers reading the previous version.
    ///
    /// # Errors
    /// As [`Store::put`].
    pub fn put_deferred(&mut self, put: &Put) -> Outcome<(PutResponse, Option<DeferredReads>)> {
        Ok(self.run_put(put)?.map(|(response, reads)| (response, self.defer_reads(reads))))
    }

    fn run_put(&mut self, put: &Put) -> Outcome<(PutResponse, Vec<Read>)> {
        self.poison_on_error(|store| {
            if let Err(invalid) = put.check_form() {
                return Ok(Err(invalid.into()));
            }
            if let Err(rejected) = store.check_put(put) {
                return Ok(Err(rejected));
            }
            store.admit_put(put)?;
            let (mut pending, mut reads) = (store.begin(), Reads::default());
            let response = store.apply_put(&mut pending, &mut reads, put)?;
            store.finish(&pending);
            Ok(Ok((response, store.finish_reads(&pending, reads))))
        })
    }

    /// Deletes the keys of a range in one revision. The only possible rejection is
    /// [`Rejected::Invalid`].
    ///
    /// # Errors
    /// [`Fatal::Full`] if even the reserve is used up; nothing was changed. After any other
    /// [`Fatal`] the store must no longer be used.
    pub fn delete_range(&mut self, delete: &DeleteRange) -> Outcome<DeleteRangeResponse> {
        let result = self.run_delete(delete)?;
        self.run_reads(result, OpResponse::Deleted, |op| {
            if let OpResponse::Deleted(response) = op { Some(response) } else { None }
        })
    }

    /// Like [`Store::delete_range`], but defers reading the previous versions.
    ///
    /// # Errors
    /// As [`Store::delete_range`].
    pub fn delete_range_deferred(
        &mut self,
        delete: &DeleteRange,
    ) -> Outcome<(DeleteRangeResponse, Option<DeferredReads>)> {
        Ok(self.run_delete(delete)?.map(|(response, reads)| (response, self.defer_reads(reads))))
    }

    fn run_delete(&mut self, delete: &DeleteRange) -> Outcome<(DeleteRangeResponse, Vec<Read>)> {
        self.poison_on_error(|store| {
            if let Err(invalid) = delete.check() {
                return Ok(Err(invalid.into()));
            }
            let (mut pending, mut reads) = (store.begin(), Reads::default());
            let response = store.apply_delete(&mut pending, &mut reads, delete)?;
            store.finish(&pending);
            Ok(Ok((response, store.finish_reads(&pending, reads))))
        })
    }

    pub(super) fn begin(&self) -> PendingRevision {
        PendingRevision { main: self.revision + 1, changes: 0 }
    }

    pub(super) fn finish(&mut self, pending: &PendingRevision) {
        self.revision = pending.revision().0;
    }

    /// Checks that the lease exists, and the key if the put needs it.
    pub(crate) fn check_put(&self, put: &Put) -> Result<(), Rejected> {
        if put.lease != 0 && self.leases.get(LeaseId(put.lease)).is_none() {
            return Err(Rejected::LeaseNotFound);
        }
        let needs_key = put.ignore_value || put.ignore_lease;
        if needs_key && !self.keys().get(&put.key).is_some_and(|entry| entry.is_live()) {
            return Err(Rejected::KeyNotFound);
        }
        Ok(())
    }

    pub(super) fn apply_put(
        &mut self,
        pending: &mut PendingRevision,
        reads: &mut Reads,
        put: &Put,
    ) -> Result<PutResponse, Fatal> {
        if put.prev_kv {
            self.record_read(pending, reads, Range { key: put.key.clone(), ..Range::default() });
        }
        let mut value = put.value.clone();
        if put.ignore_value
            && let Some(before) = self.read_context().get(&put.key, pending.main as u64)?
        {
            value = Bytes::copy_from_slice(before.value);
        }
        let lease = if put.ignore_lease { self.lease_of(&put.key) } else { LeaseId(put.lease) };
        self.write_put(pending, put.key.clone(), value, lease)?;
        Ok(PutResponse { revision: pending.revision(), prev_kv: None })
    }

    pub(super) fn apply_delete(
        &mut self,
        pending: &mut PendingRevision,
        reads: &mut Reads,
        delete: &DeleteRange,
    ) -> Result<DeleteRangeResponse, Fatal> {
        let range = Range {
            key: delete.key.clone(),
            range_end: delete.range_end.clone(),
            ..Range::default()
        };
        // All writes wait for a large deletion, so it does not allocate for each key.
        let (mut bytes, mut spans) = (Vec::new(), Vec::new());
        self.read_context().visit(&range, pending.main as u64, &mut |key, _| {
            spans.push(bytes.len()..bytes.len() + key.len());
            bytes.extend_from_slice(key);
            Ok(true)
        })?;
        let bytes = Bytes::from(bytes);
        let keys = Vec::from_iter(spans.into_iter().map(|span| bytes.slice(span)));
        if delete.prev_kv && !keys.is_empty() {
            self.record_read(pending, reads, range);
        }
        if pending.changes == 0 {
            self.admit_tombstones(&keys)?;
        }
        self.pending.reserve(keys.len());
        for key in &keys {
            self.write_tombstone(pending, key)?;
        }
        Ok(DeleteRangeResponse {
            revision: pending.revision(),
            deleted: keys.len() as i64,
            prev_kvs: Vec::new(),
        })
    }

    /// The lease that a key is attached to; 0 if there is none.
    fn lease_of(&self, key: &[u8]) -> LeaseId {
        let number = self.keys().get(key).map_or(0, |entry| entry.lease());
        self.numbers.id(number).unwrap_or_default()
    }

    pub(super) fn write_put(
        &mut self,
        pending: &mut PendingRevision,
        key: Bytes,
        value: Bytes,
        lease: LeaseId,
    ) -> Result<(), Fatal> {
        let mod_revision = pending.main;
        let kv = KeyValue { key, mod_revision, value, lease: lease.0, ..KeyValue::default() };
        self.record_put(pending.next(false), kv)
    }

    /// Writes the next version of a key. If `kv` already has a create revision and version, they
    /// are kept.
    pub(super) fn record_put(&mut self, pos: RecordPos, mut kv: KeyValue) -> Result<(), Fatal> {
        let (pos, floor) =
            (pos.with_bytes(kv.key.len() + kv.value.len()), self.compaction.finished);
        let number = if kv.lease == 0 { 0 } else { self.leases.number(LeaseId(kv.lease)) };
        let given = (kv.version > 0).then_some((kv.create_revision as u64, kv.version as u64));
        let ((create, version), before) = self.edit_keys(|keys| {
            keys.modify(&kv.key, |entry| {
                let Some(mut entry) = entry else {
                    let (create, version) = given.unwrap_or((pos.main, 1));
                    let known = KeyEntry::new(pos, create, version, number);
                    return (Some(known), ((create, version), None));
                };
                let before = entry.attachment();
                let generation = match given {
                    Some((create, version)) => {
                        entry.add(pos, create, version, number, floor);
                        (create, version)
                    }
                    None => entry.put(pos, number, floor),
                };
                (None, (generation, Some(before)))
            })
        });
        if before.is_none_or(|(_, pos)| pos.is_tombstone()) {
            self.count_key(pos, &kv.key, true);
        }
        self.detach(&kv.key, before);
        if number != 0 {
            self.leases.attach(number, pos, &kv.key);
        }
        (kv.create_revision, kv.version) = (create as i64, version as i64);
        self.append(pos, kv, before)
    }

    pub(super) fn write_tombstone(
        &mut self,
        pending: &mut PendingRevision,
        key: &Bytes,
    ) -> Result<(), Fatal> {
        self.record_tombstone(pending.next(true), key)
    }

    pub(super) fn record_tombstone(&mut self, pos: RecordPos, key: &Bytes) -> Result<(), Fatal> {
        let (pos, floor) = (pos.with_bytes(key.len()), self.compaction.finished);
        let before = self.edit_keys(|keys| {
            keys.modify(key, |entry| match entry {
                Some(mut entry) => {
                    let before = entry.attachment();
                    entry.delete(pos, floor);
                    (None, Some(before))
                }
                // Only in a replayed history, where compaction has removed everything before the
                // tombstone.
                None => (Some(KeyEntry::new(pos, 0, 0, 0)), None),
            })
        });
        if before.is_some_and(|(_, pos)| !pos.is_tombstone()) {
            self.count_key(pos, key, false);
        }
        self.detach(key, before);
        let (key, mod_revision) = (key.clone(), pos.main as i64);
        self.append(pos, KeyValue { key, mod_revision, ..KeyValue::default() }, before)
    }

    /// Records that a key was created or deleted.
    fn count_key(&mut self, pos: RecordPos, key: &[u8], exists: bool) {
        self.recent.push(pos.main, key, if exists { 1 } else { -1 });
        self.reserve_tombstone(key, exists);
    }

    /// Detaches the key from its lease. `before` is the lease number and position of the key's
    /// previous record.
    fn detach(&mut self, key: &[u8], before: Option<(u32, RecordPos)>) {
        if let Some((number, pos)) = before.filter(|(number, _)| *number != 0) {
            self.leases.detach(number, pos, key);
        }
    }

    /// Appends a record to the tree and to the pending changes.
    fn append(
        &mut self,
        pos: RecordPos,
        kv: KeyValue,
        before: Option<(u32, RecordPos)>,
    ) -> Result<(), Fatal> {
        let is_put = !pos.is_tombstone();
        let stored = record::encode(is_put, kv.as_ref(), &mut self.head);
        // The space for the whole request was reserved before its first change.
        self.tree.append_from_reserve(record::tree_key(pos), &self.head, &stored)?;
        self.compaction.add(pos, before.map(|(_, replaced)| replaced), kv.as_ref());
        self.image.appended((self.head.len() + stored.len()) as u64);
        self.pending.push(Change { is_put, sub: pos.sub(), kv });
        Ok(())
    }
}
