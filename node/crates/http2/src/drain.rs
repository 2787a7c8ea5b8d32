//! Drains streams whose response is complete while the client is still sending the request.
//!
//! RFC 9113, section 8.1, lets a server reset such a stream with `NO_ERROR`. But curl 7.88 and
//! HAProxy lose the response if the reset arrives right after it. A server can therefore choose to
//! read and discard the rest of the request before it resets the stream.

use crate::connection::Connection;
use crate::error::Code;
use crate::frame;
use crate::map::{CallMap, forget_call};
use crate::request::Head;
use crate::stream::ReceiveWindow;

/// The maximum number of streams that a connection drains at a time.
const STREAMS_MAX: usize = 256;

/// The streams that are being drained.
#[derive(Debug, Default)]
pub(crate) struct Drains {
    bytes_max: usize,
    streams: CallMap<Drain>,
}

#[derive(Debug)]
struct Drain {
    receive_window: ReceiveWindow,
    bytes_left: usize,
    /// Whether [`Connection::expire_drains`] has seen this stream before.
    is_old: bool,
}

impl Drains {
    pub(crate) fn contains(&self, stream: u32) -> bool {
        self.streams.contains_key(&stream)
    }

    /// Stops draining a stream. Returns whether it was being drained.
    pub(crate) fn remove(&mut self, stream: u32) -> bool {
        forget_call(&mut self.streams, stream).is_some()
    }
}

impl<H: Head> Connection<H> {
    /// After a response that ends before its request, discards up to `bytes` of the request before
    /// it resets the stream. The default, 0, resets at once, which makes curl 7.88 and HAProxy lose
    /// the response. At most 256 streams are drained at a time; further ones are reset at once.
    ///
    /// The end of a drained body is followed by a ping, which leads to an
    /// [`Event::Pong`](crate::Event::Pong). Call [`Connection::expire_drains`] periodically to
    /// limit the time, too.
    pub const fn set_drain_bytes_max(&mut self, bytes: usize) {
        self.drains.bytes_max = bytes;
    }

    /// Whether a stream is waiting for the end of a request that already has its response.
    #[must_use]
    pub fn is_draining(&self) -> bool {
        !self.drains.streams.is_empty()
    }

    /// Resets the streams that were already being drained at the previous call. A stream is thus
    /// drained for one to two periods between calls.
    pub fn expire_drains(&mut self) {
        let streams = self.drains.streams.iter_mut();
        let old = streams.filter_map(|(stream, drain)| {
            std::mem::replace(&mut drain.is_old, true).then_some(*stream)
        });
        old.collect::<Vec<u32>>().into_iter().for_each(|stream| self.stop_request(stream));
    }

    /// Drains a stream whose response has just ended, or resets it.
    pub(crate) fn begin_drain(&mut self, stream: u32, mut receive_window: ReceiveWindow) {
        if self.drains.bytes_max == 0 || self.drains.streams.len() >= STREAMS_MAX {
            return self.stop_request(stream);
        }
        if let Some(bytes) = receive_window.release_all() {
            self.send_window_update(stream, bytes);
        }
        let drain = Drain { receive_window, bytes_left: self.drains.bytes_max, is_old: false };
        self.drains.streams.insert(stream, drain);
    }

    /// Discards a DATA frame of a stream that is being drained.
    pub(crate) fn drain(&mut self, stream: u32, bytes: usize, ends: bool) {
        let Some(drain) = self.drains.streams.get_mut(&stream) else { return };
        if ends {
            self.drains.remove(stream);
            // curl 7.88 notices that its last frame has closed the stream only when it reads again.
            return self.output.control_frame(frame::PING, 0, 0, b"drained.");
        }
        if bytes >= drain.bytes_left || !drain.receive_window.take(bytes) {
            return self.stop_request(stream);
        }
        drain.bytes_left -= bytes;
        if let Some(bytes) = drain.receive_window.release_all() {
            self.send_window_update(stream, bytes);
        }
    }

    /// Tells the client that it need not send the rest of its request.
    fn stop_request(&mut self, stream: u32) {
        if self.drains.remove(stream) {
            // The entry from the end of the response may have been overwritten since.
            self.closed.add(stream, true);
        }
        self.output.frame(frame::RST_STREAM, 0, stream, |payload| {
            payload.extend_from_slice(&Code::NO_ERROR.0.to_be_bytes());
        });
    }
}
