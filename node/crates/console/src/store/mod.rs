//! Reads the store through the gRPC API. All reads are serializable, so they need no quorum and
//! cause no work for Raft. Writes compare revisions, so a stale read cannot overwrite a change.

mod cursor;
mod ranges;

use std::convert::Infallible;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use http::{HeaderValue, Request, Response};
use revd_admin::read::{Limits, compacted_revision};
use revd_api::etcdserverpb::RangeRequest;
use revd_client::{Client, KeyValue, Keys, TO_LEADER, request};
use tonic::body::Body;

pub(crate) use self::cursor::Cursor;
pub(crate) use self::ranges::Ranges;
use crate::error::{Kind, Result};
use crate::host::Transport;

/// Longer than the server's own default timeout, whose error says more.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(crate) struct Channel(Transport);

impl tower_service::Service<Request<Body>> for Channel {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, std::result::Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<std::result::Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if request.uri().path().ends_with("/MoveLeader") {
            request.headers_mut().insert(TO_LEADER, HeaderValue::from_static("true"));
        }
        // An in-process call can complete without waiting, and all browsers share one thread.
        let response = (self.0)(request).map(Ok);
        tokio::task::coop::consume_budget().then(|()| response).boxed()
    }
}

pub(crate) fn client(transport: Transport) -> Client<Channel> {
    Client::new(Channel(transport)).with_one_server().with_call_timeout(CALL_TIMEOUT)
}

pub(crate) fn limits() -> Limits {
    let mut limits = Limits::new(CALL_TIMEOUT);
    limits.serializable = true;
    limits
}

/// Revision 0 is the current one.
pub(crate) fn range(keys: impl Into<Keys>, revision: i64) -> RangeRequest {
    RangeRequest { serializable: true, revision, ..request::get(keys) }
}

pub(crate) async fn get(
    client: &Client<Channel>,
    key: &Bytes,
    revision: i64,
) -> Result<Option<KeyValue>> {
    Ok(client.range(range(key.clone(), revision)).await?.kvs.decode()?.pop())
}

/// Like [`get`], but also finds the version that a compaction has kept, because it was the newest.
pub(crate) async fn get_version(
    client: &Client<Channel>,
    key: &Bytes,
    revision: i64,
) -> Result<Option<KeyValue>> {
    match get(client, key, revision).await {
        Err(error) if error.kind == Kind::Compacted => {
            let oldest = get(client, key, revisions(client, key).await?.0).await?;
            oldest.filter(|kv| kv.mod_revision <= revision).map(Some).ok_or(error)
        }
        found => found,
    }
}

/// The first and the last revision that can be read. `key` is any key that the caller may read.
pub(crate) async fn revisions(client: &Client<Channel>, key: &Bytes) -> Result<(i64, i64)> {
    let (_, last) = count(client, Keys::one(key.clone()), 0).await?;
    Ok((compacted_revision(client, limits(), key, last).await?, last))
}

/// Returns the number of keys, and the current revision.
pub(crate) async fn count(client: &Client<Channel>, keys: Keys, at: i64) -> Result<(i64, i64)> {
    let response = client.range(RangeRequest { count_only: true, ..range(keys, at) }).await?;
    Ok((response.count, response.header.unwrap_or_default().revision))
}

/// The lowest key above this one.
pub(crate) fn successor(key: &[u8]) -> Bytes {
    [key, b"\0"].concat().into()
}
