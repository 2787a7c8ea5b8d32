//! Benchmark groups that also measure write amplification: the bytes written to disk for each byte
//! of payload.

use std::cell::Cell;
use std::fmt::Display;

use benches::last_run::save_amplification;
use benches::usage::written_bytes;
use criterion::measurement::WallTime;
use criterion::{Bencher, BenchmarkGroup, BenchmarkId, Criterion};

/// Counts the payload bytes of one benchmark.
#[derive(Default)]
pub(crate) struct Payload(Cell<u64>);

impl Payload {
    pub(crate) fn add(&self, bytes: u64) {
        self.0.update(|sum| sum + bytes);
    }
}

/// A group of benchmarks that write to disk. Dropping it finishes the group.
pub(crate) struct WriteGroup<'a> {
    pub(crate) criterion: BenchmarkGroup<'a, WallTime>,
    /// The process that writes; by default this one.
    pub(crate) process: u32,
    name: &'static str,
}

impl<'a> WriteGroup<'a> {
    pub(crate) fn new(c: &'a mut Criterion, name: &'static str) -> Self {
        Self { criterion: c.benchmark_group(name), process: std::process::id(), name }
    }

    /// Runs a benchmark. Writes count even if they are not timed, as those of checkpoints are not.
    pub(crate) fn bench(
        &mut self,
        function: Option<&str>,
        parameter: impl Display,
        mut routine: impl FnMut(&mut Bencher<'_>, &Payload),
    ) {
        let (id, name) = match function {
            Some(function) => {
                (BenchmarkId::new(function, &parameter), format!("{function}/{parameter}"))
            }
            None => (BenchmarkId::from_parameter(&parameter), parameter.to_string()),
        };
        let (payload, mut before, mut after) = (Payload::default(), None, None);
        // The counter is read inside the closure, to exclude the reports that criterion writes.
        self.criterion.bench_function(id, |b| {
            before = before.or_else(|| written_bytes(self.process).ok());
            routine(b, &payload);
            after = written_bytes(self.process).ok();
        });
        // A filter may have skipped the benchmark, and a kernel may have no I/O accounting.
        if let Some((before, after)) = before.zip(after) {
            let ratio = (after - before) as f64 / payload.0.get() as f64;
            save_amplification(&crate::output_dir(), &format!("{}/{name}", self.name), ratio)
                .expect("the build directory is writable");
        }
    }
}
