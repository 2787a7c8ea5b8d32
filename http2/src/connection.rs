//! A connection as a value: bytes in, calls out; answers in, bytes out.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};

use crate::call::{Call, Credit};
use crate::drain::Drains;
use crate::error::{Code, Fatal};
use crate::fields::Fields;
use crate::frame;
use crate::hpack::{Decoder, Encoder};
use crate::limits::Limits;
use crate::map::{CallMap, forget_call};
use crate::output::Output;
use crate::request::{Head, Length};

/// What a client sends first. HTTP/1.1 never begins like this.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The windows that both sides begin with.
pub(crate) const FIRST_WINDOW: u32 = 65_535;

/// So many calls that are over may stand in the queue beside open ones.
const QUEUED: usize = 64;

/// What a call takes beside its data, also when its answer is complete and waits.
const CALL_BYTES: usize = 512;

/// The names of the settings that are sent.
const MAX_CONCURRENT_STREAMS: u16 = 3;
const INITIAL_WINDOW_SIZE: u16 = 4;
const MAX_FRAME_SIZE: u16 = 5;
const MAX_HEADER_LIST_SIZE: u16 = 6;

/// Something that the client has done. Calls have the numbers of their streams.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event<H> {
    /// A call begins.
    Call {
        /// The number of the call.
        call: u32,
        /// What its header fields say.
        head: H,
        /// Whether that was all.
        ends: bool,
    },
    /// Data of a call. They count against its window until they are released.
    Data {
        /// The number of the call.
        call: u32,
        /// The data; may be empty at the end.
        data: Bytes,
        /// Whether that was all.
        ends: bool,
    },
    /// The client does not want the answer any more, or has broken a rule that ends this call
    /// alone. The number means nothing from now on.
    Cancelled {
        /// The number of the call.
        call: u32,
    },
    /// All data of this call that had to wait are on their way.
    Room {
        /// The number of the call.
        call: u32,
    },
    /// The client has asked for a sign of life, and gets one. Who has a clock may judge how often.
    Ping,
    /// The client has answered [`Connection::ping`].
    Pong([u8; 8]),
    /// The client will make no more calls.
    Leaving,
}

/// The server's side of one connection.
#[derive(Debug)]
pub struct Connection<H> {
    pub(crate) limits: Limits,
    pub(crate) state: State,
    pub(crate) input: BytesMut,
    /// The largest capacity of the input since its memory was last given back. Its present
    /// capacity leaves out the frames that were taken.
    pub(crate) input_memory: usize,
    pub(crate) output: Output,
    pub(crate) events: VecDeque<Event<H>>,
    pub(crate) calls: CallMap<Call>,
    /// How many bytes of answers wait for the windows of their calls.
    pub(crate) waiting: usize,
    /// The sum of [`Call::moved`].
    pub(crate) moved: usize,
    pub(crate) closed: Closed,
    pub(crate) drains: Drains,
    /// The highest number of a call that the client has made.
    pub(crate) last: u32,
    pub(crate) decoder: Decoder,
    pub(crate) encoder: Encoder,
    pub(crate) fields: Fields,
    pub(crate) known: Known<H>,
    /// The head that was read last.
    pub(crate) last_head: Option<H>,
    /// Header fields that come in several frames.
    pub(crate) block: Option<Block>,
    /// What the client may send, over all calls.
    pub(crate) credit: Credit,
    /// What the client takes, over all calls, and its settings.
    pub(crate) window: i64,
    pub(crate) call_window: u32,
    pub(crate) frame_bytes: u32,
    /// The calls that wait for the window of the connection, in turn.
    pub(crate) queue: VecDeque<u32>,
    /// Where header fields are encoded before their length is known.
    pub(crate) scratch: Vec<u8>,
    pub(crate) cancelled: u32,
    pub(crate) idle_frames: u32,
    /// Whether anything of an answer was sent since somebody asked.
    pub(crate) has_answered: bool,
}

