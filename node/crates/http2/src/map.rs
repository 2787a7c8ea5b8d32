//! A hash map keyed by stream ID.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

/// Per-stream state, keyed by stream ID.
pub type CallMap<T> = HashMap<u32, T, BuildHasherDefault<StreamIdHasher>>;

/// A map is not shrunk while its capacity is at most this.
const CAPACITY_RETAINED: usize = 64;

/// Removes a stream, and shrinks the map if it is mostly empty.
pub fn forget_call<T>(calls: &mut CallMap<T>, call: u32) -> Option<T> {
    let found = calls.remove(&call);
    if calls.capacity() > CAPACITY_RETAINED.max(8 * calls.len()) {
        calls.shrink_to(2 * calls.len());
    }
    found
}

/// The hasher of a [`CallMap`]. Stream IDs are consecutive odd numbers, so one multiplication
/// distributes them well enough.
#[derive(Clone, Copy, Debug, Default)]
pub struct StreamIdHasher(u64);

impl Hasher for StreamIdHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u32(u32::from(*byte)));
    }

    fn write_u32(&mut self, stream_id: u32) {
        self.0 = (self.0 ^ u64::from(stream_id)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }
}
