//! The state machine for a lack of space: what to give up, whether writes wait, and whether the
//! member wants its NOSPACE alarm.
//!
//! All members must apply a committed entry alike, so none can reject one for its own disk. The
//! alarm goes through the log instead, and all members then reject the same entries.

use std::time::Duration;

use revd_raft::{Index, Term};

use crate::command::AlarmAction;
use crate::planted::{Bug, planted};
use crate::time::Now;

/// The time between two measurements while reclaiming, while stalled, and otherwise.
const ROUND_INTERVAL: Duration = Duration::from_millis(25);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Until space that was given up is free: three checkpoints, and the WAL's next allocation.
const ROUNDS_UNTIL_FREE: u32 = 4;

/// A proposal for the alarm that has had no effect for this long is repeated.
const PROPOSAL_INTERVAL: Duration = Duration::from_secs(5);

/// What lacks space. Clients get the same error for each, but the remedies differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortage {
    /// The quota is reached.
    Quota,
    /// The quota is reached, but a running compaction may free space.
    Compaction,
    /// The file system of the WAL is full.
    WalDisk,
    /// That of the database file is.
    TreeDisk,
    /// That one has no room for the leader's snapshot, without which the member stays at `applied`.
    Snapshot {
        /// The last applied entry.
        applied: Index,
    },
    /// The database file has reached the limit of its memory mapping.
    AddressSpace,
}

/// What a member can do without, in the order in which it gives that up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reclaimable {
    /// Compacted records, without pauses.
    Garbage,
    /// Free blocks and files that are kept for reuse, the image of the key index, and the entries
    /// that only unresponsive followers lack.
    Unused,
    /// The old states that slow readers keep, and the history that the archive lacks.
    Readers,
    /// The entries that responsive followers lack.
    Followers,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Normal,
    /// A write has found no space, and the member frees some. `rounds` measurements have found it
    /// with nothing left to do.
    Reclaiming {
        shortage: Shortage,
        rounds: u32,
        until: Now,
    },
    /// That was not enough, but the other members can continue without this one.
    Short(Shortage),
    /// A write that can no longer be rejected waits. `has_failed` again since the last retry.
    Stalled {
        shortage: Shortage,
        has_failed: bool,
        is_needed: bool,
    },
    /// The member wants its alarm.
    Full(Shortage),
    /// The alarm is in the log.
    Alarmed(Shortage),
    /// There is space again, and the alarm is in the log or on its way there.
    Recovered,
}

/// What has happened.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Input {
    /// At most the [`Cluster`] has changed.
    Observed,
    /// A write did not fit, and can still wait or be rejected.
    Lacks(Shortage),
    /// The same, but writes that other members admit are already using the last of the space.
    Overrun(Shortage),
    /// A write of accepted entries has failed.
    Failed(Shortage),
    /// The quota has been raised above the bytes in use.
    QuotaRaised,
    /// The measurement that was [due](Policy::is_due).
    Measured {
        /// What has less than *ample* space: enough for the largest write, beyond all reserves.
        lacks: Option<Shortage>,
        has_ample_quota: bool,
        /// Whether a sweep, a checkpoint, a reader or a peer's report may still free space.
        is_busy: bool,
    },
}

/// What the member knows of the cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cluster {
    /// Whether this member's NOSPACE alarm is active, unless a client has raised it.
    pub(crate) has_alarm: bool,
    /// A learner never stops the voters' writes.
    pub(crate) is_voter: bool,
    /// Whether the other members lack a healthy quorum without this one.
    pub(crate) is_needed: bool,
    /// The current term, if its leader is known.
    pub(crate) leader_term: Option<Term>,
}

#[derive(Debug)]
pub(crate) struct Policy {
    state: State,
    /// How long writes wait while the member reclaims space.
    reclaim_time: Duration,
    /// `None` makes the next measurement due at once.
    measured_at: Option<Now>,
    /// The last proposal for the alarm and when to repeat it, until it has taken effect.
    proposed: Option<(AlarmAction, Now)>,
    leader_term: Option<Term>,
}

impl Policy {
    pub(crate) fn new(request_timeout: Duration) -> Self {
        let reclaim_time = request_timeout / 2;
        Self {
            state: State::Normal,
            reclaim_time,
            measured_at: None,
            proposed: None,
            leader_term: None,
        }
    }

