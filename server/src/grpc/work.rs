//! From the messages of a request to a service, and back, for each shape of a method.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use prost::Message;
use tokio_stream::{Stream, StreamExt};

use super::exchange::{Asked, Messages as Together, Sent, Work};
use super::wire;
use crate::auth::Level;
use crate::call::{Call, Long, Messages};
use crate::limits::Account;
use crate::rpc::errors;
use crate::status::Status;

/// The only message of a request. If the call is sampled, its span tells what it asks.
fn only<Q: Message + Default + 'static>(call: Call<Asked>) -> Result<Call<Q>, Status> {
    let (call, asked) = call.take();
    let Asked::One(message) = asked else { unreachable!("the table knows the shape of a method") };
    // Administrative requests are decoded into copies: a slice that is stored, such as the key of a
    // permission, would keep its whole message in memory.
    let message = match call.method.level {
        Level::Admin => wire::decode::<Q>(&message[..])?,
        _ => wire::decode::<Q>(message)?,
    };
    if let Some(note) = &call.note {
        note.write(&message);
    }
    Ok(call.with(message))
}

/// What a service may answer with.
pub(super) trait Answer {
    /// The answer as it is sent.
    fn send(self) -> Result<Sent, Status>;
}

impl<A: Message> Answer for A {
    fn send(self) -> Result<Sent, Status> {
        Ok(Sent { first: wire::encode(&self, 0)?, records: None })
    }
}

impl<A: Message> Answer for Long<A> {
    fn send(self) -> Result<Sent, Status> {
        let Self { message, records } = self;
        let behind = records.as_ref().map_or(0, |records| records.bytes);
        Ok(Sent { first: wire::encode(&message, behind)?, records })
    }
}

/// Serves a method with one request and one answer.
pub(super) fn unary<Q, R>(
    call: Call<Asked>,
    serve: impl FnOnce(Call<Q>) -> R + Send + 'static,
) -> Work
where
    Q: Message + Default + Send + 'static,
    R: Future<Output = Result<Sent, Status>> + Send + 'static,
{
    match only(call) {
        Ok(call) => Work::One(Box::pin(serve(call))),
        Err(status) => Work::Failed(status.into()),
    }
}

/// Serves a method with one request and many answers.
pub(super) fn server_stream<Q, R>(
    call: Call<Asked>,
    serve: impl FnOnce(Call<Q>) -> R + Send + 'static,
) -> Work
where
    Q: Message + Default + Send + 'static,
    R: Future<Output = Result<Together, Status>> + Send + 'static,
{
    match only(call) {
        Ok(call) => Work::Begins(Box::pin(serve(call))),
        Err(status) => Work::Failed(status.into()),
    }
}

/// Serves a method with many requests and many answers.
pub(super) fn bidi_stream<Q, R>(
    call: Call<Asked>,
    serve: impl FnOnce(Call<Messages<Q>>) -> R + Send + 'static,
) -> Work
where
    Q: Message + Default + Send + 'static,
    R: Future<Output = Result<Together, Status>> + Send + 'static,
{
    let (call, asked) = call.take();
    let Asked::Many(line) = asked else { unreachable!("the table knows the shape of a method") };
    Work::Begins(Box::pin(serve(call.with(Messages::new(line.requests())))))
}

/// So many bytes of answers are sent together, as far as they are ready: about as much as a frame
/// of HTTP/2 has.
pub(crate) const TOGETHER: usize = 16 << 10;

/// What a service puts into a stream.
pub(crate) trait Streamed {
    /// About how many bytes [`Streamed::append`] adds.
    fn size(&self) -> usize;

    /// Adds one message, or several, to those that are sent with it.
    fn append(self, together: &mut BytesMut) -> Result<(), Status>;
}

impl<A: Message> Streamed for A {
    fn size(&self) -> usize {
        self.encoded_len()
    }

    fn append(self, together: &mut BytesMut) -> Result<(), Status> {
        wire::append(&self, 0, together)
    }
}

/// The answers of a service as they are sent. Those that are ready at the same time go together,
/// which is less work for both sides than to treat each small message apart.
pub(super) fn encoded<A: Streamed + 'static>(
    answers: impl Stream<Item = Result<A, Status>> + Send + 'static,
    account: Account,
) -> Together {
    Box::pin(Joined { answers: Box::pin(answers.fuse()), account, failed: None })
}

/// Encodes a response, unless it is large and the connection has no memory for it.
fn append(answer: impl Streamed, account: &Account, together: &mut BytesMut) -> Result<(), Status> {
    let size = answer.size();
    let charge = (size > TOGETHER).then(|| account.charge(size));
    let _charge = charge.transpose().map_err(errors::exhausted)?;
    answer.append(together)
}

struct Joined<S> {
    answers: Pin<Box<S>>,
    account: Account,
    /// Why the stream ends, until those before it have been sent.
    failed: Option<Status>,
}

impl<A: Streamed, S: Stream<Item = Result<A, Status>>> Stream for Joined<S> {
    type Item = Result<Bytes, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some(status) = self.failed.take() {
            return Poll::Ready(Some(Err(status)));
        }
        let mut together = BytesMut::new();
        while together.len() < TOGETHER {
            let answer = match self.answers.as_mut().poll_next(cx) {
                Poll::Pending if together.is_empty() => return Poll::Pending,
                Poll::Ready(None) if together.is_empty() => return Poll::Ready(None),
                Poll::Pending | Poll::Ready(None) => break,
                Poll::Ready(Some(answer)) => answer,
            };
            match answer.and_then(|answer| append(answer, &self.account, &mut together)) {
                Ok(()) => {}
                Err(status) if together.is_empty() => return Poll::Ready(Some(Err(status))),
                Err(status) => {
                    self.failed = Some(status);
                    break;
                }
            }
        }
        Poll::Ready(Some(Ok(together.freeze())))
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
    async fn answers_that_are_ready_go_together_and_an_error_comes_behind_them() {
        let refused = || Status::internal("x");
        let all = [Ok(message(1)), Ok(message(2)), Err(refused()), Ok(message(3))];
        let mut answers = encoded(iter(all), Account::unlimited());
        let first = answers.next().await.unwrap().unwrap();
        let lengths: Vec<usize> = wire::messages(&first).map(<[u8]>::len).collect();
        assert_eq!(lengths, [5 + 3, 5 + 4]);
        assert_eq!(answers.next().await.unwrap().unwrap_err().message(), refused().message());
    }

    #[tokio::test]
    async fn answers_wait_for_no_others_and_are_bounded() {
        let mut answers = encoded(iter([Ok(message(1))]).chain(pending()), Account::unlimited());
        assert!(answers.next().await.unwrap().is_ok());
        let large = || Ok(message(TOGETHER / 2));
        let mut answers = encoded(iter([large(), large(), large()]), Account::unlimited());
        for count in [2, 1] {
            let together = answers.next().await.unwrap().unwrap();
            assert_eq!(wire::messages(&together).count(), count);
        }
        assert!(answers.next().await.is_none());
    }
}
