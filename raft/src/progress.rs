//! The leader's replication progress and flow control for one follower (section 5.3 of the paper,
//! dissertation section 10.2.1). The three states are those of etcd's `tracker.Progress`.
//!
//! ```text
//!                 rejected, unreachable
//!        ┌────────────────────────────────────┐
//!        ▼              accepted              │
//!   ┌─ Probe ───────────────────────────▶ Replicate
//!   │    ▲  one append per heartbeat          │  pipelined appends,
//!   │    │                                    │  bounded in messages and bytes
//!   │    │ delivered, failed                  │
//!   └▶ Snapshot ◀─────────────────────────────┘
//!        the next entries were compacted
//! ```

use std::collections::VecDeque;

use crate::config::Config;
use crate::extensions::deferral::Withheld;
use crate::number::{Index, NodeId, Position};
use crate::output::Fetch;
use crate::status::{PeerStatus, ProgressState};

/// Invariants: `matched` never decreases, and is below `next` unless a snapshot is being sent.
/// Each change of `state` empties the window.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "planted-bugs", derive(Hash))]
pub(crate) struct Progress {
    pub(crate) id: NodeId,
    /// The follower's log is durable and matches the leader's up to this index.
    pub(crate) matched: Index,
    /// The next entry to send.
    pub(crate) next: Index,
    pub(crate) state: ProgressState,
    /// A probe is in flight. Nothing is sent until the follower responds to it or to the next
    /// heartbeat.
    pub(crate) paused: bool,
    /// The leader has heard from the follower since the last quorum check.
    pub(crate) active: bool,
    /// When the leader last heard from the follower, in ticks of
    /// [`LeaderState::now`](crate::protocol::leader::LeaderState::now). `None` if it never has, or
    /// not since the follower was reported unreachable.
    pub(crate) last_heard_at: Option<u64>,
    /// Whether the follower's acknowledgements count towards a quorum. False while it is
    /// recovering.
    pub(crate) counts_for_quorum: bool,
    /// The latest heartbeat round that the follower has acknowledged.
    pub(crate) round: u64,
    /// The member was removed. It receives entries until the removal is sealed.
    pub(crate) removed: bool,
    /// The highest commit index that may be sent to the follower.
    pub(crate) commit: Index,
    /// The commit index last sent to the follower.
    pub(crate) commit_sent: Index,
    /// The lowest and highest index that the follower's forwarded proposals and reads wait for.
    pub(crate) awaited: (Index, Index),
    /// The sequence number, among all followers, of the acknowledgement that set `matched`.
    pub(crate) acknowledgement: u64,
    /// What the leader defers sending to this follower; see the module `deferral`.
    pub(crate) withheld: Withheld,
    /// `matched` did not advance between the last two heartbeats, so the next heartbeat response
    /// may trigger one append.
    pub(crate) stall_check_due: bool,
    /// The value of `matched` at the previous heartbeat.
    pub(crate) matched_before: Index,
    /// A position learned from a fetch, for an index whose term the leader's log no longer knows.
    pub(crate) fetched_position: Option<Position>,
    /// The outstanding fetch of old entries for this follower.
    pub(crate) fetching: Option<Fetch>,
    probe: Probe,
    window: Window,
}

/// The search for the last matching entry.
#[derive(Clone, Debug, Default, Hash)]
struct Probe {
    /// The follower is installing a snapshot up to this index. Lower acknowledgements still refer
    /// to its old log.
    installing: Index,
    /// How many entries the next [`Progress::step_back`] skips.
    stride: u64,
    /// The last entry of the current probe, and the bytes of its entries.
    sent: (Index, usize),
}

/// The pipelined appends that are in flight.
#[derive(Clone, Debug, Default, Hash)]
struct Window {
    /// The last index and size of each, oldest first.
    appends: VecDeque<(Index, usize)>,
    /// The sum of their sizes.
    bytes: usize,
}

impl Window {
    fn push(&mut self, last: Index, bytes: usize) {
        self.appends.push_back((last, bytes));
        self.bytes += bytes;
    }

    /// Removes the appends that end at or before `matched`.
    fn acknowledge(&mut self, matched: Index) {
        while let Some(&(last, bytes)) = self.appends.front()
            && last <= matched
        {
            self.bytes -= bytes;
            self.appends.pop_front();
        }
    }

