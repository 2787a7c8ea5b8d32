//! Dialling others.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use rustls::pki_types::ServerName;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::rejection::{explain, is_disconnect};
use super::side::Side;
use super::{HANDSHAKE, timed_out};
use crate::connection::Connection;
use crate::socket::Socket;
use crate::url::Url;

/// Dials others, with TLS where their URLs ask for it. [`Dialler::default`] has no options for TLS
/// and refuses such URLs. Cheap to clone.
#[derive(Clone, Default)]
pub struct Dialler(Option<Side>, Option<IpAddr>);

impl std::fmt::Debug for Dialler {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if self.0.is_some() { "with TLS" } else { "without TLS" })
    }
}

/// Two are equal if they have the same side and source address.
impl PartialEq for Dialler {
    fn eq(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            _ if self.1 != other.1 => false,
            (Some(one), Some(other)) => one.is(other),
            (one, other) => one.is_none() && other.is_none(),
        }
    }
}

impl Eq for Dialler {}

impl Dialler {
    pub(super) const fn new(side: Side) -> Self {
        Self(Some(side), None)
    }

    /// Sets the local IP address of TCP connections. With `None`, the kernel chooses it.
    #[must_use]
    pub fn with_source_address(self, source: Option<IpAddr>) -> Self {
        Self(self.0, source)
    }

    /// Whether there are options for TLS, so that others can be expected to have it.
    #[must_use]
    pub fn has_options(&self) -> bool {
        self.0.as_ref().is_some_and(Side::has_options)
    }

    /// Connects to the host and port of a URL, or to its Unix socket, and shakes hands.
    ///
    /// # Errors
    /// The text is no URL, nobody answers at the address, or its certificate is not accepted.
    pub async fn dial(&self, url: &str) -> io::Result<Connection> {
        self.dial_offering(url, &[]).await
    }

    /// As [`Dialler::dial`], with other protocols than the side's own for the server to choose
    /// from, such as `h2` and `http/1.1`. They count only with TLS.
    ///
    /// # Errors
    /// As [`Dialler::dial`].
    pub async fn dial_offering(&self, url: &str, protocols: &[&str]) -> io::Result<Connection> {
        let url = Url::parse(url).map_err(io::Error::other)?;
        if !url.is_secure() {
            return Ok(Socket::dial(&url, self.1).await?.into());
        }
        let Some(side) = &self.0 else {
            return Err(io::Error::other(format!("no options for TLS, which {url} needs")));
        };
        let host = match (side.server_name(), url.socket()) {
            // A Unix socket has no host. Whoever listens there is on this machine.
            ("", Some(_)) => "localhost",
            ("", None) => url.host(),
            (name, _) => name,
        };
        let socket = Socket::dial(&url, self.1).await?;
        let (mut config, verifier) = side.client_config(host)?;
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
            io::Error::new(error.kind(), format!("TLS handshake with {url} failed: {why}"))
        })?;
        Ok(Connection::secure(stream.into(), None))
    }
}
