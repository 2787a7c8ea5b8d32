//! One member: its state, and the dispatch of its inputs.

use bytes::Bytes;

use crate::chance::Chance;
use crate::config::Config;
use crate::configuration::Configuration;
use crate::election::Votes;
use crate::error::{Refused, StartError};
use crate::follower::Following;
use crate::handout::Handout;
use crate::input::{Fetched, Input};
use crate::leader::Lead;
use crate::log::Log;
use crate::message::{Body, Message};
use crate::nonce::Nonces;
use crate::number::{FetchNumber, Index, NUMBER_MAX, NodeId, Position, Term};
use crate::output::{Fetch, HardState, Install, Role, RoleChange, SnapshotRequest};
use crate::persistence::Persistence;
#[cfg(feature = "planted-bugs")]
use crate::planted::Bug;
use crate::reads::Reads;
use crate::recovery::Recovery;
use crate::restart::Restart;
use crate::spare::Spare;
use crate::status::{PeerStatus, Stats, Status};

/// One member of a cluster.
///
/// Invariants, asserted where they could break:
/// - `applied <= handed out <= commit <= last`, and the first three never decrease;
/// - committed entries are never cut off the log;
/// - the term never decreases, and the member votes at most once in a term;
/// - no entry of the log has a later term than the member, and terms never decrease along the log;
/// - entries that are not durable are in memory;
/// - while a member leads, no other member changes its term, vote or log, and the leader itself
///   only appends (section 5.3);
/// - a leader's log has an entry of the leader's own term, and the leader commits earlier entries
///   only together with that one (section 5.4.2).
#[derive(Clone, Debug)]
pub struct Raft {
    pub(crate) config: Config,
    pub(crate) chance: Chance,
    pub(crate) nonces: Nonces,
    pub(crate) configuration: Configuration,
    pub(crate) hard_state: HardState,
    pub(crate) persistence: Persistence,
    pub(crate) log: Log,
    pub(crate) commit: Index,
    pub(crate) handout: Handout,
    pub(crate) reads: Reads,
    pub(crate) role: Role,
    pub(crate) leader: Option<NodeId>,
    /// State that only a follower uses.
    pub(crate) following: Following,
    /// State that only a candidate uses.
    pub(crate) votes: Votes,
    /// State that only a leader uses.
    pub(crate) lead: Lead,
    /// Ticks since the election clock was reset. It rings when they reach `timeout`.
    pub(crate) elapsed: u32,
    pub(crate) timeout: u32,
    /// This member will campaign as soon as nothing forbids it. True if the leader has asked it to
    /// take over: only then do others vote while they hear from that leader.
    pub(crate) campaign_due: Option<bool>,
    /// The last change of voters is sealed: a later change is known to be committed, so the removed
    /// voters are no longer needed (see the module `membership`).
    pub(crate) sealed: bool,
    /// Index of the last applied change of configuration; 1 after a start and after a snapshot.
    pub(crate) changed: Index,
    /// Present as long as the damaged log of this member is not whole again.
    pub(crate) recovery: Option<Recovery>,
    /// The snapshot to be installed, and whether the driver has been asked to install it.
    pub(crate) install: Option<Install>,
    pub(crate) install_told: bool,
    /// Members to which the driver is sending a snapshot.
    pub(crate) snapshots_under_way: Vec<NodeId>,
    pub(crate) last_fetch: FetchNumber,
    /// Contents of the next [`Raft::take`].
    pub(crate) outbox: Vec<Message>,
    pub(crate) fetches: Vec<Fetch>,
    pub(crate) snapshots: Vec<SnapshotRequest>,
    /// What the driver has last heard about term, role and leader.
    pub(crate) told: RoleChange,
    pub(crate) spare: Spare,
    pub(crate) stats: Stats,
    #[cfg(feature = "planted-bugs")]
    pub(crate) bug: Option<Bug>,
}

