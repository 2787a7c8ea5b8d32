//! [`StartError`]: the reasons why a server fails to start.

use std::path::PathBuf;

use revd_member::DriverError;
use revd_net::tls::TlsError;
use revd_replica::OpenError;
use revd_replica::RESTORE_OR_SALVAGE;

use crate::bootstrap::{DirectoryError, DiscoveryError, JoinError};
use crate::config::{ClusterError, Invalid};
use crate::transport::listen::ListenError;

/// Why a server could not start. Each message is one line for the operator, and refers to settings
/// by the flags of `revd`, after which the fields of [`Config`](crate::Config) are named.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The configuration is invalid, or needs a cargo feature that is disabled.
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// The data directory cannot be used.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// An etcd member's data cannot be imported.
    #[error("cannot import the data of the etcd member in {}: {error}", path.display())]
    Etcd {
        /// The data directory.
        path: PathBuf,
        /// The cause.
        #[source]
        error: revd_etcd::Error,
    },
    /// etcd has written to its files after this member imported them.
    #[error(
        "etcd has written to {path}/member after this revd member imported it, so the two differ. \
         To continue with etcd's data, remove vote, tree, wal and {mark} in {path}, and start \
         again; to continue with revd's, move {path}/member away and remove {mark}",
        mark = revd_etcd::MARK,
        path = path.display()
    )]
    EtcdWentOn {
        /// The data directory.
        path: PathBuf,
    },
    /// `Config::follow` is set, and the cluster has data that did not come from a live migration.
    #[error(
        "cannot begin a live migration: the cluster of the member in {} has keys, leases or users \
         of its own. To migrate, start all members with --follow on empty data directories; to \
         serve this data, remove --follow",
        path.display()
    )]
    FollowWithOwnData {
        /// The member's directory.
        path: PathBuf,
    },
    /// The member would start an empty cluster, although its settings show that data was meant.
    #[error("{0}")]
    Empty(String),
    /// The initial cluster is invalid.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// This member cannot join or bootstrap the cluster.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// Discovery did not find the other members.
    #[error(transparent)]
    Discovery(#[from] DiscoveryError),
    /// A certificate, key or other TLS file cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A file with the cluster's size, secret or snapshot, or with the root password, cannot be
    /// used.
    #[error("{0}")]
    File(String),
    /// A port is in use, or an address does not belong to this machine.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The member's files cannot be opened, or its threads not started.
    #[error("{0}{advice}", advice = advice(.0))]
    Driver(#[from] DriverError),
    /// The file descriptor limit is too low.
    #[error("file descriptor limit[{limit}] is too low; it must be above {reserved}")]
    Descriptors {
        /// The limit of the process.
        limit: u64,
        /// The descriptors reserved for the member's files and peer connections.
        reserved: u64,
    },
    /// The member stopped before it could serve.
    #[error("the member has stopped: {0}")]
    Stopped(String),
    /// The cluster has removed the member.
    #[error("the member has been permanently removed from the cluster")]
    Removed,
    /// The member has lost data, and must restart to recover from its peers.
    #[error("the member has lost data and has to be started again")]
    Lost,
    /// The member has lost data repeatedly, so an operator must check its machine.
    #[error("the member has lost data repeatedly; check its disk")]
    LostTooOften,
    /// The database is corrupt, and the member cannot recover from its peers.
    #[error(
        "{damage}; nothing was changed. This member cannot recover from its peers: {why}. {} \
         {RESTORE_OR_SALVAGE}",
        without_peers(why)
    )]
    Damaged {
        /// The corruption that was found.
        damage: OpenError,
        /// Why the peers cannot help.
        why: JoinError,
    },
    /// The member could not publish its name and client URLs to the cluster.
    #[error("cannot publish the member's attributes to the cluster: {0}")]
    Publish(String),
    /// A thread could not be started.
    #[error("cannot start the threads that serve connections: {0}")]
    Threads(#[from] std::io::Error),
    /// The task that opens the member's files panicked.
    #[error("opening the member failed: {0}")]
    Opening(#[from] tokio::task::JoinError),
}

fn advice(error: &DriverError) -> String {
    match error {
        DriverError::Open(OpenError::Corrupt { .. }) => {
            format!(". {}, {RESTORE_OR_SALVAGE}", crate::bootstrap::WITHOUT_VOTE)
        }
        DriverError::Open(error) if error.lost().is_some() => {
            format!("; use an intact member, or {RESTORE_OR_SALVAGE}")
        }
        _ => String::new(),
    }
}

fn without_peers(why: &JoinError) -> &'static str {
    match why {
        JoinError::Needed => {
            "If another voter had caught up, it has every acknowledged write: restart it with \
             --force-new-cluster, and add this member again with an empty data directory. A \
             learner may lack writes. Without such a voter,"
        }
        _ => "If it has intact peers, start them and list them in --initial-cluster. Otherwise",
    }
}
