//! Classifies a simulated power loss by what the WAL was doing at the time.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fmt;
use std::ops::AddAssign;
use std::path::{Path, PathBuf};

use revd_disk::Operation;

use super::trace::Moment;
use crate::model::Step;

/// The work that a power cut interrupted. Each moment belongs to one phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// Opening a log that does not exist.
    Creation,
    /// Writing a batch of entries.
    Append,
    /// Making a file for the next segment, or a segment of the file.
    Roll,
    /// Making a spare file of a released segment, or a segment of such a spare.
    Recycling,
    /// Writing a truncation.
    Truncation,
    /// Removing a released segment.
    Release,
    /// All steps of a reset.
    Reset,
    /// Writing zeros past the end of the log.
    ZeroFill,
    /// Opening an existing log.
    Recovery,
    /// Opening a log whose last opening was interrupted.
    RecoveryAgain,
    /// Appends of several threads, with maintenance.
    Threads,
}

impl Phase {
    /// The phases of which every run must have many points.
    pub(crate) const REQUIRED: [Phase; 9] = [
        Phase::Append,
        Phase::Roll,
        Phase::Recycling,
        Phase::Truncation,
        Phase::Release,
        Phase::Reset,
        Phase::ZeroFill,
        Phase::Recovery,
        Phase::RecoveryAgain,
    ];
}

/// Finds the phase of each moment of a run. The moments must come in order.
#[derive(Debug, Default)]
pub(crate) struct Phases {
    /// Spare files that were segments.
    recycled: BTreeSet<PathBuf>,
    /// The phase of the last change. A sync of a directory belongs to the change before it.
    last: Option<Phase>,
}

impl Phases {
    /// The phase of a moment during `step`.
    pub(crate) fn of(&mut self, moment: &Moment, step: &Step) -> Phase {
        let phase = match step {
            Step::Reset(_) => Phase::Reset,
            Step::Reopen => Phase::Recovery,
            _ if moment.operation == Operation::SyncDir => self.last.unwrap_or(Phase::Roll),
            _ => self.of_change(moment, step),
        };
        if is(&moment.path, "wal") && moment.operation == Operation::Rename {
            self.recycled.extend(moment.target.clone());
        }
        self.last = Some(phase);
        phase
    }

    fn of_change(&self, moment: &Moment, step: &Step) -> Phase {
        let in_log = is(&moment.path, "wal");
        match (moment.operation, step) {
            (Operation::Write, Step::Maintain) => Phase::ZeroFill,
            (Operation::Remove, _) => Phase::Release,
            (Operation::Rename, _) if in_log => Phase::Recycling,
            (_, Step::Truncate(_)) if in_log => Phase::Truncation,
            (_, Step::Append(_) | Step::Push(_)) if in_log => Phase::Append,
            _ if self.recycled.contains(&moment.path) => Phase::Recycling,
            _ => Phase::Roll,
        }
    }
}

fn is(path: &Path, extension: &str) -> bool {
    path.extension() == Some(OsStr::new(extension))
}

/// The number of points in each phase.
#[derive(Clone, Debug, Default)]
pub(crate) struct Histogram(BTreeMap<Phase, u64>);

impl Histogram {
    /// Counts a point.
    pub(crate) fn count(&mut self, phase: Phase) {
        *self.0.entry(phase).or_default() += 1;
    }

    /// The points of a phase.
    pub(crate) fn of(&self, phase: Phase) -> u64 {
        self.0.get(&phase).copied().unwrap_or(0)
    }

    /// The points of all phases.
    pub(crate) fn total(&self) -> u64 {
        self.0.values().sum()
    }

    /// True if there are `total` points in all, and `each` in every required phase.
    pub(crate) fn reaches(&self, total: u64, each: u64) -> bool {
        let poor = |phase: &&Phase| self.of(**phase) < each;
        self.total() >= total && !Phase::REQUIRED.iter().any(|phase| poor(&phase))
    }
}

impl AddAssign for Histogram {
    fn add_assign(&mut self, other: Histogram) {
        other.0.into_iter().for_each(|(phase, count)| *self.0.entry(phase).or_default() += count);
    }
}

impl fmt::Display for Histogram {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (phase, points) in &self.0 {
            writeln!(f, "{points:>9}  {phase:?}")?;
        }
        write!(f, "{:>9}  in all", self.total())
    }
}
