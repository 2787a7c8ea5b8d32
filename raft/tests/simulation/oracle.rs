//! The oracle: checks Raft's safety invariants independently of the implementation, after every
//! step.
//!
//! It sees all disks, all messages and each member's status. It remembers what it has verified and
//! checks only what a step adds, so a step takes time linear in the number of members. Log Matching
//! follows by induction: an entry is identified by its index and term, has the same content
//! wherever it appears, and always has the same predecessor.

mod history;
mod reads;
mod votes;

use std::hash::Hash;

use revd_raft::*;
use revd_sim::{Checked, ensure};

use crate::disk::Damage;
use crate::machine::{Effect, State};
use crate::member::Member;
pub(crate) use history::History;
pub(crate) use reads::Reads;
pub(crate) use votes::Votes;

#[derive(Clone)]
pub(crate) struct Oracle {
    history: History,
    votes: Votes,
    pub(crate) reads: Reads,
    /// Every configuration that the cluster has had, with the index of the entry that created it.
    configurations: Vec<(Index, Configuration)>,
    /// The last change that any member has applied, even if it changed nothing.
    last_change: Index,
    /// One bit for each member that ever belonged to a configuration.
    known: u32,
    /// The status of each member after its last step.
    seen: Vec<Option<Status>>,
}

impl Oracle {
    pub(crate) fn new(initial: &State) -> Oracle {
        Oracle {
            history: History::new(initial.position),
            votes: Votes::default(),
            reads: Reads::default(),
            configurations: vec![(initial.position.index, initial.configuration.clone())],
            last_change: initial.position.index,
            known: bits(&initial.configuration),
            seen: Vec::new(),
        }
    }

    /// All that has happened in the cluster, without the members' current status.
    pub(crate) fn record(&self) -> impl Hash {
        let Oracle { history, votes, reads, configurations, last_change, known, seen: _ } = self;
        (history, votes, reads, configurations, last_change, known)
    }

    /// Takes the member's current status as the one before its next step.
    pub(crate) fn resume(&mut self, member: &Member) {
        self.seen[member.life.member] = Some(member.status());
    }

    /// The newest configuration that any member has applied, and the index of its entry.
    pub(crate) fn configuration(&self) -> (Index, &Configuration) {
        let (index, configuration) = &self.configurations[self.configurations.len() - 1];
        (*index, configuration)
    }

    /// Whether the newest configuration is sealed: another change follows it, so any log with both
    /// changes proves that the configuration is committed.
    pub(crate) fn is_sealed(&self) -> bool {
        self.last_change > self.configuration().0
    }

    /// Whether this member belongs to the newest configuration, or belonged to an earlier one.
    pub(crate) fn knows(&self, node: NodeId) -> bool {
        self.known & (1 << node.0) != 0
    }

    /// The highest index that any member knows to be committed.
    pub(crate) fn committed(&self) -> Index {
        self.history.committed()
    }

    /// The number of committed entries in whose place a later leader had created another one.
    pub(crate) fn overruled(&self) -> u64 {
        self.history.overruled()
    }

    /// Checks a member that has started from its disk.
    pub(crate) fn started(&mut self, member: &Member) -> Checked {
        let now = member.status();
        let slot = member.life.member;
        if self.seen.len() <= slot {
            self.seen.resize(slot + 1, None);
        }
        self.seen[slot] = None;
        let disk = &member.disk;
        ensure!(now.last == disk.last(), "starts with a log to {}, not {}", now.last, disk.last());
        // A member with a corrupt log starts a new term.
        ensure!(
            now.term == disk.hard_state.term || disk.damage.is_some(),
            "starts in term {}, not {}",
            now.term,
            disk.hard_state.term
        );
        ensure!(now.role == Role::Follower, "starts as {:?}", now.role);
        if now.commit > member.state.position.index {
            self.check_commit(member, &now)?;
        }
        self.seen[slot] = Some(now);
        Ok(())
    }

