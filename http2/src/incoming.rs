//! What frames from the client lead to.

use bytes::{Buf, Bytes, BytesMut};

use crate::call::Call;
use crate::connection::{Block, Connection, Event, Known, LEAVING, PREFACE, State};
use crate::error::{Code, Fatal, Fault};
use crate::fields::Field;
use crate::frame::{self, Frame};
use crate::request::{self, Head, Length};

/// The settings that mean something to a server.
const HEADER_TABLE_SIZE: u16 = 1;
const ENABLE_PUSH: u16 = 2;
const INITIAL_WINDOW_SIZE: u16 = 4;
const MAX_FRAME_SIZE: u16 = 5;

/// Up to this size of its fields, a head is kept to make the next one from it.
const LONGEST_HEAD: usize = 4 << 10;

/// A new window for all calls counts for an answer more with so many open calls.
const CALLS_PER_ANSWER: usize = 8;

/// So much memory is kept for what the client sends next.
const KEPT: usize = 8 << 10;

/// So many places for events are kept.
const KEPT_EVENTS: usize = 16;

/// The largest window.
const WINDOW_MAX: i64 = (1 << 31) - 1;
const TOO_LARGE: Fatal = Fatal::new(Code::FLOW_CONTROL_ERROR, "a window is too large");

type Outcome<H> = Result<Option<Event<H>>, Fault>;

impl<H: Head> Connection<H> {
    /// The next thing that the client has done; `None` if more bytes are needed for that, or if the
    /// client has to take answers first.
    ///
    /// # Errors
    /// [`Fatal`], once: the connection is to be closed when its output is sent.
    pub fn next_event(&mut self) -> Result<Option<Event<H>>, Fatal> {
        let event = self.read_on()?;
        if event.is_none() {
            self.shrink();
        }
        Ok(event)
    }

