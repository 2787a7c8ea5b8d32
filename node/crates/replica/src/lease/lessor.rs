//! The lessor: tracks lease deadlines and decides which leases have expired.
//!
//! Only the leader tracks time, on its own monotonic clock. A renewal only moves the leader's
//! deadline and writes no log entry. The lease itself (id, TTL and keys) is replicated as part of
//! the key space.
//!
//! A new leader does not know how much time had passed on the old leader's clock, so it gives every
//! lease its full TTL plus one election timeout: a lease may outlive its TTL, but never expires
//! early. It starts from less only if a lease checkpoint shows that the lease was not renewed. The
//! leader writes those while leaders change often (`carry_over`), and periodically for long leases
//! if etcd's feature is enabled.
//!
//! A leader whose thread was paused, or that has not heard from a quorum, may have been deposed. It
//! neither expires nor renews a lease until it has confirmed its leadership. That time does not
//! count against a lease: a renewal is in time if it arrived before the deadline, and a lease that
//! ran out during a pause gets a grace period.
//!
//! Many leases can expire at once, for example after a network failure or a leader change. Expiries
//! are then proposed only as fast as earlier ones are applied. The number of leases and keys in
//! flight is bounded, so other requests wait behind them for a few milliseconds at most.
//!
//! # Cost
//!
//! Each lease has one timer in an ordered set, which fires no later than the lease's expiry or its
//! next lease checkpoint. A renewal moves the deadline but not the timer, so it needs one lookup.
//! If the timer then fires before the new deadline, it is rescheduled. Leases are scanned only
//! after a leader change.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use revd_mvcc::store::Lease;

use super::carry_over::{LedTime, MARK_TTLS, Passes};
use crate::planted::{Bug, planted};
pub use crate::time::Now;

const SECOND: u64 = 1_000_000_000;

/// No further lease expires while this many leases and keys in total await removal, because all
/// other work waits while those removals are applied.
const EXPIRING_ITEMS_MAX: usize = 400;

/// The maximum number of leases in one lease checkpoint.
const CHECKPOINT_LEASES_MAX: usize = 1000;

/// The maximum number of timers handled in one step. The rest are due immediately, in the next
/// step.
const STEP_TIMERS_MAX: usize = 4096;

/// The lessor's timing parameters, in nanoseconds.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The election timeout. A new leader adds it to each lease's TTL.
    pub election_timeout: u64,
    /// The longest pause between two steps that does not require confirming leadership (three
    /// heartbeat intervals). A confirmation is trusted for the same time.
    pub longest_gap: u64,
    /// The time after which a proposal that was not applied is retried.
    pub retry: u64,
    /// The interval between checkpoints of a lease. Shorter leases get none. `None` disables lease
    /// checkpoints.
    pub checkpoint_interval: Option<u64>,
}

/// etcd's lease checkpoint interval, in nanoseconds.
pub const CHECKPOINT_INTERVAL: u64 = 300 * SECOND;

#[derive(Clone, Copy, Debug)]
struct Countdown {
    lease: Lease,
    /// The deadline. Meaningless on a follower.
    at: Now,
    /// The time of this lease's entry in `timers`. `None` on a follower, or while the expiry is in
    /// flight.
    timer: Option<Now>,
    /// This leader has proposed the expiry, so no renewal can undo it.
    has_expired: bool,
    /// The lease is older than this leader's term, and was not renewed in it.
    is_inherited: bool,
    /// The [`LedTime`] at which the remaining TTL of its lease checkpoint runs out, if it has one.
    checkpoint_end: u64,
}

impl Countdown {
    fn new(lease: Lease, at: Now, led: u64) -> Self {
        let checkpoint_end = led.saturating_add(nanoseconds(lease.remaining));
        Self { lease, at, timer: None, has_expired: false, is_inherited: false, checkpoint_end }
    }

