//! The [`Client`] type, and its calls to the KV service.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::response_op::Response;
use revd_api::mvccpb::KeyValue;
use tokio::time::{Instant, timeout_at};

use crate::call::{Mode, Parts, StartingWatches, rpc};
use crate::channel::Channel;
use crate::error::{Error, quote_key};
use crate::failure::FailureKind;
use crate::keys::Keys;
use crate::request;
use crate::retry::Backoff;
use crate::status_kind::StatusKind;
use crate::txn::Txn;

/// The default call timeout. It exceeds the 7 s after which a server times out a request.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Longer timeouts would overflow the clock or the `grpc-timeout` header.
const CALL_TIMEOUT_MAX: Duration = Duration::from_secs(365 * 86_400);

/// A typed client for the etcd v3 API over a [`Channel`]. Cheap to clone.
///
/// Each call completes or fails within the [call timeout](Self::with_call_timeout). A call that
/// needs a leader is rejected by members that have none, and is retried with backoff until that
/// timeout.
#[derive(Clone, Debug)]
pub struct Client<C> {
    pub(crate) channel: C,
    call_timeout: Duration,
    pub(crate) request_bytes_max: Option<usize>,
    pub(crate) response_bytes_max: Option<usize>,
    /// See [`Client::with_one_server`].
    pub(crate) has_one_server: bool,
    /// The highest revision seen in a response.
    seen: Arc<AtomicI64>,
    pub(crate) starting: StartingWatches,
}

/// The result of [`Client::list`].
#[derive(Clone, Debug)]
pub struct Listed {
    /// The revision at which the keys were read. A watch from the next revision misses nothing.
    pub revision: i64,
    /// The key-value pairs, in key order.
    pub kvs: Vec<KeyValue>,
}

impl<C: Channel> Client<C> {
    /// Creates a client that sends its calls over `channel`.
    pub fn new(channel: C) -> Self {
        let (call_timeout, seen) = (CALL_TIMEOUT, Arc::default());
        Self {
            channel,
            call_timeout,
            request_bytes_max: None,
            response_bytes_max: None,
            has_one_server: false,
            seen,
            starting: StartingWatches::default(),
        }
    }

    /// Sets the call timeout, which is 10 s by default. It does not limit how long a watch lasts,
    /// or the wait for a lock or for leadership.
    #[must_use]
    pub fn with_call_timeout(self, call_timeout: Duration) -> Self {
        Self { call_timeout: call_timeout.min(CALL_TIMEOUT_MAX), ..self }
    }

    /// Limits the size of messages, in bytes. There are no limits by default. A larger unary
    /// request is not sent, and fails with `ResourceExhausted`. A larger response message fails
    /// with `OutOfRange`, after the server has executed the request.
    #[must_use]
    pub fn with_message_limits(self, request: Option<usize>, response: Option<usize>) -> Self {
        Self { request_bytes_max: request, response_bytes_max: response, ..self }
    }

    /// Declares that the channel leads to a single in-process server. Calls then wait there for a
    /// leader, and watches end when that server stops instead of waiting for another one.
    #[must_use]
    pub fn with_one_server(self) -> Self {
        Self { has_one_server: true, ..self }
    }

    /// Whether this error means that the only server has stopped, so that retries are pointless.
    pub(crate) fn is_final(&self, error: &Error) -> bool {
        self.has_one_server && error.is(StatusKind::Stopped)
    }

    /// The channel, which the generated clients of `revd_api` accept, too.
    pub const fn channel(&self) -> &C {
        &self.channel
    }

    /// The highest revision that this client has seen.
    pub(crate) fn seen(&self) -> i64 {
        self.seen.load(Ordering::Relaxed)
    }

    /// A clone that tracks its highest seen revision separately, starting at `revision`.
    pub(crate) fn with_seen_revision(&self, revision: i64) -> Self {
        Self { seen: Arc::new(revision.into()), ..self.clone() }
    }

    /// Tells the client that the cluster has reached this revision.
    pub fn has_seen(&self, revision: i64) {
        self.seen.fetch_max(revision, Ordering::Relaxed);
    }

    pub(crate) fn header(&self, header: Option<pb::ResponseHeader>) -> pb::ResponseHeader {
        let header = header.unwrap_or_default();
        self.has_seen(header.revision);
        header
    }

    pub(crate) const fn call_timeout(&self) -> Duration {
        self.call_timeout
    }

