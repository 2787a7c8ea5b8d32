//! Counters of health check results, exported in `/metrics`.

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering::Relaxed};

/// A probe endpoint, which runs one or more checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Liveness: whether the process should be left running.
    Livez,
    /// Readiness: whether clients should be sent to the member.
    Readyz,
}

impl Kind {
    /// Both probes.
    pub const ALL: [Self; 2] = [Self::Livez, Self::Readyz];

    /// The name in the URL path and in the metric label.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Livez => "livez",
            Self::Readyz => "readyz",
        }
    }
}

/// One check of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// No CORRUPT alarm is active.
    DataCorruption,
    /// A serializable read succeeds.
    SerializableRead,
    /// A linearizable read succeeds.
    LinearizableRead,
    /// The member is a voter, not a learner.
    NonLearner,
}

impl Check {
    /// All checks, in the order of the response.
    pub const ALL: [Self; 4] =
        [Self::DataCorruption, Self::SerializableRead, Self::LinearizableRead, Self::NonLearner];

    /// The name in the URL path and in the metric label.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
        }
    }
}

/// How often a check passed and failed, and its last result.
#[derive(Debug, Default)]
pub struct Verdict {
    passed: AtomicU64,
    failed: AtomicU64,
    /// 0: never run. 1: failed. 2: passed.
    last: AtomicU8,
}

impl Verdict {
    /// Counts one result.
    pub fn count(&self, is_healthy: bool) {
        if is_healthy { &self.passed } else { &self.failed }.fetch_add(1, Relaxed);
        self.last.store(1 + u8::from(is_healthy), Relaxed);
    }

    /// How often the check passed.
    pub fn passed(&self) -> u64 {
        self.passed.load(Relaxed)
    }

    /// How often the check failed.
    pub fn failed(&self) -> u64 {
        self.failed.load(Relaxed)
    }

    /// Whether the check passed the last time; `None` if it has never run.
    pub fn last(&self) -> Option<bool> {
        self.last.load(Relaxed).checked_sub(1).map(|passed| passed == 1)
    }
}

/// The results of all health checks of one member.
#[derive(Debug, Default)]
pub struct HealthResults {
    /// The results of `/health`.
    pub health: Verdict,
    probes: [[Verdict; Check::ALL.len()]; Kind::ALL.len()],
}

impl HealthResults {
    /// The results of one check of one probe.
    pub const fn of(&self, kind: Kind, check: Check) -> &Verdict {
        &self.probes[kind as usize][check as usize]
    }
}