/// How far a connection is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    /// The client's first bytes have not come.
    Begun,
    /// The first frame must be the client's settings.
    Greeted,
    Open,
    /// The client was told to make no more calls. Those under way still arrive.
    Leaving,
    /// Calls above `last` are ignored.
    Left,
    /// Nothing is read any more.
    Over,
}

/// Header fields that are not complete.
#[derive(Debug)]
pub(crate) struct Block {
    pub(crate) call: u32,
    pub(crate) ends: bool,
    pub(crate) bytes: Vec<u8>,
}

impl<H: Head> Connection<H> {
    /// A connection to a client of which nothing has been read.
    ///
    /// # Panics
    /// A limit is outside of what the protocol allows: see [`Limits`].
    #[must_use]
    pub fn new(limits: Limits) -> Self {
        limits.check();
        let mut connection = Self {
            limits,
            state: State::Begun,
            input: BytesMut::new(),
            input_memory: 0,
            output: Output::default(),
            events: VecDeque::new(),
            calls: CallMap::default(),
            waiting: 0,
            moved: 0,
            closed: Closed::default(),
            drains: Drains::default(),
            last: 0,
            decoder: Decoder::new(),
            encoder: Encoder::new(),
            fields: Fields::new(limits.header_bytes as usize),
            known: Known::new(),
            last_head: None,
            block: None,
            credit: Credit::new(limits.connection_window),
            window: i64::from(FIRST_WINDOW),
            call_window: FIRST_WINDOW,
            frame_bytes: 16_384,
            queue: VecDeque::new(),
            scratch: Vec::new(),
            cancelled: 0,
            idle_frames: 0,
            has_answered: false,
        };
        connection.greet();
        connection
    }

    /// Sends the settings, and opens the window of the connection.
    fn greet(&mut self) {
        let Limits { calls, call_window, frame_bytes, header_bytes, connection_window, .. } =
            self.limits;
        let settings = [
            (MAX_CONCURRENT_STREAMS, calls),
            (INITIAL_WINDOW_SIZE, Some(call_window)),
            (MAX_FRAME_SIZE, Some(frame_bytes)),
            (MAX_HEADER_LIST_SIZE, Some(header_bytes)),
        ];
        self.output.frame(frame::SETTINGS, 0, 0, |bytes| {
            for (name, value) in settings {
                if let Some(value) = value {
                    bytes.extend_from_slice(&name.to_be_bytes());
                    bytes.extend_from_slice(&value.to_be_bytes());
                }
            }
        });
        let more = connection_window - FIRST_WINDOW;
        if more > 0 {
            self.tell_window(0, more);
        }
    }

    pub(crate) fn tell_window(&mut self, call: u32, bytes: u32) {
        self.output.frame(frame::WINDOW_UPDATE, 0, call, |payload| {
            payload.extend_from_slice(&bytes.to_be_bytes());
        });
    }

    /// Takes bytes that have come from the client. [`Connection::next_event`] says what they mean.
    pub fn receive(&mut self, bytes: &[u8]) {
        if self.state != State::Over {
            self.input.extend_from_slice(bytes);
            self.input_memory = self.input_memory.max(self.input.capacity());
        }
    }

    /// Whether more bytes from the client are of use now. Who reads only then keeps little memory
    /// for a client that does not take its answers.
    #[must_use]
    pub fn wants_input(&self) -> bool {
        let most = frame::HEAD + self.limits.frame_bytes as usize;
        self.state != State::Over && self.input.len() < most
    }

    /// Whether the client has to take answers before the next event. Then sending goes before all.
    #[must_use]
    pub fn is_held_back(&self) -> bool {
        self.state != State::Over && self.output.owed() > self.limits.owed_frames
    }

    /// Releases data of a call, so that the client may send more. A call that is over counts, too:
    /// its data still take from the window of the connection.
    ///
    /// # Panics
    /// More data are released than have come.
    pub fn release(&mut self, call: u32, bytes: usize) {
        self.release_to_all(bytes);
        let open = self.calls.get_mut(&call).filter(|call| !call.has_asked);
        if let Some(more) = open.and_then(|open| open.credit.release(bytes)) {
            self.tell_window(call, more);
        }
    }

