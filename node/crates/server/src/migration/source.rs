//! The client for the source cluster of a live migration. Every request has a timeout.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use revd_api::etcdserverpb::alarm_request::AlarmAction;
use revd_api::etcdserverpb::auth_client::AuthClient;
use revd_api::etcdserverpb::cluster_client::ClusterClient;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_api::etcdserverpb::{self as pb, AlarmType, RangeRequest, ResponseHeader};
use revd_client::{Connection, Options, StatusKind};
use revd_disk::{Access, Disk, Open, Real};
use revd_etcd::follow::Snapshot;
use revd_etcd::numbers::KeyHash;
use revd_net::task::spawn_blocking;
use revd_net::tls::TlsContext;
use tokio::sync::{Mutex, OnceCell};
use tonic::{Code, Status};

use super::Error;
use super::clients::{ALARM, ForwardedCall, ForwardedCalls, RANGE};
use crate::bootstrap::SOURCE_SNAPSHOT;
use crate::config;
use crate::transport::dial;

/// The timeout of requests whose cost is constant.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout of requests that read all history or all leases.
const SCAN_TIMEOUT: Duration = Duration::from_secs(600);

/// How long an endpoint may take to report its cluster id. A slower one counts as down.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(2);

/// The maximum number of lease requests in flight.
const LEASE_REQUESTS_MAX: usize = 32;

/// The size limit of the lease list, enough for about 20 million leases.
const LEASE_LIST_BYTES_MAX: usize = 256 << 20;

/// A client for the source cluster that this member's flags name. Cheap to clone.
#[derive(Clone)]
pub(super) struct Source(Arc<Shared>);

struct Shared {
    flags: config::Source,
    tls: TlsContext,
    connection: Mutex<Option<Connection>>,
    callers_connection: OnceCell<Connection>,
    calls: ForwardedCalls,
}

/// The TTLs of a lease at the source, in seconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct SourceLease {
    pub(super) granted: i64,
    /// Negative if the lease has expired and is not revoked yet.
    pub(super) remaining: i64,
}

/// The result of HashKV at the source's newest revision.
#[derive(Clone, Copy, Debug)]
pub(super) struct SourceHash {
    pub(super) header: ResponseHeader,
    pub(super) hash: u32,
    pub(super) compact_revision: i64,
}

/// Waits for a response, and names the request in the error.
pub(super) async fn within<T>(
    timeout: Duration,
    what: &'static str,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Error> {
    let late = |_| Err(Status::deadline_exceeded(format!("no response within {timeout:?}")));
    let result = tokio::time::timeout(timeout, call).await.unwrap_or_else(late);
    result.map_err(|status| Error::Source { what, status })
}

/// Whether a status comes from a broken connection, and not from the source.
pub(super) fn is_connection_error(status: &Status) -> bool {
    let is_vague = matches!(status.code(), Code::Unknown | Code::Internal | Code::Cancelled);
    is_vague && std::error::Error::source(status).is_some()
}

/// The first of these URLs at which a TCP connection is accepted.
pub(super) async fn first_listening(endpoints: &str) -> Option<&str> {
    for url in endpoints.split(',') {
        let plain = url.replacen("https://", "http://", 1);
        let dial = revd_net::connection::Connection::dial(&plain);
        if matches!(tokio::time::timeout(IDENTIFY_TIMEOUT, dial).await, Ok(Ok(_))) {
            return Some(url);
        }
    }
    None
}

/// The cheapest read: it counts one key that need not exist.
pub(super) fn empty_range(serializable: bool) -> RangeRequest {
    RangeRequest { key: "\0".into(), count_only: true, serializable, ..RangeRequest::default() }
}

impl Source {
    pub(super) fn new(flags: config::Source, tls: TlsContext, calls: ForwardedCalls) -> Self {
        let (connection, callers_connection) = (Mutex::default(), OnceCell::new());
        Self(Arc::new(Shared { flags, tls, connection, callers_connection, calls }))
    }

    /// Counts a call as this cluster's.
    pub(super) fn count_call(&self, method: (&'static str, &'static str)) -> ForwardedCall {
        self.0.calls.count(method)
    }

    async fn read(&self, at: Connection, range: RangeRequest) -> Result<ResponseHeader, Error> {
        let _counted = self.count_call(RANGE);
        let response = within(TIMEOUT, "Range", KvClient::new(at).range(range)).await?;
        let status = Status::internal("the response has no header");
        response.into_inner().header.ok_or(Error::Source { what: "Range", status })
    }

    pub(super) fn urls(&self) -> &[String] {
        &self.0.flags.endpoints
    }

    pub(super) fn endpoints(&self) -> String {
        self.urls().join(",")
    }

    pub(super) fn tls(&self) -> &TlsContext {
        &self.0.tls
    }

    /// The connection for forwarded calls. It never logs in.
    pub(super) async fn callers_connection(&self) -> Result<Connection, Error> {
        let open = || dial::connect(self.tls(), Options::new(self.urls()));
        Ok(self.0.callers_connection.get_or_try_init(open).await?.clone())
    }

