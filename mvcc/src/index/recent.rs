//! A log of recently created and deleted keys, which makes counting a range at a recent revision as
//! fast as at the newest revision.
//!
//! The key index counts the keys that exist now. The count at an older revision differs only by the
//! keys created or deleted since, so this log keeps the latest creations and deletions (*events*).
//! The newest events are in a short list, the *tail*. Older events are in blocks. Each block is
//! sorted by key, and stores running totals of creations minus deletions. To compute how many keys
//! a range has gained since a revision, each block after that revision is searched twice, once for
//! each end of the range. Only the tail and the block that contains that revision are scanned
//! linearly.
//!
//! The alternative is to keep a copy-on-write clone of the key index for each of several recent
//! revisions. That would need a single logarithmic search, but would retain a copy of nearly every
//! leaf written since. For 10,000 writes spread over a large map that is an estimated 30 MB,
//! compared with 0.5 MB for their events. Writes to existing keys cause no event at all.
//!
//! When there are too many events or bytes, the oldest block is dropped. Counting at a revision
//! before the end of that block then has to visit each key in the range. So does counting at a
//! revision from before the store was opened.

use std::sync::Arc;

use super::keys::Keys;

/// The number of events per block. The tail has fewer, and must stay short because the first write
/// after each publish copies it.
const BLOCK_EVENTS: usize = 128;
/// The maximum number of blocks.
const BLOCKS_MAX: usize = 512;
/// The maximum total size of the keys in the blocks.
const BYTES_MAX: usize = 4 << 20;

/// Created and deleted keys, in revision order. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct RecentChanges {
    /// All events after this revision are here.
    since: u64,
    blocks: Arc<[Arc<Block>]>,
    tail: Arc<Events>,
}

#[derive(Clone, Debug, Default)]
struct Events {
    keys: Keys,
    deltas: Vec<Delta>,
}

#[derive(Clone, Copy, Debug)]
struct Delta {
    main: u64,
    /// 1 if the key was created, -1 if it was deleted.
    gain: i64,
}

/// Events sorted by key.
#[derive(Debug)]
struct Block {
    events: Events,
    /// For each event, the sum of the gains before it; then the sum of all gains.
    sums: Vec<i64>,
    first: u64,
    last: u64,
}

impl RecentChanges {
    /// Creates an empty log that covers the changes after `revision`.
    pub(crate) fn since(revision: i64) -> Self {
        Self { since: u64::try_from(revision).unwrap_or(0), ..Self::default() }
    }

    /// Adds an event: revision `main` has created or deleted a key. Revisions must not decrease.
    pub(crate) fn push(&mut self, main: u64, key: &[u8], gain: i64) {
        if main < self.since {
            return;
        }
        let tail = Arc::make_mut(&mut self.tail);
        tail.keys.push(key);
        tail.deltas.push(Delta { main, gain });
        if tail.deltas.len() >= BLOCK_EVENTS {
            self.seal();
        }
    }

    fn seal(&mut self) {
        let tail = std::mem::take(&mut self.tail);
        let mut blocks = Vec::with_capacity(self.blocks.len() + 1);
        blocks.extend(self.blocks.iter().cloned());
        blocks.push(Arc::new(Block::new(&tail)));
        let mut bytes: usize = blocks.iter().map(|block| block.events.keys.bytes_len()).sum();
        let mut dropped = 0;
        while blocks.len() - dropped > BLOCKS_MAX || (bytes > BYTES_MAX && dropped < blocks.len()) {
            bytes -= blocks[dropped].events.keys.bytes_len();
            self.since = self.since.max(blocks[dropped].last);
            dropped += 1;
        }
        self.blocks = blocks.drain(dropped..).collect();
    }

    /// How much a range has grown since `revision`; without `end`, up to the last key. `None` if
    /// the revision is too old.
    pub(crate) fn growth(&self, revision: u64, start: &[u8], end: Option<&[u8]>) -> Option<i64> {
        if revision < self.since {
            return None;
        }
        let after = self.blocks.partition_point(|block| block.last <= revision);
        crate::work::add(self.blocks.len() - after);
        let blocks = self.blocks[after..].iter().map(|block| block.growth(revision, start, end));
        Some(blocks.sum::<i64>() + self.tail.growth(revision, start, end))
    }
}

