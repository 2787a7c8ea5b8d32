//! What the transport passes to a handler: a plain HTTP request, and its connection's context.

use std::sync::Arc;

use http::request::Parts;

use super::body::RequestBody;
use super::shutdown::{Call, Stopping};
use super::upgrade::Upgrade;
use crate::auth::IdentitySource;
use crate::limits::Account;

/// The state that all requests of a connection share.
#[derive(Clone)]
pub(crate) struct ConnectionContext {
    /// The memory account that its requests are charged to.
    pub(crate) account: Account,
    /// The name in the client certificate, if certificates authenticate users.
    pub(crate) identity_source: Option<Arc<IdentitySource>>,
    pub(crate) stopping: Stopping,
}

/// A plain HTTP request: any request that is not a gRPC call.
pub(crate) struct HttpRequest {
    pub(crate) head: Parts,
    pub(crate) body: RequestBody,
    /// The memory account that the request is charged to.
    pub(crate) account: Account,
    /// Whether the client certificate names a user. The name is omitted, because only tokens
    /// authenticate plain HTTP requests.
    pub(crate) has_named_certificate: bool,
    /// Graceful shutdown waits until this guard is dropped. Drop it early if the client controls
    /// how long the response takes.
    pub(crate) held: Call,
    /// Set if the client requests a protocol upgrade.
    pub(crate) upgrade: Option<Upgrade>,
}

impl HttpRequest {
    pub(crate) fn new(
        head: Parts,
        body: RequestBody,
        context: &ConnectionContext,
        upgrade: Option<Upgrade>,
    ) -> Self {
        let has_named_certificate = matches!(
            context.identity_source.as_deref(),
            Some(IdentitySource::Certificate(name)) if !name.is_empty()
        );
        let (account, held) = (context.account.clone(), context.stopping.call());
        Self { head, body, account, has_named_certificate, held, upgrade }
    }
}