    /// The connection for replication. It has root's permissions, so no client's call may use it.
    pub(super) async fn connection(&self) -> Result<Connection, Error> {
        let mut open = self.0.connection.lock().await;
        if let Some(connection) = &*open {
            return Ok(connection.clone());
        }
        let connection = self.connect(self.urls()).await?;
        self.check_endpoints().await?;
        Ok(open.insert(connection).clone())
    }

    /// Makes the next request reconnect and read the password file again.
    pub(super) async fn disconnect(&self) {
        self.0.connection.lock().await.take();
    }

    async fn connect(&self, urls: &[String]) -> Result<Connection, Error> {
        let log_in = |user| {
            let mut options = Options::new(urls);
            options.user = user;
            within(TIMEOUT, "Authenticate", async { Ok(dial::connect(self.tls(), options).await) })
        };
        let Some(config::SourceUser { name, password_file: path }) = &self.0.flags.user else {
            return Ok(log_in(None).await??);
        };
        let password = revd_net::secret::read_password(path.as_ref())
            .map_err(|error| Error::Password { path: path.clone(), error })?;
        // This flag also accepts a file with stray spaces after the password.
        if password.trim_end() != password
            && let Ok(connection) = log_in(Some((name.clone(), password.trim_end().into()))).await?
        {
            return Ok(connection);
        }
        Ok(log_in(Some((name.clone(), password))).await??)
    }

    /// A connection fails over between the endpoints, so all of them must be in one cluster.
    async fn check_endpoints(&self) -> Result<(), Error> {
        if self.urls().len() == 1 {
            return Ok(());
        }
        let identify = async |url: &String| {
            let connection = self.connect(std::slice::from_ref(url)).await.ok()?;
            Some((url.clone(), self.read(connection, empty_range(true)).await.ok()?.cluster_id))
        };
        let all =
            self.urls().iter().map(|url| tokio::time::timeout(IDENTIFY_TIMEOUT, identify(url)));
        let mut found = futures_util::future::join_all(all).await.into_iter().flatten().flatten();
        let Some((first, id)) = found.next() else { return Ok(()) };
        let other = found.find(|(_, other)| *other != id);
        other.map_or(Ok(()), |(second, _)| Err(Error::TwoSources { first, second }))
    }

    /// The header of a linearizable read.
    pub(super) async fn header(&self) -> Result<ResponseHeader, Error> {
        self.read(self.connection().await?, empty_range(false)).await
    }

    /// Whether any member of the source responds, even with an error or without a quorum.
    pub(super) async fn responds(&self) -> bool {
        let Ok(connection) = self.callers_connection().await else { return false };
        let silence = [Code::Unavailable, Code::DeadlineExceeded];
        let read = self.read(connection, empty_range(true)).await;
        !matches!(read, Err(Error::Source { status, .. }) if silence.contains(&status.code()))
    }

    /// The source's compaction revision, if it is above `known`.
    ///
    /// This is a binary search with reads. A watch would return it in one response, but only after
    /// etcd has decoded all history since the start revision while holding its write lock.
    pub(super) async fn compaction_above(&self, known: i64) -> Result<Option<i64>, Error> {
        let connection = self.connection().await?;
        let is_compacted = async |revision| match self
            .read(connection.clone(), RangeRequest { revision, ..empty_range(true) })
            .await
        {
            Ok(_) => Ok(false),
            Err(Error::Source { status, .. }) if status.code() == Code::OutOfRange => {
                Ok(StatusKind::of(&status) == Some(StatusKind::Compacted))
            }
            Err(error) => Err(error),
        };
        let mut compacted = known.max(1);
        if !is_compacted(compacted).await? {
            return Ok(None);
        }
        let mut readable = self.header().await?.revision;
        while compacted + 1 < readable {
            let middle = compacted.midpoint(readable);
            *(if is_compacted(middle).await? { &mut compacted } else { &mut readable }) = middle;
        }
        Ok(Some(compacted + 1))
    }

    /// Hashes everything that was acknowledged before the call. `None` after a failover, because
    /// the next member may lag. etcd blocks the member's writes while it hashes.
    pub(super) async fn hash(&self) -> Result<Option<SourceHash>, Error> {
        let before = self.header().await?;
        let mut client = MaintenanceClient::new(self.connection().await?);
        // For a given revision, etcd may respond with the cached hash from before a compaction.
        let call = client.hash_kv(pb::HashKvRequest { revision: 0 });
        let pb::HashKvResponse { header, hash, compact_revision, .. } =
            within(SCAN_TIMEOUT, "HashKV", call).await?.into_inner();
        let header = header.filter(|header| header.member_id == before.member_id);
        Ok(header.map(|header| SourceHash { header, hash, compact_revision }))
    }