    /// Checks a member after an input or an output.
    pub(crate) fn stepped(&mut self, members: &[Member], slot: usize) -> Checked {
        let member = &members[slot];
        let now = member.status();
        let Some(old) = self.seen[slot] else { return Ok(()) };
        ensure!(old.term <= now.term, "term fell from {} to {}", old.term, now.term);
        ensure!(old.commit <= now.commit, "commit fell from {} to {}", old.commit, now.commit);
        ensure!(old.applied <= now.applied && old.handed_out <= now.handed_out, "applied fell");
        ensure!(
            now.applied <= now.handed_out && now.handed_out <= now.commit,
            "applied {}, handed out {}, commit {}",
            now.applied,
            now.handed_out,
            now.commit
        );
        ensure!(now.commit <= now.last.index, "commit {}, log to {}", now.commit, now.last);
        let disk = &member.disk;
        ensure!(
            now.persisted <= disk.last().index,
            "reports {} as durable, but the disk has {}",
            now.persisted,
            disk.last()
        );
        ensure!(
            disk.hard_state.term <= now.term,
            "in term {}, the disk in {}",
            now.term,
            disk.hard_state.term
        );
        ensure!(
            member.configuration() == &member.state.configuration,
            "counts {:?}, applied is {:?}",
            member.configuration(),
            member.state.configuration
        );
        if now.role == Role::Leader && (old.role != Role::Leader || old.term != now.term) {
            self.elected(member, &now)?;
        }
        if now.commit > old.commit {
            // A commit in a later term does not count: the member's own leader may lack the entry.
            if now.commit > self.history.committed_before(now.term.next()).index {
                let led = old.role == Role::Leader || now.role == Role::Leader;
                self.committed_first(members, slot, led)?;
            }
            self.check_commit(member, &now)?;
        }
        self.seen[slot] = Some(now);
        Ok(())
    }

    /// Checks a new leader: Election Safety and Leader Completeness (figure 3 of the paper).
    fn elected(&mut self, member: &Member, now: &Status) -> Checked {
        let (slot, term) = (member.life.member, now.term);
        self.votes.elected(term, slot)?;
        let configuration = &member.state.configuration;
        ensure!(
            has_quorum(configuration, |voter| self.votes.durable(term, voter) == Some(slot)),
            "leads in term {term} without durable votes of a quorum of {configuration:?}: {:?}",
            self.votes.of(term)
        );
        let floor = self.history.committed_before(term);
        ensure!(
            member.agrees(floor.index, floor.term),
            "leads in term {term} without {floor}, committed before: log to {}, there {:?}",
            now.last,
            member.term_at(floor.index)
        );
        Ok(())
    }

    /// Checks the first member that knows of a commit, up to its term. It must be a leader that has
    /// counted a quorum.
    fn committed_first(&mut self, members: &[Member], slot: usize, led: bool) -> Checked {
        let member = &members[slot];
        let Status { commit, term, .. } = member.status();
        ensure!(led, "commits {commit} in term {term}, before any leader up to that term did");
        ensure!(
            member.term_at(commit) == Some(term),
            "commits {commit} of term {:?} by counting in term {term} (section 5.4.2)",
            member.term_at(commit)
        );
        let configuration = &member.state.configuration;
        let position = Position::new(commit, term);
        ensure!(
            has_quorum(configuration, |voter| members[voter].disk.held(position)),
            "commits {position}, which is durable on no quorum of {configuration:?}: {:?}",
            configuration
                .members()
                .iter()
                .map(|node| (node.0, members[node.0 as usize - 1].disk.last()))
                .collect::<Vec<_>>()
        );
        for other in members.iter().filter(|other| other.is_up()) {
            let status = other.status();
            let behind = status.role == Role::Leader && status.term > term;
            ensure!(
                !behind || other.agrees(commit, term),
                "commits {position}, which member {} does not hold, leader of term {}",
                status.id,
                status.term
            );
        }
        self.history.commit(position, |index| member.term_at(index))
    }

