//! Reads an image, and leaves out the records that sweeps have removed since it was written.

use std::ops::Range;

use std::path::Path;

use revd_btree::{Key, Pin};
use revd_disk::Disk;

use super::file::BlockReader;
use super::job::MAGIC;
use super::{fingerprints, path_of};
use crate::StoreOptions;
use crate::compaction::{Garbage, Spans};
use crate::encode::take_varint;
use crate::index::{EntryDecoder, KeyIndex, RecordPos};
use crate::leases::LeaseTable;
use crate::planted::{Bug, planted};
use crate::record::{self, tree_key};

/// A rebuild is faster if more than this part of the leaves has changed, and more than this many.
pub(super) const CHANGED_ONE_IN: u64 = 4;
const CHANGED_LEAVES_MIN: u64 = 256;

/// The state before the records from `end` on. Its index may have compacted records.
pub(crate) struct Loaded {
    pub(crate) keys: KeyIndex,
    pub(crate) spans: Spans,
    pub(crate) garbage: Garbage,
    pub(crate) end: Key,
    /// The number of records in the image.
    pub(crate) records: u64,
    /// The records that have left the index, and are not yet dead in their spans.
    pub(crate) dead: Vec<RecordPos>,
}

/// `None` if the tree has no usable image with this `token`. `floor` is its compact revision.
pub(crate) fn load(
    (disk, tree, pin): (&dyn Disk, &Path, &Pin<'_>),
    (token, floor): (u64, i64),
    leases: &LeaseTable,
    options: &StoreOptions,
) -> Option<Loaded> {
    let mut file = BlockReader::open(disk, &path_of(tree), token)?;
    let (&[has_checksums, kind], mut rest) =
        file.read()?.strip_prefix(MAGIC)?.split_first_chunk()?;
    let end = Key::new(take_varint(&mut rest)?, take_varint(&mut rest)?, kind);
    (has_checksums == u8::from(options.records_hashes)).then_some(())?;
    let changes = Changes::find(pin, file.read()?, end)?;
    let mut rest = file.read()?;
    let (spans, garbage) = (Spans::decode(&mut rest, options)?, Garbage::decode(rest)?);

    let (mut decoder, mut dead, mut count) = (EntryDecoder::default(), Vec::new(), 0);
    let mut omitted = |records: &[RecordPos]| {
        count += records.len() as u64;
        (tree_key(*records.last()?) < end).then_some(())?;
        let Some(at) = records.iter().rposition(|pos| changes.has_removed(*pos)) else {
            return Some(0);
        };
        // What has replaced a record may be newer than the image, and may be gone too.
        let replaced_at = records.get(at + 1).map_or(end.main, |next| next.main);
        let compacted_at = if records[at].is_tombstone() { records[at].main } else { replaced_at };
        dead.extend_from_slice(&records[..=at]);
        (compacted_at as i64 <= floor).then_some(at + 1)
    };
    while let mut rest @ [_, ..] = file.read()? {
        while !rest.is_empty() {
            decoder.add(&mut rest, |id| leases.number(id), &mut omitted)?;
        }
    }
    Some(Loaded { keys: decoder.finish(), spans, garbage, end, records: count, dead })
}

/// The parts of the tree that may differ from the image.
struct Changes {
    ranges: Vec<Range<Key>>,
    /// The records that are in these ranges now.
    records: Vec<RecordPos>,
    /// Bit n is set if a range has a revision of the nth of 2¹⁶ parts. It saves most searches.
    parts: Vec<u64>,
    shift: u32,
}

impl Changes {
    /// Compares the leaves before `end` with the fingerprints in `block`.
    fn find(pin: &Pin<'_>, block: &[u8], end: Key) -> Option<Self> {
        let mut known =
            Vec::from_iter(block.as_chunks().0.iter().map(|it| u64::from_le_bytes(*it)));
        known.sort_unstable();
        let (mut ranges, mut from, mut all, mut changed) = (Vec::new(), Key::MIN, 0, 0);
        for (keys, fingerprint) in fingerprints(pin) {
            all += 1;
            if fingerprint.is_some_and(|it| known.binary_search(&it).is_ok()) {
                ranges.extend((from < keys.start).then_some(from..keys.start));
                from = keys.end;
            } else {
                changed += 1;
            }
        }
        (changed <= CHANGED_LEAVES_MIN.max(all / CHANGED_ONE_IN)).then_some(())?;
        ranges.extend((from < end).then_some(from..end));
        let shift = (end.main | 1).ilog2().saturating_sub(15);
        let (mut records, mut parts) = (Vec::new(), vec![0; 1 << 10]);
        for keys in &ranges {
            for part in keys.start.main >> shift..=keys.end.main.min(end.main) >> shift {
                parts[part as usize / 64] |= 1 << (part % 64);
            }
            for stored in pin.history(keys.start) {
                match stored.ok()?.key {
                    key if key < keys.end => records.push(record::pos(key).ok()?),
                    _ => break,
                }
            }
        }
        Some(Self { ranges, records, parts, shift })
    }

    /// Whether a record of the image is gone.
    #[inline]
    fn has_removed(&self, pos: RecordPos) -> bool {
        let (key, part) = (tree_key(pos), pos.main >> self.shift);
        let next_range = || self.ranges.get(self.ranges.partition_point(|it| it.end <= key));
        self.parts[part as usize / 64] >> (part % 64) & 1 == 1
            && next_range().is_some_and(|keys| keys.start <= key)
            && self.records.binary_search(&pos).is_err()
            && !planted(Bug::ImageKeepsRemoved)
    }
}