    pub(crate) fn step(&mut self, input: Input, cluster: Cluster, now: Now) {
        if matches!(input, Input::Measured { .. }) || self.shortage().is_none() {
            self.measured_at = Some(now);
        }
        let done = if cluster.has_alarm { AlarmAction::Activate } else { AlarmAction::Deactivate };
        self.proposed.take_if(|(action, _)| *action == done);
        // A full disk makes a leader give way, which may lose the proposal just when it is urgent.
        let before = std::mem::replace(&mut self.leader_term, cluster.leader_term);
        if cluster.leader_term > before {
            self.proposed.iter_mut().for_each(|(_, repeat_at)| *repeat_at = now);
        }
        self.enter(self.next(input, cluster, now));
        // For example, a member that is short is full at once if the cluster needs it.
        while self.enter(self.next(Input::Observed, cluster, now)) {}
    }

    /// Returns whether the state has changed.
    fn enter(&mut self, next: State) -> bool {
        if let (State::Normal, State::Alarmed(_)) = (self.state, next) {
            // A full disk explains an alarm from before a restart, but only while it is full.
            self.measured_at = None;
        }
        std::mem::replace(&mut self.state, next) != next
    }

    /// The transition function. The first rule that matches applies.
    fn next(&self, input: Input, cluster: Cluster, now: Now) -> State {
        use {Input::*, Shortage::Quota, Shortage::Snapshot, State::*};
        let stalled = |shortage, has_failed| Stalled {
            shortage,
            has_failed,
            is_needed: cluster.needs(shortage),
        };
        match (self.state, input) {
            (_, Failed(it)) => stalled(it, true),
            (Stalled { shortage, has_failed: false, .. }, Measured { .. }) => Short(shortage),
            (Stalled { shortage, .. }, Measured { .. }) => stalled(shortage, false),
            (Stalled { shortage, has_failed, .. }, _) => stalled(shortage, has_failed),

            // A member that cannot catch up has an outdated size, and does not see its own alarm.
            (Full(Quota) | Alarmed(Quota), Lacks(it @ Snapshot { .. })) => Short(it),
            (Short(Snapshot { .. }), Lacks(Quota)) => self.state,
            (Full(_) | Alarmed(_), Lacks(_) | Overrun(_)) => self.state,
            (_, Lacks(Quota) | Overrun(Quota)) if !cluster.is_voter => self.state,
            (_, Lacks(Quota) | Overrun(Quota)) => Full(Quota),
            (Reclaiming { rounds, until, .. }, Lacks(shortage)) => {
                Reclaiming { shortage, rounds, until }
            }
            (Normal | Recovered, Lacks(shortage)) if !planted(Bug::AlarmBeforeReclaiming) => {
                Reclaiming { shortage, rounds: 0, until: now + self.reclaim_time }
            }
            (_, Lacks(it) | Overrun(it)) => Short(it),

            (Alarmed(Quota), Measured { lacks: Some(it), .. }) => Alarmed(it),
            (Alarmed(Quota), Measured { has_ample_quota: false, .. }) => self.state,
            (Full(Quota) | Normal, Measured { .. }) => self.state,
            (Full(Quota) | Alarmed(Quota), QuotaRaised) => Recovered,
            (_, Measured { lacks: None, .. }) => Recovered,
            (Reclaiming { shortage, rounds, until }, Measured { is_busy, .. }) => {
                let rounds = rounds + u32::from(!is_busy);
                let is_over = rounds == 2 * ROUNDS_UNTIL_FREE || now >= until;
                if is_over { Short(shortage) } else { Reclaiming { shortage, rounds, until } }
            }

            (Short(it), _) if cluster.needs(it) => Full(it),
            (Full(it) | Alarmed(it), _) if !cluster.needs(it) => Short(it),
            (Full(it), _) if cluster.has_alarm => Alarmed(it),
            // An operator has disarmed it, so it returns only if another write finds no space.
            (Alarmed(_), _) if !cluster.has_alarm => Normal,
            // It is from before a restart.
            (Normal, _) if cluster.has_alarm => Alarmed(Quota),
            (Recovered, _) if !cluster.has_alarm && self.proposed.is_none() => Normal,
            (state, _) => state,
        }
    }

