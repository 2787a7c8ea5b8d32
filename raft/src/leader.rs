//! The rules of a leader: what it appends, when an entry is committed, and when the leader steps
//! down (sections 5.3, 5.4.2 and 6).

use bytes::Bytes;

use crate::entry::{Entry, EntryKind};
use crate::error::Refused;
use crate::message::{Body, Proposal};
use crate::number::{Index, NodeId, Position};
use crate::output::Role;
use crate::planted::Bug;
use crate::progress::Peer;
use crate::raft::{NOTHING, Raft, committed_for_certain};
use crate::transfer::Transfer;

/// How many times [`Config::max_uncommitted_bytes`](crate::Config::max_uncommitted_bytes) may wait
/// for a leader's own disk while the others commit without it. With the default settings this is
/// 512 MiB: ten seconds at 50 MB/s, in which a driver can hand leadership over.
const UNWRITTEN: usize = 8;

#[derive(Clone, Debug, Default)]
pub(crate) struct Lead {
    /// The other members, in ascending order of ids.
    pub(crate) peers: Vec<Peer>,
    /// The index of the first entry in this leader's term.
    pub(crate) term_begins: Index,
    /// Bytes of this leader's proposals that are not committed yet.
    pub(crate) uncommitted_bytes: usize,
    pub(crate) transfer: Option<Transfer>,
    /// Proposals of followers that wait for the end of the transfer, and the bytes that they count
    /// for.
    held: Vec<Proposal>,
    held_bytes: usize,
    /// The number of the latest round of heartbeats.
    pub(crate) round: u64,
    /// A round that a quorum has not answered yet, and when it began, in ticks of `now`.
    pub(crate) asked: Option<(u64, u64)>,
    /// When the last such round began that a quorum has answered.
    pub(crate) confirmed: u64,
    /// Ticks since this leader was elected.
    pub(crate) now: u64,
    /// Ticks since the last regular heartbeat.
    heartbeat_elapsed: u32,
    /// The commit index at the last check of the quorum. A member without these entries lags.
    pub(crate) settled: Index,
}

impl Lead {
    pub(crate) fn peer(&self, id: NodeId) -> Option<&Peer> {
        self.peers.binary_search_by_key(&id, |peer| peer.id).ok().map(|at| &self.peers[at])
    }

    pub(crate) fn peer_mut(&mut self, id: NodeId) -> Option<&mut Peer> {
        self.peers.binary_search_by_key(&id, |peer| peer.id).ok().map(|at| &mut self.peers[at])
    }
}

impl Raft {
    /// A quorum has voted for this candidate. The first entry of the new leader commits the entries
    /// of earlier leaders (section 5.4.2), and tells the other members who leads.
    pub(crate) fn become_leader(&mut self) {
        self.role = Role::Leader;
        self.leader = Some(self.config.id);
        self.stats.elections_won += 1;
        self.elapsed = 0;
        // A removed member is not told that its removal is committed, even if it has the seal.
        self.commit = committed_for_certain(&self.log, self.commit);
        let next = self.log.last().index.next();
        self.lead = Lead { term_begins: next, settled: next, ..Lead::default() };
        let members = self.configuration.members();
        let others = members.into_iter().filter(|&id| id != self.config.id);
        self.lead.peers.extend(others.map(|id| Peer::new(id, next)));
        self.log.append(self.hard_state.term, EntryKind::Empty, NOTHING);
    }

    /// This member no longer leads. Reads and proposals that wait for it fail.
    pub(crate) fn stop_leading(&mut self) {
        self.lead = Lead::default();
        self.reads.stop_leading(self.config.id);
    }

    /// One tick of a leader's clocks.
    pub(crate) fn tick_as_leader(&mut self) {
        self.tick_transfer();
        if !self.is_quorum_alone() {
            // A single voter waits only for its own disk, and nobody else could answer.
            self.reads.give_up(self.config.id, self.config.election_ticks);
        }
        self.lead.now += 1;
        self.lead.heartbeat_elapsed += 1;
        self.elapsed += 1;
        if self.elapsed >= self.config.election_ticks {
            self.elapsed = 0;
            self.check_quorum();
        }
        let due = self.lead.heartbeat_elapsed >= self.config.heartbeat_ticks;
        if due && self.role == Role::Leader {
            self.lead.heartbeat_elapsed = 0;
            self.begin_round();
            for peer in &mut self.lead.peers {
                peer.nudge_due = peer.matched == peer.matched_before;
                peer.matched_before = peer.matched;
            }
        }
    }

