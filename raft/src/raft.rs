//! The [`Raft`] type: one member's state, and the dispatch of inputs and messages.

use bytes::Bytes;

use crate::apply_queue::ApplyQueue;
use crate::config::Config;
use crate::configuration::Configuration;
use crate::error::{RaftError, StartError};
use crate::extensions::recovery::Recovery;
use crate::extensions::suspicion::Suspicion;
use crate::initial_state::InitialState;
use crate::input::{Fetched, RaftInput};
use crate::log::Log;
use crate::message::{RaftMessage, Rpc};
use crate::nonce::Nonces;
use crate::number::{FetchNumber, Index, NUMBER_MAX, NodeId, Position, Term};
use crate::output::{Fetch, HardState, Install, Role, RoleChange, SnapshotRequest};
#[cfg(feature = "planted-bugs")]
use crate::planted::Bug;
use crate::pool::VecPool;
use crate::protocol::election::Votes;
use crate::protocol::follower::FollowerState;
use crate::protocol::leader::LeaderState;
use crate::protocol::persistence::Persistence;
use crate::protocol::reads::Reads;
use crate::rng::Rng;
use crate::status::{PeerStatus, Stats, Status};

/// One member of a cluster.
///
/// Invariants, asserted where they could break:
/// - `applied <= handed_out <= commit <= last`, and the first three never decrease;
/// - committed entries are never truncated, and the member learns of a commit only in the term of
///   that commit or in a later one;
/// - the term never decreases, and the member votes at most once per term;
/// - no log entry has a later term than the member, and terms never decrease along the log;
/// - entries that are not durable are in memory;
/// - while a member is the leader, no other member changes its term, vote or log, and the leader
///   itself only appends (section 5.3);
/// - a leader's log has an entry from the leader's own term, and the leader commits earlier entries
///   only together with that one (section 5.4.2).
#[derive(Clone, Debug)]
#[cfg_attr(feature = "planted-bugs", derive(Hash))]
pub struct Raft {
    pub(crate) config: Config,
    pub(crate) rng: Rng,
    pub(crate) nonces: Nonces,
    pub(crate) configuration: Configuration,
    pub(crate) hard_state: HardState,
    pub(crate) persistence: Persistence,
    pub(crate) log: Log,
    pub(crate) commit: Index,
    pub(crate) apply_queue: ApplyQueue,
    pub(crate) reads: Reads,
    pub(crate) role: Role,
    pub(crate) leader: Option<NodeId>,
    /// State that only a follower uses.
    pub(crate) follower_state: FollowerState,
    /// Set while this follower suspects its leader.
    pub(crate) suspicion: Option<Suspicion>,
    /// See [`Raft::defer`].
    pub(crate) is_deferring: bool,
    /// See [`Raft::apply_only_persisted`].
    pub(crate) applies_only_persisted: bool,
    /// See [`Raft::delay_campaigns`].
    pub(crate) delays_campaigns: bool,
    /// State that only a candidate or a suspecting follower uses.
    pub(crate) votes: Votes,
    /// State that only a leader uses.
    pub(crate) leader_state: LeaderState,
    /// Ticks since the election timer was reset. A leader uses them to time its quorum check.
    pub(crate) election_elapsed: u32,
    /// The randomized election timeout, in ticks.
    pub(crate) election_timeout: u32,
    /// Set if a campaign was postponed. The value is true if the campaign is part of a leadership
    /// transfer, and so overrides the voters' leader lease.
    pub(crate) campaign_due: Option<bool>,
    /// The last change of voters is sealed: a later change is known to be committed, so the removed
    /// voters are no longer needed (see the module `membership`).
    pub(crate) sealed: bool,
    /// The index of the last applied configuration change. While it is not sealed, removed members
    /// are sent only lower commit indexes. Unknown after a restart or a snapshot, and then 1.
    pub(crate) last_change_index: Index,
    /// Set until this member has recovered from log corruption.
    pub(crate) recovery: Option<Recovery>,
    /// The received snapshot that is to be installed.
    pub(crate) install: Option<Install>,
    /// The driver has been told to install it.
    pub(crate) install_requested: bool,
    /// Members to which the driver is sending a snapshot.
    pub(crate) snapshots_in_flight: Vec<NodeId>,
    pub(crate) last_fetch: FetchNumber,
    /// With `fetches` and `snapshots`, the contents of the next [`Raft::take_output`].
    pub(crate) outbox: Vec<RaftMessage>,
    pub(crate) fetches: Vec<Fetch>,
    pub(crate) snapshots: Vec<SnapshotRequest>,
    /// The term, role and leader last reported to the driver.
    pub(crate) reported_role: RoleChange,
    pub(crate) pool: VecPool,
    pub(crate) stats: Stats,
    #[cfg(feature = "planted-bugs")]
    pub(crate) bug: Option<Bug>,
}