    fn clear(&mut self) {
        self.appends.clear();
        self.bytes = 0;
    }
}

impl Progress {
    /// Creates the progress of an unknown follower. The first probe checks the entry before `next`.
    pub(crate) fn new(id: NodeId, next: Index) -> Progress {
        Progress {
            id,
            matched: Index(0),
            next,
            state: ProgressState::Probe,
            paused: false,
            active: false,
            last_heard_at: None,
            counts_for_quorum: true,
            round: 0,
            removed: false,
            commit: Index(0),
            commit_sent: Index(0),
            awaited: (Index(0), Index(0)),
            acknowledgement: 0,
            withheld: Withheld::Nothing,
            stall_check_due: false,
            matched_before: Index(0),
            fetched_position: None,
            fetching: None,
            probe: Probe::default(),
            window: Window::default(),
        }
    }

    /// Whether the leader has heard from the member within the last `ticks` before `now`.
    pub(crate) fn was_heard(&self, now: u64, ticks: u32) -> bool {
        self.last_heard_at.is_some_and(|at| now - at < u64::from(ticks))
    }

    pub(crate) fn status(&self, now: u64, election_ticks: u32) -> PeerStatus {
        PeerStatus {
            id: self.id,
            matched: self.matched,
            next: self.next,
            state: self.state,
            // Each quorum check clears `active` until the follower's next response.
            active: self.active || self.was_heard(now, election_ticks),
        }
    }

    /// Enters the probe state, to search for the last matching entry starting just before `next`.
    pub(crate) fn become_probe(&mut self, next: Index) {
        self.state = ProgressState::Probe;
        self.paused = false;
        self.next = next.max(self.matched.next());
        self.probe = Probe { stride: self.probe.stride, ..Probe::default() };
        self.window.clear();
    }

    /// Returns the next index to probe when the leader no longer knows its terms, and so cannot
    /// compute where the logs may match: `highest`, minus a stride that doubles with each
    /// consecutive rejection. A long conflict thus takes few probes, and the overshoot is at most
    /// the length of the conflict. The search stops at `first`, because earlier entries need a
    /// snapshot.
    pub(crate) fn step_back(&mut self, highest: Index, first: Index) -> Index {
        let index = Index(highest.0.saturating_sub(self.probe.stride)).max(first).min(highest);
        // 0, 1, 3, 7 and so on; saturates at `u64::MAX`.
        self.probe.stride = (self.probe.stride << 1) | 1;
        index
    }

    /// Records that the follower has received a snapshot up to `index`. The first probe after the
    /// next heartbeat shows whether it was installed.
    pub(crate) fn snapshot_delivered(&mut self, index: Index) {
        self.become_probe(index.next());
        self.probe.installing = index;
    }

    /// Records a probe with entries up to `last`.
    pub(crate) fn record_probe(&mut self, last: Index, bytes: usize) {
        self.paused = true;
        self.probe.sent = (last, bytes);
    }

    /// Enters the snapshot state, in which the follower is sent no appends.
    pub(crate) fn become_snapshot(&mut self) {
        self.state = ProgressState::Snapshot;
        self.fetching = None;
        self.window.clear();
    }

    /// Records an acknowledgement up to `matched`. Returns whether the match index advanced.
    pub(crate) fn acknowledged(&mut self, matched: Index, log_first: Index) -> bool {
        let more = matched > self.matched;
        self.matched = self.matched.max(matched);
        self.window.acknowledge(self.matched);
        let can_replicate = match self.state {
            ProgressState::Probe => self.matched >= self.probe.installing,
            // The follower has obtained the missing entries some other way.
            ProgressState::Snapshot => self.matched.next() >= log_first,
            ProgressState::Replicate => {
                self.next = self.next.max(self.matched.next());
                false
            }
        };
        if can_replicate {
            // The follower has also accepted the probe's entries, whether or not they are durable.
            let (probed, bytes) = self.probe.sent;
            let accepted = self.state == ProgressState::Probe && self.matched.next() >= self.next;
            self.state = ProgressState::Replicate;
            self.probe.stride = 0;
            self.paused = false;
            self.next = self.matched.next();
            self.window.clear();
            if accepted && probed > self.matched {
                self.sent(probed, bytes);
            }
        }
        more
    }

