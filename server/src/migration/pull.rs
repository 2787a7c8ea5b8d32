//! Has the leader repeat what the source does.

use std::collections::BTreeMap;
use std::time::Duration;

use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::etcdserverpb::{
    AuthStatusRequest, LeaseLeasesRequest, LeaseTimeToLiveRequest, SnapshotRequest,
    WatchCreateRequest, WatchRequest, WatchResponse, auth_client::AuthClient,
    lease_client::LeaseClient, watch_client::WatchClient,
};
use revd_client::Connection;
use revd_disk::{Access, Disk, Open, Real};
use revd_etcd::follow::{Follower, Next, Snapshot, account_steps};
use revd_member::questions::entries;
use revd_replica::entry::Kind;
use revd_replica::{Caller, Command, Follow};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Streaming};

use super::{FollowError, LOOK, Migration, Wish};

/// How often the leases and the users of the source are compared with those here.
const COMPARE: Duration = Duration::from_secs(1);

/// How often somebody looks whether the source has compacted its history.
const LOOK_FOR_COMPACTIONS: Duration = Duration::from_secs(5);

/// All keys.
const EVERYTHING: (&str, &str) = ("\0", "\0");

/// How many leases are asked for at a time.
const QUESTIONS: usize = 32;

/// The pause after an error.
const PAUSE: Duration = Duration::from_secs(1);

/// The file for the snapshot of the source, in the data directory.
pub(crate) const SNAPSHOT: &str = "source.snapshot";

/// The way to the source, and how far the cluster has followed it.
pub(super) struct Pull<'a> {
    pub(super) following: &'a Migration,
    pub(super) source: &'a Connection,
    /// The term in which this member leads.
    pub(super) term: u64,
    pub(super) follower: Follower,
    pub(super) watch: Watch,
    /// The auth status of the source when its users were taken last; `None` if it does not tell.
    accounts: Option<(u64, bool)>,
    /// How far the source has compacted its history (-1: not at all), and the task that finds out.
    compacted: watch::Receiver<i64>,
    _compactions: JoinSet<()>,
}

/// The watch at the source.
pub(super) struct Watch {
    answers: Streaming<WatchResponse>,
    /// The watch ends when this is dropped.
    _requests: mpsc::Sender<WatchRequest>,
}

impl Watch {
    async fn open(
        source: &Connection,
        (key, range_end): (&'static str, &'static str),
        start_revision: i64,
    ) -> Result<Self, FollowError> {
        let create = WatchCreateRequest {
            key: key.into(),
            range_end: range_end.into(),
            start_revision,
            fragment: true,
            ..WatchCreateRequest::default()
        };
        let (requests, stream) = mpsc::channel(1);
        let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        requests.send(create).await.map_err(|_| FollowError::WatchEnded)?;
        let answers = WatchClient::new(source.clone())
            .max_decoding_message_size(usize::MAX)
            .watch(ReceiverStream::new(stream))
            .await
            .map_err(refused("a watch"))?;
        Ok(Self { answers: answers.into_inner(), _requests: requests })
    }

    /// The next response. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<WatchResponse, FollowError> {
        let response = self.answers.message().await.map_err(refused("a watch"))?;
        response.ok_or(FollowError::WatchEnded)
    }
}

/// For how many seconds the source has granted a lease; `None` if it does not have it.
async fn granted(source: Connection, id: i64) -> Result<Option<i64>, FollowError> {
    let ask = LeaseTimeToLiveRequest { id, keys: false };
    match LeaseClient::new(source).lease_time_to_live(ask).await {
        Ok(answer) => {
            Ok(Some(answer.into_inner()).filter(|it| it.ttl >= 0).map(|it| it.granted_ttl))
        }
        Err(status) if status.code() == Code::NotFound => Ok(None),
        Err(status) => Err(refused("to tell of a lease")(status)),
    }
}

/// Looks how far the source has compacted its history. A watch from the beginning is told.
async fn look_for_compactions(source: Connection, tell: watch::Sender<i64>) {
    loop {
        if let Ok(mut watch) = Watch::open(&source, ("\0", ""), 1).await {
            // A watch that finds everything is silent.
            let told = async {
                while let Ok(response) = watch.next().await {
                    if response.compact_revision > 0 {
                        tell.send_replace(response.compact_revision);
                    }
                }
            };
            let _ = tokio::time::timeout(LOOK_FOR_COMPACTIONS, told).await;
        }
        tokio::time::sleep(LOOK_FOR_COMPACTIONS).await;
    }
}

pub(super) fn refused(what: &'static str) -> impl Fn(tonic::Status) -> FollowError {
    move |status| FollowError::Source { what, status }
}

