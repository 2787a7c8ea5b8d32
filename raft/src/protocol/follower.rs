//! The follower side of log replication (section 5.3 of the Raft paper): handling appends and
//! heartbeats, acknowledging entries, and forwarding proposals to the leader.

use bytes::Bytes;

use crate::configuration::ConfChange;
use crate::entry::{Entry, EntryKind};
use crate::error::{COMMITTED_CONFLICT, RaftError, UNCOMMITTED_CONFLICT};
use crate::message::{ForwardedProposal, Rpc};
use crate::number::{Index, NodeId, Position};
use crate::output::Role;
use crate::planted::planted;
use crate::raft::Raft;

#[derive(Clone, Debug, Default)]
#[cfg_attr(feature = "planted-bugs", derive(Hash))]
pub(crate) struct FollowerState {
    /// The log is known to match the leader's up to this index, durable or not.
    pub(crate) accepted: Index,
    /// The last index that this member has acknowledged to the current leader.
    acknowledged: Index,
    /// The leader expects a response, even if nothing has changed.
    response_due: bool,
    /// The member has granted its vote, but has not sent the response yet.
    pub(crate) vote_response_due: bool,
    /// Proposals to forward to the leader, and their total size.
    proposals: Vec<ForwardedProposal>,
    proposals_bytes: usize,
}

impl FollowerState {
    /// Resets the state for a new leader, whose log is still unknown.
    pub(crate) fn begin(&mut self) {
        self.accepted = Index(0);
        self.acknowledged = Index(0);
        self.response_due = false;
    }

    /// Drops the proposals that were meant for an earlier leader. Returns how many there were.
    pub(crate) fn drop_proposals(&mut self) -> u64 {
        self.proposals_bytes = 0;
        self.proposals.drain(..).len() as u64
    }

    /// Acknowledges everything again, because the earlier acknowledgements did not count towards a
    /// quorum.
    pub(crate) fn acknowledge_again(&mut self) {
        self.acknowledged = Index(0);
        self.response_due = true;
    }

    /// Ensures that the leader gets a response, even if nothing has changed.
    pub(crate) fn schedule_response(&mut self) {
        self.response_due = true;
    }
}

impl Raft {
    /// Records a message that only the current term's leader can send: resets the election timer,
    /// and turns a candidate into a follower.
    pub(crate) fn record_leader_contact(&mut self, from: NodeId) {
        if self.role == Role::Follower && self.leader == Some(from) {
            self.election_elapsed = 0;
        } else {
            self.become_follower(self.hard_state.term, Some(from));
        }
    }

    /// Handles AppendEntries. `previous` is the position that precedes `entries`.
    pub(crate) fn handle_append(
        &mut self,
        from: NodeId,
        previous: Position,
        entries: &mut Vec<Entry>,
        commit: Index,
    ) -> Result<(), RaftError> {
        let applicable = self.applicable(entries);
        let lacks_initial_config = applicable == 0 && !entries.is_empty();
        entries.truncate(applicable);
        let last = Index(previous.index.0 + entries.len() as u64);
        // The log of every later leader contains all committed entries (section 5.4.3).
        let is_committed = previous.index <= self.commit;
        let term = self.log.term(previous.index);
        let contradicts = is_committed && self.has_other_term(previous);
        let agrees = is_committed || term == Some(previous.term);
        planted!(self, AcceptWithoutPrevious => agrees = previous.index <= self.log.last().index);
        let offset = match agrees {
            _ if contradicts => Err(previous.index),
            true => self.first_new(entries),
            false => Ok(0),
        };
        let offset = offset.map_err(|index| self.conflict_error(from, index, commit))?;
        self.record_leader_contact(from);
        if self.install.is_some() {
            // The pending snapshot will replace the log, including anything appended now.
            return Ok(());
        }
        if !agrees {
            self.reject_append(from, previous);
            return Ok(());
        }
        if lacks_initial_config {
            let nothing = Position::default();
            self.send(from, Rpc::AppendRejected { previous: nothing.index, hint: nothing });
            return Ok(());
        }
        let empty = entries.is_empty();
        if offset < entries.len() {
            let first = entries[offset].index;
            if first <= self.log.last().index {
                self.truncate_log(first);
            }
            entries.drain(..offset);
            for entry in entries.drain(..) {
                self.log.push(entry);
            }
        }
        self.follower_state.accepted = self.follower_state.accepted.max(last).max(self.commit);
        let advanced = self.commit_to(commit.min(last));
        // An append that only advances the commit index needs no response.
        let quiet = empty && advanced && last <= self.follower_state.acknowledged;
        self.follower_state.response_due |= !quiet;
        self.recover_if_complete();
        Ok(())
    }