    /// A leader steps down when it has not heard from a quorum for an election timeout. Another
    /// leader may have been elected, and clients should look for it (section 6.2 of the
    /// dissertation).
    fn check_quorum(&mut self) {
        self.lead.settled = self.commit;
        let me = self.config.id;
        let heard = |id| id == me || self.lead.peer(id).is_some_and(|peer| peer.active);
        let quorum = self.electorate().is_quorum(heard);
        for peer in &mut self.lead.peers {
            peer.active = false;
        }
        if quorum || !self.config.check_quorum {
            return;
        }
        if self.planted(Bug::StayWithoutQuorum) {
            self.answer_reads(u64::MAX);
            return;
        }
        self.follow(self.hard_state.term, None);
    }

    /// Starts a round of heartbeats to all other members.
    pub(crate) fn begin_round(&mut self) {
        self.lead.round += 1;
        self.lead.asked.get_or_insert((self.lead.round, self.lead.now));
        let (round, commit) = (self.lead.round, self.commit);
        for at in 0..self.lead.peers.len() {
            let peer = &self.lead.peers[at];
            // Beyond `matched`, the receiver's log may have other entries at the same indexes.
            let capped =
                if self.planted(Bug::HeartbeatCommitUncapped) { commit } else { peer.matched };
            let to = peer.id;
            let commit = commit.min(self.told_commit(to)).min(capped);
            self.send(to, Body::Heartbeat { commit, round });
        }
    }

    pub(crate) fn heartbeat_answered(&mut self, from: NodeId, round: u64) -> Result<(), Refused> {
        let latest = self.lead.round;
        if round > latest {
            return Err(Refused::Malformed { from, what: "the heartbeat was never sent" });
        }
        let counted = if self.planted(Bug::CountEarlierRound) { latest } else { round };
        if let Some(peer) = self.lead.peer_mut(from) {
            peer.round = peer.round.max(counted);
        }
        self.nudge(from);
        self.confirm_rounds();
        Ok(())
    }

    /// Whether this member leads and a quorum has said so lately: it has answered heartbeats that
    /// began at most half an election timeout ago. A leader that is cut off notices it by this long
    /// before it steps down. Where each answer takes longer, this is never so. Reads do not need
    /// this; they ask the quorum each time.
    #[must_use]
    pub fn has_quorum(&self) -> bool {
        let is_recent =
            || self.lead.now - self.lead.confirmed <= u64::from(self.config.election_ticks / 2);
        self.role == Role::Leader && (is_recent() || self.is_quorum_alone())
    }

    /// A follower's log is durable and equal to this leader's up to `matched`.
    pub(crate) fn appended(
        &mut self,
        from: NodeId,
        matched: Index,
        counts: bool,
    ) -> Result<(), Refused> {
        let (last, first) = (self.log.last().index, self.log.first());
        if matched > last {
            return Err(Refused::Malformed { from, what: "it acknowledges more than the log has" });
        }
        let Some(peer) = self.lead.peer_mut(from) else { return Ok(()) };
        peer.counts = counts;
        if peer.acknowledged(matched, first) || matched == last {
            self.advance_commit();
            self.finish_transfer();
        }
        Ok(())
    }

    /// Commits all entries up to the last one that is durable on a quorum, if that is of this
    /// leader's term (section 5.4.2).
    pub(crate) fn advance_commit(&mut self) {
        let own = if self.planted(Bug::CountUnpersisted) {
            self.log.last().index
        } else {
            self.log.persisted()
        };
        let (me, lead) = (self.config.id, &self.lead);
        let held = |id| {
            if id == me {
                return own;
            }
            lead.peer(id).filter(|peer| peer.counts).map_or(Index(0), |peer| peer.matched)
        };
        let agreed = self.electorate().reached(held);
        let own_term = agreed >= lead.term_begins || self.planted(Bug::CommitOlderTerm);
        if agreed > self.commit && own_term {
            self.count_committed(agreed);
            self.commit = agreed;
        }
    }

