//! Decides whether a member that is cut off has bad links itself. If so, moving leadership for its
//! sake would never end.

use revd_raft::NodeId;

use crate::lease::lessor::Now;

/// For how many election timeouts a member remembers that it was cut off.
const MEMORY_TIMEOUTS: u64 = 600;

#[derive(Debug)]
pub(super) struct Links {
    timeout: u64,
    /// The last known leader, and since when it is known.
    leader: Option<(NodeId, Now)>,
    /// The leader under which this member was last cut off, and when.
    failed: Option<(NodeId, Now)>,
    are_bad_until: Now,
}

impl Links {
    pub(super) fn new(timeout: u64) -> Self {
        Self { timeout, leader: None, failed: None, are_bad_until: Now(0) }
    }

    pub(super) fn leader_changed(&mut self, leader: Option<NodeId>, now: Now) {
        self.leader = leader.map(|id| (id, now)).or(self.leader);
    }

    /// The time since this member last learned of a leader.
    pub(super) fn leader_age(&self, now: Now) -> u64 {
        now.since(self.leader.map_or(Now(0), |(_, since)| since))
    }

    /// Reports that this member is cut off while other members are served, or has given up
    /// leadership because of its links.
    pub(super) fn cut_off(&mut self, now: Now) {
        // The member may still be catching up on what it missed under the previous leader.
        let is_established = |(_, since): &(NodeId, Now)| now.since(*since) >= self.timeout / 2;
        let Some((leader, _)) = self.leader.filter(is_established) else { return };
        let memory = MEMORY_TIMEOUTS * self.timeout;
        let before = self.failed.replace((leader, now));
        if self.are_bad(now) || before.is_some_and(|(id, at)| id != leader && now < at.plus(memory))
        {
            self.are_bad_until = now.plus(memory);
        }
    }

    pub(super) fn are_bad(&self, now: Now) -> bool {
        now < self.are_bad_until
    }
}
