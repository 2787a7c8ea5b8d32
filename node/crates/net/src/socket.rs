//! Plain TCP and Unix sockets as one type, with their socket options.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use rustix::net::{RecvFlags, sockopt};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::{TcpStream, UnixStream};

use crate::connect::connect;
use crate::connection::Accepted;
use crate::system;
use crate::url::Url;

/// The idle time before, and the interval between, TCP keepalive probes, which detect dead hosts.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);

/// A connected socket. TCP sockets have `TCP_NODELAY` set, so small messages are sent immediately.
#[derive(Debug)]
pub(crate) enum Socket {
    Tcp(TcpStream),
    Unix(UnixStream),
}

/// Evaluates an expression for either kind of socket.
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
    /// address; with `None`, the kernel chooses it.
    pub(crate) async fn dial(url: &Url, source: Option<IpAddr>) -> io::Result<Self> {
        if let Some(path) = url.socket() {
            return UnixStream::connect(path).await.map(Self::Unix).map_err(|error| {
                io::Error::new(error.kind(), format!("cannot connect to socket {path}: {error}"))
            });
        }
        let stream = connect(url.host(), url.port(), source).await?;
        stream.set_nodelay(true)?;
        Ok(Self::Tcp(stream))
    }

    /// Registers an accepted socket with the current runtime, and sets its options.
    pub(crate) fn accepted(accepted: Accepted) -> io::Result<Self> {
        let stream = match accepted {
            Accepted::Tcp(stream) => TcpStream::from_std(stream)?,
            Accepted::Unix(stream) => return Ok(Self::Unix(UnixStream::from_std(stream)?)),
        };
        stream.set_nodelay(true)?;
        let socket = Self::Tcp(stream);
        socket.set_keepalive(KEEPALIVE_INTERVAL)?;
        Ok(socket)
    }

    /// Does nothing for a Unix socket.
    pub(crate) fn set_keepalive(&self, interval: Duration) -> io::Result<()> {
        let Self::Tcp(stream) = self else { return Ok(()) };
        sockopt::set_socket_keepalive(stream, true)?;
        sockopt::set_tcp_keepidle(stream, interval)?;
        Ok(sockopt::set_tcp_keepintvl(stream, interval)?)
    }

    /// Sets `TCP_USER_TIMEOUT` on Linux. Does nothing for a Unix socket.
    pub(crate) fn set_delivery_limit(&self, limit: Duration) -> io::Result<()> {
        match self {
            Self::Tcp(stream) => system::set_delivery_limit(stream, limit),
            Self::Unix(_) => Ok(()),
        }
    }

    /// The remote address. A Unix socket has none.
    pub(crate) fn peer_address(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Tcp(stream) => stream.peer_addr(),
            Self::Unix(_) => Err(io::ErrorKind::AddrNotAvailable.into()),
        }
    }

    /// Waits for bytes, and copies them without consuming them. Returns their number, which is 0 at
    /// the end of the stream.
    pub(crate) async fn peek(&self, bytes: &mut [u8]) -> io::Result<usize> {
        either!(self, socket => {
            let peek = || Ok(rustix::net::recv(socket, &mut *bytes, RecvFlags::PEEK)?.1);
            socket.async_io(Interest::READABLE, peek).await
        })
    }

    /// Waits until the socket is readable, and returns whether the remote side has closed it.
    pub(crate) async fn is_closed(&self) -> bool {
        let ready = either!(self, socket => socket.ready(Interest::READABLE).await);
        ready.map_or(true, |ready| ready.is_read_closed())
    }

    /// Removes the socket from its runtime.
    pub(crate) fn into_fd(self) -> io::Result<OwnedFd> {
        either!(self, socket => socket.into_std().map(OwnedFd::from))
    }

    pub(crate) async fn readable(&self) -> io::Result<()> {
        either!(self, socket => socket.readable().await)
    }

    pub(crate) async fn writable(&self) -> io::Result<()> {
        either!(self, socket => socket.writable().await)
    }

    pub(crate) fn try_read(&self, bytes: &mut [u8]) -> io::Result<usize> {
        either!(self, socket => socket.try_read(bytes))
    }

    pub(crate) fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        either!(self, socket => socket.try_write(bytes))
    }

    pub(crate) fn try_write_vectored(&self, buffers: &[io::IoSlice<'_>]) -> io::Result<usize> {
        either!(self, socket => socket.try_write_vectored(buffers))
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        either!(self, socket => socket.as_fd())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_error_for_a_missing_unix_socket_names_its_path() {
        let dir = tempfile::tempdir_in("/tmp").unwrap();
        let path = dir.path().join("absent").display().to_string();
        let url = Url::parse(&format!("unix://{path}")).unwrap();
        let error = Socket::dial(&url, None).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::NotFound);
        assert!(error.to_string().contains(&format!("{path}: No such file")), "{error}");
    }
}
