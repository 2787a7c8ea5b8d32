//! What [`Db`](crate::Db) needs from a store beyond its public interface.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use revd_btree::{Key, ReadOnly, Reserve, SpaceEstimate};
use revd_disk::Disk;

use super::load::Source;
use super::open::{decode_revision, read_leases};
use super::space::{record_space, tombstone_space};
use super::tables::{META, SCHEDULED_COMPACTION_ROW};
use super::write::{PendingRevision, prefetch_keys};
use super::{Outcome, ReplicatedBatch, Staged, Store};
use crate::compaction::{Allowance, Sizes};
use crate::error::Fatal;
use crate::events::Change;
use crate::gaps::Gaps;
use crate::index::{NewRecord, PREFETCH_KEYS, RecentChanges, RecordPos};
use crate::key_value::LeaseId;
use crate::leases::LeaseNumbers;
use crate::view::Snapshot;
use crate::{StoreOptions, record};

/// A key, and its new value and lease. `None` deletes it.
pub(crate) type KeyWrite = (Bytes, Option<(Bytes, LeaseId)>);

/// The space for the puts among these writes.
pub(crate) fn put_space(writes: &[KeyWrite]) -> SpaceEstimate {
    let mut sum = SpaceEstimate::default();
    for (key, put) in writes {
        put.iter().for_each(|(value, _)| sum.add(record_space(key.len(), value.len())));
    }
    sum
}

impl Store {
    /// Applies valid writes of different keys at one revision. Their leases must exist.
    /// `space` is their [`put_space`]. It takes the keys and values out of `writes`.
    pub(crate) fn write_all(
        &mut self,
        writes: &mut [KeyWrite],
        mut space: SpaceEstimate,
    ) -> Result<(), Fatal> {
        let (count, mut longest) = (writes.len(), 0);
        let reserve = if space.records > 0 { Reserve::Half } else { Reserve::None };
        for (key, put) in &*writes {
            longest = longest.max(key.len() + put.as_ref().map_or(0, |(value, _)| value.len()));
            if put.is_none() {
                space.add(tombstone_space(key.len()));
            }
        }
        self.poison_on_error(|store| {
            if count > 0 {
                store.admit_with_longest(space, longest as u64, reserve)?;
            }
            let mut pending = store.begin();
            store.pending.reserve(count);
            for writes in writes.chunks_mut(PREFETCH_KEYS) {
                if writes.len() > 1 {
                    prefetch_keys(store, writes.iter().map(|(key, _)| &key[..]));
                }
                store.write_some(&mut pending, writes)?;
            }
            store.finish(&pending);
            Ok(())
        })
    }

    /// Applies up to [`PREFETCH_KEYS`] writes. Locking the index once for all spares its readers.
    fn write_some(
        &mut self,
        pending: &mut PendingRevision,
        writes: &mut [KeyWrite],
    ) -> Result<(), Fatal> {
        let mut indexed = [None; PREFETCH_KEYS];
        self.release_keys();
        let mut keys = self.keys.write();
        for ((key, put), indexed) in writes.iter().zip(&mut indexed) {
            *indexed = keys.write(key, self.compaction.floor, |before| match put {
                Some((value, lease)) => {
                    let pos = pending.next(false).with_bytes(key.len() + value.len());
                    Some(NewRecord::put(pos, self.leases.number(*lease), before))
                }
                None => before
                    .filter(|before| before.is_live())
                    .map(|_| NewRecord::at(pending.next(true).with_bytes(key.len()))),
            });
        }
        drop(keys);
        for ((key, put), indexed) in writes.iter_mut().map(std::mem::take).zip(indexed) {
            let (value, lease) = put.unwrap_or_default();
            indexed.map_or(Ok(()), |indexed| self.append(indexed, key, value, lease))?;
        }
        Ok(())
    }

    /// Takes what the next publish would make visible. The store itself can still read it.
    pub(crate) fn take_unpublished(&mut self) -> Staged {
        self.publish_tree();
        self.stage()
    }

    /// Lets readers see the results of sweeps. They ignore the records after their revision.
    pub(crate) fn publish_tree(&mut self) {
        self.tree.publish();
    }

    /// Like [`Store::save`], but readers and watchers see nothing before the next publish.
    pub(crate) fn save_unpublished(&mut self, metadata: &[u8]) -> Result<(), Fatal> {
        // Readers ignore the records in the tree that their index does not have.
        self.poison_on_error(|store| store.tree.save(metadata).map_err(Fatal::before_change))
    }

    /// Applies writes again that this store had admitted, so they may use the whole reserve.
    pub(crate) fn apply_logged(&mut self, batch: &ReplicatedBatch<'_>) -> Outcome<()> {
        Ok(self.apply_batch(batch, Reserve::None)?.map(drop))
    }

