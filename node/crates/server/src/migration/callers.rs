//! Authorizes callers during a live migration, in which this cluster replicates a running source
//! cluster.
//!
//! Until cutover, when writes move to this cluster, the source cluster owns the users and issues
//! the tokens. This cluster has no users until it first copies them, and its copy can lag
//! afterwards. So a caller is never admitted merely because authentication appears to be disabled
//! in this cluster.
//!
//! | caller | forwarded call | call that this cluster serves |
//! | --- | --- | --- |
//! | any, while neither cluster has authentication on | forwarded | served |
//! | with a token | forwarded with that token | the source checks the token |
//! | with only a client certificate | rejected | authorized against the replicated users |
//! | anonymous | rejected | rejected |
//!
//! This cluster's own credentials for the source (`--follow-user`, `--follow-cert`) never authorize
//! a caller.

use std::time::{Duration, Instant};

use http::HeaderMap;
use revd_api::etcdserverpb::AuthUserListRequest;
use revd_api::etcdserverpb::auth_client::AuthClient;
use revd_client::{Connection, FORWARDED};
use revd_replica::Caller;
use tonic::metadata::{MetadataMap, MetadataValue};

use super::source::is_connection_error;
use super::{Error, Migration, POLL_INTERVAL};
use crate::auth::Authenticator;
use crate::auth::CallerIdentity;
use crate::auth::IdentitySource;
use crate::auth::audit;
use crate::errors::EtcdError;
use crate::grpc::call::Call;
use crate::status::{Code, Status};

/// How long the source may take to respond to the first probe or to a token check.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(5);

/// Headers that describe the connection or the encoding of the request, and not the call.
const CONNECTION_HEADERS: [&str; 8] = [
    "te",
    "content-length",
    "content-type",
    "user-agent",
    "grpc-encoding",
    "grpc-accept-encoding",
    "host",
    "origin",
];

/// etcd ignores the client certificate's identity on a request with this header, which its own JSON
/// gateway sets. A placeholder token would not work: etcd 3.4 rejects unknown tokens even while
/// authentication is off.
const ETCD_GATEWAY: &str = "grpcgateway-accept";

/// The privilege that a method requires of its caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Privilege {
    /// Any authenticated user.
    User,
    /// The role `root`.
    Admin,
}

/// The metadata of a forwarded call: the caller's own, plus headers that stop the source from
/// treating `--follow-cert` as the caller's certificate.
pub(crate) fn forwarded_metadata(headers: &HeaderMap) -> MetadataMap {
    let mut headers = headers.clone();
    CONNECTION_HEADERS.iter().for_each(|name| drop(headers.remove(*name)));
    let mut metadata = MetadataMap::from_headers(headers);
    metadata.insert(FORWARDED, MetadataValue::from_static("true"));
    metadata.insert(ETCD_GATEWAY, MetadataValue::from_static("application/grpc"));
    metadata
}

/// Converts an error status from the source into the status for the caller.
pub(crate) fn source_status(status: &tonic::Status) -> Status {
    if is_connection_error(status) {
        // `Unavailable` makes clients retry and reopen their streams, as if their own connection
        // had failed.
        let text = format!("the connection to the source cluster was lost: {}", status.message());
        return Status::new(Code::Unavailable, text);
    }
    let code = Code::ALL.into_iter().find(|code| *code as i32 == status.code() as i32);
    Status::new(code.unwrap_or(Code::Unknown), status.message().to_owned())
}

fn unavailable(error: Error) -> Status {
    Status::new(Code::Unavailable, error.to_string())
}

fn has_token(headers: &HeaderMap) -> bool {
    headers.contains_key("token") || headers.contains_key("authorization")
}

/// Rejects a caller without a token.
fn reject_without_token<T>(call: &Call<T>) -> Status {
    let name = match call.identity_source.as_deref() {
        Some(IdentitySource::Certificate(name)) if !name.is_empty() => name,
        _ => return reject(&Caller::Anonymous, call, EtcdError::UserEmpty),
    };
    let text = "a client certificate cannot identify the caller to the source cluster of this live \
                migration: log in with a password, or use the source cluster until cutover";
    revd_member::audit::deny(name, call.method.name, text);
    Status::new(Code::Unauthenticated, text)
}

fn reject<T>(caller: &Caller, call: &Call<T>, why: EtcdError) -> Status {
    audit::denied(caller, call.method.name, why);
    why.into()
}

impl Migration {
    /// The connection for forwarded calls. It never logs in.
    pub(crate) async fn callers_connection(&self) -> Result<Connection, Status> {
        let source = self.source().map_err(unavailable)?;
        source.callers_connection().await.map_err(unavailable)
    }

    /// Whether the source has authentication on, if known. A complete copy includes the users, so
    /// the source need not have responded.
    fn known_source_auth(&self) -> Option<bool> {
        let observed = self.0.monitor.lock().auth.map(|(_, is_on)| is_on);
        observed.or_else(|| self.has_copy().then(|| self.0.member.permissions().is_enabled()))
    }

