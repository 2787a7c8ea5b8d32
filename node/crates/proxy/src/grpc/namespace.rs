//! Key namespacing (`--namespace`): clients see the keys under a prefix as the whole key space.
//!
//! The prefix is added to keys in requests and stripped from keys in responses. Role permissions
//! and store-wide operations, such as snapshots, are not rewritten and use the full keys.

use bytes::Bytes;
use prost::{DecodeError, Message};
use revd_api::etcdserverpb::{
    Compare, DeleteRangeRequest, DeleteRangeResponse, Kvs, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse, PutRequest, PutResponse, RangeRequest, RangeResponse,
    RangeStreamResponse, RequestOp, ResponseOp, TxnRequest, TxnResponse, request_op, response_op,
};
use revd_api::mvccpb::{Event, KeyValue};
use revd_api::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use revd_api::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};

/// The `range_end` that means "to the end of the key space".
const END: &[u8] = b"\0";

/// The prefix of all keys; may be empty.
#[derive(Clone, Debug, Default)]
pub(super) struct Namespace(Bytes);

/// The functions that rewrite the encoded messages of one method.
pub(super) struct Rewriting {
    /// Adds the prefix to the request.
    pub(super) request: fn(&Namespace, Bytes) -> Result<Bytes, DecodeError>,
    /// Strips the prefix from each response.
    pub(super) response: fn(&Namespace, Bytes) -> Result<Bytes, DecodeError>,
}

impl Namespace {
    pub(super) fn new(prefix: &str) -> Self {
        Self(Bytes::copy_from_slice(prefix.as_bytes()))
    }

    /// The rewriting for a method; `None` if the prefix is empty or the method is not namespaced.
    pub(super) fn rewriting(&self, path: &str) -> Option<Rewriting> {
        if self.0.is_empty() {
            return None;
        }
        Some(match path {
            "/etcdserverpb.KV/Range" => rewriting::<RangeRequest, RangeResponse>(),
            "/etcdserverpb.KV/RangeStream" => rewriting::<RangeRequest, RangeStreamResponse>(),
            "/etcdserverpb.KV/Put" => rewriting::<PutRequest, PutResponse>(),
            "/etcdserverpb.KV/DeleteRange" => {
                rewriting::<DeleteRangeRequest, DeleteRangeResponse>()
            }
            "/etcdserverpb.KV/Txn" => rewriting::<TxnRequest, TxnResponse>(),
            "/etcdserverpb.Lease/LeaseTimeToLive" => {
                rewriting::<LeaseTimeToLiveRequest, LeaseTimeToLiveResponse>()
            }
            "/v3lockpb.Lock/Lock" => rewriting::<LockRequest, LockResponse>(),
            "/v3lockpb.Lock/Unlock" => rewriting::<UnlockRequest, UnlockResponse>(),
            "/v3electionpb.Election/Campaign" => rewriting::<CampaignRequest, CampaignResponse>(),
            "/v3electionpb.Election/Proclaim" => rewriting::<ProclaimRequest, ProclaimResponse>(),
            "/v3electionpb.Election/Leader" | "/v3electionpb.Election/Observe" => {
                rewriting::<LeaderRequest, LeaderResponse>()
            }
            "/v3electionpb.Election/Resign" => rewriting::<ResignRequest, ResignResponse>(),
            _ => return None,
        })
    }

    /// Returns the key with the prefix.
    pub(super) fn prefix_key(&self, key: &Bytes) -> Bytes {
        if self.0.is_empty() { key.clone() } else { [&self.0[..], key].concat().into() }
    }

    /// Adds the prefix to a range. An empty key stays empty, so that the servers reject it.
    pub(super) fn prefix_range(&self, key: &mut Bytes, end: &mut Bytes) {
        if self.0.is_empty() || key.is_empty() {
            return;
        }
        *key = self.prefix_key(key);
        if end == END {
            *end = self.end();
        } else if !end.is_empty() {
            *end = self.prefix_key(end);
        }
    }

