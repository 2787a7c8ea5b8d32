//! Splits the body of a streaming gateway call into JSON values, and transcodes each to a gRPC
//! message.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body, Frame};
use revd_mvcc::internal::work;
use revd_net::task::{BoxFuture, boxed};

use super::{UNIT_BYTES, body_error_status, framed};
use crate::errors;
use crate::grpc::BodyError;
use crate::grpc::schema::MessageId;
use crate::limits::turn::{self, Ticket};
use crate::limits::{Account, Reservation, UNCHARGED_BYTES};
use crate::status::{Code, Status};
use crate::transport::body::RequestBody;

/// The requests in an HTTP body, as length-prefixed gRPC messages.
pub(super) struct RequestStream {
    id: MessageId,
    body: RequestBody,
    values: JsonSplitter,
    /// The maximum size of one JSON value.
    value_bytes_max: usize,
    account: Account,
    /// The memory reservation for the buffer in `values`.
    reservation: Reservation,
    /// Set after an invalid request. The rest of the body is discarded, but must still be read to
    /// detect that the client has disconnected.
    is_discarding: bool,
    /// The next request, while it is transcoded.
    request: Option<BoxFuture<'static, Result<Bytes, Status>>>,
    ticket: Ticket,
}

impl RequestStream {
    pub(super) fn new(
        id: MessageId,
        body: RequestBody,
        value_bytes_max: usize,
        account: &Account,
    ) -> Self {
        let (account, reservation) = (account.clone(), Reservation::new(account));
        Self {
            id,
            body,
            values: JsonSplitter::default(),
            value_bytes_max,
            account,
            reservation,
            is_discarding: false,
            request: None,
            ticket: Ticket::default(),
        }
    }

    /// The next request; `None` at the end of the body.
    pub(super) async fn next(&mut self) -> Option<Result<Bytes, Status>> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        loop {
            if let Some(request) = &mut self.request {
                let request = ready!(request.as_mut().poll(cx));
                self.request = None;
                return Poll::Ready(Some(request));
            }
            if !self.is_discarding
                && let Some(value) = ready!(self.poll_value(cx))
            {
                self.transcode(value);
                continue;
            }
            self.release_spare()?;
            let chunk = ready!(self.body.poll_next(cx)).transpose().map_err(body_error_status)?;
            let Some(chunk) = chunk else {
                // A truncated value is rejected like any other invalid one.
                let rest = self.values.take_rest().filter(|_| !self.is_discarding);
                let Some(rest) = rest else { return Poll::Ready(None) };
                self.transcode(rest);
                continue;
            };
            if self.is_discarding {
                continue;
            }
            let grown = self.reservation.grow(&mut self.values.text, chunk.len());
            grown.map_err(errors::exhausted)?;
            self.values.add(&chunk);
            let length = self.values.length();
            if length > self.value_bytes_max {
                let text = format!(
                    "a request in the stream exceeds the limit of {} bytes",
                    self.value_bytes_max
                );
                return Poll::Ready(Some(Err(Status::new(Code::ResourceExhausted, text))));
            }
        }
    }

    /// Takes the next value from the buffer. A body may have any number of them, so this waits in
    /// the thread's queue once the turn has done some work.
    fn poll_value(&mut self, cx: &mut Context<'_>) -> Poll<Option<Vec<u8>>> {
        let Self { values, ticket, .. } = self;
        if !ticket.is_waiting() && (turn::is_free() || values.is_scanned()) {
            return Poll::Ready(values.next());
        }
        ticket.poll(cx, |_| Poll::Ready(values.next()))
    }

    fn transcode(&mut self, value: Vec<u8>) {
        self.request = Some(boxed(framed(self.id, value.into(), self.account.clone())));
    }

    /// Releases the spare buffer capacity that a large request has left.
    fn release_spare(&mut self) -> Result<(), Status> {
        let text = &mut self.values.text;
        if text.capacity() > UNCHARGED_BYTES.max(2 * text.len()) {
            text.shrink_to_fit();
        }
        self.reservation.resize(text.capacity()).map_err(errors::exhausted)
    }
}

impl Body for RequestStream {
    type Data = Bytes;
    type Error = BodyError;

    /// As in etcd, an invalid request silently ends the request stream.
    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        loop {
            return Poll::Ready(match ready!(self.poll_next(cx)) {
                Some(Err(status)) if status.code() == Code::InvalidArgument => {
                    self.is_discarding = true;
                    continue;
                }
                request => request.map(|request| request.map(Frame::data).map_err(Into::into)),
            });
        }
    }
}

/// Splits a byte stream into JSON objects. Other top-level input is returned too, possibly in
/// fragments, which then fail to parse as objects.
#[derive(Debug, Default)]
pub(super) struct JsonSplitter {
    text: Vec<u8>,
    /// The start of the current value, the scan position, and the parser state at that position.
    start: usize,
    scanned: usize,
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl JsonSplitter {
    pub(super) fn add(&mut self, chunk: &[u8]) {
        self.text.extend_from_slice(chunk);
    }

    /// The number of buffered bytes.
    fn length(&self) -> usize {
        self.text.len()
    }

    /// Whether [`JsonSplitter::next`] has seen all buffered bytes.
    fn is_scanned(&self) -> bool {
        self.scanned == self.text.len()
    }

    /// Returns the next value, if it is complete.
    pub(super) fn next(&mut self) -> Option<Vec<u8>> {
        let from = self.scanned;
        while let Some(byte) = self.text.get(self.scanned) {
            self.scanned += 1;
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' if self.is_in_string => self.is_escaped = true,
                b'"' => self.is_in_string = !self.is_in_string,
                _ if self.is_in_string => {}
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' => self.depth = self.depth.saturating_sub(1),
                b' ' | b'\t' | b'\r' | b'\n' => {
                    if self.depth == 0 {
                        self.start = self.scanned;
                    }
                    continue;
                }
                _ => {}
            }
            if self.depth == 0 && !self.is_in_string {
                let value = self.text[self.start..self.scanned].to_vec();
                self.start = self.scanned;
                work::add((self.scanned - from) / UNIT_BYTES);
                return Some(value);
            }
        }
        work::add((self.scanned - from) / UNIT_BYTES);
        self.text.drain(..self.start);
        self.scanned -= self.start;
        self.start = 0;
        None
    }

    /// Takes the incomplete value at the end of the input, if there is one.
    pub(super) fn take_rest(&mut self) -> Option<Vec<u8>> {
        Some(std::mem::take(self).text).filter(|text| !text.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_are_found_at_any_chunk_boundary() {
        let text = r#" {"a":"}\"{"}{"b":[{}]}
            {} "#;
        for step in 1..=text.len() {
            let (mut values, mut found) = (JsonSplitter::default(), Vec::new());
            for chunk in text.as_bytes().chunks(step) {
                values.add(chunk);
                found.extend(std::iter::from_fn(|| values.next()));
            }
            let expected = [r#"{"a":"}\"{"}"#, r#"{"b":[{}]}"#, "{}"].map(str::as_bytes);
            assert_eq!(found, expected, "in steps of {step}");
            assert_eq!((values.length(), values.take_rest()), (0, None));
        }
    }

    #[test]
    fn bare_literals_are_split_into_invalid_fragments() {
        let mut values = JsonSplitter::default();
        values.add(b"null");
        assert_eq!(values.next().as_deref(), Some(&b"n"[..]));
        values.add(b"{\"a\":");
        assert!((0..3).all(|_| values.next().is_some()));
        assert_eq!(values.next(), None);
        assert_eq!(values.take_rest().as_deref(), Some(&b"{\"a\":"[..]));
    }
}
