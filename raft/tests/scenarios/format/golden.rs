//! The bytes that the first release encoded.

use std::fmt::Debug;

use revd_raft::*;

use super::{INDEX, Rng, Value};

/// Each line of the golden file has a type, the encoded bytes, and the value's `Debug` output. The
/// encodings must not change: members of different releases exchange them, and logs store them.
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
            "message" => Value::Message(Rng::new(0).message(0)),
            "entry" => Value::Entry(Rng::new(0).entry(INDEX)),
            "change" => Value::Change(ConfChange::Noop),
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
