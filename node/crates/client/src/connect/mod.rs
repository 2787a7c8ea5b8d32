//! Network connections to a cluster, with failover between endpoints, TLS and authentication.
//!
//! [`Connection`] is a channel for this crate's [`Client`], and for every generated client of
//! `revd_api`:
//!
//! ```no_run
//! use revd_api::etcdserverpb::{RangeRequest, kv_client::KvClient};
//! use revd_client::{Connection, Options};
//!
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! let mut options = Options::new(["http://10.0.0.1:2379", "http://10.0.0.2:2379"]);
//! options.user = Some(("ada".to_owned(), "secret".to_owned()));
//! let connection = Connection::open(options).await?;
//! KvClient::new(connection).range(RangeRequest::default()).await?;
//! # Ok(())
//! # }
//! ```
//!
//! | module | purpose |
//! | --- | --- |
//! | `builder` | opens a connection |
//! | `endpoints` | the endpoint list, and the connections to each endpoint |
//! | `failover` | tries one call on each endpoint in turn |
//! | `request`, `response` | buffer a request for a retry; read the gRPC status of a response |
//! | `transport` | one HTTP/2 connection and its health probe |
//! | `dial`, `diagnosis` | open sockets and TLS sessions; classify their errors |
//! | `login` | the user's token |

mod builder;
mod diagnosis;
mod dial;
mod endpoints;
mod failover;
mod login;
mod request;
mod response;
mod transport;

use std::fmt;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::{Request, Response};
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::Status;
use tonic::body::Body;
use tower_service::Service;

use crate::error::{Error, describe_status};
use crate::failure::FailureKind;
use crate::kv::Client;
pub use builder::Builder;
use dial::Address;
use endpoints::Endpoints;
use login::Login;

/// The endpoints and the credentials. [`Builder`] has further settings.
#[derive(Clone)]
pub struct Options {
    /// The client URLs of one or more members. An address without a scheme uses TLS if
    /// [`tls`](Self::tls) is set.
    pub endpoints: Vec<String>,
    /// The user name and password. Without them, the server may take the user from the client
    /// certificate.
    pub user: Option<(String, String)>,
    /// The TLS settings for `https` URLs. `None` trusts the system's CAs, and presents no client
    /// certificate.
    pub tls: Option<Tls>,
    /// The timeout for the DNS lookup and the TCP, TLS and HTTP/2 handshakes together; 3 s by
    /// default. The client also fails over from an endpoint that stops responding for this long.
    pub connect_timeout: Duration,
    /// The HTTP/2 receive window of each call; 2 MiB by default. A larger one speeds up large
    /// responses on networks with high latency.
    pub unread_bytes: u32,
}

impl Options {
    /// Connects to these servers with default settings.
    #[must_use]
    pub fn new(endpoints: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let endpoints = endpoints.into_iter().map(Into::into).collect();
        let connect_timeout = Duration::from_secs(3);
        Self { endpoints, user: None, tls: None, connect_timeout, unread_bytes: 2 << 20 }
    }
}

/// Omits the password.
impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options")
            .field("endpoints", &self.endpoints)
            .field("user", &self.user.as_ref().map(|(name, _)| name))
            .field("tls", &self.tls)
            .field("connect_timeout", &self.connect_timeout)
            .field("unread_bytes", &self.unread_bytes)
            .finish()
    }
}

/// Certificates for TLS and mutual TLS, all in PEM format.
#[derive(Clone, Default)]
pub struct Tls {
    /// The CA bundle for verifying servers; empty for the system's CAs.
    pub authorities: Vec<u8>,
    /// The client certificate and its key.
    pub identity: Option<(Vec<u8>, Vec<u8>)>,
    /// The name to verify the server certificate against, instead of the host in the URL.
    pub server_name: Option<String>,
}

/// Omits the key.
impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls")
            .field("has_authorities", &!self.authorities.is_empty())
            .field("has_identity", &self.identity.is_some())
            .field("server_name", &self.server_name)
            .finish()
    }
}

/// An error from opening a connection or setting its endpoints.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The endpoint list is empty.
    #[error("no endpoints are configured; set at least one, such as http://127.0.0.1:2379")]
    NoEndpoint,
    /// An endpoint is not a valid URL.
    #[error("endpoint {endpoint:?} cannot be used: {why}; write it as http://HOST:PORT")]
    Endpoint {
        /// The endpoint, as given.
        endpoint: String,
        /// What is wrong with it.
        why: String,
    },
    /// The certificates or the key cannot be used.
    #[error("the certificates for {endpoint:?} cannot be used: {why}")]
    Tls {
        /// The endpoint, as given.
        endpoint: String,
        /// What is wrong with them.
        why: String,
    },
    /// The login was rejected, or no server responded.
    #[error("cannot log in as user {user:?}: {}", describe_status(status))]
    LogIn {
        /// The name of the user.
        user: String,
        /// The error.
        status: Status,
    },
    /// The token passed to [`Builder::token`] is not a valid header value.
    #[error("the token has control characters; remove any line break at its end")]
    Token,
}

