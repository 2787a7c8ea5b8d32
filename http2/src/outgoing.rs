//! Answers on their way to the client, as fast as it takes them.

use bytes::Bytes;

use crate::call::End;
use crate::connection::{Connection, Event};
use crate::error::Code;
use crate::fields::Field;
use crate::frame;
use crate::request::Head;

/// Up to this size, memory is kept for the fields of the next answer.
const KEPT: usize = 1 << 10;

/// What became of an attempt to send a frame of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// A frame was sent, and there may be more.
    Sent,
    /// The client takes no more of this call, or of all calls.
    Blocked,
    /// Nothing waits any more.
    Done,
}

/// The digits of a status.
fn digits(status: u16) -> [u8; 3] {
    assert!((100..1000).contains(&status), "{status} is no status of HTTP");
    [status / 100, status / 10 % 10, status % 10].map(|digit| b'0' + digit as u8)
}

impl<H: Head> Connection<H> {
    /// Begins the answer of a call with its status and header fields. With `ends`, that is all of
    /// it. Returns false if nobody wants the answer any more; so do all functions that answer.
    ///
    /// # Panics
    /// The answer has begun already.
    pub fn answer(&mut self, call: u32, status: u16, fields: &[Field<'_>], ends: bool) -> bool {
        let Some(open) = self.calls.get_mut(&call) else { return false };
        assert!(!open.is_begun, "call {call} is answered twice");
        open.is_begun = true;
        let status = digits(status);
        let status = Field::usual(":status", &status);
        self.write_fields(call, std::iter::once(&status).chain(fields), ends);
        if ends {
            self.finished(call);
        }
        true
    }

    /// Sends data of an answer that has begun. What the client does not take yet waits: see
    /// [`Event::Room`].
    ///
    /// # Panics
    /// The answer has not begun, or has ended.
    pub fn send(&mut self, call: u32, data: Bytes) -> bool {
        let Some(open) = self.calls.get_mut(&call) else { return false };
        assert!(open.is_begun && open.end.is_none(), "call {call} takes no data now");
        if data.is_empty() {
            return true;
        }
        let room = open.window.min(self.window).min(i64::from(self.frame_bytes));
        if open.waiting.is_empty() && data.len() as i64 <= room {
            open.window -= data.len() as i64;
            self.window -= data.len() as i64;
            self.has_answered = true;
            self.output.data(frame::DATA, 0, call, data);
            return true;
        }
        self.waiting += data.len();
        open.waiting.push_back(data);
        self.pump(call);
        true
    }

    /// Ends an answer that has begun, with or without fields behind its data.
    ///
    /// # Panics
    /// The answer has not begun, or has ended.
    pub fn end(&mut self, call: u32, trailers: &[Field<'_>]) -> bool {
        let Some(open) = self.calls.get_mut(&call) else { return false };
        assert!(open.is_begun && open.end.is_none(), "call {call} cannot end now");
        if !open.waiting.is_empty() {
            open.end = Some(End::new(trailers));
            return true;
        }
        if trailers.is_empty() {
            self.output.frame(frame::DATA, frame::END_STREAM, call, |_| {});
        } else {
            self.write_fields(call, trailers, true);
        }
        self.finished(call);
        true
    }

    /// Ends a call without an answer, or in the middle of it.
    pub fn reset(&mut self, call: u32, code: Code) -> bool {
        let is_open = self.forget(call).is_some();
        if is_open {
            self.closed.add(call, true);
            self.output.frame(frame::RST_STREAM, 0, call, |payload| {
                payload.extend_from_slice(&code.0.to_be_bytes());
            });
        }
        is_open
    }

    /// Writes header fields, in more than one frame if they are long.
    fn write_fields<'a, 'b: 'a>(
        &mut self,
        call: u32,
        fields: impl IntoIterator<Item = &'a Field<'b>>,
        ends: bool,
    ) {
        self.has_answered = true;
        let mut block = std::mem::take(&mut self.scratch);
        block.clear();
        self.encoder.begin(&mut block);
        fields.into_iter().for_each(|field| self.encoder.put(&mut block, field));
        let mut kind = frame::HEADERS;
        let mut flags = if ends { frame::END_STREAM } else { 0 };
        let mut parts = block.chunks(self.frame_bytes as usize).peekable();
        while let Some(part) = parts.next() {
            flags |= if parts.peek().is_none() { frame::END_HEADERS } else { 0 };
            self.output.frame(kind, flags, call, |payload| payload.extend_from_slice(part));
            (kind, flags) = (frame::CONTINUATION, 0);
        }
        if block.capacity() <= KEPT {
            self.scratch = block;
        }
    }

    /// Closes a call whose answer is complete.
    fn finished(&mut self, call: u32) {
        let Some(open) = self.forget(call) else { return };
        self.cancelled = self.cancelled.saturating_sub(1);
        self.closed.add(call, !open.has_asked);
        if !open.has_asked {
            self.begin_drain(call, open.credit);
        }
    }

    /// Sends what waits of a call, as far as the client takes it.
    pub(crate) fn pump(&mut self, call: u32) {
        while self.step(call) == Step::Sent {}
    }

    /// Lets the calls that wait for the window of the connection send a frame each, in turn.
    pub(crate) fn resume(&mut self) {
        while self.window > 0
            && let Some(call) = self.queue.pop_front()
        {
            if let Some(open) = self.calls.get_mut(&call) {
                open.is_queued = false;
            }
            if self.step(call) == Step::Sent
                && let Some(open) = self.calls.get_mut(&call)
                && !std::mem::replace(&mut open.is_queued, true)
            {
                self.queue.push_back(call);
            }
        }
    }

    /// Sends the next frame of a call.
    fn step(&mut self, call: u32) -> Step {
        let Some(open) = self.calls.get_mut(&call) else { return Step::Done };
        let Some(first) = open.waiting.front_mut() else { return Step::Done };
        let room = open.window.min(self.window).min(i64::from(self.frame_bytes));
        if room <= 0 {
            open.has_waited = true;
            let waits_for_all = open.window > 0 && !std::mem::replace(&mut open.is_queued, true);
            if waits_for_all {
                self.queue.push_back(call);
            }
            return Step::Blocked;
        }
        let part = first.split_to(first.len().min(room as usize));
        open.moved += part.len();
        self.moved += part.len();
        if first.is_empty() {
            open.waiting.pop_front();
            self.moved -= open.moved;
            self.output.pin(std::mem::take(&mut open.moved), frame::HEAD + part.len());
        }
        open.window -= part.len() as i64;
        self.window -= part.len() as i64;
        self.waiting -= part.len();
        self.has_answered = true;
        if !open.waiting.is_empty() {
            self.output.data(frame::DATA, 0, call, part);
            return Step::Sent;
        }
        let (end, has_waited) = (open.end.take(), std::mem::take(&mut open.has_waited));
        let flags = if matches!(end, Some(End::Data)) { frame::END_STREAM } else { 0 };
        self.output.data(frame::DATA, flags, call, part);
        match end {
            None if has_waited => self.events.push_back(Event::Room { call }),
            None => {}
            Some(End::Data) => self.finished(call),
            Some(End::Trailers(fields)) => {
                let fields = fields.iter().map(|(name, value, is_usual)| Field {
                    name: name.as_bytes(),
                    value,
                    is_usual: *is_usual,
                });
                self.write_fields(call, &fields.collect::<Vec<_>>(), true);
                self.finished(call);
            }
        }
        Step::Done
    }
}
