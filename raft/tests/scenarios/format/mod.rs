//! Encoding tests for messages, entries, changes and hard states: round trips, compatibility with
//! earlier releases, and corrupt input, which must fail or decode to another valid value.

mod golden;
mod values;

use bytes::Bytes;
use revd_raft::*;
use values::Rng;

/// A value of any encodable type.
#[derive(Clone, Debug, PartialEq)]
enum Value {
    Message(RaftMessage),
    Entry(Entry),
    Change(ConfChange),
    HardState(HardState),
}

/// The index used for entries that are not part of a message.
const INDEX: Index = Index(7);

impl Value {
    /// Generates each message type as often as each of the other types.
    fn random(rng: &mut Rng, turn: u64) -> Value {
        match turn % 17 {
            14 => Value::Entry(rng.entry(INDEX)),
            15 => Value::Change(rng.change()),
            16 => {
                let vote = rng.flag().then(|| NodeId(rng.next().max(1)));
                Value::HardState(HardState { term: Term(rng.next()), vote })
            }
            kind => Value::Message(rng.message(kind)),
        }
    }

    fn encode(&self) -> Vec<u8> {
        match self {
            Value::Message(message) => message.encode(),
            Value::Entry(entry) => entry.encode(),
            Value::Change(change) => change.encode(),
            Value::HardState(state) => state.encode().to_vec(),
        }
    }

    /// Decodes bytes as a value of the same type as this one.
    fn decode(&self, bytes: &[u8]) -> Result<Value, FormatError> {
        let shared = Bytes::copy_from_slice(bytes);
        match self {
            Value::Message(_) => RaftMessage::decode(shared).map(Value::Message),
            Value::Entry(_) => Entry::decode(INDEX, shared).map(Value::Entry),
            Value::Change(_) => ConfChange::decode(bytes).map(Value::Change),
            Value::HardState(_) => HardState::decode(bytes).map(Value::HardState),
        }
    }
}

#[test]
fn every_value_is_decoded_as_it_was_encoded() {
    let mut rng = Rng::new(1);
    for turn in 0..20_000 {
        let value = Value::random(&mut rng, turn);
        assert_eq!(value.decode(&value.encode()), Ok(value.clone()), "turn {turn}");
    }
}

#[test]
fn truncated_input_and_trailing_bytes_are_rejected() {
    let mut rng = Rng::new(2);
    for turn in 0..4_000 {
        let value = Value::random(&mut rng, turn);
        let mut bytes = value.encode();
        // All that follows the header of an entry is its data.
        let is_entry = matches!(value, Value::Entry(_));
        let end = if is_entry { Entry::HEADER_BYTES } else { bytes.len() };
        for length in 0..end {
            let found = value.decode(&bytes[..length]);
            assert!(
                matches!(found, Err(FormatError::Short(_))),
                "{length} of {value:?}: {found:?}"
            );
        }
        bytes.push(0);
        if !is_entry {
            assert_eq!(value.decode(&bytes), Err(FormatError::Trailing(1)), "{value:?}");
        }
    }
}

/// Encodes a value, changes a few bytes, and sometimes truncates the result.
fn damaged(rng: &mut Rng, value: &Value) -> Vec<u8> {
    let mut bytes = value.encode();
    for _ in 0..=rng.below(3) {
        let at = rng.below(bytes.len() as u64) as usize;
        // Small values and 0xff are the most likely to be meaningful.
        bytes[at] = [rng.next() as u8, rng.below(4) as u8, 0xff][rng.below(3) as usize];
    }
    if rng.below(8) == 0 {
        bytes.truncate(rng.below(bytes.len() as u64) as usize);
    }
    bytes
}

#[test]
fn corrupt_input_is_rejected_or_decodes_to_another_valid_value() {
    let mut rng = Rng::new(3);
    let (mut read, mut rejected) = (0, 0);
    for turn in 0..300_000 {
        let value = Value::random(&mut rng, turn);
        let bytes = damaged(&mut rng, &value);
        match value.decode(&bytes) {
            Ok(other) => {
                assert_eq!(other.encode(), bytes, "turn {turn}: {other:?}");
                read += 1;
            }
            Err(_) => rejected += 1,
        }
    }
    assert!(read > 10_000 && rejected > 10_000, "{read} read, {rejected} rejected");
}

/// The smallest list item is 5 bytes encoded and 72 bytes in memory. A growing vector has capacity
/// for twice its items, and its old buffer is still allocated during reallocation.
#[test]
fn decoder_memory_is_proportional_to_input_length() {
    let mut rng = Rng::new(4);
    for turn in 0..100_000 {
        let value = Value::random(&mut rng, turn);
        let bytes = damaged(&mut rng, &value);
        let limit = 512 + 50 * bytes.len() as u64;
        let seen = allocation_counter::measure(|| drop(value.decode(&bytes)));
        assert!(seen.bytes_max <= limit, "{} for {} bytes: {value:?}", seen.bytes_max, bytes.len());
    }
}

#[test]
fn short_reads_and_pulses_are_encoded_with_read_id_0() {
    for (body, kind, count) in [
        (Rpc::ReadIndex { ids: vec![ReadId(7)], confirms_leader: true }, 10, 2),
        (Rpc::Pulse { silence_ns_min: 7 }, 11, 1),
    ] {
        let bytes = RaftMessage { from: NodeId(1), to: NodeId(2), term: Term(3), body }.encode();
        assert_eq!(bytes[0], kind);
        assert_eq!(bytes[25..], [&[count, 0, 0, 0][..], &[0; 8], &7_u64.to_le_bytes()].concat());
    }
}
