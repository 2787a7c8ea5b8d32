//! [`StartError`]: the reasons why a server fails to start.

use std::error::Error;
use std::path::PathBuf;

use revd_member::DriverError;
use revd_net::tls::TlsError;
use revd_replica::OpenError;
use revd_replica::RESTORE_OR_SALVAGE;

use crate::bootstrap::{DirectoryError, DiscoveryError, JoinError};
use crate::config::setting_names::{self, FlagError};
use crate::config::{ClusterError, Invalid};
use crate::transport::listen::ListenError;

/// Why a server could not start. Each message is one line for the operator, and refers to settings
/// by their [`Config`](crate::Config) fields. The wrapped errors refer to them by flags.
#[derive(Debug)]
#[non_exhaustive]
pub enum StartError {
    /// The configuration is invalid, or needs a cargo feature that is disabled.
    Invalid(Invalid),
    /// The data directory cannot be used.
    Directory(DirectoryError),
    /// An etcd member's data cannot be imported.
    Etcd {
        /// The data directory.
        path: PathBuf,
        /// The cause.
        error: revd_etcd::Error,
    },
    /// etcd has written to its files after this member imported them.
    EtcdWentOn {
        /// The data directory.
        path: PathBuf,
    },
    /// `Config::follow` is set, and the cluster has data that did not come from a live migration.
    FollowWithOwnData {
        /// The member's directory.
        path: PathBuf,
    },
    /// The initial cluster is invalid.
    Cluster(ClusterError),
    /// This member cannot join or bootstrap the cluster.
    Join(JoinError),
    /// Discovery did not find the other members.
    Discovery(DiscoveryError),
    /// A certificate, key or other TLS file cannot be used.
    Tls(TlsError),
    /// A file with the cluster's size, secret or snapshot, or with the root password, cannot be
    /// used.
    File(String),
    /// A port is in use, or an address does not belong to this machine.
    Listen(ListenError),
    /// The member's files cannot be opened, or its threads not started.
    Driver(DriverError),
    /// The file descriptor limit is too low.
    Descriptors {
        /// The limit of the process.
        limit: u64,
        /// The descriptors reserved for the member's files and peer connections.
        reserved: u64,
    },
    /// The member stopped before it could serve.
    Stopped(String),
    /// The cluster has removed the member.
    Removed,
    /// The member has lost data, and must restart to recover from its peers.
    Lost,
    /// The member has lost data repeatedly, so an operator must check its machine.
    LostTooOften,
    /// The database is corrupt, and the member cannot recover from its peers.
    Damaged {
        /// The corruption that was found.
        damage: OpenError,
        /// Why the peers cannot help.
        why: JoinError,
    },
    /// The member could not publish its name and client URLs to the cluster.
    Publish(String),
    /// A thread could not be started.
    Threads(std::io::Error),
    /// The task that opens the member's files panicked.
    Opening(tokio::task::JoinError),
}

impl FlagError for StartError {
    fn flag_text(&self) -> String {
        match self {
            Self::Invalid(error) => error.to_string(),
            Self::Directory(error) => error.to_string(),
            Self::Cluster(error) => error.to_string(),
            Self::Join(error) => error.to_string(),
            Self::Discovery(error) => error.to_string(),
            Self::Tls(error) => error.to_string(),
            Self::Listen(error) => error.to_string(),
            Self::Driver(DriverError::Open(error @ OpenError::Corrupt { .. })) => {
                format!("{error}. {}, {RESTORE_OR_SALVAGE}", crate::bootstrap::WITHOUT_VOTE)
            }
            Self::Driver(DriverError::Open(error)) if error.lost().is_some() => {
                format!("{error}; use an intact member, or {RESTORE_OR_SALVAGE}")
            }
            Self::Driver(error) => error.to_string(),
            Self::Etcd { path, error } => {
                format!("cannot import the data of the etcd member in {}: {error}", path.display())
            }
            Self::EtcdWentOn { path } => format!(
                "etcd has written to {path}/member after this revd member imported it, so the two \
                 differ. To continue with etcd's data, remove vote, tree, wal and {mark} in \
                 {path}, and start again; to continue with revd's, move {path}/member away and \
                 remove {mark}",
                mark = revd_etcd::MARK,
                path = path.display()
            ),
            Self::FollowWithOwnData { path } => format!(
                "cannot begin a live migration: the cluster of the member in {} has keys, leases \
                 or users of its own. To migrate, start all members with --follow on empty data \
                 directories; to serve this data, remove --follow",
                path.display()
            ),
            Self::File(why) => why.clone(),
            Self::Descriptors { limit, reserved } => {
                format!("file descriptor limit[{limit}] is too low; it must be above {reserved}")
            }
            Self::Stopped(why) => format!("the member has stopped: {why}"),
            Self::Removed => "the member has been permanently removed from the cluster".into(),
            Self::Lost => "the member has lost data and has to be started again".into(),
            Self::LostTooOften => "the member has lost data repeatedly; check its disk".into(),
            Self::Damaged { damage, why: why @ JoinError::Needed } => format!(
                "{damage}; nothing was changed. This member cannot recover from its peers: {why}. \
                 If another voter had caught up, it has every acknowledged write: restart it once \
                 with --force-new-cluster, and add this member again with an empty data \
                 directory. A learner may lack writes. Without such a voter, {RESTORE_OR_SALVAGE}"
            ),
            Self::Damaged { damage, why } => format!(
                "{damage}; nothing was changed. This member cannot recover from its peers: {why}. \
                 If it has intact peers, start them and list them in --initial-cluster. Otherwise \
                 {RESTORE_OR_SALVAGE}"
            ),
            Self::Publish(why) => {
                format!("cannot publish the member's attributes to the cluster: {why}")
            }
            Self::Threads(why) => format!("cannot start the threads that serve connections: {why}"),
            Self::Opening(why) => format!("opening the member failed: {why}"),
        }
    }

    fn flag_source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Invalid(error) => error.source(),
            Self::Directory(error) => error.source(),
            Self::Cluster(error) => error.source(),
            Self::Join(error) => error.source(),
            Self::Discovery(error) => error.source(),
            Self::Tls(error) => error.source(),
            Self::Listen(error) => error.source(),
            Self::Driver(error) => error.source(),
            Self::Etcd { error, .. } => Some(error),
            Self::Threads(error) => Some(error),
            Self::Opening(error) => Some(error),
            _ => None,
        }
    }
}

setting_names::impl_error!(StartError {
    Invalid(Invalid),
    Directory(DirectoryError),
    Cluster(ClusterError),
    Join(JoinError),
    Discovery(DiscoveryError),
    Tls(TlsError),
    Listen(ListenError),
    Driver(DriverError),
    Threads(std::io::Error),
    Opening(tokio::task::JoinError),
});
