//! Tests of the disk space that a WAL takes, and of the bytes that it writes.

use std::path::Path;
use std::sync::Arc;

use revd_disk::{BLOCK, Disk, Effect, Fault, Open, Operation, Sim};
use revd_wal::{End, Error, Options, Wal};

const DIR: &str = "/data/wal";
const FIRST_BYTES: u64 = 128 << 10;
const SEGMENT_BYTES: u64 = 256 << 10;

fn options() -> Options {
    let mut options = Options::default();
    options.segment_bytes = SEGMENT_BYTES;
    options.first_segment_bytes = Some(FIRST_BYTES);
    options.fill_ahead_bytes = 32 << 10;
    (options.spares_min, options.spares_max) = (2, 8);
    options
}

fn open(disk: &Sim, options: Options) -> Wal {
    let (wal, recovery) = Wal::open(Arc::new(disk.clone()), Path::new(DIR), options).unwrap();
    assert_eq!(recovery.end, End::Clean);
    wal
}

fn file_lengths(disk: &Sim) -> Vec<u64> {
    let open = |name| disk.open(&Path::new(DIR).join(name), Open::read()).unwrap();
    let names = disk.list(Path::new(DIR)).unwrap();
    let segments = names.iter().filter(|name| !name.starts_with("state."));
    segments.map(|name| open(name).len().unwrap()).collect()
}

/// Appends batches of one block, and releases them in bursts. Returns the number of maintenance
/// steps.
fn run(wal: &Wal, batches: usize) -> usize {
    let mut steps = 0;
    for _ in 0..batches {
        let index = wal.push(&["entry"]).unwrap();
        if index.is_multiple_of(150) {
            wal.release_segments_before(index - 100).unwrap();
        }
        while wal.maintain().unwrap() {
            steps += 1;
        }
    }
    steps
}

#[test]
fn a_spare_that_cannot_be_read_is_removed() {
    let disk = Sim::new(1);
    let wal = open(&disk, options());
    run(&wal, 300);
    disk.inject(Fault::new(Operation::Read, Effect::Io).on(".spare"));
    let failure = (0..1_000).find_map(|_| wal.push(&["entry"]).err());
    let Some(Error::Disk(error)) = failure else { panic!("no spare was read: {failure:?}") };
    assert!(!disk.exists(error.path()).unwrap(), "{error}");
}

#[test]
fn a_new_or_reset_log_takes_only_its_first_segment() {
    let disk = Sim::new(1);
    let wal = open(&disk, options());
    run(&wal, 2);
    assert_eq!(file_lengths(&disk), [FIRST_BYTES]);
    wal.reset(10).unwrap();
    run(&wal, 2);
    assert_eq!(file_lengths(&disk), [FIRST_BYTES]);
}

#[test]
fn zero_filling_pauses_while_batches_are_long() {
    let mut options = Options::default();
    (options.segment_bytes, options.fill_ahead_bytes) = (4 << 20, 1 << 20);
    let wal = open(&Sim::new(1), options);
    let zeros_for_batches_of = |bytes: usize| {
        let before = wal.bytes_written().zeros;
        for _ in 0..32 {
            wal.push(&[vec![1; bytes]]).unwrap();
            while wal.maintain().unwrap() {}
        }
        wal.bytes_written().zeros - before
    };
    assert!(zeros_for_batches_of(256 << 10) > 0, "the first batches do not make an average");
    assert_eq!(zeros_for_batches_of(256 << 10), 0);
    assert!(zeros_for_batches_of(100) > 0);
}

#[test]
fn a_steady_log_is_not_zero_filled_even_after_a_restart() {
    let disk = Sim::new(1);
    let wal = open(&disk, options());
    run(&wal, 5000);
    assert_eq!(run(&wal, 1000), 0);
    drop(wal);
    assert_eq!(run(&open(&disk, options()), 1000), 0);
}

#[test]
fn a_short_batch_changes_one_block_of_a_recycled_segment() {
    let disk = Sim::new(1);
    let wal = open(&disk, options());
    run(&wal, 1000);
    let names = disk.list(Path::new(DIR)).unwrap();
    let newest = Path::new(DIR).join(names.iter().rfind(|name| name.ends_with(".wal")).unwrap());
    let read = || {
        let mut bytes = vec![0; SEGMENT_BYTES as usize];
        disk.open(&newest, Open::read()).unwrap().read_exact_at(&mut bytes, 0).unwrap();
        bytes
    };
    let before = read();
    run(&wal, 1);
    assert_eq!(before.chunks(BLOCK).zip(read().chunks(BLOCK)).filter(|(a, b)| a != b).count(), 1);
}

#[test]
fn maintenance_reports_a_full_disk_while_the_available_bytes_can_still_be_appended() {
    let disk = Sim::new(1);
    let wal = open(&disk, options());
    run(&wal, 10);
    disk.inject(Fault::new(Operation::Allocate, Effect::Full));
    while wal.maintain().is_ok() {
        wal.push(&["entry"]).unwrap();
    }
    let available = wal.stats().available_bytes;
    assert!(available > SEGMENT_BYTES, "{available}");
    disk.inject(Fault::new(Operation::Allocate, Effect::Full));
    for _ in 0..available / BLOCK as u64 {
        wal.push(&["entry"]).unwrap();
    }
    assert!(wal.push(&["entry"]).unwrap_err().is_full());
}

#[test]
fn a_log_converges_to_another_segment_length_in_both_directions() {
    let mut large = Options::default();
    large.segment_bytes = 4 * SEGMENT_BYTES;
    large.fill_ahead_bytes = 2 * large.segment_bytes;
    let disk = Sim::new(1);
    for (round, options) in (0..).zip([large.clone(), options(), large]) {
        let wal = open(&disk, options.clone());
        assert_eq!(wal.bounds().1, round * 1000);
        wal.verify().unwrap();
        run(&wal, 1000);
        assert!(wal.stats().spares > 0);
        assert!(file_lengths(&disk).iter().all(|len| *len == options.segment_bytes));
    }
}

#[test]
fn a_purge_leaves_no_earlier_entry_in_any_file() {
    let disk = Sim::new(1);
    disk.create_dir(Path::new("/data")).unwrap();
    let wal = open(&disk, options());
    let has_entry = |name: &String| {
        let file = disk.open(&Path::new(DIR).join(name), Open::read()).unwrap();
        let mut bytes = vec![0; file.len().unwrap() as usize];
        file.read_at(&mut bytes, 0).unwrap();
        bytes.windows(5).any(|part| part == b"entry")
    };
    run(&wal, 620);
    let next = wal.start_purge().unwrap();
    wal.release_segments_before(next - 1).unwrap();
    // These fill several segments, which must not take the released files.
    (0..200).for_each(|_| _ = wal.push(&["later"]).unwrap());
    assert!(wal.is_purging() && disk.list(Path::new(DIR)).unwrap().iter().any(has_entry));
    wal.release_segments_before(next).unwrap();
    assert!(!wal.is_purging() && !disk.list(Path::new(DIR)).unwrap().iter().any(has_entry));
    drop(wal);
    assert_eq!(open(&disk, options()).bounds(), (next, next + 199));
}
