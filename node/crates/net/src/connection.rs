//! [`Connection`]: one byte stream type for accepted and dialled connections, with or without TLS.
//!
//! The [`tls`](crate::tls) module creates those with TLS.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use rustls::Connection as Session;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::TlsStream;

use crate::socket::Socket;
use crate::tls::Dialler;
use crate::tls::RevocationCheck;

pub use crate::detached::Detached;
pub use crate::sender::Sender;

/// A bidirectional byte stream. Writes may be buffered until the stream is flushed.
pub struct Connection {
    stream: Stream,
    /// Bytes that were pushed back, and that the next read returns first.
    unread: Bytes,
}

enum Stream {
    Plain(Socket),
    Secure(Box<TlsConnection>),
}

struct TlsConnection {
    stream: TlsStream<Socket>,
    /// The common name of the client certificate.
    certificate_name: Option<String>,
    revocation: RevocationCheck,
}

/// A socket that a listener has accepted, and that is not registered with a runtime yet.
#[derive(Debug)]
pub enum Accepted {
    /// A TCP connection.
    Tcp(std::net::TcpStream),
    /// A Unix socket connection.
    Unix(std::os::unix::net::UnixStream),
}

impl Accepted {
    /// The client's address, if it uses TCP and is still connected.
    #[must_use]
    pub fn peer_address(&self) -> Option<std::net::SocketAddr> {
        match self {
            Self::Tcp(stream) => stream.peer_addr().ok(),
            Self::Unix(_) => None,
        }
    }
}

impl From<std::net::TcpStream> for Accepted {
    fn from(stream: std::net::TcpStream) -> Self {
        Self::Tcp(stream)
    }
}

impl From<Socket> for Connection {
    fn from(socket: Socket) -> Self {
        Self { stream: Stream::Plain(socket), unread: Bytes::new() }
    }
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (kind, socket) = match &self.stream {
            Stream::Plain(socket) => ("Plain", socket),
            Stream::Secure(secure) => ("Secure", secure.stream.get_ref().0),
        };
        f.debug_tuple(kind).field(socket).finish()
    }
}

impl Connection {
    /// Connects to a URL without TLS.
    ///
    /// # Errors
    /// The URL is invalid or requires TLS, or the connection fails.
    pub async fn dial(url: &str) -> io::Result<Self> {
        Dialler::default().dial(url).await
    }

    /// Wraps an accepted socket without TLS, and registers it with the current runtime. The socket
    /// must be in non-blocking mode.
    ///
    /// # Errors
    /// The socket cannot be set up, typically because the client has already closed it.
    pub fn accepted(stream: impl Into<Accepted>) -> io::Result<Self> {
        Socket::accepted(stream.into()).map(Self::from)
    }

    /// Wraps a TLS stream after its handshake.
    pub(crate) fn secure(
        stream: TlsStream<Socket>,
        certificate_name: Option<String>,
        revocation: RevocationCheck,
    ) -> Self {
        let stream =
            Stream::Secure(Box::new(TlsConnection { stream, certificate_name, revocation }));
        Self { stream, unread: Bytes::new() }
    }

    /// Whether the connection has TLS.
    #[must_use]
    pub const fn is_secure(&self) -> bool {
        matches!(self.stream, Stream::Secure(_))
    }

    /// The common name of the verified client certificate, which is empty if the certificate has
    /// none. `None` for an outgoing connection, or if no client certificate was required.
    #[must_use]
    pub fn certificate_name(&self) -> Option<&str> {
        match &self.stream {
            Stream::Plain(_) => None,
            Stream::Secure(secure) => secure.certificate_name.as_deref(),
        }
    }

    /// When the certificate that the other side presented expires, in seconds of Unix time. `None`
    /// without TLS, or if it presented none.
    #[must_use]
    pub fn certificate_expiry(&self) -> Option<i64> {
        let Stream::Secure(secure) = &self.stream else { return None };
        crate::tls::expiry_of(secure.stream.get_ref().1.peer_certificates()?.first()?)
    }

    /// Pushes bytes back, so that the next read returns them first.
    ///
    /// # Panics
    /// Bytes that were pushed back earlier have not been read yet.
    pub fn unread(&mut self, bytes: Bytes) {
        assert!(
            self.unread.is_empty(),
            "`unread` was called again before the bytes of the previous call were read"
        );
        self.unread = bytes;
    }

