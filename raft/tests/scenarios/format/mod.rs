//! Messages, entries, changes and hard states in bytes. What was encoded is decoded as it was, the
//! bytes are those of earlier releases, and damaged bytes are an error or another valid value.

mod values;

use std::fmt::Debug;

use bytes::Bytes;
use revd_raft::*;
use values::Chance;

/// Any of the values that have bytes.
#[derive(Clone, Debug, PartialEq)]
enum Value {
    Message(Message),
    Entry(Entry),
    Change(Change),
    HardState(HardState),
}

/// The index of every entry here that is not in a message.
const PLACE: Index = Index(7);

impl Value {
    /// Each kind of message as often as each of the other values.
    fn random(chance: &mut Chance, turn: u64) -> Value {
        match turn % 17 {
            14 => Value::Entry(chance.entry(PLACE)),
            15 => Value::Change(chance.change()),
            16 => {
                let vote = chance.flag().then(|| NodeId(chance.next().max(1)));
                Value::HardState(HardState { term: Term(chance.next()), vote })
            }
            kind => Value::Message(chance.message(kind)),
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
            Value::Entry(_) => Entry::decode(PLACE, shared).map(Value::Entry),
            Value::Change(_) => Change::decode(bytes).map(Value::Change),
            Value::HardState(_) => HardState::decode(bytes).map(Value::HardState),
        }
    }
}

#[test]
fn every_value_is_decoded_as_it_was_encoded() {
    let mut chance = Chance(1);
    for turn in 0..20_000 {
        let value = Value::random(&mut chance, turn);
        assert_eq!(value.decode(&value.encode()), Ok(value.clone()), "turn {turn}");
    }
}

#[test]
fn values_that_are_cut_short_or_followed_by_anything_are_refused() {
    let mut chance = Chance(2);
    for turn in 0..4_000 {
        let value = Value::random(&mut chance, turn);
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

/// The bytes of a value, a few of them changed, and perhaps cut short.
fn damaged(chance: &mut Chance, value: &Value) -> Vec<u8> {
    let mut bytes = value.encode();
    for _ in 0..=chance.below(3) {
        let at = chance.below(bytes.len() as u64) as usize;
        // Small numbers, and the highest, are the most likely to mean something.
        bytes[at] = [chance.next() as u8, chance.below(4) as u8, 0xff][chance.below(3) as usize];
    }
    if chance.below(8) == 0 {
        bytes.truncate(chance.below(bytes.len() as u64) as usize);
    }
    bytes
}

#[test]
fn damaged_bytes_are_refused_or_another_valid_value() {
    let mut chance = Chance(3);
    let (mut read, mut refused) = (0, 0);
    for turn in 0..300_000 {
        let value = Value::random(&mut chance, turn);
        let bytes = damaged(&mut chance, &value);
        match value.decode(&bytes) {
            Ok(other) => {
                assert_eq!(other.encode(), bytes, "turn {turn}: {other:?}");
                read += 1;
            }
            Err(_) => refused += 1,
        }
    }
    assert!(read > 10_000 && refused > 10_000, "{read} read, {refused} refused");
}

/// The smallest item of a list has 5 bytes, and takes 72 in memory. A list that grows has room for
/// twice its items, and its old place is still there while it moves.
#[test]
fn no_bytes_make_the_decoder_take_more_memory_than_their_length_justifies() {
    let mut chance = Chance(4);
    for turn in 0..100_000 {
        let value = Value::random(&mut chance, turn);
        let bytes = damaged(&mut chance, &value);
        let limit = 512 + 50 * bytes.len() as u64;
        let seen = allocation_counter::measure(|| drop(value.decode(&bytes)));
        assert!(seen.bytes_max <= limit, "{} for {} bytes: {value:?}", seen.bytes_max, bytes.len());
    }
}

/// Each line of the file has the type of a value, its bytes, and the value as `Debug` shows it. The
/// bytes are stable: members of two releases exchange them, and logs keep them. A new kind of value
/// gets a new line.
#[test]
fn the_bytes_are_those_of_earlier_releases() {
    let mut types = std::collections::BTreeMap::new();
    for line in include_str!("golden.txt").lines() {
        let (name, rest) = line.split_once(' ').unwrap();
        let (digits, shown) = rest.split_once(' ').unwrap();
        let bytes: Vec<u8> = (0..digits.len())
            .step_by(2)
            .map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap())
            .collect();
        let model = match name {
            "message" => Value::Message(Chance(0).message(0)),
            "entry" => Value::Entry(Chance(0).entry(PLACE)),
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
