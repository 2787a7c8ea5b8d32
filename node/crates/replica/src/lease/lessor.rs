//! The lessor: tracks lease deadlines and decides which leases have expired.
//!
//! Only the leader tracks time, on its own monotonic clock. A renewal only moves the leader's
//! deadline and writes no log entry. The lease itself (id, TTL and keys) is replicated as part of
//! the key space.
//!
//! A new leader does not know how much time had passed on the old leader's clock, so it gives every
//! lease its full TTL plus one election timeout: a lease may outlive its TTL, but never expires
//! early. If lease checkpoints are enabled, the leader periodically replicates the remaining TTL of
//! long leases, and a new leader starts from that value.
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
//! If the timer then fires before the new deadline, it is rescheduled. Leases are never scanned
//! periodically.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use revd_mvcc::store::Lease;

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
}

impl Countdown {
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
}

impl Lessor {
    /// Creates a lessor with these leases, in the follower state.
    pub fn new(options: Options, leases: impl IntoIterator<Item = (i64, Lease)>) -> Self {
        let countdown = |lease| Countdown { lease, at: Now(0), timer: None, has_expired: false };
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
        }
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
        let start = Now(now.0.saturating_add(self.options.election_timeout));
        let mut timers = Vec::with_capacity(self.leases.len());
        for (&id, countdown) in &mut self.leases {
            if countdown.at == Now(0) || !planted(Bug::CountFromGrant) {
                countdown.at = after(start, initial_ttl(countdown.lease));
            }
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
        self.timers = BTreeSet::new();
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
    pub fn replace(&mut self, leases: impl IntoIterator<Item = (i64, Lease)>) {
        *self = Self::new(self.options, leases);
    }

    /// Adds a lease that was granted.
    pub fn granted(&mut self, id: i64, ttl: i64, now: Now) {
        let lease = Lease::new(ttl);
        let countdown = Countdown { lease, at: after(now, ttl), timer: None, has_expired: false };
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
    pub fn checkpointed(&mut self, id: i64, remaining: i64) {
        if remaining > 0 {
            self.checkpointing.remove(&id);
        }
        if let Some(countdown) = self.leases.get_mut(&id) {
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
        let is_checkpointed = countdown.lease.remaining > 0 || self.checkpointing.contains(&id);
        if is_checkpointed && !planted(Bug::RenewBehindCheckpoint) {
            return Renewal::Checkpointed { term };
        }
        let ttl = countdown.lease.ttl;
        // After a leader change the deadline may be later. Keep it, because the old leader may also
        // have renewed the lease.
        countdown.at = countdown.at.max(after(now, ttl));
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
        timer.into_iter().chain(retry).min()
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
        if !checkpoints.is_empty() {
            self.checkpointing = checkpoints.iter().map(|&(id, _)| id).collect();
            self.checkpoint_retry = Now(now.0.saturating_add(self.options.retry));
        }
        (expired, checkpoints)
    }
}

fn with_grace(deadline: Now, grace: &Range<Now>) -> Now {
    if grace.contains(&deadline) { grace.end } else { deadline }
}

/// The TTL in seconds with which a new leader starts a lease.
fn initial_ttl(lease: Lease) -> i64 {
    if lease.remaining > 0 { lease.remaining } else { lease.ttl }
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
mod tests {
    use super::*;

    const OPTIONS: Options = Options {
        election_timeout: SECOND,
        longest_gap: SECOND,
        retry: 7 * SECOND,
        checkpoint_interval: None,
    };

    fn at(tenths: u64) -> Now {
        Now(tenths * SECOND / 10)
    }

    fn leader() -> Lessor {
        let mut lessor = Lessor::new(OPTIONS, []);
        lessor.lead(2, at(0));
        lessor
    }

    /// Advances the clock in steps shorter than `longest_gap`, and collects the leases that expire.
    fn run(lessor: &mut Lessor, from: u64, to: u64) -> Vec<(u64, i64)> {
        let mut expired = Vec::new();
        for tenths in from..=to {
            if let Due::Propose { expired: ids, checkpoints, term } = lessor.due(at(tenths)) {
                assert_eq!((term, checkpoints), (2, Vec::new()));
                expired.extend(ids.into_iter().map(|id| (tenths, id)));
            }
        }
        expired
    }

    #[test]
    fn a_lease_expires_at_its_deadline_and_not_before() {
        let mut lessor = leader();
        lessor.granted(5, 2, at(0));
        assert_eq!(lessor.next_deadline(), Some(at(20)));
        assert_eq!(run(&mut lessor, 0, 30), [(20, 5)]);
        lessor.revoked(5);
        assert_eq!(lessor.next_deadline(), None);
    }

    #[test]
    fn a_renewal_that_arrived_in_time_succeeds_until_the_expiry_is_proposed() {
        let mut lessor = leader();
        lessor.granted(5, 2, at(0));
        lessor.confirm(at(80));
        assert_eq!(lessor.renew_since(5, at(20), at(80)), Renewal::Expired);
        assert_eq!(lessor.renew_since(5, at(19), at(80)), Renewal::Renewed(2));
        assert_eq!(run(&mut lessor, 80, 100), [(100, 5)]);
        assert_eq!(lessor.renew_since(5, at(99), at(100)), Renewal::Expired);
    }

    #[test]
    fn a_lease_that_runs_out_during_a_pause_gets_one_grace_period() {
        let mut lessor = leader();
        [5, 6].into_iter().for_each(|id| lessor.granted(id, 2, at(0)));
        lessor.granted(7, 1, at(0));
        lessor.paused(at(15), at(50));
        lessor.confirm(at(50));
        assert_eq!(run(&mut lessor, 50, 55), [(50, 7)]);
        assert_eq!(lessor.renew(5, at(55)), Renewal::Renewed(2));
        lessor.paused(at(56), at(60));
        assert_eq!(run(&mut lessor, 60, 80), [(60, 6), (75, 5)]);
    }

    #[test]
    fn rule_6_10_renewal_restarts_the_countdown() {
        let mut lessor = leader();
        lessor.granted(5, 2, at(0));
        run(&mut lessor, 0, 15);
        assert_eq!(lessor.renew(5, at(15)), Renewal::Renewed(2));
        assert_eq!(lessor.remaining(5, at(20)), Some((1, 2)));
        assert_eq!(run(&mut lessor, 15, 40), [(35, 5)]);
    }

    #[test]
    fn rule_6_11_renewal_of_an_expired_lease_waits() {
        let mut lessor = leader();
        lessor.granted(5, 1, at(0));
        run(&mut lessor, 0, 10);
        assert_eq!(lessor.renew(5, at(11)), Renewal::Expired);
        lessor.revoked(5);
        assert_eq!(lessor.renew(5, at(11)), Renewal::Unknown);
    }

    #[test]
    fn rule_6_20_an_expiry_that_is_not_applied_is_retried() {
        let mut lessor = leader();
        lessor.granted(5, 1, at(0));
        assert_eq!(run(&mut lessor, 0, 100), [(10, 5), (80, 5)]);
    }

    #[test]
    fn rule_6_22_a_new_leader_grants_the_full_ttl_plus_an_election_timeout() {
        let mut lessor = Lessor::new(OPTIONS, [(5, Lease::new(2))]);
        assert_eq!(lessor.due(at(500)), Due::Nothing);
        lessor.lead(2, at(1000));
        assert_eq!(run(&mut lessor, 1000, 1040), [(1030, 5)]);
    }

    /// The old leader may have renewed the lease after the new one was elected.
    #[test]
    fn rule_6_22_a_renewal_does_not_shorten_the_deadline_after_a_leader_change() {
        let mut lessor = Lessor::new(OPTIONS, [(5, Lease::new(2))]);
        lessor.lead(2, at(1000));
        assert_eq!(lessor.renew(5, at(1001)), Renewal::Renewed(2));
        assert_eq!(run(&mut lessor, 1001, 1040), [(1030, 5)]);
    }

    #[test]
    fn rule_6_25_a_follower_expires_nothing() {
        let mut lessor = leader();
        lessor.granted(5, 1, at(0));
        lessor.follow();
        assert_eq!(run(&mut lessor, 0, 50), []);
        assert_eq!(lessor.renew(5, at(1)), Renewal::Following);
    }

    #[test]
    fn no_lease_expires_during_live_migration() {
        let mut lessor = leader();
        lessor.granted(5, 2, at(0));
        lessor.stop();
        lessor.granted(6, 1, at(5));
        assert_eq!((run(&mut lessor, 0, 90), lessor.next_deadline()), (Vec::new(), None));
        assert_eq!(lessor.renew(5, at(90)), Renewal::Renewed(2));
        assert_eq!(lessor.remaining(5, at(90)), Some((2, 2)));
        lessor.lead(2, at(91));
        assert_eq!(run(&mut lessor, 91, 150), [], "expiry stays suspended in a new term");
        lessor.resume(at(150));
        assert_eq!(run(&mut lessor, 150, 180), [(170, 6), (180, 5)], "as after an election");
    }

    #[test]
    fn rule_6_13_after_a_pause_leadership_is_confirmed_first() {
        let mut lessor = leader();
        lessor.granted(5, 1, at(0));
        assert_eq!(lessor.due(at(60)), Due::Confirm);
        assert_eq!(lessor.renew(5, at(60)), Renewal::Unconfirmed);
        lessor.confirm(at(60));
        assert_eq!(run(&mut lessor, 60, 61), [(60, 5)]);
    }

    #[test]
    fn rule_6_13_without_a_quorum_leadership_is_confirmed_first() {
        let mut lessor = leader();
        lessor.granted(5, 2, at(0));
        lessor.doubt();
        assert_eq!(lessor.renew(5, at(1)), Renewal::Unconfirmed);
        lessor.confirm(at(1));
        assert_eq!(lessor.renew(5, at(1)), Renewal::Renewed(2));
    }

    /// Expires leases that have the same deadline, and returns the size of each batch.
    fn batches(lessor: &mut Lessor, now: Now, keys: impl Fn(i64) -> usize) -> Vec<usize> {
        let mut sizes = Vec::new();
        while let Due::Propose { expired, .. } = lessor.due_by_keys(now, &keys) {
            assert_eq!(
                lessor.due_by_keys(now, &keys),
                Due::Nothing,
                "further leases wait for the removals"
            );
            assert!(lessor.next_deadline() > Some(now), "nothing is due meanwhile");
            sizes.push(expired.len());
            expired.into_iter().for_each(|id| lessor.revoked(id));
        }
        assert!(lessor.is_empty() && lessor.timers.is_empty() && lessor.in_flight == 0);
        sizes
    }

    #[test]
    fn rule_6_19_a_burst_expires_immediately_in_bounded_batches() {
        let mut lessor = leader();
        (1..=1000).for_each(|id| lessor.granted(id, 1, at(0)));
        assert_eq!(run(&mut lessor, 0, 9), []);
        assert_eq!(batches(&mut lessor, at(10), |_| 0), [400, 400, 200]);
    }

    #[test]
    fn a_batch_is_smaller_where_leases_have_many_keys() {
        let mut lessor = leader();
        (1..=7).for_each(|id| lessor.granted(id, 1, at(0)));
        let keys = |id| if id == 4 { 5000 } else { 199 };
        assert_eq!(batches(&mut lessor, at(10), keys), [2, 2, 2, 1]);
    }

    #[test]
    fn a_lost_expiry_does_not_delay_others() {
        let mut lessor = leader();
        (1..=3).for_each(|id| lessor.granted(id, 1, at(0)));
        assert_eq!(run(&mut lessor, 0, 10), [(10, 1), (10, 2), (10, 3)]);
        lessor.revoked(2);
        lessor.granted(4, 1, at(10));
        assert_eq!(run(&mut lessor, 11, 80), [(20, 4), (80, 1), (80, 3)]);
    }

    #[test]
    fn rule_6_23_a_new_leader_expires_many_leases_without_delay() {
        let mut lessor = Lessor::new(OPTIONS, (1..=1000).map(|id| (id, Lease::new(5))));
        lessor.lead(2, at(0));
        assert_eq!(run(&mut lessor, 0, 59), []);
        assert_eq!(batches(&mut lessor, at(60), |_| 0), [400, 400, 200]);
    }

    const CHECKPOINTS: Options =
        Options { checkpoint_interval: Some(CHECKPOINT_INTERVAL), ..OPTIONS };

    /// Applies each checkpoint at once, and returns the time, lease and seconds of each.
    fn checkpoints(lessor: &mut Lessor, seconds: std::ops::Range<u64>) -> Vec<(u64, i64, i64)> {
        let mut made = Vec::new();
        for second in seconds {
            if let Due::Propose { checkpoints, .. } = lessor.due(at(second * 10)) {
                for (id, remaining) in checkpoints {
                    lessor.checkpointed(id, remaining);
                    made.push((second, id, remaining));
                }
            }
        }
        made
    }

    #[test]
    fn rule_6_24_long_leases_are_checkpointed_every_5_minutes() {
        let mut lessor = Lessor::new(CHECKPOINTS, []);
        lessor.lead(2, at(0));
        lessor.granted(5, 1000, at(0));
        lessor.granted(6, 300, at(0));
        lessor.granted(7, 301, at(0));
        let made = checkpoints(&mut lessor, 0..1000);
        assert_eq!(made, [(300, 5, 700), (300, 7, 1), (600, 5, 400), (900, 5, 100)]);
    }

    #[test]
    fn rule_6_24_a_renewal_waits_until_the_checkpoint_is_reset() {
        let mut lessor = Lessor::new(CHECKPOINTS, []);
        lessor.lead(2, at(0));
        lessor.granted(5, 1000, at(0));
        assert_eq!(checkpoints(&mut lessor, 0..400), [(300, 5, 700)]);
        assert_eq!(lessor.renew(5, at(4000)), Renewal::Checkpointed { term: 2 });
        lessor.checkpointed(5, 0);
        assert_eq!(lessor.renew(5, at(4000)), Renewal::Renewed(1000));
        // The timer from before the renewal fires early and is rescheduled.
        assert_eq!(checkpoints(&mut lessor, 400..1000), [(700, 5, 700)]);
    }

    #[test]
    fn rule_6_22_a_new_leader_starts_from_the_checkpoint() {
        let mut lease = Lease::new(1000);
        lease.remaining = 7;
        let mut lessor = Lessor::new(OPTIONS, [(5, lease)]);
        lessor.lead(2, at(0));
        assert_eq!(lessor.remaining(5, at(0)), Some((8, 1000)));
        assert_eq!(run(&mut lessor, 0, 100), [(80, 5)]);
    }

    #[test]
    fn rule_6_24_a_checkpoint_has_at_most_1000_leases() {
        let mut lessor = Lessor::new(CHECKPOINTS, []);
        lessor.lead(2, at(0));
        (1..=2500).for_each(|id| lessor.granted(id, 5000, at(0)));
        checkpoints(&mut lessor, 0..300);
        let mut sizes = Vec::new();
        while let Due::Propose { expired, checkpoints, .. } = lessor.due(at(3000)) {
            assert!(expired.is_empty());
            sizes.push(checkpoints.len());
            assert_eq!(lessor.due(at(3000)), Due::Nothing, "one at a time");
            checkpoints.into_iter().for_each(|(id, left)| lessor.checkpointed(id, left));
        }
        assert_eq!(sizes, [1000, 1000, 500]);
    }

    #[test]
    fn a_checkpoint_in_flight_does_not_undo_a_renewal() {
        let mut lessor = Lessor::new(CHECKPOINTS, []);
        lessor.lead(2, at(0));
        lessor.granted(5, 1000, at(0));
        checkpoints(&mut lessor, 0..300);
        assert!(matches!(lessor.due(at(3000)), Due::Propose { .. }));
        // In the log, the proposed checkpoint comes before any later proposal.
        assert_eq!(lessor.renew(5, at(3000)), Renewal::Checkpointed { term: 2 });
        lessor.checkpointed(5, 0);
        assert_eq!(lessor.renew(5, at(3000)), Renewal::Checkpointed { term: 2 }, "still in flight");
        lessor.checkpointed(5, 700);
        lessor.checkpointed(5, 0);
        assert_eq!(lessor.renew(5, at(3000)), Renewal::Renewed(1000));
    }

    #[test]
    fn no_renewal_waits_for_a_rejected_checkpoint() {
        let mut lessor = Lessor::new(CHECKPOINTS, []);
        lessor.lead(2, at(0));
        lessor.granted(5, 1000, at(0));
        checkpoints(&mut lessor, 0..300);
        assert!(matches!(lessor.due(at(3000)), Due::Propose { .. }));
        lessor.checkpoint_refused();
        assert_eq!(lessor.renew(5, at(3000)), Renewal::Renewed(1000));
    }

    #[test]
    fn a_lost_checkpoint_times_out() {
        let mut lessor = Lessor::new(CHECKPOINTS, []);
        lessor.lead(2, at(0));
        (5..=6).for_each(|id| lessor.granted(id, 1000 * (id - 4), at(10 * (id as u64 - 5))));
        checkpoints(&mut lessor, 0..300);
        assert!(matches!(lessor.due(at(3000)), Due::Propose { .. }));
        assert_eq!(lessor.due(at(3010)), Due::Nothing, "the next checkpoint waits");
        assert_eq!(lessor.next_deadline(), Some(at(3070)));
        (3011..3070).for_each(|tenths| assert_eq!(lessor.due(at(tenths)), Due::Nothing));
        let Due::Propose { checkpoints, .. } = lessor.due(at(3070)) else { panic!("nothing due") };
        assert_eq!(checkpoints, [(6, 1694)]);
    }

    #[test]
    fn renewals_leak_no_timers() {
        let mut lessor = leader();
        (1..=10).for_each(|id| lessor.granted(id, 20, at(0)));
        for tenths in 0..1000 {
            assert_eq!(lessor.due(at(tenths)), Due::Nothing);
            assert_eq!(lessor.renew(1 + tenths as i64 % 10, at(tenths)), Renewal::Renewed(20));
            assert_eq!(lessor.timers.len(), 10);
        }
        assert_eq!(lessor.ids()[..2], [1, 2], "sorted by remaining TTL");
        (1..=10).for_each(|id| lessor.revoked(id));
        assert!(lessor.timers.is_empty());
    }
}
