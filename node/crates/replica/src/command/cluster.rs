//! The arguments of the commands that change the cluster itself.

use revd_api::etcdserverpb as pb;

/// One member of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// The id of the member. It never changes.
    pub id: u64,
    /// The name; empty until the member has started for the first time.
    pub name: String,
    /// The URLs at which other members reach this one.
    pub peer_urls: Vec<String>,
    /// The URLs at which clients reach this member; empty until it has started for the first time.
    pub client_urls: Vec<String>,
    /// Whether the member is a learner: it receives the log but does not vote.
    pub is_learner: bool,
    /// Whether it is a learner that serves clients. Release 0.1.5 drops this field, so it must not
    /// decide the outcome of an entry.
    pub is_read_replica: bool,
}

impl From<pb::Member> for Member {
    fn from(m: pb::Member) -> Self {
        Self {
            id: m.id,
            name: m.name,
            peer_urls: m.peer_urls,
            client_urls: m.client_urls,
            is_learner: m.is_learner,
            is_read_replica: m.is_read_replica,
        }
    }
}

impl From<Member> for pb::Member {
    fn from(m: Member) -> Self {
        Self {
            id: m.id,
            name: m.name,
            peer_urls: m.peer_urls,
            client_urls: m.client_urls,
            is_learner: m.is_learner,
            is_read_replica: m.is_read_replica,
        }
    }
}

/// Enables or cancels a downgrade to 0.1.1. Only 0.1.5 and earlier enable one. It is rejected
/// during a live migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DowngradeChange {
    /// Records the target version, and returns from token keys to a shared secret, which revokes
    /// all tokens. The next login creates the secret.
    Enable([u32; 3]),
    /// Removes the target version.
    Cancel,
}
