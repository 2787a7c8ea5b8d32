//! The sans-I/O HTTP/2 connection: its state, events, backpressure signals and graceful shutdown.
//!
//! `incoming` handles the frames that the client sends, and `outgoing` sends responses.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};

use crate::drain::Drains;
use crate::error::{Code, Fatal};
use crate::fields::Fields;
use crate::frame;
use crate::hpack::{Decoder, Encoder};
use crate::limits::Limits;
use crate::map::{CallMap, forget_call};
use crate::output::Output;
use crate::request::{ContentLength, Head};
use crate::stream::{ReceiveWindow, Stream};

/// The client connection preface. No HTTP/1.1 request starts with these bytes.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The initial size of every flow-control window (RFC 9113, section 6.9.2).
pub(crate) const INITIAL_WINDOW_BYTES: u32 = 65_535;

/// The send queue is pruned when it has this many entries more than twice the open streams.
const QUEUE_SLACK_ENTRIES: usize = 64;

/// The memory counted for each stream in addition to its data, until its response is fully sent.
const STREAM_OVERHEAD_BYTES: usize = 512;

/// Identifiers of the settings that the server sends.
const MAX_CONCURRENT_STREAMS: u16 = 3;
const INITIAL_WINDOW_SIZE: u16 = 4;
const MAX_FRAME_SIZE: u16 = 5;
const MAX_HEADER_LIST_SIZE: u16 = 6;

/// An event caused by the client. The field `call` is always an HTTP/2 stream ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event<H> {
    /// The client has opened a stream with a request.
    Call {
        /// The stream ID.
        call: u32,
        /// The parsed request headers.
        head: H,
        /// Whether the request has no body (`END_STREAM`).
        ends: bool,
    },
    /// Request body data. It counts against the receive windows until [`Connection::release`].
    Data {
        /// The stream ID.
        call: u32,
        /// The data. It can be empty if `ends` is set.
        data: Bytes,
        /// Whether this completes the request (`END_STREAM`).
        ends: bool,
    },
    /// The stream was reset, either by the client or because the client caused a stream error. The
    /// stream ID is no longer valid.
    Cancelled {
        /// The stream ID.
        call: u32,
    },
    /// A stream that was blocked by flow control has send capacity again: all of its pending data
    /// has moved to the output.
    Room {
        /// The stream ID.
        call: u32,
    },
    /// The client has sent a PING, and the acknowledgement is queued. Use
    /// [`PingPolicy`](crate::PingPolicy) to limit the rate.
    Ping,
    /// The client has acknowledged a [`Connection::ping`] with this payload.
    Pong([u8; 8]),
    /// The client has sent GOAWAY and will open no more streams.
    Leaving,
}

/// The server side of one HTTP/2 connection.
#[derive(Debug)]
pub struct Connection<H> {
    pub(crate) limits: Limits,
    pub(crate) state: State,
    pub(crate) input: BytesMut,
    /// The peak capacity of `input` since it was last reallocated. Its current capacity omits the
    /// frames that were split off, although they share the allocation.
    pub(crate) input_memory: usize,
    pub(crate) output: Output,
    pub(crate) events: VecDeque<Event<H>>,
    pub(crate) streams: CallMap<Stream>,
    /// The total response bytes that are blocked by flow control.
    pub(crate) pending: usize,
    /// The sum of [`Stream::flushed`].
    pub(crate) flushed: usize,
    pub(crate) closed: ClosedStreams,
    pub(crate) drains: Drains,
    /// The highest stream ID that the client has used.
    pub(crate) last_stream_id: u32,
    pub(crate) decoder: Decoder,
    pub(crate) encoder: Encoder,
    pub(crate) fields: Fields,
    pub(crate) head_cache: HeadCache<H>,
    /// The most recently parsed head, for [`Head::read_after`].
    pub(crate) last_head: Option<H>,
    /// A header block that awaits CONTINUATION frames.
    pub(crate) block: Option<PartialHeaderBlock>,
    /// The connection-level receive window.
    pub(crate) receive_window: ReceiveWindow,
    /// The connection-level send window, followed by the client's settings.
    pub(crate) send_window: i64,
    pub(crate) peer_initial_window: u32,
    pub(crate) peer_frame_bytes: u32,
    /// The streams that are blocked on the connection's send window, in round-robin order.
    pub(crate) queue: VecDeque<u32>,
    /// A buffer for encoding a header block before it is split into frames.
    pub(crate) scratch: Vec<u8>,
    pub(crate) cancelled: u32,
    pub(crate) ignored_frames: u32,
    /// Whether response headers or data were sent since [`Connection::take_has_responded`].
    pub(crate) has_responded: bool,
}

