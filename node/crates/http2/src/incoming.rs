//! Handles frames from the client: validates them, enforces limits and receive-side flow control,
//! and produces [`Event`]s.

use bytes::{Buf, Bytes, BytesMut};

use crate::connection::{
    Connection, Event, HeadCache, PREFACE, PartialHeaderBlock, SHUTDOWN_PING_PAYLOAD, State,
};
use crate::error::{Code, Fatal, FrameError};
use crate::fields::Field;
use crate::frame::{self, Frame};
use crate::request::{self, ContentLength, Head};
use crate::stream::Stream;

/// Identifiers of the client settings that affect a server.
const HEADER_TABLE_SIZE: u16 = 1;
const ENABLE_PUSH: u16 = 2;
const INITIAL_WINDOW_SIZE: u16 = 4;
const MAX_FRAME_SIZE: u16 = 5;

/// A head is retained for [`Head::read_after`] only if its fields are at most this large.
const LAST_HEAD_BYTES_MAX: usize = 4 << 10;

/// A change of the initial window size counts as one extra control frame per this many open
/// streams.
const STREAMS_PER_CONTROL_FRAME: usize = 8;

/// The input buffer capacity that an idle connection retains.
const INPUT_BYTES_RETAINED: usize = 8 << 10;

/// The event queue capacity that an idle connection retains.
const EVENT_CAPACITY_RETAINED: usize = 16;

/// The largest flow-control window that the protocol allows.
const WINDOW_MAX: i64 = (1 << 31) - 1;
const WINDOW_OVERFLOW: Fatal = Fatal::new(Code::FLOW_CONTROL_ERROR, "flow-control window overflow");

type Outcome<H> = Result<Option<Event<H>>, FrameError>;

impl<H: Head> Connection<H> {
    /// Parses input until the next event. Returns `None` if more input is needed, or if the
    /// connection [is backpressured](Connection::is_backpressured).
    ///
    /// # Errors
    /// [`Fatal`], only once. Send the remaining output, then close the socket.
    pub fn next_event(&mut self) -> Result<Option<Event<H>>, Fatal> {
        let event = self.process_input()?;
        if event.is_none() {
            self.shrink();
        }
        Ok(event)
    }

