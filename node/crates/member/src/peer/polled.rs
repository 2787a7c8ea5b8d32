//! An incoming stream that the member's event loop reads itself, so that a message wakes one thread
//! instead of two.

use std::io::{ErrorKind, Read};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

use revd_net::connection::Detached;
use revd_raft::RaftMessage;
use tokio::sync::oneshot;

use super::frame::{FrameBuffer, FrameError, READ_BUFFER_BYTES};
use crate::poller::{Poller, Source};

/// After this many bytes of one stream, the event loop attends to its other work.
const BYTES_PER_EVENT_MAX: usize = 1 << 20;

/// Called when bytes have arrived that do not complete a message.
pub(crate) type OnPartial = Arc<dyn Fn() + Send + Sync>;

/// The event loop that reads streams.
#[derive(Clone)]
pub(crate) struct Polling {
    pub(crate) poller: Arc<Poller>,
    /// Takes a message, on a thread of the event loop. Returns false to close the stream.
    pub(crate) deliver: Arc<dyn Fn(RaftMessage) -> bool + Send + Sync>,
    pub(crate) on_partial: OnPartial,
}

struct PolledStream<F> {
    connection: Detached,
    chunk: Vec<u8>,
    frames: FrameBuffer,
    on_frame: F,
    on_partial: OnPartial,
    /// `None` once the stream has ended.
    ended: Option<oneshot::Sender<Result<(), FrameError>>>,
}

/// Has `poller` pass each message and its size to `on_frame`, until that returns false, the stream
/// ends, the peer's certificate is revoked, or the future is dropped.
pub(super) async fn read(
    poller: &Poller,
    on_partial: OnPartial,
    connection: Detached,
    on_frame: impl Fn(RaftMessage, usize) -> bool + Send + 'static,
) -> Result<(), FrameError> {
    let (sender, ended) = oneshot::channel();
    let revocation = connection.revocation();
    let (chunk, frames) = (vec![0; READ_BUFFER_BYTES], FrameBuffer::default());
    let stream =
        PolledStream { connection, chunk, frames, on_frame, on_partial, ended: Some(sender) };
    let _registration = poller.register(stream)?;
    tokio::select! {
        ended = ended => ended.unwrap_or(Ok(())),
        error = revocation => Err(error.into()),
    }
}

impl<F: Fn(RaftMessage, usize) -> bool> PolledStream<F> {
    /// Returns whether more bytes may be available, or `None` if the stream is to be closed.
    fn read_available(&mut self, is_closed: bool) -> Result<Option<bool>, FrameError> {
        let mut total = 0;
        while total < BYTES_PER_EVENT_MAX {
            let count = match self.connection.read(&mut self.chunk) {
                Ok(0) => return self.frames.finish().map(|()| None),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(Some(false)),
                result => result?,
            };
            total += count;
            self.frames.reserve(count).extend_from_slice(&self.chunk[..count]);
            while let Some((message, bytes)) = self.frames.next()? {
                if !(self.on_frame)(message, bytes) {
                    return Ok(None);
                }
            }
            if self.frames.is_partial() {
                (self.on_partial)();
            }
            if self.connection.is_drained() && !is_closed {
                return Ok(Some(false));
            }
        }
        Ok(Some(true))
    }
}

impl<F: Fn(RaftMessage, usize) -> bool + Send> Source for PolledStream<F> {
    fn read(&mut self, is_closed: bool) -> bool {
        let Some(ended) = self.ended.take() else { return false };
        match self.read_available(is_closed) {
            Ok(Some(has_more)) => {
                self.ended = Some(ended);
                has_more
            }
            end => {
                // Fails if the member is stopping.
                let _ = ended.send(end.map(drop));
                false
            }
        }
    }
}

impl<F> AsFd for PolledStream<F> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.connection.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::net::UnixStream;
    use std::pin::pin;
    use std::sync::mpsc;
    use std::task::{Context, Poll, Waker};

    use revd_net::connection::{Accepted, Connection};
    use revd_raft::{ForwardedProposal, NodeId, Rpc, Term};

    use super::*;
    use crate::peer::frame;

    #[tokio::test]
    async fn buffered_bytes_and_the_end_of_a_stream_need_no_further_event() {
        let body =
            Rpc::Propose { proposals: vec![ForwardedProposal::Normal(vec![7; 1 << 19].into())] };
        let message = RaftMessage { from: NodeId(1), to: NodeId(2), term: Term(1), body };
        let mut buffered = Vec::new();
        (0..3).for_each(|_| frame::encode(&message, &mut buffered));
        let (socket, mut remote) = UnixStream::pair().unwrap();
        socket.set_nonblocking(true).unwrap();
        let connection = Connection::accepted(Accepted::Unix(socket)).unwrap();
        let (poller, (sender, received)) = (Poller::new().unwrap(), mpsc::channel());
        let on_frame = move |message, _| sender.send(message).is_ok();
        let mut reading =
            pin!(read(&poller, Arc::new(|| {}), connection.detach(&buffered).unwrap(), on_frame));
        let mut cx = Context::from_waker(Waker::noop());
        assert!(reading.as_mut().poll(&mut cx).is_pending());
        // The limit per event falls into the second message.
        for count in [1, 2] {
            poller.poll(Some(std::time::Duration::ZERO));
            assert_eq!(received.try_iter().filter(|got| *got == message).count(), count);
        }
        remote.write_all(&buffered[..20]).unwrap();
        drop(remote);
        poller.poll(Some(std::time::Duration::ZERO));
        assert!(matches!(reading.poll(&mut cx), Poll::Ready(Err(FrameError::Truncated))));
    }
}
