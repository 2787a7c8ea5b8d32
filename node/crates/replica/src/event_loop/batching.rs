//! Adaptive batching: under a moderate load from many clients, the leader appends proposals at most
//! once per interval.
//!
//! Most of the cost of such a load is per batch: syncs, messages and wakeups on every member. Under
//! a heavy load, batches form by themselves while the previous one is written. And a client that
//! waits for each response before its next request only becomes slower if it is delayed. The leader
//! cannot see which kind of clients it has, so it tries: it keeps batching only while the rate of
//! proposals stays as high as without.
//!
//! A proposal waits before Raft sees it, as if the network were slower, so no safety property
//! depends on this.

use std::ops::RangeInclusive;
use std::time::Duration;

use revd_raft::{Role, Rpc};

use super::{Calls, Config, PeerEvent, Request};
use crate::planted::{Bug, planted};
use crate::{Consensus, Now};

/// The period over which proposals are counted.
const WINDOW: Duration = super::MemberOptions::WRITE_BATCH_INTERVAL_MAX;

/// The share of proposals that arrive while another one is uncommitted. With fewer, the leader is
/// mostly idle, or there is only one client. With more, it has batches already.
const OVERLAPS: RangeInclusive<f64> = 0.2..=0.8;

/// A cluster that commits faster does not batch, because waiting would multiply its latency. A
/// shorter interval is no remedy: it slows sequential clients too little for a trial to notice.
const COMMIT_TIME_MIN: Duration = Duration::from_micros(400);

/// A window that meets these conditions adds one to a score, up to this, and another subtracts
/// one. Batching needs the full score, because one stall of the host also makes proposals overlap.
const SCORE_MAX: u8 = 3;

/// Batching stops if the rate falls below this share of the rate without it.
const RATE_SHARE_MIN: f64 = 0.75;

/// After this time, one window without batching measures the load again.
const PERIOD: Duration = Duration::from_secs(5);

/// The time until the next try, which doubles each time that the rate falls.
const BACKOFFS: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(64);

/// A batch of this size does not wait.
const BATCH_PROPOSALS_MAX: usize = 64;
const BATCH_BYTES_MAX: usize = 64 << 10;

/// What a member does for its followers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Replication {
    /// It has none.
    None,
    /// All entries are committed.
    Idle,
    Busy,
}

impl Replication {
    pub(super) fn of(consensus: &Consensus) -> Self {
        let raft = consensus.status();
        if raft.role != Role::Leader || consensus.is_lone() {
            Self::None
        } else if raft.commit < raft.last.index {
            Self::Busy
        } else {
            Self::Idle
        }
    }
}

/// The proposals that wait for the next batch.
pub(super) struct Batching<C: Calls> {
    interval: Duration,
    policy: Policy,
    waiting: Vec<Request<C>>,
    /// The earliest time for the next batch.
    next_at: Now,
    delayed: u64,
}

impl<C: Calls> Batching<C> {
    pub(super) fn new(config: &Config, now: Now) -> Self {
        let (interval, policy) = (config.options.write_batch_interval, Policy::new(config, now));
        Self { interval, policy, waiting: Vec::new(), next_at: now, delayed: 0 }
    }

    /// Takes the proposals that are to wait out of `requests`, or puts the waiting ones first.
    /// Returns whether all requests wait.
    pub(super) fn filter(
        &mut self,
        requests: &mut Vec<Request<C>>,
        replication: Replication,
        now: Now,
    ) -> bool {
        let (count, _) = size(requests);
        let is_enabled = replication != Replication::None && !self.interval.is_zero();
        let is_busy = replication == Replication::Busy;
        self.policy.record(if is_enabled { count } else { 0 }, is_busy, now);
        if is_enabled && self.is_active() && now < self.next_at && !requests.iter().any(is_final) {
            self.waiting.extend(requests.extract_if(.., |request| proposals(request).0 > 0));
            let (waiting, bytes) = size(&self.waiting);
            if waiting < BATCH_PROPOSALS_MAX && bytes < BATCH_BYTES_MAX {
                self.delayed += count as u64;
                return count > 0 && requests.is_empty();
            }
        }
        if count > 0 || !self.waiting.is_empty() {
            self.next_at = now + self.interval;
            if planted(Bug::DropDelayedBatch) && count == 0 {
                self.waiting.clear();
            }
            requests.splice(0..0, self.waiting.drain(..));
        }
        false
    }