/// The lifecycle stage of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    /// The client preface has not arrived.
    AwaitingPreface,
    /// The next frame must be the client's SETTINGS.
    AwaitingSettings,
    Open,
    /// Graceful shutdown has started: the first GOAWAY was sent. Requests in flight are accepted.
    ShuttingDown,
    /// The final GOAWAY was sent. Streams above `last_stream_id` are ignored.
    ShutdownAcknowledged,
    /// No more input is processed.
    Closed,
}

/// A header block whose `END_HEADERS` flag has not arrived.
#[derive(Debug)]
pub(crate) struct PartialHeaderBlock {
    pub(crate) stream: u32,
    pub(crate) ends: bool,
    pub(crate) bytes: Vec<u8>,
}

impl<H: Head> Connection<H> {
    /// Creates a connection that has read nothing yet. The server's SETTINGS frame is queued.
    ///
    /// # Panics
    /// A limit is outside the range that the protocol allows. See [`Limits`].
    #[must_use]
    pub fn new(limits: Limits) -> Self {
        limits.check();
        let mut connection = Self {
            limits,
            state: State::AwaitingPreface,
            input: BytesMut::new(),
            input_memory: 0,
            output: Output::default(),
            events: VecDeque::new(),
            streams: CallMap::default(),
            pending: 0,
            flushed: 0,
            closed: ClosedStreams::default(),
            drains: Drains::default(),
            last_stream_id: 0,
            decoder: Decoder::new(),
            encoder: Encoder::new(),
            fields: Fields::new(limits.header_bytes as usize),
            head_cache: HeadCache::new(),
            last_head: None,
            block: None,
            receive_window: ReceiveWindow::new(limits.connection_window),
            send_window: i64::from(INITIAL_WINDOW_BYTES),
            peer_initial_window: INITIAL_WINDOW_BYTES,
            peer_frame_bytes: 16_384,
            queue: VecDeque::new(),
            scratch: Vec::new(),
            cancelled: 0,
            ignored_frames: 0,
            has_responded: false,
        };
        connection.send_settings();
        connection
    }

    /// Sends the server's SETTINGS, and enlarges the connection's receive window.
    fn send_settings(&mut self) {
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
        let more = connection_window - INITIAL_WINDOW_BYTES;
        if more > 0 {
            self.send_window_update(0, more);
        }
    }

    pub(crate) fn send_window_update(&mut self, stream: u32, bytes: u32) {
        self.output.frame(frame::WINDOW_UPDATE, 0, stream, |payload| {
            payload.extend_from_slice(&bytes.to_be_bytes());
        });
    }

    /// Buffers bytes from the client. [`Connection::next_event`] parses them.
    pub fn receive(&mut self, bytes: &[u8]) {
        if self.state != State::Closed {
            self.input.extend_from_slice(bytes);
            self.input_memory = self.input_memory.max(self.input.capacity());
        }
    }

    /// Whether the caller should read more from the socket. Reading only while this is true bounds
    /// the input that is buffered for a client that does not read its responses.
    #[must_use]
    pub fn wants_input(&self) -> bool {
        let max = frame::HEADER_BYTES + self.limits.frame_bytes as usize;
        self.state != State::Closed && self.input.len() < max
    }

    /// Whether backpressure has paused input processing, because more than [`Limits::owed_frames`]
    /// control frames are unsent. There are no further events until the caller sends the output.
    #[must_use]
    pub fn is_backpressured(&self) -> bool {
        self.state != State::Closed && self.output.control_frames() > self.limits.owed_frames
    }

    /// Releases request data, so that flow control lets the client send more. Data of a closed
    /// stream must be released too, because it still counts against the connection's window.
    ///
    /// # Panics
    /// More bytes are released than were received.
    pub fn release(&mut self, stream: u32, bytes: usize) {
        self.release_connection_window(bytes);
        let open = self.streams.get_mut(&stream).filter(|stream| !stream.is_request_complete);
        if let Some(more) = open.and_then(|open| open.receive_window.release(bytes)) {
            self.send_window_update(stream, more);
        }
    }

