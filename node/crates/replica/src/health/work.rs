//! Times a member's own work: WAL writes and reads, applying, checkpoints and the event loop.
//!
//! Each kind has a limit. Delays are given in thousandths of that limit, so that those of different
//! kinds and members can be compared.

use super::report::Cause;
use crate::consensus::Consensus;
use crate::state::machine::Machine;
use crate::time::Now;

/// The delay at which work counts as stalled.
pub(super) const STALLED: u64 = 1_000;

/// The limit for each kind of work, in half election timeouts. No client waits for a minority's WAL
/// writes, and none for checkpoints, which may write a lot.
const LIMITS: [(Cause, u64); 5] = [
    (Cause::WalWrite, 2),
    (Cause::WalRead, 1),
    (Cause::Apply, 1),
    (Cause::Checkpoint, 40),
    (Cause::EventLoop, 1),
];

/// For how many limits slow operations count after the last one has ended. Peers are told of them
/// for twice as long, so that equally slow members never look healthy to one another.
const MEMORY_LIMITS: u64 = 5;

/// In half election timeouts: for how long peers are told of a single slow operation at most. A
/// member that has recovered must soon count as healthy again.
const SINGLE_MEMORY_MAX: u64 = 20;

/// Work that is late.
#[derive(Clone, Copy, Debug)]
pub(super) struct Delay {
    pub(super) cause: Cause,
    pub(super) delay: u64,
    /// One operation has been running for the whole limit, as opposed to several slow ones.
    pub(super) is_hung: bool,
}

/// Times one kind of work.
#[derive(Debug)]
struct Timer {
    cause: Cause,
    limit: u64,
    single_memory_max: u64,
    /// The start of the running operation.
    since: Option<Now>,
    /// A number that changes whenever an operation ends.
    position: u64,
    /// The durations of the last operations, and the end of the very last.
    recent: [u64; 3],
    ended: Now,
    /// The longest recent duration, and until when it counts.
    peak: (u64, Now),
    /// The duration of the last operation, unless the other members were faster at the time.
    last_shared: u64,
    /// Whether the other members were faster during the running operation.
    is_own: bool,
}

impl Timer {
    fn observe(&mut self, is_running: bool, position: u64, now: Now) {
        if position != self.position || (self.since.is_some() && !is_running) {
            self.end(now);
        }
        self.position = position;
        self.since = is_running.then(|| self.since.unwrap_or(now));
    }

    fn end(&mut self, now: Now) {
        let took = self.since.take().map_or(0, |since| now.since(since));
        self.recent = [took, self.recent[0], self.recent[1]];
        self.ended = now;
        self.last_shared = if std::mem::take(&mut self.is_own) { 0 } else { took };
        // A long transaction ends a little later on some members, who must not blame themselves.
        let is_replicated = matches!(self.cause, Cause::Apply | Cause::EventLoop);
        let memory = if is_replicated { took.max(self.limit) } else { self.limit };
        self.raise_peak(self.last_shared, memory, now);
    }

    fn raise_peak(&mut self, took: u64, memory: u64, now: Now) {
        if took >= self.peak.0 || now >= self.peak.1 {
            self.peak = (took, now.plus(memory.min(self.single_memory_max)));
        }
    }

    /// One operation is late at the limit, and three in a row are at half of it. A late WAL write
    /// counts until the next one has ended, if that starts soon.
    fn delay(&self, memory: u64, now: Now) -> Delay {
        let running = self.since.map_or(0, |since| now.since(since));
        let recent = self.recent(memory, now);
        let repeated = recent.into_iter().min().unwrap_or(0);
        let is_next_open = self.since.is_some() || now.since(self.ended) < self.limit;
        let stays_late = self.cause == Cause::WalWrite && recent[0] >= self.limit && is_next_open;
        let previous = if stays_late { recent[0] } else { 0 };
        let delay = self.thousandths(running.max(previous).max(2 * repeated));
        Delay { cause: self.cause, delay, is_hung: running >= self.limit }
    }

    fn recent(&self, memory: u64, now: Now) -> [u64; 3] {
        if now.since(self.ended) <= memory * self.limit { self.recent } else { [0; 3] }
    }

    fn thousandths(&self, time: u64) -> u64 {
        time.saturating_mul(STALLED) / self.limit
    }
}

