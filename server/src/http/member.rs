//! What the endpoints need to know about the member.

use std::future::Future;

use revd_member::metric::{Family, Metric};
use revd_member::peer::LinkCounts;

use super::Verdicts;
use crate::grpc::Traffic;

/// A member as the endpoints see it.
pub trait Member: Clone + Send + Sync + 'static {
    /// What the member knows without waiting.
    fn facts(&self) -> MemberFacts;

    /// Numbers for `/metrics`.
    fn metrics(&self) -> Vec<Metric>;

    /// Numbers for `/metrics` that have labels.
    fn families(&self) -> Vec<Family> {
        Vec::new()
    }

    /// Whether the member is still starting, so that failed health checks are expected.
    fn is_starting(&self) -> bool {
        self.facts().starting.is_some()
    }

    /// Whether profiles of the process are served.
    fn has_profiles(&self) -> bool {
        false
    }

    /// The results of all health checks so far.
    fn verdicts(&self) -> &Verdicts;

    /// The other members, with counts of the connections with them.
    fn peers(&self) -> Vec<PeerNumbers>;

    /// Counts of the calls to the services.
    fn traffic(&self) -> &Traffic;

    /// Performs a read, a linearizable one unless `serializable`. An error is the text that a gRPC
    /// client would get.
    fn read(&self, serializable: bool) -> impl Future<Output = Result<(), String>> + Send;
}

/// What a member knows without asking another one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberFacts {
    /// Id of the cluster.
    pub cluster_id: u64,
    /// Id of this member.
    pub member_id: u64,
    /// What the start of the member is doing, until its files are open. The other facts are unknown
    /// until then.
    pub starting: Option<&'static str>,
    /// Id of the leader; 0 if none is known.
    pub leader: u64,
    /// The term of the present leader, or of the election in progress.
    pub term: u64,
    /// The last entry known to be committed.
    pub commit: u64,
    /// The last entry applied.
    pub applied: u64,
    /// Whether this member is a learner, which does not vote.
    pub is_learner: bool,
    /// The cluster version; `None` until it is decided.
    pub cluster_version: Option<String>,
    /// The alarms that stand: each with its member and etcd's number of its type. 1 is NOSPACE, 2
    /// is CORRUPT.
    pub alarms: Vec<(u64, i32)>,
    /// The revision of users and roles; 0 until the member's files are open.
    pub auth_revision: u64,
}

/// Another member, as this one sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeerNumbers {
    /// The member's id.
    pub id: u64,
    /// Whether the member is connected to this one.
    pub is_active: bool,
    /// Counts of the connections with the member.
    pub counts: LinkCounts,
}
