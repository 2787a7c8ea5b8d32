//! What the members responded. Nothing here is a finding, and nothing is secret.

use std::time::Duration;

use revd_api::etcdserverpb as pb;
use serde_json::Value;

use super::Invocation;
use super::metrics::{Metrics, Sample};

const ALARMS_METRIC: &str = "etcd_debugging_server_alarms";

/// An observation, or the reason why it is missing.
pub type Observed<T> = Result<T, String>;

/// All observations of one examination.
pub struct Cluster {
    /// The most recent member list.
    pub member_list: Observed<pb::MemberListResponse>,
    /// The listed members, and any endpoint that is not known to be one of them.
    pub members: Vec<Member>,
    /// The highest commit index and revision that any member reported at first.
    pub goal: Progress,
    /// How long each member had to reach the goal, and to find a leader.
    pub catch_up_timeout: Duration,
    /// The Unix time in seconds.
    pub now: i64,
    /// What the commands in the remedies need.
    pub invocation: Invocation,
}

/// Whether a member was reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Contact {
    /// It serves gRPC, though it may have rejected the caller.
    Responds,
    /// It does not respond, for this reason.
    Unreachable(String),
    /// It was added, but has published no client URL.
    NeverStarted,
    /// It belongs to the cluster with this ID, and not to the examined one.
    OtherCluster(u64),
    /// No URL is known to lead to it from this machine.
    NoAddress(String),
}

/// The observations of one member.
pub struct Member {
    /// Its client URL.
    pub url: String,
    /// Its entry in the member list.
    pub listed: Option<pb::Member>,
    /// Whether it was reached.
    pub contact: Contact,
    /// Its status. If that is missing, the checks use the metrics.
    pub status: Observed<pb::StatusResponse>,
    /// The page `/metrics`.
    pub metrics: Observed<Metrics>,
    /// The page `/version`.
    pub version: Observed<Value>,
    /// The command line, with secrets redacted.
    pub arguments: Observed<Vec<String>>,
    /// Its own explanation of why it takes no part in the cluster, if it gives one.
    pub waits: Option<String>,
    /// Whether automatic compaction is known to be configured.
    pub compacts_automatically: bool,
    /// The offset of its clock.
    pub clock: Observed<ClockOffset>,
    /// The Unix time at which the certificate of `url` expires. `None` without TLS.
    pub certificate_expiry: Observed<Option<i64>>,
    /// The hash of its keys at the goal's revision.
    pub hash: Observed<pb::HashKvResponse>,
    /// Each client URL that is not local, and whether it serves a caller without credentials.
    pub public_urls: Vec<(String, Observed<bool>)>,
}

/// The bounds of how many seconds a member's clock is ahead of this machine's.
#[derive(Clone, Copy)]
pub struct ClockOffset {
    pub(super) min: f64,
    pub(super) max: f64,
}

/// A member's position in the Raft log.
#[derive(Clone, Copy, Default)]
pub struct Progress {
    /// Whether it knows a leader.
    pub has_leader: bool,
    /// Its commit index.
    pub committed: u64,
    /// Its applied index.
    pub applied: u64,
    /// The revision of its store.
    pub revision: i64,
}

/// The database's sizes in bytes. A quota that is not positive is no limit.
#[derive(Clone, Copy)]
pub struct Space {
    /// The size of the file.
    pub file: i64,
    /// The part of the file that holds data.
    pub in_use: i64,
    /// The space quota.
    pub quota: i64,
}

impl Cluster {
    /// Combines the observations. The goal must have been taken `catch_up_timeout` earlier,
    /// unless all members have reached it, or the usual delay of a follower is reported as lag.
    pub const fn new(
        member_list: Observed<pb::MemberListResponse>,
        members: Vec<Member>,
        goal: Progress,
        catch_up_timeout: Duration,
        now: i64,
    ) -> Self {
        let invocation = Invocation {
            flags: String::new(),
            knows_endpoints: false,
            has_endpoints_variable: false,
        };
        Self { member_list, members, goal, catch_up_timeout, now, invocation }
    }

    /// Whether any member that responds is connected to this one. `None` if none of them reports
    /// its connections.
    pub(super) fn is_connected(&self, member: &Member) -> Option<bool> {
        let id = format!("{:x}", member.listed.as_ref()?.id);
        let peers = self.members.iter().filter(|peer| peer.responds() && peer.listed.is_some());
        let pages = peers.filter_map(|peer| peer.metrics.as_ref().ok());
        let is_active = |it: Sample<'_>| it.label("Remote") == Some(&id) && it.value > 0.0;
        pages.map(|page| page.samples("etcd_network_active_peers").any(is_active)).max()
    }

    /// Whether the member runs, or nothing suggests otherwise.
    pub(super) fn may_run(&self, member: &Member) -> bool {
        matches!(member.contact, Contact::Responds | Contact::NoAddress(_))
            || member.waits.is_some()
            || self.is_connected(member) == Some(true)
    }

    /// Whether a member has a leader, so that a quorum has every acknowledged write.
    pub(super) fn has_leader(&self) -> bool {
        self.members.iter().any(|member| member.progress().is_ok_and(|it| it.has_leader))
    }

    /// Whether the members manage their membership themselves (`--cluster-peers`).
    pub(super) fn is_self_managed(&self) -> bool {
        self.members.iter().any(|member| member.metric("revd_membership_blocked").is_ok())
    }
}

