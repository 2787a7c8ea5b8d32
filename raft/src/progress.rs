//! What a leader knows about another member, and how it sends entries to that member (section 5.3
//! of the paper; section 10.2.1 of the dissertation has the same three states).
//!
//! ```text
//!                  refused, unreachable
//!        ┌────────────────────────────────────┐
//!        ▼              accepted              │
//!   ┌─ Probe ───────────────────────────▶ Replicate
//!   │    ▲  one append a heartbeat            │  appends ahead of their answers,
//!   │    │                                    │  bounded in messages and bytes
//!   │    │ delivered, failed                  │
//!   └▶ Snapshot ◀─────────────────────────────┘
//!        its next entries have left the log
//! ```

use std::collections::VecDeque;

use crate::config::Config;
use crate::number::{Index, NodeId, Position};
use crate::output::Fetch;
use crate::status::{Feed, PeerStatus};

#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub(crate) id: NodeId,
    /// Up to this index the member's log is durable and equal to the leader's.
    pub(crate) matched: Index,
    /// The next entry to send.
    pub(crate) next: Index,
    pub(crate) feed: Feed,
    /// A probe is under way. Nothing is sent until the member answers it, or the next heartbeat.
    pub(crate) paused: bool,
    /// The leader has heard from the member since the last check of the quorum.
    pub(crate) active: bool,
    /// When the leader last heard from the member, by [`Lead::now`](crate::leader::Lead::now). None
    /// if it never has, or not since the member was reported unreachable.
    pub(crate) heard: Option<u64>,
    /// Whether acknowledgements of the member count in a majority. Not while it is recovering.
    pub(crate) counts: bool,
    /// The latest round of heartbeats that the member has answered.
    pub(crate) round: u64,
    /// The member was removed. It gets entries until the removal is sealed.
    pub(crate) leaves: bool,
    /// The highest commit index that the member may be told.
    pub(crate) commit: Index,
    /// The commit index that the member was last told.
    pub(crate) commit_sent: Index,
    /// A heartbeat is under way, and its answer may trigger one append.
    pub(crate) nudge_due: bool,
    /// The value of `matched` at the last heartbeat but one.
    pub(crate) matched_before: Index,
    /// A position that a fetch has brought, where the leader's log has forgotten the terms.
    pub(crate) known: Option<Position>,
    /// The fetch of old entries for this member.
    pub(crate) fetching: Option<Fetch>,
    /// The member is installing a snapshot up to this index. Acknowledgements of less still refer
    /// to its old log.
    installing: Index,
    /// How many entries the next [`Peer::step_back`] leaves out.
    stride: u64,
    /// The last entry of the current probe, and the bytes of its entries.
    probed: (Index, usize),
    /// The unanswered appends: last index and bytes of each.
    window: VecDeque<(Index, usize)>,
    window_bytes: usize,
}

impl Peer {
    /// A member of which nothing is known. The first probe asks for the entry before `next`.
    pub(crate) fn new(id: NodeId, next: Index) -> Peer {
        Peer {
            id,
            matched: Index(0),
            next,
            feed: Feed::Probe,
            paused: false,
            active: false,
            heard: None,
            counts: true,
            round: 0,
            leaves: false,
            commit: Index(0),
            commit_sent: Index(0),
            nudge_due: false,
            matched_before: Index(0),
            known: None,
            fetching: None,
            installing: Index(0),
            stride: 0,
            probed: (Index(0), 0),
            window: VecDeque::new(),
            window_bytes: 0,
        }
    }

    /// Whether the leader has heard from the member within the last `ticks` before `now`.
    pub(crate) fn was_heard(&self, now: u64, ticks: u32) -> bool {
        self.heard.is_some_and(|at| now - at < u64::from(ticks))
    }

    pub(crate) fn status(&self, now: u64, election_ticks: u32) -> PeerStatus {
        PeerStatus {
            id: self.id,
            matched: self.matched,
            next: self.next,
            feed: self.feed,
            // Each check of the quorum clears `active` until the member's next answer.
            active: self.active || self.was_heard(now, election_ticks),
        }
    }

    /// Starts to look for the place where the two logs agree, with the entry before `next`.
    pub(crate) fn probe_from(&mut self, next: Index) {
        self.feed = Feed::Probe;
        self.paused = false;
        self.next = next.max(self.matched.next());
        self.installing = Index(0);
        self.probed = (Index(0), 0);
        self.clear_window();
    }

    /// The next index to try where the leader has forgotten its terms, and so cannot tell where the
    /// logs may agree: `highest`, or less after each refusal in a row. The steps double, so that a
    /// long conflict costs few of them. What they go too far is no more than the conflict itself.
    /// They stop at `first`, because an earlier entry could be sent only with a snapshot.
    pub(crate) fn step_back(&mut self, highest: Index, first: Index) -> Index {
        let index = Index(highest.0.saturating_sub(self.stride)).max(first).min(highest);
        // 0, 1, 3, 7 and so on, never too high for the type.
        self.stride = (self.stride << 1) | 1;
        index
    }

    /// The member has received a snapshot up to `index`. The first probe after the next heartbeat
    /// will tell whether the member could install it.
    pub(crate) fn has_got_snapshot(&mut self, index: Index) {
        self.probe_from(index.next());
        self.installing = index;
    }

    /// The leader has sent a probe with entries up to `last`.
    pub(crate) fn probed(&mut self, last: Index, bytes: usize) {
        self.paused = true;
        self.probed = (last, bytes);
    }

    /// The member needs a snapshot, and gets nothing else until then.
    pub(crate) fn wait_for_snapshot(&mut self) {
        self.feed = Feed::Snapshot;
        self.fetching = None;
        self.clear_window();
    }

