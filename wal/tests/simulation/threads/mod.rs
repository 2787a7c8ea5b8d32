//! Concurrency tests: threads append faster than `Wal::maintain` zero-fills space, while other
//! threads read entries and remove old ones. No acknowledged entry may ever be overwritten.

mod jitter;
mod load;
mod planted;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use jitter::with_jitter;
use load::Load;
use revd_disk::{Disk, Real, Sim};
use revd_wal::{Options, Wal};

/// The time that each disk is under load. The test takes longer if the machine is busy.
const TIME: Duration = Duration::from_secs(2);

fn open(disk: &Arc<dyn Disk>, dir: &Path, seed: u64) -> Wal {
    let mut options = Options::default();
    options.salt_seed = seed;
    options.segment_bytes = 4 << 20;
    options.fill_ahead_bytes = 3 << 20;
    Wal::open(Arc::clone(disk), dir, options).unwrap().0
}

/// Puts a log under load, and opens it again.
fn stress(disk: impl Disk + 'static, dir: &Path) {
    let seed = std::env::var("SEED").map_or_else(|_| rand_seed(), |seed| seed.parse().unwrap());
    println!("SEED={seed}");
    let disk: Arc<dyn Disk> = Arc::new(with_jitter(disk, seed));
    let wal = open(&disk, dir, seed);
    let load = Load::new(seed);
    let done = load.run(&wal, TIME).unwrap_or_else(|found| panic!("SEED={seed}: {found}"));
    println!("{done:?}, {:?}", wal.stats());
    drop(wal);
    let wal = open(&disk, dir, seed);
    load.check(&wal).unwrap_or_else(|found| panic!("SEED={seed}, opened again: {found}"));
}

/// A seed does not repeat the order of the threads, so each run may have a new one.
fn rand_seed() -> u64 {
    std::time::UNIX_EPOCH.elapsed().unwrap().as_nanos() as u64
}

#[test]
fn nothing_is_overwritten_on_a_real_disk() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    stress(Real::new(), dir.path());
}

#[test]
fn nothing_is_overwritten_on_a_simulated_disk() {
    stress(Sim::new(1), Path::new("/log"));
}
