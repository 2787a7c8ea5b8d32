//! Decides when Raft may defer work that no client is waiting for, and for how long. See
//! [`revd_raft::Raft::defer`].
//!
//! Deferral saves work only if further entries arrive during the delay, so it is enabled only under
//! sustained load.

use revd_raft::{Index, Role, Status};

use crate::consensus::{Consensus, Output};
use crate::time::Now;

const MS: u64 = 1_000_000;

/// The period over which the load is measured.
const LOAD_WINDOW: u64 = 100 * MS;

/// Once per interval, all followers get all entries for a moment, which shows the fastest quorum.
const PROBE_INTERVAL: u64 = 1_000 * MS;
const PROBE_DURATION: u64 = 10 * MS;

/// The limits of deferral. Times are in nanoseconds.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The load at which deferral starts.
    pub entries_per_second: u64,
    /// How long a leader withholds entries or the commit index from a follower.
    pub send_delay: u64,
    /// How long a follower leaves committed entries unwritten.
    pub persist_delay: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self { entries_per_second: 400, send_delay: 4 * MS, persist_delay: 20 * MS }
    }
}

/// The load and the timer of one member's deferral.
#[derive(Debug, Default)]
pub struct Deferral {
    options: Options,
    /// The time and the last index at the start of the current load window.
    window: (u64, Index),
    is_loaded: bool,
    deadline: Option<Now>,
}

impl Deferral {
    /// Starts without load.
    #[must_use]
    pub fn new(options: Options) -> Self {
        Self { options, ..Self::default() }
    }

    /// Like [`Consensus::take_output`], but without the work that can wait.
    pub fn take_output(&mut self, consensus: &mut Consensus, now: Now) -> Output {
        let status = consensus.status();
        self.measure(status.last.index, now);
        // Only a checkpoint frees space in a full WAL, and it needs all applied entries there.
        let awaits_wal = consensus.prepare_hit_full_disk;
        consensus.raft.apply_only_persisted(awaits_wal);
        consensus.raft.defer(!awaits_wal && self.may_defer(&status, now));
        let output = consensus.take_output();
        let deadline = self.deadline.unwrap_or(Now(now.0 + self.delay(status.role)));
        self.deadline = consensus.raft.has_deferred().then_some(deadline);
        consensus.raft.defer(false);
        consensus.raft.apply_only_persisted(false);
        output
    }

    /// When [`Deferral::take_output`] must be called again, if work is deferred.
    #[must_use]
    pub fn deadline(&self) -> Option<Now> {
        self.deadline
    }

    /// Makes the next [`Deferral::take_output`] return all deferred messages and writes.
    pub fn flush(&mut self) {
        self.deadline = Some(Now(0));
    }

    fn measure(&mut self, last: Index, now: Now) {
        let elapsed = now.0.saturating_sub(self.window.0);
        if elapsed >= LOAD_WINDOW {
            let entries = last.0.saturating_sub(self.window.1.0);
            let rate = entries.saturating_mul(1_000) / (elapsed / MS);
            self.is_loaded = rate >= self.options.entries_per_second;
            self.window = (now.0, last);
        }
    }

    fn may_defer(&self, status: &Status, now: Now) -> bool {
        // Flushing a little early saves the timer's wakeup. It is cheapest when everything is
        // committed: one message then brings a follower up to date, and needs no sync.
        let is_settled = status.commit == status.last.index;
        let advance = if is_settled { self.delay(status.role) / 4 } else { 0 };
        let is_due = self.deadline.is_some_and(|at| at.0 <= now.0 + advance);
        self.is_loaded && !is_due && now.0 % PROBE_INTERVAL >= PROBE_DURATION
    }

    fn delay(&self, role: Role) -> u64 {
        if role == Role::Leader { self.options.send_delay } else { self.options.persist_delay }
    }
}