/// The timers of all kinds of work.
#[derive(Debug)]
pub(super) struct Work {
    timers: [Timer; 5],
    pauses: Pauses,
}

/// When the event loop last resumed after half of its limit or more. A throttled process is quick
/// between its pauses, so they are not consecutive operations.
#[derive(Debug)]
struct Pauses {
    limit: u64,
    ends: [Option<Now>; 3],
}

impl Pauses {
    fn record(&mut self, took: u64, now: Now) {
        if took >= self.limit / 2 {
            self.ends = [Some(now), self.ends[0], self.ends[1]];
        }
    }

    /// Stalled if there were three recent pauses.
    fn delay(&self, now: Now) -> Delay {
        let is_recent = |end: &&Now| now.since(**end) <= MEMORY_LIMITS * self.limit;
        let delay = self.ends.iter().flatten().filter(is_recent).count() as u64 * STALLED / 3;
        Delay { cause: Cause::EventLoop, delay, is_hung: false }
    }
}

impl Work {
    pub(super) fn new(half_timeout: u64) -> Self {
        let timers = LIMITS.map(|(cause, limit)| Timer {
            cause,
            limit: limit * half_timeout,
            single_memory_max: SINGLE_MEMORY_MAX * half_timeout,
            since: None,
            position: 0,
            recent: [0; 3],
            ended: Now(0),
            peak: (0, Now(0)),
            last_shared: 0,
            is_own: false,
        });
        Self { timers, pauses: Pauses { limit: half_timeout, ends: [None; 3] } }
    }

    pub(super) fn begin_iteration(&mut self, late: u64, now: Now) {
        let [.., event_loop] = &mut self.timers;
        event_loop.raise_peak(late, event_loop.limit, now);
        self.pauses.record(late, now);
        event_loop.since = Some(now);
    }

    pub(super) fn end_iteration(&mut self, consensus: &Consensus, machine: &Machine, now: Now) {
        let [wal_write, wal_read, apply, checkpoint, event_loop] = &mut self.timers;
        let (status, (writes, fetches)) = (consensus.status(), consensus.log_jobs());
        wal_write.observe(writes.is_running(), writes.finished, now);
        wal_read.observe(fetches.is_running(), fetches.finished, now);
        let is_applying = status.applied < status.commit && status.installing.is_none();
        apply.observe(is_applying, status.applied.0, now);
        checkpoint.observe(machine.is_checkpointing(), machine.checkpointed().0, now);
        event_loop.end(now);
        self.pauses.record(event_loop.recent[0], now);
    }

    /// The work that is the furthest behind. One slow operation counts only while it runs.
    pub(super) fn worst(&self, now: Now) -> Delay {
        let delays = self.timers.iter().map(|timer| timer.delay(MEMORY_LIMITS, now));
        delays
            .chain([self.pauses.delay(now)])
            .max_by_key(|delay| delay.delay)
            .expect("there are timers")
    }

    /// Reports that the others are faster. Once the running operations have ended, their durations
    /// must not keep this member from counting as healthy.
    pub(super) fn blame(&mut self) {
        self.timers.iter_mut().for_each(|timer| timer.is_own |= timer.since.is_some());
    }

    /// The delay of a WAL write that has just ended, while the next one runs.
    pub(super) fn previous_wal_write(&self, now: Now) -> u64 {
        let [wal_write, ..] = &self.timers;
        wal_write.since.map_or(0, |_| wal_write.thousandths(wal_write.recent(1, now)[0]))
    }

    pub(super) fn is_wal_slow(&self, now: Now) -> bool {
        let [wal_write, ..] = &self.timers;
        wal_write.delay(MEMORY_LIMITS, now).delay >= STALLED / 4
    }

    /// The delay that peers compare with theirs. It includes every recent slow operation.
    pub(super) fn reported(&self, now: Now) -> u64 {
        let reported = |timer: &Timer| {
            let peak = if now < timer.peak.1 { timer.peak.0 } else { 0 };
            let memory = timer.single_memory_max.min(2 * MEMORY_LIMITS * timer.limit);
            let last = if now.since(timer.ended) <= memory { timer.last_shared } else { 0 };
            timer.delay(2 * MEMORY_LIMITS, now).delay.max(timer.thousandths(peak.max(last)))
        };
        self.timers.iter().map(reported).fold(self.pauses.delay(now).delay, u64::max)
    }
}
