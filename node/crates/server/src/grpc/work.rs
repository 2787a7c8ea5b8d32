//! Adapters between encoded gRPC messages and typed service handlers, for unary, server-streaming
//! and bidirectional methods.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use prost::Message;
use revd_mvcc::internal::work;
use revd_net::task::{BoxFuture, boxed};
use tokio_stream::{Stream, StreamExt};

use super::admission::{Admit, Delay, Metered, after};
use super::call::{Call, LargeResponse, Messages};
use super::exchange::{CallInput, EncodedResponse, Messages as EncodedMessages, Work};
use super::traffic::Shape;
use super::wire;
use crate::auth::AccessLevel;
use crate::errors;
use crate::limits::clients::{Count, metered};
use crate::limits::{Account, ReadClass, SHARED_BYTES_MIN, turn};
use crate::status::Status;

/// Decodes a single request. If the call is sampled, the request is recorded in its span.
fn decode_single_request<Q: Message + Default + 'static>(
    services: &dyn Admit,
    call: Call<CallInput>,
) -> Result<(Call<Q>, Option<Delay>), Status> {
    let (mut call, input) = call.take();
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
    let delay = services.admit(&mut call, &message);
    Ok((call.with(message), delay))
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

/// For a long list, which its handler encodes on the thread that builds it.
impl UnaryResponse for EncodedResponse {
    fn send(self) -> Result<EncodedResponse, Status> {
        Ok(self)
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
pub(crate) fn unary<S: Admit, Q, R>(
    services: Arc<S>,
    call: Call<CallInput>,
    serve: impl FnOnce(Arc<S>, Call<Q>) -> R + Send + 'static,
) -> Work
where
    Q: Message + Default + Send + 'static,
    R: Future<Output = Result<EncodedResponse, Status>> + Send + 'static,
{
    match decode_single_request(&*services, call) {
        Ok((call, delay)) => {
            let meter = call.account.meter().cloned();
            let handler = Box::pin(Metered { meter, handler: serve(services, call) });
            after(delay, Shape::Unary, Work::One(handler))
        }
        Err(status) => Work::Failed(status.into()),
    }
}

/// Serves a server-streaming method.
pub(crate) fn server_stream<S: Admit, Q, R>(
    services: Arc<S>,
    call: Call<CallInput>,
    serve: impl FnOnce(Arc<S>, Call<Q>) -> R + Send + 'static,
) -> Work
where
    Q: Message + Default + Send + 'static,
    R: Future<Output = Result<EncodedMessages, Status>> + Send + 'static,
{
    match decode_single_request(&*services, call) {
        Ok((call, delay)) => {
            after(delay, Shape::ServerStream, Work::StreamPending(Box::pin(serve(services, call))))
        }
        Err(status) => Work::Failed(status.into()),
    }
}

/// Serves a bidirectional streaming method.
pub(crate) fn bidi_stream<S: Admit, Q, R>(
    services: Arc<S>,
    call: Call<CallInput>,
    serve: impl FnOnce(Arc<S>, Call<Messages<Q>>) -> R + Send + 'static,
) -> Work
where
    Q: Message + Default + Send + 'static,
    R: Future<Output = Result<EncodedMessages, Status>> + Send + 'static,
{
    let (mut call, input) = call.take();
    let CallInput::Many(queue) = input else {
        unreachable!("the input matches the method type (one request or a stream)")
    };
    let delay = services.admit(&mut call, &());
    let handler = serve(services, call.with(Messages::new(queue.requests())));
    after(delay, Shape::BidiStream, Work::StreamPending(Box::pin(handler)))
}

/// Ready responses are batched up to this size, which is about one HTTP/2 frame.
pub(crate) const BATCH_BYTES: usize = 16 << 10;

/// A batch also ends after this much work, because a small response can take long to find.
const BATCH_UNITS: u64 = 1024;

/// Encoded messages. A part can end within a message, but not within its prefix.
#[derive(Default)]
pub(crate) struct Batch {
    parts: Vec<Bytes>,
    /// What follows the parts.
    pub(crate) tail: BytesMut,
}

impl Batch {
    /// Appends bytes without copying them.
    pub(crate) fn push(&mut self, part: Bytes) {
        self.parts.extend([self.tail.split().freeze(), part]);
    }

    fn is_empty(&self) -> bool {
        self.parts.is_empty() && self.tail.is_empty()
    }

    /// The parts to send. The large ones are charged from now on.
    fn finish(self, account: &Account) -> Result<VecDeque<Bytes>, Status> {
        let parts = self.parts.into_iter().chain([self.tail.freeze()]);
        let charged = parts.filter(|part| !part.is_empty()).map(|part| match part.len() {
            SHARED_BYTES_MIN.. => account.share(part).map_err(errors::exhausted),
            _ => Ok(part),
        });
        charged.collect()
    }
}

/// An item of a response stream. A large one must be charged until it is dropped.
pub(crate) trait Streamed: Send + 'static {
    /// About how many bytes [`Streamed::append`] copies.
    fn size(&self) -> usize;

    /// The number of events that [`Streamed::append`] visits.
    fn events(&self) -> usize {
        0
    }

    /// Appends one or more framed messages to a batch.
    fn append(self, batch: &mut Batch) -> Result<(), Status>;
}

impl<A: Message + 'static> Streamed for A {
    fn size(&self) -> usize {
        self.encoded_len()
    }

    fn append(self, batch: &mut Batch) -> Result<(), Status> {
        wire::append(&self, 0, &mut batch.tail)
    }
}

/// Encodes a response stream. Responses that are ready at the same time are batched, which is
/// cheaper for both sides than handling each small message separately.
pub(crate) fn encoded<A: Streamed>(
    responses: impl Stream<Item = Result<A, Status>> + Send + 'static,
    account: Account,
) -> EncodedMessages {
    Box::pin(Batched {
        responses: Box::pin(responses.fuse()),
        account,
        parts: VecDeque::new(),
        next: None,
    })
}

/// Encodes a response that is too large for a step, such as all events of a large revision.
async fn encode_on_thread(
    response: impl Streamed,
    account: Account,
) -> Result<VecDeque<Bytes>, Status> {
    let charged = account.clone();
    let encode = move |_permit| {
        let mut batch = Batch::default();
        response.append(&mut batch)?;
        batch.finish(&charged)
    };
    let failed =
        |error| Status::internal(format!("the task that encodes a response failed: {error}"));
    // The response is in memory already, so it must not wait for reads that produce further ones.
    account.on_thread(ReadClass::MediumCached, encode).await.map_err(failed)?
}

struct Batched<S> {
    responses: Pin<Box<S>>,
    account: Account,
    /// The rest of the last batch.
    parts: VecDeque<Bytes>,
    /// An error or a large response, which is returned after the batch that precedes it.
    next: Option<BoxFuture<'static, Result<VecDeque<Bytes>, Status>>>,
}

impl<S> Batched<S> {
    /// Appends a response to `batch`, or makes it the next item.
    fn append(&mut self, response: impl Streamed, batch: &mut Batch) -> Result<(), Status> {
        let units_max = turn::STEP_UNITS / 2;
        if response.events() > units_max || response.size() / work::UNIT_BYTES > units_max {
            self.next = Some(boxed(encode_on_thread(response, self.account.clone())));
            return Ok(());
        }
        work::add(response.events() / 4);
        response.append(batch)
    }
}

impl<A: Streamed, S: Stream<Item = Result<A, Status>>> Stream for Batched<S> {
    type Item = Result<Bytes, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let meter = self.account.meter().cloned();
        let polled = metered(meter.as_ref(), || self.poll_part(cx));
        if let (Poll::Ready(Some(Ok(part))), Some(meter)) = (&polled, meter) {
            meter.add(Count::ReadBytes, part.len() as u64);
        }
        polled
    }
}

