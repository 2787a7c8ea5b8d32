//! The leader role: appending proposals, advancing the commit index, heartbeats and check-quorum
//! (sections 5.3, 5.4.2 and 6 of the Raft paper).

use bytes::Bytes;

use crate::entry::{Entry, EntryKind};
use crate::error::RaftError;
use crate::message::{ForwardedProposal, Rpc};
use crate::number::{Index, NodeId, Position};
use crate::output::Role;
use crate::planted::planted;
use crate::progress::Progress;
use crate::protocol::transfer::Transfer;
use crate::raft::{EMPTY_PAYLOAD, Raft, proven_commit};

/// The limit on the leader's unwritten entries, as a multiple of
/// [`Config::max_uncommitted_bytes`](crate::Config::max_uncommitted_bytes). They accumulate while
/// followers commit without the leader's disk. The default is 512 MiB, or 10 s at 50 MB/s, which
/// gives the driver time to transfer leadership.
const UNWRITTEN_LIMIT_FACTOR: usize = 8;

#[derive(Clone, Debug, Default)]
#[cfg_attr(feature = "planted-bugs", derive(Hash))]
pub(crate) struct LeaderState {
    /// The other members, in ascending order of ids.
    pub(crate) peers: Vec<Progress>,
    /// The index of the first entry in this leader's term.
    pub(crate) term_start_index: Index,
    /// Bytes of this leader's proposals that are not committed yet.
    pub(crate) uncommitted_bytes: usize,
    pub(crate) transfer: Option<Transfer>,
    /// Forwarded proposals that are held during a leadership transfer, and their total size.
    held: Vec<ForwardedProposal>,
    held_bytes: usize,
    /// The number of the latest heartbeat round.
    pub(crate) round: u64,
    /// A round that no quorum has acknowledged yet, and the tick (`now`) at which it started.
    pub(crate) pending_round: Option<(u64, u64)>,
    /// The start tick of the last `pending_round` that a quorum acknowledged.
    pub(crate) confirmed_at: u64,
    /// Ticks since this leader was elected.
    pub(crate) now: u64,
    /// The number of acknowledgements that have advanced a match index.
    acknowledgements: u64,
    /// Ticks since the last regular heartbeat.
    pub(crate) heartbeat_elapsed: u32,
    /// The commit index at the last quorum check. A follower that has not reached it is lagging.
    pub(crate) caught_up_index: Index,
}

impl LeaderState {
    pub(crate) fn peer(&self, id: NodeId) -> Option<&Progress> {
        self.peers.binary_search_by_key(&id, |peer| peer.id).ok().map(|at| &self.peers[at])
    }

    pub(crate) fn peer_mut(&mut self, id: NodeId) -> Option<&mut Progress> {
        self.peers.binary_search_by_key(&id, |peer| peer.id).ok().map(|at| &mut self.peers[at])
    }

    /// Records that a client of follower `id` is waiting until the entries from `first` to
    /// `last` are applied there.
    pub(crate) fn record_awaited(&mut self, id: NodeId, first: Index, last: Index) {
        let Some(peer) = self.peer_mut(id) else { return };
        let (from, to) = peer.awaited;
        let is_served = to <= peer.commit_sent;
        peer.awaited = if is_served { (first, last) } else { (from.min(first), to.max(last)) };
    }
}

impl Raft {
    /// Becomes leader after winning an election, and appends the no-op entry that commits the
    /// entries of earlier terms (section 5.4.2) and announces the new leader.
    pub(crate) fn become_leader(&mut self) {
        self.role = Role::Leader;
        self.leader = Some(self.config.id);
        self.stats.elections_won += 1;
        self.election_elapsed = 0;
        // A removed member may hold the seal without having been told that its removal is
        // committed.
        self.commit = proven_commit(&self.log, self.commit);
        let next = self.log.last().index.next();
        self.leader_state =
            LeaderState { term_start_index: next, caught_up_index: next, ..LeaderState::default() };
        let members = self.configuration.members();
        let others = members.into_iter().filter(|&id| id != self.config.id);
        self.leader_state.peers.extend(others.map(|id| Progress::new(id, next)));
        self.log.append(self.hard_state.term, EntryKind::Empty, EMPTY_PAYLOAD);
    }

    /// Clears the leader state. Pending reads fail, and held proposals are dropped.
    pub(crate) fn stop_leading(&mut self) {
        self.leader_state = LeaderState::default();
        self.reads.stop_leading(self.config.id);
    }

    /// Advances the leader's timers by one tick.
    pub(crate) fn tick_as_leader(&mut self) {
        self.tick_transfer();
        if !self.is_sole_voter() {
            // A single voter only waits for its own disk, so its reads never time out.
            self.reads.expire(self.config.id, self.config.election_ticks);
        }
        self.leader_state.now += 1;
        self.leader_state.heartbeat_elapsed += 1;
        self.election_elapsed += 1;
        if self.election_elapsed >= self.config.election_ticks {
            self.election_elapsed = 0;
            self.check_quorum();
        }
        let due = self.leader_state.heartbeat_elapsed >= self.config.heartbeat_ticks;
        if due && self.role == Role::Leader {
            self.leader_state.heartbeat_elapsed = 0;
            self.begin_round();
            for peer in &mut self.leader_state.peers {
                peer.stall_check_due = peer.matched == peer.matched_before;
                peer.matched_before = peer.matched;
            }
        }
    }

