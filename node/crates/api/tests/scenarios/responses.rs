//! Compares the hand-written `RangeResponse` and `WatchResponse` with the versions that prost
//! generates.

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use prost::Message;
use revd_api::etcdserverpb::{Kvs, RangeResponse, ResponseHeader, TxnResponse, WatchResponse};
use revd_api::mvccpb::{Event, KeyValue};

/// The generated types, with no message replaced by a hand-written one.
#[allow(missing_docs, dead_code, unreachable_pub, clippy::all, reason = "generated")]
mod generated {
    pub(crate) mod authpb {
        include!(concat!(env!("OUT_DIR"), "/twin/authpb.rs"));
    }
    pub(crate) mod mvccpb {
        include!(concat!(env!("OUT_DIR"), "/twin/mvccpb.rs"));
    }
    pub(crate) mod etcdserverpb {
        include!(concat!(env!("OUT_DIR"), "/twin/etcdserverpb.rs"));
    }
}

use generated::etcdserverpb as reference;

fn bytes() -> impl Strategy<Value = Bytes> {
    // Lengths of 128 or more take two bytes on the wire.
    prop_oneof![3 => vec(any::<u8>(), 0..8), 1 => vec(any::<u8>(), 100..200)].prop_map(Bytes::from)
}

/// Fields with default values are omitted on the wire, so zero is generated often.
fn number() -> impl Strategy<Value = i64> {
    prop_oneof![Just(0), 1_i64..300, any::<i64>()]
}

fn header() -> impl Strategy<Value = Option<ResponseHeader>> {
    let fields = (any::<u64>(), any::<u64>(), number(), 0_u64..3);
    let header = fields.prop_map(|(cluster_id, member_id, revision, raft_term)| ResponseHeader {
        cluster_id,
        member_id,
        revision,
        raft_term,
        leader_id: member_id * raft_term.min(1),
    });
    prop_oneof![Just(None), Just(Some(ResponseHeader::default())), header.prop_map(Some)]
}

fn key_value() -> impl Strategy<Value = KeyValue> {
    (bytes(), number(), number(), number(), bytes(), number()).prop_map(
        |(key, create_revision, mod_revision, version, value, lease)| KeyValue {
            key,
            create_revision,
            mod_revision,
            version,
            value,
            lease,
        },
    )
}

