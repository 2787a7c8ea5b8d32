//! Fast failover: decides when a follower suspects a silent leader. See
//! [`revd_raft::Raft::suspect_leader`].
//!
//! Between its heartbeats, a leader sends an [`Rpc::Pulse`]. A follower suspects the
//! leader after a silence that is longer than its *threshold*. No detector can tell a dead leader
//! from a paused one, so the threshold adapts:
//!
//! - It allows for twice the longest recent delay of a message. A member that has just started
//!   knows nothing about its host, and uses the election timeout.
//! - An election was *needless* if the old leader is heard again before the election timeout. The
//!   threshold is then twice that silence for a day, and after a second needless election it is the
//!   election timeout. Each election restarts all leases, so even hourly ones would keep long
//!   leases from expiring.
//! - Silence counts only if this member's own timers fire on time, because a pause of the whole
//!   host says nothing about the leader.
//!
//! A wrong clock or decision costs time or an election, never data.

use std::collections::VecDeque;

use revd_raft::{NodeId, RaftMessage, Role, RoleChange, Rpc, Term};

use crate::time::Now;

const MS: u64 = 1_000_000;

/// A silence must outlast one timer of this length that fires on time. Pre-votes are repeated at
/// the same interval.
const CHECK_INTERVAL: u64 = 20 * MS;

/// A timer that fires later than this shows that this member was paused or busy.
const TIMER_DELAY_MAX: u64 = 15 * MS;

/// The settings of a [`Detector`], in nanoseconds.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The upper limit of the threshold.
    pub election_timeout: u64,
    /// The time after a heartbeat or pulse at which the leader sends a pulse.
    pub pulse_interval: u64,
    /// The least time for which a pulse must be overdue.
    pub margin: u64,
    /// How long a delayed message, or the start of the member, raises the threshold.
    pub delay_memory: u64,
    /// How long a needless election raises the threshold.
    pub election_memory: u64,
}

impl Options {
    /// The default settings. With heartbeats every 100 ms, one pulse falls between two heartbeats.
    #[must_use]
    pub fn new(election_timeout: u64) -> Self {
        Self {
            election_timeout,
            pulse_interval: 55 * MS,
            margin: 60 * MS,
            delay_memory: 45_000 * MS,
            election_memory: 86_400_000 * MS,
        }
    }
}

/// A leader that this member follows or has followed.
#[derive(Clone, Copy, Debug)]
struct Leader {
    id: NodeId,
    term: Term,
    heard: Now,
    /// From its last pulse. A leader that sends none is never suspected.
    minimum: Option<u64>,
    /// When to check next, once the silence is close to the threshold.
    check_at: Option<Now>,
    is_suspected: bool,
}

impl Leader {
    fn has_sent(&self, message: &RaftMessage) -> bool {
        (self.id, self.term) == (message.from, message.term)
    }
}

/// A threshold that applies until some time.
#[derive(Clone, Copy, Debug)]
struct Raised {
    threshold: u64,
    until: Now,
}

/// One member's failure detector for the leader.
#[derive(Debug)]
pub struct Detector {
    options: Options,
    leader: Option<Leader>,
    /// The last leader that was replaced while this member suspected it.
    deposed: Option<Leader>,
    /// The thresholds that recent delays call for, highest and oldest first. Each stems from a gap
    /// of more than a pulse interval within `delay_memory`, which bounds their number.
    delays: VecDeque<Raised>,
    /// The threshold that needless elections call for.
    elections: Option<Raised>,
}

impl Detector {
    /// Creates the detector of a member that starts at `now`.
    #[must_use]
    pub fn new(options: Options, now: Now) -> Self {
        let until = Now(now.0 + options.delay_memory);
        let delays = VecDeque::from([Raised { threshold: options.election_timeout, until }]);
        Self { options, leader: None, deposed: None, delays, elections: None }
    }

    /// Reports a change of term, role or leader.
    pub fn role_changed(&mut self, role: RoleChange, now: Now) {
        self.deposed = self.leader.filter(|leader| leader.is_suspected).or(self.deposed);
        self.leader = role.leader.filter(|_| role.role == Role::Follower).map(|id| Leader {
            id,
            term: role.term,
            heard: now,
            minimum: None,
            check_at: None,
            is_suspected: false,
        });
    }

