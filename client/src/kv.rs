use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::response_op::Response;
use revd_api::mvccpb::KeyValue;
use tonic::Status;

use crate::call::{Mode, Parts, StartingWatches, rpc};
use crate::channel::Channel;
use crate::error::{Error, shown};
use crate::keys::Keys;
use crate::request;
use crate::txn::Txn;

/// How long a call may take if nothing else is set. Servers give up after seven seconds.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Longer timeouts would overflow the clock or the `grpc-timeout` header.
const CALL_TIMEOUT_MAX: Duration = Duration::from_secs(365 * 86_400);

/// A client for the servers behind a channel. Cheap to clone.
///
/// Each call ends within the [call timeout](Self::with_call_timeout). A call that needs a leader is
/// rejected by members that have none, and is retried with backoff until that timeout.
#[derive(Clone, Debug)]
pub struct Client<C> {
    pub(crate) channel: C,
    call_timeout: Duration,
    /// See [`Client::with_one_server`].
    pub(crate) has_one_server: bool,
    /// The newest revision that an answer has shown.
    seen: Arc<AtomicI64>,
    pub(crate) starting: StartingWatches,
}

/// The keys that were found.
#[derive(Clone, Debug)]
pub struct Listed {
    /// The revision at which they were read. A watch from the next one misses nothing.
    pub revision: i64,
    /// The keys, in order.
    pub kvs: Vec<KeyValue>,
}

impl<C: Channel> Client<C> {
    /// A client for all that a server has to offer.
    pub fn new(channel: C) -> Self {
        let (call_timeout, seen) = (CALL_TIMEOUT, Arc::default());
        Self {
            channel,
            call_timeout,
            has_one_server: false,
            seen,
            starting: StartingWatches::default(),
        }
    }

    /// The same client, whose calls may take this long; 10 s by default. Watches, and waits for a
    /// lock or for leadership, last as long as their callers like.
    #[must_use]
    pub fn with_call_timeout(self, call_timeout: Duration) -> Self {
        Self { call_timeout: call_timeout.min(CALL_TIMEOUT_MAX), ..self }
    }

    /// The same client, for a channel that leads to one server within the process. When that has
    /// stopped, watches end; otherwise they wait for a server that answers.
    #[must_use]
    pub fn with_one_server(self) -> Self {
        Self { has_one_server: true, ..self }
    }

    /// Whether no other server will answer in place of one that has said this.
    pub(crate) fn is_end(&self, error: &Error) -> bool {
        let has_stopped = |status: &Status| status.message() == "etcdserver: server stopped";
        self.has_one_server && error.status().is_some_and(has_stopped)
    }

    /// The channel, which the generated clients of `revd_api` accept, too.
    pub const fn channel(&self) -> &C {
        &self.channel
    }

    /// The newest revision that this client has seen.
    pub(crate) fn seen(&self) -> i64 {
        self.seen.load(Ordering::Relaxed)
    }

    /// The same client, which has seen only this revision.
    pub(crate) fn seen_only(&self, revision: i64) -> Self {
        Self { seen: Arc::new(revision.into()), ..self.clone() }
    }

    /// Learns that a revision exists.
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

    /// The key with its value, if it exists.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<KeyValue>, Error> {
        Ok(self.list(Keys::one(key)).await?.kvs.pop())
    }

    /// All these keys with their values.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn list(&self, keys: impl Into<Keys>) -> Result<Listed, Error> {
        let answer = self.range(request::get(keys)).await?;
        let revision = answer.header.unwrap_or_default().revision;
        Ok(Listed { revision, kvs: decoded(&answer, || "read a range".to_owned())? })
    }

    /// Reads with all options that a range has.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn range(&self, request: pb::RangeRequest) -> Result<pb::RangeResponse, Error> {
        let keys = Keys::from_wire(request.key.clone(), request.range_end.clone());
        let response = self.call(Mode::read(!request.serializable), request, rpc!(KvClient::range));
        let failed = |status| Error::of_call(format!("read {keys}"))(status);
        let response = response.await.map_err(failed)?;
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
        let opened = self.open_stream(mode, request, rpc!(KvClient::range_stream)).await;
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
    /// [`Error::Call`]; [`Error::is_uncertain`] tells whether the key may have been put all the
    /// same.
    pub async fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<i64, Error> {
        let answer = self.put_with(request::put(key, value)).await?;
        Ok(answer.header.unwrap_or_default().revision)
    }

    /// Puts a key with all options that a put has, such as a lease.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn put_with(&self, request: pb::PutRequest) -> Result<pb::PutResponse, Error> {
        let key = request.key.clone();
        let answer = self.call(Mode::Write, request, rpc!(KvClient::put)).await;
        let failed = |status| Error::of_call(format!("put {}", shown(&key)))(status);
        let answer = answer.map_err(failed)?;
        self.header(answer.header);
        Ok(answer)
    }

    /// Deletes keys. Returns how many there were.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn delete(&self, keys: impl Into<Keys>) -> Result<i64, Error> {
        Ok(self.delete_with(request::delete(keys)).await?.deleted)
    }

    /// Deletes keys with all options that a deletion has.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn delete_with(
        &self,
        request: pb::DeleteRangeRequest,
    ) -> Result<pb::DeleteRangeResponse, Error> {
        let keys = Keys::from_wire(request.key.clone(), request.range_end.clone());
        let answer = self.call(Mode::Write, request, rpc!(KvClient::delete_range)).await;
        let failed = |status| Error::of_call(format!("delete {keys}"))(status);
        let answer = answer.map_err(failed)?;
        self.header(answer.header);
        Ok(answer)
    }

    /// Carries out a transaction. The answer tells which branch was taken, and has an answer to
    /// each of its operations.
    ///
    /// # Errors
    /// As [`Client::put`].
    pub async fn txn(&self, txn: Txn) -> Result<pb::TxnResponse, Error> {
        let answer = self.call(txn.mode(), txn.0, rpc!(KvClient::txn)).await;
        let answer = answer.map_err(Error::of_call("carry out a transaction".to_owned()))?;
        self.header(answer.header);
        Ok(answer)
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
        let response = self.call(Mode::Write, request, rpc!(KvClient::compact)).await;
        response.map_err(Error::of_call(format!("compact at revision {revision}")))
    }
}

/// The records of a range.
fn decoded(
    answer: &pb::RangeResponse,
    attempt: impl FnOnce() -> String,
) -> Result<Vec<KeyValue>, Error> {
    let kvs = answer.kvs.decode();
    kvs.map_err(|why| Error::Answer { attempt: attempt(), why: why.to_string() })
}

/// The first record that an operation of a transaction has found.
pub(crate) fn found(answer: &pb::TxnResponse, operation: usize) -> Result<Option<KeyValue>, Error> {
    let attempt = || "read the answer to a transaction".to_owned();
    match answer.responses.get(operation).and_then(|answer| answer.response.as_ref()) {
        Some(Response::ResponseRange(range)) => Ok(decoded(range, attempt)?.into_iter().next()),
        _ => Err(Error::Answer { attempt: attempt(), why: "a range has no answer".to_owned() }),
    }
}