    /// The error for an append that contradicts the committed entry at `index`.
    ///
    /// That alone does not prove that the cluster has lost entries. A crash may have lost the term
    /// in which this member learned of the commit, while a checkpoint kept the entry, and the
    /// sender may be a deposed leader. It is proof if the sender has committed its own entry at
    /// `index`, as a leader with a quorum soon does, or has created this member's.
    fn conflict_error(&self, from: NodeId, index: Index, sender_commit: Index) -> RaftError {
        let is_proven =
            index <= sender_commit || self.log.term(self.commit) == Some(self.hard_state.term);
        let what = if is_proven { COMMITTED_CONFLICT } else { UNCOMMITTED_CONFLICT };
        RaftError::Malformed { from, what }
    }

    /// Removes the entries from `first` on, which conflict with the leader's.
    fn truncate_log(&mut self, first: Index) {
        self.log.truncate(first);
        planted!(self, CountTruncatedPersist => return);
        self.persistence.truncated(first);
    }

    /// Returns how many of `entries` this member can safely accept.
    ///
    /// A member with an empty configuration must not apply a change that adds one voter, because
    /// that voter would form a majority by itself. The exception is the change that bootstraps the
    /// cluster. That can only be the first log entry, since every later entry needs a leader.
    fn applicable(&self, entries: &[Entry]) -> usize {
        let is_change = |entry: &Entry| entry.kind == EntryKind::Configuration;
        let is_bootstrap = |entry: &Entry| is_change(entry) && entry.index == Index(1);
        let has_config = !self.configuration.voters().is_empty()
            || self.log.unapplied_changes().front() == Some(&Index(1))
            || entries.first().is_some_and(is_bootstrap);
        let first = if has_config { None } else { entries.iter().position(is_change) };
        first.unwrap_or(entries.len())
    }

    /// Returns the offset in `entries` of the first entry that this log lacks or has with a
    /// different term. Fails with that entry's index if it conflicts with a committed one.
    fn first_new(&self, entries: &[Entry]) -> Result<usize, Index> {
        let last = self.log.last().index;
        let Some(first) = entries.first().map(|entry| entry.index) else { return Ok(0) };
        if first > last {
            return Ok(0);
        }
        planted!(self, KeepConflictingSuffix => return Ok((last.next().0 - first.0) as usize));
        let differs = |entry: &Entry| entry.index > last || self.has_other_term(entry.position());
        let offset = entries.iter().position(differs).unwrap_or(entries.len());
        match entries.get(offset) {
            Some(entry) if entry.index <= self.commit => Err(entry.index),
            _ => Ok(offset),
        }
    }

    /// Whether the entry at this index, which the log has or had, is known to be another one.
    fn has_other_term(&self, Position { index, term }: Position) -> bool {
        match self.log.term(index) {
            Some(own) => own != term,
            // The entry has been compacted, so it was applied. Terms never decrease within a log.
            None => self.log.term(self.commit).is_some_and(|committed| term > committed),
        }
    }

    /// Rejects an append, with a hint of where the logs may still match: the last entry whose term
    /// is not later than that of `previous`. A leader that knows its own terms there then needs one
    /// append per conflicting term, not one per entry.
    fn reject_append(&mut self, from: NodeId, previous: Position) {
        let committed = || self.log.position(self.commit);
        let hint = self
            .log
            .last_possible_match(previous)
            .filter(|hint| hint.index >= self.commit)
            .or_else(committed)
            .unwrap_or_default();
        self.send(from, Rpc::AppendRejected { previous: previous.index, hint });
    }