    /// The seconds with which to mark an inherited lease, unless it has such a mark already.
    fn mark(&self, led: u64, term_age: u64) -> Option<i64> {
        let left = match self.lease.remaining {
            0 => nanoseconds(self.lease.ttl).saturating_mul(MARK_TTLS).saturating_sub(term_age),
            _ => self.checkpoint_end.saturating_sub(led),
        };
        let seconds = left.div_ceil(SECOND).max(1) as i64;
        (self.lease.remaining == 0 || seconds < self.lease.remaining).then_some(seconds)
    }

    /// The deadline minus the TTL.
    fn start(&self) -> Now {
        Now(self.at.0.saturating_sub(nanoseconds(self.lease.ttl)))
    }

    /// The time of the next checkpoint after `now`, if it is before the deadline.
    fn next_checkpoint(&self, interval: Option<u64>, now: Now) -> Option<Now> {
        let interval = interval?;
        let start = self.start().0;
        let passed = now.0.saturating_sub(start) / interval;
        let next = Now(start.saturating_add((passed + 1).saturating_mul(interval)));
        (next < self.at).then_some(next)
    }
}

/// An expiry that is proposed but not applied.
#[derive(Clone, Copy, Debug)]
struct Expiry {
    /// When to retry the proposal.
    retry: Now,
    /// The number of keys on the lease, plus one for the lease.
    size: usize,
}

/// The result of a renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// The lease was renewed for this many seconds.
    Renewed(i64),
    /// There is no such lease.
    Unknown,
    /// The lease has expired, and its removal is in flight. Retry once the removal is applied.
    Expired,
    /// A lease checkpoint has recorded a shorter TTL for the next leader, which would undo this
    /// renewal. Propose a checkpoint with the full TTL in this term, and retry once it is applied.
    Checkpointed {
        /// This leader's term.
        term: u64,
    },
    /// Leadership must be confirmed first. Retry after [`Lessor::confirm`].
    Unconfirmed,
    /// This member is not the leader.
    Following,
}

/// Work that is due now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Due {
    /// Propose these changes in this term.
    Propose {
        /// Expired leases, oldest deadline first.
        expired: Vec<i64>,
        /// Leases with their remaining TTL in seconds, for one lease checkpoint.
        checkpoints: Vec<(i64, i64)>,
        /// This leader's term.
        term: u64,
    },
    /// Confirm leadership with a read index, then call [`Lessor::confirm`].
    Confirm,
    /// No work is due.
    Nothing,
}

/// Tracks the deadlines of all leases on the leader.
#[derive(Debug)]
pub struct Lessor {
    options: Options,
    /// This leader's term; `None` on a follower.
    leading: Option<u64>,
    /// Whether expiry is suspended for a live migration.
    is_stopped: bool,
    confirmed: bool,
    last_seen: Now,
    leases: BTreeMap<i64, Countdown>,
    /// The timers of the leases; empty on a follower.
    timers: BTreeSet<(Now, i64)>,
    /// Expiries that are proposed but not applied.
    expiring: BTreeMap<i64, Expiry>,
    /// The number of leases and keys in `expiring`.
    in_flight: usize,
    /// The leases in the proposed checkpoint, of which there is one at a time. Their renewals wait
    /// until it is applied, because the next leader could start from the checkpoint's shorter TTL.
    checkpointing: BTreeSet<i64>,
    /// When to stop waiting for that checkpoint.
    checkpoint_retry: Now,
    /// The last time in which renewals could not be processed, and the grace period after it. A
    /// deadline within it takes effect at its end.
    grace: Range<Now>,
    led: LedTime,
    /// `None` on a follower, and once no lease is inherited.
    passes: Option<Passes>,
}

impl Lessor {
    /// Creates a lessor with these leases, in the follower state.
    pub fn new(options: Options, leases: impl IntoIterator<Item = (i64, Lease)>) -> Self {
        Self::with_clock(options, leases, LedTime::default(), Now(0))
    }