    /// Subtracts the entries up to `to`, which are committed now, from the waiting bytes.
    fn count_committed(&mut self, to: Index) {
        // The leader's first entry does not count. All later entries are in memory until they are
        // committed.
        let from = self.commit.next().max(self.lead.term_begins.next());
        let count = usize::try_from(to.next().0.saturating_sub(from.0)).unwrap_or(usize::MAX);
        if count == 0 {
            return;
        }
        let entries = self.log.in_memory(from).expect("uncommitted proposals are in memory");
        let bytes: usize = entries.take(count).map(Entry::bytes).sum();
        self.lead.uncommitted_bytes -= bytes;
    }

    /// Appends a normal entry to the leader's log and returns its position. The next
    /// [`Output`](crate::Output) persists the entry and sends it to the other members, together
    /// with all entries that were proposed meanwhile.
    ///
    /// # Errors
    /// When this member is not the leader, when it is handing leadership over, or when too many
    /// bytes wait to be committed.
    pub fn propose(&mut self, data: Bytes) -> Result<Position, Refused> {
        self.append(EntryKind::Normal, data)
    }

    /// Appends an entry to the leader's log.
    pub(crate) fn append(&mut self, kind: EntryKind, data: Bytes) -> Result<Position, Refused> {
        let bytes = Entry::OVERHEAD + data.len();
        if let Err(refused) = self.check_leader().and_then(|()| self.check_room(bytes)) {
            self.stats.proposals_refused += 1;
            return Err(refused);
        }
        self.lead.uncommitted_bytes += bytes;
        self.stats.proposed += 1;
        Ok(self.log.append(self.hard_state.term, kind, data))
    }

    /// Checks that this member leads and accepts proposals.
    pub(crate) fn check_leader(&self) -> Result<(), Refused> {
        if self.role != Role::Leader {
            return Err(Refused::NotLeader { leader: self.leader });
        }
        if !self.configuration.is_voter(self.config.id) {
            return Err(Refused::NotLeader { leader: None });
        }
        match self.lead.transfer {
            Some(transfer) => Err(Refused::Transferring { to: transfer.to }),
            None => Ok(()),
        }
    }

    fn check_room(&self, bytes: usize) -> Result<(), Refused> {
        let (uncommitted, limit) = (self.lead.uncommitted_bytes, self.config.max_uncommitted_bytes);
        if uncommitted > 0 && bytes > limit.saturating_sub(uncommitted) {
            return Err(Refused::Full { uncommitted, bytes, limit });
        }
        // The other members can commit without this member's disk.
        let (unwritten, limit) = (self.log.unwritten_bytes(), limit.saturating_mul(UNWRITTEN));
        if unwritten > limit {
            return Err(Refused::Full { uncommitted: unwritten, bytes, limit });
        }
        Ok(())
    }

    /// Takes proposals that a follower has forwarded. Refused ones are lost, as the contract
    /// allows. A transfer that fails should lose nothing, so they wait for its end. If it succeeds,
    /// they are lost, but then the new term tells the follower so.
    pub(crate) fn propose_for(&mut self, proposals: &mut Vec<Proposal>) {
        for proposal in proposals.drain(..) {
            if self.lead.transfer.is_some() {
                self.hold(proposal);
                continue;
            }
            let _lost = match proposal {
                Proposal::Normal(data) => self.propose(data),
                Proposal::Configuration { change, data } => {
                    self.propose_configuration(&change, data)
                }
            };
        }
    }

    fn hold(&mut self, proposal: Proposal) {
        let (Proposal::Normal(data) | Proposal::Configuration { data, .. }) = &proposal;
        let bytes = self.lead.held_bytes + Entry::OVERHEAD + data.len();
        if bytes <= self.config.max_uncommitted_bytes {
            self.lead.held_bytes = bytes;
            self.lead.held.push(proposal);
        } else {
            self.stats.proposals_refused += 1;
        }
    }

    /// Takes the proposals that have waited for a transfer, if this member still leads after it.
    pub(crate) fn propose_held(&mut self) {
        if self.lead.transfer.is_none() && !self.lead.held.is_empty() {
            self.lead.held_bytes = 0;
            let mut held = std::mem::take(&mut self.lead.held);
            self.propose_for(&mut held);
        }
    }
}
