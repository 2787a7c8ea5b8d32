//! Groups of write benchmarks. They also count the bytes that the device writes, and measure a
//! plain write and sync beside each durable one.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use criterion::{Criterion, SamplingMode, Throughput};
use revd_measure::results::Writes;
use revd_measure::space::SpaceMeter;
use revd_measure::volume::Volume;

use super::baseline::{self, PlainFile};
use super::{cargo, data_dir, output_dir};

thread_local! {
    /// The write sizes whose baseline this process has measured.
    static BASELINES: RefCell<BTreeSet<u64>> = RefCell::default();
}

/// When a write reaches the disk.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Durability {
    /// Before it completes.
    Synced,
    /// With a later checkpoint.
    Deferred,
    /// The benchmark uses no disk.
    Never,
}

pub(crate) struct WriteGroup<'a> {
    criterion: &'a mut Criterion,
    name: &'static str,
    /// The group's heading in the summary.
    description: &'static str,
    durability: Durability,
}

impl<'a> WriteGroup<'a> {
    pub(crate) fn new(
        criterion: &'a mut Criterion,
        name: &'static str,
        durability: Durability,
        description: &'static str,
    ) -> Self {
        Self { criterion, name, description, durability }
    }

    /// Runs a benchmark whose iteration is a batch of `writes` writes of `write_bytes` each.
    /// `routine` runs a number of iterations, and returns their time. `setup` runs only if the
    /// benchmark is selected, and its writes do not count.
    pub(crate) fn bench<S>(
        &mut self,
        case: &str,
        writes: u64,
        write_bytes: u64,
        setup: impl Fn() -> S,
        routine: impl FnMut(&mut S, u64) -> Duration,
    ) {
        self.bench_with_space(case, writes, write_bytes, || (setup(), None), routine);
    }

    /// Like [`WriteGroup::bench`]. The summary shows the space that the meter of `setup` measures.
    pub(crate) fn bench_with_space<S>(
        &mut self,
        case: &str,
        writes: u64,
        write_bytes: u64,
        setup: impl Fn() -> (S, Option<SpaceMeter>),
        mut routine: impl FnMut(&mut S, u64) -> Duration,
    ) {
        let volume = Volume::of(&data_dir()).expect("the data directory exists");
        let (bytes, mut started, mut payload) = (writes * write_bytes, None, 0);
        let (mut written, mut space) = (f64::NAN, None);
        let mut group = self.criterion.benchmark_group(self.name);
        // With samples of equal length, each has its share of the periodic work.
        group.sampling_mode(SamplingMode::Flat).sample_size(10);
        group.throughput(Throughput::ElementsAndBytes { elements: writes, bytes });
        group.bench_function(case, |b| {
            let ((state, meter), before, start) =
                started.get_or_insert_with(|| (setup(), volume.written_bytes(), Instant::now()));
            b.iter_custom(|iterations| {
                payload += iterations * bytes;
                routine(state, iterations)
            });
            space = meter.as_ref().map(|it| it.since(*start).expect("the store's directory"));
            // Afterwards, the counter would include the reports that criterion writes.
            if self.durability != Durability::Never {
                written = volume.written_since(*before);
            }
        });
        group.finish();
        if started.take().is_none() {
            return;
        }

        let is_synced = self.durability == Durability::Synced;
        let properties = Writes {
            description: self.description.to_owned(),
            is_durable: is_synced && !volume.is_in_memory(),
            baseline: is_synced.then(|| format!("{}/{bytes} B", baseline::GROUP)),
            amplification: written / payload as f64,
            megabytes: space.map_or(f64::NAN, |space| space.megabytes()),
            is_growing: space.is_some_and(|space| space.is_growing),
            setup: format!("{}, {volume}", cargo::profile()),
        };
        let name = format!("{}/{case}", self.name);
        properties.save(&output_dir(), &name).expect("the target directory is writable");
        if is_synced && BASELINES.with_borrow_mut(|measured| measured.insert(bytes)) {
            measure_baseline(self.criterion, bytes);
        }
    }
}

fn measure_baseline(c: &mut Criterion, bytes: u64) {
    let mut group = WriteGroup::new(c, baseline::GROUP, Durability::Synced, baseline::DESCRIPTION);
    let batch = vec![0x5a; bytes as usize];
    let create = || PlainFile::new(batch.len()).expect("a file for the baseline");
    group.bench(&format!("{bytes} B"), 1, bytes, create, |file, iterations| {
        timed(iterations, || file.append(&batch).expect("a write and a sync"))
    });
}

/// The time that this number of calls takes.
pub(crate) fn timed(calls: u64, mut call: impl FnMut()) -> Duration {
    let start = Instant::now();
    (0..calls).for_each(|_| call());
    start.elapsed()
}
