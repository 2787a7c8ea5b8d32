//! Status reports that members exchange during a live migration: each member's limits, free disk
//! space, and which source cluster it can reach.

use std::sync::Arc;
use std::time::Duration;

use revd_member::peer_rpc::migration as peer;
use revd_replica::Member;
use serde_json::{Value, json};

use super::Migration;
use super::clients::Calls;
use crate::limits::truncate;

const REPORT_TIMEOUT: Duration = Duration::from_secs(3);
const ERROR_BYTES_MAX: usize = 1_024;

/// The flags that must have the same value on all members.
pub(super) const FLAGS: [&str; 3] =
    ["--quota-backend-bytes", "--max-request-bytes", "--max-txn-ops"];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Report {
    pub(super) has_follow: bool,
    /// The cluster id of the source, while the member reaches it.
    pub(super) source_cluster_id: Option<u64>,
    /// The values of [`FLAGS`]. The quota is 0 if there is none.
    pub(super) flags: [u64; 3],
    pub(super) used_bytes: u64,
    /// `None` if the file system does not report it.
    pub(super) free_bytes: Option<u64>,
    pub(super) calls: Calls,
    /// False for release 0.1.5.
    pub(super) counts_reads: bool,
    /// Why the member's last attempt to begin or replicate failed.
    pub(super) error: Option<String>,
}

/// Each member with its report, or with the reason why there is none.
pub(super) type Reports = Vec<(Member, Result<Report, String>)>;

impl Report {
    fn to_json(&self) -> Value {
        json!({
            "has_follow": self.has_follow,
            "source_cluster_id": self.source_cluster_id,
            "flags": self.flags,
            "used_bytes": self.used_bytes,
            "free_bytes": self.free_bytes,
            "watches": self.calls.watches,
            "keep_alives": self.calls.keep_alives,
            "keep_alives_started": self.calls.keep_alives_started,
            "reads_started": self.calls.reads_started,
            "reads_ended": self.calls.reads_ended,
            "error": self.error,
        })
    }

    fn from_json(json: &Value) -> Option<Self> {
        let flag = |n: usize| json["flags"][n].as_u64();
        Some(Self {
            has_follow: json["has_follow"].as_bool()?,
            source_cluster_id: json["source_cluster_id"].as_u64(),
            flags: [flag(0)?, flag(1)?, flag(2)?],
            used_bytes: json["used_bytes"].as_u64()?,
            free_bytes: json["free_bytes"].as_u64(),
            calls: Calls {
                watches: json["watches"].as_i64()?,
                keep_alives: json["keep_alives"].as_i64()?,
                keep_alives_started: json["keep_alives_started"].as_i64()?,
                reads_started: json["reads_started"].as_i64().unwrap_or(0),
                reads_ended: json["reads_ended"].as_i64().unwrap_or(0),
            },
            counts_reads: json["reads_started"].is_i64(),
            error: json["error"].as_str().map(str::to_owned),
        })
    }
}

/// Formats a member for an error message.
pub(super) fn name(member: &Member) -> String {
    match member.name.as_str() {
        "" => format!("member {:x}", member.id),
        name => format!("member {}", truncate(name, 64)),
    }
}

impl Migration {
    pub(super) fn serve_reports(&self) {
        let shared = Arc::downgrade(&self.0);
        peer::serve(&self.0.member, move || Some(Self(shared.upgrade()?).report().to_json()));
    }

    pub(super) fn report(&self) -> Report {
        let (shared, sizes) = (&*self.0, self.0.member.sizes());
        let max_request_bytes = shared.member.options().max_request_bytes;
        let max_txn_ops = shared.member.reloadable().max_txn_ops;
        let error = shared.last_error.lock().clone();
        Report {
            has_follow: shared.source.is_some(),
            source_cluster_id: shared.monitor.lock().reached_cluster(),
            flags: [sizes.quota.unsigned_abs(), max_request_bytes.into(), max_txn_ops.into()],
            used_bytes: sizes.db_in_use.unsigned_abs(),
            free_bytes: shared.free_space.least_bytes(vec![shared.dir.clone()]),
            calls: shared.forwarded.now(),
            counts_reads: true,
            error: error.map(|error| truncate(&error, ERROR_BYTES_MAX).into_owned()),
        }
    }

    async fn report_of(&self, id: u64) -> Result<Report, String> {
        if id == self.0.member.status().member_id {
            return Ok(self.report());
        }
        let silent = |why: &dyn std::fmt::Display| {
            format!("does not respond ({why}): start it, or remove it from the cluster")
        };
        let response =
            tokio::time::timeout(REPORT_TIMEOUT, peer::request(&self.0.member, id)).await;
        let json = response.map_err(|why| silent(&why))?.map_err(|why| silent(&why))?;
        let missing = || "has sent no report: wait until it has started".to_owned();
        json.as_ref().and_then(Report::from_json).ok_or_else(missing)
    }

    pub(super) async fn reports(&self) -> Reports {
        let members = self.0.member.members().to_vec();
        let reports = members.iter().map(|member| self.report_of(member.id));
        let reports = futures_util::future::join_all(reports).await;
        members.into_iter().zip(reports).collect()
    }

    /// Why the migration cannot begin, or why the leader cannot replicate.
    pub(super) async fn replication_error(&self) -> Option<String> {
        let status = self.0.member.status();
        match if self.has_begun() { status.leader } else { status.member_id } {
            0 => Some("this cluster has no leader".to_owned()),
            id => self.report_of(id).await.ok()?.error,
        }
    }
}