    /// Handles frames until one produces an event.
    fn process_input(&mut self) -> Result<Option<Event<H>>, Fatal> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Ok(Some(event));
            }
            if self.state == State::Closed || self.is_backpressured() {
                return Ok(None);
            }
            if self.state == State::AwaitingPreface && !self.read_preface()? {
                return Ok(None);
            }
            let frame = Frame::take(&mut self.input, self.limits.frame_bytes);
            let Some(frame) = frame.map_err(|fatal| self.fail(fatal))? else { return Ok(None) };
            match self.on_frame(frame) {
                Ok(None) => {}
                Ok(event) => return Ok(event),
                Err(FrameError::Connection(fatal)) => return Err(self.fail(fatal)),
                Err(FrameError::Stream(stream_id, code)) => {
                    if let Some(stream) = self.reset_on_error(stream_id, code) {
                        self.count_cancellation(&stream).map_err(|fatal| self.fail(fatal))?;
                        return Ok(Some(Event::Cancelled { call: stream_id }));
                    }
                }
            }
        }
    }

    /// Frees excess capacity of the event queue and the input buffer. A partial frame must not keep
    /// a large buffer alive, because the client may never complete it.
    fn shrink(&mut self) {
        self.events.shrink_to(EVENT_CAPACITY_RETAINED);
        if self.input_memory > INPUT_BYTES_RETAINED.max(2 * self.input.len()) {
            self.input = BytesMut::from(&self.input[..]);
            self.input_memory = self.input.capacity();
        }
    }

    /// Consumes the client preface. Returns false if it is incomplete.
    fn read_preface(&mut self) -> Result<bool, Fatal> {
        let length = self.input.len().min(PREFACE.len());
        if self.input[..length] != PREFACE[..length] {
            return Err(self.fail(Fatal::protocol("invalid connection preface")));
        }
        let is_whole = length == PREFACE.len();
        if is_whole {
            self.input.advance(length);
            self.state = State::AwaitingSettings;
        }
        Ok(is_whole)
    }

    /// Resets a stream after a stream error. Returns the stream if it was open.
    fn reset_on_error(&mut self, stream: u32, code: Code) -> Option<Stream> {
        self.output.control_frame(frame::RST_STREAM, 0, stream, &code.0.to_be_bytes());
        self.closed.add(stream, true);
        self.drains.remove(stream);
        self.remove_stream(stream)
    }

    /// Counts a stream that the client has cancelled or broken before its response started. This
    /// bounds the wasted work of a rapid reset attack.
    fn count_cancellation(&mut self, stream: &Stream) -> Result<(), Fatal> {
        self.cancelled += u32::from(!stream.has_sent_headers);
        if self.cancelled > self.limits.cancelled {
            let reason = "too many streams were reset before their response";
            return Err(Fatal::new(Code::ENHANCE_YOUR_CALM, reason));
        }
        Ok(())
    }

    fn on_frame(&mut self, frame: Frame) -> Outcome<H> {
        if self.state == State::AwaitingSettings {
            if frame.kind != frame::SETTINGS || frame.has(frame::ACK) {
                return Err(Fatal::protocol("the first frame must be SETTINGS without ACK").into());
            }
            self.state = State::Open;
        }
        if let Some(block) = &self.block
            && (frame.kind != frame::CONTINUATION || frame.stream != block.stream)
        {
            return Err(Fatal::protocol("expected a CONTINUATION frame").into());
        }
        match frame.kind {
            frame::DATA => self.on_data(frame),
            frame::HEADERS => self.on_headers(frame),
            frame::PRIORITY => self.on_priority(&frame),
            frame::RST_STREAM => self.reset_by_client(&frame),
            frame::SETTINGS => self.on_settings(&frame),
            frame::PUSH_PROMISE => {
                Err(Fatal::protocol("clients must not send PUSH_PROMISE").into())
            }
            frame::PING => self.on_ping(&frame),
            frame::GOAWAY if frame.stream > 0 || frame.payload.len() < 8 => {
                Err(Fatal::protocol("GOAWAY is too short or has a stream ID").into())
            }
            frame::GOAWAY => self.count_ignored_frame().map(|_| Some(Event::Leaving)),
            frame::WINDOW_UPDATE => self.on_window_update(&frame),
            frame::CONTINUATION => self.on_continuation(&frame),
            // Unknown extension frames must be ignored.
            _ => self.count_ignored_frame(),
        }
    }

    /// Counts a frame that makes no progress against the limit `idle_frames`.
    fn count_ignored_frame(&mut self) -> Outcome<H> {
        self.ignored_frames += 1;
        if self.ignored_frames > self.limits.idle_frames {
            let reason = "too many frames that make no progress";
            return Err(Fatal::new(Code::ENHANCE_YOUR_CALM, reason).into());
        }
        Ok(None)
    }

    /// Whether the ID is 0 or belongs to a stream that was never opened. After the final GOAWAY,
    /// new streams are not tracked, so any higher ID may be in use.
    fn is_idle_stream(&self, stream_id: u32) -> bool {
        stream_id == 0
            || (stream_id > self.last_stream_id && self.state != State::ShutdownAcknowledged)
    }

    fn on_data(&mut self, mut frame: Frame) -> Outcome<H> {
        let (stream_id, total, ends) =
            (frame.stream, frame.payload.len(), frame.has(frame::END_STREAM));
        if self.is_idle_stream(stream_id) {
            return Err(Fatal::protocol("DATA on an idle stream or on stream 0").into());
        }
        let padding = frame.unpad()?;
        if !self.receive_window.take(total) {
            let reason = "DATA exceeds the connection's flow-control window";
            return Err(Fatal::new(Code::FLOW_CONTROL_ERROR, reason).into());
        }
        let Some(stream) = self.streams.get_mut(&stream_id) else {
            self.release_connection_window(total);
            if self.drains.contains(stream_id) {
                self.drain(stream_id, total, ends);
                return if total == 0 { self.count_ignored_frame() } else { Ok(None) };
            }
            return match self.closed.find(stream_id) {
                Some(true) => self.count_ignored_frame(),
                _ => Err(FrameError::Stream(stream_id, Code::STREAM_CLOSED)),
            };
        };
        let code = if stream.is_request_complete {
            Some(Code::STREAM_CLOSED)
        } else if !stream.receive_window.take(total) {
            Some(Code::FLOW_CONTROL_ERROR)
        } else {
            stream.received += frame.payload.len() as u64;
            stream.is_request_complete = ends;
            (ends && !stream.matches_content_length()).then_some(Code::PROTOCOL_ERROR)
        };
        if let Some(code) = code {
            self.release_connection_window(total);
            return Err(FrameError::Stream(stream_id, code));
        }
        self.release(stream_id, padding);
        if frame.payload.is_empty() && !ends {
            return self.count_ignored_frame();
        }
        self.ignored_frames = 0;
        Ok(Some(Event::Data { call: stream_id, data: frame.payload, ends }))
    }

    fn on_headers(&mut self, mut frame: Frame) -> Outcome<H> {
        if frame.stream.is_multiple_of(2) {
            return Err(Fatal::protocol("HEADERS with an even stream ID").into());
        }
        frame.unpad()?;
        let mut depends_on_itself = false;
        if frame.has(frame::HAS_PRIORITY) {
            let Some((parent, _)) = frame.payload.split_first_chunk::<4>() else {
                return Err(
                    Fatal::new(Code::FRAME_SIZE_ERROR, "truncated priority in HEADERS").into()
                );
            };
            depends_on_itself = u32::from_be_bytes(*parent) & (u32::MAX >> 1) == frame.stream;
            if frame.payload.len() < 5 {
                return Err(
                    Fatal::new(Code::FRAME_SIZE_ERROR, "truncated priority in HEADERS").into()
                );
            }
            frame.payload.advance(5);
        }
        if depends_on_itself {
            return Err(Fatal::protocol("a stream depends on itself").into());
        }
        let (stream, ends) = (frame.stream, frame.has(frame::END_STREAM));
        if frame.has(frame::END_HEADERS) {
            return self.on_fields(stream, ends, &frame.payload);
        }
        self.block = Some(PartialHeaderBlock { stream, ends, bytes: frame.payload.to_vec() });
        Ok(None)
    }

    fn on_continuation(&mut self, frame: &Frame) -> Outcome<H> {
        let Some(block) = &mut self.block else {
            return Err(Fatal::protocol("CONTINUATION without HEADERS").into());
        };
        block.bytes.extend_from_slice(&frame.payload);
        if block.bytes.len() > self.limits.header_bytes as usize {
            let reason = "header block exceeds the size limit";
            return Err(Fatal::new(Code::ENHANCE_YOUR_CALM, reason).into());
        }
        if frame.has(frame::END_HEADERS) {
            let PartialHeaderBlock { stream, ends, bytes } =
                self.block.take().expect("a partial header block is in progress");
            return self.on_fields(stream, ends, &bytes);
        }
        if frame.payload.is_empty() { self.count_ignored_frame() } else { Ok(None) }
    }

    /// Handles a complete header block: request headers or trailers.
    fn on_fields(&mut self, stream_id: u32, ends: bool, block: &[u8]) -> Outcome<H> {
        let outcome = self.read_fields(stream_id, ends, block);
        self.fields.shrink();
        outcome
    }

    fn read_fields(&mut self, stream_id: u32, ends: bool, block: &[u8]) -> Outcome<H> {
        let malformed = Fatal::new(Code::COMPRESSION_ERROR, "cannot decode the header block");
        if stream_id <= self.last_stream_id {
            // Trailers end a request that is being drained.
            let early =
                self.drains.remove(stream_id).then_some(true).or(self.closed.find(stream_id));
            if !self.streams.contains_key(&stream_id) && early != Some(true) {
                let code = early.map_or(Code::PROTOCOL_ERROR, |_| Code::STREAM_CLOSED);
                return Err(Fatal::new(code, "HEADERS on a closed stream").into());
            }
            self.decoder.decode(block, &mut self.fields).map_err(|_| malformed)?;
            return self.on_trailers(stream_id, ends);
        }
        if let Some((head, length)) = self.head_cache.find(block, self.decoder.changes()) {
            return self.open_stream(stream_id, ends, head, length);
        }
        let changes = self.decoder.changes();
        self.decoder.decode(block, &mut self.fields).map_err(|_| malformed)?;
        let is_new = self.state != State::ShutdownAcknowledged;
        if is_new && self.fields.is_truncated() {
            self.last_stream_id = stream_id;
            let stream = Stream::new(
                ends,
                self.limits.call_window,
                None,
                i64::from(self.peer_initial_window),
            );
            self.streams.insert(stream_id, stream);
            self.send_response(stream_id, 431, &[Field::indexed("content-length", "0")], true);
            return self.count_ignored_frame();
        }
        let Some(length) = request::check(&self.fields) else {
            self.last_stream_id = if is_new { stream_id } else { self.last_stream_id };
            return if is_new {
                Err(FrameError::Stream(stream_id, Code::PROTOCOL_ERROR))
            } else {
                Ok(None)
            };
        };
        let head = match &self.last_head {
            Some(last) => H::read_after(&self.fields, last),
            None => H::read(&self.fields),
        };
        let size = self.fields.size();
        self.last_head = (size <= LAST_HEAD_BYTES_MAX).then(|| head.clone());
        if changes == self.decoder.changes() && size <= HeadCache::<H>::DECODED_BYTES_MAX {
            self.head_cache.add(block, changes, &head, length);
        }
        self.open_stream(stream_id, ends, head, length)
    }

    fn open_stream(
        &mut self,
        stream_id: u32,
        ends: bool,
        head: H,
        length: ContentLength,
    ) -> Outcome<H> {
        if self.state == State::ShutdownAcknowledged {
            // The final GOAWAY tells the client that this request was not processed.
            return self.count_ignored_frame();
        }
        self.last_stream_id = stream_id;
        if self.limits.calls.is_some_and(|max| self.streams.len() >= max as usize) {
            self.count_ignored_frame()?;
            return Err(FrameError::Stream(stream_id, Code::REFUSED_STREAM));
        }
        if ends && length.is_some_and(|length| length > 0) {
            return Err(FrameError::Stream(stream_id, Code::PROTOCOL_ERROR));
        }
        let stream =
            Stream::new(ends, self.limits.call_window, length, i64::from(self.peer_initial_window));
        self.streams.insert(stream_id, stream);
        self.ignored_frames = 0;
        Ok(Some(Event::Call { call: stream_id, head, ends }))
    }

    /// Handles request trailers. They are validated and end the body, but are not delivered.
    fn on_trailers(&mut self, stream_id: u32, ends: bool) -> Outcome<H> {
        let Some(stream) = self.streams.get_mut(&stream_id) else {
            return self.count_ignored_frame();
        };
        if stream.is_request_complete {
            return Err(FrameError::Stream(stream_id, Code::STREAM_CLOSED));
        }
        stream.is_request_complete = true;
        let is_valid = ends
            && stream.matches_content_length()
            && request::check_trailers(&self.fields).is_some();
        if !is_valid {
            return Err(FrameError::Stream(stream_id, Code::PROTOCOL_ERROR));
        }
        Ok(Some(Event::Data { call: stream_id, data: Bytes::new(), ends: true }))
    }

    /// Validates and ignores a PRIORITY frame. RFC 9113 deprecates priorities.
    fn on_priority(&mut self, frame: &Frame) -> Outcome<H> {
        if frame.stream == 0 {
            return Err(Fatal::protocol("PRIORITY on stream 0").into());
        }
        let Ok([a, b, c, d, _]) = frame.exactly::<5>() else {
            return Err(FrameError::Stream(frame.stream, Code::FRAME_SIZE_ERROR));
        };
        if u32::from_be_bytes([a, b, c, d]) & (u32::MAX >> 1) == frame.stream {
            return Err(FrameError::Stream(frame.stream, Code::PROTOCOL_ERROR));
        }
        self.count_ignored_frame()
    }

    fn reset_by_client(&mut self, frame: &Frame) -> Outcome<H> {
        frame.exactly::<4>()?;
        let stream_id = frame.stream;
        if self.is_idle_stream(stream_id) {
            return Err(Fatal::protocol("RST_STREAM on an idle stream or on stream 0").into());
        }
        self.drains.remove(stream_id);
        let Some(stream) = self.remove_stream(stream_id) else { return self.count_ignored_frame() };
        self.closed.add(stream_id, false);
        self.count_cancellation(&stream)?;
        Ok(Some(Event::Cancelled { call: stream_id }))
    }

    fn on_settings(&mut self, frame: &Frame) -> Outcome<H> {
        let length = Fatal::new(Code::FRAME_SIZE_ERROR, "invalid SETTINGS length");
        if frame.stream != 0 {
            return Err(Fatal::protocol("SETTINGS with a stream ID").into());
        }
        if frame.has(frame::ACK) {
            return if frame.payload.is_empty() {
                self.count_ignored_frame()
            } else {
                Err(length.into())
            };
        }
        let (settings, []) = frame.payload.as_chunks::<6>() else { return Err(length.into()) };
        let mut window = self.peer_initial_window;
        for [a, b, c, d, e, f] in settings {
            let (name, value) = ([*a, *b], [*c, *d, *e, *f]);
            self.apply_setting(u16::from_be_bytes(name), u32::from_be_bytes(value), &mut window)?;
        }
        self.output.control_frame(frame::SETTINGS, frame::ACK, 0, &[]);
        if window != self.peer_initial_window {
            self.resize_windows(window)?;
            self.flush_queued_streams();
        }
        Ok(None)
    }

    /// Adjusts the send window of every stream to a new initial size. This takes linear time, so it
    /// counts as several control frames.
    fn resize_windows(&mut self, bytes: u32) -> Result<(), Fatal> {
        let more = i64::from(bytes) - i64::from(self.peer_initial_window);
        self.peer_initial_window = bytes;
        self.output.add_control_weight(self.streams.len() / STREAMS_PER_CONTROL_FRAME);
        for (stream_id, stream) in &mut self.streams {
            stream.send_window += more;
            if stream.send_window > WINDOW_MAX {
                return Err(WINDOW_OVERFLOW);
            }
            let can_send = stream.send_window > 0 && !stream.pending.is_empty();
            if can_send && !std::mem::replace(&mut stream.is_queued, true) {
                self.queue.push_back(*stream_id);
            }
        }
        Ok(())
    }

    /// Applies one setting. The initial window size is only stored in `window`, because just the
    /// last value in a frame takes effect.
    fn apply_setting(&mut self, name: u16, value: u32, window: &mut u32) -> Result<(), Fatal> {
        match name {
            HEADER_TABLE_SIZE => self.encoder.resize(value as usize),
            ENABLE_PUSH if value > 1 => return Err(Fatal::protocol("ENABLE_PUSH is not 0 or 1")),
            INITIAL_WINDOW_SIZE if i64::from(value) > WINDOW_MAX => return Err(WINDOW_OVERFLOW),
            INITIAL_WINDOW_SIZE => *window = value,
            MAX_FRAME_SIZE if !(16_384..1 << 24).contains(&value) => {
                return Err(Fatal::protocol("MAX_FRAME_SIZE is out of range"));
            }
            MAX_FRAME_SIZE => self.peer_frame_bytes = value,
            _ => {}
        }
        Ok(())
    }

    fn on_ping(&mut self, frame: &Frame) -> Outcome<H> {
        let payload = frame.exactly::<8>()?;
        if frame.stream != 0 {
            return Err(Fatal::protocol("PING with a stream ID").into());
        }
        if !frame.has(frame::ACK) {
            self.output.control_frame(frame::PING, frame::ACK, 0, &payload);
            return Ok(Some(Event::Ping));
        }
        if payload != SHUTDOWN_PING_PAYLOAD {
            return Ok(Some(Event::Pong(payload)));
        }
        if self.state == State::ShuttingDown {
            self.state = State::ShutdownAcknowledged;
            self.send_goaway(self.last_stream_id, Code::NO_ERROR, "");
        }
        Ok(None)
    }

    fn on_window_update(&mut self, frame: &Frame) -> Outcome<H> {
        let more = i64::from(u32::from_be_bytes(frame.exactly()?) & (u32::MAX >> 1));
        let stream_id = frame.stream;
        if stream_id == 0 {
            self.send_window += more;
            if more == 0 || self.send_window > WINDOW_MAX {
                let code = if more == 0 { Code::PROTOCOL_ERROR } else { Code::FLOW_CONTROL_ERROR };
                return Err(
                    Fatal::new(code, "WINDOW_UPDATE is zero or overflows the window").into()
                );
            }
            self.flush_queued_streams();
            return Ok(None);
        }
        if self.is_idle_stream(stream_id) {
            return Err(Fatal::protocol("WINDOW_UPDATE on an idle stream").into());
        }
        let Some(stream) = self.streams.get_mut(&stream_id) else {
            return self.count_ignored_frame();
        };
        stream.send_window += more;
        if more == 0 {
            return Err(FrameError::Stream(stream_id, Code::PROTOCOL_ERROR));
        }
        if stream.send_window > WINDOW_MAX {
            return Err(FrameError::Stream(stream_id, Code::FLOW_CONTROL_ERROR));
        }
        self.flush_stream(stream_id);
        Ok(None)
    }
}