    /// Whether a rejection of the append after `previous` refers to an append that is still in
    /// flight, rather than a stale one.
    pub(crate) fn is_current_rejection(&self, previous: Index) -> bool {
        previous > self.matched
            && match self.state {
                ProgressState::Probe => previous.next() == self.next,
                ProgressState::Replicate => previous < self.next,
                ProgressState::Snapshot => false,
            }
    }

    /// The maximum size of the next append, or `None` if the in-flight window is full. If nothing
    /// is in flight, one entry of any size may be sent.
    pub(crate) fn capacity(&self, config: &Config) -> Option<usize> {
        let left = config.max_inflight_bytes.saturating_sub(self.window.bytes);
        let open = self.window.appends.len() < config.max_inflight_appends && left > 0;
        (self.window.appends.is_empty() || open).then(|| left.min(config.max_append_bytes))
    }

    /// Whether no append is in flight.
    pub(crate) fn window_is_empty(&self) -> bool {
        self.window.appends.is_empty()
    }

    /// Records a pipelined append with entries up to `last`.
    pub(crate) fn sent(&mut self, last: Index, bytes: usize) {
        self.window.push(last, bytes);
        self.next = last.next();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replicating(matched: u64) -> Progress {
        let mut peer = Progress::new(NodeId(2), Index(matched + 1));
        peer.acknowledged(Index(matched), Index(1));
        assert_eq!(peer.state, ProgressState::Replicate);
        peer
    }

    #[test]
    fn the_window_is_bounded_in_messages_and_bytes() {
        let mut config = Config::new(NodeId(1));
        config.max_inflight_appends = 2;
        config.max_inflight_bytes = 1_000;
        config.max_append_bytes = 600;
        let mut peer = replicating(3);
        assert_eq!(peer.capacity(&config), Some(600));
        peer.sent(Index(5), 600);
        assert_eq!(peer.capacity(&config), Some(400));
        peer.sent(Index(6), 100);
        assert_eq!(peer.capacity(&config), None, "two messages");
        peer.acknowledged(Index(4), Index(1));
        assert_eq!(peer.capacity(&config), None, "a part of the first message is not acknowledged");
        peer.acknowledged(Index(5), Index(1));
        assert_eq!(peer.capacity(&config), Some(600));
        peer.sent(Index(7), 5_000);
        assert_eq!(peer.capacity(&config), None, "bytes");
        peer.acknowledged(Index(7), Index(1));
        assert_eq!((peer.capacity(&config), peer.next), (Some(600), Index(8)));
    }

    #[test]
    fn stale_rejections_are_recognized() {
        let mut peer = replicating(3);
        peer.sent(Index(9), 1);
        assert!(!peer.is_current_rejection(Index(3)), "known to match");
        assert!(peer.is_current_rejection(Index(5)));
        assert!(!peer.is_current_rejection(Index(10)), "never sent");
        peer.become_probe(Index(6));
        assert!(peer.is_current_rejection(Index(5)) && !peer.is_current_rejection(Index(4)));
        peer.become_probe(Index(2));
        assert_eq!(peer.next, Index(4), "never before an entry that matches");
        peer.become_snapshot();
        assert!(!peer.is_current_rejection(Index(5)));
        peer.acknowledged(Index(6), Index(8));
        assert_eq!(peer.state, ProgressState::Snapshot, "the log no longer has the next entry");
        peer.acknowledged(Index(7), Index(8));
        assert_eq!((peer.state, peer.next), (ProgressState::Replicate, Index(8)));
    }

    #[test]
    fn acknowledgements_from_before_a_snapshot_do_not_end_the_probe_after_it() {
        let mut peer = replicating(3);
        peer.become_snapshot();
        peer.snapshot_delivered(Index(9));
        peer.acknowledged(Index(4), Index(10));
        assert_eq!((peer.state, peer.next), (ProgressState::Probe, Index(10)));
        peer.acknowledged(Index(9), Index(10));
        assert_eq!((peer.state, peer.next), (ProgressState::Replicate, Index(10)));
        // If the snapshot could not be installed, the next rejection shows it.
        peer.become_snapshot();
        peer.snapshot_delivered(Index(20));
        assert!(peer.is_current_rejection(Index(20)));
        peer.become_probe(Index(10));
        peer.acknowledged(Index(9), Index(10));
        assert_eq!(peer.state, ProgressState::Replicate);
    }
}