    /// Reports a message from any peer, and the term that this member is in. If the message shows
    /// that the last election was needless, returns for how long the old leader was silent.
    pub fn observe(&mut self, message: &RaftMessage, term: Term, now: Now) -> Option<u64> {
        // The driver reports a change of role only after a whole batch of messages.
        if let Some(leader) = self.leader.take_if(|leader| leader.term < term) {
            self.deposed = Some(leader).filter(|leader| leader.is_suspected).or(self.deposed);
        }
        if let Some(leader) = self.leader.as_mut().filter(|leader| leader.has_sent(message)) {
            let gap = leader.minimum.map(|_| now.0.saturating_sub(leader.heard.0));
            if let Rpc::Pulse { silence_ns_min } = message.body {
                leader.minimum = Some(silence_ns_min);
            }
            (leader.heard, leader.check_at, leader.is_suspected) = (now, None, false);
            self.record_gap(gap?, now);
            return None;
        }
        // Any term counts: the old leader may learn of the new term before it sends anything.
        let deposed = self.deposed.take_if(|leader| leader.id == message.from)?;
        let silence = now.0.saturating_sub(deposed.heard.0);
        let timeout = self.options.election_timeout;
        if silence >= timeout || deposed.term == term {
            return None;
        }
        let is_repeated = self.elections.is_some() || deposed.minimum > Some(0);
        let threshold = if is_repeated { timeout } else { timeout.min(2 * silence) };
        let until = Now(now.0 + self.options.election_memory);
        self.elections = Some(Raised { threshold, until });
        Some(silence)
    }

    fn record_gap(&mut self, gap: u64, now: Now) {
        let allowance = 2 * gap.saturating_sub(self.options.pulse_interval);
        if allowance > self.options.margin {
            let threshold = self.options.pulse_interval + allowance;
            while self.delays.pop_front_if(|raised| raised.until <= now).is_some() {}
            while self.delays.pop_back_if(|lower| lower.threshold <= threshold).is_some() {}
            let until = Now(now.0 + self.options.delay_memory);
            self.delays.push_back(Raised { threshold, until });
        }
    }

    /// Returns whether to suspect the leader now. Call it after reporting all messages that have
    /// arrived, and no later than [`Detector::deadline`].
    pub fn poll(&mut self, now: Now) -> bool {
        while self.delays.pop_front_if(|raised| raised.until <= now).is_some() {}
        self.elections.take_if(|raised| raised.until <= now);
        let is_due = self.deadline().is_some_and(|at| at <= now);
        let Some(leader) = self.leader.as_mut().filter(|_| is_due) else { return false };
        let checked = leader.check_at.replace(Now(now.0 + CHECK_INTERVAL));
        let is_on_time = checked.is_some_and(|at| now.0 - at.0 <= TIMER_DELAY_MAX);
        leader.is_suspected |= is_on_time;
        is_on_time
    }

    /// When to call [`Detector::poll`] if no message arrives.
    #[must_use]
    pub fn deadline(&self) -> Option<Now> {
        let (leader, threshold) = (self.leader.as_ref()?, self.threshold());
        let first = Now(leader.heard.0 + threshold.saturating_sub(CHECK_INTERVAL));
        let at = leader.check_at.unwrap_or(first);
        // From the election timeout on, Raft's own timer is responsible.
        let timeout = self.options.election_timeout;
        (threshold < timeout && at.0 < leader.heard.0 + timeout).then_some(at)
    }

    /// The silence after which this member suspects its leader, or would if it were a follower.
    #[must_use]
    pub fn threshold(&self) -> u64 {
        let Options { election_timeout, pulse_interval, margin, .. } = self.options;
        let asked = self.leader.map_or(0, |leader| leader.minimum.unwrap_or(election_timeout));
        let delays = self.delays.front().map_or(pulse_interval + margin, |raised| raised.threshold);
        delays.max(asked).max(self.minimum()).min(election_timeout)
    }

    /// The threshold that needless elections call for, or 0. A leader passes it on in its pulses,
    /// because the member that it has deposed cannot tell that the election was needless.
    #[must_use]
    pub fn minimum(&self) -> u64 {
        self.elections.map_or(0, |raised| raised.threshold)
    }

