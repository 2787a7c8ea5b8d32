//! The unary calls that a Kubernetes API server makes to its member.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use revd_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use revd_api::etcdserverpb::request_op::Request;
use revd_api::etcdserverpb::response_op::Response;
use revd_api::etcdserverpb::{
    CompactionRequest, Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseGrantResponse,
    PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse,
};

use super::objects::range_of;
use crate::client::{Connection, MethodCall};
use crate::wire::messages;

pub(super) const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout of all other calls: the default request timeout of an API server.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

const PAGE_KEYS: i64 = 500;

/// The default lifetime of an event, plus the minute for which events share a lease.
const EVENT_TTL_SECONDS: i64 = 3_660;

/// A write with optimistic concurrency control.
pub(super) struct Write {
    pub(super) key: Bytes,
    /// The expected `mod_revision`; 0 if the key must not exist.
    pub(super) revision: i64,
    /// `None` deletes the key.
    pub(super) value: Option<Bytes>,
    pub(super) lease: i64,
}

/// The result of a [`Write`].
pub(super) enum WriteResult {
    /// The write has this revision.
    Applied(i64),
    /// The key has this `mod_revision`, not the expected one.
    Conflict(i64),
}

impl Write {
    fn into_transaction(self) -> TxnRequest {
        let Self { key, revision, value, lease } = self;
        let compare = Compare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Mod.into(),
            key: key.clone(),
            target_union: Some(TargetUnion::ModRevision(revision)),
            ..Compare::default()
        };
        let get = Request::RequestRange(RangeRequest { key: key.clone(), ..Default::default() });
        let write = match value {
            Some(value) => {
                Request::RequestPut(PutRequest { key, value, lease, ..Default::default() })
            }
            None => Request::RequestDeleteRange(DeleteRangeRequest { key, ..Default::default() }),
        };
        let [success, failure] = [write, get].map(|op| vec![RequestOp { request: Some(op) }]);
        TxnRequest { compare: vec![compare], success, failure }
    }
}

/// The client of one API server.
pub(super) struct Storage {
    connection: Connection,
    txn: MethodCall,
}

impl Storage {
    pub(super) fn new(connection: &Connection) -> Self {
        Self { connection: connection.clone(), txn: connection.method("/etcdserverpb.KV/Txn") }
    }

    pub(super) async fn write(&self, write: Write) -> Result<WriteResult, String> {
        let request = write.into_transaction();
        let response: TxnResponse =
            decode(self.txn.clone().call_within(WRITE_TIMEOUT, &request).await?)?;
        if response.succeeded {
            return Ok(WriteResult::Applied(response.header.map_or(0, |header| header.revision)));
        }
        let first = response.responses.into_iter().next().and_then(|op| op.response);
        let Some(Response::ResponseRange(range)) = first else {
            return Err("the response to a conflicting write has no range".to_owned());
        };
        let current = range.kvs.decode().map_err(|e| format!("invalid record: {e}"))?;
        Ok(WriteResult::Conflict(current.first().map_or(0, |record| record.mod_revision)))
    }

    /// Reads all objects of a resource in pages of one revision, and returns their number.
    pub(super) async fn list(&self, resource: &str) -> Result<usize, String> {
        const KVS: u64 = 2;
        const KEY: u64 = 1;
        let (key, range_end) = range_of(resource);
        let mut request = RangeRequest { key, range_end, limit: PAGE_KEYS, ..Default::default() };
        let mut objects = 0;
        loop {
            let encoded = self.call("/etcdserverpb.KV/Range", &request).await?;
            let page: RangeResponse = decode(encoded.clone())?;
            objects += messages(&encoded, KVS).count();
            if !page.more {
                return Ok(objects);
            }
            if request.revision == 0 {
                request.revision = page.header.map_or(0, |header| header.revision);
            }
            let last = messages(&encoded, KVS).last().and_then(|kv| messages(kv, KEY).next());
            request.key = [last.ok_or("an empty page has `more` set")?, &[0]].concat().into();
        }
    }

    pub(super) async fn count(&self, resource: &str) -> Result<(), String> {
        let (key, range_end) = range_of(resource);
        let request = RangeRequest { key, range_end, count_only: true, ..Default::default() };
        self.call("/etcdserverpb.KV/Range", &request).await.map(drop)
    }

    pub(super) async fn compact(&self, revision: i64) -> Result<(), String> {
        let request = CompactionRequest { revision, physical: false };
        self.call("/etcdserverpb.KV/Compact", &request).await.map(drop)
    }

    pub(super) async fn grant_event_lease(&self) -> Result<i64, String> {
        let request = LeaseGrantRequest { ttl: EVENT_TTL_SECONDS, id: 0 };
        let response = self.call("/etcdserverpb.Lease/LeaseGrant", &request).await?;
        Ok(decode::<LeaseGrantResponse>(response)?.id)
    }

    async fn call(&self, path: &str, request: &impl Message) -> Result<Bytes, String> {
        self.connection.method(path).call_within(CALL_TIMEOUT, request).await
    }
}

fn decode<M: Message + Default>(response: Bytes) -> Result<M, String> {
    M::decode(response).map_err(|e| format!("invalid response: {e}"))
}
