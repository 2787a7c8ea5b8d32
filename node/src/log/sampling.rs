//! Log sampling: for each callsite, the first 100 lines in a second are written, then every 100th.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::{Duration, Instant};

/// In each period, a callsite's first `INITIAL_LINES` lines are written, and then one in every
/// `SAMPLE_EVERY_LINES`.
const INITIAL_LINES: u64 = 100;
const SAMPLE_EVERY_LINES: u64 = 100;
const PERIOD: Duration = Duration::from_secs(1);

/// Counts lines for each callsite. The number of callsites bounds its memory.
#[derive(Debug)]
pub(crate) struct Sampler<K> {
    counts: HashMap<K, (Instant, u64)>,
}

impl<K: Hash + Eq> Sampler<K> {
    pub(crate) fn new() -> Sampler<K> {
        Sampler { counts: HashMap::new() }
    }

    /// Counts a line, and returns whether to write it.
    pub(crate) fn admits(&mut self, callsite: K, now: Instant) -> bool {
        let (since, count) = self.counts.entry(callsite).or_insert((now, 0));
        if now.saturating_duration_since(*since) >= PERIOD {
            (*since, *count) = (now, 0);
        }
        *count += 1;
        *count <= INITIAL_LINES || (*count - INITIAL_LINES).is_multiple_of(SAMPLE_EVERY_LINES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_flooding_callsite_is_sampled() {
        let (mut sampler, now) = (Sampler::new(), Instant::now());
        let admitted = (0..1000).filter(|_| sampler.admits("a", now)).count();
        assert_eq!(admitted, 109);
        assert!(sampler.admits("b", now));
        assert!(sampler.admits("a", now + PERIOD));
    }
}
