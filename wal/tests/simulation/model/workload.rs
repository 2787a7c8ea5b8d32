//! Generates random sequences of WAL operations.

use std::sync::Arc;

use revd_sim::Chance;
use revd_wal::Options;

/// One call of a log. Positions are relative, so that each step is possible in any log.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    /// Appends one batch.
    Append(Vec<Arc<[u8]>>),
    /// Pushes one batch, as the only member of its group.
    Push(Vec<Arc<[u8]>>),
    /// Keeps this percentage of the entries, and truncates the rest.
    Truncate(u64),
    /// Releases this percentage of the entries. A percentage above 100 is an index beyond the last
    /// entry.
    Release(u64),
    /// Empties the log, and skips this many indexes.
    Reset(u64),
    /// One step of maintenance.
    Maintain,
    /// Closes the log and opens it again.
    Reopen,
}

/// Options with small segments, so that a log uses many. The seed varies them.
pub(crate) fn options(seed: u64) -> Options {
    let mut random = Chance::new(seed ^ 0x6f70_7469);
    let mut options = Options::default();
    options.segment_bytes = random.pick(&[16 << 10, 32 << 10, 32 << 10, 64 << 10, 128 << 10]);
    options.fill_ahead_bytes = random.pick(&[8 << 10, 16 << 10, 48 << 10]);
    options.spares_max = random.pick(&[0, 1, 2]);
    options.salt_seed = random.below(3);
    options.first_segment_bytes = random.pick(&[None, None, Some(16 << 10)]);
    options.spares_min = random.pick(&[0, 0, 2]);
    options.owner = *b"a store in tests";
    options
}

/// Random steps of all kinds. If `long` is set, a few batches need several writes.
pub(crate) fn workload(seed: u64, steps: usize, long: bool) -> Vec<Step> {
    let mut random = Chance::new(seed);
    (0..steps)
        .map(|_| match random.below(24) {
            0 | 1 => Step::Truncate(random.below(101)),
            2..=4 => Step::Release(random.below(130)),
            5 if random.below(2) == 0 => Step::Reset(1 + random.below(40)),
            5..=8 => Step::Maintain,
            9 if random.below(3) == 0 => Step::Reopen,
            10 if long && random.below(3) == 0 => {
                Step::Append((0..4).map(|_| entry(&mut random, 400 << 10)).collect())
            }
            10..=14 => Step::Push(entries(&mut random)),
            _ => Step::Append(entries(&mut random)),
        })
        .collect()
}

fn entries(random: &mut Chance) -> Vec<Arc<[u8]>> {
    let bound = random.pick(&[0, 1, 300, 300, 300, 4000, 4000, 9000, 30_000]);
    let count = 1 + random.below(if bound > 5000 { 2 } else { 8 });
    (0..count).map(|_| entry(random, bound)).collect()
}

fn entry(random: &mut Chance, bound: u64) -> Arc<[u8]> {
    let len = random.below(bound + 1) as usize;
    random.bytes(len).into()
}