    /// Steps down if no quorum was heard from for an election timeout. Another leader may have been
    /// elected, and clients should look for it (dissertation section 6.2).
    fn check_quorum(&mut self) {
        self.leader_state.caught_up_index = self.commit;
        let me = self.config.id;
        let heard = |id| id == me || self.leader_state.peer(id).is_some_and(|peer| peer.active);
        let quorum = self.joint_config().is_quorum(heard);
        let silent = self.leader_state.peers.iter().filter(|peer| !peer.active);
        let silent = silent.filter(|peer| self.configuration.is_voter(peer.id));
        let successor = silent.max_by_key(|peer| peer.matched).map(|peer| peer.id);
        for peer in &mut self.leader_state.peers {
            peer.active = false;
        }
        if quorum || !self.config.check_quorum {
            return;
        }
        planted!(self, StayWithoutQuorum => return self.complete_reads(u64::MAX));
        if let Some(successor) = successor.filter(|_| self.config.resigns_without_quorum) {
            self.send(successor, Rpc::TimeoutNow);
        }
        self.become_follower(self.hard_state.term, None);
    }

    /// Makes a leader send heartbeats now, without a tick. Other members ignore the call.
    pub fn send_heartbeats(&mut self) {
        if self.role == Role::Leader {
            self.begin_round();
        }
    }

    /// Starts a heartbeat round to all other members.
    pub(crate) fn begin_round(&mut self) {
        self.leader_state.round += 1;
        self.leader_state
            .pending_round
            .get_or_insert((self.leader_state.round, self.leader_state.now));
        let (round, commit) = (self.leader_state.round, self.commit);
        for at in 0..self.leader_state.peers.len() {
            let peer = &self.leader_state.peers[at];
            // Beyond `matched`, the receiver's log may have other entries at the same indexes.
            let (to, matched) = (peer.id, peer.matched);
            planted!(self, HeartbeatCommitUncapped => matched = commit);
            let commit = commit.min(self.advertised_commit(to)).min(matched);
            self.send(to, Rpc::Heartbeat { commit, round });
        }
    }

    pub(crate) fn handle_heartbeat_response(
        &mut self,
        from: NodeId,
        round: u64,
    ) -> Result<(), RaftError> {
        let latest = self.leader_state.round;
        if round > latest {
            return Err(RaftError::Malformed { from, what: "it acknowledges an unsent heartbeat" });
        }
        planted!(self, CountEarlierRound => round = latest);
        if let Some(peer) = self.leader_state.peer_mut(from) {
            peer.round = peer.round.max(round);
        }
        self.resume_if_stalled(from);
        self.confirm_rounds();
        Ok(())
    }

    /// Whether this member is the leader and a quorum has acknowledged a heartbeat round that
    /// started at most half an election timeout ago. This detects a partition well before the
    /// leader steps down. It is always false if round trips take longer than that. Reads do not
    /// rely on it; each read is confirmed by a quorum.
    #[must_use]
    pub fn has_quorum(&self) -> bool {
        let is_recent = || {
            self.leader_state.now - self.leader_state.confirmed_at
                <= u64::from(self.config.election_ticks / 2)
        };
        self.role == Role::Leader && (is_recent() || self.is_sole_voter())
    }

    /// Handles an acknowledgement: the follower's log is durable and matches up to `matched`.
    pub(crate) fn handle_append_response(
        &mut self,
        from: NodeId,
        matched: Index,
        counts_for_quorum: bool,
    ) -> Result<(), RaftError> {
        let (last, first) = (self.log.last().index, self.log.first());
        if matched > last {
            return Err(RaftError::Malformed {
                from,
                what: "it acknowledges entries past the log's end",
            });
        }
        let sequence = self.leader_state.acknowledgements + 1;
        let Some(peer) = self.leader_state.peer_mut(from) else { return Ok(()) };
        peer.counts_for_quorum = counts_for_quorum;
        let has_advanced = peer.acknowledged(matched, first);
        if has_advanced {
            peer.acknowledgement = sequence;
            self.leader_state.acknowledgements = sequence;
        }
        if has_advanced || matched == last {
            self.advance_commit();
            self.finish_transfer();
        }
        Ok(())
    }