    /// Releases data for the window of the connection alone.
    pub(crate) fn release_to_all(&mut self, bytes: usize) {
        if let Some(more) = self.credit.release(bytes) {
            self.tell_window(0, more);
        }
    }

    /// The bytes that are to be sent, in their order, in one or more parts.
    pub fn output(&self) -> impl Iterator<Item = &[u8]> {
        self.output.parts()
    }

    /// How many bytes are to be sent. Who makes large answers makes the next piece when this is
    /// small.
    #[must_use]
    pub const fn unsent(&self) -> usize {
        self.output.len()
    }

    /// How many bytes are kept for the client: what it has sent and nobody has looked at, what it
    /// has not taken yet, and the calls of which that is. Who has many clients adds this up.
    #[must_use]
    pub fn held(&self) -> usize {
        let block = self.block.as_ref().map_or(0, |block| block.bytes.len());
        let calls = self.calls.len() * CALL_BYTES;
        self.input.len() + block + self.waiting + self.output.len() + calls
    }

    /// As [`Connection::held`], with the bytes that are sent but still allocated: a buffer that was
    /// passed to [`Connection::send`] is freed only with its last byte, which a client can leave
    /// unread. A memory budget should count this number.
    #[must_use]
    pub fn retained(&self) -> usize {
        let spare = |block: &Block| block.bytes.capacity() - block.bytes.len();
        let pinned = self.output.pinned().saturating_sub(self.output.len());
        self.held() + self.block.as_ref().map_or(0, spare) + self.moved + pinned
    }

    /// Lowers the limit for the header fields of the next calls, for a server that is short of
    /// memory: a few compressed bytes can stand for very large fields. Calls with more get status
    /// 431. The limit never exceeds [`Limits::header_bytes`].
    pub fn set_header_bytes_max(&mut self, bytes: usize) {
        self.fields.keep_at_most(bytes);
    }

    /// Whether data of this call wait for its client.
    /// [`Event::Room`] follows, unless the call ends.
    #[must_use]
    pub fn is_waiting(&self, call: u32) -> bool {
        self.calls.get(&call).is_some_and(|call| !call.waiting.is_empty())
    }

    /// Forgets bytes that were sent.
    ///
    /// # Panics
    /// There were fewer.
    pub fn sent(&mut self, bytes: usize) {
        self.output.advance(bytes);
    }

    /// How many calls are not over.
    #[must_use]
    pub fn calls(&self) -> usize {
        self.calls.len()
    }

