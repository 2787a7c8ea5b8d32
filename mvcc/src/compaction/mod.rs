//! The data structures and the background work of compaction. `store::compact` schedules them.
//!
//! Each compaction is one *pass*, which ends before the next one starts. `Db` needs no hashes, and
//! so postpones a pass until it covers enough compactions. A pass has four phases:
//!
//! 1. [`find_compacted`] lists the compacted records from the index, without reading the file. The
//!    [`Spans`] that hold them become stale, and [`Found`] keeps the list.
//! 2. A [`Scan`] computes the `HashKV` that etcd records for each compaction. That hash covers the
//!    whole history, but the scan reads only the stale spans, and combines the checksums of the
//!    others. It adds the compacted records to the [`Garbage`], or *postpones* them: they then stay
//!    in their span until a later scan finds enough of it compacted.
//! 3. Sweeps rewrite the leaves that hold garbage. They alternate with the steps of the scan, which
//!    has just brought those leaves into the page cache.
//! 4. The writer removes the compacted versions from the index.
//!
//! None of this state is stored. Opening a store rebuilds the spans together with the index.

mod checksum;
mod found;
mod garbage;
mod job;
mod scan;
mod spans;
mod unreadable;

use bytes::Bytes;

pub(crate) use found::Found;
pub(crate) use garbage::Garbage;
pub(crate) use job::{Phase, Step, StepResult};
pub use job::{SweepJob, SweepJobResult};
pub(crate) use scan::{Floor, SWEEP_PAYS_ONE_IN, Scan, ScanResult};
pub(crate) use spans::Spans;

use crate::index::{Entries, Map, RecordPos};

/// The maximum number of keys and records that one step of the search visits.
const VISITS_MAX: usize = 4096;

/// Where the search of the index continues.
#[derive(Clone, Debug, Default)]
pub(crate) struct IndexCursor {
    key: Bytes,
    /// The last record of `key` that was visited.
    after: Option<RecordPos>,
}

/// Returns some of the records that compaction at `floor` removes, sorted, and where to continue.
pub(crate) fn find_compacted(
    keys: &Map<Entries>,
    floor: u64,
    from: &IndexCursor,
) -> (Vec<RecordPos>, Option<IndexCursor>) {
    let (mut found, mut next, mut visited) = (Vec::new(), None, 0);
    keys.visit_historical(&from.key, &mut |key, entry| {
        visited += 1;
        let (after, survivor) = (from.after.filter(|_| key == from.key), entry.survivor(floor));
        let before = found.len();
        let compacted = entry
            .since(after.map_or(0, |pos| pos.main))
            .skip_while(|pos| Some(*pos) <= after)
            .take_while(|pos| pos.main <= floor && Some(*pos) != survivor);
        found.extend(compacted.take(VISITS_MAX - visited - before));
        if visited + found.len() == VISITS_MAX {
            let after = found[before..].last().copied();
            next = Some(IndexCursor { key: Bytes::copy_from_slice(key), after });
        }
        next.is_none()
    });
    found.sort_unstable();
    (found, next)
}
