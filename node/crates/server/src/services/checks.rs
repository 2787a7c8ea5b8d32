//! The admission and authorization checks that all gRPC services share.
//!
//! Admission follows etcd's order: a learner rejects most calls, the `client-api-version` metadata
//! must be valid UTF-8, and `hasleader: true` requires a known leader. Finally, the caller must
//! have the access level that the method requires, such as being a user or an administrator.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use revd_member::Handle;
use revd_mvcc::View;
use revd_mvcc::store::ReadError;
use revd_net::task::{BoxFuture, boxed};
use revd_replica::Command;
use revd_replica::auth::{LeaseKeys, LeaseVisitor, Needs, Pass, Refused};

use super::ServerContext;
use super::blocking::{self, Attempt};
use super::leader_required::{self, LeaderMonitor, Requirement};
use super::tenancy::Enforcer;
use super::writes::WriteQueue;
use crate::auth::IdentitySource;
use crate::auth::{AccessLevel, Authenticator, CallerIdentity, MethodInfo, NotYetApplied};
use crate::auth::{deny, verified_caller};
use crate::config::Config;
use crate::errors::{self, EtcdError};
use crate::grpc::Traffic;
use crate::grpc::call::Call;
use crate::limits::Account;
use crate::status::{Code, Status};

pub(crate) use super::leader_required::LeaderLoss;

/// The maximum number of attempts at a read while users or roles change concurrently.
const READ_ATTEMPTS_MAX: u32 = 5;

/// Exponential backoff between those attempts: retry `n` first sleeps for this duration times 2^n.
const READ_BACKOFF_BASE: Duration = Duration::from_micros(50);

/// The work that an authorization may do on the connection's task: about 1,000 keys of a lease.
const LEASE_CHECK_UNITS: usize = 2048;

/// An authorization that continues on a blocking thread.
pub(super) type PendingCheck = BoxFuture<'static, Result<(), Status>>;

/// Whether a member rejects most calls, as etcd's learners do. Clients then try another member.
fn is_plain_learner(member: &Handle) -> bool {
    let status = member.status();
    status.is_learner && !status.is_read_replica
}

/// The state that all services share: the member and the admission checks.
#[derive(Clone)]
pub(crate) struct ServiceContext {
    /// The handle to the member.
    pub member: Handle,
    /// The server configuration.
    pub config: Arc<Config>,
    pub(crate) authenticator: Arc<Authenticator>,
    pub(crate) writes: Arc<WriteQueue>,
    pub(super) limits: Arc<Enforcer>,
    traffic: Arc<Traffic>,
    leader_monitor: Arc<LeaderMonitor>,
}

/// The keys of leases, within the limit of an attempt. Most requests name no lease, so the view is
/// cloned only for a lookup.
struct LimitedLeases<'a> {
    view: &'a View,
    attempt: &'a Attempt,
}

impl LeaseKeys for LimitedLeases<'_> {
    type Error = ReadError;

    fn keys(&self, id: i64) -> Result<Vec<Bytes>, ReadError> {
        self.attempt.view(self.view).keys(id)
    }

    fn visit(&self, id: i64, from: (u64, u64), each: LeaseVisitor<'_>) -> Result<(), ReadError> {
        self.attempt.view(self.view).visit(id, from, each)
    }
}

impl ServiceContext {
    /// Creates the context for a member. Must be called in a tokio runtime, because it spawns the
    /// task that monitors the leader.
    pub(crate) fn new(server: ServerContext) -> Self {
        let ServerContext { member, config, traffic, .. } = server;
        let leader_monitor = LeaderMonitor::start(&member);
        let authenticator = Arc::new(Authenticator::new(&member, &config.auth));
        let writes = Arc::new(WriteQueue::new(member.clone(), Arc::clone(&traffic)));
        let limits = Arc::new(Enforcer::new(member.tenancy().clone()));
        Self { member, config, authenticator, writes, limits, traffic, leader_monitor }
    }

