//! Ages a `Db` with writers that never pause, and holds it to the bounds in the crate's README
//! after each write. The writes are large, so that the maintenance thread alone falls behind.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use revd_disk::Sim;
use revd_mvcc::Db;
use revd_mvcc::db::{Options, Retention, WriteBatch};
use revd_sim::Chance;

const MIB: u64 = 1 << 20;
const WRITERS: u64 = 2;
const WRITE_BYTES: u64 = 4 * MIB;

/// What a record takes in the tree besides its value.
const RECORD_BYTES: u64 = 32;

struct Load {
    options: Options,
    /// The most that the data and its history take.
    needed_bytes: u64,
    /// The number of writes, as a multiple of the usual one.
    length: u64,
}

impl Load {
    fn new(retention: Retention, needed_bytes: u64) -> Self {
        let length = 10 / revd_sim::sample(10);
        Self { options: Options::default().retention(retention), needed_bytes, length }
    }

    /// `write` gets a number that no other call has, and writes at most [`WRITE_BYTES`].
    fn run(self, write: impl Fn(&Db, u64) + Sync) -> Db {
        let disk = Sim::new(1);
        let db = Db::open_with("/db", self.options.disk(disk.clone())).unwrap();
        let in_use_max = self.needed_bytes * 13 / 4 + 16 * MIB + 2 * WRITERS * WRITE_BYTES;
        let (next, most) = (AtomicU64::new(0), AtomicU64::new(0));
        let work = || {
            for _ in 0..40 * self.length {
                write(&db, next.fetch_add(1, Relaxed));
                let (in_use, on_disk) = (db.bytes_in_use(), disk.allocated());
                assert!(in_use <= in_use_max, "{in_use} bytes in use, of {in_use_max}");
                assert!(on_disk <= in_use_max * 9 / 8 + 320 * MIB, "{on_disk} bytes on the disk");
                most.fetch_max(in_use, Relaxed);
            }
        };
        std::thread::scope(|scope| (0..WRITERS).for_each(|_| _ = scope.spawn(work)));
        println!("at most {}% of the bound", 100 * most.into_inner() / in_use_max);
        db.verify().unwrap();
        db
    }
}

/// Random keys of 10 MiB of data, with their values.
fn overwrites(seed: u64, value_bytes: u64) -> impl Iterator<Item = ([u8; 8], Vec<u8>)> {
    let (mut rng, record) = (Chance::new(seed), value_bytes + RECORD_BYTES);
    let put = move |_| (rng.below(10 * MIB / record).to_be_bytes(), vec![7; value_bytes as usize]);
    (0..WRITE_BYTES / record).map(put)
}

fn write_batch<K: AsRef<[u8]>>(db: &Db, puts: impl Iterator<Item = (K, Vec<u8>)>) -> i64 {
    let mut batch = WriteBatch::new();
    puts.for_each(|(key, value)| batch.put(key, value));
    db.write(batch).unwrap()
}

#[test]
fn overwrites_stay_within_the_bounds_with_each_retention() {
    for (retention, history, value_bytes) in [
        (Retention::Bytes(8 * MIB), 10 * MIB, 10_000),
        (Retention::Bytes(0), 0, 300),
        (Retention::Revisions(0), 0, 100_000),
        (Retention::Revisions(4), 5 * WRITE_BYTES, 1_000),
        (Retention::Period(Duration::ZERO), 0, 5_000),
    ] {
        let write = |db: &Db, seed| _ = write_batch(db, overwrites(seed, value_bytes));
        Load::new(retention, 10 * MIB + history).run(write);
    }
}

#[test]
fn so_do_overwrites_that_the_application_compacts() {
    Load::new(Retention::Manual, 10 * MIB + WRITERS * WRITE_BYTES).run(|db, seed| {
        db.compact(write_batch(db, overwrites(seed, 2_000))).unwrap();
    });
}

#[test]
fn so_do_asynchronous_overwrites() {
    Load::new(Retention::Bytes(MIB), 12 * MIB).run(|db, seed| {
        let puts = Vec::from_iter(overwrites(seed, 3_000).map(|it| db.put_async(it.0, it.1)));
        puts.into_iter().for_each(|put| _ = put.wait().unwrap());
    });
}

#[test]
fn so_do_prefix_deletions_beside_data_that_rarely_changes() {
    Load::new(Retention::Bytes(MIB), 12 * MIB + WRITERS * WRITE_BYTES).run(|db, number| {
        // These leave postponed records, which keep all later tombstones.
        write_batch(db, overwrites(number, 1_000).take(if number < 8 { usize::MAX } else { 20 }));
        write_batch(db, (0..6_000).map(|n| (format!("{number}/{n}"), vec![7; 500])));
        assert_eq!(db.delete_prefix(format!("{number}/")).unwrap(), 6_000);
    });
}

#[test]
fn a_batched_time_series_with_default_options_forgets_its_deleted_keys() {
    const KEYS: u64 = 10_000;
    // Each deleted key leaves a put and a tombstone.
    let needed_bytes = (250_000 * 5 / 4 + 8 * KEYS) * RECORD_BYTES;
    let load = Load { options: Options::default(), ..Load::new(Retention::Manual, needed_bytes) };
    let db = load.run(|db, number| {
        write_batch(db, (0..KEYS).map(|n| ((number * KEYS + n).to_be_bytes(), vec![7; 8])));
        db.delete_range(..(number.saturating_sub(2) * KEYS + 1).to_be_bytes()).unwrap();
    });
    // Each pair of revisions has put and deleted that many keys.
    let kept = (db.revision() - db.oldest_revision()) as u64 * KEYS;
    assert!((200_000..400_000).contains(&kept), "{kept} old versions and tombstones");
}