impl Raft {
    /// Creates a member from its persisted state. `seed` determines the election timeouts and the
    /// nonces of forwarded reads, so use a new seed for each start. The same seed and inputs give
    /// the same outputs.
    ///
    /// # Errors
    /// If the settings are invalid, or the parts of `initial` contradict each other.
    pub fn new(config: Config, initial: InitialState, seed: u64) -> Result<Raft, StartError> {
        config.validate()?;
        initial.check()?;
        let nonces = Nonces::new(seed, &initial);
        let sealed = is_sealed(config.id, initial.applied.index, &initial.configuration);
        let InitialState { hard_state, applied, commit, configuration, log, recovering, .. } =
            initial;
        let mut raft = Raft {
            rng: Rng::new(seed),
            nonces,
            configuration,
            hard_state,
            persistence: Persistence::new(hard_state),
            commit: proven_commit(&log, commit),
            apply_queue: ApplyQueue::new(applied.index, config.max_committed_bytes),
            log,
            reads: Reads::default(),
            role: Role::Follower,
            leader: None,
            follower_state: FollowerState::default(),
            suspicion: None,
            is_deferring: false,
            applies_only_persisted: false,
            delays_campaigns: false,
            votes: Votes::default(),
            leader_state: LeaderState::default(),
            election_elapsed: 0,
            election_timeout: 0,
            campaign_due: None,
            sealed,
            last_change_index: Index(1),
            recovery: None,
            install: None,
            install_requested: false,
            snapshots_in_flight: Vec::new(),
            last_fetch: FetchNumber(0),
            outbox: Vec::new(),
            fetches: Vec::new(),
            snapshots: Vec::new(),
            reported_role: RoleChange { term: hard_state.term, ..RoleChange::default() },
            pool: VecPool::default(),
            stats: Stats::default(),
            config,
            #[cfg(feature = "planted-bugs")]
            bug: None,
        };
        raft.reset_election_timer();
        if let Some(recovery) = recovering {
            raft.begin_recovery(recovery);
        }
        Ok(raft)
    }

    /// The member's current term, role, indexes and memory use.
    #[must_use]
    pub fn status(&self) -> Status {
        Status {
            id: self.config.id,
            term: self.hard_state.term,
            role: self.role,
            leader: self.leader,
            transferring: self.leader_state.transfer.map(|transfer| transfer.to),
            recovering: self.recovery.is_some(),
            sealed: self.sealed,
            first: self.log.first(),
            last: self.log.last(),
            persisted: self.log.persisted(),
            commit: self.commit,
            handed_out: self.apply_queue.handed_out(),
            applied: self.apply_queue.applied(),
            installing: self.install.as_ref().map(|install| install.position),
            uncommitted_bytes: self.leader_state.uncommitted_bytes,
            memory_bytes: self.log.memory_bytes(),
            reads_waiting: self.reads.waiting(),
        }
    }

    /// Term and vote. Their last change may not be durable yet.
    #[must_use]
    pub fn hard_state(&self) -> HardState {
        self.hard_state
    }

    /// The members of the cluster, as of the last applied change.
    #[must_use]
    pub fn configuration(&self) -> &Configuration {
        &self.configuration
    }

