//! Opens the connections of hyper's pool with a [`Dialler`].

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use http::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::{self, Connected};
use hyper_util::rt::TokioIo;
use revd_net::connection::Connection;
use revd_net::tls::{Dialler, Protocol, Settings, TlsContext, TlsRole};

const ROLE: TlsRole = TlsRole::Servers;

#[derive(Clone, Debug)]
pub(super) struct Connector(Dialler);

impl Connector {
    /// Trusts the system's CAs if the path is empty.
    pub(super) fn new(trusted_ca_file: String) -> Result<Self, String> {
        let settings = Settings { trusted_ca_file, ..Settings::default() };
        let context = TlsContext::open(ROLE, settings, &Protocol::default()).map_err(describe)?;
        Ok(Self(context.dialler()))
    }
}

/// TLS errors name the role's flag, but this CA file comes from a variable.
fn describe(error: impl ToString) -> String {
    error.to_string().replace(&ROLE.flag("trusted-ca-file"), "AWS_CA_BUNDLE")
}

/// The scheme, host and port. The rest of a URI can contain a token.
pub(super) fn origin(uri: &Uri) -> String {
    let (scheme, host) = (uri.scheme_str().unwrap_or("https"), uri.host().unwrap_or_default());
    let port = uri.port_u16().unwrap_or(if scheme == "http" { 80 } else { 443 });
    format!("{scheme}://{host}:{port}")
}

impl tower_service::Service<Uri> for Connector {
    type Response = Stream;
    type Error = String;
    type Future = BoxFuture<'static, Result<Stream, String>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), String>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let dialler = self.0.clone();
        Box::pin(async move {
            let connection = dialler.dial_offering(&origin(&uri), &["http/1.1"]).await;
            Ok(Stream(TokioIo::new(connection.map_err(describe)?)))
        })
    }
}

pub(super) struct Stream(TokioIo<Connection>);

impl connect::Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl Read for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl Write for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
