//! A cache of recently verified JWTs. A hit costs one hash instead of a signature verification.

use std::collections::HashMap;

use parking_lot::RwLock;

use super::claims::TimedClaims;

/// The capacity of each of the cache's two generations.
const GENERATION_TOKENS_MAX: usize = 4_096;

/// SHA-256 of a token.
type Hash = [u8; 32];

/// The claims of correctly signed tokens. It is keyed by hash, so that it holds no usable token.
#[derive(Default)]
pub(super) struct TokenCache(RwLock<Generations>);

/// When the newer generation is full, it replaces the older one. This evicts the oldest tokens
/// without tracking the age of each.
#[derive(Default)]
struct Generations {
    newer: HashMap<Hash, TimedClaims>,
    older: HashMap<Hash, TimedClaims>,
}

impl TokenCache {
    /// The claims of the token with this hash.
    pub(super) fn get(&self, hash: &[u8]) -> Option<TimedClaims> {
        let generations = self.0.read();
        generations.newer.get(hash).or_else(|| generations.older.get(hash)).cloned()
    }

    pub(super) fn insert(&self, hash: &[u8], claims: TimedClaims) {
        let hash = hash.try_into().expect("SHA-256 has 32 bytes");
        let mut generations = self.0.write();
        if generations.newer.len() >= GENERATION_TOKENS_MAX {
            generations.older = std::mem::take(&mut generations.newer);
        }
        generations.newer.insert(hash, claims);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_keeps_the_newest_tokens_in_at_most_two_generations() {
        let cache = TokenCache::default();
        let hash = |number: usize| {
            let mut hash = [0; 32];
            hash[..8].copy_from_slice(&number.to_le_bytes());
            hash
        };
        let claims = TimedClaims::parse(br#"{"username":"a","revision":1}"#).unwrap();
        for number in 0..3 * GENERATION_TOKENS_MAX {
            cache.insert(&hash(number), claims.clone());
            assert!(cache.get(&hash(number)).is_some(), "{number}");
            let generations = cache.0.read();
            assert!(
                generations.newer.len() + generations.older.len() <= 2 * GENERATION_TOKENS_MAX,
                "{number}"
            );
        }
        assert!(cache.get(&hash(0)).is_none());
        assert!(cache.get(&hash(2 * GENERATION_TOKENS_MAX)).is_some());
    }
}
