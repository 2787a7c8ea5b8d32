//! Adapters between encoded gRPC messages and typed service handlers, for unary, server-streaming
//! and bidirectional methods.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use prost::Message;
use tokio_stream::{Stream, StreamExt};

use super::call::{Call, LargeResponse, Messages};
use super::exchange::{CallInput, EncodedResponse, Messages as EncodedMessages, Work};
use super::wire;
use crate::auth::AccessLevel;
use crate::errors;
use crate::limits::Account;
use crate::status::Status;

/// Decodes a single request. If the call is sampled, the request is recorded in its span.
fn decode_single_request<Q: Message + Default + 'static>(
    call: Call<CallInput>,
) -> Result<Call<Q>, Status> {
    let (call, input) = call.take();
    let CallInput::One(message) = input else {
        unreachable!("the input matches the method type (one request or a stream)")
    };
    // Administrative requests are decoded into copies: a slice that is stored, such as the key of a
    // permission, would keep its whole message in memory.
    let message = match call.method.level {
        AccessLevel::Admin => wire::decode::<Q>(&message[..])?,
        _ => wire::decode::<Q>(message)?,
    };
    if let Some(observer) = &call.observer {
        observer.decoded(&message);
    }
    Ok(call.with(message))
}

/// The return type of a unary handler.
pub(crate) trait UnaryResponse {
    /// Encodes the response.
    fn send(self) -> Result<EncodedResponse, Status>;
}

impl<A: Message> UnaryResponse for A {
    fn send(self) -> Result<EncodedResponse, Status> {
        Ok(EncodedResponse { first: wire::encode(&self, 0)?, records: None })
    }
}

impl<A: Message> UnaryResponse for LargeResponse<A> {
    fn send(self) -> Result<EncodedResponse, Status> {
        let Self { message, records } = self;
        let trailing_bytes = records.as_ref().map_or(0, |records| records.bytes);
        Ok(EncodedResponse { first: wire::encode(&message, trailing_bytes)?, records })
    }
}

/// Serves a unary method.
pub(crate) fn unary<Q, R>(
    call: Call<CallInput>,
    serve: impl FnOnce(Call<Q>) -> R + Send + 'static,
) -> Work
where
    Q: Message + Default + Send + 'static,
    R: Future<Output = Result<EncodedResponse, Status>> + Send + 'static,
{
    match decode_single_request(call) {
        Ok(call) => Work::One(Box::pin(serve(call))),
        Err(status) => Work::Failed(status.into()),
    }
}

/// Serves a server-streaming method.
pub(crate) fn server_stream<Q, R>(
    call: Call<CallInput>,
    serve: impl FnOnce(Call<Q>) -> R + Send + 'static,
) -> Work
where
    Q: Message + Default + Send + 'static,
    R: Future<Output = Result<EncodedMessages, Status>> + Send + 'static,
{
    match decode_single_request(call) {
        Ok(call) => Work::StreamPending(Box::pin(serve(call))),
        Err(status) => Work::Failed(status.into()),
    }
}

/// Serves a bidirectional streaming method.
pub(crate) fn bidi_stream<Q, R>(
    call: Call<CallInput>,
    serve: impl FnOnce(Call<Messages<Q>>) -> R + Send + 'static,
) -> Work
where
    Q: Message + Default + Send + 'static,
    R: Future<Output = Result<EncodedMessages, Status>> + Send + 'static,
{
    let (call, input) = call.take();
    let CallInput::Many(queue) = input else {
        unreachable!("the input matches the method type (one request or a stream)")
    };
    Work::StreamPending(Box::pin(serve(call.with(Messages::new(queue.requests())))))
}

/// Ready responses are batched up to this size, which is about one HTTP/2 frame.
pub(crate) const BATCH_BYTES: usize = 16 << 10;

/// An item of a response stream.
pub(crate) trait Streamed {
    /// About how many bytes [`Streamed::append`] adds.
    fn size(&self) -> usize;

