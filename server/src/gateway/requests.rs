//! The requests of a stream: values of JSON, one after the other.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body, Frame};

use super::schema::MessageId;
use super::{framed, unread};
use crate::grpc::BodyError;
use crate::http::body::RequestBody;
use crate::limits::{Account, Reservation, UNCHARGED_BYTES};
use crate::rpc::errors;
use crate::status::{Code, Status};

/// The requests that come in a body, as messages with what gRPC puts before them.
pub(super) struct Requests {
    id: MessageId,
    body: RequestBody,
    values: Values,
    /// The most bytes that a value may have.
    most: usize,
    account: Account,
    /// Pays for the text in `values`.
    reservation: Reservation,
    /// Whether something has come that is no request. What follows does not matter, but it is read:
    /// otherwise nobody would learn that the client has gone.
    is_over: bool,
}

impl Requests {
    pub(super) fn new(id: MessageId, body: RequestBody, most: usize, account: &Account) -> Self {
        let (account, reservation) = (account.clone(), Reservation::new(account));
        Self { id, body, values: Values::default(), most, account, reservation, is_over: false }
    }

    /// The next request; `None` at the end of the body.
    pub(super) async fn next(&mut self) -> Option<Result<Bytes, Status>> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        loop {
            if !self.is_over
                && let Some(value) = self.values.next()
            {
                return Poll::Ready(Some(framed(self.id, &value, &self.account)));
            }
            self.release_spare()?;
            let piece = ready!(self.body.poll_next(cx)).transpose().map_err(unread)?;
            let Some(piece) = piece else {
                // A value that breaks off is refused as any other that is none.
                let rest = self.values.take_rest().filter(|_| !self.is_over);
                return Poll::Ready(rest.map(|rest| framed(self.id, &rest, &self.account)));
            };
            if self.is_over {
                continue;
            }
            let grown = self.reservation.grow(&mut self.values.text, piece.len());
            grown.map_err(errors::exhausted)?;
            self.values.add(&piece);
            let length = self.values.length();
            if length > self.most {
                let text =
                    format!("a request has more than the {} bytes that are allowed", self.most);
                return Poll::Ready(Some(Err(Status::new(Code::ResourceExhausted, text))));
            }
        }
    }

    /// Gives back the memory of a long request that is done.
    fn release_spare(&mut self) -> Result<(), Status> {
        let text = &mut self.values.text;
        if text.capacity() > UNCHARGED_BYTES.max(2 * text.len()) {
            text.shrink_to_fit();
        }
        self.reservation.resize(text.capacity()).map_err(errors::exhausted)
    }
}

impl Body for Requests {
    type Data = Bytes;
    type Error = BodyError;

    /// As etcd does, this takes whatever is no request for the end, without a word.
    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        loop {
            return Poll::Ready(match ready!(self.poll_next(cx)) {
                Some(Err(status)) if status.code() == Code::InvalidArgument => {
                    self.is_over = true;
                    continue;
                }
                request => request.map(|request| request.map(Frame::data).map_err(Into::into)),
            });
        }
    }
}

/// Cuts a text into its values, which have to be objects. Other values come out as well, in pieces,
/// none of which is an object.
#[derive(Debug, Default)]
pub(super) struct Values {
    text: Vec<u8>,
    /// Where the next value begins, how much of it was looked at, and what was found there.
    start: usize,
    seen: usize,
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl Values {
    pub(super) fn add(&mut self, piece: &[u8]) {
        self.text.extend_from_slice(piece);
    }

    /// How many bytes wait for the end of their value.
    fn length(&self) -> usize {
        self.text.len()
    }

    /// The next value, once all of it is there.
    pub(super) fn next(&mut self) -> Option<Vec<u8>> {
        while let Some(byte) = self.text.get(self.seen) {
            self.seen += 1;
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' if self.is_in_string => self.is_escaped = true,
                b'"' => self.is_in_string = !self.is_in_string,
                _ if self.is_in_string => {}
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' => self.depth = self.depth.saturating_sub(1),
                b' ' | b'\t' | b'\r' | b'\n' => {
                    if self.depth == 0 {
                        self.start = self.seen;
                    }
                    continue;
                }
                _ => {}
            }
            if self.depth == 0 && !self.is_in_string {
                let value = self.text[self.start..self.seen].to_vec();
                self.start = self.seen;
                return Some(value);
            }
        }
        self.text.drain(..self.start);
        self.seen -= self.start;
        self.start = 0;
        None
    }

    /// What has no end, if there is anything.
    pub(super) fn take_rest(&mut self) -> Option<Vec<u8>> {
        Some(std::mem::take(self).text).filter(|text| !text.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_cut_into_its_objects_wherever_it_is_torn() {
        let text = r#" {"a":"}\"{"}{"b":[{}]}
            {} "#;
        for step in 1..=text.len() {
            let (mut values, mut found) = (Values::default(), Vec::new());
            for piece in text.as_bytes().chunks(step) {
                values.add(piece);
                found.extend(std::iter::from_fn(|| values.next()));
            }
            let expected = [r#"{"a":"}\"{"}"#, r#"{"b":[{}]}"#, "{}"].map(str::as_bytes);
            assert_eq!(found, expected, "in steps of {step}");
            assert_eq!((values.length(), values.take_rest()), (0, None));
        }
    }

    #[test]
    fn what_is_no_object_is_no_whole_value() {
        let mut values = Values::default();
        values.add(b"null");
        assert_eq!(values.next().as_deref(), Some(&b"n"[..]));
        values.add(b"{\"a\":");
        assert!((0..3).all(|_| values.next().is_some()));
        assert_eq!(values.next(), None);
        assert_eq!(values.take_rest().as_deref(), Some(&b"{\"a\":"[..]));
    }
}
