//! Sends responses, subject to the client's flow-control windows.
//!
//! Data that exceeds a window is queued on its stream, and [`Event::Room`] tells the application
//! when that stream can take more data. Streams that are blocked on the connection's window are
//! served round-robin.

use bytes::Bytes;

use crate::connection::{Connection, Event};
use crate::error::Code;
use crate::fields::Field;
use crate::frame;
use crate::request::Head;
use crate::stream::ResponseEnd;

/// A header encoding buffer up to this size is reused for the next response.
const SCRATCH_BYTES_RETAINED: usize = 1 << 10;

/// The result of trying to send a stream's next DATA frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SendResult {
    /// A frame was sent, and more data is pending.
    Sent,
    /// The send window of the stream or of the connection is exhausted.
    Blocked,
    /// The stream has no more pending data.
    Done,
}

/// Formats a status code as ASCII digits.
fn status_digits(status: u16) -> [u8; 3] {
    assert!((100..1000).contains(&status), "{status} is not an HTTP status code");
    [status / 100, status / 10 % 10, status % 10].map(|digit| b'0' + digit as u8)
}

impl<H: Head> Connection<H> {
    /// Sends the status and headers of a response. With `ends`, the response has no body. Returns
    /// false if the stream is no longer open, as do [`send`](Self::send), [`end`](Self::end) and
    /// [`reset`](Self::reset).
    ///
    /// # Panics
    /// The headers were already sent, or `status` does not have three digits.
    pub fn send_response(
        &mut self,
        stream: u32,
        status: u16,
        fields: &[Field<'_>],
        ends: bool,
    ) -> bool {
        let Some(open) = self.streams.get_mut(&stream) else { return false };
        assert!(!open.has_sent_headers, "stream {stream} already has response headers");
        open.has_sent_headers = true;
        let status = status_digits(status);
        let status = Field::indexed(":status", &status);
        self.write_fields(stream, std::iter::once(&status).chain(fields), ends);
        if ends {
            self.finish_response(stream);
        }
        true
    }

    /// Sends response body data. Data that exceeds the flow-control windows is queued: see
    /// [`Event::Room`].
    ///
    /// # Panics
    /// The response has not started, or has already ended.
    pub fn send(&mut self, stream: u32, data: Bytes) -> bool {
        let Some(open) = self.streams.get_mut(&stream) else { return false };
        assert!(
            open.has_sent_headers && open.end.is_none(),
            "cannot send on stream {stream}: no response is in progress"
        );
        if data.is_empty() {
            return true;
        }
        let capacity = open.send_window.min(self.send_window).min(i64::from(self.peer_frame_bytes));
        if open.pending.is_empty() && data.len() as i64 <= capacity {
            open.send_window -= data.len() as i64;
            self.send_window -= data.len() as i64;
            self.has_responded = true;
            self.output.data(frame::DATA, 0, stream, data);
            return true;
        }
        self.pending += data.len();
        open.pending.push_back(data);
        self.flush_stream(stream);
        true
    }

    /// Ends a response after its queued data. `trailers` may be empty.
    ///
    /// # Panics
    /// The response has not started, or has already ended.
    pub fn end(&mut self, stream: u32, trailers: &[Field<'_>]) -> bool {
        let Some(open) = self.streams.get_mut(&stream) else { return false };
        assert!(
            open.has_sent_headers && open.end.is_none(),
            "cannot end stream {stream}: no response is in progress"
        );
        if !open.pending.is_empty() {
            open.end = Some(ResponseEnd::new(trailers));
            return true;
        }
        if trailers.is_empty() {
            self.output.frame(frame::DATA, frame::END_STREAM, stream, |_| {});
        } else {
            self.write_fields(stream, trailers, true);
        }
        self.finish_response(stream);
        true
    }

    /// Resets a stream with `RST_STREAM`, before or during its response.
    pub fn reset(&mut self, stream: u32, code: Code) -> bool {
        let is_open = self.remove_stream(stream).is_some();
        if is_open {
            self.closed.add(stream, true);
            self.output.frame(frame::RST_STREAM, 0, stream, |payload| {
                payload.extend_from_slice(&code.0.to_be_bytes());
            });
        }
        is_open
    }

    /// Writes a header block as a HEADERS frame and, if necessary, CONTINUATION frames.
    fn write_fields<'a, 'b: 'a>(
        &mut self,
        stream: u32,
        fields: impl IntoIterator<Item = &'a Field<'b>>,
        ends: bool,
    ) {
        self.has_responded = true;
        let mut block = std::mem::take(&mut self.scratch);
        block.clear();
        self.encoder.begin(&mut block);
        fields.into_iter().for_each(|field| self.encoder.put(&mut block, field));
        let mut kind = frame::HEADERS;
        let mut flags = if ends { frame::END_STREAM } else { 0 };
        let mut parts = block.chunks(self.peer_frame_bytes as usize).peekable();
        while let Some(part) = parts.next() {
            flags |= if parts.peek().is_none() { frame::END_HEADERS } else { 0 };
            self.output.frame(kind, flags, stream, |payload| payload.extend_from_slice(part));
            (kind, flags) = (frame::CONTINUATION, 0);
        }
        if block.capacity() <= SCRATCH_BYTES_RETAINED {
            self.scratch = block;
        }
    }

    /// Closes a stream whose response is complete.
    fn finish_response(&mut self, stream: u32) {
        let Some(open) = self.remove_stream(stream) else { return };
        self.cancelled = self.cancelled.saturating_sub(1);
        self.closed.add(stream, !open.is_request_complete);
        if !open.is_request_complete {
            self.begin_drain(stream, open.receive_window);
        }
    }

    /// Sends as much of a stream's pending data as flow control allows.
    pub(crate) fn flush_stream(&mut self, stream: u32) {
        while self.send_next_frame(stream) == SendResult::Sent {}
    }

    /// Serves the streams that are blocked on the connection's window, one frame each, round-robin.
    pub(crate) fn flush_queued_streams(&mut self) {
        while self.send_window > 0
            && let Some(stream) = self.queue.pop_front()
        {
            if let Some(open) = self.streams.get_mut(&stream) {
                open.is_queued = false;
            }
            if self.send_next_frame(stream) == SendResult::Sent
                && let Some(open) = self.streams.get_mut(&stream)
                && !std::mem::replace(&mut open.is_queued, true)
            {
                self.queue.push_back(stream);
            }
        }
    }

    /// Sends a stream's next DATA frame, and ends the response if that was the last one.
    fn send_next_frame(&mut self, stream: u32) -> SendResult {
        let Some(open) = self.streams.get_mut(&stream) else { return SendResult::Done };
        let Some(first) = open.pending.front_mut() else { return SendResult::Done };
        let capacity = open.send_window.min(self.send_window).min(i64::from(self.peer_frame_bytes));
        if capacity <= 0 {
            open.was_blocked = true;
            let is_blocked_on_connection =
                open.send_window > 0 && !std::mem::replace(&mut open.is_queued, true);
            if is_blocked_on_connection {
                self.queue.push_back(stream);
            }
            return SendResult::Blocked;
        }
        let part = first.split_to(first.len().min(capacity as usize));
        open.flushed += part.len();
        self.flushed += part.len();
        if first.is_empty() {
            open.pending.pop_front();
            self.flushed -= open.flushed;
            self.output.pin(std::mem::take(&mut open.flushed), frame::HEADER_BYTES + part.len());
        }
        open.send_window -= part.len() as i64;
        self.send_window -= part.len() as i64;
        self.pending -= part.len();
        self.has_responded = true;
        if !open.pending.is_empty() {
            self.output.data(frame::DATA, 0, stream, part);
            return SendResult::Sent;
        }
        let (end, was_blocked) = (open.end.take(), std::mem::take(&mut open.was_blocked));
        let flags = if matches!(end, Some(ResponseEnd::Data)) { frame::END_STREAM } else { 0 };
        self.output.data(frame::DATA, flags, stream, part);
        match end {
            None if was_blocked => self.events.push_back(Event::Room { call: stream }),
            None => {}
            Some(ResponseEnd::Data) => self.finish_response(stream),
            Some(ResponseEnd::Trailers(fields)) => {
                let fields = fields.iter().map(|(name, value, is_indexed)| Field {
                    name: name.as_bytes(),
                    value,
                    is_indexed: *is_indexed,
                });
                self.write_fields(stream, &fields.collect::<Vec<_>>(), true);
                self.finish_response(stream);
            }
        }
        SendResult::Done
    }
}