impl Migration {
    /// Follows the source while this member leads. Returns when the cluster goes on alone.
    pub(super) async fn replicate(&self) {
        let Some(mut wishes) = self.0.wished.lock().await.take() else { return };
        let mut attempt = 0;
        while self.is_on() {
            let Some(term) = self.term() else {
                while wishes.try_recv().is_ok() {}
                tokio::time::sleep(LOOK).await;
                continue;
            };
            match self.pull(term, &mut wishes, attempt).await {
                Ok(()) | Err(FollowError::NotLeading) => {}
                Err(error) => {
                    tracing::warn!(error = %error, "cannot follow the other cluster; trying again");
                    tokio::time::sleep(PAUSE).await;
                }
            }
            attempt = attempt.wrapping_add(1);
        }
        self.0.is_over.send_replace(true);
        tracing::info!(
            "the cluster follows no other one: it has its place, and --follow has no effect"
        );
    }

    /// Follows in one term of this member, up to the first attempt to take the place of the source.
    async fn pull(
        &self,
        term: u64,
        wishes: &mut mpsc::Receiver<Wish>,
        attempt: u8,
    ) -> Result<(), FollowError> {
        let source = self.connection().await?;
        // What earlier leaders have proposed is applied then, or never will be.
        self.0.member.barrier().await.map_err(FollowError::Here)?;
        self.check_term(term)?;
        if self.0.member.is_following() {
            self.let_go_on(source, term).await?;
        } else if self.is_on() {
            entries::check(&self.0.member, Kind::Follow).await?;
            let source = self.endpoints();
            tracing::info!(source, "beginning to follow another cluster");
            self.propose(Follow::Begin { source }).await?;
        } else {
            return Ok(());
        }
        let mut pull = Pull::begin(self, source, term).await?;
        let mut compare = tokio::time::interval(COMPARE);
        compare.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            pull.carry_out().await?;
            tokio::select! {
                response = pull.watch.next() => pull.take(&response?).await?,
                _ = compare.tick() => {
                    self.check_term(term)?;
                    pull.compare(false).await?;
                }
                Some(wish) = wishes.recv() => {
                    if wish.is_closed() {
                        continue;
                    }
                    // Sending fails if the caller has gone meanwhile.
                    let _ = wish.send(pull.take_place(attempt).await);
                    return Ok(());
                }
            }
        }
    }

    /// Checks that this member still leads in this term.
    fn check_term(&self, term: u64) -> Result<(), FollowError> {
        (self.term() == Some(term)).then_some(()).ok_or(FollowError::NotLeading)
    }

    /// Proposes a step, and waits until it is applied.
    pub(super) async fn propose(&self, step: Follow) -> Result<(), FollowError> {
        let command = Command::Follow(Box::new(step));
        let applied = self.0.member.propose_for(&Caller::Internal, command).await;
        applied.map(drop).map_err(FollowError::Here)
    }
}

impl<'a> Pull<'a> {
    /// Goes on where the cluster is, which has applied everything that was under way.
    async fn begin(
        following: &'a Migration,
        source: &'a Connection,
        term: u64,
    ) -> Result<Self, FollowError> {
        let follower = Follower::new(following.0.member.view());
        let watch = Watch::open(source, EVERYTHING, follower.watch_from()).await?;
        let (tell, compacted) = watch::channel(-1);
        let mut compactions = JoinSet::new();
        compactions.spawn(look_for_compactions(source.clone(), tell));
        let accounts = None;
        let mut pull = Self {
            following,
            source,
            term,
            follower,
            watch,
            accounts,
            compacted,
            _compactions: compactions,
        };
        if following.is_untouched() {
            pull.load().await?;
        }
        Ok(pull)
    }

    /// Takes the whole state of the source, and watches from there.
    async fn load(&mut self) -> Result<(), FollowError> {
        let accounts = self.auth_status().await?;
        let snapshot = self.snapshot().await?;
        let member = self.following.0.member.clone();
        let (following, runtime) = (self.following.clone(), tokio::runtime::Handle::current());
        let mut follower = Follower::new(member.view());
        let load = move || {
            let (here, auth) = (member.view(), member.rights().auth());
            let mut propose = |step| {
                let proposed = runtime.block_on(following.propose(step));
                proposed.map_err(|error| revd_etcd::Error::Ended(error.to_string()))
            };
            follower.load(&snapshot, (here, &auth), &mut propose).map(|()| follower)
        };
        self.follower = tokio::task::spawn_blocking(load).await??;
        self.watch = Watch::open(self.source, EVERYTHING, self.follower.watch_from()).await?;
        self.accounts = accounts;
        tracing::info!(
            revision = self.follower.revision(),
            "copied the state of the other cluster"
        );
        Ok(())
    }

