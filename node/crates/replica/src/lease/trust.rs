//! Ensures that no renewal succeeds after a revocation was acknowledged, without a round trip to a
//! quorum for each renewal.
//!
//! A leader that was replaced does not know of later revocations. So a leader *trusts* that it
//! still leads only for a short time after the start of a heartbeat round that a quorum has
//! acknowledged (`Trust`). Its successor was elected after that start. Every member acknowledges
//! revocations only once it has known the successor for the same time ([`RevocationDelay`]).
//!
//! This relies on equal heartbeat intervals, and on clock rates that differ by less than an eighth.

use revd_raft::{RoleChange, Term};

use crate::consensus::Consensus;
use crate::lease::lessor::{Now, Options};
use crate::planted::{Bug, planted};

/// Until when a leader may renew leases without confirming its leadership.
#[derive(Debug, Default)]
pub(super) struct Trust {
    until: Now,
    /// A heartbeat round that no quorum has acknowledged yet, and a time before its start.
    round: Option<(u64, Now)>,
}

impl Trust {
    pub(super) fn covers(&self, arrival: Now) -> bool {
        arrival < self.until || planted(Bug::RenewDeposed)
    }

    /// Reports that a quorum has confirmed leadership at some time after `since`.
    pub(super) fn confirmed(&mut self, since: Now, options: &Options) {
        self.until = self.until.max(since.plus(options.longest_gap));
    }

    pub(super) fn observe(&mut self, consensus: &Consensus, options: &Options, now: Now) {
        let Some((started, confirmed)) = consensus.heartbeat_rounds() else { return };
        let next = (started + 1, now);
        let (round, since) = self.round.filter(|(round, _)| *round <= started).unwrap_or(next);
        if round <= confirmed {
            self.confirmed(since, options);
        }
        self.round = Some(if round <= confirmed { next } else { (round, since) });
    }
}

/// From when on a member may acknowledge revocations.
#[derive(Clone, Copy, Debug, Default)]
pub struct RevocationDelay {
    term: Term,
    until: Now,
}

impl RevocationDelay {
    /// Reports a change of term, role or leader.
    pub fn role_changed(&mut self, role: RoleChange, options: &Options, now: Now) {
        if role.leader.is_some() && role.term > self.term && !planted(Bug::AcknowledgeRevokeEarly) {
            self.term = role.term;
            self.until = now.plus(options.longest_gap + options.longest_gap / 8);
        }
    }

    /// The response to a revocation waits until this time.
    #[must_use]
    pub fn until(&self) -> Now {
        self.until
    }
}
