//! A cluster that follows another one, until it takes its place.
//!
//! ```text
//!  clients ──► grpc::elsewhere ─────────────► source      calls about keys, leases and users
//!                                               │
//!              all members ◄── log ◄── pull ◄───┘         on the leader: what has changed there
//! ```
//!
//! - `grpc/elsewhere.rs` passes calls on, so that clients can move first. Serializable reads are
//!   answered here;
//! - `callers`: authorizes callers while the source owns the users;
//! - `pull`: has the leader repeat what the source does (`revd_etcd::follow`);
//! - `change`: the moment at which the cluster takes the place of the source.
//!
//! That the cluster follows, and whom, is a fact in the log. The settings only say how to reach the
//! source.

mod callers;
mod change;
mod pull;

pub(crate) use callers::{Privilege, forwarded_metadata, source_status};
pub(crate) use pull::SNAPSHOT;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use revd_api::etcdserverpb::RangeRequest;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_client::{Connection, Options};
use revd_member::Handle;
use revd_member::driver::CallError;
use revd_member::questions::entries::Unready;
use revd_member::tls::Side;
use tokio::sync::{Mutex, OnceCell, mpsc, oneshot, watch};

use crate::config::{Config, Source};
use crate::other_cluster;
use change::Changed;

/// How often somebody looks whether this member leads, or whether the cluster still follows.
const LOOK: Duration = Duration::from_millis(20);

/// How many wishes to take the place of the source may wait.
const WISHES: usize = 4;

/// Why the source cannot be followed at the moment.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FollowError {
    #[error("cannot reach the cluster that is followed: {0}")]
    Connect(#[from] revd_client::ConnectError),
    #[error("cannot read the password in {path}: {error}")]
    Password { path: String, error: std::io::Error },
    #[error("the cluster that is followed has refused {what}: {status}")]
    Source { what: &'static str, status: tonic::Status },
    #[error(transparent)]
    Unready(#[from] Unready),
    #[error("this cluster has not taken what has changed: {0:?}")]
    Here(CallError),
    #[error(transparent)]
    Etcd(#[from] revd_etcd::Error),
    #[error("the thread that reads the snapshot has failed: {0}")]
    Thread(#[from] tokio::task::JoinError),
    #[error("the watch at the cluster that is followed has ended")]
    WatchEnded,
    #[error(
        "this member has stopped to lead, and does not know whether the cluster has the place of \
         the other one: run the command again ({0})"
    )]
    Unknown(#[source] Box<FollowError>),
    #[error("this member does not lead: ask another one")]
    NotLeading,
    #[error("the cluster follows no other one")]
    NotFollowing,
}

type Wish = oneshot::Sender<Result<Changed, FollowError>>;

/// The way to the source. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Migration(Arc<Shared>);

struct Shared {
    member: Handle,
    source: Source,
    side: Side,
    dir: PathBuf,
    /// Logged in as `--follow-user`: for replication only.
    connection: OnceCell<Connection>,
    callers_connection: OnceCell<Connection>,
    /// Whether the source has authentication on; `None` until it has responded once.
    source_auth: watch::Sender<Option<bool>>,
    /// Set by the task that pulls.
    is_over: watch::Sender<bool>,
    wishes: mpsc::Sender<Wish>,
    /// Taken by the task that pulls.
    wished: Mutex<Option<mpsc::Receiver<Wish>>>,
}

impl Migration {
    /// The way to a source, over connections of `side`. Connects later. A snapshot of the source is
    /// kept in `dir` while it is read.
    pub(crate) fn new(
        member: &Handle,
        config: &Config,
        side: Option<Side>,
        dir: &Path,
    ) -> Option<Self> {
        let (source, side) = config.follow.as_ref().zip(side)?;
        let (wishes, wished) = mpsc::channel(WISHES);
        Some(Self(Arc::new(Shared {
            member: member.clone(),
            source: source.clone(),
            side,
            dir: dir.to_owned(),
            connection: OnceCell::new(),
            callers_connection: OnceCell::new(),
            source_auth: watch::Sender::new(None),
            is_over: watch::Sender::new(false),
            wishes,
            wished: Mutex::new(Some(wished)),
        })))
    }

    /// Whether the cluster has keys that did not come from a live migration.
    pub(crate) fn conflicts_with_own_data(&self) -> bool {
        let member = &self.0.member;
        member.view().revision().0 > 1 && !member.is_following() && !member.has_followed()
    }

    /// Does this member's part of the live migration. Returns after cutover.
    pub(crate) async fn run(self) {
        tokio::select! {
            biased;
            () = self.replicate() => {}
            () = self.probe_source() => {}
        }
    }

    /// Whether the cluster follows the source, or will as soon as it has a leader.
    pub(crate) fn is_on(&self) -> bool {
        self.0.member.is_following() || self.is_untouched()
    }

    /// Whether the cluster still follows the source, as all members together know it. After this,
    /// the source has everything that was acknowledged before the call.
    pub(crate) async fn is_on_everywhere(&self) -> Result<bool, CallError> {
        self.0.member.newest().await?;
        Ok(self.is_on())
    }

    /// Whether the cluster has no keys of its own, so that it can begin to follow.
    fn is_untouched(&self) -> bool {
        self.0.member.view().revision().0 == 1 && !self.0.member.has_followed()
    }

    /// The term in which this member leads.
    fn term(&self) -> Option<u64> {
        let status = self.0.member.status();
        (status.leader == status.member_id).then_some(status.raft_term)
    }

    /// The endpoints of the source, as they are shown.
    pub(crate) fn endpoints(&self) -> String {
        self.0.source.endpoints.join(",")
    }

    /// Resolves when the cluster goes on alone.
    pub(crate) async fn ended(&self) {
        // The sender is in `self`.
        let _ = self.0.is_over.subscribe().wait_for(|is_over| *is_over).await;
    }

    /// The connection for replication. It has root's permissions, so no client's call may use it.
    async fn connection(&self) -> Result<&Connection, FollowError> {
        let Shared { source, side, connection, .. } = &*self.0;
        let open = || async {
            let mut options = Options::new(source.endpoints.clone());
            if let Some(user) = &source.user {
                let path = &user.password_file;
                let password = std::fs::read_to_string(path)
                    .map_err(|error| FollowError::Password { path: path.clone(), error })?;
                options.user = Some((user.name.clone(), password.trim_end().to_owned()));
            }
            Ok(other_cluster::connect(side, options).await?)
        };
        connection.get_or_try_init(open).await
    }

    /// The revision of the source after everything that it has acknowledged, whichever of its
    /// members answers.
    pub(crate) async fn source_revision(&self) -> Result<i64, FollowError> {
        let mut source = KvClient::new(self.connection().await?.clone());
        let ask = RangeRequest { key: "\0".into(), count_only: true, ..RangeRequest::default() };
        let failed = |status| FollowError::Source { what: "to tell its revision", status };
        let header = source.range(ask).await.map_err(failed)?.into_inner().header;
        let unknown = || failed(tonic::Status::internal("its answer has no revision"));
        header.map(|header| header.revision).ok_or_else(unknown)
    }

    /// Has the cluster take the place of the source. Only the leader can do that.
    pub(crate) async fn take_over(&self) -> Result<Changed, FollowError> {
        if self.term().is_none() {
            return Err(FollowError::NotLeading);
        }
        let (answer, done) = oneshot::channel();
        self.0.wishes.send(answer).await.map_err(|_| FollowError::NotFollowing)?;
        // A leader that stops to lead drops the wish.
        done.await.unwrap_or(Err(FollowError::NotLeading))
    }
}