    /// The number of proposals that have had to wait.
    pub(super) fn delayed(&self) -> u64 {
        self.delayed
    }

    pub(super) fn is_active(&self) -> bool {
        self.policy.trial.is_some()
    }

    /// When [`Batching::filter`] must be called again.
    pub(super) fn check_invariants(&self) {
        let (count, bytes) = size(&self.waiting);
        assert!(count < BATCH_PROPOSALS_MAX && bytes < BATCH_BYTES_MAX, "a full batch waits");
        assert!(self.waiting.is_empty() || self.deadline().is_some());
    }

    pub(super) fn deadline(&self) -> Option<Now> {
        (!self.waiting.is_empty()).then_some(self.next_at)
    }
}

/// Whether the leader may accept no proposal after this request.
fn is_final<C: Calls>(request: &Request<C>) -> bool {
    matches!(request, Request::Stop | Request::Transfer { .. } | Request::TransferToBestVoter(_))
}

/// The number and the bytes of a request's proposals.
fn proposals<C: Calls>(request: &Request<C>) -> (usize, usize) {
    match request {
        Request::Propose(proposal) => (1, proposal.entry.len()),
        Request::Peer(PeerEvent::Message(message)) => match &message.body {
            Rpc::Propose { proposals } => {
                (proposals.len(), proposals.iter().map(|proposal| proposal.data().len()).sum())
            }
            _ => (0, 0),
        },
        _ => (0, 0),
    }
}

fn size<C: Calls>(requests: &[Request<C>]) -> (usize, usize) {
    requests.iter().map(proposals).fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1))
}

/// Decides from the arrivals of proposals whether to batch them.
struct Policy {
    rates: RangeInclusive<f64>,
    window: Window,
    score: u8,
    trial: Option<Trial>,
    next_trial_at: Now,
    backoff: Duration,
    recorded_at: Now,
}

struct Window {
    start: Now,
    proposals: usize,
    overlaps: usize,
    /// For how long an entry was uncommitted.
    busy: Duration,
}

impl Window {
    fn new(start: Now) -> Self {
        Self { start, proposals: 0, overlaps: 0, busy: Duration::ZERO }
    }
}

/// A period of batching.
struct Trial {
    /// The rate before it.
    rate: f64,
    end: Now,
}

impl Policy {
    fn new(config: &Config, now: Now) -> Self {
        let rates = config.batched_rates.clone();
        let (window, backoff) = (Window::new(now), *BACKOFFS.start());
        Self { rates, window, score: 0, trial: None, next_trial_at: now, backoff, recorded_at: now }
    }

    /// Counts proposals that have arrived together. `is_busy` means that an entry has been
    /// uncommitted since the previous call.
    fn record(&mut self, proposals: usize, is_busy: bool, now: Now) {
        if is_busy {
            self.window.busy += now - self.recorded_at;
        }
        self.recorded_at = now;
        if now >= self.window.start + WINDOW {
            self.decide(now);
            self.window = Window::new(now);
        }
        self.window.proposals += proposals;
        self.window.overlaps += proposals.saturating_sub(usize::from(!is_busy));
    }

    fn decide(&mut self, now: Now) {
        let Window { start, proposals, overlaps, busy } = self.window;
        let rate = proposals as f64 / (now - start).as_secs_f64();
        match &self.trial {
            Some(trial) if rate < RATE_SHARE_MIN * trial.rate => {
                (self.trial, self.next_trial_at) = (None, now + self.backoff);
                self.backoff = (2 * self.backoff).min(*BACKOFFS.end());
            }
            Some(trial) if now >= trial.end => {
                (self.trial, self.backoff) = (None, *BACKOFFS.start())
            }
            Some(_) => {}
            None if self.rates.contains(&rate)
                && OVERLAPS.contains(&(overlaps as f64 / proposals as f64))
                // Each proposal that has found the leader idle has begun a busy period.
                && busy >= COMMIT_TIME_MIN * (proposals - overlaps) as u32 =>
            {
                self.score = SCORE_MAX.min(self.score + 1);
                if self.score == SCORE_MAX && now >= self.next_trial_at {
                    self.trial = Some(Trial { rate, end: now + PERIOD });
                }
            }
            None => self.score = self.score.saturating_sub(1),
        }
    }
}

#[cfg(test)]
#[path = "batching_tests.rs"]
mod tests;