fn event() -> impl Strategy<Value = Event> {
    let kv = || proptest::option::of(key_value());
    (0..2, kv(), kv()).prop_map(|(r#type, kv, prev_kv)| Event { r#type, kv, prev_kv })
}

/// Converts a message to another type by encoding and decoding it.
fn convert<A: Message, B: Message + Default>(message: &A) -> B {
    B::decode(message.encode_to_vec().as_slice()).expect("both describe the same message")
}

fn range_response() -> impl Strategy<Value = (RangeResponse, reference::RangeResponse)> {
    (header(), vec(key_value(), 0..6), any::<bool>(), number()).prop_map(
        |(header, records, more, count)| {
            let reference = reference::RangeResponse {
                header: header.as_ref().map(convert),
                kvs: records.iter().map(convert).collect(),
                more,
                count,
            };
            (RangeResponse { header, kvs: Kvs::from_iter(&records), more, count }, reference)
        },
    )
}

fn watch_response() -> impl Strategy<Value = (WatchResponse, reference::WatchResponse)> {
    let flags = (any::<bool>(), any::<bool>(), any::<bool>());
    (header(), number(), flags, number(), ".{0,5}", vec(event(), 0..6)).prop_map(
        |(header, watch_id, (created, canceled, fragment), compact_revision, reason, events)| {
            let reference = reference::WatchResponse {
                header: header.as_ref().map(convert),
                watch_id,
                created,
                canceled,
                compact_revision,
                cancel_reason: reason.clone(),
                fragment,
                events: events.iter().map(convert).collect(),
            };
            let custom = WatchResponse {
                header,
                watch_id,
                created,
                canceled,
                compact_revision,
                cancel_reason: reason,
                fragment,
                events: events.iter().map(|event| event.encode_to_vec().into()).collect(),
            };
            (custom, reference)
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn range_response_encodes_like_the_generated_type((custom, reference) in range_response()) {
        let encoded = custom.encode_to_vec();
        prop_assert_eq!(&encoded, &reference.encode_to_vec());
        prop_assert_eq!(custom.encoded_len(), encoded.len());
        prop_assert_eq!(&RangeResponse::decode(encoded.as_slice()).unwrap(), &custom);

        let records: Vec<generated::mvccpb::KeyValue> =
            custom.kvs.decode().unwrap().iter().map(convert).collect();
        prop_assert_eq!(records, reference.kvs);
    }

    #[test]
    fn watch_response_encodes_like_the_generated_type((custom, reference) in watch_response()) {
        let encoded = custom.encode_to_vec();
        prop_assert_eq!(&encoded, &reference.encode_to_vec());
        prop_assert_eq!(custom.encoded_len(), encoded.len());
        prop_assert_eq!(&WatchResponse::decode(encoded.as_slice()).unwrap(), &custom);

        let events: Vec<generated::mvccpb::Event> =
            custom.decode_events().unwrap().iter().map(convert).collect();
        prop_assert_eq!(events, reference.events);
    }

    /// Protobuf decodes concatenated messages as one, whose records accumulate although they are
    /// not adjacent.
    #[test]
    fn merging_agrees_with_the_generated_type(parts in vec(range_response(), 1..4)) {
        let joined: Vec<u8> = parts.iter().flat_map(|(custom, _)| custom.encode_to_vec()).collect();
        let custom = RangeResponse::decode(joined.as_slice()).unwrap();
        let reference = reference::RangeResponse::decode(joined.as_slice()).unwrap();
        prop_assert_eq!(custom.encode_to_vec(), reference.encode_to_vec());
    }

    /// Corrupt bytes never cause a panic. If both types decode them, the contents are equal.
    #[test]
    fn corrupt_responses_decode_like_the_generated_type(
        (custom, _) in range_response(),
        flips in vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
    ) {
        let mut encoded = custom.encode_to_vec();
        if !encoded.is_empty() {
            for (offset, mask) in flips {
                let offset = offset.index(encoded.len());
                encoded[offset] ^= mask;
            }
        }
        let custom = RangeResponse::decode(encoded.as_slice());
        let records = custom.as_ref().map_err(Clone::clone).and_then(|custom| custom.kvs.decode());
        match reference::RangeResponse::decode(encoded.as_slice()) {
            Ok(reference) => {
                let records: Vec<generated::mvccpb::KeyValue> =
                    records.unwrap().iter().map(convert).collect();
                let custom = custom.unwrap();
                prop_assert_eq!(records, reference.kvs);
                prop_assert_eq!((custom.more, custom.count), (reference.more, reference.count));
            }
            Err(_) => prop_assert!(records.is_err()),
        }
    }

    #[test]
    fn encodings_agree_inside_a_transaction((custom, reference) in range_response()) {
        use revd_api::etcdserverpb::{ResponseOp, response_op::Response};
        let custom = TxnResponse {
            header: None,
            succeeded: true,
            responses: vec![ResponseOp { response: Some(Response::ResponseRange(custom)) }],
        };
        let reference = reference::TxnResponse {
            header: None,
            succeeded: true,
            responses: vec![reference::ResponseOp {
                response: Some(reference::response_op::Response::ResponseRange(reference)),
            }],
        };
        prop_assert_eq!(custom.encode_to_vec(), reference.encode_to_vec());
        prop_assert_eq!(convert::<_, reference::TxnResponse>(&custom), reference);
    }
}

/// Decoding a record slices the response and copies nothing.
#[test]
fn records_are_slices_of_the_response() {
    let record = KeyValue { value: vec![7; 1 << 20].into(), ..KeyValue::default() };
    let kvs = Kvs::from_iter([&record]);
    let within = kvs.encoded().as_ptr_range();
    let decoded = kvs.decode().unwrap();
    assert!(within.contains(&decoded[0].value.as_ptr()), "the value was copied");
}

#[test]
fn a_malformed_record_ends_the_iteration_with_an_error() {
    let kvs = Kvs::from_encoded(Bytes::from_static(&[0x12, 0x05, 1]));
    let mut records = kvs.iter();
    assert!(records.next().is_some_and(|record| record.is_err()));
    assert!(records.next().is_none());
}

/// With quadratic decoding, these 100,000 records would take minutes.
#[test]
fn large_responses_decode_in_linear_time() {
    let record = KeyValue { key: vec![1; 100].into(), ..KeyValue::default() };
    let kvs = Kvs::from_iter(std::iter::repeat_n(&record, 100_000));
    let sent = RangeResponse { kvs, count: 100_000, ..RangeResponse::default() };
    let received = RangeResponse::decode(Bytes::from(sent.encode_to_vec())).unwrap();
    assert_eq!(received, sent);
    assert_eq!(received.kvs.iter().count(), 100_000);
}