    /// The member holds everything up to `matched`. Returns whether that is more than before.
    pub(crate) fn acknowledged(&mut self, matched: Index, log_first: Index) -> bool {
        let more = matched > self.matched;
        self.matched = self.matched.max(matched);
        while let Some(&(last, bytes)) = self.window.front() {
            if last > self.matched {
                break;
            }
            self.window_bytes -= bytes;
            self.window.pop_front();
        }
        let fed = match self.feed {
            Feed::Probe => self.matched >= self.installing,
            // The member has received the missing entries in another way.
            Feed::Snapshot => self.matched.next() >= log_first,
            Feed::Replicate => {
                self.next = self.next.max(self.matched.next());
                false
            }
        };
        if fed {
            // The member has accepted the entries of the probe, too, whether they are durable or
            // not.
            let (probed, bytes) = self.probed;
            let accepted = self.feed == Feed::Probe && self.matched.next() >= self.next;
            self.feed = Feed::Replicate;
            self.stride = 0;
            self.paused = false;
            self.next = self.matched.next();
            self.clear_window();
            if accepted && probed > self.matched {
                self.sent(probed, bytes);
            }
        }
        more
    }

    /// Whether the refusal of an append after `previous` belongs to an append that is still under
    /// way.
    pub(crate) fn is_news(&self, previous: Index) -> bool {
        previous > self.matched
            && match self.feed {
                Feed::Probe => previous.next() == self.next,
                Feed::Replicate => previous < self.next,
                Feed::Snapshot => false,
            }
    }

    /// How many bytes the next append may have; none if nothing may be sent now. If nothing is
    /// under way, one entry of any size may be sent.
    pub(crate) fn room(&self, config: &Config) -> Option<usize> {
        let left = config.max_inflight_bytes.saturating_sub(self.window_bytes);
        let open = self.window.len() < config.max_inflight_appends && left > 0;
        (self.window.is_empty() || open).then(|| left.min(config.max_append_bytes))
    }

    /// Whether no append is under way.
    pub(crate) fn window_is_empty(&self) -> bool {
        self.window.is_empty()
    }

    /// The leader has sent entries up to `last`, without waiting for earlier answers.
    pub(crate) fn sent(&mut self, last: Index, bytes: usize) {
        self.window.push_back((last, bytes));
        self.window_bytes += bytes;
        self.next = last.next();
    }

    fn clear_window(&mut self) {
        self.window.clear();
        self.window_bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replicating(matched: u64) -> Peer {
        let mut peer = Peer::new(NodeId(2), Index(matched + 1));
        peer.acknowledged(Index(matched), Index(1));
        assert_eq!(peer.feed, Feed::Replicate);
        peer
    }

    #[test]
    fn the_window_is_bounded_in_messages_and_bytes() {
        let mut config = Config::new(NodeId(1));
        config.max_inflight_appends = 2;
        config.max_inflight_bytes = 1_000;
        config.max_append_bytes = 600;
        let mut peer = replicating(3);
        assert_eq!(peer.room(&config), Some(600));
        peer.sent(Index(5), 600);
        assert_eq!(peer.room(&config), Some(400));
        peer.sent(Index(6), 100);
        assert_eq!(peer.room(&config), None, "two messages");
        peer.acknowledged(Index(4), Index(1));
        assert_eq!(peer.room(&config), None, "a part of the first message is not acknowledged");
        peer.acknowledged(Index(5), Index(1));
        assert_eq!(peer.room(&config), Some(600));
        peer.sent(Index(7), 5_000);
        assert_eq!(peer.room(&config), None, "bytes");
        peer.acknowledged(Index(7), Index(1));
        assert_eq!((peer.room(&config), peer.next), (Some(600), Index(8)));
    }

    #[test]
    fn late_answers_are_told_from_news() {
        let mut peer = replicating(3);
        peer.sent(Index(9), 1);
        assert!(!peer.is_news(Index(3)), "known to match");
        assert!(peer.is_news(Index(5)));
        assert!(!peer.is_news(Index(10)), "never sent");
        peer.probe_from(Index(6));
        assert!(peer.is_news(Index(5)) && !peer.is_news(Index(4)));
        peer.probe_from(Index(2));
        assert_eq!(peer.next, Index(4), "never before an entry that matches");
        peer.wait_for_snapshot();
        assert!(!peer.is_news(Index(5)));
        peer.acknowledged(Index(6), Index(8));
        assert_eq!(peer.feed, Feed::Snapshot, "the log no longer has the next entry");
        peer.acknowledged(Index(7), Index(8));
        assert_eq!((peer.feed, peer.next), (Feed::Replicate, Index(8)));
    }

    #[test]
    fn acknowledgements_from_before_a_snapshot_do_not_end_the_probe_after_it() {
        let mut peer = replicating(3);
        peer.wait_for_snapshot();
        peer.has_got_snapshot(Index(9));
        peer.acknowledged(Index(4), Index(10));
        assert_eq!((peer.feed, peer.next), (Feed::Probe, Index(10)));
        peer.acknowledged(Index(9), Index(10));
        assert_eq!((peer.feed, peer.next), (Feed::Replicate, Index(10)));
        // If the snapshot could not be installed, the next refusal shows it.
        peer.wait_for_snapshot();
        peer.has_got_snapshot(Index(20));
        assert!(peer.is_news(Index(20)));
        peer.probe_from(Index(10));
        peer.acknowledged(Index(9), Index(10));
        assert_eq!(peer.feed, Feed::Replicate);
    }
}
