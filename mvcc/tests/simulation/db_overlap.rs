//! Threads commit large groups that overlap, beside compaction, until the power fails or the disk
//! becomes full in some operation. Each group depends on the one before it.

use std::sync::Mutex;

use revd_disk::{Disk, Sim};
use revd_mvcc::Db;
use revd_mvcc::db::{Error, Options, Retention};
use revd_sim::files::Failure;
use revd_sim::runs::{self, Seeds};

const THREADS: u8 = 3;
const CALLS: u64 = 20;

revd_sim::totals! {
    moments: "operations that have failed",
    unknown: "calls with an unknown outcome",
    rejected: "calls rejected by a full disk",
}

fn open(disk: impl Disk + 'static) -> Result<Db, Error> {
    let options = Options::default().retention(Retention::Revisions(1)).quota(2 << 20);
    Db::open_with("/db", options.tests_images().disk(disk))
}

fn number(value: Option<impl AsRef<[u8]>>) -> u64 {
    value.map_or(0, |value| u64::from_le_bytes(*value.as_ref().first_chunk().unwrap()))
}

/// Counts in a shared key and in its own. Returns the least and the most that its own may be.
fn work(db: &Db, thread: u8, totals: &Mutex<Totals>) -> (u64, u64) {
    let mut done = 0;
    for _ in 0..CALLS {
        let counted = db.transact(|txn| {
            for key in [&b"sum"[..], &[thread]] {
                txn.put(key, (number(txn.get(key)?) + 1).to_le_bytes().repeat(3_000))?;
            }
            Ok(())
        });
        match counted {
            Ok(()) => done += 1,
            Err(Error::DiskFull(_)) => totals.lock().unwrap().rejected += 1,
            Err(Error::Io(_)) => {
                totals.lock().unwrap().unknown += 1;
                return (done, done + 1);
            }
            Err(error) => panic!("{error}"),
        }
    }
    (done, done)
}

/// Also returns the last revision that readers have seen.
fn run(disk: impl Disk + 'static, totals: &Mutex<Totals>) -> (Vec<(u64, u64)>, i64) {
    let Ok(db) = &open(disk) else { return (vec![(0, 0); THREADS.into()], 1) };
    let counts = std::thread::scope(|scope| {
        let threads =
            Vec::from_iter((0..THREADS).map(|n| scope.spawn(move || work(db, n, totals))));
        threads.into_iter().map(|it| it.join().unwrap()).collect()
    });
    (counts, db.revision())
}

fn fail_each_operation(failure: Failure, seed: u64) -> Totals {
    let (healthy, totals) = (Sim::new(seed), Mutex::default());
    run(healthy.clone(), &totals);
    for moment in 0..healthy.operations() {
        let disk = Sim::new(seed);
        let (counts, seen) = run(failure.at(&disk, moment), &totals);
        disk.crash(moment);
        disk.heal();
        let db = open(disk).unwrap_or_else(|error| panic!("at {moment}: {error}"));
        let stored = Vec::from_iter((0..THREADS).map(|n| number(db.get([n]).unwrap())));
        let is_possible =
            stored.iter().zip(&counts).all(|(n, (least, most))| least <= n && n <= most);
        assert!(is_possible && db.revision() >= seen, "at {moment}: {stored:?} for {counts:?}");
        let sum = number(db.get("sum").unwrap());
        assert_eq!([stored.iter().sum(), db.revision() as u64 - 1], [sum; 2], "at {moment}");
        db.verify().unwrap();
    }
    Totals { moments: healthy.operations(), ..totals.into_inner().unwrap() }
}

fn check(failure: Failure) -> Totals {
    let seeds = Seeds::wanted(10 / revd_sim::sample(10));
    let totals = runs::each(seeds, |seed| fail_each_operation(failure, seed)).totals;
    println!("{totals}");
    totals
}

#[test]
fn a_power_cut_leaves_a_prefix_of_the_groups_with_all_that_were_seen() {
    assert!(check(Failure::PowerCut).unknown > 50);
}

#[test]
fn a_full_disk_fails_no_group_that_was_applied() {
    let totals = check(Failure::FullDisk);
    assert!(totals.moments > 50 && totals.unknown == 0);
}
