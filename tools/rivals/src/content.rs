//! Generates the benchmark data: keys, and incompressible values.

/// A key, by its first part; its other parts are zero. Keys rise from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Key(pub u64);

/// The length of a key: two numbers of 8 bytes and one of 1.
pub(crate) const KEY_BYTES: usize = 17;

impl Key {
    /// The key as bytes. They sort as the keys do.
    #[must_use]
    pub(crate) fn bytes(self) -> [u8; KEY_BYTES] {
        let mut bytes = [0; KEY_BYTES];
        bytes[..8].copy_from_slice(&self.0.to_be_bytes());
        bytes
    }

    /// Reads a key from its bytes.
    #[must_use]
    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Key> {
        bytes.first_chunk().map(|main| Key(u64::from_be_bytes(*main)))
    }
}

/// Random numbers that are the same for the same seed.
#[derive(Clone, Debug)]
pub(crate) struct Dice(u64);

impl Dice {
    /// The sequence of a seed.
    #[must_use]
    pub(crate) fn new(seed: u64) -> Dice {
        Dice(seed)
    }

    /// The next number.
    pub(crate) fn roll(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}

/// Random bytes, from which records and values are cut.
#[derive(Clone, Debug)]
pub(crate) struct Pool {
    bytes: Vec<u8>,
}

/// The size of a pool: small enough to stay in the CPU cache, for all engines alike.
const POOL_BYTES: usize = 256 << 10;

impl Pool {
    /// A pool for slices of up to `len` bytes.
    #[must_use]
    pub(crate) fn new(len: usize) -> Pool {
        let mut dice = Dice::new(len as u64);
        let words = (POOL_BYTES + len).div_ceil(8);
        Pool { bytes: (0..words).flat_map(|_| dice.roll().to_le_bytes()).collect() }
    }

    /// A slice that mostly differs from number to number.
    #[must_use]
    pub(crate) fn slice(&self, number: u64, len: usize) -> &[u8] {
        let start = (number.wrapping_mul(509) % POOL_BYTES as u64) as usize;
        &self.bytes[start..start + len]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_sort_as_their_bytes_do() {
        for (low, high) in [(1, 2), (255, 256), (1 << 40, (1 << 40) + 1)] {
            assert!(Key(low).bytes() < Key(high).bytes());
            assert_eq!(Key::from_bytes(&Key(low).bytes()), Some(Key(low)));
        }
    }

    #[test]
    fn slices_have_their_length_and_differ() {
        let pool = Pool::new(300);
        assert_eq!(pool.slice(u64::MAX, 300).len(), 300);
        assert_ne!(pool.slice(1, 300), pool.slice(2, 300));
    }
}