    /// The first key after the namespace.
    fn end(&self) -> Bytes {
        let kept = self.0.iter().rposition(|byte| *byte != u8::MAX);
        let Some(last) = kept else { return END.into() };
        let mut end = self.0[..=last].to_vec();
        end[last] += 1;
        end.into()
    }

    /// Returns the key without the prefix; `None` if it is outside the namespace.
    fn stripped(&self, key: &Bytes) -> Option<Bytes> {
        key.starts_with(&self.0).then(|| key.slice(self.0.len()..))
    }

    pub(super) fn strip_key(&self, key: &mut Bytes) {
        if let Some(stripped) = self.stripped(key) {
            *key = stripped;
        }
    }

    fn strip_record(&self, record: &mut Option<KeyValue>) {
        if let Some(record) = record {
            self.strip_key(&mut record.key);
        }
    }

    pub(super) fn strip_event(&self, event: &mut Event) {
        self.strip_record(&mut event.kv);
        self.strip_record(&mut event.prev_kv);
    }
}

/// A request whose keys get the prefix.
trait AddPrefix: Message + Default {
    fn add_prefix(&mut self, namespace: &Namespace);
}

/// A response whose keys, if any, lose the prefix.
trait StripPrefix: Message + Default {
    fn strip_prefix(&mut self, namespace: &Namespace) -> Result<(), DecodeError>;
}

fn rewriting<Q: AddPrefix, A: StripPrefix>() -> Rewriting {
    Rewriting {
        request: |namespace, message| {
            let mut message = Q::decode(message)?;
            message.add_prefix(namespace);
            Ok(message.encode_to_vec().into())
        },
        response: |namespace, message| {
            let mut message = A::decode(message)?;
            message.strip_prefix(namespace)?;
            Ok(message.encode_to_vec().into())
        },
    }
}

impl AddPrefix for RangeRequest {
    fn add_prefix(&mut self, namespace: &Namespace) {
        namespace.prefix_range(&mut self.key, &mut self.range_end);
    }
}

impl AddPrefix for PutRequest {
    fn add_prefix(&mut self, namespace: &Namespace) {
        namespace.prefix_range(&mut self.key, &mut Bytes::new());
    }
}

impl AddPrefix for DeleteRangeRequest {
    fn add_prefix(&mut self, namespace: &Namespace) {
        namespace.prefix_range(&mut self.key, &mut self.range_end);
    }
}

impl AddPrefix for TxnRequest {
    fn add_prefix(&mut self, namespace: &Namespace) {
        for Compare { key, range_end, .. } in &mut self.compare {
            namespace.prefix_range(key, range_end);
        }
        for RequestOp { request } in self.success.iter_mut().chain(&mut self.failure) {
            match request {
                Some(request_op::Request::RequestRange(range)) => range.add_prefix(namespace),
                Some(request_op::Request::RequestPut(put)) => put.add_prefix(namespace),
                Some(request_op::Request::RequestDeleteRange(delete)) => {
                    delete.add_prefix(namespace)
                }
                Some(request_op::Request::RequestTxn(inner)) => inner.add_prefix(namespace),
                None => {}
            }
        }
    }
}

impl AddPrefix for LeaseTimeToLiveRequest {
    fn add_prefix(&mut self, _: &Namespace) {}
}

impl AddPrefix for LockRequest {
    fn add_prefix(&mut self, namespace: &Namespace) {
        self.name = namespace.prefix_key(&self.name);
    }
}

impl AddPrefix for UnlockRequest {
    fn add_prefix(&mut self, namespace: &Namespace) {
        namespace.prefix_range(&mut self.key, &mut Bytes::new());
    }
}

impl AddPrefix for CampaignRequest {
    fn add_prefix(&mut self, namespace: &Namespace) {
        self.name = namespace.prefix_key(&self.name);
    }
}

impl AddPrefix for LeaderRequest {
    fn add_prefix(&mut self, namespace: &Namespace) {
        self.name = namespace.prefix_key(&self.name);
    }
}

fn prefix_leader_key(leader: &mut Option<LeaderKey>, namespace: &Namespace) {
    if let Some(LeaderKey { name, key, .. }) = leader {
        *name = namespace.prefix_key(name);
        namespace.prefix_range(key, &mut Bytes::new());
    }
}