    /// Advances the commit index to the last entry that is durable on a quorum, if that entry is
    /// from the current term (section 5.4.2).
    pub(crate) fn advance_commit(&mut self) {
        let own = self.log.persisted();
        planted!(self, CountUnpersisted => own = self.log.last().index);
        let (me, leader_state) = (self.config.id, &self.leader_state);
        let held = |id| {
            if id == me {
                return own;
            }
            leader_state
                .peer(id)
                .filter(|peer| peer.counts_for_quorum)
                .map_or(Index(0), |peer| peer.matched)
        };
        let agreed = self.joint_config().reached(held);
        let own_term = agreed >= leader_state.term_start_index;
        planted!(self, CommitOlderTerm => own_term = true);
        if agreed > self.commit && own_term {
            self.count_committed(agreed);
            self.commit = agreed;
        }
    }

    /// Subtracts the newly committed entries up to `to` from `uncommitted_bytes`.
    fn count_committed(&mut self, to: Index) {
        // The leader's no-op entry was never counted. All later entries stay in memory until they
        // are committed.
        let from = self.commit.next().max(self.leader_state.term_start_index.next());
        let count = usize::try_from(to.next().0.saturating_sub(from.0)).unwrap_or(usize::MAX);
        if count == 0 {
            return;
        }
        let entries = self.log.in_memory(from).expect("uncommitted proposals are in memory");
        let bytes: usize = entries.take(count).map(Entry::bytes).sum();
        self.leader_state.uncommitted_bytes -= bytes;
    }

    /// Appends a normal entry to the leader's log and returns its position. The next
    /// [`RaftOutput`](crate::RaftOutput) persists and replicates it, batched with all other entries
    /// proposed since the previous output.
    ///
    /// # Errors
    /// If this member is not the leader, a leadership transfer is in progress, or too many bytes
    /// are uncommitted.
    pub fn propose(&mut self, data: Bytes) -> Result<Position, RaftError> {
        self.append(EntryKind::Normal, data)
    }

    /// Appends an entry to the leader's log.
    pub(crate) fn append(&mut self, kind: EntryKind, data: Bytes) -> Result<Position, RaftError> {
        let bytes = Entry::OVERHEAD + data.len();
        if let Err(error) = self.check_leader().and_then(|()| self.check_capacity(bytes)) {
            self.stats.proposals_refused += 1;
            return Err(error);
        }
        self.leader_state.uncommitted_bytes += bytes;
        self.stats.proposed += 1;
        Ok(self.log.append(self.hard_state.term, kind, data))
    }

    /// Checks that this member is the leader and accepts proposals.
    pub(crate) fn check_leader(&self) -> Result<(), RaftError> {
        if self.role != Role::Leader {
            return Err(RaftError::NotLeader { leader: self.leader });
        }
        if !self.configuration.is_voter(self.config.id) {
            return Err(RaftError::NotLeader { leader: None });
        }
        match self.leader_state.transfer {
            Some(transfer) => Err(RaftError::Transferring { to: transfer.to }),
            None => Ok(()),
        }
    }

    fn check_capacity(&self, bytes: usize) -> Result<(), RaftError> {
        let (uncommitted, limit) =
            (self.leader_state.uncommitted_bytes, self.config.max_uncommitted_bytes);
        if uncommitted > 0 && bytes > limit.saturating_sub(uncommitted) {
            return Err(RaftError::Full { uncommitted, bytes, limit });
        }
        // The other members can commit without this member's disk.
        let (unwritten, limit) =
            (self.log.unwritten_bytes(), limit.saturating_mul(UNWRITTEN_LIMIT_FACTOR));
        if unwritten > limit {
            return Err(RaftError::Full { uncommitted: unwritten, bytes, limit });
        }
        Ok(())
    }

    /// Appends proposals forwarded by a follower. Rejected ones are dropped silently, as the
    /// contract allows. During a leadership transfer they are held, so that a failed transfer loses
    /// nothing. If the transfer succeeds they are dropped, and the follower infers that from the
    /// new term.
    pub(crate) fn handle_forwarded_proposals(&mut self, proposals: &mut Vec<ForwardedProposal>) {
        for proposal in proposals.drain(..) {
            if self.leader_state.transfer.is_some() {
                self.hold(proposal);
                continue;
            }
            let _lost = match proposal {
                ForwardedProposal::Normal(data) => self.propose(data),
                ForwardedProposal::Configuration { change, data } => {
                    self.propose_conf_change(&change, data)
                }
            };
        }
    }

    fn hold(&mut self, proposal: ForwardedProposal) {
        let bytes = self.leader_state.held_bytes + Entry::OVERHEAD + proposal.data().len();
        if bytes <= self.config.max_uncommitted_bytes {
            self.leader_state.held_bytes = bytes;
            self.leader_state.held.push(proposal);
        } else {
            self.stats.proposals_refused += 1;
        }
    }

    /// Appends the proposals held during a leadership transfer, if this member is still the leader
    /// afterwards.
    pub(crate) fn propose_held(&mut self) {
        if self.leader_state.transfer.is_none() && !self.leader_state.held.is_empty() {
            self.leader_state.held_bytes = 0;
            let mut held = std::mem::take(&mut self.leader_state.held);
            self.handle_forwarded_proposals(&mut held);
        }
    }
}