impl Events {
    /// Computes the growth with a linear scan.
    fn growth(&self, revision: u64, start: &[u8], end: Option<&[u8]>) -> i64 {
        let is_inside = |key: &[u8]| key >= start && end.is_none_or(|end| key < end);
        let events = self.deltas.iter().enumerate();
        events
            .filter(|(at, delta)| delta.main > revision && is_inside(self.keys.get(*at)))
            .map(|(_, delta)| delta.gain)
            .sum()
    }
}

impl Block {
    fn new(tail: &Events) -> Self {
        let mut order: Vec<usize> = (0..tail.deltas.len()).collect();
        order.sort_by(|a, b| tail.keys.get(*a).cmp(tail.keys.get(*b)));
        let keys = Keys::with_capacity(tail.keys.bytes_len());
        let mut events = Events { keys, deltas: Vec::with_capacity(order.len()) };
        let mut sums = vec![0];
        for at in order {
            events.keys.push(tail.keys.get(at));
            events.deltas.push(tail.deltas[at]);
            sums.push(sums[sums.len() - 1] + tail.deltas[at].gain);
        }
        events.keys.shrink_to_fit();
        let main = |delta: Option<&Delta>| delta.map_or(0, |delta| delta.main);
        Self { events, sums, first: main(tail.deltas.first()), last: main(tail.deltas.last()) }
    }

    fn growth(&self, revision: u64, start: &[u8], end: Option<&[u8]>) -> i64 {
        if self.first <= revision {
            return self.events.growth(revision, start, end);
        }
        let from = self.events.keys.below(start);
        let to = end.map_or(self.events.keys.len(), |end| self.events.keys.below(end));
        if from < to { self.sums[to] - self.sums[from] } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected result of [`RecentChanges::growth`], from a plain list.
    fn expected(events: &[(u64, Vec<u8>, i64)], at: u64, start: &[u8], end: Option<&[u8]>) -> i64 {
        let is_inside = |key: &[u8]| key >= start && end.is_none_or(|end| key < end);
        let since = events.iter().filter(|(main, key, _)| *main > at && is_inside(key));
        since.map(|(_, _, gain)| gain).sum()
    }

    #[test]
    fn growth_equals_that_of_a_plain_list() {
        let (mut recent, mut events) = (RecentChanges::since(9), Vec::new());
        let mut state = 1_u64;
        let mut random = |bound: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) % bound
        };
        let mut kept = Vec::new();
        let mut main = 10;
        for step in 0..2_000 {
            main += random(3);
            let key = random(300).to_string().into_bytes();
            let gain = if random(2) == 0 { 1 } else { -1 };
            recent.push(main, &key, gain);
            events.push((main, key, gain));
            let (start, end) = (random(300).to_string(), random(300).to_string());
            let end = (step % 5 > 0).then_some(end.as_bytes());
            let at = 9 + random(main - 8);
            let found = recent.growth(at, start.as_bytes(), end);
            let wanted = expected(&events, at, start.as_bytes(), end);
            assert_eq!(found, Some(wanted), "step {step} at {at}: {start} to {end:?}");
            if step % 500 == 0 {
                kept.push((recent.clone(), events.clone()));
            }
        }
        assert_eq!(recent.growth(8, b"", None), None, "before the first");
        for (recent, events) in kept {
            assert_eq!(recent.growth(9, b"", None), Some(expected(&events, 9, b"", None)));
        }
    }

    #[test]
    fn both_limits_drop_the_oldest_block() {
        let mut recent = RecentChanges::since(0);
        let many = (BLOCK_EVENTS * (BLOCKS_MAX + 2)) as u64;
        for main in 1..=many {
            recent.push(main, b"k", 1);
        }
        let dropped = 2 * BLOCK_EVENTS as u64;
        assert_eq!(recent.growth(dropped - 1, b"", None), None);
        assert_eq!(recent.growth(dropped, b"", None), Some((many - dropped) as i64));
        let long = vec![b'x'; BYTES_MAX / BLOCK_EVENTS / 3];
        for main in many + 1..=many + 4 * BLOCK_EVENTS as u64 {
            recent.push(main, &long, 1);
        }
        let dropped = many + BLOCK_EVENTS as u64;
        assert_eq!(recent.growth(dropped - 1, b"", None), None);
        assert_eq!(recent.growth(dropped, b"", None), Some(3 * BLOCK_EVENTS as i64));
    }
}