impl AddPrefix for ProclaimRequest {
    fn add_prefix(&mut self, namespace: &Namespace) {
        prefix_leader_key(&mut self.leader, namespace);
    }
}

impl AddPrefix for ResignRequest {
    fn add_prefix(&mut self, namespace: &Namespace) {
        prefix_leader_key(&mut self.leader, namespace);
    }
}

impl StripPrefix for RangeResponse {
    fn strip_prefix(&mut self, namespace: &Namespace) -> Result<(), DecodeError> {
        let mut records = self.kvs.decode()?;
        records.iter_mut().for_each(|record| namespace.strip_key(&mut record.key));
        self.kvs = Kvs::from_iter(&records);
        Ok(())
    }
}

impl StripPrefix for RangeStreamResponse {
    fn strip_prefix(&mut self, namespace: &Namespace) -> Result<(), DecodeError> {
        self.range_response.as_mut().map_or(Ok(()), |range| range.strip_prefix(namespace))
    }
}

impl StripPrefix for PutResponse {
    fn strip_prefix(&mut self, namespace: &Namespace) -> Result<(), DecodeError> {
        namespace.strip_record(&mut self.prev_kv);
        Ok(())
    }
}

impl StripPrefix for DeleteRangeResponse {
    fn strip_prefix(&mut self, namespace: &Namespace) -> Result<(), DecodeError> {
        self.prev_kvs.iter_mut().for_each(|record| namespace.strip_key(&mut record.key));
        Ok(())
    }
}

impl StripPrefix for TxnResponse {
    fn strip_prefix(&mut self, namespace: &Namespace) -> Result<(), DecodeError> {
        for ResponseOp { response } in &mut self.responses {
            match response {
                Some(response_op::Response::ResponseRange(range)) => {
                    range.strip_prefix(namespace)?
                }
                Some(response_op::Response::ResponsePut(put)) => put.strip_prefix(namespace)?,
                Some(response_op::Response::ResponseDeleteRange(deleted)) => {
                    deleted.strip_prefix(namespace)?
                }
                Some(response_op::Response::ResponseTxn(inner)) => inner.strip_prefix(namespace)?,
                None => {}
            }
        }
        Ok(())
    }
}

impl StripPrefix for LeaseTimeToLiveResponse {
    /// Omits keys outside the namespace, so that their names do not leak.
    fn strip_prefix(&mut self, namespace: &Namespace) -> Result<(), DecodeError> {
        self.keys = self.keys.iter().filter_map(|key| namespace.stripped(key)).collect();
        Ok(())
    }
}

impl StripPrefix for LockResponse {
    fn strip_prefix(&mut self, namespace: &Namespace) -> Result<(), DecodeError> {
        namespace.strip_key(&mut self.key);
        Ok(())
    }
}

impl StripPrefix for CampaignResponse {
    fn strip_prefix(&mut self, namespace: &Namespace) -> Result<(), DecodeError> {
        if let Some(LeaderKey { name, key, .. }) = &mut self.leader {
            namespace.strip_key(name);
            namespace.strip_key(key);
        }
        Ok(())
    }
}

impl StripPrefix for LeaderResponse {
    fn strip_prefix(&mut self, namespace: &Namespace) -> Result<(), DecodeError> {
        namespace.strip_record(&mut self.kv);
        Ok(())
    }
}

/// Implements [`StripPrefix`] for responses without keys.
macro_rules! without_keys {
    ($($response:ty),*) => {
        $(impl StripPrefix for $response {
            fn strip_prefix(&mut self, _: &Namespace) -> Result<(), DecodeError> {
                Ok(())
            }
        })*
    };
}

without_keys!(UnlockResponse, ProclaimResponse, ResignResponse);

#[cfg(test)]
mod tests {
    use super::*;

    fn range(prefix: &[u8], key: &'static str, end: &'static str) -> (Bytes, Bytes) {
        let (mut key, mut end) = (Bytes::from(key), Bytes::from(end));
        Namespace(Bytes::copy_from_slice(prefix)).prefix_range(&mut key, &mut end);
        (key, end)
    }

