//! Execution of puts and range deletions.

use bytes::Bytes;

use super::reads::Reads;
use super::{Outcome, Store};
use crate::error::{Fatal, Rejected};
use crate::events::Change;
use crate::index::{KeyEntry, NewRecord, RecordPos};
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

    pub(super) fn next(&mut self, is_tombstone: bool) -> RecordPos {
        let pos = RecordPos::new(self.main as u64, self.changes, is_tombstone);
        self.changes += 1;
        pos
    }
}

/// Makes the next writes of up to [`PREFETCH_KEYS`](crate::index::PREFETCH_KEYS) keys faster.
pub fn prefetch_keys<'k>(store: &Store, keys: impl Iterator<Item = &'k [u8]>) {
    store.keys.read().prefetch(keys);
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
            if let Err(rejected) =
                store.check_put(put).and_then(|()| store.check_quotas_of_put(put))
            {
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
        if needs_key && !self.keys.read().get(&put.key).is_some_and(|entry| entry.is_live()) {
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
        let kv = KeyValue { key: put.key.clone(), value, lease: lease.0, ..KeyValue::default() };
        self.record_put(pending.next(false), kv)?;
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
        let number = self.keys.read().get(key).map_or(0, |entry| entry.lease());
        self.numbers.id(number).unwrap_or_default()
    }

    /// Writes the next version of a key. If `kv` already has a create revision and version, they
    /// are kept.
    pub(super) fn record_put(&mut self, pos: RecordPos, kv: KeyValue) -> Result<(), Fatal> {
        let KeyValue { key, create_revision, version, value, lease, .. } = kv;
        let (create, version) = (create_revision as u64, version as u64);
        let (pos, lease) = (pos.with_bytes(key.len() + value.len()), LeaseId(lease));
        let number = self.leases.number(lease);
        let indexed = self.index(&key, |before| match version {
            0 => NewRecord::put(pos, number, before),
            _ => NewRecord { pos, create, version, lease: number },
        });
        self.append(indexed, key, value, lease)
    }

    pub(super) fn write_tombstone(
        &mut self,
        pending: &mut PendingRevision,
        key: &Bytes,
    ) -> Result<(), Fatal> {
        self.record_tombstone(pending.next(true), key)
    }

    /// The key need not exist: compaction may have removed it from a history that is replayed.
    pub(super) fn record_tombstone(&mut self, pos: RecordPos, key: &Bytes) -> Result<(), Fatal> {
        let indexed = self.index(key, |_| NewRecord::at(pos.with_bytes(key.len())));
        self.append(indexed, key.clone(), Bytes::new(), LeaseId(0))
    }

    fn index(
        &mut self,
        key: &[u8],
        next: impl FnOnce(Option<&KeyEntry>) -> NewRecord,
    ) -> (NewRecord, Option<KeyEntry>) {
        let floor = self.compaction.floor;
        self.edit_keys(|keys| keys.write(key, floor, |before| Some(next(before))))
            .expect("it has a record")
    }

    /// Completes the write of a record that the index has, where it has replaced `before`.
    pub(super) fn append(
        &mut self,
        (record, before): (NewRecord, Option<KeyEntry>),
        key: Bytes,
        value: Bytes,
        LeaseId(lease): LeaseId,
    ) -> Result<(), Fatal> {
        let (pos, is_put) = (record.pos, !record.pos.is_tombstone());
        if is_put != before.is_some_and(|before| before.is_live()) {
            self.recent.push(pos.main, &key, if is_put { 1 } else { -1 });
            self.reserve_tombstone(&key, is_put);
        }
        self.quotas.count(&key, before.as_ref().map(KeyEntry::pos), pos);
        if let Some(before) = before.filter(|before| before.lease() != 0) {
            self.leases.detach(before.lease(), before.pos(), &key);
        }
        if record.lease != 0 {
            self.leases.attach(record.lease, pos, &key);
        }
        let [create_revision, mod_revision, version] =
            [record.create, pos.main, record.version].map(u64::cast_signed);
        let kv = KeyValue { key, create_revision, mod_revision, version, value, lease };
        let stored = record::encode(is_put, kv.as_ref(), &mut self.head);
        // The space for the whole request was reserved before its first change.
        self.tree.append_from_reserve(record::tree_key(pos), &self.head, &stored)?;
        self.compaction.add(pos, before.as_ref().map(KeyEntry::pos), kv.as_ref());
        self.image.appended((self.head.len() + stored.len()) as u64);
        self.pending.push(Change { is_put, sub: pos.sub(), kv });
        Ok(())
    }
}
