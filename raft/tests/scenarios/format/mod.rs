//! Encoding tests for messages, entries, changes and hard states: round trips, compatibility with
//! earlier releases, and corrupt input, which must fail or decode to another valid value.

mod values;

use std::fmt::Debug;

use bytes::Bytes;
use revd_raft::*;
use values::Rng;

/// A value of any encodable type.
#[derive(Clone, Debug, PartialEq)]
enum Value {
    Message(Message),
    Entry(Entry),
    Change(Change),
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
            Value::Message(_) => Message::decode(shared).map(Value::Message),
            Value::Entry(_) => Entry::decode(INDEX, shared).map(Value::Entry),
            Value::Change(_) => Change::decode(bytes).map(Value::Change),
            Value::HardState(_) => HardState::decode(bytes).map(Value::HardState),
        }
    }
}

#[test]
fn every_value_is_decoded_as_it_was_encoded() {
    let mut rng = Rng(1);
    for turn in 0..20_000 {
        let value = Value::random(&mut rng, turn);
        assert_eq!(value.decode(&value.encode()), Ok(value.clone()), "turn {turn}");
    }
}

#[test]
fn truncated_input_and_trailing_bytes_are_rejected() {
    let mut rng = Rng(2);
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
    let mut rng = Rng(3);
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
    let mut rng = Rng(4);
    for turn in 0..100_000 {
        let value = Value::random(&mut rng, turn);
        let bytes = damaged(&mut rng, &value);
        let limit = 512 + 50 * bytes.len() as u64;
        let seen = allocation_counter::measure(|| drop(value.decode(&bytes)));
        assert!(seen.bytes_max <= limit, "{} for {} bytes: {value:?}", seen.bytes_max, bytes.len());
    }
}

/// Each line of the golden file has a type, the encoded bytes, and the value's `Debug` output. The
/// encodings must not change: members of different releases exchange them, and logs store them. Add
/// a line for each new variant.
#[test]
fn encodings_match_the_golden_file() {
    let mut types = std::collections::BTreeMap::new();
    for line in include_str!("golden.txt").lines() {
        let (name, rest) = line.split_once(' ').unwrap();
        let (digits, shown) = rest.split_once(' ').unwrap();
        let bytes: Vec<u8> = (0..digits.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap())
            .collect();
        let model = match name {
            "message" => Value::Message(Rng(0).message(0)),
            "entry" => Value::Entry(Rng(0).entry(INDEX)),
            "change" => Value::Change(Change::Keep),
            _ => Value::HardState(HardState::default()),
        };
        let value = model.decode(&bytes).unwrap();
        assert_eq!(show(&value), shown);
        assert_eq!(value.encode(), bytes, "{shown}");
        *types.entry(name).or_insert(0) += 1;
    }
    let expected = [("change", 6), ("entry", 3), ("hard-state", 2), ("message", 14)];
    assert_eq!(types.into_iter().collect::<Vec<_>>(), expected);
}

fn show(value: &Value) -> String {
    let shown: &dyn Debug = match value {
        Value::Message(message) => message,
        Value::Entry(entry) => entry,
        Value::Change(change) => change,
        Value::HardState(state) => state,
    };
    format!("{shown:?}")
}