    /// A snapshot of the source, in a file that is gone with the value.
    async fn snapshot(&self) -> Result<Snapshot, FollowError> {
        let path = self.following.0.dir.join(SNAPSHOT);
        let disk: std::sync::Arc<dyn Disk> = std::sync::Arc::new(Real::new());
        let failed = |error: revd_disk::Error| FollowError::Etcd(error.into());
        let file = disk.open(&path, Open::either(Access::Buffered)).map_err(failed)?;
        file.truncate(0).map_err(failed)?;
        let mut maintenance = MaintenanceClient::new(self.source.clone());
        let parts =
            maintenance.snapshot(SnapshotRequest {}).await.map_err(refused("a snapshot"))?;
        let (mut parts, mut at) = (parts.into_inner(), 0);
        while let Some(part) = parts.message().await.map_err(refused("a snapshot"))? {
            let (file, blob) = (std::sync::Arc::clone(&file), part.blob);
            let len = blob.len() as u64;
            tokio::task::spawn_blocking(move || file.write_at(&blob, at)).await?.map_err(failed)?;
            at += len;
        }
        let open = move || {
            let snapshot = Snapshot::open(&disk, &path);
            // An open file can be read to its end without its name.
            disk.remove(&path)?;
            snapshot
        };
        Ok(tokio::task::spawn_blocking(open).await??)
    }

    /// Takes a response of the watch.
    pub(super) async fn take(&mut self, response: &WatchResponse) -> Result<(), FollowError> {
        match self.follower.watched(response) {
            Err(error @ revd_etcd::Error::Behind { .. }) => {
                tracing::warn!(error = %error, "taking the whole state of the other cluster again");
                self.load().await
            }
            taken => Ok(taken?),
        }
    }

    /// Does what the follower needs done.
    pub(super) async fn carry_out(&mut self) -> Result<(), FollowError> {
        while let Some(next) = self.follower.next_step() {
            match next {
                Next::Propose(step) => self.following.propose(step).await?,
                Next::Ask(id) => {
                    let ttl = granted(self.source.clone(), id).await?;
                    self.follower.lease(id, ttl);
                }
            }
        }
        Ok(())
    }

    /// For how many seconds each lease was granted, without those that are gone.
    async fn granted_all(
        &self,
        mut ids: impl Iterator<Item = i64>,
    ) -> Result<BTreeMap<i64, Option<i64>>, FollowError> {
        let (mut leases, mut asked) = (BTreeMap::new(), JoinSet::new());
        loop {
            while asked.len() < QUESTIONS
                && let Some(id) = ids.next()
            {
                let source = self.source.clone();
                asked.spawn(async move { (id, granted(source, id).await) });
            }
            let Some(answer) = asked.join_next().await else { return Ok(leases) };
            let (id, ttl) = answer?;
            leases.extend(ttl?.map(|ttl| (id, Some(ttl))));
        }
    }

    /// Compares leases and users. `with_times` also asks for how long each lease was granted.
    pub(super) async fn compare(&mut self, with_times: bool) -> Result<(), FollowError> {
        let mut client = LeaseClient::new(self.source.clone());
        let listed = client.lease_leases(LeaseLeasesRequest {}).await;
        let listed = listed.map_err(refused("a list of its leases"))?.into_inner();
        let ids = listed.leases.into_iter().map(|lease| lease.id);
        let leases = match with_times {
            true => self.granted_all(ids).await?,
            false => ids.map(|id| (id, None)).collect(),
        };
        self.follower.compacted(*self.compacted.borrow());
        self.follower.listed(&leases, self.following.0.member.view());
        self.carry_out().await?;
        let accounts = self.auth_status().await?;
        if accounts != self.accounts {
            self.take_accounts().await?;
            self.accounts = accounts;
        }
        Ok(())
    }

    /// The auth revision of the source, and whether authentication is on: enabling it does not
    /// change etcd's auth revision. `None` if the source is too old to tell.
    async fn auth_status(&self) -> Result<Option<(u64, bool)>, FollowError> {
        match AuthClient::new(self.source.clone()).auth_status(AuthStatusRequest {}).await {
            Ok(status) => Ok(Some((status.get_ref().auth_revision, status.get_ref().enabled))),
            Err(status) if status.code() == Code::Unimplemented => Ok(None),
            Err(status) => Err(refused("to tell of its users")(status)),
        }
    }

    /// Whether changes of users show without a snapshot.
    pub(super) const fn tells_of_accounts(&self) -> bool {
        self.accounts.is_some()
    }

    /// Takes the users and roles of the source. Their passwords are in snapshots alone.
    pub(super) async fn take_accounts(&self) -> Result<(), FollowError> {
        let snapshot = self.snapshot().await?;
        let accounts = tokio::task::spawn_blocking(move || snapshot.accounts()).await??;
        let here = self.following.0.member.rights().auth();
        for step in account_steps(&here, &accounts) {
            self.following.propose(step).await?;
        }
        Ok(())
    }
}
