//! Enables deliberate bugs in the WAL, to show that the concurrent workload detects them. The WAL's
//! internal assertions are disabled, so that the workload's own checks must find each bug.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use revd_disk::{Disk, Sim};
use revd_wal::Bug::{self, *};

use crate::threads::jitter::with_jitter;
use crate::threads::load::Load;
use crate::threads::open;

/// Each bug, and the symptom that the workload must detect. To add a bug, add a variant to the
/// log's `Bug`, check `planted.is(…)` where the bug belongs, and add a line here.
const PLANTED: [(Bug, &str); 2] = [
    (TakeRoomBesideZeros, "zeros in the place of an entry"),
    (ReuseWhileRead, "a reader that meets another segment"),
];

/// The number of runs within which a bug must be found.
const SEEDS: u64 = 20;

fn find(bug: Bug, seed: u64) -> Option<String> {
    let disk: Arc<dyn Disk> = Arc::new(with_jitter(Sim::new(seed), seed));
    let mut wal = open(&disk, Path::new("/log"), seed);
    wal.plant(bug);
    Load::new(seed).run(&wal, Duration::from_secs(1)).err()
}

#[test]
fn planted_bugs_are_found() {
    for (bug, why) in PLANTED {
        let found = (0..SEEDS).find_map(|seed| Some((seed, find(bug, seed)?)));
        let (seed, found) = found.unwrap_or_else(|| panic!("{bug:?} was missed, expected {why}"));
        println!("{bug:?}: seed {seed}: {found}");
    }
}