    /// Reads one key. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<KeyValue>, Error> {
        Ok(self.list(Keys::one(key)).await?.kvs.pop())
    }

    /// Reads these keys with their values.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn list(&self, keys: impl Into<Keys>) -> Result<Listed, Error> {
        let response = self.range(request::get(keys)).await?;
        let revision = response.header.unwrap_or_default().revision;
        Ok(Listed { revision, kvs: decode_kvs(&response, || "read a range".to_owned())? })
    }

    /// Reads a range, with all options of a `RangeRequest`.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn range(&self, request: pb::RangeRequest) -> Result<pb::RangeResponse, Error> {
        let keys = Keys::from_wire(request.key.clone(), request.range_end.clone());
        let response =
            self.call(Mode::read(!request.serializable), request, "/etcdserverpb.KV/Range");
        let failed = |status| Error::of_call(format!("read {keys}"))(status);
        let response: pb::RangeResponse = response.await.map_err(failed)?;
        self.header(response.header);
        Ok(response)
    }

    /// Reads a range in parts, so that it need not fit in memory. Needs revd or etcd 3.7.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn range_stream(
        &self,
        request: pb::RangeRequest,
    ) -> Result<Parts<pb::RangeStreamResponse>, Error> {
        let keys = Keys::from_wire(request.key.clone(), request.range_end.clone());
        let mode = Mode::read(!request.serializable);
        let last_start = Instant::now() + self.call_timeout();
        let mut backoff = Backoff::after_failure();
        let opened = loop {
            let opened =
                self.open_stream(mode, request.clone(), rpc!(KvClient::range_stream)).await;
            let kind = opened.as_ref().err().and_then(FailureKind::of);
            if kind != Some(FailureKind::NoLeader)
                || timeout_at(last_start, backoff.next()).await.is_err()
            {
                break opened;
            }
        };
        Parts::new(opened, format!("read {keys}"), self.call_timeout)
    }

    /// The cluster's revision, by a linearizable read of a key that the user may read.
    pub(crate) async fn current_revision(&self, key: Bytes) -> Result<i64, Error> {
        let count = pb::RangeRequest { count_only: true, ..request::get(key) };
        Ok(self.range(count).await?.header.unwrap_or_default().revision)
    }

    /// Puts a key. Returns the revision of the change.
    ///
    /// # Errors
    /// [`Error::Call`]. If [`Error::is_uncertain`], the write may have taken effect.
    pub async fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<i64, Error> {
        let response = self.put_with(request::put(key, value)).await?;
        Ok(response.header.unwrap_or_default().revision)
    }

    /// Puts a key, with all options of a `PutRequest`, such as a lease.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn put_with(&self, request: pb::PutRequest) -> Result<pb::PutResponse, Error> {
        let key = request.key.clone();
        let response = self.call(Mode::Write, request, "/etcdserverpb.KV/Put").await;
        let failed = |status| Error::of_call(format!("put {}", quote_key(&key)))(status);
        let response: pb::PutResponse = response.map_err(failed)?;
        self.header(response.header);
        Ok(response)
    }

    /// Deletes keys. Returns the number of deleted keys.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn delete(&self, keys: impl Into<Keys>) -> Result<i64, Error> {
        Ok(self.delete_with(request::delete(keys)).await?.deleted)
    }

    /// Deletes keys, with all options of a `DeleteRangeRequest`.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn delete_with(
        &self,
        request: pb::DeleteRangeRequest,
    ) -> Result<pb::DeleteRangeResponse, Error> {
        let keys = Keys::from_wire(request.key.clone(), request.range_end.clone());
        let response = self.call(Mode::Write, request, "/etcdserverpb.KV/DeleteRange").await;
        let failed = |status| Error::of_call(format!("delete {keys}"))(status);
        let response: pb::DeleteRangeResponse = response.map_err(failed)?;
        self.header(response.header);
        Ok(response)
    }

    /// Executes a transaction. The response says which branch ran, and has the result of each of
    /// its operations.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn txn(&self, txn: Txn) -> Result<pb::TxnResponse, Error> {
        let response = self.call(txn.mode(), txn.0, "/etcdserverpb.KV/Txn").await;
        let response: pb::TxnResponse =
            response.map_err(Error::of_call("execute a transaction".to_owned()))?;
        self.header(response.header);
        Ok(response)
    }

    /// Discards the history before a revision. If `physical`, waits until it is removed from disk.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn compact(
        &self,
        revision: i64,
        physical: bool,
    ) -> Result<pb::CompactionResponse, Error> {
        let request = pb::CompactionRequest { revision, physical };
        let response = self.call(Mode::Write, request, "/etcdserverpb.KV/Compact").await;
        response.map_err(Error::of_call(format!("compact at revision {revision}")))
    }
}

/// Decodes the key-value pairs of a range response.
fn decode_kvs(
    response: &pb::RangeResponse,
    attempt: impl FnOnce() -> String,
) -> Result<Vec<KeyValue>, Error> {
    let kvs = response.kvs.decode();
    kvs.map_err(|why| Error::Answer { attempt: attempt(), why: why.to_string() })
}

/// The first key-value pair found by the range operation at this index of a transaction.
pub(crate) fn first_kv(
    response: &pb::TxnResponse,
    operation: usize,
) -> Result<Option<KeyValue>, Error> {
    let attempt = || "read a transaction response".to_owned();
    match response.responses.get(operation).and_then(|response| response.response.as_ref()) {
        Some(Response::ResponseRange(range)) => Ok(decode_kvs(range, attempt)?.into_iter().next()),
        _ => Err(Error::Answer { attempt: attempt(), why: "a range result is missing".to_owned() }),
    }
}