    /// Checks that the member's commit index refers to an entry that the cluster has committed.
    fn check_commit(&self, member: &Member, now: &Status) -> Checked {
        let term = self.history.committed_term(now.commit);
        ensure!(
            term.is_some_and(|term| member.agrees(now.commit, term)),
            "commits {} of term {:?}, the cluster committed term {term:?} there",
            now.commit,
            member.term_at(now.commit)
        );
        Ok(())
    }

    /// Checks an outgoing message: everything that it claims must be durable.
    pub(crate) fn sent(
        &mut self,
        members: &[Member],
        slot: usize,
        message: &RaftMessage,
    ) -> Checked {
        let member = &members[slot];
        let (term, to) = (message.term, message.to.0 as usize - 1);
        ensure!(term <= member.status().term, "sends a message in term {term}, ahead of its own");
        match &message.body {
            Rpc::Vote { .. } => ensure!(
                self.votes.durable(term, slot) == Some(slot),
                "campaigns in term {term} before its own vote is durable"
            ),
            Rpc::VoteResponse { granted: true, .. } => {
                ensure!(member.disk.damage.is_none(), "votes before its log is recovered");
                ensure!(
                    self.votes.durable(term, slot) == Some(to),
                    "votes for {} in term {term}, durable is {:?}",
                    message.to,
                    self.votes.durable(term, slot).map(|slot| slot + 1)
                );
            }
            Rpc::Append { previous, entries, commit } => {
                self.check_leads(slot, message)?;
                ensure!(*commit <= self.committed(), "sends the uncommitted index {commit}");
                let mut before = previous.term;
                let created_by = Some(member.status().applied);
                for entry in entries {
                    self.history.saw(entry, before, created_by)?;
                    before = entry.term;
                }
            }
            Rpc::Heartbeat { commit, .. } => {
                self.check_leads(slot, message)?;
                ensure!(*commit <= self.committed(), "sends the uncommitted index {commit}");
            }
            Rpc::TimeoutNow | Rpc::ReadIndexResponse { .. } => self.check_leads(slot, message)?,
            Rpc::ReadIndex { .. } => ensure!(
                member.disk.damage.is_none() || !crate::shortcuts::allows_short_read(message),
                "confirms its leader with a read before its log is recovered"
            ),
            Rpc::AppendResponse { matched, counts_for_quorum } => {
                let recovered = member.disk.damage.is_none();
                ensure!(
                    recovered || !counts_for_quorum,
                    "acknowledges before its log is recovered"
                );
                self.check_acknowledged(members, slot, term, *matched)?;
            }
            _ => {}
        }
        Ok(())
    }

    fn check_leads(&self, slot: usize, message: &RaftMessage) -> Checked {
        ensure!(
            self.votes.leader(message.term) == Some(slot),
            "acts as the leader of term {}, which is {:?}",
            message.term,
            self.votes.leader(message.term).map(|slot| slot + 1)
        );
        Ok(())
    }

    /// Checks that an acknowledged entry is durable and equal to the leader's.
    fn check_acknowledged(
        &self,
        members: &[Member],
        slot: usize,
        term: Term,
        matched: Index,
    ) -> Checked {
        let disk = &members[slot].disk;
        ensure!(matched <= disk.last().index, "acknowledges {matched}, durable is {}", disk.last());
        let leader = self.votes.leader(term).map(|leader| &members[leader]);
        let leader = leader.filter(|leader| {
            leader.is_up() && leader.status().role == Role::Leader && leader.status().term == term
        });
        let theirs = leader.and_then(|leader| leader.term_at(matched));
        if let (Some(ours), Some(theirs)) = (disk.term_at(matched), theirs) {
            ensure!(
                ours == theirs,
                "acknowledges {matched} of term {ours}, the leader of {term} has term {theirs}"
            );
        }
        Ok(())
    }

    /// Checks a term and vote that became durable: one vote per term, across restarts.
    pub(crate) fn durable_vote(&mut self, slot: usize, old: HardState, new: HardState) -> Checked {
        ensure!(old.term <= new.term, "the durable term falls from {} to {}", old.term, new.term);
        if let Some(candidate) = new.vote {
            self.votes.give(new.term, slot, candidate.0 as usize - 1)?;
        }
        Ok(())
    }

