//! What processes tell each other about themselves.

use revd_raft::{Index, Position, Term};
use xxhash_rust::xxh3::Xxh3;

use crate::identity::Incarnations;
use crate::raft_log::vote::Identity;
use crate::state::members::Member;

/// The number at the end of a name: 2 for `etcd-2`.
#[must_use]
pub fn ordinal(name: &str) -> Option<u32> {
    name[name.trim_end_matches(|c: char| c.is_ascii_digit()).len()..].parse().ok()
}

/// The id of the cluster that these founders, in the order of their ordinals, found on a snapshot.
pub(super) fn cluster_id(founders: impl Iterator<Item = u64>, snapshot: Option<u64>) -> u64 {
    let mut hash = Xxh3::new();
    founders.chain([snapshot.unwrap_or_default()]).for_each(|it| hash.update(&it.to_le_bytes()));
    hash.digest()
}

/// The settings of one process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Process {
    /// The name, which ends in the ordinal.
    pub name: String,
    /// A random number that tells two processes with one name apart.
    pub nonce: u64,
    /// The advertised peer URLs.
    pub peer_urls: Vec<String>,
    /// The configured number of members.
    pub size: u32,
    /// The members with this and higher ordinals are read replicas.
    pub voters_max: Option<u32>,
    /// Identifies the snapshot that this process would restore as a founder.
    pub snapshot: Option<u64>,
    /// Orders that snapshot among those of the other founders: its revision, and then a number that
    /// grows within a revision. `None` if the operator has chosen the snapshot.
    pub snapshot_rank: Option<(i64, u64)>,
}

impl Process {
    /// A process that has no snapshot to restore.
    #[must_use]
    pub const fn new(name: String, nonce: u64, peer_urls: Vec<String>, size: u32) -> Self {
        Self { name, nonce, peer_urls, size, voters_max: None, snapshot: None, snapshot_rank: None }
    }

    /// The number of members that are to vote.
    #[must_use]
    pub fn voters(&self) -> u32 {
        self.voters_max.map_or(self.size, |max| max.min(self.size))
    }

    pub(super) fn is_to_vote(&self) -> bool {
        self.ordinal() < self.voters()
    }

    /// A name without an ordinal is outside of every size.
    pub(super) fn ordinal(&self) -> u32 {
        ordinal(&self.name).unwrap_or(u32::MAX)
    }
}

/// Whether a member's data has a place in the deployment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The member serves clients, or is about to.
    Serving,
    /// It has served here before, but must first compare its data with that of the others.
    Waiting,
    /// Its data directory was restored, or has last run in another deployment. It is not open.
    New,
}

/// What a member knows about itself and its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberView {
    /// The ids of the cluster and of this member.
    pub identity: Identity,
    /// How often the cluster was reduced to one member by force.
    pub generation: u64,
    /// Empty until a member that has joined receives the log.
    pub members: Vec<Member>,
    /// The members whose removal is sealed, so that their votes are no longer needed.
    pub removed: Vec<u64>,
    /// The leader's id, or 0.
    pub leader: u64,
    /// Whether the member has only the data from its founding, which another one would give it too.
    pub is_unused: bool,
    /// Whether it serves.
    pub standing: Standing,
    /// `None` while the member is being created.
    pub incarnations: Option<Incarnations>,
    /// The last entry in its log.
    pub last: Position,
}

impl MemberView {
    /// The view of a member that knows no leader.
    #[must_use]
    pub const fn new(identity: Identity, members: Vec<Member>) -> Self {
        Self {
            identity,
            generation: 0,
            members,
            removed: Vec::new(),
            leader: 0,
            is_unused: false,
            standing: Standing::Serving,
            incarnations: None,
            last: Position::new(Index(0), Term(0)),
        }
    }

    /// The view of a member that is [new here](Standing::New). `random` stands for the incarnation
    /// that it will get.
    #[must_use]
    pub fn of_new(identity: Identity, random: u64) -> Self {
        let incarnations = Some(Incarnations::new(random.max(1)));
        Self { standing: Standing::New, incarnations, ..Self::new(identity, Vec::new()) }
    }

    /// Whether exactly these members have founded the cluster by themselves, on this
    /// [snapshot](Process::snapshot).
    #[must_use]
    pub fn is_founded_on(&self, snapshot: Option<u64>) -> bool {
        let mut founders: Vec<&Member> = self.members.iter().collect();
        founders.sort_by_key(|member| ordinal(&member.name));
        cluster_id(founders.iter().map(|member| member.id), snapshot) == self.identity.cluster
    }

    /// Whether this member knows the other one with another data directory.
    pub(super) fn rejects(&self, other: &Report) -> bool {
        other.cluster() == Some(self.identity.cluster)
            && self.incarnations.as_ref().is_some_and(|it| it.rejects(other.id, other.incarnation))
    }