    /// Admits a unary call and returns its caller.
    ///
    /// # Errors
    ///
    /// One of the admission checks in the module documentation fails.
    pub(crate) fn admit<T>(&self, call: &Call<T>) -> Result<CallerIdentity, Status> {
        if is_plain_learner(&self.member) {
            return Err(EtcdError::NotSupportedForLearner.into());
        }
        self.admit_to_learner(call)
    }

    /// Admits a unary call that learners also serve.
    ///
    /// # Errors
    ///
    /// The same as [`ServiceContext::admit`], without the learner check.
    pub(crate) fn admit_to_learner<T>(&self, call: &Call<T>) -> Result<CallerIdentity, Status> {
        self.check(call, false)?;
        self.check_level(call)
    }

    /// Admits a streaming call, and returns a future that resolves when the stream must fail for
    /// lack of a leader. If the access level is `AccessLevel::Keys`, the service must authorize
    /// each message itself.
    ///
    /// # Errors
    ///
    /// The same as [`ServiceContext::admit`].
    pub(crate) fn admit_stream<T>(&self, call: &Call<T>) -> Result<LeaderLoss, Status> {
        if is_plain_learner(&self.member) {
            return Err(EtcdError::NotSupportedForLearner.into());
        }
        let requirement = self.check(call, true)?;
        self.check_level(call)?;
        Ok(requirement.map_or(LeaderLoss::never(), |it| self.leader_monitor.leader_loss(it)))
    }

    /// Identifies the caller from its credentials.
    ///
    /// # Errors
    ///
    /// [`NotYetApplied`]: retry with [`ServiceContext::identify_after_barrier`].
    pub(crate) fn identify<T>(&self, call: &Call<T>) -> Result<CallerIdentity, NotYetApplied> {
        self.authenticator.identify(&call.metadata, call.identity_source.as_deref())
    }

    /// Identifies the caller after a read barrier, so that this member has applied the entries that
    /// the token depends on.
    pub(crate) async fn identify_after_barrier<T: Sync>(&self, call: &Call<T>) -> CallerIdentity {
        // If the barrier fails, a token that still cannot be verified counts as invalid.
        let _ = self.member.barrier().await;
        self.current_identity(call)
    }

    /// Identifies the caller against the current state. A stream's token may have expired or been
    /// revoked since the stream was opened.
    pub(crate) fn current_identity<T>(&self, call: &Call<T>) -> CallerIdentity {
        self.authenticator.identify_now(&call.metadata, call.identity_source.as_deref())
    }

    /// Checks that the caller is authenticated.
    ///
    /// # Errors
    ///
    /// [`EtcdError::UserEmpty`] for an anonymous caller, or the reason why its credentials are
    /// invalid.
    pub(crate) fn check_identity(
        &self,
        caller: &CallerIdentity,
        method: &'static str,
    ) -> Result<(), EtcdError> {
        self.authenticator.check_identity(caller, method)
    }

    /// Checks that the caller has the method's access level, regardless of the request.
    fn check_level<T>(&self, call: &Call<T>) -> Result<CallerIdentity, Status> {
        let MethodInfo { name: method, level } = call.method;
        if *level == AccessLevel::Public {
            return Ok(CallerIdentity::default());
        }
        let identity = call.identity.clone();
        match level {
            // etcd reports an invalid request before an invalid token, so the service checks both.
            AccessLevel::Public | AccessLevel::Keys => {}
            AccessLevel::User => self.check_identity(&identity, method)?,
            AccessLevel::Admin => self.check_admin(&identity, method)?,
        }
        Ok(identity)
    }

    /// Checks that the caller has the `root` role. For methods that require it only for some
    /// requests.
    ///
    /// # Errors
    ///
    /// The caller is not authenticated or lacks the role.
    pub(crate) fn check_admin(
        &self,
        caller: &CallerIdentity,
        method: &'static str,
    ) -> Result<(), EtcdError> {
        self.authenticator.check_admin(caller, method)
    }