    /// Starts to remove all compacted records. Returns false if there are none, or if that has
    /// started already.
    pub(crate) fn remove_compacted(&mut self) -> bool {
        self.compaction.request_complete_pass()
    }

    /// The general form of [`Store::postpone_sweeps`]. The space that is left limits padding too.
    pub(crate) fn allow_garbage(&mut self, allowance: Allowance) {
        self.compaction.allowance = allowance;
        self.repack(allowance.bytes_max);
    }

    pub(crate) fn has_image(&self) -> bool {
        self.image.records > 0
    }

    pub(crate) fn gaps(&self) -> &Gaps {
        &self.gaps
    }

    pub(crate) fn sizes(&self) -> &Sizes {
        &self.compaction.sizes
    }

    /// About how many of the bytes in use are compacted.
    pub(crate) fn garbage_bytes(&self) -> u64 {
        self.compaction.garbage_bytes()
    }

    /// Runs `read` with the state after all writes, and with the changes that its tree lacks.
    /// Meanwhile, the store itself cannot read those.
    pub(crate) fn with_unpublished<T>(
        &mut self,
        read: impl FnOnce(&Self, Snapshot, Arc<Vec<Change>>) -> T,
    ) -> T {
        let (keys, changes) = (self.keys(), Arc::new(std::mem::take(&mut self.pending)));
        let state = Snapshot {
            key_count: keys.weight().live,
            keys,
            recent: self.recent.clone(),
            leases: self.leases.clone(),
            revision: self.revision,
            compacted: self.compacted(),
            gaps: self.gaps.clone(),
            hashes: Arc::clone(&self.hashes),
        };
        let output = read(self, state, Arc::clone(&changes));
        self.pending = Arc::unwrap_or_clone(changes);
        output
    }

    pub(crate) fn lease(&self, id: LeaseId) -> Option<crate::Lease> {
        self.leases.get(id)
    }
}

/// The state of a tree, followed by `changes` and by a compaction at `compacted`. It has no leases,
/// and its index only says whether a key has one. It continues an `earlier` state of the same store
/// if that is possible.
pub(crate) fn read_state(
    (disk, path, options): (&dyn Disk, &Path, &StoreOptions),
    tree: &ReadOnly,
    (changes, compacted): (&[Change], i64),
    earlier: Option<&Snapshot>,
) -> Result<Snapshot, Fatal> {
    let (pin, row) = (tree.pin(), SCHEDULED_COMPACTION_ROW);
    let floor = decode_revision(row, pin.row(META, row)?)?;
    let mut last = tree.last_key().map_or((0, 0), |key| (key.main, key.sub));
    // A sweep may have removed the deletions that the earlier state lacks.
    let earlier = earlier.filter(|it| floor <= it.revision);
    let (mut keys, known) = match earlier {
        Some(earlier) => (earlier.keys.clone(), earlier.revision as u64),
        None => {
            let (reader, leases) =
                (tree.reader(), read_leases(&pin, &mut LeaseNumbers::default())?);
            let source = Source { tree: (&reader, path, 0), leases: &leases, floor, options };
            (source.index(disk)?.keys, last.0)
        }
    };
    for stored in pin.history(Key::new(known + 1, 0, 0)) {
        let stored = stored?;
        let pos = record::pos(stored.key)?;
        let record::Head { create, version, lease, .. } = record::decode_head(pos, stored.head)?;
        let written = NewRecord { pos, create, version, lease: (lease != 0).into() };
        keys.write(record::user_key(&stored)?, floor, |_| Some(written));
    }
    for Change { is_put, sub, kv } in changes {
        let main = kv.mod_revision as u64;
        last = record::check_external(last, *is_put, *sub, kv.as_ref())
            .map_err(|reason| Fatal::BadRecord { main, sub: *sub, reason })?;
        let (pos, lease) = (RecordPos::new(main, *sub, !is_put), (kv.lease != 0).into());
        let (create, version) = (kv.create_revision as u64, kv.version as u64);
        if main > known {
            keys.write(&kv.key, floor, |_| Some(NewRecord { pos, create, version, lease }));
        }
    }
    let (compacted, gaps) = (compacted.max(floor), Gaps::load(&keys, &pin)?);
    let revision = (last.0 as i64).max(compacted).max(1);
    if earlier.is_some_and(|it| revision < it.revision || gaps != it.gaps) {
        // The store has gone back in time.
        return read_state((disk, path, options), tree, (changes, compacted), None);
    }
    if compacted > earlier.map_or(floor, |it| it.compacted) {
        keys.trim(compacted as u64);
    }
    let (recent, key_count) = (RecentChanges::since(revision), keys.weight().live);
    Ok(Snapshot { key_count, keys, recent, revision, compacted, gaps, ..Snapshot::default() })
}
