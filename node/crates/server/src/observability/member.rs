//! The [`Member`] trait, through which the health and metrics endpoints read a member's state.

use std::future::Future;

use revd_member::metric::{Family, Metric};
use revd_member::peer::LinkCounts;
use revd_replica::self_managed::Reason;

use super::HealthResults;
use crate::grpc::Traffic;

/// The member state that the endpoints need.
pub(crate) trait Member: Clone + Send + Sync + 'static {
    /// The member's local status. Does not block.
    fn facts(&self) -> MemberFacts;

    /// The metrics without labels.
    fn metrics(&self) -> Vec<Metric>;

    /// The metrics with labels.
    fn families(&self) -> Vec<Family> {
        Vec::new()
    }

    /// The silence after which the member suspects a leader, once it has started.
    fn failover_threshold(&self) -> Option<std::time::Duration> {
        None
    }

    /// The quotas and limits, once it has started.
    fn tenancy(&self) -> Option<&revd_replica::tenancy::Tenancy> {
        None
    }

    /// Whether the member is still starting, so that failed health checks are expected.
    fn is_starting(&self) -> bool {
        self.facts().starting.is_some()
    }

    /// The data that the member cannot read, if any. Anyone may see the text, so it names no key.
    fn damage(&self) -> Option<String> {
        None
    }

    /// Why the member takes no part in its cluster, if it knows.
    fn waits(&self) -> Option<String> {
        None
    }

    /// What self-managed membership waits for, if anything.
    fn waits_for(&self) -> Option<Reason> {
        None
    }

    /// Whether `/debug/pprof` is enabled.
    fn has_profiles(&self) -> bool {
        false
    }

    /// The results of all health checks so far.
    fn verdicts(&self) -> &HealthResults;

    /// The peers, each with its network counters.
    fn peers(&self) -> Vec<PeerNumbers>;

    /// The gRPC call counters.
    fn traffic(&self) -> &Traffic;

    /// Performs a read, which is linearizable unless `serializable` is set. An error is the message
    /// that a gRPC client would get.
    fn read(&self, serializable: bool) -> impl Future<Output = Result<(), String>> + Send;
}

/// A member's local status, which needs no request to a peer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberFacts {
    /// Id of the cluster.
    pub cluster_id: u64,
    /// ID of this member.
    pub member_id: u64,
    /// The current startup step, until the member's files are open. While it is set, the other
    /// fields have their defaults.
    pub starting: Option<&'static str>,
    /// Id of the leader; 0 if none is known.
    pub leader: u64,
    /// The current Raft term.
    pub term: u64,
    /// The commit index.
    pub commit: u64,
    /// The applied index.
    pub applied: u64,
    /// Whether this member is a learner, which does not vote.
    pub is_learner: bool,
    /// Whether it is a learner that serves clients.
    pub is_read_replica: bool,
    /// The cluster version; `None` until it is decided.
    pub cluster_version: Option<String>,
    /// The active alarms, each as a member id and etcd's `AlarmType` number: 1 is NOSPACE, 2 is
    /// CORRUPT.
    pub alarms: Vec<(u64, i32)>,
    /// The auth revision; 0 until the member's files are open.
    pub auth_revision: u64,
}

/// The connection state and network counters of one peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PeerNumbers {
    /// The peer's member id.
    pub id: u64,
    /// Whether the peer is connected to this member.
    pub is_active: bool,
    /// The counters of traffic with the peer.
    pub counts: LinkCounts,
}
