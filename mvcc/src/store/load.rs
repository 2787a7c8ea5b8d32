//! Builds the index and the spans when a store is opened: from an [image](crate::image) and the
//! records after it, or else from all records. Large values are not read. Compacted records that
//! are still in the file are left out, so the new index is already compacted.

use std::path::Path;

use revd_btree::{Key, Reader};
use revd_disk::Disk;

use super::tables::{IMAGE_ROW, META};
use crate::StoreOptions;
use crate::compaction::{Garbage, Spans};
use crate::error::Fatal;
use crate::image::{self, Loaded};
use crate::index::{Entry, IndexBuilder, KeyIndex, NewRecord, RecordPos};
use crate::key_value::LeaseId;
use crate::leases::LeaseTable;
use crate::record::{self, Head, KeyLocation};

pub(super) struct Index {
    pub(super) keys: KeyIndex,
    pub(super) spans: Spans,
    pub(super) garbage: Garbage,
    /// The records that came from an image, if one was used.
    pub(super) image_records: Option<u64>,
    /// The records that were read from the tree, and their bytes.
    pub(super) read: (u64, u64),
}

/// What the index is built from.
pub(super) struct Source<'a> {
    /// The tree, its path, and its number of records, which only the reports of progress need.
    pub(super) tree: (&'a Reader, &'a Path, u64),
    pub(super) leases: &'a LeaseTable,
    pub(super) floor: i64,
    pub(super) options: &'a StoreOptions,
}

impl Source<'_> {
    pub(super) fn index(&self, disk: &dyn Disk) -> Result<Index, Fatal> {
        let Some(loaded) = self.load(disk) else { return self.rebuild() };
        if let Some(Ok(rebuilt)) = self.options.tests_images.then(|| self.rebuild()) {
            assert_same(&loaded, &rebuilt);
        }
        Ok(loaded)
    }

    fn rebuild(&self) -> Result<Index, Fatal> {
        let (mut builder, mut spans) = (IndexBuilder::new(self.floor), Spans::new(self.options));
        let read = self.read_records(Key::MIN, &mut spans, |key, written, spans| {
            builder.add(key, written, &mut |pos| spans.add_dead(pos, 0));
        })?;
        let keys = builder.finish(&mut |pos| spans.add_dead(pos, 0));
        Ok(Index { keys, spans, garbage: Garbage::default(), image_records: None, read })
    }

    /// Leaves it to the rebuild to report a tree that cannot be read.
    fn load(&self, disk: &dyn Disk) -> Option<Index> {
        let Self { tree: (reader, path, _), leases, floor, options } = *self;
        let pin = reader.pin();
        let row = pin.row(META, IMAGE_ROW).ok()?.filter(|_| options.loads_image)?;
        let token = u64::from_le_bytes(row.try_into().ok()?);
        let Loaded { mut keys, mut spans, garbage, end, records, mut dead } =
            image::load((disk, path, &pin), (token, floor), leases, options)?;
        let image_records = Some(records);
        let read = self.read_records(end, &mut spans, |key, written, _| {
            _ = keys.write(key, floor, |_| Some(written))
        });
        u64::try_from(floor).into_iter().for_each(|floor| dead.extend(keys.trim(floor)));
        dead.sort_unstable();
        dead.into_iter().for_each(|pos| spans.add_dead(pos, 0));
        Some(Index { keys, spans, garbage, image_records, read: read.ok()? })
    }

    /// Adds the records from `from` on to the spans, and passes each to `add`.
    fn read_records(
        &self,
        from: Key,
        spans: &mut Spans,
        mut add: impl FnMut(&[u8], NewRecord, &mut Spans),
    ) -> Result<(u64, u64), Fatal> {
        let Self { tree: (reader, _, total), leases, options, .. } = *self;
        let (pin, mut records, mut bytes, mut reported) = (reader.pin(), 0, 0, 0);
        for stored in pin.history(from) {
            let stored = stored?;
            let pos = record::pos(stored.key)?;
            let Head { key_location, create, version, lease } =
                record::decode_head(pos, stored.head)?;
            let key = match key_location {
                KeyLocation::InHead(key) => key,
                KeyLocation::InValue(_) => record::key_and_value(&stored, key_location)?.0,
            };
            let lease = if lease == 0 { 0 } else { leases.number(LeaseId(lease)) };
            let pos = pos.with_bytes(record::len(&stored, key));
            let is_hashed = options.records_hashes && stored.is_inline();
            spans.push(pos, is_hashed.then(|| record::key_value(&stored)).transpose()?);
            add(key, NewRecord { pos, create, version, lease }, spans);
            records += 1;
            bytes += (stored.head.len() + stored.value_len()) as u64;
            if bytes - reported >= options.open_progress_bytes as u64 {
                (options.open_progress)(records, total);
                reported = bytes;
            }
        }
        Ok((records, bytes))
    }
}

fn assert_same(loaded: &Index, rebuilt: &Index) {
    let describe = |(key, entry): (&[u8], Entry<'_>)| {
        let records = Vec::from_iter(entry.since(0).map(RecordPos::pack));
        (key.escape_ascii().to_string(), records, entry.generation(), entry.lease())
    };
    loaded.keys.assert_invariants();
    let [found, expected] =
        [loaded, rebuilt].map(|it| Vec::from_iter(it.keys.range(b"", None).map(describe)));
    for at in 0..found.len().max(expected.len()) {
        assert_eq!(found.get(at), expected.get(at), "the loaded index is not the rebuilt one");
    }
}
