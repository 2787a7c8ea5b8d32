//! What the console needs from the server that embeds it.

use std::any::Any;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use revd_api::etcdserverpb::Member;
use tonic::Status;
use tonic::body::Body;

/// The host's proof of a login. The console keeps it in a session, and never sends it to a browser.
pub type Credentials = Arc<dyn Any + Send + Sync>;

/// Memory that is charged to a connection until this is dropped.
pub type Reservation = Box<dyn Send + Sync>;

/// A member, as one connection sees it. A failure with the code `Unauthenticated` makes the browser
/// ask for a login.
pub trait Host: Send + Sync + 'static {
    /// Whether the connection has TLS, and the member serves it only with a password or a client
    /// certificate. Otherwise the console accepts only loopback names, to prevent DNS rebinding.
    fn is_protected(&self) -> bool;

    /// Checks a password.
    fn log_in(&self, name: String, password: String) -> BoxFuture<'_, Result<Credentials, Status>>;

    /// Identifies the caller of one request. Without credentials, a client certificate may do.
    fn identify(&self, login: Option<Credentials>) -> BoxFuture<'_, Result<Caller, Status>>;

    /// Charges memory to the connection.
    ///
    /// # Errors
    /// `ResourceExhausted`.
    fn reserve(&self, bytes: usize) -> Result<Reservation, Status>;

    /// The members that this one knows. Unlike the API, it also works on a learner.
    fn members(&self) -> Vec<Member>;

    /// Fetches the report of a member, which may be this one. `None` means that it responds, but
    /// runs a release without reports. The caller sets the timeout.
    fn report(&self, member: u64) -> BoxFuture<'_, Result<Option<Report>, String>>;

    /// Writes a line to the audit log.
    fn audit(&self, user: &str, method: &'static str, subject: &str, outcome: Audited<'_>);
}

/// The outcome of a request, for the audit log.
#[derive(Clone, Copy, Debug)]
pub enum Audited<'a> {
    /// It has succeeded.
    Done,
    /// It has failed with this error.
    Failed(&'a str),
    /// It was interrupted for this reason, and may still be applied.
    Unknown(&'a str),
    /// The console has rejected it for this reason. A client can cause this at any rate.
    Refused(&'a str),
}

/// Sends one gRPC call to the member, with a caller's identity.
pub type Transport =
    Arc<dyn Fn(Request<Body>) -> BoxFuture<'static, Response<Body>> + Send + Sync + 'static>;

/// The caller of a request. The API enforces the permissions; the fields only shape the pages.
#[derive(Clone)]
pub struct Caller {
    /// The user; `None` if the store has no users.
    pub name: Option<String>,
    /// Whether the caller may use the operations that need the role `root`.
    pub is_admin: bool,
    /// The `key` and `range_end` of each read permission; `None` if nothing is known to be denied.
    pub readable: Option<Vec<(Bytes, Bytes)>>,
    /// The same for each write permission.
    pub writable: Option<Vec<(Bytes, Bytes)>>,
    pub(crate) transport: Transport,
}

impl Caller {
    /// The caller of a store without users.
    #[must_use]
    pub fn new(transport: Transport) -> Self {
        Self { name: None, is_admin: true, readable: None, writable: None, transport }
    }
}

/// What a member says about itself. It has no keys and no secrets.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The page `/metrics`. It may lack the `grpc_*` metrics.
    pub metrics: String,
    /// The version of revd.
    pub version: String,
    /// The member's clock.
    pub unix_ms: u64,
    /// Whether automatic compaction is configured.
    pub compacts: bool,
    /// The client URLs at which other machines are served without a user or a certificate.
    pub open_urls: Vec<String>,
}
