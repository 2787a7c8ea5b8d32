//! When a driver with its own policy for a lack of space raises and clears its NOSPACE alarm.

use crate::time::Now;

const SECOND: u64 = 1_000_000_000;
/// How long there must be ample space before the alarm is cleared.
const CLEAR_AFTER_NANOS: u64 = 60 * SECOND;
/// The interval after which a proposal that had no effect is retried.
const RETRY_INTERVAL_NANOS: u64 = 5 * SECOND;
/// The interval between free space checks while the alarm is active.
const CHECK_INTERVAL_NANOS: u64 = SECOND;

/// What the member should propose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Propose nothing.
    Nothing,
    /// Raise this member's NOSPACE alarm.
    Raise,
    /// Clear this member's NOSPACE alarm.
    Clear,
}

/// Decides when to raise and clear this member's NOSPACE alarm.
#[deprecated(note = "the event loop does this")]
#[derive(Clone, Debug, Default)]
pub struct SpaceAlarm {
    /// Whether a write ran out of space, and the alarm has not been raised since.
    is_wanted: bool,
    /// Since when space has been ample without interruption.
    ample_since: Option<Now>,
    /// Whether the alarm is cleared as soon as space is ample.
    skips_wait: bool,
    /// The time of the last proposal.
    proposed: Option<Now>,
    next_check: Now,
}

impl SpaceAlarm {
    /// Reports that a request was rejected, or that an entry has stalled, for lack of space.
    pub fn refused(&mut self) {
        (self.is_wanted, self.skips_wait) = (true, false);
        self.next_check = Now(0);
    }

    /// Stops trying to raise the alarm, because the cluster does not need this member.
    pub fn withdraw(&mut self) {
        self.is_wanted = false;
    }

    /// Withdraws the alarm. If it is active or has been proposed, clears it without the usual wait.
    pub fn clear_soon(&mut self, is_active: bool) {
        self.withdraw();
        if is_active || self.proposed.is_some() {
            *self = Self { skips_wait: true, ..Self::default() };
        }
    }

    /// Whether it is time to call [`SpaceAlarm::look`]. `is_active` is the state of this member's
    /// alarm.
    #[must_use]
    pub fn is_due(&self, now: Now, is_active: bool) -> bool {
        self.deadline(is_active).is_some_and(|at| at <= now)
    }

    /// When to call [`SpaceAlarm::look`] next; `None` if there is no need.
    #[must_use]
    pub fn deadline(&self, is_active: bool) -> Option<Now> {
        (is_active || self.is_wanted).then_some(self.next_check)
    }

    /// Returns what to propose. `is_ample` says whether there is enough space to clear the alarm.
    pub fn look(&mut self, now: Now, is_active: bool, is_ample: bool) -> Verdict {
        self.next_check = Now(now.0 + CHECK_INTERVAL_NANOS);
        if !is_active {
            self.ample_since = None;
            return self.propose(now, self.is_wanted, Verdict::Raise);
        }
        if self.is_wanted {
            // The requested alarm is active. An earlier proposal to clear it is obsolete.
            self.is_wanted = false;
            self.proposed = None;
            self.ample_since = None;
        }
        if !is_ample {
            self.ample_since = None;
            return Verdict::Nothing;
        }
        let clear_at = self.ample_since.get_or_insert(now).plus(CLEAR_AFTER_NANOS);
        self.propose(now, self.skips_wait || now >= clear_at, Verdict::Clear)
    }

    fn propose(&mut self, now: Now, is_due: bool, action: Verdict) -> Verdict {
        let waits = self.proposed.is_some_and(|at| now.0 < at.0 + RETRY_INTERVAL_NANOS);
        if !is_due || waits {
            return Verdict::Nothing;
        }
        self.proposed = Some(now);
        action
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Now {
        Now(seconds * SECOND)
    }

    #[test]
    fn an_alarm_is_cleared_soon_only_if_it_was_proposed_before() {
        let mut alarm = SpaceAlarm::default();
        alarm.refused();
        alarm.clear_soon(false);
        assert_eq!(alarm.deadline(false), None);
        assert_eq!(alarm.look(at(1), true, true), Verdict::Nothing);
        alarm.refused();
        assert_eq!(alarm.look(at(2), false, false), Verdict::Raise);
        alarm.clear_soon(false);
        assert_eq!(alarm.look(at(3), true, false), Verdict::Nothing);
        assert_eq!(alarm.look(at(4), true, true), Verdict::Clear);
    }

    #[test]
    fn the_alarm_is_raised_once_and_again_if_the_proposal_was_lost() {
        let mut alarm = SpaceAlarm::default();
        assert_eq!(alarm.deadline(false), None);
        assert_eq!(alarm.look(at(0), false, false), Verdict::Nothing);
        alarm.refused();
        assert!(alarm.is_due(at(1), false));
        assert_eq!(alarm.look(at(1), false, false), Verdict::Raise);
        alarm.refused();
        assert_eq!(alarm.look(at(2), false, false), Verdict::Nothing);
        assert_eq!(alarm.look(at(6), false, false), Verdict::Raise);
        assert_eq!(alarm.look(at(7), true, false), Verdict::Nothing);
    }

    #[test]
    fn the_alarm_is_cleared_after_a_full_minute_of_ample_space() {
        let mut alarm = SpaceAlarm::default();
        for second in 0..30 {
            assert_eq!(alarm.look(at(second), true, true), Verdict::Nothing);
        }
        assert_eq!(alarm.look(at(30), true, false), Verdict::Nothing);
        for second in 31..91 {
            assert_eq!(alarm.look(at(second), true, true), Verdict::Nothing, "{second}");
        }
        assert_eq!(alarm.look(at(91), true, true), Verdict::Clear);
        assert_eq!(alarm.look(at(92), true, true), Verdict::Nothing);
        assert_eq!(alarm.look(at(96), true, true), Verdict::Clear);
        assert_eq!(alarm.look(at(97), false, true), Verdict::Nothing);
        assert_eq!(alarm.deadline(false), None);
    }

    #[test]
    fn a_new_lack_of_space_restarts_the_minute() {
        let mut alarm = SpaceAlarm::default();
        alarm.look(at(0), true, true);
        alarm.refused();
        for second in 1..61 {
            assert_eq!(alarm.look(at(second), true, true), Verdict::Nothing);
        }
        assert_eq!(alarm.look(at(61), true, true), Verdict::Clear);
    }
}
