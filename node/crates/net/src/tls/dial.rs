//! The client side of TLS: dials a URL, and performs the handshake if its scheme requires TLS.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::ServerName;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::context::TlsContext;
use super::rejection::{explain, is_disconnect, with_text};
use super::{HANDSHAKE, timed_out};
use crate::connection::Connection;
use crate::socket::Socket;
use crate::task::BoxFuture;
use crate::url::Url;

/// Opens outgoing connections, with TLS for `https` and `unixs` URLs. [`Dialler::default`] has no
/// TLS settings, and rejects such URLs. Cheap to clone.
#[derive(Clone, Default)]
pub struct Dialler {
    context: Option<TlsContext>,
    source: Option<IpAddr>,
    connect_timeout: Option<Duration>,
}

impl std::fmt::Debug for Dialler {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if self.context.is_some() { "with TLS" } else { "without TLS" })
    }
}

/// Diallers are equal if they share one context and have the same settings.
impl PartialEq for Dialler {
    fn eq(&self, other: &Self) -> bool {
        match (&self.context, &other.context) {
            _ if (self.source, self.connect_timeout) != (other.source, other.connect_timeout) => {
                false
            }
            (Some(one), Some(other)) => one.is(other),
            (one, other) => one.is_none() && other.is_none(),
        }
    }
}

impl Eq for Dialler {}

impl Dialler {
    pub(super) const fn new(context: TlsContext) -> Self {
        Self { context: Some(context), source: None, connect_timeout: None }
    }

    /// Sets the local IP address of TCP connections. With `None`, the kernel chooses it.
    #[must_use]
    pub fn with_source_address(self, source: Option<IpAddr>) -> Self {
        Self { source, ..self }
    }

    /// Limits the time to resolve a name and connect. A TLS handshake has its own limit.
    #[must_use]
    pub fn with_connect_timeout(self, limit: Duration) -> Self {
        Self { connect_timeout: Some(limit), ..self }
    }

    /// Whether a certificate or a CA file is configured, which suggests that peers use TLS, too.
    #[must_use]
    pub fn has_options(&self) -> bool {
        self.context.as_ref().is_some_and(TlsContext::has_options)
    }

    /// Connects to the host and port of a URL, or to its Unix socket, and performs any TLS
    /// handshake.
    ///
    /// # Errors
    /// The URL is invalid, the connection or the handshake fails, or the server certificate is
    /// rejected.
    pub async fn dial(&self, url: &str) -> io::Result<Connection> {
        self.dial_offering(url, &[]).await
    }

    /// Like [`Dialler::dial`], but offers these ALPN protocols, such as `h2` and `http/1.1`,
    /// instead of the context's default. They are ignored without TLS.
    ///
    /// # Errors
    /// As [`Dialler::dial`].
    pub async fn dial_offering(&self, url: &str, protocols: &[&str]) -> io::Result<Connection> {
        self.boxed_dial(url, protocols).await
    }

    fn boxed_dial<'a>(
        &'a self,
        url: &'a str,
        protocols: &'a [&str],
    ) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(self.establish(url, protocols))
    }

    async fn establish(&self, url: &str, protocols: &[&str]) -> io::Result<Connection> {
        let url = Url::parse(url).map_err(io::Error::other)?;
        if !url.is_secure() {
            return Ok(self.connect(&url).await?.into());
        }
        let Some(context) = &self.context else {
            return Err(io::Error::other(format!("{url} requires TLS, which is not configured")));
        };
        let host = match (context.server_name(), url.socket()) {
            // A Unix socket has no host name, and its server runs on this machine.
            ("", Some(_)) => "localhost",
            ("", None) => url.host(),
            (name, _) => name,
        };
        let socket = self.connect(&url).await?;
        let (mut config, verifier) = context.client_config(host)?;
        if !protocols.is_empty() {
            config.alpn_protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
        }
        // The name is only for SNI. rustls sends none for an IP address.
        let name = ServerName::try_from(host.to_owned()).unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        let handshake = TlsConnector::from(Arc::new(config)).connect(name, socket);
        let stream = timeout(HANDSHAKE, handshake).await.unwrap_or_else(|_| Err(timed_out()));
        let stream = stream.map_err(|error| {
            let why = match verifier.take_outcome().error {
                Some(why) => why,
                None if is_disconnect(&error) && error.kind() != io::ErrorKind::TimedOut => {
                    format!("{}; does that port use http://?", explain(&error))
                }
                None => explain(&error),
            };
            with_text(&error, format!("TLS handshake with {url} failed: {why}"))
        })?;
        let revocation = super::RevocationCheck::new(context, stream.get_ref().1);
        Ok(Connection::secure(stream.into(), None, revocation))
    }

    async fn connect(&self, url: &Url) -> io::Result<Socket> {
        let limit = self.connect_timeout.unwrap_or(Duration::MAX);
        timeout(limit, Socket::dial(url, self.source)).await.unwrap_or_else(|_| {
            Err(io::Error::new(io::ErrorKind::TimedOut, format!("no response within {limit:?}")))
        })
    }
}
