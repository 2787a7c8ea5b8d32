//! The steps of compaction as jobs, which any thread may run.

use std::ops::Range;
use std::sync::Arc;

use revd_btree::{Key, Sweep, Swept};

use super::{Floor, IndexCursor, Scan, Scanned, find_compacted, garbage};
use crate::error::Fatal;
use crate::index::RecordPos;
use crate::view::{HashState, View};

/// A bounded step of compaction, which any thread may run.
#[derive(Debug)]
#[must_use = "compaction is paused until the job is run and passed to `swept`, or dropped"]
pub struct SweepJob {
    pub(crate) in_flight: Arc<()>,
    /// Or the error that prevented the step from being planned.
    pub(crate) step: Box<Result<Step, Fatal>>,
    pub(crate) view: View,
}

#[derive(Debug)]
pub(crate) enum Step {
    Find(Floor, IndexCursor),
    Scan(Scan),
    /// Removes all garbage before `end`.
    Sweep {
        sweeps: Vec<Sweep>,
        ranges: Vec<Range<Key>>,
        end: Key,
    },
    Trim,
}

/// The result of a [`SweepJob`], for [`Store::swept`](crate::Store::swept).
#[derive(Debug)]
pub struct SweepDone {
    pub(crate) in_flight: Arc<()>,
    pub(crate) done: Done,
}

#[derive(Debug)]
pub(crate) enum Done {
    /// Compacted records, and the state in which the pass continues.
    Find(Vec<RecordPos>, Phase),
    Scan(Scanned),
    Sweep {
        swept: Vec<Swept>,
        end: Key,
    },
    Trim,
}

/// The progress of a pass.
#[derive(Debug)]
pub(crate) enum Phase {
    Find(IndexCursor),
    Scan(Option<HashState>),
    /// The complete hash, and the first key whose index entry is not trimmed yet.
    Trim(Option<HashState>, bytes::Bytes),
}

impl SweepJob {
    /// Finds or hashes compacted records, or rewrites some leaves without them.
    ///
    /// # Errors
    /// [`Fatal`] if the tree cannot be read. The store must no longer be used.
    pub fn run(self) -> Result<SweepDone, Fatal> {
        let done = match (*self.step)? {
            Step::Find(floor, from) => {
                let keys = &self.view.snapshot().keys;
                let (found, next) = find_compacted(keys, floor.revision as u64, &from);
                let scan = || Phase::Scan(floor.start_hash(keys));
                Done::Find(found, next.map_or_else(scan, Phase::Find))
            }
            Step::Scan(scan) => {
                let (snapshot, pin) = self.view.pinned();
                Done::Scan(scan.run(&snapshot.keys, &pin)?)
            }
            Step::Sweep { sweeps, ranges, end } => {
                Done::Sweep { swept: garbage::sweep(sweeps, &ranges)?, end }
            }
            Step::Trim => Done::Trim,
        };
        Ok(SweepDone { in_flight: self.in_flight, done })
    }
}

impl SweepDone {
    /// The number of records that this step removes.
    #[must_use]
    pub fn removed(&self) -> u64 {
        match &self.done {
            Done::Sweep { swept, .. } => swept.iter().map(Swept::removed).sum(),
            Done::Find(..) | Done::Scan(_) | Done::Trim => 0,
        }
    }

    /// The size of the records that this step has examined, whether or not they were in memory.
    #[must_use]
    pub fn bytes_read(&self) -> u64 {
        match &self.done {
            Done::Sweep { swept, .. } => swept.iter().map(Swept::bytes_read).sum(),
            Done::Scan(scanned) => scanned.bytes_read,
            Done::Find(..) | Done::Trim => 0,
        }
    }
}
