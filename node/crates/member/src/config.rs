//! The configuration of a member.

use std::time::Duration;

use revd_net::tls::Dialler;
use revd_replica::event_loop::{self, Limits, MemberOptions};

use crate::auto_compaction::AutoCompaction;
use crate::peer::Deployment;

/// The default storage quota in bytes: 2 GiB, as in etcd.
pub const DEFAULT_QUOTA: u64 = revd_mvcc::Quota::DEFAULT.bytes();

/// What a member keeps from its start to its stop. A single-member cluster needs no URLs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberConfig {
    /// The name of this member.
    pub name: String,
    /// The server version that the member reports. The first version that is published in a new
    /// cluster becomes the cluster version.
    pub version: String,
    /// The URLs that this member advertises to its peers.
    pub peer_urls: Vec<String>,
    /// The URLs that this member advertises to clients. May be empty.
    pub client_urls: Vec<String>,
    /// What the operator has chosen.
    pub options: MemberOptions,
    /// Opens connections to peers, with or without TLS.
    pub dialler: Dialler,
    /// What the settings say about the other members. With `None`, only the member list counts.
    pub deployment: Option<Deployment>,
    /// Whether `--force-new-cluster` is set, even if it has already acted and is ignored.
    pub has_force_flag: bool,
    /// Whether the members manage the membership themselves.
    pub is_self_managed: bool,
    /// Whether the member keeps its changes for an archiver, in its
    /// [journal](crate::Handle::journal).
    pub journal: bool,
}

impl MemberConfig {
    pub(crate) fn event_loop(&self, reloadable: &Reloadable) -> event_loop::Config {
        event_loop::Config {
            limits: reloadable.limits(),
            peer_urls: self.peer_urls.clone(),
            is_self_managed: self.is_self_managed,
            journal: self.journal,
            ..event_loop::Config::new(self.options.clone())
        }
    }
}

/// The settings that can change while a server runs. The defaults are those of `revd`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reloadable {
    /// The storage quota in bytes: 0 means the default, and a negative number no quota.
    pub quota_backend_bytes: i64,
    /// The auto-compaction mode and retention.
    pub auto_compaction: AutoCompaction,
    /// The pause between compaction steps, at most a day. With zero, it adapts to the duration of
    /// each step. A backlog or a lack of space shortens either.
    pub compaction_pause: Duration,
    /// The maximum number of learners in the cluster.
    pub max_learners: u32,
    /// The maximum number of operations in one branch of a transaction.
    pub max_txn_ops: u32,
    /// The client memory budget in bytes: 0 means half of the machine's memory, and a negative
    /// number no limit.
    pub max_client_bytes: i64,
}

impl Default for Reloadable {
    fn default() -> Self {
        Self {
            quota_backend_bytes: 0,
            auto_compaction: AutoCompaction::default(),
            compaction_pause: Duration::ZERO,
            max_learners: 1,
            max_txn_ops: 128,
            max_client_bytes: 0,
        }
    }
}

impl Reloadable {
    /// The storage quota in bytes; `None` if there is none.
    #[must_use]
    pub fn quota(&self) -> Option<u64> {
        match self.quota_backend_bytes {
            0 => Some(DEFAULT_QUOTA),
            bytes => u64::try_from(bytes).ok(),
        }
    }

    pub(crate) fn limits(&self) -> Limits {
        Limits {
            quota: self.quota(),
            auto_compaction: self.auto_compaction.retain(),
            compaction_pause: self.compaction_pause,
            max_learners: self.max_learners,
        }
    }
}
