//! Monotonic serializable reads (`--experimental-serializable-ordering`).
//!
//! A serializable read never returns an older revision than an earlier KV response of this proxy,
//! even after a failover to a lagging member. A stale read is retried as a linearizable read. The
//! first read after startup is also linearizable, because clients may already have seen any
//! revision.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use prost::Message;
use revd_api::etcdserverpb::request_op::Request::RequestRange;
use revd_api::etcdserverpb::{RangeRequest, RequestOp, ResponseHeader, TxnRequest};
use tonic::Status;

use super::messages::decoded;

/// The messages of a response.
pub(super) type Responses = BoxStream<'static, Result<Bytes, Status>>;

const RANGE: &str = "/etcdserverpb.KV/Range";
const RANGE_STREAM: &str = "/etcdserverpb.KV/RangeStream";
const TXN: &str = "/etcdserverpb.KV/Txn";
const WRITES: [&str; 2] = ["/etcdserverpb.KV/Put", "/etcdserverpb.KV/DeleteRange"];

/// Any KV response, without the fields after its header.
#[derive(Message)]
struct WithHeader {
    #[prost(message, optional, tag = "1")]
    header: Option<ResponseHeader>,
}

/// A `RangeStreamResponse`, decoded only as far as its header.
#[derive(Message)]
struct Chunk {
    #[prost(message, optional, tag = "1")]
    response: Option<WithHeader>,
}

/// The highest revision returned to any client; 0 before the first response.
#[derive(Default)]
pub(super) struct Ordering(Arc<AtomicI64>);

impl Ordering {
    /// Whether calls to `path` go through [`Ordering::call`].
    pub(super) fn covers(path: &str) -> bool {
        [RANGE, RANGE_STREAM, TXN].contains(&path) || WRITES.contains(&path)
    }

    /// Makes a call with `send`, and retries it once if it is a stale serializable read.
    pub(super) async fn call<F: Future<Output = Result<Responses, Status>>>(
        &self,
        path: &str,
        request: Bytes,
        send: impl Fn(Bytes) -> F,
    ) -> Result<Responses, Status> {
        let floor = self.0.load(Relaxed);
        let linearizable = linearizable(path, &request)?;
        if path == RANGE_STREAM {
            // The revision comes with the last chunk, when it is too late to repeat the call.
            let (responses, highest) =
                (send(linearizable.unwrap_or(request)).await?, self.0.clone());
            let record = move |message: &Bytes| {
                let response = Chunk::decode(message.clone()).ok().and_then(|chunk| chunk.response);
                highest.fetch_max(response.map_or(0, revision), Relaxed);
            };
            return Ok(responses.inspect_ok(record).boxed());
        }
        let unary = |request| {
            let responses = send(request);
            async move {
                let all: Vec<Bytes> = responses.await?.try_collect().await?;
                let found = revision(decoded(all.first().cloned().unwrap_or_default())?);
                Ok::<_, Status>((found, stream::iter(all).map(Ok).boxed()))
            }
        };
        if let Some(linearizable) = linearizable.as_ref().filter(|it| floor > 0 || **it == request)
        {
            let (found, responses) = unary(request.clone()).await?;
            if found >= floor {
                self.0.fetch_max(found, Relaxed);
                return Ok(responses);
            }
            // A transaction without operations cannot be made linearizable.
            if *linearizable == request {
                return Err(Status::unavailable(format!(
                    "the server is at revision {found}, but this proxy has already returned the \
                     newer revision {floor}; retry the request"
                )));
            }
        }
        let (found, responses) = unary(linearizable.unwrap_or(request)).await?;
        if found < floor {
            // This revision is current, so the cluster has been restored from a snapshot.
            let _ = self.0.compare_exchange(floor, found, Relaxed, Relaxed);
        }
        self.0.fetch_max(found, Relaxed);
        Ok(responses)
    }
}

fn revision(response: WithHeader) -> i64 {
    response.header.map_or(0, |header| header.revision)
}

/// The linearizable form of a serializable read; `None` for any other request.
fn linearizable(path: &str, request: &Bytes) -> Result<Option<Bytes>, Status> {
    let encoded = match path {
        RANGE | RANGE_STREAM => {
            let mut range: RangeRequest = decoded(request.clone())?;
            std::mem::take(&mut range.serializable).then(|| range.encode_to_vec())
        }
        TXN => {
            let mut txn: TxnRequest = decoded(request.clone())?;
            if txn.success.is_empty() && txn.failure.is_empty() {
                return Ok(Some(request.clone()));
            }
            let mut operations = txn.success.iter_mut().chain(&mut txn.failure);
            operations.all(take_serializable).then(|| txn.encode_to_vec())
        }
        _ => None,
    };
    Ok(encoded.map(Bytes::from))
}

/// Clears the `serializable` flag of a range operation. Returns whether it was set.
fn take_serializable(operation: &mut RequestOp) -> bool {
    match &mut operation.request {
        Some(RequestRange(range)) => std::mem::take(&mut range.serializable),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use revd_api::etcdserverpb::PutRequest;
    use revd_api::etcdserverpb::request_op::Request::RequestPut;

    use super::*;

    /// Calls a member that has applied revision `local` of `current`. Returns the revision that the
    /// client gets, and the number of requests.
    async fn call(
        ordering: &Ordering,
        path: &str,
        request: &Bytes,
        local: i64,
        current: i64,
    ) -> (Option<i64>, usize) {
        let requests = Mutex::new(0);
        let send = |request: Bytes| {
            *requests.lock() += 1;
            let is_serializable = linearizable(path, &request).unwrap().is_some();
            let revision = if is_serializable { local } else { current };
            let header = Some(ResponseHeader { revision, ..ResponseHeader::default() });
            let response = Bytes::from(WithHeader { header }.encode_to_vec());
            async { Ok(stream::iter([Ok(response)]).boxed()) }
        };
        let Ok(mut responses) = ordering.call(path, request.clone(), send).await else {
            return (None, requests.into_inner());
        };
        let response = responses.next().await.unwrap().unwrap();
        (Some(revision(decoded(response).unwrap())), requests.into_inner())
    }

    #[tokio::test]
    async fn a_stale_read_is_repeated_and_a_write_never_is() {
        let range = RangeRequest { key: "k".into(), serializable: true, ..Default::default() };
        let txn = |operations: &[_]| {
            let success = operations.iter().cloned().map(|op| RequestOp { request: Some(op) });
            Bytes::from(
                TxnRequest { success: success.collect(), ..Default::default() }.encode_to_vec(),
            )
        };
        let (get, put) = (RequestRange(range.clone()), RequestPut(PutRequest::default()));
        let (range, write) = (Bytes::from(range.encode_to_vec()), txn(&[get.clone(), put]));
        for (path, read) in [(RANGE, &range), (TXN, &txn(&[get]))] {
            let ordering = Ordering::default();
            assert_eq!(call(&ordering, path, read, 3, 5).await, (Some(5), 1), "the first read");
            assert_eq!(call(&ordering, path, read, 5, 9).await, (Some(5), 1), "recent enough");
            assert_eq!(call(&ordering, path, read, 4, 9).await, (Some(9), 2), "stale");
            assert_eq!(call(&ordering, TXN, &txn(&[]), 4, 9).await, (None, 1));
            assert_eq!(call(&ordering, TXN, &write, 2, 2).await, (Some(2), 1), "restored");
            assert_eq!(call(&ordering, path, read, 2, 3).await, (Some(2), 1));
        }
    }
}
