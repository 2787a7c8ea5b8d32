//! Threads mix blocking and asynchronous calls and backups, while descriptors come and go and the
//! history presses against the quota. No write may fail, and each copy must be a consistent state.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use revd_disk::{Operation, Sim};
use revd_mvcc::Db;
use revd_mvcc::db::{BoxError, Options, Transaction};
use revd_sim::Chance;
use revd_sim::disk::HookedDisk;
use revd_sim::runs::{self, Seeds};

const THREADS: u8 = 4;
const CALLS: u64 = 300;
const EMFILE: i32 = 24;

revd_sim::totals! {
    shortages: "operations of the WAL without a descriptor",
    backups: "backups that have succeeded",
}

fn number(db: &Db, key: &[u8]) -> u64 {
    db.get(key).unwrap().map_or(0, |value| u64::from_le_bytes(*value.first_chunk().unwrap()))
}

/// Each thread has a key with its last call, and one that counts its transactions.
fn check(db: &Db) {
    assert_eq!(number(db, b"sum"), (0..THREADS).map(|n| number(db, &[b'n', n])).sum());
    assert_eq!(db.revision() as u64 - 1, (0..THREADS).map(|n| number(db, &[n])).sum());
}

/// Returns the number of backups.
fn work(db: &Db, disk: &Sim, thread: u8, mut rng: Chance) -> u64 {
    let (mut pending, mut backups) = (Vec::new(), 0);
    for call in 1..=CALLS {
        let value = call.to_le_bytes().repeat(rng.pick(&[1, 300, 20_000]));
        let (inner, own) = (db.clone(), value.clone());
        let count = move |txn: &mut Transaction<'_>| -> Result<i64, BoxError> {
            assert_eq!(number(&inner, &[thread]), call - 1, "the calls are out of order");
            for key in [&b"sum"[..], &[b'n', thread]] {
                txn.put(key, (number(&inner, key) + 1).to_le_bytes())?;
            }
            Ok(txn.put([thread], own).map(|()| txn.revision())?)
        };
        match rng.below(4) {
            0 => _ = db.put([thread], value).unwrap(),
            1 => _ = db.transact(count).unwrap(),
            2 => pending.push(db.put_async([thread], value)),
            _ => pending.push(db.transact_async(count)),
        }
        let path = format!("/copy-{thread}-{call}");
        if rng.one_in(200) && db.backup(&path).is_ok() {
            let copy = Db::open_with(path, Options::default().disk(disk.clone())).unwrap();
            assert_eq!(number(&copy, &[thread]), call);
            check(&copy);
            backups += 1;
        }
    }
    assert!(pending.into_iter().map(|it| it.wait().unwrap()).is_sorted());
    backups
}

fn run(seed: u64) -> Totals {
    let (disk, shortages, rng) =
        (Sim::new(seed), Arc::new(AtomicU64::new(0)), Mutex::new(Chance::new(seed)));
    let (counted, opener) = (Arc::clone(&shortages), std::thread::current().id());
    let unreliable = HookedDisk::before(disk.clone(), move |call| {
        let needs_descriptor =
            matches!(call.operation, Operation::Open | Operation::SyncDir | Operation::List);
        let is_own = call.path.starts_with("/db");
        if !needs_descriptor
            || std::thread::current().id() == opener
            || !rng.lock().unwrap().one_in(if is_own { 2 } else { 60 })
        {
            return Ok(());
        }
        counted.fetch_add(is_own.into(), Relaxed);
        Err(revd_disk::Error::from_io(
            call.operation,
            call.path,
            std::io::Error::from_raw_os_error(EMFILE),
        ))
    });
    let db = Db::open_with("/db", Options::default().quota(8 << 20).disk(unreliable)).unwrap();
    let backups = std::thread::scope(|scope| {
        let (db, disk) = (&db, &disk);
        let start =
            |n| scope.spawn(move || work(db, disk, n, Chance::new(seed << 8 | u64::from(n))));
        Vec::from_iter((0..THREADS).map(start)).into_iter().map(|it| it.join().unwrap()).sum()
    });
    let disk = disk.fork();
    disk.crash(seed);
    db.close().unwrap();
    let db = Db::open_with("/db", Options::default().disk(disk)).unwrap();
    assert!((0..THREADS).all(|n| number(&db, &[n]) == CALLS));
    check(&db);
    db.verify().unwrap();
    Totals { shortages: shortages.load(Relaxed), backups }
}

#[test]
fn threads_lose_no_update_and_no_write_fails_during_backups_and_shortages() {
    let seeds = Seeds::wanted(120 / revd_sim::sample(15));
    let totals = runs::each(seeds, run).totals;
    println!("{totals}");
    assert!(!seeds.are_fixed() || (totals.shortages > 20 && totals.backups > 5));
}