impl<A: Streamed, S: Stream<Item = Result<A, Status>>> Batched<S> {
    fn poll_part(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        if let Some(part) = self.parts.pop_front() {
            return Poll::Ready(Some(Ok(part)));
        }
        let (mut batch, began) = (Batch::default(), work::done());
        let is_small = |batch: &Batch| batch.parts.is_empty() && batch.tail.len() < BATCH_BYTES;
        while self.next.is_none() && is_small(&batch) && work::done() - began < BATCH_UNITS {
            let response = match self.responses.as_mut().poll_next(cx) {
                Poll::Pending if batch.is_empty() => return Poll::Pending,
                Poll::Ready(None) if batch.is_empty() => return Poll::Ready(None),
                Poll::Pending | Poll::Ready(None) => break,
                Poll::Ready(Some(response)) => response,
            };
            if let Err(status) = response.and_then(|response| self.append(response, &mut batch)) {
                self.next = Some(boxed(std::future::ready(Err(status))));
            }
        }
        self.parts = match &mut self.next {
            Some(next) if batch.is_empty() => {
                let parts = ready!(next.as_mut().poll(cx));
                self.next = None;
                parts?
            }
            _ if batch.parts.is_empty() && batch.tail.len() < SHARED_BYTES_MIN => {
                return Poll::Ready(Some(Ok(batch.tail.freeze())));
            }
            _ => batch.finish(&self.account)?,
        };
        Poll::Ready(self.parts.pop_front().map(Ok))
    }
}

#[cfg(test)]
mod tests {
    use revd_api::etcdserverpb::PutRequest;
    use revd_http2::grpc::messages;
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
        let lengths: Vec<usize> = messages(&first).map(<[u8]>::len).collect();
        assert_eq!(lengths, [5 + 3, 5 + 4]);
        assert_eq!(responses.next().await.unwrap().unwrap_err().message(), error().message());
    }

    #[tokio::test]
    async fn a_large_response_is_encoded_on_another_thread_and_keeps_its_place() {
        let sizes = [1, turn::STEP_UNITS * work::UNIT_BYTES, 2];
        let responses = encoded(iter(sizes.map(|size| Ok(message(size)))), Account::unlimited());
        let began = work::done();
        let batches: Vec<Bytes> = responses.map(Result::unwrap).collect().await;
        assert!(work::done() - began < 10);
        assert!(batches == sizes.map(|size| wire::encode(&message(size), 0).unwrap()));
    }

    #[tokio::test]
    async fn batches_do_not_wait_and_are_bounded() {
        let mut responses = encoded(iter([Ok(message(1))]).chain(pending()), Account::unlimited());
        assert!(responses.next().await.unwrap().is_ok());
        let large = || Ok(message(BATCH_BYTES / 2));
        let mut responses = encoded(iter([large(), large(), large()]), Account::unlimited());
        for count in [2, 1] {
            let batch = responses.next().await.unwrap().unwrap();
            assert_eq!(messages(&batch).count(), count);
        }
        assert!(responses.next().await.is_none());
    }
}
