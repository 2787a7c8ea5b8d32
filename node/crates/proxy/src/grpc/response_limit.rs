//! The response size limit (`--max-recv-bytes`): checks the length prefix of each message without
//! buffering the message.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::Frame;
use revd_http2::grpc::Prefix;
use tonic::Status;
use tonic::body::Body;

use super::messages::too_large;

/// Wraps a body so that it fails just before the first message larger than `bytes_max`.
pub(super) fn limited(body: Body, bytes_max: usize) -> Body {
    Body::new(Limited { body, bytes_max, unsent: Bytes::new(), message_left: 0 })
}

struct Limited {
    body: Body,
    bytes_max: usize,
    unsent: Bytes,
    /// The bytes of the current message, including its prefix, that have not been forwarded yet.
    message_left: usize,
}

impl http_body::Body for Limited {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        loop {
            if let (0, Some(prefix)) = (this.message_left, Prefix::parse(&this.unsent)) {
                this.message_left = prefix.framed_length(this.bytes_max).map_err(|why| {
                    // gRPC's own text is the same for a request that was rejected.
                    Status::resource_exhausted(format!(
                        "the request was executed, but its response cannot be sent: {}",
                        too_large(why).message()
                    ))
                })?;
            }
            let ready = this.message_left.min(this.unsent.len());
            if ready > 0 {
                this.message_left -= ready;
                return Poll::Ready(Some(Ok(Frame::data(this.unsent.split_to(ready)))));
            }
            match ready!(Pin::new(&mut this.body).poll_frame(cx)).transpose()?.map(Frame::into_data)
            {
                Some(Ok(data)) if this.unsent.is_empty() => this.unsent = data,
                Some(Ok(data)) => this.unsent = [&this.unsent[..], &data].concat().into(),
                Some(Err(trailers)) => return Poll::Ready(Some(Ok(trailers))),
                None => return Poll::Ready(None),
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.unsent.is_empty() && self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::stream;
    use http_body_util::{BodyExt, StreamBody};
    use revd_http2::grpc::frame;

    use super::*;

    #[tokio::test]
    async fn exactly_the_messages_in_front_of_a_large_one_pass_however_they_are_split() {
        let allowed = [frame(b"abc"), frame(b"")].concat();
        let all = [&allowed[..], &frame(b"abcd")].concat();
        for size in 1..=all.len() {
            let piece = |piece: &[u8]| Ok::<_, Status>(Frame::data(Bytes::copy_from_slice(piece)));
            let pieces: Vec<_> = all.chunks(size).map(piece).collect();
            let mut body = limited(Body::new(StreamBody::new(stream::iter(pieces))), 3);
            let mut passed = Vec::new();
            let status = loop {
                match body.frame().await.unwrap() {
                    Ok(frame) => passed.extend(frame.into_data().unwrap()),
                    Err(status) => break status,
                }
            };
            assert_eq!(passed, allowed);
            assert!(status.message().ends_with("(4 vs. 3)"), "{status}");
        }
    }
}