    /// Whether the connection can be closed once all output is sent: it has failed, or was left and
    /// has no calls.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.state == State::Over || (self.state == State::Left && self.calls.is_empty())
    }

    /// Whether anything of an answer was sent since this was last called. Servers for gRPC count
    /// only the pings that come while nothing is answered.
    pub const fn take_answered(&mut self) -> bool {
        std::mem::replace(&mut self.has_answered, false)
    }

    /// Asks the client for a sign of life: [`Event::Pong`].
    pub fn ping(&mut self, payload: [u8; 8]) {
        self.output.frame(frame::PING, 0, 0, |bytes| bytes.extend_from_slice(&payload));
    }

    /// Asks the client to make no more calls on this connection. Those under way are served.
    pub fn leave(&mut self) {
        if matches!(self.state, State::Begun | State::Greeted | State::Open) {
            self.state = State::Leaving;
            // The client may have made calls that are on their way. They have arrived when it
            // answers the ping.
            self.go_away(u32::MAX >> 1, Code::NO_ERROR, "");
            self.ping(LEAVING);
        }
    }

    /// Whether the client knows that it is to make no more calls. All that it has made have
    /// arrived.
    pub const fn has_left(&self) -> bool {
        matches!(self.state, State::Left | State::Over)
    }

    /// Ends the connection at once, with all calls.
    pub fn close(&mut self, code: Code, reason: &str) {
        if self.state != State::Over {
            self.go_away(self.last, code, reason);
            self.state = State::Over;
            self.calls = CallMap::default();
            self.drains = Drains::default();
            self.waiting = 0;
            self.input = BytesMut::new();
            self.block = None;
        }
    }

    /// Forgets a call with all that waits of its answer.
    pub(crate) fn forget(&mut self, call: u32) -> Option<Call> {
        let call = forget_call(&mut self.calls, call)?;
        self.waiting -= call.waiting.iter().map(Bytes::len).sum::<usize>();
        self.moved -= call.moved;
        if call.moved > 0 && self.output.len() > 0 {
            self.output.pin(call.moved + call.waiting.front().map_or(0, Bytes::len), 0);
        }
        if self.queue.len() > 2 * self.calls.len() + QUEUED {
            // The client may never open the window at whose opening they would leave.
            self.queue.retain(|call| self.calls.contains_key(call));
        }
        if self.queue.capacity() > QUEUED.max(8 * self.calls.len()) {
            self.queue.shrink_to(QUEUED.max(2 * self.calls.len()));
        }
        Some(call)
    }

    pub(crate) fn go_away(&mut self, last: u32, code: Code, reason: &str) {
        self.output.frame(frame::GOAWAY, 0, 0, |bytes| {
            bytes.extend_from_slice(&last.to_be_bytes());
            bytes.extend_from_slice(&code.0.to_be_bytes());
            bytes.extend_from_slice(reason.as_bytes());
        });
    }

    pub(crate) fn fail(&mut self, fatal: Fatal) -> Fatal {
        self.close(fatal.code, fatal.reason);
        fatal
    }
}

/// The payload of the ping that shows when all calls have arrived.
pub(crate) const LEAVING: [u8; 8] = *b"goodbye.";

/// The numbers of calls that ended a short while ago, and whether the server has ended them before
/// the client was done. What still comes for those is no mistake.
#[derive(Debug)]
pub(crate) struct Closed {
    ring: [(u32, bool); 64],
    next: usize,
}

impl Default for Closed {
    fn default() -> Self {
        Self { ring: [(0, false); 64], next: 0 }
    }
}

impl Closed {
    pub(crate) const fn add(&mut self, call: u32, early: bool) {
        self.ring[self.next] = (call, early);
        self.next = (self.next + 1) % self.ring.len();
    }

    /// Whether the call has ended early; `None` if it is not known any more.
    pub(crate) fn find(&self, call: u32) -> Option<bool> {
        self.ring.iter().find(|closed| closed.0 == call).map(|closed| closed.1)
    }
}

/// Header fields that came before, and what they mean. Clients repeat the same bytes call by call,
/// as long as the table of fields does not change.
#[derive(Debug)]
pub(crate) struct Known<H> {
    changes: u64,
    blocks: Vec<(Vec<u8>, H, Length)>,
    next: usize,
}

impl<H: Clone> Known<H> {
    const MOST: usize = 8;
    const LONGEST: usize = 128;
    /// A short block may mean long fields.
    pub(crate) const LARGEST: usize = 2 << 10;

    fn new() -> Self {
        Self { changes: 0, blocks: Vec::new(), next: 0 }
    }

    pub(crate) fn find(&self, block: &[u8], changes: u64) -> Option<(H, Length)> {
        let (_, head, length) = self.blocks.iter().find(|known| known.0 == block)?;
        (self.changes == changes).then(|| (head.clone(), *length))
    }

    pub(crate) fn add(&mut self, block: &[u8], changes: u64, head: &H, length: Length) {
        if block.len() > Self::LONGEST {
            return;
        }
        if self.changes != changes {
            self.blocks.clear();
            self.changes = changes;
        }
        let known = (block.to_vec(), head.clone(), length);
        if self.blocks.len() < Self::MOST {
            return self.blocks.push(known);
        }
        self.blocks[self.next] = known;
        self.next = (self.next + 1) % Self::MOST;
    }
}