    /// Authorizes a request for keys. The authorization of a read must be confirmed after the read:
    /// see [`ServiceContext::try_read`].
    ///
    /// # Errors
    ///
    /// The caller is not authenticated or lacks a permission, or the keys of a lease cannot be
    /// read.
    pub(crate) fn authorize(
        &self,
        caller: &CallerIdentity,
        method: &'static str,
        request: &impl Needs,
    ) -> Result<Pass, Status> {
        let checked = self.check_keys(self.member.view(), caller, method, request);
        checked.map_err(|why| errors::read_failed(&self.member, why))?
    }

    /// As [`ServiceContext::authorize`], but returns `None` if that needs another class.
    pub(super) fn try_authorize(
        &self,
        attempt: &Attempt,
        caller: &CallerIdentity,
        method: &'static str,
        request: &impl Needs,
    ) -> Result<Option<Pass>, Status> {
        let leases = LimitedLeases { view: self.member.view(), attempt };
        let checked = attempt.if_done(self.check_keys(&leases, caller, method, request));
        checked.map_err(|why| errors::read_failed(&self.member, why))?.transpose()
    }

    fn check_keys(
        &self,
        leases: &impl LeaseKeys<Error = ReadError>,
        caller: &CallerIdentity,
        method: &'static str,
        request: &impl Needs,
    ) -> Result<Result<Pass, Status>, ReadError> {
        let pass = self.member.permissions().pass();
        let Some(auth) = pass.auth() else { return Ok(Ok(pass)) };
        let checked = match verified_caller(caller, method).map(|it| auth.renewed(it)) {
            Ok(Some(caller)) => {
                auth.check(&caller, request, leases)?.map_err(|why| deny(&caller, method, why))
            }
            Ok(None) => Err(EtcdError::InvalidAuthToken),
            Err(why) => Err(why),
        };
        Ok(checked.map(|_| pass).map_err(Status::from))
    }