    /// The leader's replication progress for each other member, in ascending id order. Empty unless
    /// this member is the leader.
    pub fn peers(&self) -> impl Iterator<Item = PeerStatus> + '_ {
        self.leader_state
            .peers
            .iter()
            .map(|peer| peer.status(self.leader_state.now, self.config.election_ticks))
    }

    /// The term of the entry at `index`. `None` if it is past the end of the log or its term is no
    /// longer known.
    #[must_use]
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.log.term(index)
    }

    /// Counters since this member started.
    #[must_use]
    pub fn stats(&self) -> Stats {
        self.stats
    }

    /// Processes one input. The next [`Raft::take_output`] returns the resulting work; more inputs
    /// may be handled before that.
    ///
    /// # Errors
    /// If the input is rejected. That leaves the member unchanged, except that it may have learned
    /// a rejected message's term, and that its sender is alive. Some variants of [`RaftError`] are
    /// meant for clients. The others indicate a bug in the driver, which should then stop.
    pub fn handle(&mut self, input: RaftInput) -> Result<(), RaftError> {
        match input {
            RaftInput::Tick => self.tick(),
            RaftInput::Campaign => self.campaign(),
            RaftInput::Message(mut message) => {
                let result = self.handle_message(&mut message);
                self.pool.recycle_message(message);
                result
            }
            RaftInput::Persisted(number) => self.persisted(number),
            RaftInput::Fetched(fetched) => self.fetched(fetched),
            RaftInput::Applied(index) => self.apply_queue.applied_to(index),
            RaftInput::ConfigurationApplied { index, configuration } => {
                self.configuration_applied(index, configuration)
            }
            RaftInput::ConfigurationRejected { index } => self.configuration_rejected(index),
            RaftInput::Checkpointed(index) => self.checkpointed(index),
            RaftInput::Read(id) => self.read(id),
            RaftInput::Propose(data) => self.propose_or_forward(data),
            RaftInput::ProposeConfiguration { change, data } => {
                self.propose_configuration_or_forward(change, data)
            }
            RaftInput::Transfer(to) => self.transfer(to),
            RaftInput::LeaderLost(leader) => self.leader_lost(leader),
            RaftInput::Unreachable(peer) => {
                self.unreachable(peer);
                Ok(())
            }
            RaftInput::SnapshotReport { to, outcome } => {
                self.snapshot_reported(to, outcome);
                Ok(())
            }
            RaftInput::Installed(position) => self.installed(position),
            RaftInput::InstallFailed(position) => self.install_failed(position),
        }
    }

    /// Processes a message like [`RaftInput::Message`], but borrows it so that the driver can reuse
    /// its memory. Entries may be moved out of the message.
    ///
    /// # Errors
    /// As [`Raft::handle`].
    pub fn handle_message(&mut self, message: &mut RaftMessage) -> Result<(), RaftError> {
        let (from, to) = (message.from, message.to);
        if to != self.config.id || from == self.config.id {
            return Err(RaftError::Misdirected { from, to });
        }
        if let Err(what) = validate_message(message) {
            return Err(RaftError::Malformed { from, what });
        }
        let term = message.term;
        // Pre-votes and vote requests have their own rules for terms: the leader lease or a
        // pre-vote must be able to keep this member from adopting a later term.
        match &mut message.body {
            Rpc::PreVote { campaign, last, committed } => {
                self.learn_committed(term, *committed);
                self.handle_pre_vote(from, *campaign, *last);
                Ok(())
            }
            Rpc::PreVoteResponse { campaign, granted, committed } => {
                self.learn_committed(term, *committed);
                self.handle_pre_vote_response(from, term, *campaign, *granted);
                Ok(())
            }
            Rpc::Vote { last, committed, ignore_lease } => {
                self.handle_vote(from, term, *last, *committed, *ignore_lease);
                Ok(())
            }
            body if term < self.hard_state.term => {
                self.handle_stale_message(from, body);
                Ok(())
            }
            body => {
                if term > self.hard_state.term {
                    self.become_follower(term, None);
                }
                self.handle_in_term(from, body)
            }
        }
    }

    /// Handles a message from the current term.
    fn handle_in_term(&mut self, from: NodeId, body: &mut Rpc) -> Result<(), RaftError> {
        if self.role == Role::Leader {
            return self.handle_as_leader(from, body);
        }
        if self.leader == Some(from) {
            self.suspicion = None;
        }
        match body {
            Rpc::Append { previous, entries, commit } => {
                self.handle_append(from, *previous, entries, *commit)
            }
            Rpc::Heartbeat { commit, round } => self.handle_heartbeat(from, *commit, *round),
            Rpc::Snapshot { position, configuration } => {
                self.handle_snapshot(from, *position, std::mem::take(configuration));
                Ok(())
            }
            // A pulse only ends a suspicion, which was done above.
            Rpc::Pulse { .. } if self.leader == Some(from) => Ok(()),
            Rpc::TimeoutNow => self.handle_timeout_now(from),
            Rpc::ReadIndexResponse { reads } => {
                self.handle_read_response(from, reads);
                Ok(())
            }
            Rpc::VoteResponse { granted, committed } => {
                self.learn_committed(self.hard_state.term, *committed);
                self.handle_vote_response(from, *granted);
                Ok(())
            }
            _ => {
                self.stats.messages_ignored += 1;
                Ok(())
            }
        }
    }

    fn handle_as_leader(&mut self, from: NodeId, body: &mut Rpc) -> Result<(), RaftError> {
        let now = self.leader_state.now;
        let Some(peer) = self.leader_state.peer_mut(from) else {
            // The sender is unknown or a former member.
            self.stats.messages_ignored += 1;
            return Ok(());
        };
        peer.active = true;
        peer.last_heard_at = Some(now);
        match body {
            Rpc::AppendResponse { matched, counts_for_quorum } => {
                self.handle_append_response(from, *matched, *counts_for_quorum)
            }
            Rpc::AppendRejected { previous, hint } => {
                self.handle_append_rejection(from, *previous, *hint);
                Ok(())
            }
            Rpc::HeartbeatResponse { round } => self.handle_heartbeat_response(from, *round),
            Rpc::ReadIndex { ids, confirms_leader } => {
                if !self.try_short_read(from, ids, *confirms_leader) {
                    self.handle_forwarded_reads(from, ids);
                }
                Ok(())
            }
            Rpc::Propose { proposals } => {
                let first = self.log.last().index.next();
                self.handle_forwarded_proposals(proposals);
                self.leader_state.record_awaited(from, first, self.log.last().index);
                Ok(())
            }
            Rpc::Append { .. } | Rpc::Heartbeat { .. } | Rpc::TimeoutNow => {
                Err(RaftError::Malformed {
                    from,
                    what: "the sender claims to lead a term that this member leads",
                })
            }
            _ => {
                self.stats.messages_ignored += 1;
                Ok(())
            }
        }
    }

    /// Handles a message from an earlier term. A stale leader gets a response that carries the
    /// current term, so that it steps down. Other messages are ignored.
    fn handle_stale_message(&mut self, from: NodeId, body: &Rpc) {
        match body {
            Rpc::Append { .. } | Rpc::Heartbeat { .. } | Rpc::Snapshot { .. } => {
                self.send(from, Rpc::HeartbeatResponse { round: 0 });
            }
            _ => self.stats.messages_ignored += 1,
        }
    }

    /// Queues a message in the current term.
    pub(crate) fn send(&mut self, to: NodeId, body: Rpc) {
        let message = RaftMessage { from: self.config.id, to, term: self.hard_state.term, body };
        self.outbox.push(message);
    }

    fn checkpointed(&mut self, index: Index) -> Result<(), RaftError> {
        let applied = self.apply_queue.applied();
        if index > applied {
            return Err(RaftError::ReleasedTooMuch { found: index, applied });
        }
        self.log.release(index);
        Ok(())
    }

    fn fetched(&mut self, mut fetched: Fetched) -> Result<(), RaftError> {
        if fetched.number > self.last_fetch {
            return Err(RaftError::NotFetching { found: fetched.number });
        }
        if !self.apply_queue.fetched(&mut fetched, &self.log)? {
            self.fetched_for_peer(&fetched)?;
        }
        self.pool.recycle(fetched.entries);
        Ok(())
    }

    /// The number of ticks, at least 1, until the next heartbeat, quorum check or election timeout.
    /// An idle driver may sleep that long, and pass in the elapsed ticks when it wakes. Reads and
    /// leadership transfers then time out up to that much later.
    #[must_use]
    pub fn ticks_until_due(&self) -> u32 {
        let ticks = if self.role == Role::Leader {
            let since_heartbeat = self.leader_state.heartbeat_elapsed;
            let heartbeat = self.config.heartbeat_ticks.saturating_sub(since_heartbeat);
            heartbeat.min(self.config.election_ticks.saturating_sub(self.election_elapsed))
        } else {
            self.campaign_timeout().saturating_sub(self.election_elapsed)
        };
        ticks.max(1)
    }

    /// One tick of the driver's clock.
    fn tick(&mut self) -> Result<(), RaftError> {
        self.reads.tick(self.config.election_ticks);
        if self.role == Role::Leader {
            self.tick_as_leader();
            return Ok(());
        }
        self.tick_election()
    }

    /// Becomes a follower in `term`, with `leader` if known. Every member starts as a follower, and
    /// reverts to one when it sees a later term (section 5.1).
    pub(crate) fn become_follower(&mut self, term: Term, leader: Option<NodeId>) {
        if self.role == Role::Leader {
            self.stop_leading();
        }
        if term > self.hard_state.term {
            self.hard_state = HardState { term, vote: None };
            self.follower_state.vote_response_due = false;
        }
        self.reads.lose_leader();
        self.follower_state.begin();
        self.stats.proposals_refused += self.follower_state.drop_proposals();
        self.role = Role::Follower;
        self.leader = leader;
        self.campaign_due = None;
        self.suspicion = None;
        self.votes.is_lost = false;
        self.reset_election_timer();
    }
}

