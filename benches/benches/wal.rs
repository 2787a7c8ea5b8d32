//! Benchmarks of revd-wal. The baseline for replay, called `floor` in the output, reads each record
//! from a plain file and verifies a checksum.

use std::fs::File;
use std::hint::black_box;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use criterion::{Criterion, Throughput};
use revd_disk::Real;
use revd_wal::{Options, Wal};
use tempfile::TempDir;

use crate::Bench;
use crate::harness::{Durability, WriteGroup, scratch, timed};

/// The benchmarks of write throughput.
pub(crate) const WRITES: &[Bench] = &[append, push];

/// The other benchmarks of this module.
pub(crate) const BENCHES: &[Bench] = &[replay];

fn open(dir: &Path) -> Wal {
    Wal::open(Arc::new(Real::new()), dir, Options::default()).expect("a log").0
}

/// The background work of a server: prepares space, and releases old segments.
fn keep_up(wal: &Wal) {
    // Concurrent appends can keep adding work, which must not delay the release.
    let _ = (0..16).all(|_| wal.maintain().expect("preallocation"));
    wal.release_segments_before(wal.bounds().1).expect("old segments are released");
}

/// A WAL in its steady state, in which it reuses released segments instead of filling new ones.
fn recycling() -> (Wal, TempDir) {
    let dir = scratch();
    let (wal, mebibyte) = (open(dir.path()), [vec![0x5a_u8; 1 << 20]]);
    for _ in 0..WARM_UP_MIB {
        wal.push(&mebibyte).expect("an append");
        keep_up(&wal);
    }
    (wal, dir)
}

const WARM_UP_MIB: usize = 160;

/// Records per batch and bytes per record. `tools/rivals` has more sizes, and other WAL crates.
const CASES: [(u64, u64); 5] = [(1, 128), (8, 128), (64, 128), (1, 16 << 10), (64, 1 << 10)];

fn each_case(mut group: WriteGroup<'_>, routine: fn(&Wal, &[Vec<u8>], u64) -> Duration) {
    for (records, bytes) in CASES {
        let batch = vec![vec![0x5a_u8; bytes as usize]; records as usize];
        let case = format!("{records} x {bytes} B");
        group.bench(&case, records, bytes, recycling, |(wal, _), n| routine(wal, &batch, n));
    }
}

fn append(c: &mut Criterion) {
    let description = "WAL: one thread appends batches (records x size)";
    let group = WriteGroup::new(c, "wal/append", Durability::Synced, description);
    each_case(group, |wal, batch, batches| {
        let append = |_| {
            keep_up(wal);
            let next = wal.bounds().1 + 1;
            timed(1, || wal.append(next, black_box(batch)).expect("an append"))
        };
        (0..batches).map(append).sum()
    });
}

fn push(c: &mut Criterion) {
    let description = "WAL: 8 threads append batches, and share syncs";
    let group = WriteGroup::new(c, "wal/push by 8", Durability::Synced, description);
    each_case(group, |wal, batch, batches| {
        let (start, started) = (Instant::now(), AtomicU64::new(0));
        let appender = || {
            while started.fetch_add(1, Ordering::Relaxed) < batches {
                wal.push(batch).expect("an append");
            }
            start.elapsed()
        };
        thread::scope(|scope| {
            let threads = [(); 8].map(|()| scope.spawn(appender));
            while !threads.iter().all(|thread| thread.is_finished()) {
                keep_up(wal);
                thread::sleep(Duration::from_millis(2));
            }
            let times = threads.into_iter().map(|thread| thread.join().expect("an appender"));
            times.max().unwrap_or_default()
        })
    });
}

const REPLAYED: usize = 128 << 20;

fn replay(c: &mut Criterion) {
    for bytes in [256, 4 << 10] {
        let mut group = c.benchmark_group(format!("wal/read a log of {bytes} B entries"));
        let dir = scratch();
        let log = dir.path().join("log");
        let wal = open(&log);
        let batch = vec![vec![0x5a_u8; bytes]; (1 << 20) / bytes];
        for _ in 0..REPLAYED >> 20 {
            wal.push(&batch).expect("an append");
        }
        let path = dir.path().join("floor");
        std::fs::write(&path, vec![0x5a; REPLAYED]).expect("a file");
        group.throughput(Throughput::Bytes(REPLAYED as u64)).sample_size(10);
        group.bench_function("plain file", |b| {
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
        group.bench_function("without copying", |b| {
            b.iter(|| {
                let mut replay = wal.replay(1).expect("all entries");
                while let Some(entry) = replay.next_entry().expect("an entry") {
                    black_box(entry);
                }
            });
        });
        group.bench_function("with copying", |b| {
            b.iter(|| wal.replay(1).expect("all entries").for_each(|entry| drop(black_box(entry))));
        });
        drop(wal);
        group.bench_function("open", |b| b.iter(|| open(&log)));
        group.finish();
    }
}
