//! Tests of the index's memory use, measured deterministically with a counting allocator.

use super::{KeyIndex, NewRecord, RecordPos};
use crate::key_value::LeaseId;
use crate::leases::{Lease, LeaseNumbers, LeaseTable};

const KEYS: u64 = 50_000;
/// The maximum overhead in bytes for a key with one record, and for each further record.
const KEY_MAX: u64 = 64;
const RECORD_MAX: u64 = 24;
/// The same for a key with a lease, including its attachment.
const LEASED_MAX: f64 = 78.0;

/// Distinct keys of 16 to 40 bytes, in random order.
fn keys() -> Vec<Vec<u8>> {
    let key = |number: u64| {
        let mut key = number.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes().to_vec();
        key.resize(16 + (number % 25) as usize, b'k');
        key
    };
    (0..KEYS).map(key).collect()
}

/// The total overhead in bytes, excluding the keys themselves, after `rounds` puts of each key.
fn bytes(keys: &[Vec<u8>], rounds: u64) -> u64 {
    let mut built = KeyIndex::default();
    let seen = allocation_counter::measure(|| {
        let mut main = 1;
        for _ in 0..rounds {
            for key in keys {
                main += 1;
                let pos = RecordPos::new(main, 0, false);
                built.write(key, -1, |before| Some(NewRecord::put(pos, 7, before)));
            }
        }
    });
    built.assert_invariants();
    let own: usize = keys.iter().map(Vec::len).sum();
    seen.bytes_current as u64 - own as u64
}

#[test]
#[ignore = "full tier: cargo xtask full"]
fn keys_and_their_records_take_no_more_memory_than_promised() {
    let random = keys();
    let mut sorted = random.clone();
    sorted.sort();
    let a_key = |bytes: u64| bytes as f64 / KEYS as f64;
    for (order, keys) in [("in order", &sorted), ("at random", &random)] {
        let one = bytes(keys, 1);
        println!("{order}: {:.1} bytes a key", a_key(one));
        assert!(one <= KEY_MAX * KEYS, "{order}: {:.1} bytes a key", a_key(one));
        for further in [1, 2, 3, 4, 8, 12, 13, 17, 29, 40] {
            let all = bytes(keys, 1 + further);
            let each = a_key(all - one) / further as f64;
            println!("{order}: {each:.1} bytes for each of {further} further records");
            let promised = one + RECORD_MAX * further * KEYS;
            assert!(all <= promised, "{order}: {each:.1} bytes for each of {further} records");
        }
    }
}

/// The total overhead in bytes after each key was put once with one of `leases` leases. Excludes
/// both copies of the keys, and the leases themselves.
fn leased_bytes(keys: &[Vec<u8>], leases: u32) -> u64 {
    let (mut granted, mut numbers) = (LeaseTable::default(), LeaseNumbers::default());
    for id in 1..=leases.into() {
        granted.grant(&mut numbers, LeaseId(id), Lease::new(60));
    }
    let mut built = KeyIndex::default();
    let seen = allocation_counter::measure(|| {
        for (main, key) in (2..).zip(keys) {
            let pos = RecordPos::new(main, 0, false);
            let number = main.wrapping_mul(0x9e37_79b9_7f4a_7c15) % u64::from(leases) + 1;
            built.write(key, -1, |before| Some(NewRecord::put(pos, number as u32, before)));
            granted.attach(number as u32, pos, key);
        }
    });
    granted.assert_invariants();
    let own: usize = keys.iter().map(|key| 2 * key.len()).sum();
    seen.bytes_current as u64 - own as u64
}

#[test]
fn keys_with_a_lease_take_no_more_memory_than_promised() {
    let random = keys();
    let mut sorted = random.clone();
    sorted.sort();
    for (order, keys) in [("in order", &sorted), ("at random", &random)] {
        for leases in [1, KEYS as u32 / 100, KEYS as u32] {
            let bytes = leased_bytes(keys, leases) as f64 / KEYS as f64;
            println!("{order}: {bytes:.1} bytes a key, {leases} leases");
            assert!(bytes <= LEASED_MAX, "{order}: {bytes:.1} bytes a key, {leases} leases");
        }
    }
}
