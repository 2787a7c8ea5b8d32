//! Estimates, before a request is decoded, how much memory the server needs to serve it.
//!
//! The encoded length is a poor estimate: an empty transaction operation is 2 bytes on the wire and
//! more than 100 once decoded. So the elements of repeated fields are counted first, in a pass that
//! allocates nothing. That pass finds the repeated fields through the message descriptors from the
//! .proto files, so a new method or field needs no code here.

use prost::DecodeError;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use revd_api::etcdserverpb::RequestOp;

use super::schema::{Kind, MessageId, SCHEMA};

/// How many copies of a request are in memory at once: the message, its Raft log entry or forwarded
/// copy, and the buffer from which that is written or sent.
pub(crate) const COPIES: usize = 3;

/// The same for locks and elections, which build keys, ranges and further requests from a name.
const RECIPE_COPIES: usize = 12;

/// The cost of one element of a repeated message field. It covers the largest such type in a
/// half-empty `Vec`, a copy while the log entry is encoded, and its part of the response.
const MESSAGE_BYTES: usize = 4 * size_of::<RequestOp>();

/// The cost of one element of a repeated string field, with its allocation and the copies that
/// validation makes.
const STRING_BYTES: usize = 8 * size_of::<String>();

/// The cost of one element of a repeated numeric field, in a half-empty `Vec`.
const NUMBER_BYTES: usize = 2 * size_of::<u64>();

/// The nesting depth at which prost rejects a message.
const DEPTH_MAX: usize = 100;

/// The cost model for the requests of one method.
#[derive(Clone, Copy, Debug)]
pub(super) struct RequestCost {
    copies: usize,
    /// The type of the request, if it has repeated fields at any depth.
    with_lists: Option<MessageId>,
}

impl RequestCost {
    /// The cost model of a method.
    ///
    /// # Panics
    /// The .proto files have no such method.
    pub(super) fn of(service: &str, method: &str) -> Self {
        let request = SCHEMA.request(&format!("/{service}/{method}"));
        let request = request.expect("every listed method is in the .proto files");
        let is_recipe = matches!(service, "v3lockpb.Lock" | "v3electionpb.Election");
        Self {
            copies: if is_recipe { RECIPE_COPIES } else { COPIES },
            with_lists: has_lists(request, 0).then_some(request),
        }
    }

    /// The bytes to reserve before `message` is decoded.
    pub(super) fn bytes(self, mut message: &[u8]) -> usize {
        let mut bytes = self.copies * message.len();
        if let Some(request) = self.with_lists {
            // Decoding fails at the same byte, so it allocates only what was counted up to there.
            let _ = add_elements(request, &mut message, 0, 0, &mut bytes);
        }
        bytes
    }
}

fn has_lists(id: MessageId, depth: usize) -> bool {
    let fields = &SCHEMA.message(id).fields;
    depth > DEPTH_MAX
        || fields.iter().any(|field| field.is_list)
        || fields.iter().any(|field| match field.kind {
            Kind::Message(inner) => has_lists(inner, depth + 1),
            _ => false,
        })
}

/// Adds the cost of the list elements in a message that ends where `rest` has `end` bytes left.
///
/// Like prost, this lets a field run past the end of its parent: prost decodes such a field in full
/// before it rejects the message.
fn add_elements(
    id: MessageId,
    rest: &mut &[u8],
    end: usize,
    depth: usize,
    bytes: &mut usize,
) -> Result<(), DecodeError> {
    let (fields, mut previous) = (&SCHEMA.message(id).fields, 0);
    while rest.len() > end {
        let (number, wire) = decode_key(rest)?;
        let field = fields.iter().find(|field| field.number == number);
        let is_first = std::mem::replace(&mut previous, number) != number;
        match field.map(|field| (field.kind, field.is_list)) {
            Some((Kind::Message(inner), is_list))
                if wire == WireType::LengthDelimited && depth <= DEPTH_MAX =>
            {
                // The first element allocates space for four.
                *bytes += usize::from(is_list) * (1 + usize::from(is_first)) * MESSAGE_BYTES;
                let length = usize::try_from(decode_varint(rest)?).unwrap_or(usize::MAX);
                add_elements(inner, rest, rest.len().saturating_sub(length), depth + 1, bytes)?;
            }
            other => {
                let before = rest.len();
                skip_field(wire, number, rest, DecodeContext::default())?;
                *bytes += match other {
                    Some((Kind::Text | Kind::Bytes, true)) => STRING_BYTES,
                    // Packed numbers have at least one byte each.
                    Some((_, true)) => NUMBER_BYTES * (before - rest.len()),
                    _ => 0,
                };
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use revd_api::etcdserverpb::request_op::Request;
    use revd_api::etcdserverpb::watch_request::RequestUnion;
    use revd_api::etcdserverpb::{self as pb, TxnRequest};

    use super::*;

    /// The cost beyond the copies of the message.
    fn of_elements(service: &str, method: &str, message: &[u8]) -> usize {
        let cost = RequestCost::of(&format!("etcdserverpb.{service}"), method);
        cost.bytes(message) - COPIES * message.len()
    }

    fn empty_operations(count: usize) -> TxnRequest {
        TxnRequest { success: vec![RequestOp::default(); count], ..TxnRequest::default() }
    }

    #[test]
    fn list_elements_are_counted_at_any_depth() {
        let put = pb::PutRequest { value: vec![0x12; 1000].into(), ..Default::default() };
        assert_eq!(of_elements("KV", "Put", &put.encode_to_vec()), 0);
        let inner = RequestOp { request: Some(Request::RequestTxn(empty_operations(1000))) };
        let outer = TxnRequest { failure: vec![inner], ..TxnRequest::default() };
        assert_eq!(of_elements("KV", "Txn", &outer.encode_to_vec()), 1003 * MESSAGE_BYTES);
        let add = pb::MemberAddRequest { peer_urls: vec![String::new(); 9], is_learner: true };
        assert_eq!(of_elements("Cluster", "MemberAdd", &add.encode_to_vec()), 9 * STRING_BYTES);
        let create = pb::WatchCreateRequest { filters: vec![0; 100], ..Default::default() };
        let watch = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        assert_eq!(of_elements("Watch", "Watch", &watch.encode_to_vec()), 101 * NUMBER_BYTES);
    }

    #[test]
    fn malformed_framing_hides_no_elements() {
        let operations = empty_operations(50).encode_to_vec();
        // An operation of 2 bytes whose nested transaction has 100.
        let overrun = [&[0x12, 2, 0x22, 100][..], &operations].concat();
        // An unknown group, and an unknown number of fixed width.
        let unknown = [&[0x7b, 0x7c, 0x7d, 0, 0, 0, 0][..], &operations].concat();
        let cut_off = [&operations[..], &[0x80]].concat();
        for message in [overrun, unknown, cut_off] {
            assert!(of_elements("KV", "Txn", &message) >= 50 * MESSAGE_BYTES, "{message:?}");
        }
    }

    #[test]
    fn endless_nesting_does_not_overflow_the_stack() {
        let nested = [0x12, 0x7f, 0x22, 0x7f].repeat(500_000);
        assert!(of_elements("KV", "Txn", &nested) > 0);
    }
}