    /// What lacks space, if anything does.
    pub(crate) fn shortage(&self) -> Option<Shortage> {
        match self.state {
            State::Normal | State::Recovered => None,
            State::Short(shortage)
            | State::Full(shortage)
            | State::Reclaiming { shortage, .. }
            | State::Stalled { shortage, .. }
            | State::Alarmed(shortage) => Some(shortage),
        }
    }

    /// Whether no input and no alarm has to be followed up.
    pub(crate) fn is_normal(&self) -> bool {
        self.state == State::Normal
    }

    /// Whether accepted entries wait for space. No write that needs any is admitted then.
    pub(crate) fn is_stalled(&self) -> bool {
        matches!(self.state, State::Stalled { .. })
    }

    /// Whether a write that does not fit is rejected. Otherwise it waits.
    pub(crate) fn rejects_writes(&self) -> bool {
        use State::{Alarmed, Full, Stalled};
        matches!(self.state, Full(_) | Alarmed(_) | Stalled { is_needed: true, .. })
    }

    /// Whether the database may have stopped growing only because writes wait or are rejected on
    /// all members. The [margin](super::margin) must then stay, for when they resume.
    pub(crate) fn holds_margin(&self) -> bool {
        !matches!(self.state, State::Normal | State::Short(_) | State::Recovered)
    }

    pub(crate) fn gives_up(&self, what: Reclaimable) -> bool {
        let Some(shortage) = self.shortage() else { return false };
        what <= match self.state {
            _ if matches!(shortage, Shortage::Quota | Shortage::Compaction) => Reclaimable::Garbage,
            State::Reclaiming { rounds: ..ROUNDS_UNTIL_FREE, .. } => Reclaimable::Unused,
            State::Stalled { shortage: Shortage::WalDisk, .. } => Reclaimable::Followers,
            _ => Reclaimable::Readers,
        }
    }

    /// Whether each measurement is followed by a checkpoint, which frees what was given up.
    pub(crate) fn wants_checkpoints(&self) -> bool {
        matches!(self.state, State::Reclaiming { .. } | State::Stalled { .. })
            && self.gives_up(Reclaimable::Unused)
    }

    /// Whether it is time for [`Input::Measured`].
    pub(crate) fn is_due(&self, now: Now) -> bool {
        self.measurement_at().is_some_and(|at| at <= now)
    }

    fn measurement_at(&self) -> Option<Now> {
        let interval = match self.state {
            State::Normal | State::Recovered => return None,
            State::Reclaiming { .. } => ROUND_INTERVAL,
            State::Stalled { .. } => RETRY_INTERVAL,
            _ => CHECK_INTERVAL,
        };
        Some(self.measured_at.map_or(Now(0), |at| at + interval))
    }

    /// What to propose for this member's alarm, and when.
    fn proposal(&self, has_alarm: bool) -> Option<(AlarmAction, Now)> {
        let action = match self.state {
            State::Full(_) | State::Stalled { is_needed: true, .. } if !has_alarm => {
                AlarmAction::Activate
            }
            State::Recovered if has_alarm => AlarmAction::Deactivate,
            _ => return None,
        };
        Some((action, self.proposed.map_or(Now(0), |(_, repeat_at)| repeat_at)))
    }

    /// Returns what to propose for this member's alarm now.
    pub(crate) fn take_proposal(&mut self, has_alarm: bool, now: Now) -> Option<AlarmAction> {
        let (action, _) = self.proposal(has_alarm).filter(|(_, at)| *at <= now)?;
        self.proposed = Some((action, now + PROPOSAL_INTERVAL));
        Some(action)
    }

    pub(crate) fn deadline(&self, has_alarm: bool) -> Option<Now> {
        self.measurement_at().into_iter().chain(self.proposal(has_alarm).map(|(_, at)| at)).min()
    }
}

impl Cluster {
    /// Whether this shortage must stop the writes on all members.
    fn needs(self, shortage: Shortage) -> bool {
        match shortage {
            Shortage::Quota => self.is_voter,
            // The alarm is of no use to a member that can apply no entry.
            Shortage::Snapshot { .. } => false,
            _ => self.is_needed,
        }
    }
}

#[cfg(test)]
#[path = "policy_tests.rs"]
mod tests;