    /// Releases data from the connection's window only.
    pub(crate) fn release_connection_window(&mut self, bytes: usize) {
        if let Some(more) = self.receive_window.release(bytes) {
            self.send_window_update(0, more);
        }
    }

    /// The unsent bytes, in order, as one or more slices.
    pub fn output(&self) -> impl Iterator<Item = &[u8]> {
        self.output.parts()
    }

    /// The number of unsent bytes. To apply backpressure, produce the next chunk of a large
    /// response only when this is small.
    #[must_use]
    pub const fn unsent(&self) -> usize {
        self.output.len()
    }

    /// The bytes buffered for this client: unparsed input, unsent response data, and a fixed amount
    /// for each open stream.
    #[must_use]
    pub fn held(&self) -> usize {
        let block = self.block.as_ref().map_or(0, |block| block.bytes.len());
        let streams = self.streams.len() * STREAM_OVERHEAD_BYTES;
        self.input.len() + block + self.pending + self.output.len() + streams
    }

    /// As [`Connection::held`], plus the bytes that are sent but still allocated: a buffer passed
    /// to [`Connection::send`] is freed only with its last byte, which a client can leave unread. A
    /// memory budget should count this number.
    #[must_use]
    pub fn retained(&self) -> usize {
        let spare = |block: &PartialHeaderBlock| block.bytes.capacity() - block.bytes.len();
        let pinned = (self.output.pinned() + self.flushed).saturating_sub(self.output.len());
        self.held() + self.block.as_ref().map_or(0, spare) + pinned
    }

    /// The response bytes that the client has yet to accept, through flow control or its socket.
    #[must_use]
    pub const fn backlog(&self) -> usize {
        self.pending + self.output.len()
    }

    /// Lowers the header size limit for subsequent requests. This is for a server that is short of
    /// memory, because a few compressed bytes can expand to very large headers. Requests over the
    /// limit get status 431. The limit never exceeds [`Limits::header_bytes`].
    pub fn set_header_bytes_max(&mut self, bytes: usize) {
        self.fields.set_soft_limit(bytes);
    }

    /// Whether the stream has data that is blocked by flow control. If so, [`Event::Room`] follows
    /// once that data is unblocked, unless the stream ends.
    #[must_use]
    pub fn is_waiting(&self, stream: u32) -> bool {
        self.streams.get(&stream).is_some_and(|stream| !stream.pending.is_empty())
    }

    /// Removes `bytes` from the front of the output, after the caller has written them.
    ///
    /// # Panics
    /// `bytes` exceeds [`Connection::unsent`].
    pub fn sent(&mut self, bytes: usize) {
        self.output.advance(bytes);
    }

    /// The number of open streams.
    #[must_use]
    pub fn calls(&self) -> usize {
        self.streams.len()
    }

