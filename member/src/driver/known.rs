//! What a member knows of its cluster without asking anybody.

use std::sync::Arc;
use std::time::Duration;

use revd_replica::{Alarm, Member, MigrationState};

use super::handle::Handle;

/// How long a connection must have lasted to count for the health of the cluster (etcd's figure).
const SETTLED: Duration = Duration::from_secs(5);

impl Handle {
    /// The members of the cluster in the order of their ids.
    pub fn members(&self) -> Arc<Vec<Member>> {
        Arc::clone(&self.shared.facts.read().members)
    }

    pub(super) fn was_removed(&self, id: u64) -> bool {
        self.shared.facts.read().removed.binary_search(&id).is_ok()
    }

    /// How often the cluster has gone on with a single survivor.
    pub fn generation(&self) -> u64 {
        self.shared.facts.read().generation
    }

    /// Ids of the members that were removed, in order.
    pub fn removed(&self) -> Arc<Vec<u64>> {
        Arc::clone(&self.shared.facts.read().removed)
    }

    /// Whether a member is connected to this one. True for this member itself.
    pub fn is_connected(&self, id: u64) -> bool {
        id == self.status().member_id || self.presence().of(id).is_some()
    }

    /// Whether a member has been connected for long enough to count on it. True for this member
    /// itself.
    pub fn is_settled(&self, id: u64) -> bool {
        id == self.status().member_id
            || self.presence().of(id).is_some_and(|since| since >= SETTLED)
    }

    /// How many voters are settled, see [`Handle::is_settled`].
    pub fn settled_voters(&self) -> usize {
        let members = self.members();
        members.iter().filter(|member| !member.is_learner && self.is_settled(member.id)).count()
    }

    /// The standing alarms.
    pub fn alarms(&self) -> Arc<Vec<Alarm>> {
        Arc::clone(&self.shared.facts.read().alarms)
    }

    /// The cluster version, once it has been decided.
    pub fn cluster_version(&self) -> Option<Arc<str>> {
        self.shared.facts.read().cluster_version.clone()
    }

    /// Whether the cluster follows another one, so that nobody can change its keys, leases and
    /// users here.
    pub fn is_following(&self) -> bool {
        self.shared.facts.read().is_following
    }

    /// Whether the cluster has followed another one, and goes on alone.
    pub fn has_followed(&self) -> bool {
        self.shared.facts.read().has_followed
    }

    /// Whether the cluster has data that no live migration has brought, so that none can begin.
    pub fn has_own_data(&self) -> bool {
        self.shared.facts.read().has_own_data
    }

    /// The replicated state of the running or completed live migration. `None` if there never was
    /// one, or if an earlier release began it.
    pub fn migration(&self) -> Option<Arc<MigrationState>> {
        self.shared.facts.read().migration.clone()
    }
}