    fn with_clock(
        options: Options,
        leases: impl IntoIterator<Item = (i64, Lease)>,
        led: LedTime,
        now: Now,
    ) -> Self {
        let countdown = |lease| Countdown::new(lease, Now(0), led.at(now));
        Self {
            options,
            leading: None,
            is_stopped: false,
            confirmed: false,
            last_seen: Now(0),
            leases: leases.into_iter().map(|(id, lease)| (id, countdown(lease))).collect(),
            timers: BTreeSet::new(),
            expiring: BTreeMap::new(),
            in_flight: 0,
            checkpointing: BTreeSet::new(),
            checkpoint_retry: Now(0),
            grace: Now(0)..Now(0),
            led,
            passes: None,
        }
    }

    /// Reports a change of term, role or leader.
    pub(crate) fn role_changed(&mut self, has_leader: bool, now: Now) {
        self.led.role_changed(has_leader, now);
    }

    /// Marks no lease for a while.
    pub(crate) fn postpone_marks(&mut self, now: Now) {
        self.passes.iter_mut().for_each(|passes| passes.postpone(now));
    }

    /// Reports that this member is the leader and has applied the first entry of its term. Restarts
    /// each lease's countdown, from its last checkpoint if there is one.
    pub fn lead(&mut self, term: u64, now: Now) {
        self.follow();
        self.leading = Some(term);
        self.confirmed = true;
        self.last_seen = now;
        self.restart_countdowns(now);
    }

    /// Restarts the countdown of each lease.
    fn restart_countdowns(&mut self, now: Now) {
        if self.is_stopped {
            return;
        }
        let (allowance, led) = (self.options.election_timeout, self.led.at(now));
        self.passes = (!self.leases.is_empty()).then(|| Passes::new(&self.led, now));
        let mut timers = Vec::with_capacity(self.leases.len());
        for (&id, countdown) in &mut self.leases {
            if countdown.at == Now(0) || !planted(Bug::CountFromGrant) {
                countdown.at = after(now.plus(allowance), countdown.lease.ttl);
            }
            if countdown.lease.remaining > 0 {
                let left = countdown.checkpoint_end.saturating_add(allowance).saturating_sub(led);
                countdown.at = countdown.at.min(Now(now.0.saturating_add(left)));
            }
            countdown.is_inherited = true;
            let checkpoint = countdown.next_checkpoint(self.options.checkpoint_interval, now);
            let timer = checkpoint.unwrap_or(countdown.at);
            (countdown.timer, countdown.has_expired) = (Some(timer), false);
            timers.push((timer, id));
        }
        self.timers = timers.into_iter().collect();
    }

    /// Reports that this member is no longer the leader. Stops all countdowns.
    pub fn follow(&mut self) {
        if planted(Bug::ExpireDeposed) || planted(Bug::RenewDeposed) {
            return;
        }
        self.leading = None;
        self.clear_timers();
    }

    fn clear_timers(&mut self) {
        (self.timers, self.passes) = (BTreeSet::new(), None);
        self.expiring.clear();
        self.in_flight = 0;
        self.checkpointing.clear();
    }

    /// Suspends expiry: until [`Lessor::resume`], every lease has its full TTL left.
    pub fn stop(&mut self) {
        self.is_stopped = true;
        self.clear_timers();
    }

    /// Resumes expiry. Each countdown restarts as it does under a new leader.
    pub fn resume(&mut self, now: Now) {
        self.is_stopped = false;
        if self.leading.is_some() {
            self.restart_countdowns(now);
        }
    }

    /// Replaces all leases after this member, a follower, has installed a snapshot.
    pub fn replace(&mut self, leases: impl IntoIterator<Item = (i64, Lease)>, now: Now) {
        *self = Self::with_clock(self.options, leases, self.led, now);
    }

    /// Adds a lease that was granted.
    pub fn granted(&mut self, id: i64, ttl: i64, now: Now) {
        let countdown = Countdown::new(Lease::new(ttl), after(now, ttl), 0);
        let old = self.leases.insert(id, countdown);
        assert!(old.is_none(), "lease {id} was granted twice");
        if self.leading.is_some() && !self.is_stopped {
            self.set_timer(id, now);
        }
    }

