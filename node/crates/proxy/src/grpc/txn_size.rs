//! Limits the number of conditions and operations in a transaction before it is decoded.
//!
//! An empty operation takes 2 bytes on the wire and more than 100 in memory, so the message size
//! limit is not enough.

use prost::DecodeError;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use tonic::Status;

/// The maximum number of conditions and operations in a transaction, including nested ones.
const PARTS_MAX: usize = 1 << 17;

/// The nesting depth at which prost rejects a message.
const DEPTH_MAX: usize = 100;

/// Protobuf field numbers: three of `TxnRequest`, and `RequestOp.request_txn`.
const COMPARE: u32 = 1;
const SUCCESS: u32 = 2;
const FAILURE: u32 = 3;
const NESTED_TXN: u32 = 4;

/// Rejects an encoded `TxnRequest` with too many parts.
pub(super) fn check(mut message: &[u8]) -> Result<(), Status> {
    let mut parts = 0;
    // Decoding fails at the same byte, so it allocates only what was counted up to there.
    let _ = count(&mut message, 0, 0, &mut parts);
    if parts > PARTS_MAX {
        return Err(Status::resource_exhausted(format!(
            "the transaction has {parts} conditions and operations, but the proxy accepts at \
             most {PARTS_MAX}; split it"
        )));
    }
    Ok(())
}

/// Counts the parts of the message that ends where `rest` has `end` bytes left. Transactions are at
/// even depths, operations at odd ones. As in prost, a field may run past the end of its parent.
fn count(rest: &mut &[u8], end: usize, depth: usize, parts: &mut usize) -> Result<(), DecodeError> {
    let is_txn = depth.is_multiple_of(2);
    while rest.len() > end {
        let (number, wire) = decode_key(rest)?;
        *parts += usize::from(is_txn && matches!(number, COMPARE | SUCCESS | FAILURE));
        let nests = matches!((is_txn, number), (true, SUCCESS | FAILURE) | (false, NESTED_TXN));
        if nests && wire == WireType::LengthDelimited && depth <= DEPTH_MAX {
            let length = usize::try_from(decode_varint(rest)?).unwrap_or(usize::MAX);
            count(rest, rest.len().saturating_sub(length), depth + 1, parts)?;
        } else {
            skip_field(wire, number, rest, DecodeContext::default())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use revd_api::etcdserverpb::{Compare, RequestOp, TxnRequest, request_op};

    use super::*;

    #[test]
    fn nested_conditions_and_operations_count() {
        for (conditions, is_accepted) in [(PARTS_MAX - 2, true), (PARTS_MAX - 1, false)] {
            let compare = vec![Compare::default(); conditions];
            let inner =
                TxnRequest { compare, success: vec![RequestOp::default()], failure: vec![] };
            let failure = vec![RequestOp { request: Some(request_op::Request::RequestTxn(inner)) }];
            let outer = TxnRequest { failure, ..TxnRequest::default() };
            assert_eq!(check(&outer.encode_to_vec()).is_ok(), is_accepted);
        }
    }
}