    /// Appends one or more framed messages to a batch.
    fn append(self, batch: &mut BytesMut) -> Result<(), Status>;
}

impl<A: Message> Streamed for A {
    fn size(&self) -> usize {
        self.encoded_len()
    }

    fn append(self, batch: &mut BytesMut) -> Result<(), Status> {
        wire::append(&self, 0, batch)
    }
}

/// Encodes a response stream. Responses that are ready at the same time are batched, which is
/// cheaper for both sides than handling each small message separately.
pub(crate) fn encoded<A: Streamed + 'static>(
    responses: impl Stream<Item = Result<A, Status>> + Send + 'static,
    account: Account,
) -> EncodedMessages {
    Box::pin(Batched { responses: Box::pin(responses.fuse()), account, failed: None })
}

/// Encodes a response, unless it is large and the connection has no memory for it.
fn append(response: impl Streamed, account: &Account, batch: &mut BytesMut) -> Result<(), Status> {
    let size = response.size();
    let charge = (size > BATCH_BYTES).then(|| account.charge(size));
    let _charge = charge.transpose().map_err(errors::exhausted)?;
    response.append(batch)
}

struct Batched<S> {
    responses: Pin<Box<S>>,
    account: Account,
    /// An error that is returned after the batch that precedes it.
    failed: Option<Status>,
}

impl<A: Streamed, S: Stream<Item = Result<A, Status>>> Stream for Batched<S> {
    type Item = Result<Bytes, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some(status) = self.failed.take() {
            return Poll::Ready(Some(Err(status)));
        }
        let mut batch = BytesMut::new();
        while batch.len() < BATCH_BYTES {
            let response = match self.responses.as_mut().poll_next(cx) {
                Poll::Pending if batch.is_empty() => return Poll::Pending,
                Poll::Ready(None) if batch.is_empty() => return Poll::Ready(None),
                Poll::Pending | Poll::Ready(None) => break,
                Poll::Ready(Some(response)) => response,
            };
            match response.and_then(|response| append(response, &self.account, &mut batch)) {
                Ok(()) => {}
                Err(status) if batch.is_empty() => return Poll::Ready(Some(Err(status))),
                Err(status) => {
                    self.failed = Some(status);
                    break;
                }
            }
        }
        Poll::Ready(Some(Ok(batch.freeze())))
    }
}

#[cfg(test)]
mod tests {
    use revd_api::etcdserverpb::PutRequest;
    use tokio_stream::{iter, pending};

    use super::*;

    fn message(bytes: usize) -> PutRequest {
        PutRequest { key: vec![7; bytes].into(), ..PutRequest::default() }
    }

    #[tokio::test]
    async fn ready_responses_are_batched_and_an_error_follows_them() {
        let error = || Status::internal("x");
        let all = [Ok(message(1)), Ok(message(2)), Err(error()), Ok(message(3))];
        let mut responses = encoded(iter(all), Account::unlimited());
        let first = responses.next().await.unwrap().unwrap();
        let lengths: Vec<usize> = wire::messages(&first).map(<[u8]>::len).collect();
        assert_eq!(lengths, [5 + 3, 5 + 4]);
        assert_eq!(responses.next().await.unwrap().unwrap_err().message(), error().message());
    }

    #[tokio::test]
    async fn batches_do_not_wait_and_are_bounded() {
        let mut responses = encoded(iter([Ok(message(1))]).chain(pending()), Account::unlimited());
        assert!(responses.next().await.unwrap().is_ok());
        let large = || Ok(message(BATCH_BYTES / 2));
        let mut responses = encoded(iter([large(), large(), large()]), Account::unlimited());
        for count in [2, 1] {
            let batch = responses.next().await.unwrap().unwrap();
            assert_eq!(wire::messages(&batch).count(), count);
        }
        assert!(responses.next().await.is_none());
    }
}