    /// Takes frames until one leads to an event.
    fn read_on(&mut self) -> Result<Option<Event<H>>, Fatal> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Ok(Some(event));
            }
            if self.state == State::Over || self.is_held_back() {
                return Ok(None);
            }
            if self.state == State::Begun && !self.greeted()? {
                return Ok(None);
            }
            let frame = Frame::take(&mut self.input, self.limits.frame_bytes);
            let Some(frame) = frame.map_err(|fatal| self.fail(fatal))? else { return Ok(None) };
            match self.take(frame) {
                Ok(None) => {}
                Ok(event) => return Ok(event),
                Err(Fault::Connection(fatal)) => return Err(self.fail(fatal)),
                Err(Fault::Call(number, code)) => {
                    if let Some(call) = self.refuse(number, code) {
                        self.give_up(&call).map_err(|fatal| self.fail(fatal))?;
                        return Ok(Some(Event::Cancelled { call: number }));
                    }
                }
            }
        }
    }

    /// Gives back the memory of many events and of a long input. What is left of the input must not
    /// keep that memory, because the client may never go on.
    fn shrink(&mut self) {
        self.events.shrink_to(KEPT_EVENTS);
        if self.input_memory > KEPT.max(2 * self.input.len()) {
            self.input = BytesMut::from(&self.input[..]);
            self.input_memory = self.input.capacity();
        }
    }

    /// Takes the client's first bytes. Returns false if they are not whole.
    fn greeted(&mut self) -> Result<bool, Fatal> {
        let length = self.input.len().min(PREFACE.len());
        if self.input[..length] != PREFACE[..length] {
            return Err(self.fail(Fatal::protocol("its first bytes are not those of HTTP/2")));
        }
        let is_whole = length == PREFACE.len();
        if is_whole {
            self.input.advance(length);
            self.state = State::Greeted;
        }
        Ok(is_whole)
    }

    /// Ends a call that breaks a rule. Returns it if the server knew it.
    fn refuse(&mut self, call: u32, code: Code) -> Option<Call> {
        self.output.owe(frame::RST_STREAM, 0, call, &code.0.to_be_bytes());
        self.closed.add(call, true);
        self.drains.remove(call);
        self.forget(call)
    }

    /// Counts a call that its client has ended before the answer, by its will or by a mistake: the
    /// work was for nothing.
    fn give_up(&mut self, call: &Call) -> Result<(), Fatal> {
        self.cancelled += u32::from(!call.is_begun);
        if self.cancelled > self.limits.cancelled {
            let reason = "too many calls were given up before their answer";
            return Err(Fatal::new(Code::ENHANCE_YOUR_CALM, reason));
        }
        Ok(())
    }

    fn take(&mut self, frame: Frame) -> Outcome<H> {
        if self.state == State::Greeted {
            if frame.kind != frame::SETTINGS || frame.has(frame::ACK) {
                return Err(Fatal::protocol("the first frame has no settings").into());
            }
            self.state = State::Open;
        }
        if let Some(block) = &self.block
            && (frame.kind != frame::CONTINUATION || frame.stream != block.call)
        {
            return Err(Fatal::protocol("header fields were interrupted").into());
        }
        match frame.kind {
            frame::DATA => self.data(frame),
            frame::HEADERS => self.headers(frame),
            frame::PRIORITY => self.priority(&frame),
            frame::RST_STREAM => self.reset_by_client(&frame),
            frame::SETTINGS => self.settings(&frame),
            frame::PUSH_PROMISE => Err(Fatal::protocol("clients push nothing").into()),
            frame::PING => self.pinged(&frame),
            frame::GOAWAY if frame.stream > 0 || frame.payload.len() < 8 => {
                Err(Fatal::protocol("a farewell for a call, or without its fields").into())
            }
            frame::GOAWAY => self.idle().map(|_| Some(Event::Leaving)),
            frame::WINDOW_UPDATE => self.window_update(&frame),
            frame::CONTINUATION => self.continuation(&frame),
            // Extensions that this side does not know.
            _ => self.idle(),
        }
    }

    /// Counts a frame that leads to nothing.
    fn idle(&mut self) -> Outcome<H> {
        self.idle_frames += 1;
        if self.idle_frames > self.limits.idle_frames {
            let reason = "too many frames that lead to nothing";
            return Err(Fatal::new(Code::ENHANCE_YOUR_CALM, reason).into());
        }
        Ok(None)
    }

    /// Whether no call can have this number yet. Once the connection was left, calls may begin of
    /// which nobody takes note.
    fn is_unborn(&self, number: u32) -> bool {
        number == 0 || (number > self.last && self.state != State::Left)
    }

    fn data(&mut self, mut frame: Frame) -> Outcome<H> {
        let (number, whole, ends) =
            (frame.stream, frame.payload.len(), frame.has(frame::END_STREAM));
        if self.is_unborn(number) {
            return Err(Fatal::protocol("data without a call").into());
        }
        let padding = frame.unpad()?;
        if !self.credit.take(whole) {
            let reason = "more data than the connection's window";
            return Err(Fatal::new(Code::FLOW_CONTROL_ERROR, reason).into());
        }
        let Some(call) = self.calls.get_mut(&number) else {
            self.release_to_all(whole);
            if self.drains.contains(number) {
                self.drain(number, whole, ends);
                return if whole == 0 { self.idle() } else { Ok(None) };
            }
            return match self.closed.find(number) {
                Some(true) => self.idle(),
                _ => Err(Fault::Call(number, Code::STREAM_CLOSED)),
            };
        };
        let code = if call.has_asked {
            Some(Code::STREAM_CLOSED)
        } else if !call.credit.take(whole) {
            Some(Code::FLOW_CONTROL_ERROR)
        } else {
            call.received += frame.payload.len() as u64;
            call.has_asked = ends;
            (ends && !call.is_as_long_as_announced()).then_some(Code::PROTOCOL_ERROR)
        };
        if let Some(code) = code {
            self.release_to_all(whole);
            return Err(Fault::Call(number, code));
        }
        self.release(number, padding);
        if frame.payload.is_empty() && !ends {
            return self.idle();
        }
        self.idle_frames = 0;
        Ok(Some(Event::Data { call: number, data: frame.payload, ends }))
    }

    fn headers(&mut self, mut frame: Frame) -> Outcome<H> {
        if frame.stream.is_multiple_of(2) {
            return Err(Fatal::protocol("a call has an even number").into());
        }
        frame.unpad()?;
        let mut depends_on_itself = false;
        if frame.has(frame::PRIORITISED) {
            let Some((parent, _)) = frame.payload.split_first_chunk::<4>() else {
                return Err(Fatal::new(Code::FRAME_SIZE_ERROR, "a priority is cut off").into());
            };
            depends_on_itself = u32::from_be_bytes(*parent) & (u32::MAX >> 1) == frame.stream;
            if frame.payload.len() < 5 {
                return Err(Fatal::new(Code::FRAME_SIZE_ERROR, "a priority is cut off").into());
            }
            frame.payload.advance(5);
        }
        if depends_on_itself {
            return Err(Fatal::protocol("a call depends on itself").into());
        }
        let (call, ends) = (frame.stream, frame.has(frame::END_STREAM));
        if frame.has(frame::END_HEADERS) {
            return self.fields(call, ends, &frame.payload);
        }
        self.block = Some(Block { call, ends, bytes: frame.payload.to_vec() });
        Ok(None)
    }

    fn continuation(&mut self, frame: &Frame) -> Outcome<H> {
        let Some(block) = &mut self.block else {
            return Err(Fatal::protocol("header fields go on that have not begun").into());
        };
        block.bytes.extend_from_slice(&frame.payload);
        if block.bytes.len() > self.limits.header_bytes as usize {
            let reason = "header fields without end";
            return Err(Fatal::new(Code::ENHANCE_YOUR_CALM, reason).into());
        }
        if frame.has(frame::END_HEADERS) {
            let Block { call, ends, bytes } = self.block.take().expect("it was found above");
            return self.fields(call, ends, &bytes);
        }
        if frame.payload.is_empty() { self.idle() } else { Ok(None) }
    }

    /// Takes the complete header fields of a call, or those behind its data.
    fn fields(&mut self, number: u32, ends: bool, block: &[u8]) -> Outcome<H> {
        let outcome = self.read_fields(number, ends, block);
        self.fields.shrink();
        outcome
    }

    fn read_fields(&mut self, number: u32, ends: bool, block: &[u8]) -> Outcome<H> {
        let malformed = Fatal::new(Code::COMPRESSION_ERROR, "header fields cannot be read");
        if number <= self.last {
            // Trailers end a request that is being drained.
            let early = self.drains.remove(number).then_some(true).or(self.closed.find(number));
            if !self.calls.contains_key(&number) && early != Some(true) {
                let code = early.map_or(Code::PROTOCOL_ERROR, |_| Code::STREAM_CLOSED);
                return Err(Fatal::new(code, "a call begins twice").into());
            }
            self.decoder.decode(block, &mut self.fields).map_err(|_| malformed)?;
            return self.trailers(number, ends);
        }
        if let Some((head, length)) = self.known.find(block, self.decoder.changes()) {
            return self.begin(number, ends, head, length);
        }
        let changes = self.decoder.changes();
        self.decoder.decode(block, &mut self.fields).map_err(|_| malformed)?;
        let is_new = self.state != State::Left;
        if is_new && self.fields.is_cut() {
            self.last = number;
            let call = Call::new(ends, self.limits.call_window, None, i64::from(self.call_window));
            self.calls.insert(number, call);
            self.answer(number, 431, &[Field::usual("content-length", "0")], true);
            return self.idle();
        }
        let Some(length) = request::check(&self.fields) else {
            self.last = if is_new { number } else { self.last };
            return if is_new { Err(Fault::Call(number, Code::PROTOCOL_ERROR)) } else { Ok(None) };
        };
        let head = match &self.last_head {
            Some(last) => H::read_after(&self.fields, last),
            None => H::read(&self.fields),
        };
        let size = self.fields.size();
        self.last_head = (size <= LONGEST_HEAD).then(|| head.clone());
        if changes == self.decoder.changes() && size <= Known::<H>::LARGEST {
            self.known.add(block, changes, &head, length);
        }
        self.begin(number, ends, head, length)
    }

    fn begin(&mut self, number: u32, ends: bool, head: H, length: Length) -> Outcome<H> {
        if self.state == State::Left {
            // The client knows that nobody has looked at this call.
            return self.idle();
        }
        self.last = number;
        if self.limits.calls.is_some_and(|most| self.calls.len() >= most as usize) {
            self.idle()?;
            return Err(Fault::Call(number, Code::REFUSED_STREAM));
        }
        if ends && length.is_some_and(|length| length > 0) {
            return Err(Fault::Call(number, Code::PROTOCOL_ERROR));
        }
        let call = Call::new(ends, self.limits.call_window, length, i64::from(self.call_window));
        self.calls.insert(number, call);
        self.idle_frames = 0;
        Ok(Some(Event::Call { call: number, head, ends }))
    }

    /// Takes the fields behind the data of a call. Only their end means something here.
    fn trailers(&mut self, number: u32, ends: bool) -> Outcome<H> {
        let Some(call) = self.calls.get_mut(&number) else { return self.idle() };
        if call.has_asked {
            return Err(Fault::Call(number, Code::STREAM_CLOSED));
        }
        call.has_asked = true;
        let is_fit = ends
            && call.is_as_long_as_announced()
            && request::check_trailers(&self.fields).is_some();
        if !is_fit {
            return Err(Fault::Call(number, Code::PROTOCOL_ERROR));
        }
        Ok(Some(Event::Data { call: number, data: Bytes::new(), ends: true }))
    }

    /// Priorities mean nothing any more, but their form is checked.
    fn priority(&mut self, frame: &Frame) -> Outcome<H> {
        if frame.stream == 0 {
            return Err(Fatal::protocol("a priority without a call").into());
        }
        let Ok([a, b, c, d, _]) = frame.exactly::<5>() else {
            return Err(Fault::Call(frame.stream, Code::FRAME_SIZE_ERROR));
        };
        if u32::from_be_bytes([a, b, c, d]) & (u32::MAX >> 1) == frame.stream {
            return Err(Fault::Call(frame.stream, Code::PROTOCOL_ERROR));
        }
        self.idle()
    }

    fn reset_by_client(&mut self, frame: &Frame) -> Outcome<H> {
        frame.exactly::<4>()?;
        let number = frame.stream;
        if self.is_unborn(number) {
            return Err(Fatal::protocol("the end of a call that has not begun").into());
        }
        self.drains.remove(number);
        let Some(call) = self.forget(number) else { return self.idle() };
        self.closed.add(number, false);
        self.give_up(&call)?;
        Ok(Some(Event::Cancelled { call: number }))
    }

    fn settings(&mut self, frame: &Frame) -> Outcome<H> {
        let length = Fatal::new(Code::FRAME_SIZE_ERROR, "settings have a wrong length");
        if frame.stream != 0 {
            return Err(Fatal::protocol("settings for a call").into());
        }
        if frame.has(frame::ACK) {
            return if frame.payload.is_empty() { self.idle() } else { Err(length.into()) };
        }
        let (settings, []) = frame.payload.as_chunks::<6>() else { return Err(length.into()) };
        let mut window = self.call_window;
        for [a, b, c, d, e, f] in settings {
            let (name, value) = ([*a, *b], [*c, *d, *e, *f]);
            self.set(u16::from_be_bytes(name), u32::from_be_bytes(value), &mut window)?;
        }
        self.output.owe(frame::SETTINGS, frame::ACK, 0, &[]);
        if window != self.call_window {
            self.resize_windows(window)?;
            self.resume();
        }
        Ok(None)
    }

    /// Changes the windows of all calls. That takes time, so it counts for many answers.
    fn resize_windows(&mut self, bytes: u32) -> Result<(), Fatal> {
        let more = i64::from(bytes) - i64::from(self.call_window);
        self.call_window = bytes;
        self.output.weigh(self.calls.len() / CALLS_PER_ANSWER);
        for (number, call) in &mut self.calls {
            call.window += more;
            if call.window > WINDOW_MAX {
                return Err(TOO_LARGE);
            }
            let goes_on = call.window > 0 && !call.waiting.is_empty();
            if goes_on && !std::mem::replace(&mut call.is_queued, true) {
                self.queue.push_back(*number);
            }
        }
        Ok(())
    }

    /// Takes a setting. The `window` of calls is left to the caller, because the last one counts.
    fn set(&mut self, name: u16, value: u32, window: &mut u32) -> Result<(), Fatal> {
        match name {
            HEADER_TABLE_SIZE => self.encoder.resize(value as usize),
            ENABLE_PUSH if value > 1 => return Err(Fatal::protocol("pushing is on or off")),
            INITIAL_WINDOW_SIZE if i64::from(value) > WINDOW_MAX => return Err(TOO_LARGE),
            INITIAL_WINDOW_SIZE => *window = value,
            MAX_FRAME_SIZE if !(16_384..1 << 24).contains(&value) => {
                return Err(Fatal::protocol("frames have 16,384 to 16,777,215 bytes"));
            }
            MAX_FRAME_SIZE => self.frame_bytes = value,
            _ => {}
        }
        Ok(())
    }

    fn pinged(&mut self, frame: &Frame) -> Outcome<H> {
        let payload = frame.exactly::<8>()?;
        if frame.stream != 0 {
            return Err(Fatal::protocol("a ping for a call").into());
        }
        if !frame.has(frame::ACK) {
            self.output.owe(frame::PING, frame::ACK, 0, &payload);
            return Ok(Some(Event::Ping));
        }
        if payload != LEAVING {
            return Ok(Some(Event::Pong(payload)));
        }
        if self.state == State::Leaving {
            self.state = State::Left;
            self.go_away(self.last, Code::NO_ERROR, "");
        }
        Ok(None)
    }

    fn window_update(&mut self, frame: &Frame) -> Outcome<H> {
        let more = i64::from(u32::from_be_bytes(frame.exactly()?) & (u32::MAX >> 1));
        let number = frame.stream;
        if number == 0 {
            self.window += more;
            if more == 0 || self.window > WINDOW_MAX {
                let code = if more == 0 { Code::PROTOCOL_ERROR } else { Code::FLOW_CONTROL_ERROR };
                return Err(Fatal::new(code, "a window grows by nothing or too much").into());
            }
            self.resume();
            return Ok(None);
        }
        if self.is_unborn(number) {
            return Err(Fatal::protocol("a window of a call that has not begun").into());
        }
        let Some(call) = self.calls.get_mut(&number) else { return self.idle() };
        call.window += more;
        if more == 0 {
            return Err(Fault::Call(number, Code::PROTOCOL_ERROR));
        }
        if call.window > WINDOW_MAX {
            return Err(Fault::Call(number, Code::FLOW_CONTROL_ERROR));
        }
        self.pump(number);
        Ok(None)
    }
}
