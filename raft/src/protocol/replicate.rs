//! The leader side of log replication: batching, pipelining, and fetching entries that are no
//! longer in memory.

use crate::config::Config;
use crate::entry::Entry;
use crate::error::RaftError;
use crate::extensions::deferral::Withheld;
use crate::input::Fetched;
use crate::log::Log;
use crate::message::{RaftMessage, Rpc};
use crate::number::{FetchNumber, Index, NodeId, Position, Term};
use crate::output::{Fetch, Role, SnapshotRequest};
use crate::pool::VecPool;
use crate::progress::Progress;
use crate::raft::Raft;
use crate::status::{ProgressState, Stats};

/// The leader's fields that replication needs, borrowed separately from the peer list.
struct Replicator<'a> {
    config: &'a Config,
    term: Term,
    log: &'a Log,
    outbox: &'a mut Vec<RaftMessage>,
    fetches: &'a mut Vec<Fetch>,
    last_fetch: &'a mut FetchNumber,
    snapshots: &'a mut Vec<SnapshotRequest>,
    snapshots_in_flight: &'a mut Vec<NodeId>,
    pool: &'a mut VecPool,
    stats: &'a mut Stats,
}

impl Raft {
    /// Sends each follower the entries that it lacks, as far as its in-flight window allows.
    pub(crate) fn broadcast_append(&mut self) {
        // A follower that receives a change must also learn that the previous one is committed. The
        // leader can advertise that only after applying it (`advertised_commit`).
        if self.role != Role::Leader || self.log.unapplied_changes().len() > 1 {
            return;
        }
        self.plan_deferral();
        let (mut replicator, peers) = self.replicator();
        for peer in peers.iter_mut().filter(|peer| peer.withheld != Withheld::Entries) {
            replicator.send_entries(peer);
        }
    }

    fn replicator(&mut self) -> (Replicator<'_>, &mut Vec<Progress>) {
        for at in 0..self.leader_state.peers.len() {
            self.leader_state.peers[at].commit =
                self.advertised_commit(self.leader_state.peers[at].id);
        }
        let replicator = Replicator {
            config: &self.config,
            term: self.hard_state.term,
            log: &self.log,
            outbox: &mut self.outbox,
            fetches: &mut self.fetches,
            last_fetch: &mut self.last_fetch,
            snapshots: &mut self.snapshots,
            snapshots_in_flight: &mut self.snapshots_in_flight,
            pool: &mut self.pool,
            stats: &mut self.stats,
        };
        (replicator, &mut self.leader_state.peers)
    }

    /// Handles a rejected append: the follower's log lacks `previous`, so the logs diverge before
    /// it. The leader backs up to its last position that may match the follower's `hint`.
    ///
    /// Every log matches at index 0. A follower rejects that index only if it has an empty
    /// configuration and cannot apply the changes in the log, so it needs a snapshot.
    pub(crate) fn handle_append_rejection(
        &mut self,
        from: NodeId,
        previous: Index,
        hint: Position,
    ) {
        if previous == Index(0) {
            let (mut replicator, peers) = self.replicator();
            let is_open =
                |peer: &&mut Progress| peer.id == from && peer.state != ProgressState::Snapshot;
            if let Some(peer) = peers.iter_mut().find(is_open) {
                replicator.request_snapshot(peer);
            }
            return;
        }
        let Some(peer) = self.leader_state.peer_mut(from) else { return };
        if !peer.is_current_rejection(previous) {
            self.stats.messages_ignored += 1;
            return;
        }
        let before = previous.previous();
        let may_match = match self.log.last_possible_match(hint) {
            Some(position) => position.index.min(before),
            // All terms that the log still knows are later than the hint's.
            None => {
                let highest = hint.index.min(self.log.last_unknown_term_index()).min(before);
                peer.step_back(highest, self.log.first())
            }
        };
        peer.become_probe(may_match.next());
    }