    /// Authorizes a request that may name a lease. That needs a permission for each key of the
    /// lease, which is checked at the first request and after each change of users or roles. If
    /// there are too many keys, returns a future that checks them on a blocking thread.
    pub(super) fn authorize_leased(
        &self,
        account: &Account,
        caller: &CallerIdentity,
        method: &'static str,
        request: &(impl Needs + Clone + Send + 'static),
    ) -> Result<Option<PendingCheck>, Status> {
        let inline = |attempt: &_| self.try_authorize(attempt, caller, method, request);
        let class = match blocking::inline_within(LEASE_CHECK_UNITS, inline) {
            Ok(checked) => return checked.map(|_| None),
            Err(class) => class,
        };
        let (context, account) = (self.clone(), account.clone());
        let (caller, request) = (caller.clone(), request.clone());
        let check = move |attempt: &Attempt| {
            Ok(context.try_authorize(attempt, &caller, method, &request)?.map(drop))
        };
        Ok(Some(boxed(async move { blocking::on_threads(&account, class, check).await })))
    }

    /// Authorizes and executes a read. `read` returns its result and the revision that it saw. If
    /// users or roles change concurrently, both steps are retried with backoff. Returns `None` if
    /// either needs another class.
    ///
    /// # Errors
    ///
    /// Those of [`ServiceContext::authorize`] and of the read, or [`EtcdError::AuthOldRevision`] if
    /// the retries run out.
    pub(super) fn try_read<T>(
        &self,
        attempt: &Attempt,
        caller: &CallerIdentity,
        method: &'static str,
        request: &impl Needs,
        read: impl Fn() -> Result<(T, i64), ReadError>,
    ) -> Result<Option<T>, Status> {
        for retry in 0..READ_ATTEMPTS_MAX {
            if retry > 0 {
                // The core thread publishes the keys right after the users, so a short sleep is
                // enough.
                std::thread::sleep(READ_BACKOFF_BASE * (1 << retry));
            }
            let Some(pass) = self.try_authorize(attempt, caller, method, request)? else {
                return Ok(None);
            };
            let done = attempt.if_done(read());
            let done = done.map_err(|why| errors::read_failed(&self.member, why))?;
            let Some((done, revision)) = done else { return Ok(None) };
            if self.member.permissions().hold(&pass, revision) {
                return Ok(Some(done));
            }
        }
        Err(deny(caller, method, Refused::OldRevision).into())
    }

    /// Validates a call's metadata and counts the call. Returns `None` if it needs no leader.
    fn check<T>(&self, call: &Call<T>, is_stream: bool) -> Result<Option<Requirement>, Status> {
        if lacks_required_auth(&self.config, &self.member) {
            return Err(Status::new(Code::Unavailable, AUTH_REQUIRED));
        }
        let (version, needs_leader) = parse_metadata(&call.metadata)?;
        if !matches!(call.identity_source.as_deref(), Some(IdentitySource::Service(_))) {
            self.traffic.requests.count(version, is_stream);
        }
        let (member, requirement) = (&self.member, needs_leader.then(|| Requirement::of(call)));
        if requirement
            .is_some_and(|it| leader_required::is_leaderless(member) || !it.is_met_by(member))
        {
            return Err(EtcdError::NoLeader.into());
        }
        Ok(requirement)
    }

    /// Rejects a command that would exceed the storage quota or the free disk space.
    ///
    /// # Errors
    ///
    /// [`EtcdError::NoSpace`].
    pub(crate) fn check_quota(&self, command: &Command) -> Result<(), Status> {
        if self.member.has_space(command.cost()) { Ok(()) } else { Err(EtcdError::NoSpace.into()) }
    }
}

/// Why a member for which [`lacks_required_auth`] holds is not ready, and rejects all clients.
pub(crate) const AUTH_REQUIRED: &str = "this member has --root-password-file, but authentication \
    is off; it enables authentication when it starts, and its log says what it waits for";

/// Why clients should use other members, if they should.
pub(super) fn unavailability(member: &Handle) -> Option<String> {
    let cause = member.fault().filter(|fault| fault.is_unavailable)?.cause.name();
    Some(format!("the member is degraded ({cause}); use the other members"))
}

/// Whether the member must not serve clients: it has not enabled authentication yet, or a peer
/// without `--root-password-file` has disabled it.
pub(super) fn lacks_required_auth(config: &Config, member: &Handle) -> bool {
    config.root_password_file.is_some() && !member.permissions().is_enabled()
}

/// Returns the client's API version, and whether the call requires a leader.
fn parse_metadata(metadata: &HeaderMap) -> Result<(Option<&str>, bool), Status> {
    let version = metadata.get("client-api-version");
    let version = version.map(|version| std::str::from_utf8(version.as_bytes())).transpose();
    let version = version.map_err(|_| EtcdError::InvalidClientApiVersion)?;
    Ok((version, leader_required::is_set(metadata)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderValue;

    fn metadata(name: &'static str, value: &[u8]) -> HeaderMap {
        HeaderMap::from_iter([(name.parse().unwrap(), HeaderValue::from_bytes(value).unwrap())])
    }

    #[test]
    fn only_hasleader_true_requires_a_leader() {
        assert_eq!(parse_metadata(&HeaderMap::new()).unwrap(), (None, false));
        assert!(parse_metadata(&metadata("hasleader", b"true")).unwrap().1);
        for other in [&b"false"[..], b"1", b"True", b""] {
            assert!(!parse_metadata(&metadata("hasleader", other)).unwrap().1, "{other:?}");
        }
    }

    #[test]
    fn client_api_version_must_be_utf8() {
        let named = metadata("client-api-version", "3.7 é".as_bytes());
        assert_eq!(parse_metadata(&named).unwrap().0, Some("3.7 é"));
        let status = parse_metadata(&metadata("client-api-version", b"3.\xff")).unwrap_err();
        assert_eq!(status.message(), EtcdError::InvalidClientApiVersion.text());
    }
}