    #[test]
    fn ranges_stay_within_the_namespace() {
        assert_eq!(range(b"a/", "k", ""), ("a/k".into(), "".into()));
        assert_eq!(range(b"a/", "k", "l"), ("a/k".into(), "a/l".into()));
        assert_eq!(range(b"a/", "\0", "\0"), ("a/\0".into(), "a0".into()));
        assert_eq!(range(b"a\xff\xff", "k", "\0").1, "b");
        assert_eq!(range(b"\xff", "k", "\0").1, "\0");
        assert_eq!(range(b"a/", "", "l"), ("".into(), "l".into()), "the servers reject it");
        assert_eq!(range(b"", "k", "\0"), ("k".into(), "\0".into()));
    }

    #[test]
    fn nested_operations_are_prefixed() {
        let put = PutRequest { key: "k".into(), ..Default::default() };
        let op = |request| RequestOp { request: Some(request) };
        let inner = TxnRequest {
            failure: vec![op(request_op::Request::RequestPut(put))],
            ..Default::default()
        };
        let compare = Compare { key: "c".into(), range_end: "\0".into(), ..Default::default() };
        let mut txn = TxnRequest {
            compare: vec![compare],
            success: vec![op(request_op::Request::RequestTxn(inner))],
            ..Default::default()
        };
        txn.add_prefix(&Namespace::new("a/"));
        assert_eq!(
            (&txn.compare[0].key[..], &txn.compare[0].range_end[..]),
            (&b"a/c"[..], &b"a0"[..])
        );
        assert!(format!("{txn:?}").contains("a/k"), "{txn:?}");
    }

    #[test]
    fn keys_outside_the_namespace_are_hidden() {
        let keys = vec!["a/k".into(), "secret".into()];
        let mut lease = LeaseTimeToLiveResponse { keys, ..Default::default() };
        lease.strip_prefix(&Namespace::new("a/")).unwrap();
        assert_eq!(lease.keys, ["k"]);
    }

    #[test]
    fn lock_and_election_names_are_prefixed() {
        let namespace = Namespace::new("a/");
        let change = |path: &str, request: Vec<u8>, response: Vec<u8>| {
            let rewriting = namespace.rewriting(path).unwrap();
            let request = (rewriting.request)(&namespace, request.into()).unwrap();
            (request, (rewriting.response)(&namespace, response.into()).unwrap())
        };
        let name = |name: &'static str| LockRequest { name: name.into(), lease: 7 };
        let key = |key: &'static str| LockResponse { key: key.into(), header: None };
        let locked = change(
            "/v3lockpb.Lock/Lock",
            name("jobs").encode_to_vec(),
            key("a/jobs/7").encode_to_vec(),
        );
        assert_eq!(locked.0, name("a/jobs").encode_to_vec());
        assert_eq!(locked.1, key("jobs/7").encode_to_vec());

        let leader = |name: &'static str, key: &'static str| {
            Some(LeaderKey { name: name.into(), key: key.into(), rev: 1, lease: 7 })
        };
        let resigned = change(
            "/v3electionpb.Election/Resign",
            ResignRequest { leader: leader("jobs", "jobs/7") }.encode_to_vec(),
            Vec::new(),
        );
        let wanted = ResignRequest { leader: leader("a/jobs", "a/jobs/7") };
        assert_eq!(resigned.0, wanted.encode_to_vec());
    }

    /// A new KV method with keys needs a rewriting, and an entry in this list.
    #[test]
    fn every_kv_method_with_keys_is_rewritten() {
        let namespace = Namespace::new("a/");
        for method in ["Range", "RangeStream", "Put", "DeleteRange", "Txn"] {
            assert!(
                namespace.rewriting(&format!("/etcdserverpb.KV/{method}")).is_some(),
                "{method}"
            );
        }
        assert!(namespace.rewriting("/etcdserverpb.KV/Compact").is_none());
        assert!(Namespace::default().rewriting("/etcdserverpb.KV/Range").is_none());
    }
}