    /// Removes a lease that was revoked.
    pub fn revoked(&mut self, id: i64) {
        if let Some(Countdown { timer: Some(timer), .. }) = self.leases.remove(&id) {
            self.timers.remove(&(timer, id));
        }
        if let Some(expiry) = self.expiring.remove(&id) {
            self.in_flight -= expiry.size;
        }
        self.checkpointing.remove(&id);
    }

    /// Reports an applied lease checkpoint: the remaining seconds, or 0 for the full TTL.
    pub fn checkpointed(&mut self, id: i64, remaining: i64, now: Now) {
        if remaining > 0 {
            self.checkpointing.remove(&id);
        }
        if let Some(countdown) = self.leases.get_mut(&id) {
            let end = self.led.at(now).saturating_add(nanoseconds(remaining));
            // The seconds are rounded up, which must not add up over several checkpoints.
            let earlier = (countdown.lease.remaining > 0).then_some(countdown.checkpoint_end);
            countdown.checkpoint_end = earlier.map_or(end, |earlier| earlier.min(end));
            countdown.lease.remaining = remaining;
        }
    }

    /// Reports that the due checkpoint could not be proposed, so renewals need not wait for it.
    /// Otherwise each renewal would propose an entry and retry in a loop.
    pub(crate) fn checkpoint_refused(&mut self) {
        self.checkpointing.clear();
    }

    /// Restarts the countdown of a lease.
    pub fn renew(&mut self, id: i64, now: Now) -> Renewal {
        self.renew_since(id, now, now)
    }

    /// Reports that renewals could not be processed from `since` until `now`. Some may not even
    /// have been read from their connections, so the leases that ran out get some time for them.
    pub(crate) fn paused(&mut self, since: Now, now: Now) {
        self.grace = since..now.plus(now.since(since).min(self.options.election_timeout));
    }

    /// Restarts the countdown of a lease that had not run out when the renewal arrived.
    pub(crate) fn renew_since(&mut self, id: i64, arrival: Now, now: Now) -> Renewal {
        let Some(term) = self.leading else { return Renewal::Following };
        if !self.is_confirmed(now) {
            return Renewal::Unconfirmed;
        }
        let Some(countdown) = self.leases.get_mut(&id) else {
            return Renewal::Unknown;
        };
        if self.is_stopped {
            return Renewal::Renewed(countdown.lease.ttl);
        }
        if countdown.has_expired || with_grace(countdown.at, &self.grace) <= arrival {
            return Renewal::Expired;
        }
        let ttl = countdown.lease.ttl;
        // After a leader change the deadline may be later. Keep it, because the old leader may also
        // have renewed the lease.
        (countdown.at, countdown.is_inherited) = (countdown.at.max(after(now, ttl)), false);
        let is_checkpointed = countdown.lease.remaining > 0 || self.checkpointing.contains(&id);
        if is_checkpointed && !planted(Bug::RenewBehindCheckpoint) {
            return Renewal::Checkpointed { term };
        }
        Renewal::Renewed(ttl)
    }

    /// A lease's remaining TTL, rounded down, and its granted TTL, both in seconds. `None` if there
    /// is no such lease.
    pub fn remaining(&self, id: i64, now: Now) -> Option<(i64, i64)> {
        let countdown = self.leases.get(&id)?;
        if self.is_stopped {
            return Some((countdown.lease.ttl, countdown.lease.ttl));
        }
        let left = countdown.at.0.saturating_sub(now.0) / SECOND;
        Some((i64::try_from(left).unwrap_or(i64::MAX), countdown.lease.ttl))
    }

    /// The ids of all leases: on the leader by deadline, earliest first; on a follower by id.
    pub fn ids(&self) -> Vec<i64> {
        by_deadline(self.leases.keys().map(|&id| (self.deadline(id), id)))
    }

    /// The time at which a lease expires; `None` on a follower.
    pub(crate) fn deadline(&self, id: i64) -> Option<Now> {
        self.leading.and(self.leases.get(&id)).map(|countdown| countdown.at)
    }

