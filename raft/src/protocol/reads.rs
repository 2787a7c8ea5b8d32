//! Linearizable reads using the read index protocol (dissertation section 6.4).
//!
//! A leader that has committed an entry in its own term has every entry committed in earlier terms
//! (section 8 of the paper). For each read, it records its commit index as the *read index*. The
//! read is linearizable once that index is applied, provided that the member was still the leader.
//! To confirm that, it starts a heartbeat round after the read arrives, and waits for a quorum to
//! respond in the same term. No clock is involved.
//!
//! All reads that arrive between two calls to [`Raft::take_output`] share a round. A response to
//! one round also confirms the reads of all earlier rounds, because it was sent after those reads
//! arrived.

use std::collections::VecDeque;

use crate::error::RaftError;
use crate::message::Rpc;
use crate::number::{Index, NodeId, ReadId};
use crate::output::{ReadReady, Role};
use crate::planted::planted;
use crate::raft::Raft;

/// The maximum number of read rounds in flight. Further reads wait and share the next round.
const ROUNDS_IN_FLIGHT_MAX: usize = 16;

#[derive(Clone, Debug, Default)]
#[cfg_attr(feature = "planted-bugs", derive(Hash))]
pub(crate) struct Reads {
    /// Reads at this leader that are not part of a round yet.
    waiting: Vec<PendingRead>,
    /// Rounds that no quorum has acknowledged yet.
    rounds: VecDeque<Round>,
    /// The total number of reads in `rounds`.
    in_rounds: usize,
    /// Reads that this follower has forwarded to the leader, or is about to forward.
    forwarded: VecDeque<ForwardedRead>,
    /// How many reads at the end of `forwarded` are not sent yet.
    unsent: usize,
    now: u64,
    /// Results that the driver has not taken yet.
    ready: Vec<ReadReady>,
    failed: Vec<ReadId>,
}

/// A read, and the member that will serve it.
#[derive(Clone, Copy, Debug, Hash)]
struct PendingRead {
    from: NodeId,
    id: ReadId,
    /// The tick at which the read reached the leader.
    since: u64,
}

/// A read that a follower forwards to the leader.
#[derive(Clone, Copy, Debug, Hash)]
struct ForwardedRead {
    /// The driver's id for the read.
    id: ReadId,
    /// The id that is sent to the leader.
    nonce: ReadId,
    /// The tick at which the read arrived.
    since: u64,
}

#[derive(Clone, Debug, Hash)]
struct Round {
    /// The heartbeat round number.
    round: u64,
    /// The commit index at the start of the round.
    index: Index,
    pending: Vec<PendingRead>,
}

impl Reads {
    /// The number of reads waiting for their read index.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.len() + self.in_rounds + self.forwarded.len()
    }

    /// The number of reads waiting for their read index, or for the driver to take the result.
    fn held(&self) -> usize {
        self.waiting() + self.ready.len() + self.failed.len()
    }

    /// Advances the clock by one tick, and fails forwarded reads that are older than an election
    /// timeout.
    pub(crate) fn tick(&mut self, election_ticks: u32) {
        self.now += 1;
        while let Some(&ForwardedRead { id, since, .. }) = self.forwarded.front() {
            if self.now - since <= u64::from(election_ticks) {
                break;
            }
            self.forwarded.pop_front();
            self.failed.push(id);
        }
        self.unsent = self.unsent.min(self.forwarded.len());
    }

    /// Drops the reads that reached this leader, `me`, more than an election timeout ago. They
    /// cannot be confirmed, because a quorum is unreachable or some of its members are recovering.
    /// Only the leader's own reads are reported as failed; followers time out theirs.
    pub(crate) fn expire(&mut self, me: NodeId, election_ticks: u32) {
        let begin = self.now.saturating_sub(u64::from(election_ticks));
        let rounds = self.rounds.iter_mut().map(|round| &mut round.pending);
        for pending in rounds.chain([&mut self.waiting]) {
            let old = pending.partition_point(|read| read.since < begin);
            let own = pending.drain(..old).filter(|read| read.from == me);
            self.failed.extend(own.map(|read| read.id));
            if !pending.is_empty() {
                break;
            }
        }
        self.rounds.retain(|round| !round.pending.is_empty());
        self.in_rounds = self.rounds.iter().map(|round| round.pending.len()).sum();
    }

    /// Fails the reads forwarded to the previous leader.
    pub(crate) fn lose_leader(&mut self) {
        self.failed.extend(self.forwarded.drain(..).map(|read| read.id));
        self.unsent = 0;
    }

    /// Fails this member's own reads when it steps down. Followers detect the leader change
    /// themselves.
    pub(crate) fn stop_leading(&mut self, me: NodeId) {
        let rounds = self.rounds.drain(..).flat_map(|round| round.pending);
        let own = rounds.chain(self.waiting.drain(..)).filter(|read| read.from == me);
        self.failed.extend(own.map(|read| read.id));
        self.in_rounds = 0;
    }

    /// Moves the results into the driver's lists, which must be empty.
    pub(crate) fn take(&mut self, ready: &mut Vec<ReadReady>, failed: &mut Vec<ReadId>) {
        if !self.ready.is_empty() {
            std::mem::swap(ready, &mut self.ready);
        }
        if !self.failed.is_empty() {
            std::mem::swap(failed, &mut self.failed);
        }
    }
}

impl Raft {
    /// Handles a read index request from the local driver.
    pub(crate) fn read(&mut self, id: ReadId) -> Result<(), RaftError> {
        if self.leader.is_none() {
            return Err(RaftError::NoLeader);
        }
        if self.reads.held() >= self.config.max_reads {
            return Err(RaftError::TooManyReads { waiting: self.reads.held() });
        }
        if self.role != Role::Leader {
            let nonce = self.nonces.next();
            planted!(self, RepeatReadNames => nonce = id);
            let since = self.reads.now;
            self.reads.forwarded.push_back(ForwardedRead { id, nonce, since });
            self.reads.unsent += 1;
            return Ok(());
        }
        self.enqueue_read(self.config.id, id);
        Ok(())
    }

