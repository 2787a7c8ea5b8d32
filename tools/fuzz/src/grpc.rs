//! The fuzz target for gRPC and the HTTP/2 state machine under it. The first byte of the input
//! selects the layer to test. *Parts* are byte strings with a separator between them.
//!
//! | first byte | rest of the input |
//! | --- | --- |
//! | `b` | header lines, then the parts of a body: a message (`m`), one to compress (`z`), raw (`x`) |
//! | `d` | a byte that selects a method, then its request |
//! | `f` | HTTP/2 frames as parts: type, flags, stream ID (one byte each) and payload |
//! | `c` | bytes that choose the actions of the random client from the tests of `revd-http2` |

#[path = "../../../node/crates/http2/tests/scenarios/hostile/frames.rs"]
mod frames;

use std::io::Write;

use bytes::Bytes;
use flate2::write::GzEncoder;
use prost::Message;
use revd_api::etcdserverpb as pb;
use revd_server::fuzzing::{grpc_messages, http2_requests, request_cost};
use revd_server::internal::RequestHead;

use crate::input::{bytes_field, headers, join, parts, split_step, tagged, tagged_parts};

/// Small, so that inputs reach it with and without compression.
const MESSAGE_BYTES_MAX: usize = 1_000;

/// What decoding may allocate beyond the estimate: minimum capacities, and an error with the path
/// of its field. The fixed charge of a call covers that.
const UNESTIMATED_BYTES_MAX: u64 = 16 << 10;

type Decode = fn(Bytes) -> bool;

/// The methods whose requests have repeated fields, and one without.
const METHODS: [(&str, &str, Decode); 5] = [
    ("etcdserverpb.KV", "Txn", decode::<pb::TxnRequest>),
    ("etcdserverpb.KV", "Put", decode::<pb::PutRequest>),
    ("etcdserverpb.Watch", "Watch", decode::<pb::WatchRequest>),
    ("etcdserverpb.Cluster", "MemberAdd", decode::<pb::MemberAddRequest>),
    ("etcdserverpb.Cluster", "MemberUpdate", decode::<pb::MemberUpdateRequest>),
];

fn decode<M: Message + Default>(message: Bytes) -> bool {
    M::decode(message).is_ok()
}

pub(crate) fn run(input: &[u8]) -> bool {
    match input {
        [b'b', rest @ ..] => body(rest),
        [b'd', method, message @ ..] => request(usize::from(*method), message),
        [b'f', rest @ ..] => connection(rest),
        // A longer list of choices only repeats what a short one does.
        [b'c', choices @ ..] if choices.len() <= 250 => frames::attack(choices).fatal.is_none(),
        _ => false,
    }
}

fn gzip(message: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(message).and_then(|()| encoder.finish()).expect("a vector takes all bytes")
}

fn framed(flag: u8, message: &[u8]) -> Vec<u8> {
    [&[flag], &(message.len() as u32).to_be_bytes()[..], message].concat()
}

fn body(input: &[u8]) -> bool {
    let lines = parts(input).next().unwrap_or_default();
    let opening = RequestHead::new("/etcdserverpb.KV/Put", headers(lines));
    let sent: Vec<(u8, &[u8])> = tagged_parts(&input[lines.len()..]).collect();
    let body = sent.iter().flat_map(|(tag, bytes)| match tag {
        b'z' => framed(1, &gzip(bytes)),
        b'x' => bytes.to_vec(),
        _ => framed(0, bytes),
    });
    let body: Vec<u8> = body.collect();
    let [whole, split] = [usize::MAX, split_step(input)]
        .map(|step| grpc_messages(&opening, &body, step, MESSAGE_BYTES_MAX));
    assert_eq!(whole, split);
    let (messages, error) = whole;
    assert!(messages.iter().all(|message| message.len() <= MESSAGE_BYTES_MAX));
    for ((_, sent), read) in sent.iter().take_while(|(tag, _)| *tag != b'x').zip(&messages) {
        assert_eq!(sent, read);
    }
    assert!(error.iter().flat_map(|text| text.bytes()).all(|byte| matches!(byte, b' '..=b'~')));
    error.is_none()
}

fn request(method: usize, message: &[u8]) -> bool {
    let (service, method, decode) = METHODS[method % METHODS.len()];
    let reserved = request_cost(service, method, message) as u64;
    let (message, mut is_valid) = (Bytes::copy_from_slice(message), false);
    let used = allocation_counter::measure(|| is_valid = decode(message)).bytes_max;
    assert!(used <= reserved + UNESTIMATED_BYTES_MAX, "{method}: {used} used, {reserved} reserved");
    is_valid
}

fn connection(input: &[u8]) -> bool {
    let mut bytes = revd_http2::PREFACE.to_vec();
    for part in parts(input) {
        if let [kind, flags, stream, payload @ ..] = part {
            bytes.extend(&(payload.len() as u32).to_be_bytes()[1..]);
            bytes.extend([*kind, *flags, 0, 0, 0, *stream]);
            bytes.extend(payload);
        }
    }
    let whole = frames::outcome(&bytes, usize::MAX);
    assert!(whole == frames::outcome(&bytes, split_step(input)), "splitting changes the outcome");
    frames::weigh(&bytes, 1_000);
    !http2_requests(frames::LIMITS, &bytes).is_empty() && whole.fatal.is_none()
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let put = [bytes_field(1, "key"), bytes_field(2, "value")].concat();
    let operation = bytes_field(2, bytes_field(2, &put));
    let txn = [bytes_field(1, bytes_field(3, "key")), bytes_field(3, bytes_field(4, operation))];
    let watch = bytes_field(1, [bytes_field(1, "key"), bytes_field(5, [0, 1])].concat());
    let url = "http://127.0.0.1:1";
    let requests = [txn.concat(), put.clone(), watch, bytes_field(1, url), bytes_field(2, url)];
    let mut seeds: Vec<_> = (0..).zip(requests).map(|(n, m)| tagged(b'd', tagged(n, m))).collect();
    let lines = b"grpc-encoding:gzip\ngrpc-timeout:5S".to_vec();
    let raw = tagged(b'x', framed(1, &gzip(&put)));
    seeds.push(tagged(b'b', join([lines, tagged(b'm', &put), tagged(b'z', &put), raw])));
    // HPACK: POST, http, a path, a Huffman-coded authority, and two fields that enter the table.
    let fields: &[u8] = b"\x83\x86\x04\x14/etcdserverpb.KV/Put\x01\x86\xa0\xe4\x1d\x13\x9d\x09\
        \x5f\x10application/grpc\x40\x0cgrpc-timeout\x025S";
    let frames: [&[&[u8]]; 10] = [
        &[b"\x04\x00\x00\x00\x04\x00\x00\xff\xff"],
        &[b"\x04\x01\x00"],
        &[b"\x01\x04\x01", fields],
        &[b"\x00\x01\x01", &framed(0, &put)],
        &[b"\x01\x00\x03", &fields[..10]],
        &[b"\x09\x04\x03", &fields[10..]],
        &[b"\x08\x00\x03\x00\x00\x10\x00"],
        &[b"\x03\x00\x03\x00\x00\x00\x08"],
        &[b"\x06\x00\x00pingping"],
        &[b"\x01\x05\x05\x83\x86\x84\xbe\xbf"],
    ];
    seeds.push(tagged(b'f', join(frames.map(<[&[u8]]>::concat))));
    seeds.push(tagged(b'c', [6, 0, 0, 0, 0, 24, 0, 1]));
    seeds
}