/// Returns the commit index that the log itself proves, or `known` if that is higher. (The commit
/// index is not stored, so a restart loses it.) A leader proposes a configuration change only after
/// it has applied all earlier changes in its log. So if a log holds several changes, all but the
/// last are committed.
///
/// Election safety depends on this. A member that still used the configuration before the first of
/// these changes could win an election with that configuration's votes, and its majorities need not
/// overlap with those of the newest configuration.
pub(crate) fn proven_commit(log: &Log, known: Index) -> Index {
    log.unapplied_changes().iter().rev().nth(1).map_or(known, |&index| index.max(known))
}

/// Whether the configuration at `index`, loaded from disk or from a snapshot, is known to be
/// sealed. That is not stored, so only three cases are certain: the initial configuration, which is
/// at index 1 or lower and has no predecessor; a single voter, since no other member needs to know;
/// and a joint configuration, which needs no seal.
pub(crate) fn is_sealed(me: NodeId, index: Index, configuration: &Configuration) -> bool {
    index <= Index(1) || configuration.voters() == [me] || configuration.is_joint()
}

/// Checks that all numbers in a message are in range and its entries are consecutive, so that later
/// arithmetic cannot overflow.
fn validate_message(message: &RaftMessage) -> Result<(), &'static str> {
    let in_range = |number: u64| number <= NUMBER_MAX;
    let is_valid =
        |at: Position, term: Term| in_range(at.index.0) && in_range(at.term.0) && at.term <= term;
    if !in_range(message.term.0) {
        return Err("term out of range");
    }
    let term = message.term;
    let all_valid = match &message.body {
        Rpc::PreVote { campaign, last, committed } => {
            *campaign == term.next() && is_valid(*last, term) && is_valid(*committed, term)
        }
        Rpc::Vote { last, committed, .. } => is_valid(*last, term) && is_valid(*committed, term),
        Rpc::Append { previous, entries, commit } => {
            let mut last = *previous;
            for entry in entries {
                if entry.index != last.index.next() || entry.term < last.term {
                    return Err("entries have a gap or decreasing terms");
                }
                last = entry.position();
            }
            is_valid(*previous, term) && is_valid(last, term) && in_range(commit.0)
        }
        Rpc::AppendResponse { matched, .. } => in_range(matched.0),
        Rpc::AppendRejected { previous, hint } => in_range(previous.0) && is_valid(*hint, term),
        Rpc::Pulse { silence_ns_min } => in_range(*silence_ns_min),
        Rpc::Heartbeat { commit, .. } => in_range(commit.0),
        Rpc::ReadIndexResponse { reads } => reads.iter().all(|read| in_range(read.index.0)),
        Rpc::Snapshot { position: at, .. } => is_valid(*at, term) && at.index > Index(0),
        Rpc::PreVoteResponse { committed, .. } | Rpc::VoteResponse { committed, .. } => {
            is_valid(*committed, term)
        }
        Rpc::HeartbeatResponse { .. }
        | Rpc::ReadIndex { .. }
        | Rpc::Propose { .. }
        | Rpc::TimeoutNow => true,
    };
    if all_valid { Ok(()) } else { Err("an index, term or other number is out of range") }
}

/// The payload of an entry without data.
pub(crate) const EMPTY_PAYLOAD: Bytes = Bytes::new();