impl ConnectError {
    /// The cause of a failed login.
    #[must_use]
    pub fn kind(&self) -> Option<FailureKind> {
        match self {
            Self::LogIn { status, .. } => FailureKind::of(status),
            _ => None,
        }
    }
}

/// A connection to a cluster. Calls go to one endpoint, and to the next one when that fails. Cheap
/// to clone, usable from any tokio runtime, and closed when its last clone is dropped.
///
/// A failed call is retried on the next endpoint only if that is safe: it was not sent, it is
/// idempotent, or it was rejected by a learner or a member without a leader. Each endpoint is tried
/// once, and the first one a second time if its connection broke. A call is not retried once its
/// response has started. Its `grpc-timeout` covers all attempts, including handshakes and logins.
///
/// If the options have a user, that user's token is added to each call that has none. When a server
/// rejects the token, the client logs in again and retries the call.
#[derive(Clone)]
pub struct Connection {
    endpoints: Arc<Endpoints>,
    login: Option<Arc<Login>>,
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Connection").field(&self.endpoints()).finish()
    }
}

impl Connection {
    /// Opens a connection. Endpoints are dialled on demand, but if the options have a user, this
    /// logs in immediately. Must be called in a tokio runtime.
    ///
    /// # Errors
    /// [`ConnectError`].
    pub async fn open(options: Options) -> Result<Self, ConnectError> {
        Self::builder(options).open().await
    }

    /// Like [`Connection::open`], with a custom connector. `dial` receives the URL of an endpoint,
    /// and is responsible for TLS. The connect timeout applies to it.
    ///
    /// For a precise [`FailureKind`], its errors should wrap a `rustls::Error`, have one as their
    /// source, or describe TLS failures in Go's wording, as etcd does.
    ///
    /// # Errors
    /// [`ConnectError`].
    pub async fn open_with<D, F, S>(options: Options, dial: D) -> Result<Self, ConnectError>
    where
        D: Fn(String) -> F + Clone + Send + 'static,
        F: Future<Output = io::Result<S>> + Send + 'static,
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        Self::builder(options).open_with(dial).await
    }

    /// Returns a builder, to set keepalive times, periodic endpoint sync, or an existing token.
    pub const fn builder(options: Options) -> Builder {
        Builder::new(options)
    }

    /// The URLs of the endpoints, starting with the one that receives the next call.
    #[must_use]
    pub fn endpoints(&self) -> Vec<String> {
        self.endpoints.order().iter().map(|endpoint| endpoint.address.url.clone()).collect()
    }

    /// Replaces the endpoints, for all clones. Calls in flight are not affected.
    ///
    /// # Errors
    /// [`ConnectError`]. The endpoints are unchanged.
    pub fn set_endpoints(
        &self,
        endpoints: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<(), ConnectError> {
        self.endpoints.replace(&endpoints.into_iter().map(Into::into).collect::<Vec<_>>())
    }

    /// Replaces the endpoints by the client URLs of the voting members, and returns them.
    ///
    /// If all endpoints have TLS, URLs without TLS are ignored, so that credentials are never sent
    /// in plain text.
    ///
    /// # Errors
    /// [`Error::Call`]; [`Error::Answer`] if no member has a usable URL. The endpoints are
    /// unchanged.
    pub async fn sync_endpoints(&self) -> Result<Vec<String>, Error> {
        let members = Client::new(self.clone()).member_list(true).await?.members;
        let needs_tls = self.endpoints.order().iter().all(|endpoint| endpoint.address.has_tls);
        let is_usable = |url: &String| {
            let address = Address::parse(url, self.endpoints.settings.tls_by_default);
            address.is_ok_and(|address| address.has_tls || !needs_tls)
        };
        let voters = members.into_iter().filter(|member| !member.is_learner);
        let urls = voters.flat_map(|member| member.client_urls).filter(is_usable);
        self.set_endpoints(urls).map_err(|error| Error::Answer {
            attempt: "synchronize the endpoints".to_owned(),
            why: match error {
                ConnectError::NoEndpoint => "no member advertises a usable client URL".to_owned(),
                other => other.to_string(),
            },
        })?;
        Ok(self.endpoints())
    }

    /// A connection to only this endpoint, with the same settings and user. For calls that concern
    /// one member, such as [`Client::status`]. The endpoint need not be in the list.
    ///
    /// # Errors
    /// [`ConnectError`].
    pub fn to_endpoint(&self, endpoint: impl Into<String>) -> Result<Self, ConnectError> {
        let login = self.login.as_ref().map(Login::for_one_member);
        Ok(Self { endpoints: self.endpoints.only(endpoint.into())?, login })
    }
}

impl Service<Request<Body>> for Connection {
    type Response = Response<Body>;
    type Error = Status;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Status>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let Self { endpoints, login } = self.clone();
        Box::pin(async move { failover::send(&endpoints, login.as_deref(), request).await })
    }
}

#[cfg(test)]
mod tests;