    /// Whether the socket can be closed once the output is sent: the connection has failed or was
    /// closed, or a graceful shutdown has no streams left.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.state == State::Closed
            || (self.state == State::ShutdownAcknowledged && self.streams.is_empty())
    }

    /// Whether response headers or data were sent since the previous call. gRPC servers count a
    /// ping against the client only if nothing was sent in between.
    pub const fn take_has_responded(&mut self) -> bool {
        std::mem::replace(&mut self.has_responded, false)
    }

    /// Sends a PING. The acknowledgement produces an [`Event::Pong`].
    pub fn ping(&mut self, payload: [u8; 8]) {
        self.output.frame(frame::PING, 0, 0, |bytes| bytes.extend_from_slice(&payload));
    }

    /// Starts a graceful shutdown: sends GOAWAY, so that the client opens no more streams. Requests
    /// that are already in flight are still served.
    pub fn graceful_shutdown(&mut self) {
        if matches!(self.state, State::AwaitingPreface | State::AwaitingSettings | State::Open) {
            self.state = State::ShuttingDown;
            // Requests may be in flight. All of them have arrived once the client acknowledges the
            // ping.
            self.send_goaway(u32::MAX >> 1, Code::NO_ERROR, "");
            self.ping(SHUTDOWN_PING_PAYLOAD);
        }
    }

    /// Whether no more requests will be delivered: the client has acknowledged the graceful
    /// shutdown, or the connection is closed.
    pub const fn is_shutdown_acknowledged(&self) -> bool {
        matches!(self.state, State::ShutdownAcknowledged | State::Closed)
    }

    /// Sends GOAWAY and closes the connection immediately, dropping all streams.
    pub fn close(&mut self, code: Code, reason: &str) {
        if self.state != State::Closed {
            self.send_goaway(self.last_stream_id, code, reason);
            self.state = State::Closed;
            self.streams = CallMap::default();
            self.drains = Drains::default();
            self.pending = 0;
            self.input = BytesMut::new();
            self.block = None;
        }
    }

    /// Removes a stream and drops its pending response data.
    pub(crate) fn remove_stream(&mut self, stream: u32) -> Option<Stream> {
        let stream = forget_call(&mut self.streams, stream)?;
        self.pending -= stream.pending.iter().map(Bytes::len).sum::<usize>();
        self.flushed -= stream.flushed;
        if stream.flushed > 0 && self.output.len() > 0 {
            self.output.pin(stream.flushed + stream.pending.front().map_or(0, Bytes::len), 0);
        }
        if self.queue.len() > 2 * self.streams.len() + QUEUE_SLACK_ENTRIES {
            // Entries normally leave when the window opens, but the client may never open it.
            self.queue.retain(|stream| self.streams.contains_key(stream));
        }
        if self.queue.capacity() > QUEUE_SLACK_ENTRIES.max(8 * self.streams.len()) {
            self.queue.shrink_to(QUEUE_SLACK_ENTRIES.max(2 * self.streams.len()));
        }
        Some(stream)
    }

    pub(crate) fn send_goaway(&mut self, last: u32, code: Code, reason: &str) {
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

/// The payload of the PING that follows the first GOAWAY of a graceful shutdown.
pub(crate) const SHUTDOWN_PING_PAYLOAD: [u8; 8] = *b"goodbye.";

/// The IDs of recently closed streams, each with whether the server closed it before the request
/// was complete. Late frames on such a stream are not an error.
#[derive(Debug)]
pub(crate) struct ClosedStreams {
    ring: [(u32, bool); 64],
    next: usize,
}

impl Default for ClosedStreams {
    fn default() -> Self {
        Self { ring: [(0, false); 64], next: 0 }
    }
}

impl ClosedStreams {
    pub(crate) const fn add(&mut self, stream: u32, early: bool) {
        self.ring[self.next] = (stream, early);
        self.next = (self.next + 1) % self.ring.len();
    }

    /// Whether the server closed the stream early, or `None` if the stream is not remembered.
    pub(crate) fn find(&self, stream: u32) -> Option<bool> {
        self.ring.iter().find(|closed| closed.0 == stream).map(|closed| closed.1)
    }
}

/// A cache from encoded header blocks to parsed heads. Clients repeat the same bytes in each
/// request, and those decode identically as long as the HPACK dynamic table is unchanged.
#[derive(Debug)]
pub(crate) struct HeadCache<H> {
    changes: u64,
    blocks: Vec<(Vec<u8>, H, ContentLength)>,
    next: usize,
}

impl<H: Clone> HeadCache<H> {
    const ENTRIES_MAX: usize = 8;
    const BLOCK_BYTES_MAX: usize = 128;
    /// The limit on the decoded size, because a short block can expand to large fields.
    pub(crate) const DECODED_BYTES_MAX: usize = 2 << 10;

    fn new() -> Self {
        Self { changes: 0, blocks: Vec::new(), next: 0 }
    }

    pub(crate) fn find(&self, block: &[u8], changes: u64) -> Option<(H, ContentLength)> {
        let (_, head, length) = self.blocks.iter().find(|known| known.0 == block)?;
        (self.changes == changes).then(|| (head.clone(), *length))
    }

    pub(crate) fn add(&mut self, block: &[u8], changes: u64, head: &H, length: ContentLength) {
        if block.len() > Self::BLOCK_BYTES_MAX {
            return;
        }
        if self.changes != changes {
            self.blocks.clear();
            self.changes = changes;
        }
        let known = (block.to_vec(), head.clone(), length);
        if self.blocks.len() < Self::ENTRIES_MAX {
            return self.blocks.push(known);
        }
        self.blocks[self.next] = known;
        self.next = (self.next + 1) % Self::ENTRIES_MAX;
    }
}
