//! The state of one HTTP/2 stream: its flow-control windows and its unsent response data.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::fields::Field;
use crate::request::ContentLength;

/// The receive window of a stream or connection: how many more bytes the client may send.
#[derive(Debug)]
pub(crate) struct ReceiveWindow {
    total: u32,
    available: u32,
    /// Bytes that the server has released but not yet announced in a `WINDOW_UPDATE`.
    released: u32,
}

impl ReceiveWindow {
    pub(crate) const fn new(total: u32) -> Self {
        Self { total, available: total, released: 0 }
    }

    /// Accounts for received bytes. Returns false if they exceed the window.
    pub(crate) const fn take(&mut self, bytes: usize) -> bool {
        match self.available.checked_sub(bytes as u32) {
            Some(available) => {
                self.available = available;
                true
            }
            None => false,
        }
    }

    /// Releases bytes. Returns the increment for a `WINDOW_UPDATE` once half of the window has been
    /// released, which avoids a frame for every small read.
    pub(crate) fn release(&mut self, bytes: usize) -> Option<u32> {
        self.released += bytes as u32;
        let total = self.available + self.released;
        assert!(total <= self.total, "more bytes were released than were received");
        let is_much = self.released >= self.total / 2;
        is_much.then(|| {
            self.available = total;
            std::mem::take(&mut self.released)
        })
    }

    /// Releases all received bytes. See [`ReceiveWindow::release`].
    pub(crate) fn release_all(&mut self) -> Option<u32> {
        self.release((self.total - self.available - self.released) as usize)
    }
}

/// How a response ends once its pending data is sent.
#[derive(Debug)]
pub(crate) enum ResponseEnd {
    /// `END_STREAM` is set on the last DATA frame.
    Data,
    /// Trailers follow the data. Each has a name, a value, and whether it is indexed.
    Trailers(Vec<(String, Vec<u8>, bool)>),
}

impl ResponseEnd {
    pub(crate) fn new(trailers: &[Field<'_>]) -> Self {
        if trailers.is_empty() {
            return Self::Data;
        }
        let name = |name: &[u8]| String::from_utf8_lossy(name).into_owned();
        let own = |field: &Field<'_>| (name(field.name), field.value.to_vec(), field.is_indexed);
        Self::Trailers(trailers.iter().map(own).collect())
    }
}

/// An open or half-closed stream.
#[derive(Debug)]
pub(crate) struct Stream {
    /// Whether the client has sent `END_STREAM`.
    pub(crate) is_request_complete: bool,
    pub(crate) receive_window: ReceiveWindow,
    /// The declared `content-length`, and the body bytes received so far.
    pub(crate) length: ContentLength,
    pub(crate) received: u64,
    pub(crate) has_sent_headers: bool,
    /// The send window. It is negative if the client has lowered `SETTINGS_INITIAL_WINDOW_SIZE`
    /// below what was already sent.
    pub(crate) send_window: i64,
    /// Response data that is blocked by flow control.
    pub(crate) pending: VecDeque<Bytes>,
    /// How many bytes of the first pending buffer have moved to the output. They are still
    /// allocated.
    pub(crate) flushed: usize,
    pub(crate) end: Option<ResponseEnd>,
    /// Whether the stream has been blocked since the last [`Event::Room`](crate::Event::Room).
    pub(crate) was_blocked: bool,
    /// Whether the stream is in the queue for the connection's send window.
    pub(crate) is_queued: bool,
}

impl Stream {
    pub(crate) const fn new(
        is_request_complete: bool,
        receive_window: u32,
        length: ContentLength,
        send_window: i64,
    ) -> Self {
        Self {
            is_request_complete,
            receive_window: ReceiveWindow::new(receive_window),
            length,
            received: 0,
            has_sent_headers: false,
            send_window,
            pending: VecDeque::new(),
            flushed: 0,
            end: None,
            was_blocked: false,
            is_queued: false,
        }
    }

    /// Whether the body length matches `content-length`, if the client sent one.
    pub(crate) fn matches_content_length(&self) -> bool {
        self.length.is_none_or(|length| length == self.received)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_update_is_due_once_half_of_the_window_is_released() {
        let mut receive_window = ReceiveWindow::new(100);
        assert!(receive_window.take(90));
        assert!(!receive_window.take(11));
        assert_eq!(
            (receive_window.release(40), receive_window.release(20), receive_window.release(30)),
            (None, Some(60), None)
        );
        assert!(receive_window.take(70) && !receive_window.take(1));
    }
}
