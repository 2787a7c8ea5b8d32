//! What the members responded. Nothing here is a judgement, and nothing is secret.

use std::time::Duration;

use revd_api::etcdserverpb as pb;
use serde_json::Value;

use super::metrics::Metrics;

/// An observation, or the reason why it is missing.
pub(super) type Observed<T> = Result<T, String>;

pub(super) struct Cluster {
    pub(super) member_list: Observed<pb::MemberListResponse>,
    /// The listed members, and any endpoint that is not known to be one of them.
    pub(super) members: Vec<Member>,
    /// The highest commit index and revision that any member reported at first.
    pub(super) goal: Progress,
    /// How long each member had to reach the goal, and to find a leader.
    pub(super) patience: Duration,
    /// The Unix time in seconds.
    pub(super) now: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Contact {
    /// It serves gRPC, though it may have rejected the caller.
    Responds,
    Unreachable(String),
    NeverStarted,
    /// It belongs to the cluster with this ID, and not to the examined one.
    OtherCluster(u64),
    /// No URL is known to lead to it from this machine.
    NoAddress(String),
}

pub(super) struct Member {
    pub(super) url: String,
    pub(super) listed: Option<pb::Member>,
    pub(super) contact: Contact,
    pub(super) status: Observed<pb::StatusResponse>,
    pub(super) metrics: Observed<Metrics>,
    /// The page `/version`.
    pub(super) version: Observed<Value>,
    /// The command line, with secrets redacted.
    pub(super) arguments: Observed<Vec<String>>,
    pub(super) clock: Observed<ClockOffset>,
    /// The Unix time at which the certificate of `url` expires. `None` without TLS.
    pub(super) certificate_expiry: Observed<Option<i64>>,
    pub(super) hash: Observed<pb::HashKvResponse>,
    /// Each client URL that is not local, and whether it serves a caller without credentials.
    pub(super) public_urls: Vec<(String, Observed<bool>)>,
}

/// The bounds of how many seconds a member's clock is ahead of this machine's.
#[derive(Clone, Copy)]
pub(super) struct ClockOffset {
    pub(super) min: f64,
    pub(super) max: f64,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Progress {
    pub(super) has_leader: bool,
    pub(super) committed: u64,
    pub(super) applied: u64,
    pub(super) revision: i64,
}

/// The database's sizes in bytes. A quota that is not positive is no limit.
#[derive(Clone, Copy)]
pub(super) struct Space {
    pub(super) file: i64,
    pub(super) in_use: i64,
    pub(super) quota: i64,
}

impl Member {
    /// A member about which nothing is known.
    pub(super) fn new(url: String, contact: Contact) -> Self {
        let why = match &contact {
            Contact::Responds => "it was not asked",
            Contact::Unreachable(_) => "it does not respond",
            Contact::NeverStarted => "it has never started",
            Contact::OtherCluster(_) => "it belongs to another cluster",
            Contact::NoAddress(why) => why,
        };
        Self {
            status: Err(why.to_owned()),
            metrics: Err(why.to_owned()),
            version: Err(why.to_owned()),
            arguments: Err(why.to_owned()),
            clock: Err(why.to_owned()),
            certificate_expiry: Err(why.to_owned()),
            hash: Err(why.to_owned()),
            public_urls: Vec::new(),
            listed: None,
            contact,
            url,
        }
    }

    pub(super) fn responds(&self) -> bool {
        self.contact == Contact::Responds
    }

    pub(super) fn is_learner(&self) -> bool {
        self.listed.as_ref().is_some_and(|listed| listed.is_learner)
    }

    pub(super) fn name(&self) -> String {
        match &self.listed {
            Some(listed) if listed.name.is_empty() => format!("{:x}", listed.id),
            Some(listed) => listed.name.clone(),
            None => self.url.clone(),
        }
    }

    pub(super) fn header(&self) -> Option<pb::ResponseHeader> {
        self.status.as_ref().ok()?.header
    }

    pub(super) fn id(&self) -> Option<u64> {
        let from_metrics = || {
            let sample = self.metrics.as_ref().ok()?.samples("etcd_server_id").next()?;
            u64::from_str_radix(sample.label("server_id")?, 16).ok()
        };
        let listed = self.listed.as_ref().map(|listed| listed.id);
        listed.or_else(|| Some(self.header()?.member_id)).or_else(from_metrics)
    }

    pub(super) fn metric(&self, name: &str) -> Observed<i64> {
        self.metrics.as_ref()?.integer(name).ok_or_else(|| format!("/metrics lacks {name}"))
    }

    /// A metric in place of the status, which needs credentials.
    fn substitute(&self, name: &str) -> Observed<i64> {
        self.metric(name).map_err(|why| match &self.status {
            Err(first) if *first != why => format!("{first}; {why}"),
            _ => why,
        })
    }

    pub(super) fn progress(&self) -> Observed<Progress> {
        Ok(match &self.status {
            Ok(status) => Progress {
                has_leader: status.leader != 0,
                committed: status.raft_index,
                applied: status.raft_applied_index,
                revision: status.header.unwrap_or_default().revision,
            },
            Err(_) => Progress {
                has_leader: self.substitute("etcd_server_has_leader")? != 0,
                committed: self.substitute("etcd_server_proposals_committed_total")? as u64,
                applied: self.substitute("etcd_server_proposals_applied_total")? as u64,
                revision: self.substitute("etcd_debugging_mvcc_current_revision")?,
            },
        })
    }

    pub(super) fn space(&self) -> Observed<Space> {
        let (file, in_use, quota) = match &self.status {
            Ok(status) => (status.db_size, status.db_size_in_use, status.db_size_quota),
            Err(_) => (
                self.substitute("etcd_mvcc_db_total_size_in_bytes")?,
                self.substitute("etcd_mvcc_db_total_size_in_use_in_bytes")?,
                0,
            ),
        };
        // The status of etcd 3.4 and 3.5 has no quota.
        let quota =
            if quota == 0 { self.metric("etcd_server_quota_backend_bytes")? } else { quota };
        Ok(Space { file, in_use, quota })
    }

    pub(super) fn version_field(&self, name: &str) -> Option<&str> {
        self.version.as_ref().ok()?.get(name)?.as_str()
    }

    /// The metrics decide for revd 0.1.1, whose `/version` is the same as etcd's.
    pub(super) fn is_revd(&self) -> Observed<bool> {
        Ok(self.version_field("revd").is_some() || self.metrics.as_ref()?.0.contains("\nrevd_"))
    }

    /// The value of a flag on the command line. Variables and configuration files are not visible.
    pub(super) fn flag(&self, name: &str) -> Option<&str> {
        let arguments = self.arguments.as_ref().ok()?;
        arguments.iter().enumerate().rev().find_map(|(index, argument)| {
            match argument.strip_prefix('-')?.trim_start_matches('-').strip_prefix(name)? {
                "" => arguments.get(index + 1).map(String::as_str),
                rest => rest.strip_prefix('='),
            }
        })
    }
}