impl Raft {
    /// A member that starts with the state `restart`, as found on its disk. The `seed` decides the
    /// election timeouts, and the names of the questions that the member sends to others, so draw a
    /// new seed for each start. The same seed and the same inputs give the same outputs.
    ///
    /// # Errors
    /// When the settings cannot work, or when the parts of `restart` contradict each other.
    pub fn new(config: Config, restart: Restart, seed: u64) -> Result<Raft, StartError> {
        config.validate()?;
        restart.check()?;
        let nonces = Nonces::new(seed, &restart);
        let sealed = is_sealed(config.id, restart.applied.index, &restart.configuration);
        let Restart { hard_state, applied, configuration, log, recovering, .. } = restart;
        let mut raft = Raft {
            chance: Chance::new(seed),
            nonces,
            configuration,
            hard_state,
            persistence: Persistence::new(hard_state),
            commit: committed_for_certain(&log, applied.index),
            handout: Handout::new(applied.index, config.max_committed_bytes),
            log,
            reads: Reads::default(),
            role: Role::Follower,
            leader: None,
            following: Following::default(),
            votes: Votes::default(),
            lead: Lead::default(),
            elapsed: 0,
            timeout: 0,
            campaign_due: None,
            sealed,
            changed: Index(1),
            recovery: None,
            install: None,
            install_told: false,
            snapshots_under_way: Vec::new(),
            last_fetch: FetchNumber(0),
            outbox: Vec::new(),
            fetches: Vec::new(),
            snapshots: Vec::new(),
            told: RoleChange { term: hard_state.term, ..RoleChange::default() },
            spare: Spare::default(),
            stats: Stats::default(),
            config,
            #[cfg(feature = "planted-bugs")]
            bug: None,
        };
        raft.set_election_clock();
        if let Some(recovery) = recovering {
            raft.begin_recovery(recovery);
        }
        Ok(raft)
    }

    /// Term, role, indexes and loads of this member at this moment.
    #[must_use]
    pub fn status(&self) -> Status {
        Status {
            id: self.config.id,
            term: self.hard_state.term,
            role: self.role,
            leader: self.leader,
            transferring: self.lead.transfer.map(|transfer| transfer.to),
            recovering: self.recovery.is_some(),
            sealed: self.sealed,
            first: self.log.first(),
            last: self.log.last(),
            persisted: self.log.persisted(),
            commit: self.commit,
            handed_out: self.handout.handed(),
            applied: self.handout.applied(),
            installing: self.install.as_ref().map(|install| install.position),
            uncommitted_bytes: self.lead.uncommitted_bytes,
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

    /// What a leader knows about the other members, in ascending order of ids. Empty in other
    /// roles.
    pub fn peers(&self) -> impl Iterator<Item = PeerStatus> + '_ {
        self.lead.peers.iter().map(|peer| peer.status(self.lead.now, self.config.election_ticks))
    }

    /// The term of the entry at `index`, unless the log ends before it or has forgotten its term.
    #[must_use]
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.log.term(index)
    }

    /// Counters since the start.
    #[must_use]
    pub fn stats(&self) -> Stats {
        self.stats
    }

    /// Takes one input. The next [`Raft::take`] returns all that follows from it; further inputs
    /// may come before that.
    ///
    /// # Errors
    /// When the member refuses the input; the member has not changed then. Some variants of
    /// [`Refused`] are meant for clients. The others show a mistake of the driver, which should
    /// then stop.
    pub fn step(&mut self, input: Input) -> Result<(), Refused> {
        match input {
            Input::Tick => self.tick(),
            Input::Campaign => self.campaign(),
            Input::Message(mut message) => {
                let taken = self.receive(&mut message);
                self.spare.keep_message(message);
                taken
            }
            Input::Persisted(number) => self.persisted(number),
            Input::Fetched(fetched) => self.fetched(fetched),
            Input::Applied(index) => self.handout.applied_to(index),
            Input::ConfigurationApplied { index, configuration } => {
                self.configuration_applied(index, configuration)
            }
            Input::ConfigurationRejected { index } => self.configuration_rejected(index),
            Input::Checkpointed(index) => self.checkpointed(index),
            Input::Read(id) => self.read(id),
            Input::Propose(data) => self.propose_or_forward(data),
            Input::ProposeConfiguration { change, data } => {
                self.propose_configuration_or_forward(change, data)
            }
            Input::Transfer(to) => self.transfer(to),
            Input::LeaderLost(leader) => self.leader_lost(leader),
            Input::Unreachable(peer) => {
                self.unreachable(peer);
                Ok(())
            }
            Input::SnapshotReport { to, outcome } => {
                self.snapshot_reported(to, outcome);
                Ok(())
            }
            Input::Installed(position) => self.installed(position),
            Input::InstallFailed(position) => self.install_failed(position),
        }
    }