    /// For how long the leader has been silent, if this member suspects it.
    #[must_use]
    pub(crate) fn suspected_silence(&self, now: Now) -> Option<u64> {
        let leader = self.leader.filter(|leader| leader.is_suspected)?;
        Some(now.0.saturating_sub(leader.heard.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A follower whose leader of term `n` is member `n`. Times are in milliseconds.
    struct Follower {
        detector: Detector,
        now: u64,
        term: u64,
    }

    impl Follower {
        fn after(calm: u64) -> Self {
            let detector = Detector::new(Options::new(1_000 * MS), Now(0));
            let mut follower = Self { detector, now: 0, term: 0 };
            follower.elect();
            follower.calm(calm);
            follower
        }

        fn elect(&mut self) {
            self.term += 1;
            let (term, leader) = (Term(self.term), Some(NodeId(self.term)));
            let role = RoleChange { term, role: Role::Follower, leader };
            self.detector.role_changed(role, Now(self.now * MS));
        }

        fn hear(&mut self, from: u64, body: Rpc) -> Option<u64> {
            let message =
                RaftMessage { from: NodeId(from), to: NodeId(99), term: Term(from), body };
            self.detector.observe(&message, Term(self.term), Now(self.now * MS))
        }

        fn wait(&mut self, time: u64) -> bool {
            self.now += time;
            self.detector.poll(Now(self.now * MS))
        }

        fn calm(&mut self, time: u64) {
            for _ in 0..time / 50 {
                assert!(!self.wait(50));
                self.hear(self.term, Rpc::Pulse { silence_ns_min: 0 });
            }
        }

        /// Waits until the follower suspects the leader, and returns how long that took.
        fn silence(&mut self) -> Option<u64> {
            (1..2_000).find(|_| self.wait(1))
        }

        /// Replaces the leader, which is heard again `pause` after its last message.
        fn replace_leader(&mut self, pause: u64) -> Option<u64> {
            let silence = self.silence().unwrap();
            self.elect();
            self.wait(pause - silence);
            let needless = self.hear(self.term - 1, Rpc::Pulse { silence_ns_min: 0 });
            self.calm(60_000);
            needless
        }
    }

    #[test]
    fn a_leader_is_suspected_early_only_after_a_calm_start() {
        assert_eq!(Follower::after(10_000).silence(), None);
        let mut follower = Follower::after(60_000);
        assert_eq!(follower.silence(), Some(115));
        assert_eq!(follower.silence(), Some(20), "the pre-votes are repeated");
    }

    #[test]
    fn a_leader_that_sends_no_pulses_is_never_suspected() {
        let mut follower = Follower::after(60_000);
        follower.elect();
        follower.hear(2, Rpc::Heartbeat { commit: revd_raft::Index(0), round: 1 });
        assert_eq!(follower.detector.threshold(), 1_000 * MS);
        assert_eq!(follower.silence(), None);
    }

    #[test]
    fn a_delayed_message_raises_the_threshold_until_the_host_is_calm() {
        let mut follower = Follower::after(60_000);
        follower.wait(155);
        follower.hear(1, Rpc::Pulse { silence_ns_min: 0 });
        follower.calm(30_000);
        assert_eq!(follower.detector.threshold(), 255 * MS);
        follower.calm(30_000);
        assert_eq!(follower.silence(), Some(115));
    }

    #[test]
    fn a_member_whose_timers_are_late_suspects_no_leader() {
        let mut follower = Follower::after(60_000);
        assert!(!follower.wait(300) && !follower.wait(100) && !follower.wait(100));
        assert_eq!(follower.silence(), Some(20));
    }

    #[test]
    fn two_needless_elections_suspend_early_suspicion_for_a_day() {
        let mut follower = Follower::after(60_000);
        assert_eq!(follower.replace_leader(1_500), None, "the election was due in any case");
        assert_eq!(follower.replace_leader(150), Some(150 * MS));
        assert_eq!(follower.detector.threshold(), 300 * MS);
        assert_eq!(follower.replace_leader(350), Some(350 * MS));
        follower.calm(86_000_000);
        assert_eq!(follower.detector.deadline(), None);
        follower.calm(400_000);
        assert_eq!(follower.silence(), Some(115));
    }

    #[test]
    fn an_election_was_needless_if_the_old_leader_first_responds_in_the_new_term() {
        let mut follower = Follower::after(60_000);
        let silence = follower.silence().unwrap();
        follower.elect();
        let message = RaftMessage {
            from: NodeId(1),
            to: NodeId(99),
            term: Term(2),
            body: Rpc::Pulse { silence_ns_min: 0 },
        };
        let needless = follower.detector.observe(&message, Term(2), Now(follower.now * MS));
        assert_eq!(needless, Some(silence * MS));
    }

    #[test]
    fn the_minimum_of_a_leader_applies_but_is_not_passed_on() {
        let mut follower = Follower::after(60_000);
        follower.hear(1, Rpc::Pulse { silence_ns_min: 400 * MS });
        assert_eq!((follower.silence(), follower.detector.minimum()), (Some(400), 0));
    }
}
