//! Getters for what this member currently knows about its cluster: Raft status, members,
//! connectivity, alarms and live migration state. They wait neither for the member's event loop nor
//! for any peer.

use std::sync::Arc;
use std::time::Duration;

use revd_replica::{Alarm, Member, MigrationState};

use super::Handle;

/// How long a peer must have been connected to count as healthy. etcd uses the same value.
const SETTLED_AFTER: Duration = Duration::from_secs(5);

/// A member's Raft status, as of the last batch that it processed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The cluster ID, which is fixed at bootstrap.
    pub cluster_id: u64,
    /// This member's ID.
    pub member_id: u64,
    /// The leader's ID, or 0 if no leader is known.
    pub leader: u64,
    /// The term of the last applied entry, as reported in response headers and by the Status RPC.
    pub term: u64,
    /// The current Raft term: that of the leader, or of the election in progress.
    pub raft_term: u64,
    /// The commit index.
    pub commit: u64,
    /// The applied index.
    pub applied: u64,
    /// Whether this member is a learner, which does not vote.
    pub is_learner: bool,
    /// Whether it is a learner that serves clients.
    pub is_read_replica: bool,
}

impl Handle {
    /// Returns the Raft status as of the last batch.
    pub fn status(&self) -> Status {
        self.shared.cluster.read().status
    }

    /// Returns the members of the cluster, sorted by ID.
    pub fn members(&self) -> Arc<Vec<Member>> {
        Arc::clone(&self.shared.cluster.read().members)
    }

    pub(crate) fn was_removed(&self, id: u64) -> bool {
        self.shared.cluster.read().removed.binary_search(&id).is_ok()
    }

    /// Returns the cluster's generation: how many times it was reduced to a single member with
    /// `--force-new-cluster`.
    pub fn generation(&self) -> u64 {
        self.shared.cluster.read().generation
    }

    /// Returns the IDs of removed members, sorted.
    pub fn removed(&self) -> Arc<Vec<u64>> {
        Arc::clone(&self.shared.cluster.read().removed)
    }

    /// Returns whether a member is connected to this one. True for this member itself.
    pub fn is_connected(&self, id: u64) -> bool {
        id == self.status().member_id || self.connected_peers().of(id).is_some()
    }

    /// Returns whether a member has been continuously connected for at least 5 s. True for this
    /// member itself.
    pub fn is_settled(&self, id: u64) -> bool {
        id == self.status().member_id
            || self.connected_peers().of(id).is_some_and(|since| since >= SETTLED_AFTER)
    }

    /// Returns the number of voters for which [`Handle::is_settled`] is true.
    pub(crate) fn settled_voters(&self) -> usize {
        let members = self.members();
        members.iter().filter(|member| !member.is_learner && self.is_settled(member.id)).count()
    }

    /// Returns the active alarms.
    pub fn alarms(&self) -> Arc<Vec<Alarm>> {
        Arc::clone(&self.shared.cluster.read().alarms)
    }

    /// Returns the cluster version, once it has been decided.
    pub fn cluster_version(&self) -> Option<Arc<str>> {
        self.shared.cluster.read().cluster_version.clone()
    }

    /// Returns the target version, while a downgrade is enabled.
    pub fn downgrade_target(&self) -> Option<Arc<str>> {
        self.shared.cluster.read().downgrade_target.clone()
    }

    /// Returns whether a live migration is in progress. Until cutover, only the source cluster can
    /// change keys, leases and users.
    pub fn is_following(&self) -> bool {
        self.shared.cluster.read().is_following
    }

    /// Returns whether a live migration has been cut over to this cluster.
    pub fn has_followed(&self) -> bool {
        self.shared.cluster.read().has_followed
    }

    /// Returns whether the cluster has data that did not come from a live migration, which prevents
    /// one from starting.
    pub fn has_own_data(&self) -> bool {
        self.shared.cluster.read().has_own_data
    }

    /// Returns whether no leader has written to this member's log, which then ends in the term of
    /// the bootstrap or the restore.
    pub fn is_log_unused(&self) -> bool {
        self.shared.cluster.read().is_log_unused
    }

    /// Returns the position of the last entry in this member's Raft log.
    pub fn last_position(&self) -> revd_raft::Position {
        self.shared.cluster.read().last
    }

    /// Returns an index from which on this member's log differs from that of any copy, or of the
    /// original that it was copied from. Call it only after [`Handle::publish`] has succeeded.
    pub fn history_start(&self) -> u64 {
        let (generation, applied) = (self.generation(), self.status().applied);
        self.routes().deployment.admission().history_start(generation, applied)
    }

    /// Returns the replicated state of the running or completed live migration. `None` if there
    /// never was one, or if an earlier release started it.
    pub fn migration(&self) -> Option<Arc<MigrationState>> {
        self.shared.cluster.read().migration.clone()
    }
}