    /// Takes a message like [`Input::Message`], but leaves its memory to the driver, which can use
    /// it again. Entries may have been moved out of the message.
    ///
    /// # Errors
    /// As [`Raft::step`].
    pub fn receive(&mut self, message: &mut Message) -> Result<(), Refused> {
        let (from, to) = (message.from, message.to);
        if to != self.config.id || from == self.config.id {
            return Err(Refused::Misdirected { from, to });
        }
        if let Err(what) = plausible(message) {
            return Err(Refused::Malformed { from, what });
        }
        let term = message.term;
        match &mut message.body {
            Body::PreVote { campaign, last, committed } => {
                self.learn_committed(*committed);
                self.pre_vote_asked(from, *campaign, *last);
                Ok(())
            }
            Body::PreVoteAnswer { campaign, granted, committed } => {
                self.learn_committed(*committed);
                self.pre_vote_answered(from, term, *campaign, *granted);
                Ok(())
            }
            Body::Vote { last, committed, transfer } => {
                self.learn_committed(*committed);
                self.vote_asked(from, term, *last, *transfer);
                Ok(())
            }
            body if term < self.hard_state.term => {
                self.answer_the_past(from, body);
                Ok(())
            }
            body => {
                if term > self.hard_state.term {
                    self.follow(term, None);
                }
                self.receive_in_term(from, body)
            }
        }
    }

    /// Takes a message of the current term.
    fn receive_in_term(&mut self, from: NodeId, body: &mut Body) -> Result<(), Refused> {
        if self.role == Role::Leader {
            return self.receive_as_leader(from, body);
        }
        match body {
            Body::Append { previous, entries, commit } => {
                self.append_received(from, *previous, entries, *commit)
            }
            Body::Heartbeat { commit, round } => self.heartbeat_received(from, *commit, *round),
            Body::Snapshot { position, configuration } => {
                self.snapshot_received(from, *position, std::mem::take(configuration));
                Ok(())
            }
            Body::TimeoutNow => self.timeout_now(from),
            Body::ReadAnswer { reads } => {
                self.reads_answered(from, reads);
                Ok(())
            }
            Body::VoteAnswer { granted, committed } => {
                self.learn_committed(*committed);
                self.vote_answered(from, *granted);
                Ok(())
            }
            _ => {
                self.stats.messages_ignored += 1;
                Ok(())
            }
        }
    }

    fn receive_as_leader(&mut self, from: NodeId, body: &mut Body) -> Result<(), Refused> {
        let now = self.lead.now;
        let Some(peer) = self.lead.peer_mut(from) else {
            // The sender is a stranger or a former member.
            self.stats.messages_ignored += 1;
            return Ok(());
        };
        peer.active = true;
        peer.heard = Some(now);
        match body {
            Body::Appended { matched, counts } => self.appended(from, *matched, *counts),
            Body::AppendRefused { previous, hint } => {
                self.append_refused(from, *previous, *hint);
                Ok(())
            }
            Body::HeartbeatAnswer { round } => self.heartbeat_answered(from, *round),
            Body::Read { ids } => {
                self.read_for(from, ids);
                Ok(())
            }
            Body::Propose { proposals } => {
                self.propose_for(proposals);
                Ok(())
            }
            Body::Append { .. } | Body::Heartbeat { .. } | Body::TimeoutNow => {
                Err(Refused::Malformed { from, what: "a second leader in the term" })
            }
            _ => {
                self.stats.messages_ignored += 1;
                Ok(())
            }
        }
    }

    /// Answers a message of an earlier term. A leader of that term must learn that the term is
    /// over, and the answer carries the current one. Other messages are ignored.
    fn answer_the_past(&mut self, from: NodeId, body: &Body) {
        match body {
            Body::Append { .. } | Body::Heartbeat { .. } | Body::Snapshot { .. } => {
                self.send(from, Body::HeartbeatAnswer { round: 0 });
            }
            _ => self.stats.messages_ignored += 1,
        }
    }

    /// Puts a message of the current term into the outbox.
    pub(crate) fn send(&mut self, to: NodeId, body: Body) {
        let message = Message { from: self.config.id, to, term: self.hard_state.term, body };
        self.outbox.push(message);
    }

    fn checkpointed(&mut self, index: Index) -> Result<(), Refused> {
        let applied = self.handout.applied();
        if index > applied {
            return Err(Refused::ReleasedTooMuch { found: index, applied });
        }
        self.log.release(index);
        Ok(())
    }