    /// Called on a heartbeat response, which shows that the follower is reachable. If its match
    /// index has not advanced since the previous heartbeat, the last appends may have been lost, so
    /// one more append is sent to find out.
    pub(crate) fn resume_if_stalled(&mut self, from: NodeId) {
        let (mut replicator, peers) = self.replicator();
        let Some(peer) = peers.iter_mut().find(|peer| peer.id == from) else { return };
        if !std::mem::take(&mut peer.stall_check_due) {
            return;
        }
        match peer.state {
            ProgressState::Probe => peer.paused = false,
            // A recovered member reports only once that it counts again, and that message may be
            // lost. So a member that does not count gets an append every time.
            ProgressState::Replicate if peer.window_is_empty() && peer.counts_for_quorum => {}
            ProgressState::Replicate
                if replicator.position(peer, peer.next.previous()).is_some() =>
            {
                replicator.send_commit(peer);
            }
            // The last entry that was sent has been compacted.
            ProgressState::Replicate => peer.become_probe(Index(0)),
            ProgressState::Snapshot => {}
        }
    }

    /// Handles [`RaftInput::Unreachable`](crate::RaftInput::Unreachable).
    pub(crate) fn unreachable(&mut self, id: NodeId) {
        let Some(peer) = self.leader_state.peer_mut(id) else { return };
        peer.last_heard_at = None;
        if peer.state == ProgressState::Replicate {
            peer.become_probe(Index(0));
        }
    }

    /// Handles a fetch response for a follower, if the follower still needs the entries.
    pub(crate) fn fetched_for_peer(&mut self, fetched: &Fetched) -> Result<(), RaftError> {
        let (mut replicator, peers) = self.replicator();
        let is_waiting =
            |peer: &Progress| peer.fetching.is_some_and(|fetch| fetch.number == fetched.number);
        let Some(peer) = peers.iter_mut().find(|peer| is_waiting(peer)) else { return Ok(()) };
        if let Some(fetch) = &peer.fetching {
            fetch.check(&fetched.entries, replicator.log)?;
        }
        peer.fetching = None;
        replicator.fetched(peer, &fetched.entries);
        Ok(())
    }
}