    /// Returns the work that is due. Call this at `next_deadline` and whenever the driver
    /// runs, because the lessor treats a long interval between calls as a pause.
    pub fn due(&mut self, now: Now) -> Due {
        self.due_by_keys(now, |_| 0)
    }

    /// Like [`Lessor::due`], with `keys` returning the number of keys on a lease. Leases with many
    /// keys expire in smaller batches.
    pub(crate) fn due_by_keys(&mut self, now: Now, keys: impl Fn(i64) -> usize) -> Due {
        let Some(term) = self.leading else { return Due::Nothing };
        let is_confirmed = self.is_confirmed(now);
        if is_confirmed {
            self.last_seen = now;
        }
        if self.next_deadline().is_none_or(|next| next > now) {
            return Due::Nothing;
        }
        if !is_confirmed {
            return Due::Confirm;
        }
        self.requeue_timed_out(now);
        let (expired, checkpoints) = self.fire(now, keys);
        if expired.is_empty() && checkpoints.is_empty() {
            return Due::Nothing;
        }
        Due::Propose { expired, checkpoints, term }
    }

    /// Reports that a read index requested after the pause has confirmed leadership.
    pub fn confirm(&mut self, now: Now) {
        self.confirmed = true;
        self.last_seen = now;
    }

    /// Reports that no quorum was heard from recently, so leadership must be confirmed.
    pub fn doubt(&mut self) {
        self.confirmed = false;
    }

    /// When [`Self::due`] next has work. `None` if no countdown is running.
    pub(crate) fn next_deadline(&self) -> Option<Now> {
        let retry = self.expiring.values().map(|expiry| expiry.retry).min();
        let full = self.in_flight >= EXPIRING_ITEMS_MAX;
        let timer = self.timers.first().filter(|_| !full).map(|&(at, id)| {
            let is_checkpoint = self.leases[&id].at > at;
            let waits = is_checkpoint && !self.checkpointing.is_empty();
            if waits { at.max(self.checkpoint_retry) } else { at }
        });
        let free_at = if self.checkpointing.is_empty() { Now(0) } else { self.checkpoint_retry };
        let pass = self.passes.map(|passes| passes.due.max(free_at));
        timer.into_iter().chain(retry).chain(pass).min()
    }

    /// The number of leases.
    pub fn len(&self) -> usize {
        self.leases.len()
    }

    /// Whether this member is the leader and tracks deadlines.
    pub fn is_leading(&self) -> bool {
        self.leading.is_some()
    }

    /// Whether there is no lease.
    pub fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    fn is_confirmed(&mut self, now: Now) -> bool {
        if planted(Bug::RenewDeposed) {
            return true;
        }
        if now.0.saturating_sub(self.last_seen.0) > self.options.longest_gap {
            self.confirmed = false;
        }
        self.confirmed
    }

    /// Sets the timer of a lease to its next event after `now`.
    fn set_timer(&mut self, id: i64, now: Now) {
        let Some(countdown) = self.leases.get_mut(&id) else { return };
        let checkpoint = countdown.next_checkpoint(self.options.checkpoint_interval, now);
        let timer = checkpoint.unwrap_or(countdown.at);
        if let Some(old) = countdown.timer.replace(timer) {
            self.timers.remove(&(old, id));
        }
        self.timers.insert((timer, id));
    }

    /// Reschedules expiries that were proposed but not applied in time, and stops waiting for a
    /// checkpoint that has timed out.
    fn requeue_timed_out(&mut self, now: Now) {
        for (id, expiry) in self.expiring.extract_if(.., |_, expiry| expiry.retry <= now) {
            self.in_flight -= expiry.size;
            if let Some(countdown) = self.leases.get_mut(&id) {
                countdown.timer = Some(countdown.at);
                self.timers.insert((countdown.at, id));
            }
        }
        if self.checkpoint_retry <= now {
            self.checkpointing.clear();
        }
    }