    /// Handles a heartbeat. `commit` is the leader's commit index, capped at what this member has
    /// acknowledged.
    pub(crate) fn handle_heartbeat(
        &mut self,
        from: NodeId,
        commit: Index,
        round: u64,
    ) -> Result<(), RaftError> {
        self.record_leader_contact(from);
        self.nonces.mix(round);
        let last = self.log.last().index;
        if commit > last {
            return Err(RaftError::Forgotten { last, acknowledged: commit });
        }
        if self.install.is_none() {
            self.commit_to(commit);
        }
        // A member that is recovering must not confirm a round.
        let round = if self.recovery.is_some() { 0 } else { round };
        self.send(from, Rpc::HeartbeatResponse { round });
        self.request_recovery_index(from);
        Ok(())
    }

    /// Advances the commit index to `index`. Returns whether it changed.
    pub(crate) fn commit_to(&mut self, index: Index) -> bool {
        let advanced = index > self.commit;
        self.commit = self.commit.max(index);
        advanced
    }

    /// Acknowledges the durable part of the log, if it has grown or the leader expects a response.
    pub(crate) fn acknowledge(&mut self) {
        let Some(leader) = self.leader else { return };
        let persisted = self.log.persisted();
        planted!(self, AcknowledgeUnpersisted => persisted = self.log.last().index);
        self.recover_if_complete();
        let follower_state = &mut self.follower_state;
        let matched = follower_state.accepted.min(persisted);
        let respond_now = follower_state.response_due && matched == follower_state.accepted;
        if matched > follower_state.acknowledged || respond_now {
            follower_state.acknowledged = matched;
            follower_state.response_due &= !respond_now;
            let counts_for_quorum = self.recovery.is_none();
            self.send(leader, Rpc::AppendResponse { matched, counts_for_quorum });
        }
    }

    /// Handles [`RaftInput::Propose`](crate::RaftInput::Propose).
    pub(crate) fn propose_or_forward(&mut self, data: Bytes) -> Result<(), RaftError> {
        if self.role == Role::Leader {
            return self.propose(data).map(drop);
        }
        let bytes = Entry::OVERHEAD + data.len();
        self.forward(bytes, ForwardedProposal::Normal(data))
    }

    /// Handles [`RaftInput::ProposeConfiguration`](crate::RaftInput::ProposeConfiguration).
    pub(crate) fn propose_configuration_or_forward(
        &mut self,
        change: ConfChange,
        data: Bytes,
    ) -> Result<(), RaftError> {
        if self.role == Role::Leader {
            return self.propose_conf_change(&change, data).map(drop);
        }
        if data.is_empty() {
            return Err(RaftError::ChangeWithoutData);
        }
        let bytes = Entry::OVERHEAD + data.len();
        self.forward(bytes, ForwardedProposal::Configuration { change, data })
    }

    /// Queues a proposal until the next [`Raft::take_output`] sends it to the leader.
    fn forward(&mut self, bytes: usize, proposal: ForwardedProposal) -> Result<(), RaftError> {
        let (waiting, limit) =
            (self.follower_state.proposals_bytes, self.config.max_uncommitted_bytes);
        let error = if self.leader.is_none() {
            RaftError::NoLeader
        } else if waiting > 0 && bytes > limit.saturating_sub(waiting) {
            RaftError::Full { uncommitted: waiting, bytes, limit }
        } else {
            self.follower_state.proposals_bytes += bytes;
            self.follower_state.proposals.push(proposal);
            return Ok(());
        };
        self.stats.proposals_refused += 1;
        Err(error)
    }

    /// Sends the queued proposals to the leader. A change of leader has dropped any earlier ones.
    pub(crate) fn forward_proposals(&mut self) {
        let has_proposals = !self.follower_state.proposals.is_empty();
        let Some(leader) = self.leader.filter(|_| has_proposals) else { return };
        let proposals = std::mem::take(&mut self.follower_state.proposals);
        self.follower_state.proposals_bytes = 0;
        planted!(self, ForwardNothing => return);
        self.send(leader, Rpc::Propose { proposals });
    }

    /// Whether a committed configuration change is not applied yet. Until it is, this member does
    /// not know whose votes count.
    pub(crate) fn has_unapplied_change(&self) -> bool {
        self.log.unapplied_changes().front().is_some_and(|&index| index <= self.commit)
    }
}
