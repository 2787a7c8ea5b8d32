//! The steps of compaction as jobs, which any thread may run.

use std::ops::Range;
use std::sync::Arc;

use revd_btree::{Key, Sweep, SweepResult};

use super::{PassHash, Scan, ScanResult, garbage, unreadable};
use crate::error::Fatal;
use crate::index::{Front, Queue};
use crate::view::View;

/// A bounded step of compaction, which any thread may run.
#[derive(Debug)]
#[must_use = "compaction is paused until the job is run and passed to `apply_sweep`, or dropped"]
pub struct SweepJob {
    pub(crate) in_flight: Arc<()>,
    /// The step, or the error that prevented the writer from planning it.
    pub(crate) step: Box<Result<Step, Fatal>>,
    pub(crate) view: View,
    pub(crate) first_retained: Key,
}

#[derive(Debug)]
pub(crate) enum Step {
    /// Starts the hash of a compaction from the first floor to the second.
    StartHash(i64, i64),
    /// Lists up to this many of the records that a floor has compacted.
    Trim(Arc<Queue>, u64, usize),
    Scan(Scan),
    /// Removes all garbage before `end`.
    Sweep {
        sweeps: Vec<Sweep>,
        ranges: Vec<Range<Key>>,
        end: Key,
    },
    /// `None` if no leaf is left.
    Repack(Option<Sweep>),
    /// Only the writer has work, when it applies the result.
    InWriter,
}

/// The result of a [`SweepJob`], for [`Store::apply_sweep`](crate::Store::apply_sweep).
#[derive(Debug)]
pub struct SweepJobResult {
    pub(crate) in_flight: Arc<()>,
    pub(crate) done: StepResult,
}

#[derive(Debug)]
pub(crate) enum StepResult {
    StartHash(PassHash),
    Trim(Front),
    Scan(ScanResult),
    /// The step is to be repeated once this garbage, which ends with an unreadable leaf, is gone.
    Unreadable(Vec<Range<Key>>),
    Sweep {
        swept: Vec<SweepResult>,
        end: Key,
    },
    /// `None` ends the repack.
    Repack(Option<SweepResult>),
    InWriter,
}

impl SweepJob {
    /// Lists or hashes compacted records, rewrites some leaves without them, or repacks some.
    ///
    /// # Errors
    /// [`Fatal`] if the tree cannot be read. The store must no longer be used.
    pub fn run(self) -> Result<SweepJobResult, Fatal> {
        let skip_leaf = |error: Fatal, keys, known: &[Range<Key>]| {
            let leaf =
                error.is_unreadable().then(|| unreadable::next_leaf(&self.view, keys, known));
            let leaf = leaf.flatten().filter(|leaf| leaf.end <= self.first_retained);
            let garbage = leaf.and_then(|leaf| unreadable::garbage_through(&self.view, &leaf));
            garbage.map(StepResult::Unreadable).ok_or(error)
        };
        let done = match (*self.step)? {
            Step::StartHash(previous, floor) => {
                StepResult::StartHash(PassHash::start(previous, floor, self.view.snapshot()))
            }
            Step::Trim(queue, floor, len_max) => StepResult::Trim(queue.front(floor, len_max)),
            Step::Scan(scan) => {
                let keys = scan.first()..Key::MAX;
                scan.run(&self.view).map(StepResult::Scan).or_else(|it| skip_leaf(it, keys, &[]))?
            }
            Step::Sweep { sweeps, ranges, end } => match garbage::sweep(sweeps, &ranges) {
                Ok(swept) => StepResult::Sweep { swept, end },
                Err(error) => skip_leaf(error, ranges[0].start..end, &ranges)?,
            },
            Step::Repack(sweep) => match sweep.map(Sweep::repack).transpose() {
                // Nothing depends on a repack, so damage only ends it.
                Err(error) if error.is_unreadable() => StepResult::Repack(None),
                packed => StepResult::Repack(packed?),
            },
            Step::InWriter => StepResult::InWriter,
        };
        Ok(SweepJobResult { in_flight: self.in_flight, done })
    }
}

impl SweepJobResult {
    /// The number of records that this step removes.
    #[must_use]
    pub fn removed(&self) -> u64 {
        match &self.done {
            StepResult::Sweep { swept, .. } => swept.iter().map(SweepResult::removed).sum(),
            _ => 0,
        }
    }

    /// The size of the records that this step has examined, whether or not they were in memory.
    #[must_use]
    pub fn bytes_read(&self) -> u64 {
        match &self.done {
            StepResult::Sweep { swept, .. } => swept.iter().map(SweepResult::bytes_read).sum(),
            StepResult::Scan(scanned) => scanned.bytes_read,
            StepResult::Repack(Some(packed)) => packed.bytes_read(),
            _ => 0,
        }
    }
}