impl Replicator<'_> {
    fn send_entries(&mut self, peer: &mut Progress) {
        match peer.state {
            ProgressState::Probe if !peer.paused => self.probe(peer),
            ProgressState::Replicate => self.stream(peer),
            ProgressState::Probe | ProgressState::Snapshot => {}
        }
    }

    /// Sends one probe. It includes the next entries if they are in memory, because probes often
    /// succeed.
    fn probe(&mut self, peer: &mut Progress) {
        let Some(previous) = self.position(peer, peer.next.previous()) else {
            return self.fetch(peer);
        };
        let (entries, bytes) = self.batch(peer.next, self.config.max_append_bytes);
        peer.record_probe(entries.last().map_or(previous.index, |entry| entry.index), bytes);
        self.append(peer, previous, entries);
    }

    /// Sends as many appends as the window allows. If none carried the latest commit index, an
    /// empty append does.
    fn stream(&mut self, peer: &mut Progress) {
        while peer.next <= self.log.last().index {
            let Some(capacity) = peer.capacity(self.config) else { break };
            let previous = self.position(peer, peer.next.previous());
            let Some(previous) = previous.filter(|_| peer.next >= self.log.tail_first()) else {
                return self.fetch(peer);
            };
            let (entries, bytes) = self.batch(peer.next, capacity);
            let Some(last) = entries.last().map(|entry| entry.index) else { break };
            peer.sent(last, bytes);
            self.append(peer, previous, entries);
        }
        if peer.commit_sent < peer.commit && peer.withheld == Withheld::Nothing {
            self.send_commit(peer);
        }
    }

    /// Sends an empty append with the commit index, positioned after everything sent so far.
    fn send_commit(&mut self, peer: &mut Progress) {
        if let Some(previous) = self.position(peer, peer.next.previous()) {
            self.append(peer, previous, Vec::new());
        }
    }

    fn append(&mut self, peer: &mut Progress, previous: Position, entries: Vec<Entry>) {
        // A follower accepts the commit index only up to the end of the append, so it must get the
        // index again with the entries that are withheld.
        let end = Index(previous.index.0 + entries.len() as u64);
        let is_partial = peer.withheld == Withheld::Entries;
        peer.commit_sent = if is_partial { peer.commit.min(end) } else { peer.commit };
        self.outbox.push(RaftMessage {
            from: self.config.id,
            to: peer.id,
            term: self.term,
            body: Rpc::Append { previous, entries, commit: peer.commit },
        });
    }

    /// Returns the in-memory entries from `first` on and their total size: within `limit`, but at
    /// least one entry.
    fn batch(&mut self, first: Index, limit: usize) -> (Vec<Entry>, usize) {
        let log = self.log;
        let Some(ahead) = log.in_memory(first) else { return (Vec::new(), 0) };
        let (mut count, mut bytes) = (0, 0);
        for entry in ahead {
            if count > 0 && entry.bytes() > limit - bytes {
                break;
            }
            count += 1;
            bytes += entry.bytes();
            if bytes >= limit {
                break;
            }
        }
        if count == 0 {
            return (Vec::new(), 0);
        }
        let mut entries = self.pool.get(count);
        entries.extend(log.in_memory(first).into_iter().flatten().take(count).cloned());
        (entries, bytes)
    }

    fn position(&self, peer: &Progress, index: Index) -> Option<Position> {
        self.log.position(index).or(peer.fetched_position.filter(|known| known.index == index))
    }

    /// Requests a follower's next entries from the driver, or a snapshot if they have been
    /// compacted. If the term of the preceding entry is unknown, the fetch starts with that entry.
    fn fetch(&mut self, peer: &mut Progress) {
        if peer.fetching.is_some() {
            return;
        }
        let before = peer.next.previous();
        let known = self.position(peer, before).is_some();
        let first = if known { peer.next } else { before };
        if first < self.log.first() {
            return self.request_snapshot(peer);
        }
        self.last_fetch.0 += 1;
        self.stats.fetches += 1;
        let fetch = Fetch {
            number: *self.last_fetch,
            first,
            last: self.log.tail_first().previous().max(first),
            max_bytes: self.config.max_append_bytes,
        };
        peer.fetching = Some(fetch);
        self.fetches.push(fetch);
    }

    fn fetched(&mut self, peer: &mut Progress, entries: &[Entry]) {
        let Some(first) = entries.first() else {
            // The entry was compacted after the fetch was issued.
            if peer.state != ProgressState::Snapshot {
                self.request_snapshot(peer);
            }
            return;
        };
        let mut entries = entries;
        if first.index.next() == peer.next {
            peer.fetched_position = Some(first.position());
            entries = &entries[1..];
        }
        let sendable = peer.state == ProgressState::Replicate
            && entries.first().is_some_and(|entry| entry.index == peer.next);
        let previous = self.position(peer, peer.next.previous());
        if let (true, Some(previous), Some(last)) = (sendable, previous, entries.last()) {
            let mut list = self.pool.get(entries.len());
            list.extend(entries.iter().cloned());
            let bytes = list.iter().map(Entry::bytes).sum();
            peer.fetched_position = Some(last.position());
            peer.sent(last.index, bytes);
            self.append(peer, previous, list);
        }
    }

    /// Requests that the driver send a snapshot. Postponed until the follower is active and any
    /// earlier snapshot to it has finished.
    fn request_snapshot(&mut self, peer: &mut Progress) {
        if !peer.active || peer.removed || self.snapshots_in_flight.contains(&peer.id) {
            peer.become_probe(peer.next);
            peer.paused = true;
            return;
        }
        peer.become_snapshot();
        self.snapshots_in_flight.push(peer.id);
        self.snapshots.push(SnapshotRequest {
            to: peer.id,
            term: self.term,
            after: self.log.first().previous(),
        });
    }
}