    /// Queues reads forwarded by a follower. Reads beyond the limit are dropped, and time out at
    /// the follower.
    pub(crate) fn handle_forwarded_reads(&mut self, from: NodeId, ids: &[ReadId]) {
        let capacity = self.config.max_reads.saturating_sub(self.reads.held());
        for &id in ids.iter().take(capacity) {
            self.enqueue_read(from, id);
        }
    }

    pub(crate) fn send_read_index(
        &mut self,
        to: NodeId,
        ids: impl Iterator<Item = ReadId>,
        index: Index,
    ) {
        self.leader_state.record_awaited(to, index, index);
        let reads = ids.map(|id| ReadReady { id, index }).collect();
        self.send(to, Rpc::ReadIndexResponse { reads });
    }

    fn enqueue_read(&mut self, from: NodeId, id: ReadId) {
        self.reads.waiting.push(PendingRead { from, id, since: self.reads.now });
        planted!(self, ReadWithoutRound => { self.begin_reads(); self.complete_reads(u64::MAX) });
    }

    /// Starts a round for the waiting reads, once the leader has committed an entry in its own
    /// term. For a single voter the round completes at once.
    pub(crate) fn begin_reads(&mut self) {
        let reads = &self.reads;
        let idle = reads.waiting.is_empty() || reads.rounds.len() >= ROUNDS_IN_FLIGHT_MAX;
        let has_committed_in_term = self.commit >= self.leader_state.term_start_index;
        planted!(self, ReadBeforeOwnEntry => has_committed_in_term = true);
        if idle || self.role != Role::Leader || !has_committed_in_term {
            return;
        }
        let is_sole_voter = self.is_sole_voter();
        if !is_sole_voter {
            self.begin_round();
        }
        let pending = std::mem::take(&mut self.reads.waiting);
        self.reads.in_rounds += pending.len();
        let round = Round { round: self.leader_state.round, index: self.commit, pending };
        self.reads.rounds.push_back(round);
        if is_sole_voter {
            self.complete_reads(u64::MAX);
        }
    }

    /// On the leader, the number of its latest heartbeat round, and of the latest one that a quorum
    /// has acknowledged. No later leader was elected before that round started. The numbers restart
    /// in each term, and for a single voter the second is `u64::MAX`.
    #[must_use]
    pub fn heartbeat_rounds(&self) -> Option<(u64, u64)> {
        let confirmed = || if self.is_sole_voter() { u64::MAX } else { self.confirmed_round() };
        (self.role == Role::Leader).then(|| (self.leader_state.round, confirmed()))
    }

    fn confirmed_round(&self) -> u64 {
        let (me, leader_state) = (self.config.id, &self.leader_state);
        self.joint_config().reached(|id| match leader_state.peer(id) {
            _ if id == me => leader_state.round,
            peer => peer.map_or(0, |peer| peer.round),
        })
    }

    /// Records which rounds a quorum has acknowledged, and completes their reads.
    pub(crate) fn confirm_rounds(&mut self) {
        if self.reads.rounds.is_empty() && self.leader_state.pending_round.is_none() {
            return;
        }
        let confirmed = self.confirmed_round();
        if let Some((_, begun)) =
            self.leader_state.pending_round.take_if(|(round, _)| *round <= confirmed)
        {
            self.leader_state.confirmed_at = begun;
        }
        self.complete_reads(confirmed);
    }

    /// Completes the reads of all rounds up to `confirmed`.
    pub(crate) fn complete_reads(&mut self, confirmed: u64) {
        while self.reads.rounds.front().is_some_and(|round| round.round <= confirmed) {
            let Some(Round { index, pending, .. }) = self.reads.rounds.pop_front() else { return };
            self.reads.in_rounds -= pending.len();
            self.stats.reads += pending.len() as u64;
            for group in pending.chunk_by(|one, next| one.from == next.from) {
                let from = group[0].from;
                let ids = group.iter().map(|read| read.id);
                if from == self.config.id {
                    self.reads.ready.extend(ids.map(|id| ReadReady { id, index }));
                } else {
                    self.send_read_index(from, ids, index);
                }
            }
        }
    }

    /// Forwards the waiting reads to the leader.
    pub(crate) fn forward_reads(&mut self) {
        let (Some(leader), Role::Follower) = (self.leader, self.role) else { return };
        if self.reads.unsent > 0 {
            let sent = self.reads.forwarded.len() - self.reads.unsent;
            let ids = self.reads.forwarded.range(sent..).map(|read| read.nonce).collect();
            self.reads.unsent = 0;
            self.send(leader, Rpc::ReadIndex { ids, confirms_leader: self.requests_short_reads() });
        }
    }

    /// Handles the leader's response to forwarded reads.
    pub(crate) fn handle_read_response(&mut self, from: NodeId, results: &[ReadReady]) {
        if self.leader != Some(from) {
            self.stats.messages_ignored += 1;
            return;
        }
        for result in results {
            self.recovery_confirmed(*result);
            let forwarded = &mut self.reads.forwarded;
            let matches = |read: &ForwardedRead| read.nonce == result.id;
            let Some(at) = forwarded.iter().position(matches) else { continue };
            if at + self.reads.unsent < forwarded.len()
                && let Some(ForwardedRead { id, .. }) = forwarded.remove(at)
            {
                self.reads.ready.push(ReadReady { id, index: result.index });
            }
        }
    }
}
