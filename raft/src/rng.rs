//! A seeded, deterministic random number generator.

/// A splitmix64 generator. Not cryptographic, but sufficient for election timeouts and nonces.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Rng {
    state: u64,
}

impl Rng {
    pub(crate) fn new(seed: u64) -> Rng {
        Rng { state: seed }
    }

    /// Returns a number in `0..bound`; `bound` must not be 0. The modulo bias is less than `bound /
    /// 2^64`.
    pub(crate) fn below(&mut self, bound: u32) -> u32 {
        assert!(bound > 0, "bound must be positive");
        let drawn = self.next() % u64::from(bound);
        u32::try_from(drawn).expect("a value modulo a u32 fits in a u32")
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.state;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}
