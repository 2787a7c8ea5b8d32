//! Authorizes callers during a live migration.
//!
//! Until cutover the source cluster owns the users and issues the tokens. The local copy of the
//! users is empty before the first copy and can lag afterwards, so "authentication is off here"
//! never admits a caller by itself.
//!
//! | caller | forwarded call | call that this cluster serves |
//! | --- | --- | --- |
//! | any, while neither cluster has authentication on | forwarded | served |
//! | with a token | forwarded with that token | the source checks the token |
//! | with only a client certificate | rejected | authorized against the replicated users |
//! | anonymous | rejected | rejected |
//!
//! The credentials of `--follow-user` and `--follow-cert` never authorize a caller.

use std::time::Duration;

use http::HeaderMap;
use revd_api::etcdserverpb::auth_client::AuthClient;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::{AuthStatusRequest, AuthUserListRequest, RangeRequest};
use revd_client::FORWARDED;
use revd_client::{ConnectError, Connection, Options};
use revd_replica::Caller;
use tonic::metadata::{MetadataMap, MetadataValue};

use super::{FollowError, Migration};
use crate::auth::Visitor;
use crate::call::{Call, Voucher};
use crate::other_cluster;
use crate::rpc::audit;
use crate::rpc::checks::Door;
use crate::rpc::errors::Refusal;
use crate::status::{Code, Status};

/// How often each member checks whether the source has authentication on.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// How long the source may take to respond to a probe or to a token check.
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

/// etcd takes no identity from the client certificate of a request with this header, which its own
/// JSON gateway sets. A placeholder token would not do: etcd 3.4 rejects unknown tokens even while
/// authentication is off.
const ETCD_GATEWAY: &str = "grpcgateway-accept";

/// What a method demands of its caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Privilege {
    /// Any authenticated user.
    User,
    /// The role `root`.
    Admin,
}

/// The metadata of a forwarded call: the caller's own, and the headers that keep the source from
/// taking `--follow-cert` for the caller's certificate.
pub(crate) fn forwarded_metadata(headers: &HeaderMap) -> MetadataMap {
    let mut headers = headers.clone();
    CONNECTION_HEADERS.iter().for_each(|name| drop(headers.remove(*name)));
    let mut metadata = MetadataMap::from_headers(headers);
    metadata.insert(FORWARDED, MetadataValue::from_static("true"));
    metadata.insert(ETCD_GATEWAY, MetadataValue::from_static("application/grpc"));
    metadata
}

/// An error status of the source, for the caller.
pub(crate) fn source_status(status: &tonic::Status) -> Status {
    let code = Code::ALL.into_iter().find(|code| *code as i32 == status.code() as i32);
    Status::new(code.unwrap_or(Code::Unknown), status.message().to_owned())
}

fn has_token(headers: &HeaderMap) -> bool {
    headers.contains_key("token") || headers.contains_key("authorization")
}

/// Rejects a caller without a token.
fn reject_without_token<T>(call: &Call<T>) -> Status {
    let name = match call.voucher.as_deref() {
        Some(Voucher::Certificate(name)) if !name.is_empty() => name,
        _ => return reject(&Caller::Anonymous, call, Refusal::UserEmpty),
    };
    let text = "a client certificate cannot identify the caller to the source cluster of this live \
                migration: log in with a password, or use the source cluster until cutover";
    revd_member::audit::deny(name, call.method.name, text);
    Status::new(Code::Unauthenticated, text)
}

fn reject<T>(caller: &Caller, call: &Call<T>, why: Refusal) -> Status {
    audit::refused(caller, call.method.name, why);
    why.into()
}

impl Migration {
    /// The connection for the calls of clients. It never logs in.
    pub(crate) async fn callers_connection(&self) -> Result<Connection, Status> {
        let shared = &*self.0;
        let options = || Options::new(shared.source.endpoints.clone());
        let open = || other_cluster::connect(&shared.side, options());
        let opened = shared.callers_connection.get_or_try_init(open).await;
        let unavailable =
            |error| Status::new(Code::Unavailable, FollowError::Connect(error).to_string());
        opened.cloned().map_err(unavailable)
    }