    fn fetched(&mut self, mut fetched: Fetched) -> Result<(), Refused> {
        if fetched.number > self.last_fetch {
            return Err(Refused::NotFetching { found: fetched.number });
        }
        if !self.handout.fetched(&mut fetched, &self.log)? {
            self.fetched_for_peer(&fetched)?;
        }
        self.spare.keep(fetched.entries);
        Ok(())
    }

    /// One tick of the driver's clock.
    fn tick(&mut self) -> Result<(), Refused> {
        self.reads.tick(self.config.election_ticks);
        if self.role == Role::Leader {
            self.tick_as_leader();
            return Ok(());
        }
        self.tick_election_clock()
    }

    /// Makes this member a follower in `term`, under `leader` if that is known. Every member starts
    /// as a follower, and becomes one again when it hears of a later term (section 5.1).
    pub(crate) fn follow(&mut self, term: Term, leader: Option<NodeId>) {
        if self.role == Role::Leader {
            self.stop_leading();
        }
        if term > self.hard_state.term {
            self.hard_state = HardState { term, vote: None };
            self.following.vote_answer_due = false;
        }
        self.reads.lose_leader();
        self.following.begin();
        self.stats.proposals_refused += self.following.drop_proposals();
        self.role = Role::Follower;
        self.leader = leader;
        self.campaign_due = None;
        self.set_election_clock();
    }
}

/// How far the log alone proves that it is committed. (The commit index is not stored.) A leader
/// proposes a change of configuration only after it has applied all earlier changes in its log. So
/// if a log holds several changes, all but the last are committed.
///
/// Elections depend on this. A member that still used the configuration before the first of these
/// changes could win an election with the votes of that configuration. Its majorities need not
/// overlap with those of the newest configuration.
pub(crate) fn committed_for_certain(log: &Log, known: Index) -> Index {
    log.configurations().iter().rev().nth(1).map_or(known, |&index| index.max(known))
}

/// Whether the configuration at `index`, with which a member starts, is certainly sealed. The disk
/// does not say. Three cases are certain: the founding configuration, which is no later than the
/// first entry and had no predecessor; a single voter, since no other member needs to know; and a
/// joint configuration, which needs no seal.
pub(crate) fn is_sealed(me: NodeId, index: Index, configuration: &Configuration) -> bool {
    index <= Index(1) || configuration.voters() == [me] || configuration.is_joint()
}

/// Checks that a message is possible: no number out of range, no list with gaps. Then no
/// calculation of the rules can overflow.
fn plausible(message: &Message) -> Result<(), &'static str> {
    let number = |number: u64| number <= NUMBER_MAX;
    let position =
        |at: Position, term: Term| number(at.index.0) && number(at.term.0) && at.term <= term;
    if !number(message.term.0) {
        return Err("term out of range");
    }
    let term = message.term;
    let fits = match &message.body {
        Body::PreVote { campaign, last, committed } => {
            *campaign == term.next() && position(*last, term) && position(*committed, term)
        }
        Body::Vote { last, committed, .. } => position(*last, term) && position(*committed, term),
        Body::Append { previous, entries, commit } => {
            let mut behind = *previous;
            for entry in entries {
                if entry.index != behind.index.next() || entry.term < behind.term {
                    return Err("entries with a gap, or of falling terms");
                }
                behind = entry.position();
            }
            position(*previous, term) && position(behind, term) && number(commit.0)
        }
        Body::Appended { matched, .. } => number(matched.0),
        Body::AppendRefused { previous, hint } => number(previous.0) && position(*hint, term),
        Body::Heartbeat { commit, .. } => number(commit.0),
        Body::ReadAnswer { reads } => reads.iter().all(|read| number(read.index.0)),
        Body::Snapshot { position: at, .. } => position(*at, term) && at.index > Index(0),
        Body::PreVoteAnswer { committed, .. } | Body::VoteAnswer { committed, .. } => {
            position(*committed, term)
        }
        Body::HeartbeatAnswer { .. }
        | Body::Read { .. }
        | Body::Propose { .. }
        | Body::TimeoutNow => true,
    };
    if fits { Ok(()) } else { Err("a number out of range") }
}

/// The payload of an entry without data.
pub(crate) const NOTHING: Bytes = Bytes::new();