    /// As [`Self::known_source_auth`], but waits for the first probe.
    async fn source_auth(&self) -> Result<bool, Status> {
        let started = Instant::now();
        loop {
            if let Some(is_on) = self.known_source_auth() {
                return Ok(is_on);
            }
            self.source().map_err(unavailable)?;
            if started.elapsed() > SOURCE_TIMEOUT {
                return Err(self.unreachable_source());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether [`Self::authorize`] rejects anonymous callers.
    #[cfg(feature = "console")]
    pub(crate) async fn has_users(&self) -> Result<bool, Status> {
        match self.0.member.permissions().is_enabled() {
            true => Ok(!self.has_source_disabled_auth().await),
            false => self.source_auth().await,
        }
    }

    fn unreachable_source(&self) -> Status {
        Status::new(
            Code::Unavailable,
            format!("cannot authorize the caller: {}", self.probe_error()),
        )
    }

    /// Rejects a call that the source could not attribute to its caller, or that could reach the
    /// wrong cluster. The source authorizes all others.
    pub(crate) async fn check_forwarded<T: Sync>(&self, call: &Call<T>) -> Result<(), Status> {
        match has_token(&call.metadata) || !self.source_auth().await? {
            true => self.prepare_forwarding().await.map_err(unavailable),
            false => Err(reject_without_token(call)),
        }
    }

    /// Authorizes a call that this cluster serves. Returns the identity to serve it with.
    pub(crate) async fn authorize<T: Sync>(
        &self,
        authenticator: &Authenticator,
        call: &Call<T>,
        needed: Privilege,
    ) -> Result<CallerIdentity, Status> {
        let has_token = has_token(&call.metadata);
        if self.0.member.permissions().is_enabled() {
            if !has_token && self.has_source_disabled_auth().await {
                return Ok(CallerIdentity::internal());
            }
            // A certificate, or a JWT whose key both clusters have, needs no help from the source.
            let caller =
                authenticator.identify_now(&call.metadata, call.identity_source.as_deref());
            if caller.known() == Ok(&Caller::Anonymous) {
                // The client may have no token because it logged in at the wrong cluster.
                self.reject_other_cluster()?;
            }
            if !has_token || caller.known().is_ok() {
                match needed {
                    Privilege::User => authenticator.check_identity(&caller, call.method.name)?,
                    Privilege::Admin => authenticator.check_admin(&caller, call.method.name)?,
                }
                return Ok(caller);
            }
        } else if !self.source_auth().await? {
            return Ok(CallerIdentity::default());
        } else if !has_token {
            return Err(reject_without_token(call));
        }
        // The source does not reveal the name behind a token.
        let unnamed = Caller::User { name: String::new(), auth_revision: 1 };
        match (self.privilege_at_source(call).await?, needed) {
            (Privilege::Admin, _) => Ok(CallerIdentity::internal()),
            (Privilege::User, Privilege::User) => Ok(Ok(unnamed).into()),
            (Privilege::User, Privilege::Admin) => {
                Err(reject(&unnamed, call, EtcdError::PermissionDenied))
            }
        }
    }

    /// Whether the source has authentication off right now. The copy may still have it on, but the
    /// source issues no tokens then.
    async fn has_source_disabled_auth(&self) -> bool {
        let was_off = self.0.monitor.lock().recent_auth() == Some(false);
        let Some(source) = self.0.source.as_ref().filter(|_| was_off) else { return false };
        self.check_source().is_ok() && source.is_auth_on().await.is_ok_and(|is_on| !is_on)
    }

    /// Fails if `--follow` leads to the wrong cluster, which must not authorize a caller. Other
    /// errors pass: until this member has logged in at the source the cluster id is unknown, and
    /// the operator needs the status call to diagnose that.
    fn reject_other_cluster(&self) -> Result<(), Status> {
        match self.check_source() {
            Err(error @ Error::OtherCluster { .. }) => Err(unavailable(error)),
            _ => Ok(()),
        }
    }

    /// The privilege of the caller's token at the source, tested with a call that only root may
    /// make.
    async fn privilege_at_source<T: Sync>(&self, call: &Call<T>) -> Result<Privilege, Status> {
        self.reject_other_cluster()?;
        let mut request = tonic::Request::new(AuthUserListRequest {});
        *request.metadata_mut() = forwarded_metadata(&call.metadata);
        let mut source = AuthClient::new(self.callers_connection().await?);
        let listed = tokio::time::timeout(SOURCE_TIMEOUT, source.user_list(request)).await;
        match listed.map_err(|_| self.unreachable_source())? {
            Ok(_) => Ok(Privilege::Admin),
            Err(status) => match status.code() {
                tonic::Code::PermissionDenied => Ok(Privilege::User),
                tonic::Code::Unauthenticated => {
                    Err(reject(&Caller::Anonymous, call, EtcdError::InvalidAuthToken))
                }
                _ => Err(source_status(&status)),
            },
        }
    }
}