    /// Checks entries that are about to be truncated and replaced by entries of term `by`. None may
    /// have been committed up to that term, because that term's leader has all such entries. (A
    /// member that was partitioned may act on a delayed message from that leader, even though a
    /// later leader has committed the entries being truncated.)
    pub(crate) fn truncating(&self, member: &Member, from: Index, by: Term) -> Checked {
        let safe = self.history.committed_before(by.next());
        ensure!(
            from > safe.index || member.disk.term_at(from) != self.history.committed_term(from),
            "truncates at {from} for an entry of term {by}, {safe} is committed"
        );
        Ok(())
    }

    /// Checks an entry that was appended to a durable log.
    pub(crate) fn durable_entry(
        &mut self,
        member: &Member,
        entry: &Entry,
        applied: Index,
    ) -> Checked {
        let last = member.disk.last();
        ensure!(entry.index == last.index.next(), "persists {} after {last}", entry.position());
        ensure!(
            entry.term <= member.disk.hard_state.term,
            "persists {} in durable term {}",
            entry.position(),
            member.disk.hard_state.term
        );
        let created_by =
            (self.votes.leader(entry.term) == Some(member.life.member)).then_some(applied);
        self.history.saw(entry, last.term, created_by)?;
        match member.disk.last_change() {
            Some(earlier) if entry.kind == EntryKind::Configuration => {
                self.history.check_change(entry.position(), earlier)
            }
            _ => Ok(()),
        }
    }

    /// Checks an entry that is returned for applying: it must be the next one, and committed.
    pub(crate) fn handed_out(&self, member: &Member, entry: &Entry) -> Checked {
        ensure!(
            entry.index == member.handed.next(),
            "delivers {} after {}",
            entry.index,
            member.handed
        );
        let behind = member.to_apply.back().is_some_and(|e| e.kind == EntryKind::Configuration);
        ensure!(!behind, "delivers {} after a pending change", entry.index);
        self.history.check_committed(entry)
    }

    /// Checks State Machine Safety: all members that have applied an entry have the same state.
    /// Returns whether this member is the first.
    pub(crate) fn applied(&mut self, state: &State, effect: &Effect) -> Checked<bool> {
        let index = state.position.index;
        let first = self.history.applied(index, state.digest)?;
        if matches!(effect, Effect::Changed(_) | Effect::Rejected) {
            self.last_change = self.last_change.max(index);
        }
        if let Effect::Written { key, .. } = *effect {
            self.reads.written(key, state.registers[key]);
        }
        if first && matches!(effect, Effect::Changed(_)) {
            let old = self.configuration().1;
            ensure!(
                quorums_overlap(old, &state.configuration),
                "a quorum of {old:?} misses one of {:?}",
                state.configuration
            );
            self.configurations.push((index, state.configuration.clone()));
            self.known |= bits(&state.configuration);
        }
        Ok(first)
    }

    /// Checks a snapshot that is about to replace a member's state.
    pub(crate) fn installing(&self, member: &Member, install: &Install) -> Checked {
        let (position, status) = (install.position, member.status());
        ensure!(
            position.index > status.applied,
            "installs a snapshot at {position}, applied is {}",
            status.applied
        );
        ensure!(
            self.history.committed_term(position.index) == Some(position.term),
            "installs a snapshot at {position}, which is not committed"
        );
        Ok(())
    }

    /// Checks a member that considers its corrupt log recovered.
    pub(crate) fn recovered(&self, member: &Member, damage: Damage) -> Checked {
        let disk = &member.disk;
        ensure!(
            disk.holds(damage.committed),
            "reports recovery at {} without {}, which was committed before the corruption",
            disk.last(),
            damage.committed
        );
        Ok(())
    }

