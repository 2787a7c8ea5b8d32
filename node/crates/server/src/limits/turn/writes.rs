//! Divides a connection's output into steps. A large response to a fast client would otherwise be
//! encrypted and written in one turn.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use revd_mvcc::internal::work;
use tokio::io::AsyncWrite;

use super::{TURN, TURN_UNITS, Ticket, is_over, spent};

/// A write of at most this size needs no ticket. It takes hardly longer than its system call.
const FREE_BYTES_MAX: usize = 32 << 10;

/// The size of one step.
const STEP_BYTES_MAX: usize = 256 << 10;

/// Writing this many bytes counts as one unit of work. It is slower than a copy.
const UNIT_BYTES: usize = work::UNIT_BYTES / 4;

/// The ticket for a connection's large writes.
#[derive(Debug, Default)]
pub(crate) struct WriteTicket(Ticket);

impl WriteTicket {
    /// Whether the output waits for its turn, and not for the client.
    pub(crate) const fn is_waiting(&self) -> bool {
        self.0.is_waiting()
    }

    /// Like [`AsyncWrite::poll_write_vectored`], as a step of the connection's turn.
    pub(crate) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        stream: &mut (impl AsyncWrite + Unpin),
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut bytes = 0;
        let fits = |part: &&IoSlice<'_>| {
            bytes += part.len();
            bytes <= STEP_BYTES_MAX
        };
        let count = parts.iter().take_while(fits).count();
        let mut write = |cx: &mut Context<'_>| {
            let stream = Pin::new(&mut *stream);
            let written = ready!(match parts.get(count) {
                Some(large) if parts[..count].iter().all(|part| part.is_empty()) => {
                    stream.poll_write(cx, &large[..STEP_BYTES_MAX])
                }
                _ => stream.poll_write_vectored(cx, &parts[..count]),
            })?;
            work::add(written / UNIT_BYTES);
            Poll::Ready(Ok(written))
        };
        // The output of an admitted step has waited already.
        let is_admitted = TURN.get().is_some_and(|turn| turn.is_admitted) && spent() < TURN_UNITS;
        if is_admitted || (bytes <= FREE_BYTES_MAX && !is_over()) {
            return write(cx);
        }
        self.0.poll(cx, write)
    }
}