impl ClockOffset {
    /// An offset between these numbers of seconds.
    pub const fn new(min: f64, max: f64) -> Self {
        Self { min, max }
    }
}

impl Progress {
    /// The highest commit index and revision of any member, for [`Cluster::goal`].
    pub fn highest(members: &[Member]) -> Self {
        let mut goal = Self::default();
        for progress in members.iter().filter_map(|member| member.progress().ok()) {
            goal.committed = goal.committed.max(progress.committed);
            goal.revision = goal.revision.max(progress.revision);
        }
        goal
    }
}

impl Member {
    /// A member about which nothing is known.
    pub fn new(url: String, contact: Contact) -> Self {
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
            waits: None,
            compacts_automatically: false,
            listed: None,
            contact,
            url,
        }
    }

    /// Whether it was reached.
    pub fn responds(&self) -> bool {
        self.contact == Contact::Responds
    }

    /// Whether it is listed as a learner.
    pub fn is_learner(&self) -> bool {
        self.listed.as_ref().is_some_and(|listed| listed.is_learner)
    }

    /// Whether it is a learner that serves clients. Release 0.1.5 shows that only in a metric.
    pub fn is_read_replica(&self) -> bool {
        self.listed.as_ref().is_some_and(|listed| listed.is_read_replica)
            || self.metric("revd_is_read_replica") == Ok(1)
    }

    /// Whether it is a learner that is not meant to stay one.
    pub(super) fn awaits_promotion(&self) -> bool {
        self.is_learner() && !self.is_read_replica()
    }

    /// Its name, or else its ID or URL.
    pub fn name(&self) -> String {
        match &self.listed {
            Some(listed) if listed.name.is_empty() => format!("{:x}", listed.id),
            Some(listed) => listed.name.clone(),
            None => self.url.clone(),
        }
    }

    /// The header of its status.
    pub fn header(&self) -> Option<pb::ResponseHeader> {
        self.status.as_ref().ok()?.header
    }

    /// Its ID, from the member list, the status or the metrics.
    pub fn id(&self) -> Option<u64> {
        let from_metrics = || {
            let sample = self.metrics.as_ref().ok()?.samples("etcd_server_id").next()?;
            u64::from_str_radix(sample.label("server_id")?, 16).ok()
        };
        let listed = self.listed.as_ref().map(|listed| listed.id);
        listed.or_else(|| Some(self.header()?.member_id)).or_else(from_metrics)
    }

    /// The first sample of a metric whose values are integers.
    pub fn metric(&self, name: &str) -> Observed<i64> {
        self.metrics.as_ref()?.integer(name).ok_or_else(|| format!("/metrics lacks {name}"))
    }

    /// A metric in place of the status, which needs credentials.
    fn substitute(&self, name: &str) -> Observed<i64> {
        self.metric(name).map_err(|why| match &self.status {
            Err(first) if *first != why => format!("{first}; {why}"),
            _ => why,
        })
    }

    /// Its position in the Raft log, from the status or the metrics.
    pub fn progress(&self) -> Observed<Progress> {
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

    /// Its sizes, from the status or the metrics.
    pub fn space(&self) -> Observed<Space> {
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

    /// The type of each alarm that it knows, and the ID of the member that it concerns.
    pub fn alarms(&self) -> Observed<Vec<(&str, u64)>> {
        match (&self.status, &self.metrics) {
            (Ok(status), _) => Ok(status.errors.iter().filter_map(|it| parse_alarm(it)).collect()),
            (Err(why), Ok(metrics)) => {
                let active = metrics.samples(ALARMS_METRIC).filter(|sample| sample.value > 0.0);
                let alarms = active.filter_map(|sample| {
                    let id = u64::from_str_radix(sample.label("server_id")?, 16).ok()?;
                    Some((sample.label("alarm_type")?, id))
                });
                let alarms: Vec<_> = alarms.collect();
                // Not every version of etcd has the metric, so its absence proves nothing.
                let is_complete = self.is_revd()? && metrics.text().contains(ALARMS_METRIC);
                if is_complete || !alarms.is_empty() { Ok(alarms) } else { Err(why.clone()) }
            }
            (Err(why), Err(_)) => Err(why.clone()),
        }
    }

    pub(super) fn version_field(&self, name: &str) -> Option<&str> {
        self.version.as_ref().ok()?.get(name)?.as_str()
    }

    /// The metrics decide if `/version` could not be read.
    pub(super) fn is_revd(&self) -> Observed<bool> {
        Ok(self.version_field("revd").is_some()
            || self.metrics.as_ref()?.text().contains("\nrevd_"))
    }

    /// The value of a flag on the command line. Variables and configuration files are not visible.
    pub fn flag(&self, name: &str) -> Option<&str> {
        let arguments = self.arguments.as_ref().ok()?;
        arguments.iter().enumerate().rev().find_map(|(index, argument)| {
            match argument.strip_prefix('-')?.trim_start_matches('-').strip_prefix(name)? {
                "" => arguments.get(index + 1).map(String::as_str),
                rest => rest.strip_prefix('='),
            }
        })
    }
}

/// Parses `memberID:1 alarm:NOSPACE`.
fn parse_alarm(error: &str) -> Option<(&str, u64)> {
    let field =
        |name: &str| error.split_once(name).and_then(|(_, rest)| rest.split_whitespace().next());
    Some((field("alarm:")?, field("memberID:").and_then(|id| id.parse().ok()).unwrap_or(0)))
}
