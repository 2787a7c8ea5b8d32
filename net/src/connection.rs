//! A connection to a client or to another member, accepted or dialled, with TLS or without. Nobody
//! who uses one sees the difference.
//!
//! [`tls`](crate::tls) makes those with TLS.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::TlsStream;

use crate::socket::Socket;
use crate::tls::Dialler;

pub use crate::socket::Direct;

/// A stream of bytes in both directions. What is written may wait in the connection until it is
/// flushed.
pub struct Connection {
    stream: Stream,
    /// Bytes that come again, before all others.
    unread: Bytes,
}

enum Stream {
    Plain(Socket),
    Secure(Box<Secure>),
}

struct Secure {
    stream: TlsStream<Socket>,
    /// Of the certificate that the other side has shown when it connected.
    certificate_name: Option<String>,
}

/// What a listener has accepted. It belongs to no runtime yet.
#[derive(Debug)]
pub enum Accepted {
    /// A connection over TCP.
    Tcp(std::net::TcpStream),
    /// A connection within this machine.
    Unix(std::os::unix::net::UnixStream),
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
    /// The text is no such URL, or nobody answers at the address.
    pub async fn dial(url: &str) -> io::Result<Self> {
        Dialler::default().dial(url).await
    }

    /// Takes over a connection without TLS that a listener has accepted. It then belongs to the
    /// current runtime.
    ///
    /// # Errors
    /// The other side has closed the connection already.
    pub fn accepted(stream: impl Into<Accepted>) -> io::Result<Self> {
        Socket::accepted(stream.into()).map(Self::from)
    }

    /// A connection after its handshake.
    pub(crate) fn secure(stream: TlsStream<Socket>, certificate_name: Option<String>) -> Self {
        let stream = Stream::Secure(Box::new(Secure { stream, certificate_name }));
        Self { stream, unread: Bytes::new() }
    }

    /// Whether the connection has TLS.
    #[must_use]
    pub const fn is_secure(&self) -> bool {
        matches!(self.stream, Stream::Secure(_))
    }

    /// The common name in the certificate that the other side has shown when it connected, if it
    /// had to show one. The certificate was verified. The name is empty if the certificate has
    /// none.
    #[must_use]
    pub fn certificate_name(&self) -> Option<&str> {
        match &self.stream {
            Stream::Plain(_) => None,
            Stream::Secure(secure) => secure.certificate_name.as_deref(),
        }
    }

    /// Gives back what was read from the connection. It comes again.
    ///
    /// # Panics
    /// Something was given back before, and not read again.
    pub fn unread(&mut self, bytes: Bytes) {
        assert!(self.unread.is_empty(), "what was given back before comes first");
        self.unread = bytes;
    }

    fn socket(&self) -> &Socket {
        match &self.stream {
            Stream::Plain(socket) => socket,
            Stream::Secure(secure) => secure.stream.get_ref().0,
        }
    }

    /// The address of the other side.
    ///
    /// # Errors
    /// The other side has closed the connection, or it has no address, as at a Unix socket.
    pub fn peer_address(&self) -> io::Result<SocketAddr> {
        self.socket().peer_address()
    }

    /// Breaks the connection when the other side has not confirmed bytes for this long. Otherwise
    /// the system sends them again after ever longer pauses, for many minutes, and a network that
    /// is back again is not used until the next attempt.
    ///
    /// # Errors
    /// The system refuses the limit.
    pub fn set_delivery_limit(&self, limit: Duration) -> io::Result<()> {
        self.socket().set_delivery_limit(limit)
    }

    /// Whether the other side has closed the connection, which may still have bytes to read.
    pub async fn is_closed(&self) -> bool {
        self.socket().is_closed().await
    }

    /// Reads as much as can be read now.
    ///
    /// # Errors
    /// The connection's errors; `WouldBlock` if there is nothing to read now.
    pub fn try_read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let (mut cx, mut buffer) = (Context::from_waker(Waker::noop()), ReadBuf::new(bytes));
        match Pin::new(self).poll_read(&mut cx, &mut buffer) {
            Poll::Ready(read) => read.map(|()| buffer.filled().len()),
            Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
        }
    }

    /// A way for another thread to write at once. There is none with TLS: whoever writes also
    /// encrypts, and that takes time.
    #[must_use]
    pub fn direct(&self) -> Option<Direct> {
        match &self.stream {
            // Without a file descriptor to spare, all goes through the connection itself.
            Stream::Plain(socket) => socket.direct().ok(),
            Stream::Secure(_) => None,
        }
    }
}

/// Does the same with a stream of either kind.
macro_rules! either {
    ($connection:expr, $stream:ident => $result:expr) => {
        match $connection {
            Stream::Plain($stream) => $result,
            Stream::Secure(secure) => {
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