    /// Handles fired timers, up to the limits. Returns the leases to expire and to checkpoint.
    fn fire(&mut self, now: Now, keys: impl Fn(i64) -> usize) -> (Vec<i64>, Vec<(i64, i64)>) {
        let (mut expired, mut checkpoints) = (Vec::new(), Vec::new());
        for _ in 0..STEP_TIMERS_MAX {
            let Some(&(timer, id)) = self.timers.first().filter(|(at, _)| *at <= now) else {
                break;
            };
            let countdown =
                self.leases.get_mut(&id).expect("every timer refers to an existing lease");
            if countdown.at <= now {
                let deadline = with_grace(countdown.at, &self.grace);
                if now < deadline {
                    // Only the timer moves, so that the next pause does not extend the lease again.
                    countdown.timer = Some(deadline);
                    self.timers.remove(&(timer, id));
                    self.timers.insert((deadline, id));
                    continue;
                }
                if self.in_flight >= EXPIRING_ITEMS_MAX {
                    break;
                }
                let (size, retry) = (1 + keys(id), Now(now.0.saturating_add(self.options.retry)));
                self.timers.remove(&(timer, id));
                (countdown.timer, countdown.has_expired) = (None, true);
                self.expiring.insert(id, Expiry { retry, size });
                self.in_flight += size;
                expired.push(id);
                continue;
            }
            let interval = self.options.checkpoint_interval;
            // A timer that was set before a renewal fires too early.
            if interval.is_some_and(|interval| timer.0 >= countdown.start().0 + interval) {
                if checkpoints.len() == CHECKPOINT_LEASES_MAX || !self.checkpointing.is_empty() {
                    break;
                }
                let left = (countdown.at.0 - now.0).div_ceil(SECOND);
                checkpoints.push((id, i64::try_from(left).unwrap_or(i64::MAX)));
            }
            self.set_timer(id, now);
        }
        if checkpoints.is_empty() && self.checkpointing.is_empty() {
            checkpoints = self.mark_inherited(now);
        }
        if !checkpoints.is_empty() {
            self.checkpointing = checkpoints.iter().map(|&(id, _)| id).collect();
            self.checkpoint_retry = Now(now.0.saturating_add(self.options.retry));
        }
        (expired, checkpoints)
    }

    /// Takes a step of a pass, if one is due. Returns the leases to checkpoint.
    fn mark_inherited(&mut self, now: Now) -> Vec<(i64, i64)> {
        let Some(passes) = self.passes.filter(|passes| passes.due <= now) else { return vec![] };
        let (led, term_age) = (self.led.at(now), now.since(passes.term_start));
        let (mut leases, mut has_found) = (self.leases.range(passes.from..), false);
        let inherited = leases.by_ref().take(STEP_TIMERS_MAX);
        let marks = inherited
            .filter(|(_, countdown)| countdown.is_inherited && !countdown.has_expired)
            .inspect(|_| has_found = true)
            .filter_map(|(id, countdown)| Some((*id, countdown.mark(led, term_age)?)));
        let marks = marks.take(CHECKPOINT_LEASES_MAX).collect();
        self.passes = passes.after_step(leases.next().map(|(id, _)| *id), has_found, now);
        marks
    }
}

fn with_grace(deadline: Now, grace: &Range<Now>) -> Now {
    if grace.contains(&deadline) { grace.end } else { deadline }
}

fn after(now: Now, ttl: i64) -> Now {
    Now(now.0.saturating_add(nanoseconds(ttl)))
}

fn nanoseconds(seconds: i64) -> u64 {
    u64::try_from(seconds).unwrap_or(0).saturating_mul(SECOND)
}

/// Sorts leases by their [`Lessor::deadline`], and then by id.
pub(crate) fn by_deadline(leases: impl Iterator<Item = (Option<Now>, i64)>) -> Vec<i64> {
    let mut order = Vec::from_iter(leases);
    order.sort_unstable();
    order.into_iter().map(|(_, id)| id).collect()
}

#[cfg(test)]
mod tests;
