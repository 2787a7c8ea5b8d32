//! Supplies the health, metrics and version endpoints with the state of a running member.

use bytes::Bytes;
use revd_member::CallError;
use revd_member::metric::{Family, Metric, Value};
use revd_mvcc::Range;
use revd_replica::Alarm;
use revd_replica::self_managed::Reason;

use super::{ServerContext, checks};
use crate::config::Config;
use crate::errors;
use crate::grpc::Traffic;
use crate::migration::Migration;
use crate::observability::HealthResults;
use crate::observability::member::{Member, MemberFacts, PeerNumbers};
use crate::self_managed::MembershipStatus;
use crate::tls::ServerTls;

/// The metric family for those etcd feature gates that revd supports.
fn features(config: &Config) -> Family {
    let row = |name, is_enabled| {
        (format!("name=\"{name}\",stage=\"ALPHA\""), Value::Gauge(i64::from(is_enabled)))
    };
    Family {
        name: "etcd_server_feature_enabled",
        help: "Whether a feature is enabled.",
        rows: vec![
            row("LeaseCheckpoint", config.member.lease_checkpoint),
            row("LeaseCheckpointPersist", config.member.lease_checkpoint),
        ],
    }
}

fn free_space(ServerContext { config, free_space, .. }: &ServerContext) -> Option<Metric> {
    let dirs = config.wal_dir.iter().chain([&config.data_dir]);
    let free = free_space.least_bytes(dirs.cloned().collect())?;
    Some(Metric {
        name: "revd_disk_free_bytes",
        help: "Free space for the data directory, or for the WAL directory if that is less.",
        value: Value::Gauge(free.try_into().unwrap_or(i64::MAX)),
    })
}

impl Member for ServerContext {
    fn damage(&self) -> Option<String> {
        self.member.damage(false)
    }

    fn waits(&self) -> Option<String> {
        let detached = "this read replica cannot reach a leader, so it rejects clients; check that \
                        the voters run, and its links to their peer URLs";
        self.member.waits().or_else(|| self.member.is_detached().then(|| detached.to_owned()))
    }

    fn facts(&self) -> MemberFacts {
        let (status, alarms) = (self.member.status(), self.member.alarms());
        let alarm = |active: &Alarm| (active.member, i32::from(active.alarm.number()));
        MemberFacts {
            cluster_id: status.cluster_id,
            member_id: status.member_id,
            starting: None,
            leader: status.leader,
            term: status.raft_term,
            commit: status.commit,
            applied: status.applied,
            is_learner: status.is_learner,
            is_read_replica: status.is_read_replica,
            cluster_version: self.member.cluster_version().map(|version| version.to_string()),
            alarms: alarms.iter().map(alarm).collect(),
            auth_revision: self.member.permissions().auth().revision(),
        }
    }

    fn metrics(&self) -> Vec<Metric> {
        let mut all = self.member.metrics();
        all.extend(free_space(self));
        all.extend(self.tracer.iter().flat_map(|tracer| tracer.metrics()));
        all.extend(self.migration.iter().flat_map(Migration::metrics));
        all.extend(self.membership.iter().map(MembershipStatus::metric));
        all.extend(self.member.journal().into_iter().flat_map(|it| self.archive.metrics(it)));
        all
    }

    fn tenancy(&self) -> Option<&revd_replica::tenancy::Tenancy> {
        Some(self.member.tenancy())
    }

    fn waits_for(&self) -> Option<Reason> {
        self.membership.as_ref()?.reason()
    }

    fn failover_threshold(&self) -> Option<std::time::Duration> {
        Some(self.member.failover_threshold())
    }

    fn families(&self) -> Vec<Family> {
        let mut all = self.member.families();
        all.push(features(&self.config));
        all.extend(crate::observability::reloads::families());
        all.extend(self.tls.as_ref().map(ServerTls::family));
        all
    }

    fn is_starting(&self) -> bool {
        !self.member.has_had_leader()
    }

    fn has_profiles(&self) -> bool {
        self.config.profiling
    }

    fn verdicts(&self) -> &HealthResults {
        &self.verdicts
    }

    fn peers(&self) -> Vec<PeerNumbers> {
        let own = self.member.status().member_id;
        let ids = self.member.members();
        let others = ids.iter().map(|member| member.id).filter(|id| *id != own);
        let numbers = |id| PeerNumbers {
            id,
            is_active: self.member.connected_peers().of(id).is_some(),
            counts: self.member.peer_traffic().counts(id),
        };
        others.map(numbers).collect()
    }

    fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// Checks that the member can serve a read, by looking up a key that need not exist.
    async fn read(&self, serializable: bool) -> Result<(), String> {
        if !serializable {
            // Fail at once if the cluster has not formed yet, instead of blocking the probe.
            if !self.member.has_had_leader() {
                return Err(errors::EtcdError::NoLeader.text().to_owned());
            }
            // Unlike a client's read, a probe does not wait for a degraded member to recover.
            let barrier = tokio::select! {
                biased;
                () = self.member.wait_for_availability(false) => Err(CallError::Timeout),
                barrier = self.member.barrier() => barrier,
            };
            checks::unavailability(&self.member).map_or(Ok(()), Err)?;
            barrier.map_err(|error| errors::call_failed(error).message().to_owned())?;
            if checks::lacks_required_auth(&self.config, &self.member) {
                return Err(checks::AUTH_REQUIRED.to_owned());
            }
            // Only linearizable probes fail while a live migration is not ready. Liveness probes
            // are serializable, so a member that is still copying is not restarted.
            let ready = self.migration.iter().try_for_each(Migration::check_ready);
            ready.map_err(|error| error.to_string())?;
        }
        let range =
            Range { key: Bytes::from_static(b"\0"), limit: 1, keys_only: true, ..Range::default() };
        let text = |error| errors::read_failed(&self.member, error).message().to_owned();
        self.member.view().range(&range).map(drop).map_err(text)
    }
}