    pub(crate) fn socket(&self) -> &Socket {
        match &self.stream {
            Stream::Plain(socket) => socket,
            Stream::Secure(secure) => secure.stream.get_ref().0,
        }
    }

    /// The remote address.
    ///
    /// # Errors
    /// The connection is closed, or it is a Unix socket, which has no such address.
    pub fn peer_address(&self) -> io::Result<SocketAddr> {
        self.socket().peer_address()
    }

    /// Sets `TCP_USER_TIMEOUT`: the connection fails when sent data stays unacknowledged for this
    /// long. Otherwise the kernel retransmits with growing delays for many minutes, and does not
    /// notice that the network has recovered until its next retransmission.
    ///
    /// # Errors
    /// The kernel rejects the socket option.
    pub fn set_delivery_limit(&self, limit: Duration) -> io::Result<()> {
        self.socket().set_delivery_limit(limit)
    }

    /// Sends a TCP keepalive probe after each `interval` of silence, rounded up to whole seconds.
    ///
    /// # Errors
    /// The kernel rejects the socket options.
    pub fn set_keepalive(&self, interval: Duration) -> io::Result<()> {
        self.socket().set_keepalive(interval)
    }

    /// Waits until the socket is readable, and returns whether the remote side has closed it. There
    /// may still be bytes to read.
    pub async fn is_closed(&self) -> bool {
        self.socket().is_closed().await
    }

    /// Reads the available bytes without waiting.
    ///
    /// # Errors
    /// An I/O error, or `WouldBlock` if no bytes are available.
    pub fn try_read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let (mut cx, mut buffer) = (Context::from_waker(Waker::noop()), ReadBuf::new(bytes));
        match Pin::new(self).poll_read(&mut cx, &mut buffer) {
            Poll::Ready(read) => read.map(|()| buffer.filled().len()),
            Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

    /// Removes the connection from its runtime, so that another event loop can read it. `read` are
    /// bytes that were already read from it, and that the result returns first.
    ///
    /// # Errors
    /// The runtime cannot deregister the socket.
    pub fn detach(self, read: &[u8]) -> io::Result<Detached> {
        let (socket, tls, revocation) = self.stream.into_parts();
        Ok(Detached::new(socket.into_fd()?, tls, revocation, [read, &self.unread].concat().into()))
    }

    /// Gives up reading, so that any thread can write. The runtime must keep running.
    #[must_use]
    pub fn into_sender(self) -> Sender {
        let (socket, tls, revocation) = self.stream.into_parts();
        Sender::new(socket, tls, revocation)
    }
}

impl Stream {
    fn into_parts(self) -> (Socket, Option<Session>, RevocationCheck) {
        fn split(parts: (Socket, impl Into<Session>)) -> (Socket, Session) {
            (parts.0, parts.1.into())
        }
        let secure = match self {
            Self::Plain(socket) => return (socket, None, RevocationCheck::default()),
            Self::Secure(secure) => secure,
        };
        let (socket, session) = match secure.stream {
            TlsStream::Client(stream) => split(stream.into_inner()),
            TlsStream::Server(stream) => split(stream.into_inner()),
        };
        (socket, Some(session), secure.revocation)
    }
}

/// Evaluates an expression for either kind of stream, unless its certificate is revoked.
macro_rules! either {
    ($connection:expr, $stream:ident => $result:expr) => {
        match $connection {
            Stream::Plain($stream) => $result,
            Stream::Secure(secure) => {
                secure.revocation.pass()?;
                let $stream = &mut secure.stream;
                $result
            }
        }
    };
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.unread.is_empty() {
            let length = self.unread.len().min(buffer.remaining());
            buffer.put_slice(&self.unread.split_to(length));
            return Poll::Ready(Ok(()));
        }
        either!(&mut self.stream, stream => Pin::new(stream).poll_read(cx, buffer))
            .map_err(crate::tls::explained)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        either!(&mut self.stream, stream => Pin::new(stream).poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        either!(&mut self.stream, stream => Pin::new(stream).poll_write_vectored(cx, buffers))
    }

    fn is_write_vectored(&self) -> bool {
        match &self.stream {
            Stream::Plain(socket) => socket.is_write_vectored(),
            Stream::Secure(secure) => secure.stream.is_write_vectored(),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(&mut self.stream, stream => Pin::new(stream).poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(&mut self.stream, stream => Pin::new(stream).poll_shutdown(cx))
    }
}
