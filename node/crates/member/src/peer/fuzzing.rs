//! Entry points for the fuzz target of peer streams. They panic if a property is violated.

use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use http::HeaderMap;
use revd_raft::RaftMessage;
use tokio::io::{AsyncRead, ReadBuf};

use super::frame::FrameReader;
use super::handshake::{Handshake, dialled};

/// A stream that delivers at most `step` bytes with each read.
struct ShortReads<'a> {
    rest: &'a [u8],
    step: usize,
}

impl AsyncRead for ShortReads<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        let (read, rest) =
            self.rest.split_at(self.step.min(self.rest.len()).min(buffer.remaining()));
        buffer.put_slice(read);
        self.rest = rest;
        Poll::Ready(Ok(()))
    }
}

/// Decodes a stream that arrives `step` bytes at a time. Returns its messages, and the error that
/// ended it.
#[must_use]
pub fn messages(stream: &[u8], step: usize) -> (Vec<RaftMessage>, Option<String>) {
    let (mut frames, mut messages) =
        (FrameReader::new(ShortReads { rest: stream, step }), Vec::new());
    loop {
        match pin!(frames.next()).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(Ok(Some((message, _)))) => messages.push(message),
            Poll::Ready(Ok(None)) => return (messages, None),
            Poll::Ready(Err(error)) => return (messages, Some(error.to_string())),
            Poll::Pending => unreachable!("an in-memory stream never returns Pending"),
        }
    }
}

/// Parses the handshake of a stream. Returns whether it is valid.
#[must_use]
pub fn handshake(headers: &HeaderMap) -> bool {
    drop(dialled(headers));
    let Some(handshake) = Handshake::read(headers) else { return false };
    let mut written = HeaderMap::new();
    handshake.write(&mut written);
    assert_eq!(Handshake::read(&written), Some(handshake));
    true
}
