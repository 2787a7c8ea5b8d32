//! Helps a server to close a connection without losing the last response.
//!
//! [`SharedStream::eof`] detects that the client has closed its sending side.
//! [`SharedStream::linger`] closes the server's sending side, and then discards input for a limited
//! time. Closing a socket with unread input would reset the connection, and the client could lose
//! the response.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};

/// The maximum number of request bytes that a server discards after sending its response.
pub const DRAIN_BYTES_MAX: u32 = 16 << 20;

/// How long a server keeps discarding request bytes before it closes the connection.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// A stream that its owner can still observe and close after passing a clone to a protocol
/// library. All clones must be polled by the same task.
#[derive(Debug)]
pub struct SharedStream<S>(Arc<Mutex<Inner<S>>>);

#[derive(Debug)]
struct Inner<S> {
    stream: S,
    /// A byte that [`SharedStream::eof`] has read, and that the next read returns.
    peeked: Option<u8>,
}

impl<S> Clone for SharedStream<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> SharedStream<S> {
    /// Wraps a stream.
    pub fn new(stream: S) -> Self {
        Self(Arc::new(Mutex::new(Inner { stream, peeked: None })))
    }

    /// Resolves when the next read would return end of file or an error while `is_relevant`
    /// returns true. That function is called whenever the task polls this future. No data is lost.
    pub async fn eof(&self, is_relevant: impl Fn() -> bool) {
        poll_fn(|cx| {
            let mut inner = self.0.lock();
            if inner.peeked.is_some() || !is_relevant() {
                return Poll::Pending;
            }
            let mut byte = [0];
            let mut buffer = ReadBuf::new(&mut byte);
            let read = ready!(Pin::new(&mut inner.stream).poll_read(cx, &mut buffer));
            inner.peeked = read.ok().and(buffer.filled().first().copied());
            if inner.peeked.is_none() {
                return Poll::Ready(());
            }
            // Another clone may be waiting for this byte.
            cx.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }

    /// Closes the sending side, and discards input until the client closes its side, up to
    /// [`DRAIN_BYTES_MAX`] and [`DRAIN_TIMEOUT`]. Closing a socket with unread input resets the
    /// connection, and the client may then lose the response.
    pub async fn linger(mut self) {
        let drain = async {
            // This fails if the sending side is already closed.
            let _ = self.shutdown().await;
            tokio::io::copy(&mut self.take(DRAIN_BYTES_MAX.into()), &mut tokio::io::sink()).await
        };
        // The connection is closed in any case.
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, drain).await;
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for SharedStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut inner = self.0.lock();
        if let Some(byte) = inner.peeked.take_if(|_| buffer.remaining() > 0) {
            buffer.put_slice(&[byte]);
            // Otherwise a reader that alternates with `eof` would get one byte at a time.
            if buffer.remaining() > 0 {
                let _ = Pin::new(&mut inner.stream).poll_read(cx, buffer)?;
            }
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut inner.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for SharedStream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0.lock().stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0.lock().stream).poll_write_vectored(cx, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.lock().stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;
    use tokio::time::{Instant, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_read_after_a_check_for_the_end_returns_all_available_bytes() {
        let (mut client, server) = duplex(64);
        let mut server = SharedStream::new(server);
        client.write_all(b"body").await.unwrap();
        assert!(timeout(DRAIN_TIMEOUT, server.eof(|| true)).await.is_err());
        assert_eq!(server.read(&mut [0; 64]).await.unwrap(), 4);
    }

    #[tokio::test(start_paused = true)]
    async fn waiting_for_end_of_file_loses_no_data() {
        let (mut client, server) = duplex(64);
        let mut server = SharedStream::new(server);
        client.write_all(b"ab").await.unwrap();
        client.shutdown().await.unwrap();
        assert!(timeout(DRAIN_TIMEOUT, server.eof(|| true)).await.is_err());
        assert_eq!(server.read_u16().await.unwrap().to_be_bytes(), *b"ab");
        assert!(timeout(DRAIN_TIMEOUT, server.eof(|| false)).await.is_err());
        assert!(timeout(DRAIN_TIMEOUT, server.eof(|| true)).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn lingering_is_limited_in_time_and_bytes() {
        let ((_silent, server), started) = (duplex(64), Instant::now());
        SharedStream::new(server).linger().await;
        assert_eq!(started.elapsed(), DRAIN_TIMEOUT);

        let (mut client, server) = duplex(1 << 20);
        let flood = async {
            let (chunk, mut sent) = (vec![0; 1 << 20], 0);
            while client.write_all(&chunk).await.is_ok() {
                sent += 1;
            }
            sent
        };
        let ((), mebibytes) = tokio::join!(SharedStream::new(server).linger(), flood);
        assert!((16..=17).contains(&mebibytes), "{mebibytes}");
    }
}