    /// Like [`Source::hash`], but from a snapshot, which is also returned.
    pub(super) async fn hashed_snapshot(
        &self,
        dir: &Path,
    ) -> Result<(Snapshot, Option<SourceHash>), Error> {
        let (before, snapshot) = (self.header().await?, self.snapshot(dir).await?);
        let (hash, snapshot) = spawn_blocking(move || (snapshot.hash(), snapshot)).await?;
        let KeyHash { hash, revision, compacted: compact_revision } = hash?;
        let is_same_member = self.header().await?.member_id == before.member_id;
        let header = ResponseHeader { revision, ..before };
        Ok((snapshot, is_same_member.then_some(SourceHash { header, hash, compact_revision })))
    }

    /// The ids of all leases that were granted before the call, and not revoked.
    pub(super) async fn lease_ids(&self) -> Result<Vec<i64>, Error> {
        // The list itself is not linearizable.
        self.header().await?;
        let mut client = LeaseClient::new(self.connection().await?)
            .max_decoding_message_size(LEASE_LIST_BYTES_MAX);
        let call = client.lease_leases(pb::LeaseLeasesRequest {});
        let listed = within(SCAN_TIMEOUT, "LeaseLeases", call).await?.into_inner();
        Ok(listed.leases.into_iter().map(|lease| lease.id).collect())
    }

    /// Each lease, in the order of `ids`; `None` if the source does not have it.
    pub(super) async fn leases(&self, ids: Vec<i64>) -> Result<Vec<Option<SourceLease>>, Error> {
        let connection = self.connection().await?;
        let requests = stream::iter(ids).map(move |id| lease(connection.clone(), id));
        requests.buffered(LEASE_REQUESTS_MAX).try_collect().await
    }

    /// `None` at etcd 3.4, which lacks the method.
    pub(super) async fn auth_status(&self) -> Result<Option<pb::AuthStatusResponse>, Error> {
        let mut client = AuthClient::new(self.connection().await?);
        match within(TIMEOUT, "AuthStatus", client.auth_status(pb::AuthStatusRequest {})).await {
            Err(Error::Source { status, .. }) if status.code() == Code::Unimplemented => Ok(None),
            result => Ok(Some(result?.into_inner())),
        }
    }

    pub(super) async fn members(&self) -> Result<Vec<pb::Member>, Error> {
        let mut client = ClusterClient::new(self.connection().await?);
        let call = client.member_list(pb::MemberListRequest::default());
        Ok(within(TIMEOUT, "MemberList", call).await?.into_inner().members)
    }

    /// Lists, raises or clears CORRUPT alarms. Returns the member ids of the alarms concerned.
    pub(super) async fn alarm(
        &self,
        action: AlarmAction,
        member_id: u64,
    ) -> Result<Vec<u64>, Error> {
        let (action, alarm) = (action.into(), AlarmType::Corrupt.into());
        let mut client = MaintenanceClient::new(self.connection().await?);
        let _counted = self.count_call(ALARM);
        let call = client.alarm(pb::AlarmRequest { action, member_id, alarm });
        let alarms = within(TIMEOUT, "Alarm", call).await?.into_inner().alarms;
        Ok(alarms.iter().filter(|it| it.alarm == alarm).map(|it| it.member_id).collect())
    }

    /// Downloads a snapshot into `dir` and opens it. The file is unlinked on return, also after an
    /// error.
    pub(super) async fn snapshot(&self, dir: &Path) -> Result<Snapshot, Error> {
        struct Remove<'a>(&'a Path);
        impl Drop for Remove<'_> {
            fn drop(&mut self) {
                // If this fails, the next download truncates the file.
                let _ = Real::new().remove(self.0);
            }
        }
        let (disk, path): (Arc<dyn Disk>, _) = (Arc::new(Real::new()), dir.join(SOURCE_SNAPSHOT));
        let file = disk.open(&path, Open::either(Access::Buffered))?;
        let _remove = Remove(&path);
        file.truncate(0)?;
        let mut client = MaintenanceClient::new(self.connection().await?);
        let parts = within(SCAN_TIMEOUT, "Snapshot", client.snapshot(pb::SnapshotRequest {}));
        let (mut parts, mut offset) = (parts.await?.into_inner(), 0);
        while let Some(part) = within(SCAN_TIMEOUT, "Snapshot", parts.message()).await? {
            let (file, len) = (Arc::clone(&file), part.blob.len() as u64);
            spawn_blocking(move || file.write_at(&part.blob, offset)).await??;
            offset += len;
        }
        let path = path.clone();
        Ok(spawn_blocking(move || Snapshot::open(&disk, &path)).await??)
    }
}

async fn lease(connection: Connection, id: i64) -> Result<Option<SourceLease>, Error> {
    let mut client = LeaseClient::new(connection);
    let call = client.lease_time_to_live(pb::LeaseTimeToLiveRequest { id, keys: false });
    let response = match within(TIMEOUT, "LeaseTimeToLive", call).await {
        Err(Error::Source { status, .. }) if status.code() == Code::NotFound => return Ok(None),
        result => result?.into_inner(),
    };
    let lease = SourceLease { granted: response.granted_ttl, remaining: response.ttl };
    Ok((lease.granted > 0).then_some(lease))
}
