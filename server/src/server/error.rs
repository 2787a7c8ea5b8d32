//! Why a server could not start.

use std::error::Error;
use std::path::PathBuf;

use revd_member::driver::DriverError;
use revd_member::tls::TlsError;
use revd_replica::OpenError;

use crate::bootstrap::{DirectoryError, DiscoveryError, JoinError};
use crate::config::setting_names::{self, FlagError};
use crate::config::{ClusterError, Invalid};
use crate::http::listen::ListenError;

/// Why a server could not start. Each text is one line for the operator, and names settings by
/// the fields of [`Config`](crate::Config). The errors inside the variants name them by flags.
#[derive(Debug)]
#[non_exhaustive]
pub enum StartError {
    /// The settings contradict each other, or ask for something that is not built.
    Invalid(Invalid),
    /// The data directory cannot be used.
    Directory(DirectoryError),
    /// The files of an etcd member cannot be taken over.
    Etcd {
        /// The data directory.
        path: PathBuf,
        /// Why not.
        error: revd_etcd::Error,
    },
    /// etcd has run on its files again after this member took them over.
    EtcdWentOn {
        /// The data directory.
        path: PathBuf,
    },
    /// `Config::follow` is set, and the cluster has data that did not come from a live migration.
    FollowWithOwnData {
        /// The member's directory.
        path: PathBuf,
    },
    /// The settings describe no cluster that can start.
    Cluster(ClusterError),
    /// The cluster has no place for this member.
    Join(JoinError),
    /// Discovery did not find the other members.
    Discovery(DiscoveryError),
    /// A certificate, a key or another file for TLS cannot be used.
    Tls(TlsError),
    /// A port is in use, or an address does not belong to this machine.
    Listen(ListenError),
    /// The member's files cannot be opened, or its threads not started.
    Driver(DriverError),
    /// The process may open too few files.
    Descriptors {
        /// How many files the process may open.
        limit: u64,
        /// How many of them are kept for the member's own files and for other members.
        reserved: u64,
    },
    /// The member stopped before it could serve.
    Stopped(String),
    /// The cluster has removed the member.
    Removed,
    /// The member has lost data, and has to start again to be refilled.
    Lost,
    /// The member has lost data again and again, so that somebody has to look at its machine.
    LostTooOften,
    /// The tree is damaged, and the other members cannot replace it.
    Damaged {
        /// What is damaged.
        damage: OpenError,
        /// Why the other members cannot help.
        why: JoinError,
    },
    /// The member could not be announced to its cluster.
    Publish(String),
    /// The system refused to start a thread.
    Threads(std::io::Error),
    /// The thread that opened the files has panicked.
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
            Self::Driver(error) => error.to_string(),
            Self::Etcd { path, error } => format!(
                "cannot take over the data of the etcd member in {}: {error}",
                path.display()
            ),
            Self::EtcdWentOn { path } => format!(
                "etcd has written to {path}/member after this revd member took it over, so the two \
                 differ. To go on with etcd's data, remove vote, tree, wal and {mark} in {path}, \
                 and start again; to go on with revd's, move {path}/member away and remove {mark}",
                mark = revd_etcd::MARK,
                path = path.display()
            ),
            Self::FollowWithOwnData { path } => format!(
                "cannot begin a live migration: the cluster of the member in {} has keys, leases \
                 or users of its own. To migrate, start all members with --follow on empty data \
                 directories; to serve this data, remove --follow",
                path.display()
            ),
            Self::Descriptors { limit, reserved } => {
                format!("file descriptor limit[{limit}] is too low; it must be above {reserved}")
            }
            Self::Stopped(why) => format!("the member has stopped: {why}"),
            Self::Removed => "the member has been permanently removed from the cluster".into(),
            Self::Lost => "the member has lost data and has to be started again".into(),
            Self::LostTooOften => "it has lost what it had too often".into(),
            Self::Damaged { damage, why } => format!(
                "{damage}; nothing was changed. Others cannot refill this member: {why}. Name \
                 members that run in --initial-cluster, or restore the data directory from a \
                 backup, or remove the member from its cluster and add it again with an empty one"
            ),
            Self::Publish(why) => format!("cannot publish the member: {why}"),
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