    /// Keeps track of whether the source has authentication on. Never returns.
    pub(super) async fn probe_source(&self) {
        loop {
            if let Ok(Some(is_on)) = tokio::time::timeout(SOURCE_TIMEOUT, self.probe()).await {
                self.0.source_auth.send_replace(Some(is_on));
            }
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
    }

    /// Whether the source has authentication on; `None` if it cannot be reached.
    async fn probe(&self) -> Option<bool> {
        let demands_user = |status: &tonic::Status| {
            use tonic::Code::{FailedPrecondition, InvalidArgument, PermissionDenied};
            matches!(status.code(), InvalidArgument | PermissionDenied | FailedPrecondition)
                .then_some(true)
        };
        let source = match self.connection().await {
            Ok(source) => source.clone(),
            Err(FollowError::Connect(ConnectError::LogIn { status, .. })) => {
                return demands_user(&status);
            }
            Err(_) => return None,
        };
        match AuthClient::new(source).auth_status(AuthStatusRequest {}).await {
            Ok(response) => return Some(response.into_inner().enabled),
            Err(status) if status.code() == tonic::Code::Unimplemented => {}
            Err(status) => return demands_user(&status),
        }
        // etcd 3.4 has no AuthStatus, but rejects anonymous reads while authentication is on.
        let (key, count_only, serializable) = ("\0".into(), true, true);
        let range = RangeRequest { key, count_only, serializable, ..RangeRequest::default() };
        let mut request = tonic::Request::new(range);
        *request.metadata_mut() = forwarded_metadata(&HeaderMap::new());
        match KvClient::new(self.callers_connection().await.ok()?).range(request).await {
            Ok(_) => Some(false),
            Err(status) => demands_user(&status),
        }
    }

    /// Whether the source has authentication on, as far as this member knows. The users are copied
    /// before the keys, so a member that has keys can tell without the source.
    fn known_source_auth(&self) -> Option<bool> {
        let replicated = || (!self.is_untouched()).then(|| self.0.member.rights().is_enabled());
        self.0.source_auth.borrow().or_else(replicated)
    }

    /// As [`Self::known_source_auth`], but waits for the first probe.
    async fn source_auth(&self) -> Result<bool, Status> {
        if self.known_source_auth().is_none() {
            let mut probes = self.0.source_auth.subscribe();
            let _ = tokio::time::timeout(SOURCE_TIMEOUT, probes.wait_for(Option::is_some)).await;
        }
        self.known_source_auth().ok_or_else(|| self.unreachable_source())
    }

    fn unreachable_source(&self) -> Status {
        let text = format!(
            "cannot authorize the caller: the source cluster of this live migration ({}) does not \
             respond; check --follow, its TLS options and this member's log",
            self.endpoints()
        );
        Status::new(Code::Unavailable, text)
    }

    /// Whether both clusters are known to have authentication off.
    pub(crate) fn is_open_to_all(&self) -> bool {
        self.known_source_auth() == Some(false) && !self.0.member.rights().is_enabled()
    }

    /// Rejects a call that the source could not attribute to its caller. The source authorizes all
    /// others.
    pub(crate) async fn check_forwarded<T: Sync>(&self, call: &Call<T>) -> Result<(), Status> {
        match has_token(&call.metadata) || !self.source_auth().await? {
            true => Ok(()),
            false => Err(reject_without_token(call)),
        }
    }

    /// Authorizes a call that this cluster serves. Returns the identity to serve it with.
    pub(crate) async fn authorize<T: Sync>(
        &self,
        door: &Door,
        call: &Call<T>,
        needed: Privilege,
    ) -> Result<Visitor, Status> {
        let has_token = has_token(&call.metadata);
        if self.0.member.rights().is_enabled() {
            // A certificate, or a JWT whose key both clusters have, needs no help from the source.
            let caller = door.caller_now(call);
            if !has_token || caller.known().is_ok() {
                match needed {
                    Privilege::User => door.check_identity(&caller, call.method.name)?,
                    Privilege::Admin => door.check_admin(&caller, call.method.name)?,
                }
                return Ok(caller);
            }
        } else if !self.source_auth().await? {
            return Ok(Visitor::default());
        } else if !has_token {
            return Err(reject_without_token(call));
        }
        // The source does not reveal the name behind a token.
        let unnamed = Caller::User { name: String::new(), auth_revision: 1 };
        match (self.privilege_at_source(call).await?, needed) {
            (Privilege::Admin, _) => Ok(Visitor::internal()),
            (Privilege::User, Privilege::User) => Ok(Ok(unnamed).into()),
            (Privilege::User, Privilege::Admin) => {
                Err(reject(&unnamed, call, Refusal::PermissionDenied))
            }
        }
    }

    /// What the source grants to the caller's token, found out with a call that only root may make.
    async fn privilege_at_source<T: Sync>(&self, call: &Call<T>) -> Result<Privilege, Status> {
        let mut request = tonic::Request::new(AuthUserListRequest {});
        *request.metadata_mut() = forwarded_metadata(&call.metadata);
        let mut source = AuthClient::new(self.callers_connection().await?);
        let listed = tokio::time::timeout(SOURCE_TIMEOUT, source.user_list(request)).await;
        match listed.map_err(|_| self.unreachable_source())? {
            Ok(_) => Ok(Privilege::Admin),
            Err(status) => match status.code() {
                tonic::Code::PermissionDenied => Ok(Privilege::User),
                tonic::Code::Unauthenticated => {
                    Err(reject(&Caller::Anonymous, call, Refusal::InvalidAuthToken))
                }
                _ => Err(source_status(&status)),
            },
        }
    }
}
