//! Derives the name and attributes of an operation's span from the request, as etcd does.

use std::any::Any;
use std::time::Instant;

use opentelemetry::KeyValue;
use parking_lot::Mutex;
use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::request_op::Request;

use crate::grpc::span::RequestObserver;

/// Keys in attributes are truncated to this length.
const KEY_BYTES_MAX: usize = 256;

/// The data for a request's operation span.
#[derive(Debug)]
pub(super) struct DescribedRequest {
    pub(super) name: &'static str,
    /// When the request was decoded.
    pub(super) started: Instant,
    pub(super) attributes: Vec<KeyValue>,
}

/// Travels with a sampled call, and receives its description once the request is decoded.
#[derive(Debug, Default)]
pub(super) struct RequestSlot(Mutex<Option<DescribedRequest>>);

impl RequestObserver for RequestSlot {
    /// Describes the request, if its type has an operation span.
    fn decoded(&self, message: &dyn Any) {
        if let Some((name, attributes)) = describe(message) {
            *self.0.lock() = Some(DescribedRequest { name, started: Instant::now(), attributes });
        }
    }
}

impl RequestSlot {
    pub(super) fn take(&self) -> Option<DescribedRequest> {
        self.0.lock().take()
    }
}

type Description = (&'static str, Vec<KeyValue>);

fn describe(message: &dyn Any) -> Option<Description> {
    let put = |put: &pb::PutRequest| ("put", vec![key("key", &put.key)]);
    let compact = |compact: &pb::CompactionRequest| {
        (
            "compact",
            vec![
                KeyValue::new("is_physical", compact.physical),
                KeyValue::new("rev", compact.revision),
            ],
        )
    };
    let grant = |grant: &pb::LeaseGrantRequest| {
        ("lease_grant", vec![KeyValue::new("id", grant.id), KeyValue::new("ttl", grant.ttl)])
    };
    let revoke =
        |revoke: &pb::LeaseRevokeRequest| ("lease_revoke", vec![KeyValue::new("id", revoke.id)]);
    let delete = |delete: &pb::DeleteRangeRequest| {
        ("delete_range", interval(&delete.key, &delete.range_end).into())
    };
    message
        .downcast_ref()
        .map(put)
        .or_else(|| message.downcast_ref().map(range))
        .or_else(|| message.downcast_ref().map(txn))
        .or_else(|| message.downcast_ref().map(delete))
        .or_else(|| message.downcast_ref().map(compact))
        .or_else(|| message.downcast_ref().map(grant))
        .or_else(|| message.downcast_ref().map(revoke))
}

fn range(range: &pb::RangeRequest) -> Description {
    let mut attributes = Vec::from(interval(&range.key, &range.range_end));
    attributes.extend([
        KeyValue::new("rev", range.revision),
        KeyValue::new("limit", range.limit),
        KeyValue::new("count_only", range.count_only),
        KeyValue::new("keys_only", range.keys_only),
    ]);
    ("range", attributes)
}

fn txn(txn: &pb::TxnRequest) -> Description {
    let first = txn.success.first().and_then(|op| op.request.as_ref());
    let (kind, first_key, lease) = match first {
        Some(Request::RequestPut(put)) => ("put", &put.key[..], put.lease),
        Some(Request::RequestRange(range)) => ("range", &range.key[..], 0),
        Some(Request::RequestDeleteRange(delete)) => ("delete_range", &delete.key[..], 0),
        Some(Request::RequestTxn(_)) => ("txn", &[][..], 0),
        None => ("", &[][..], 0),
    };
    let length = |name, length: usize| KeyValue::new(name, length as i64);
    let compared = txn.compare.first().map_or(&[][..], |compare| &compare.key);
    let attributes = vec![
        key("compare_first_key", compared),
        key("success_first_key", first_key),
        key("success_first_type", kind.as_bytes()),
        KeyValue::new("success_first_lease", lease),
        length("compare_len", txn.compare.len()),
        length("success_len", txn.success.len()),
        length("failure_len", txn.failure.len()),
        KeyValue::new("read_only", is_read_only(txn)),
    ];
    ("txn", attributes)
}

fn is_read_only(txn: &pb::TxnRequest) -> bool {
    txn.success.iter().chain(&txn.failure).all(|op| match &op.request {
        Some(Request::RequestRange(_)) => true,
        Some(Request::RequestTxn(nested)) => is_read_only(nested),
        _ => false,
    })
}

fn interval(begin: &[u8], end: &[u8]) -> [KeyValue; 2] {
    [key("range_begin", begin), key("range_end", end)]
}

fn key(name: &'static str, bytes: &[u8]) -> KeyValue {
    let shown = &bytes[..bytes.len().min(KEY_BYTES_MAX)];
    KeyValue::new(name, String::from_utf8_lossy(shown).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_described_as_etcd_does() {
        let put = pb::PutRequest { key: vec![b'k'; 300].into(), ..Default::default() };
        assert_eq!(describe(&put), Some(("put", vec![key("key", &[b'k'; 256])])));
        let nested = |op| pb::TxnRequest {
            success: vec![pb::RequestOp { request: Some(op) }],
            ..Default::default()
        };
        let reads = nested(Request::RequestTxn(nested(Request::RequestRange(Default::default()))));
        let writes = nested(Request::RequestTxn(nested(Request::RequestPut(put.clone()))));
        assert_eq!(describe(&reads).unwrap().1[7], KeyValue::new("read_only", true));
        assert_eq!(describe(&writes).unwrap().1[7], KeyValue::new("read_only", false));
        let (name, attributes) = describe(&nested(Request::RequestPut(put))).unwrap();
        assert_eq!((name, &attributes[2]), ("txn", &key("success_first_type", b"put")));
        assert_eq!(describe(&pb::StatusRequest::default()), None);
    }
}
