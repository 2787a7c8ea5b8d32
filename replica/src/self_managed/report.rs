//! What processes tell each other about themselves, and its encoding.

use prost::Message;
use revd_api::etcdserverpb as pb;
use xxhash_rust::xxh3::Xxh3;

use crate::{Identity, Member};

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
#[non_exhaustive]
pub struct Process {
    /// The name, which ends in the ordinal.
    pub name: String,
    /// A random number that tells two processes with one name apart.
    pub nonce: u64,
    /// The advertised peer URLs.
    pub peer_urls: Vec<String>,
    /// The configured number of members.
    pub size: u32,
    /// Identifies the snapshot that this process would restore as a founder.
    pub snapshot: Option<u64>,
}

impl Process {
    /// A process that has no snapshot to restore.
    #[must_use]
    pub const fn new(name: String, nonce: u64, peer_urls: Vec<String>, size: u32) -> Self {
        Self { name, nonce, peer_urls, size, snapshot: None }
    }

    /// A name without an ordinal is outside of every size.
    pub(super) fn ordinal(&self) -> u32 {
        ordinal(&self.name).unwrap_or(u32::MAX)
    }
}

/// What a member knows about itself and its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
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
}

impl MemberView {
    /// The view of a member that knows no leader.
    #[must_use]
    pub const fn new(identity: Identity, members: Vec<Member>) -> Self {
        Self { identity, generation: 0, members, removed: Vec::new(), leader: 0, is_unused: false }
    }

    /// Whether exactly these members have founded the cluster by themselves, on this
    /// [snapshot](Process::snapshot).
    #[must_use]
    pub fn is_founded_on(&self, snapshot: Option<u64>) -> bool {
        let mut founders: Vec<&Member> = self.members.iter().collect();
        founders.sort_by_key(|member| ordinal(&member.name));
        cluster_id(founders.iter().map(|member| member.id), snapshot) == self.identity.cluster
    }

    /// The same rule as in the handshake of peer streams.
    pub(super) fn has_removed(&self, other: &Report) -> bool {
        let is_listed = self.members.iter().any(|member| member.id == other.id);
        let is_outdated = other.generation < self.generation && !is_listed;
        match other.cluster() {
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
}

impl Report {
    /// The report of a member: a request, or the response to the request `caller`.
    #[must_use]
    pub fn of_member(process: &Process, view: &MemberView, caller: Option<&Self>) -> Self {
        let state = State::Member {
            cluster: view.identity.cluster,
            members: view.members.clone(),
            has_leader: view.leader != 0,
            has_removed_caller: caller.is_some_and(|caller| view.has_removed(caller)),
        };
        let (id, generation) = (view.identity.member, view.generation);
        Self { process: process.clone(), id, generation, state }
    }

    /// The report of a removed member, whose last view was `view`.
    #[must_use]
    pub fn of_removed(process: &Process, view: &MemberView) -> Self {
        let state = State::Removed { cluster: view.identity.cluster };
        Self { state, ..Self::of_member(process, view, None) }
    }

    /// The cluster whose data the process has.
    #[must_use]
    pub const fn cluster(&self) -> Option<u64> {
        match self.state {
            State::Empty { .. } => None,
            State::Member { cluster, .. } | State::Removed { cluster } => Some(cluster),
        }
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

    /// Encodes the report as a protobuf message.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let Process { name, nonce, peer_urls, size, snapshot } = self.process.clone();
        let (id, generation) = (self.id, self.generation);
        let mut wire =
            Wire { name, nonce, peer_urls, size, snapshot, id, generation, ..Wire::default() };
        match &self.state {
            State::Empty { accepted } => (wire.state, wire.cluster) = (EMPTY, *accepted),
            State::Member { cluster, members, has_leader, has_removed_caller } => {
                (wire.state, wire.cluster) = (MEMBER, Some(*cluster));
                wire.members = members.iter().cloned().map(Into::into).collect();
                (wire.has_leader, wire.has_removed_caller) = (*has_leader, *has_removed_caller);
            }
            State::Removed { cluster } => (wire.state, wire.cluster) = (REMOVED, Some(*cluster)),
        }
        wire.encode_to_vec()
    }

    /// `None` if the report is malformed, or has a state that this release does not know. Such a
    /// process counts as silent, which is always safe.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let wire = Wire::decode(bytes).ok().filter(|wire| wire.id != 0)?;
        let Wire { name, nonce, peer_urls, size, snapshot, has_leader, has_removed_caller, .. } =
            wire;
        let members = wire.members.into_iter().map(Into::into).collect();
        let state = match (wire.state, wire.cluster) {
            (EMPTY, accepted) => State::Empty { accepted },
            (MEMBER, Some(cluster)) => {
                State::Member { cluster, members, has_leader, has_removed_caller }
            }
            (REMOVED, Some(cluster)) => State::Removed { cluster },
            _ => return None,
        };
        let process = Process { name, nonce, peer_urls, size, snapshot };
        Some(Self { process, id: wire.id, generation: wire.generation, state })
    }
}

const EMPTY: u32 = 1;
const MEMBER: u32 = 2;
const REMOVED: u32 = 3;

/// Consecutive releases exchange this message, so a tag never changes its meaning.
#[derive(Message)]
struct Wire {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(uint64, tag = "2")]
    nonce: u64,
    #[prost(string, repeated, tag = "3")]
    peer_urls: Vec<String>,
    #[prost(uint32, tag = "4")]
    size: u32,
    #[prost(uint64, optional, tag = "5")]
    snapshot: Option<u64>,
    #[prost(uint64, tag = "6")]
    id: u64,
    #[prost(uint64, tag = "7")]
    generation: u64,
    #[prost(uint32, tag = "8")]
    state: u32,
    #[prost(uint64, optional, tag = "9")]
    cluster: Option<u64>,
    #[prost(message, repeated, tag = "10")]
    members: Vec<pb::Member>,
    #[prost(bool, tag = "11")]
    has_leader: bool,
    #[prost(bool, tag = "12")]
    has_removed_caller: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ordinal_is_the_number_at_the_end_of_the_name() {
        let names = ["etcd-0", "v2-db12", "7", "ü1", "etcd", "1a", "", "a99999999999"];
        let expected = [Some(0), Some(12), Some(7), Some(1), None, None, None, None];
        assert_eq!(names.map(ordinal), expected);
    }

    #[test]
    fn the_encoding_is_stable_and_an_unknown_state_is_rejected() {
        let process = Process::new("a0".into(), 5, vec!["u".into()], 3);
        let view = MemberView::new(Identity { cluster: 9, member: 7 }, Vec::new());
        let report = Report::of_removed(&process, &view);
        let mut bytes = *b"\x0a\x02a0\x10\x05\x1a\x01u\x20\x03\x30\x07\x40\x03\x48\x09";
        assert_eq!(report.encode(), bytes);
        assert_eq!(Report::decode(&bytes), Some(report));
        bytes[14] = 4;
        assert_eq!(Report::decode(&bytes), None);
        assert_eq!(Report::decode(&[]), None);
    }
}
