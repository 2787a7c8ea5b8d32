//! Decides whether a member that is cut off has bad links itself. If so, moving leadership for its
//! sake would never end.

use revd_raft::NodeId;

use super::timing::Backoff;
use crate::time::Now;

/// For how many election timeouts a member remembers that it was cut off.
const MEMORY_TIMEOUTS: u64 = 600;

/// For how many election timeouts its links first count as bad. Both leaders may have been at
/// fault instead, so it must get a third one eventually.
const BACKOFF_TIMEOUTS: u64 = 60;

/// A leader that stays for this many election timeouts was not replaced for this member's sake.
const REPLACEMENT_TIMEOUTS: u64 = 10;

#[derive(Debug)]
pub(super) struct Links {
    timeout: u64,
    /// The last known leader, and since when it is known.
    leader: Option<(NodeId, Now)>,
    /// The leader under which this member was last cut off, and when.
    failed: Option<(NodeId, Now)>,
    are_bad: Backoff,
}

impl Links {
    pub(super) fn new(timeout: u64) -> Self {
        Self { timeout, leader: None, failed: None, are_bad: Backoff::default() }
    }

    pub(super) fn leader_changed(&mut self, leader: Option<NodeId>, now: Now) {
        let Some(leader) = leader else { return };
        let previous = self.leader.replace((leader, now)).map(|(id, _)| id);
        // A fault that has ended by itself says nothing about the links to the next leader.
        let time = REPLACEMENT_TIMEOUTS * self.timeout;
        self.failed.take_if(|(id, at)| Some(*id) == previous && now.since(*at) > time);
    }

    /// The time since this member last learned of a leader.
    pub(super) fn leader_age(&self, now: Now) -> u64 {
        now.since(self.leader.map_or(Now(0), |(_, since)| since))
    }

    /// Reports that this member is cut off while other members are served, or has given up
    /// leadership because of its links.
    pub(super) fn cut_off(&mut self, now: Now) {
        // The member may still be catching up on what it missed under the previous leader.
        let is_established = self.leader_age(now) >= self.timeout / 2;
        let Some((leader, _)) = self.leader.filter(|_| is_established) else { return };
        let memory = MEMORY_TIMEOUTS * self.timeout;
        let before = self.failed.replace((leader, now));
        let is_second = before.is_some_and(|(id, at)| id != leader && now < at.plus(memory));
        if is_second && !self.are_bad(now) {
            self.are_bad.start(BACKOFF_TIMEOUTS * self.timeout, now);
        }
    }

    pub(super) fn are_bad(&self, now: Now) -> bool {
        self.are_bad.is_active(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_stays_cut_off_gets_another_leader_at_growing_intervals() {
        let (mut links, mut transfers) = (Links::new(2), Vec::new());
        links.leader_changed(Some(NodeId(1)), Now(0));
        for timeouts in 1..2_000 {
            let now = Now(2 * timeouts);
            links.cut_off(now);
            if !links.are_bad(now) {
                transfers.push(timeouts);
                links.leader_changed(Some(NodeId(1 + transfers.len() as u64 % 2)), now);
            }
        }
        assert_eq!(transfers, [1, 62, 303, 1_264]);
    }
}