    /// The same rule as in the handshake of peer streams.
    pub(super) fn has_removed(&self, other: &Report) -> bool {
        let is_listed = self.members.iter().any(|member| member.id == other.id);
        // A member that is not open, or lacks the log up to its addition, lacks its generation too.
        let is_incomplete = matches!(other.state, State::Member { .. }) && !other.lists(other.id);
        let is_outdated = other.generation < self.generation && !is_listed && !is_incomplete;
        match other.cluster() {
            Some(_) if self.rejects(other) => false,
            None => self.removed.contains(&other.id),
            Some(cluster) if cluster != self.identity.cluster => false,
            Some(_) => self.removed.contains(&other.id) || is_outdated,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// No data. `accepted` is the id of the cluster that the process has agreed to found.
    Empty { accepted: Option<u64> },
    /// A member, which may still be creating its files.
    Member { cluster: u64, members: Vec<Member>, has_leader: bool, has_removed_caller: bool },
    /// The data of a removed member.
    Removed { cluster: u64 },
}

/// A process's settings and state. Both a request and its response consist of a report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub(super) process: Process,
    pub(super) id: u64,
    pub(super) generation: u64,
    pub(super) state: State,
    pub(super) standing: Standing,
    pub(super) incarnation: Option<u64>,
    /// Whether the member knows the caller's member with another data directory.
    pub(super) rejects_caller: bool,
    /// The term and the index of the last entry in the log; zeros from an earlier release.
    pub(super) last: (u64, u64),
}

impl Report {
    /// The report of a process without data.
    pub(super) fn of_empty(process: &Process, id: u64, accepted: Option<u64>) -> Self {
        let view = MemberView::new(Identity { cluster: 0, member: id }, Vec::new());
        Self { state: State::Empty { accepted }, ..Self::of_member(process, &view, None) }
    }

    /// The report of a member: a request, or the response to the request `caller`.
    #[must_use]
    pub fn of_member(process: &Process, view: &MemberView, caller: Option<&Self>) -> Self {
        let state = State::Member {
            cluster: view.identity.cluster,
            members: view.members.clone(),
            has_leader: view.leader != 0,
            has_removed_caller: caller.is_some_and(|caller| view.has_removed(caller)),
        };
        Self {
            process: process.clone(),
            id: view.identity.member,
            generation: view.generation,
            state,
            standing: view.standing,
            incarnation: view.incarnations.as_ref().map(|known| known.own),
            rejects_caller: caller.is_some_and(|caller| view.rejects(caller)),
            last: (view.last.term.0, view.last.index.0),
        }
    }

    /// The report of a removed member, whose last view was `view`.
    #[must_use]
    pub fn of_removed(process: &Process, view: &MemberView) -> Self {
        let state = State::Removed { cluster: view.identity.cluster };
        Self { state, ..Self::of_member(process, view, None) }
    }

    /// The settings of the process.
    #[must_use]
    pub const fn process(&self) -> &Process {
        &self.process
    }

    /// The id of its member, or the one that it would get.
    #[must_use]
    pub const fn id(&self) -> u64 {
        self.id
    }

    /// The cluster whose data the process has.
    #[must_use]
    pub const fn cluster(&self) -> Option<u64> {
        match self.state {
            State::Empty { .. } => None,
            State::Member { cluster, .. } | State::Removed { cluster } => Some(cluster),
        }
    }

    /// Whether the process is a member of this cluster whose log ends after that of `view`.
    #[must_use]
    pub fn is_ahead_of(&self, view: &MemberView) -> bool {
        self.cluster() == Some(view.identity.cluster)
            && self.lists(self.id)
            && self.last > (view.last.term.0, view.last.index.0)
    }

    pub(super) fn lists(&self, id: u64) -> bool {
        matches!(&self.state, State::Member { members, .. } if members.iter().any(|m| m.id == id))
    }

    /// Whether the process is a member that knows a leader.
    #[must_use]
    pub const fn has_leader(&self) -> bool {
        matches!(self.state, State::Member { has_leader: true, .. })
    }

    pub(super) const fn has_removed_caller(&self) -> bool {
        matches!(self.state, State::Member { has_removed_caller: true, .. })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_has_just_joined_a_forced_cluster_is_not_outdated() {
        let view = |member, members| MemberView::new(Identity { cluster: 9, member }, members);
        let process = Process::new("a1".into(), 5, Vec::new(), 3);
        let report = |members| Report::of_member(&process, &view(7, members), None);
        let lagging = MemberView { generation: 1, ..view(1, Vec::new()) };
        assert!(!lagging.has_removed(&report(Vec::new())));
        assert!(lagging.has_removed(&report(vec![Member { id: 7, ..Member::default() }])));
    }

    #[test]
    fn the_ordinal_is_the_number_at_the_end_of_the_name() {
        let names = ["etcd-0", "v2-db12", "7", "ü1", "etcd", "1a", "", "a99999999999"];
        let expected = [Some(0), Some(12), Some(7), Some(1), None, None, None, None];
        assert_eq!(names.map(ordinal), expected);
    }
}
