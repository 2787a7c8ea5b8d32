//! The disk space of a store over time. A write rate lasts only if that space is level: a store
//! whose space grows has left work for later.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use crate::volume::SECTOR_BYTES;

/// At 500 MB/s, this misses at most 10 MB of a peak.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

/// Space is level if a peak exceeds the earlier ones by at most this factor.
const GROWTH_MAX: f64 = 1.1;

/// A warm-up ends when this many rounds together have left the space level. An LSM tree can go
/// through one round without a compaction, and so without a peak.
const LEVEL_ROUNDS: usize = 2;
const ROUNDS_MAX: usize = 12;

type Sample = (Instant, u64);

/// Samples the space of a directory on a thread of its own, until it is dropped.
#[derive(Debug)]
pub struct SpaceMeter {
    dir: PathBuf,
    samples: Arc<Mutex<Vec<Sample>>>,
    has_failed_warm_up: bool,
}

/// The space of a directory during a measurement.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Space {
    /// The most space in each tenth of the time, in MB.
    pub tenths: [f64; 10],
    /// Whether the second half took over 10% more space than any time before it, or the warm-up
    /// has reached its limit.
    pub is_growing: bool,
}

impl SpaceMeter {
    /// Starts to sample `dir`.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn start(dir: &Path) -> io::Result<Self> {
        let samples = Arc::new(Mutex::new(vec![(Instant::now(), allocated_bytes(dir)?)]));
        let (shared, path) = (Arc::downgrade(&samples), dir.to_owned());
        thread::Builder::new().name("space-meter".to_owned()).spawn(move || {
            // A lasting error also fails the caller's next reading.
            while shared.upgrade().map(|samples| sample(&path, &samples).is_ok()).is_some() {
                thread::sleep(SAMPLE_INTERVAL);
            }
        })?;
        Ok(Self { dir: dir.to_owned(), samples, has_failed_warm_up: false })
    }

    /// Repeats `round` until the space is level, or 12 times. A round should write at least as
    /// much as the store keeps.
    ///
    /// # Errors
    /// If a round fails, or the directory cannot be read.
    pub fn warm_up<E: From<io::Error>>(
        &mut self,
        mut round: impl FnMut() -> Result<(), E>,
    ) -> Result<(), E> {
        let mut peaks = vec![most(&sample(&self.dir, &self.samples)?)];
        for _ in 0..ROUNDS_MAX {
            round()?;
            let peak = most(&sample(&self.dir, &self.samples)?);
            if peaks.iter().nth_back(LEVEL_ROUNDS - 1).is_some_and(|it| peak <= it * GROWTH_MAX) {
                return Ok(());
            }
            peaks.push(peak);
        }
        self.has_failed_warm_up = true;
        Ok(())
    }

    /// The space from `start` until now.
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn since(&self, start: Instant) -> io::Result<Space> {
        let space = Space::of(&sample(&self.dir, &self.samples)?, start);
        Ok(Space { is_growing: space.is_growing || self.has_failed_warm_up, ..space })
    }
}

impl Space {
    /// The most space at any time, in MB.
    pub fn megabytes(&self) -> f64 {
        self.tenths.into_iter().fold(0.0, f64::max)
    }

    fn of(samples: &[Sample], start: Instant) -> Self {
        let time = samples.last().map_or(Duration::ZERO, |(end, _)| *end - start);
        let until = |tenth: usize| {
            samples.partition_point(|(at, _)| *at <= start + time * tenth as u32 / 10)
        };
        // A tenth begins with the sample before it, since it may have none of its own.
        let tenths =
            std::array::from_fn(|n| most(&samples[until(n).saturating_sub(1)..until(n + 1)]));
        let (earlier, second_half) = samples.split_at(until(5));
        Self { tenths, is_growing: most(second_half) > most(earlier) * GROWTH_MAX }
    }
}

/// Adds a sample, and returns all of them, in the order of their times.
fn sample<'a>(
    dir: &Path,
    samples: &'a Mutex<Vec<Sample>>,
) -> io::Result<MutexGuard<'a, Vec<Sample>>> {
    let mut samples = samples.lock().expect("nothing panics with the lock");
    samples.push((Instant::now(), allocated_bytes(dir)?));
    Ok(samples)
}

/// In MB.
fn most(samples: &[Sample]) -> f64 {
    samples.iter().map(|(_, bytes)| *bytes).max().unwrap_or(0) as f64 / 1e6
}

/// The bytes of the blocks that the files in and below a directory take.
///
/// # Errors
/// If a directory cannot be read.
pub fn allocated_bytes(dir: &Path) -> io::Result<u64> {
    let bytes = |entry: io::Result<fs::DirEntry>| {
        let entry = entry?;
        let metadata = entry.metadata()?;
        let below = if metadata.is_dir() { allocated_bytes(&entry.path())? } else { 0 };
        Ok(metadata.blocks() * SECTOR_BYTES + below)
    };
    // An open store removes files at any time.
    let is_removed = |error: &io::Error| error.kind() == io::ErrorKind::NotFound;
    fs::read_dir(dir)?.map(bytes).filter(|it| !it.as_ref().is_err_and(is_removed)).sum()
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    /// One sample per second. The measurement starts with the second one.
    fn space(megabytes: &[u64]) -> Space {
        let zero = Instant::now();
        let at = |second| zero + Duration::from_secs(second);
        let samples = (0..).zip(megabytes).map(|(second, it)| (at(second), it * 1_000_000));
        Space::of(&Vec::from_iter(samples), at(1))
    }

    #[test]
    fn space_grows_if_the_second_half_exceeds_all_earlier_peaks() {
        assert!(space(&[100, 100, 110, 120, 130, 140]).is_growing);
        assert!(!space(&[100, 100, 140, 100, 150, 100]).is_growing);
        assert!(!space(&[140, 100, 110, 120, 130, 140]).is_growing);
    }

    #[test]
    fn the_tenths_cover_the_measurement_and_not_the_warm_up() {
        let space = space(&[900, 10, 50, 20]);
        assert_eq!(space.tenths, [10.0, 10.0, 10.0, 10.0, 50.0, 50.0, 50.0, 50.0, 50.0, 50.0]);
        assert_eq!(space.megabytes(), 50.0);
    }

    /// The number of rounds if the first ones each double the space, and the verdict afterwards.
    fn warm_up(growing_rounds: usize) -> (usize, bool) {
        let (dir, mut rounds) = (tempfile::tempdir().unwrap(), 0);
        fs::create_dir(dir.path().join("below")).unwrap();
        let mut meter = SpaceMeter::start(dir.path()).unwrap();
        let round = || {
            rounds += 1;
            let mut file = fs::File::create(dir.path().join(format!("below/{rounds}")))?;
            // Random, because some file systems compress.
            let mut random = fs::File::open("/dev/urandom")?.take(4096 << rounds);
            if rounds <= growing_rounds {
                io::copy(&mut random, &mut file)?;
            }
            file.sync_all()
        };
        meter.warm_up(round).unwrap();
        (rounds, meter.since(Instant::now()).unwrap().is_growing)
    }

    #[test]
    fn a_warm_up_lasts_until_the_space_is_level_or_marks_it_as_growing() {
        assert_eq!(warm_up(4), (4 + LEVEL_ROUNDS, false));
        assert_eq!(warm_up(usize::MAX), (ROUNDS_MAX, true));
    }
}
