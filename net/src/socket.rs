//! A connection as the system has it: over TCP, or within this machine.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, OwnedFd};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use rustix::net::{RecvFlags, SendFlags, sockopt};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::{TcpStream, UnixStream};

use crate::connect::connect;
use crate::connection::Accepted;
use crate::url::Url;

/// After this long without traffic, the kernel probes the other side, to find machines that have
/// vanished.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// A stream of bytes in both directions. Small messages are sent at once, not collected into a full
/// packet.
#[derive(Debug)]
pub(crate) enum Socket {
    Tcp(TcpStream),
    Unix(UnixStream),
}

/// Does the same with a socket of either kind.
macro_rules! either {
    ($stream:expr, $socket:ident => $result:expr) => {
        match $stream {
            Socket::Tcp($socket) => $result,
            Socket::Unix($socket) => $result,
        }
    };
}

impl Socket {
    /// Connects to the host and port of a URL, or to its Unix socket. `source` is the local IP
    /// address, unless the kernel is to choose it.
    pub(crate) async fn dial(url: &Url, source: Option<IpAddr>) -> io::Result<Self> {
        if let Some(path) = url.socket() {
            return Ok(Self::Unix(UnixStream::connect(path).await?));
        }
        let stream = connect(url.host(), url.port(), source).await?;
        stream.set_nodelay(true)?;
        Ok(Self::Tcp(stream))
    }

    /// Takes over what a listener has accepted. It then belongs to the current runtime.
    pub(crate) fn accepted(accepted: Accepted) -> io::Result<Self> {
        let stream = match accepted {
            Accepted::Tcp(stream) => TcpStream::from_std(stream)?,
            Accepted::Unix(stream) => return Ok(Self::Unix(UnixStream::from_std(stream)?)),
        };
        stream.set_nodelay(true)?;
        sockopt::set_socket_keepalive(&stream, true)?;
        sockopt::set_tcp_keepidle(&stream, KEEPALIVE)?;
        sockopt::set_tcp_keepintvl(&stream, KEEPALIVE)?;
        Ok(Self::Tcp(stream))
    }

    /// Breaks the connection when the other side has not confirmed bytes for this long.
    pub(crate) fn set_delivery_limit(&self, limit: Duration) -> io::Result<()> {
        match self {
            Self::Tcp(stream) => {
                let limit = u32::try_from(limit.as_millis()).unwrap_or(u32::MAX);
                Ok(sockopt::set_tcp_user_timeout(stream, limit)?)
            }
            Self::Unix(_) => Ok(()),
        }
    }

    /// The address of the other side. A Unix socket has none.
    pub(crate) fn peer_address(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Tcp(stream) => stream.peer_addr(),
            Self::Unix(_) => Err(io::ErrorKind::AddrNotAvailable.into()),
        }
    }

    /// Waits for bytes and shows them without taking them: the next read gets them again. Returns
    /// how many there are, 0 at the end of the stream.
    pub(crate) async fn peek(&self, bytes: &mut [u8]) -> io::Result<usize> {
        either!(self, socket => {
            let look = || Ok(rustix::net::recv(socket, &mut *bytes, RecvFlags::PEEK)?.1);
            socket.async_io(Interest::READABLE, look).await
        })
    }

    /// Whether the other side has closed the connection, which may still have bytes to read.
    pub(crate) async fn is_closed(&self) -> bool {
        let ready = either!(self, socket => socket.ready(Interest::READABLE).await);
        ready.map_or(true, |ready| ready.is_read_closed())
    }

    /// A second way to write to the socket.
    pub(crate) fn direct(&self) -> io::Result<Direct> {
        either!(self, socket => socket.as_fd().try_clone_to_owned().map(Direct))
    }
}

/// Writes to the socket of a connection from another thread than the connection's own. Both must
/// not write at the same time.
#[derive(Debug)]
pub struct Direct(OwnedFd);

impl Direct {
    /// Writes as much as can be written now.
    ///
    /// # Errors
    /// The socket's errors; `WouldBlock` if it takes nothing now.
    pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        Ok(rustix::net::send(&self.0, bytes, SendFlags::DONTWAIT | SendFlags::NOSIGNAL)?)
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        either!(&mut *self, socket => Pin::new(socket).poll_read(cx, buffer))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        either!(&mut *self, socket => Pin::new(socket).poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        either!(&mut *self, socket => Pin::new(socket).poll_write_vectored(cx, buffers))
    }

    fn is_write_vectored(&self) -> bool {
        either!(self, socket => socket.is_write_vectored())
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(&mut *self, socket => Pin::new(socket).poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(&mut *self, socket => Pin::new(socket).poll_shutdown(cx))
    }
}