    /// Checks a promotion that a leader has accepted. The learner must hold everything that was
    /// committed two election timeouts ago, unless it has lost that since it acknowledged it.
    pub(crate) fn promoting(
        &self,
        members: &[Member],
        slot: usize,
        change: &ConfChange,
    ) -> Checked {
        let steps = match change {
            ConfChange::Simple(step) => std::slice::from_ref(step),
            ConfChange::Joint { steps, .. } => steps,
            ConfChange::Noop | ConfChange::Leave => &[],
            other => panic!("the simulation does not propose {other:?}"),
        };
        let leader = &members[slot];
        for step in steps {
            let ChangeStep::AddVoter(node) = *step else { continue };
            let learner = &members[node.0 as usize - 1];
            ensure!(
                !leader.state.configuration.is_learner(node)
                    || learner.disk.reached(leader.settled.0),
                "promotes {node}, which holds {}, long after {} was committed",
                learner.disk.last(),
                leader.settled.0
            );
        }
        Ok(())
    }

    /// Checks a change of voters that a leader has accepted. A quorum of the new voters must have
    /// sent it a message recently. A single voter may always add others.
    pub(crate) fn changing(
        &self,
        leader: &Member,
        seen: &Configuration,
        next: &Configuration,
    ) -> Checked {
        let me = leader.life.member;
        let since = leader.ticks.saturating_sub(u64::from(leader.config.election_ticks));
        let speaks =
            |voter: usize| voter == me || leader.spoke[voter].is_some_and(|at| at >= since);
        let grows = seen.voters() == [NodeId(me as u64 + 1)] && next.voters().len() > 1;
        ensure!(
            grows || seen.voters() == next.voters() || has_quorum(next, speaks),
            "changes {seen:?} to {next:?} without an active quorum"
        );
        Ok(())
    }

    /// The last position that is known to be committed.
    pub(crate) fn committed_position(&self) -> Position {
        let index = self.committed();
        Position::new(index, self.history.committed_term(index).unwrap_or_default())
    }

    /// Checks that a leader steps down when it has not heard from a quorum in time (check-quorum).
    /// Time is measured on the leader's own clock, from each peer's last message.
    pub(crate) fn check_contact(&self, member: &Member) -> Checked {
        let status = member.status();
        if !member.config.check_quorum || status.role != Role::Leader {
            return Ok(());
        }
        let since = member.ticks.saturating_sub(2 * u64::from(member.config.election_ticks) + 1);
        let heard = |voter: usize| voter == member.life.member || member.heard[voter] >= since;
        ensure!(
            has_quorum(&member.state.configuration, heard),
            "still leads in term {} without hearing from a quorum",
            status.term
        );
        Ok(())
    }
}

/// The members of a configuration, one bit for each.
fn bits(configuration: &Configuration) -> u32 {
    configuration.members().iter().fold(0, |bits, node| bits | 1 << node.0)
}

/// Whether the members that agree are a majority of the voters, and of the outgoing ones if there
/// are any.
pub(crate) fn has_quorum(configuration: &Configuration, agrees: impl Fn(usize) -> bool) -> bool {
    let majority = |voters: &[NodeId]| {
        let agreeing = voters.iter().filter(|node| agrees(node.0 as usize - 1)).count();
        2 * agreeing > voters.len()
    };
    let outgoing = configuration.outgoing();
    majority(configuration.voters()) && (outgoing.is_empty() || majority(outgoing))
}

/// Whether every quorum of one configuration overlaps with every quorum of the other. Tries all
/// subsets of members: the complement of a quorum of one must never be a quorum of the other.
fn quorums_overlap(one: &Configuration, other: &Configuration) -> bool {
    let mut members = one.members();
    members.extend(other.members());
    members.sort_unstable();
    members.dedup();
    let slot = |node: usize| members.iter().position(|m| m.0 as usize - 1 == node).unwrap_or(31);
    (0_u32..1 << members.len()).all(|set| {
        let inside = has_quorum(one, |node| set & (1 << slot(node)) != 0);
        let outside = has_quorum(other, |node| set & (1 << slot(node)) == 0);
        !(inside && outside)
    })
}
