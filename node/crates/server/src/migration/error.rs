//! Errors of live migration and cutover.

use revd_member::CallError;

use crate::errors::call_failed;

/// Each message says what the operator can do, unless a retry is enough.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(
        "this member has no --follow, but its cluster is in a live migration from {endpoints}: \
         restart it with the same --follow flags as the other members"
    )]
    NoSource { endpoints: String },
    #[error(
        "this member has --follow, but its cluster has keys, leases or users of its own: start \
         all members with --follow on empty data directories, or remove --follow"
    )]
    OwnData,
    #[error(
        "--follow points to cluster {found:x}, but the migration is from cluster {expected:x}: \
         correct --follow, or, if the source was restored or replaced, start all members again \
         on empty data directories"
    )]
    OtherCluster { found: u64, expected: u64 },
    #[error("{first} and {second} lead to different clusters: correct --follow")]
    TwoSources { first: String, second: String },
    #[error(
        "the copy differs from the source cluster: {0}. The source is unchanged. To copy it \
         again, start all members on empty data directories"
    )]
    Mismatch(String),
    #[error("the source cluster changed too fast to be compared; retry")]
    NotCompared,
    #[error(
        "{0} differs from the source cluster and cannot be copied: create it again at the source"
    )]
    Account(String),
    #[error(
        "all members have now been upgraded, so the source cluster is being copied again: run \
         `revctl follow-status --wait`, then repeat this command"
    )]
    Upgraded,
    #[error("the live migration has not begun: `revctl follow-status` says why")]
    NotBegun,
    #[error(
        "the copy of the source cluster is not complete and verified: see `revctl follow-status`"
    )]
    NotCopied,
    #[error("this member cannot use the source cluster: {0}")]
    Probe(String),
    #[error("cannot connect to the source cluster; check the --follow flags: {0}")]
    Connect(#[from] revd_client::ConnectError),
    #[error("cannot read --follow-password-file {path}: {error}")]
    Password { path: String, error: std::io::Error },
    #[error("{what} failed at the source cluster: {} ({:?})", status.message(), status.code())]
    Source { what: &'static str, status: tonic::Status },
    #[error("the watch at the source cluster has ended")]
    WatchEnded,
    #[error("the source cluster has sent more changes at once than a watch response may have")]
    WatchOverflow,
    #[error("this cluster cannot apply changes: {}", call_failed(.0.clone()).message())]
    Member(CallError),
    #[error(transparent)]
    Etcd(#[from] revd_etcd::Error),
    #[error("a task of the live migration has failed: {0}")]
    Task(#[from] tokio::task::JoinError),
    #[error(
        "this member lost leadership, and does not know whether cutover is complete: run the \
         command again ({0})"
    )]
    Unknown(#[source] Box<Error>),
    #[error("this member is not the leader")]
    NotLeader,
    #[error(
        "no live migration is in progress: to begin a live migration, start all members with \
         --follow on empty data directories"
    )]
    NotMigrating,
    /// A precondition of a cutover request does not hold.
    #[error("{0}")]
    Precondition(String),
}

impl From<revd_disk::Error> for Error {
    fn from(error: revd_disk::Error) -> Self {
        Self::Etcd(error.into())
    }
}
