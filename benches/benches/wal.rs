//! Benchmarks revd-wal against a baseline, called `floor` in the output. For appends, the baseline
//! overwrites existing space with the same bytes, using one write and one sync. For replay, the
//! baseline reads each record and verifies a checksum.

use std::fs::{File, OpenOptions};
use std::hint::black_box;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Barrier};
use std::thread;
use std::time::{Duration, Instant};

use benches::process::is_in_memory;
use criterion::{BatchSize, Criterion, Throughput};
use revd_disk::Real;
use revd_wal::{Options, Wal};

use crate::Bench;
use crate::write_group::WriteGroup;

/// The benchmarks of write throughput.
pub(crate) const WRITES: &[Bench] = &[append, push];

/// The other benchmarks of this module.
pub(crate) const BENCHES: &[Bench] = &[replay];

fn base() -> &'static Path {
    let base = Path::new(env!("CARGO_TARGET_TMPDIR"));
    assert!(!is_in_memory(base), "{} is in memory, where syncs are free", base.display());
    base
}

fn open(dir: &Path) -> Wal {
    Wal::open(Arc::new(Real::new()), dir, Options::default()).expect("a log").0
}

/// The background work of a server: prepares space, and releases old segments.
fn keep_up(wal: &Wal) {
    while wal.upkeep().expect("preallocation") {}
    wal.release_prefix(wal.bounds().1).expect("old segments are released");
}

/// A zero-filled file that is written circularly.
struct Floor {
    file: File,
    end: u64,
}

const FLOOR_BYTES: u64 = 64 << 20;

impl Floor {
    fn new(path: &Path) -> Floor {
        let file = OpenOptions::new().read(true).write(true).create_new(true).open(path);
        let file = file.expect("a new file");
        for at in (0..FLOOR_BYTES).step_by(1 << 20) {
            file.write_all_at(&[0; 1 << 20], at).expect("zeros");
        }
        file.sync_all().expect("zeros");
        Floor { file, end: 0 }
    }

    fn append(&mut self, bytes: &[u8]) {
        if self.end + bytes.len() as u64 > FLOOR_BYTES {
            self.end = 0;
        }
        self.file.write_all_at(bytes, self.end).expect("a write");
        self.file.sync_data().expect("a sync");
        self.end += bytes.len() as u64;
    }
}

/// Records per batch and bytes per record. `tools/rivals` has more sizes, and other WAL crates.
const CASES: [(usize, usize); 5] = [(1, 128), (8, 128), (64, 128), (1, 16 << 10), (64, 1 << 10)];

fn append(c: &mut Criterion) {
    let dir = tempfile::tempdir_in(base()).expect("a temporary directory");
    let wal = open(&dir.path().join("log"));
    // The initial preallocation must not count as writes of the first benchmark.
    keep_up(&wal);
    let mut floor = Floor::new(&dir.path().join("floor"));
    let mut group = WriteGroup::new(c, "wal/append");
    for (records, bytes) in CASES {
        let batch = vec![vec![0x5a_u8; bytes]; records];
        let flat = batch.concat();
        let case = format!("{records} x {bytes}");
        group.criterion.throughput(Throughput::Bytes(flat.len() as u64));
        group.bench(Some("floor"), &case, |b, payload| {
            b.iter(|| {
                payload.add(flat.len() as u64);
                floor.append(black_box(&flat));
            });
        });
        group.bench(Some("wal"), &case, |b, payload| {
            let next = || {
                payload.add(flat.len() as u64);
                keep_up(&wal);
                wal.bounds().1 + 1
            };
            let append = |next| wal.append(next, black_box(&batch)).expect("an append");
            b.iter_batched(next, append, BatchSize::PerIteration);
        });
    }
}

const APPENDERS: usize = 8;

/// The time for this number of batches when all threads append concurrently.
fn together(batches: u64, append: &(impl Fn() + Sync)) -> Duration {
    let each = batches.div_ceil(APPENDERS as u64);
    let barrier = Barrier::new(APPENDERS + 1);
    thread::scope(|scope| {
        let appender = || {
            barrier.wait();
            (0..each).for_each(|_| append());
        };
        let threads: Vec<_> = (0..APPENDERS).map(|_| scope.spawn(appender)).collect();
        barrier.wait();
        let start = Instant::now();
        threads.into_iter().for_each(|thread| thread.join().expect("an appender"));
        start.elapsed()
    })
}

fn push(c: &mut Criterion) {
    let dir = tempfile::tempdir_in(base()).expect("a temporary directory");
    let wal = open(dir.path());
    // The initial preallocation must not count as writes of the first benchmark.
    keep_up(&wal);
    let done = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            while !done.load(Ordering::Relaxed) {
                keep_up(&wal);
                thread::sleep(Duration::from_millis(2));
            }
        });
        let mut group = WriteGroup::new(c, "wal/push by 8");
        for (records, bytes) in CASES {
            let batch = vec![vec![0x5a_u8; bytes]; records];
            group.criterion.throughput(Throughput::Bytes((records * bytes) as u64));
            group.bench(None, format!("{records} x {bytes}"), |b, payload| {
                let push = || {
                    black_box(wal.push(&batch).expect("an append"));
                };
                b.iter_custom(|batches| {
                    let appended = batches.next_multiple_of(APPENDERS as u64);
                    payload.add(appended * (records * bytes) as u64);
                    together(batches, &push)
                });
            });
        }
        done.store(true, Ordering::Relaxed);
    });
}

const REPLAYED: usize = 128 << 20;

fn replay(c: &mut Criterion) {
    for bytes in [256, 4 << 10] {
        let mut group = c.benchmark_group(format!("wal/read {bytes}"));
        let dir = tempfile::tempdir_in(base()).expect("a temporary directory");
        let log = dir.path().join("log");
        let wal = open(&log);
        let batch = vec![vec![0x5a_u8; bytes]; (1 << 20) / bytes];
        for _ in 0..REPLAYED >> 20 {
            wal.push(&batch).expect("an append");
        }
        let path = dir.path().join("floor");
        std::fs::write(&path, vec![0x5a; REPLAYED]).expect("a file");
        group.throughput(Throughput::Bytes(REPLAYED as u64)).sample_size(10);
        group.bench_function("floor", |b| {
            let file = File::open(&path).expect("a file");
            let mut buffer = vec![0; 256 << 10];
            b.iter(|| {
                for at in (0..REPLAYED as u64).step_by(256 << 10) {
                    file.read_exact_at(&mut buffer, at).expect("a read");
                    for record in buffer.chunks(bytes) {
                        black_box(crc32fast::hash(record));
                    }
                }
            });
        });
        group.bench_function("replay, lent", |b| {
            b.iter(|| {
                let mut replay = wal.replay(1).expect("all entries");
                while let Some(entry) = replay.next_entry().expect("an entry") {
                    black_box(entry);
                }
            });
        });
        group.bench_function("replay, owned", |b| {
            b.iter(|| wal.replay(1).expect("all entries").for_each(|entry| drop(black_box(entry))));
        });
        drop(wal);
        group.bench_function("open", |b| b.iter(|| open(&log)));
        group.finish();
    }
}
