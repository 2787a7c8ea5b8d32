//! Tests of group commit, in which several threads append concurrently.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use revd_disk::{Disk, Effect, Fault, Operation, Real, Sim};
use revd_wal::{Error, Options, Wal};

const DIR: &str = "/data/wal";
const THREADS: u8 = 8;

fn open_in(disk: Arc<dyn Disk>, dir: &Path) -> Wal {
    let mut options = Options::default();
    options.segment_bytes = 256 << 10;
    Wal::open(disk, dir, options).unwrap().0
}

fn open(disk: &Sim) -> Wal {
    open_in(Arc::new(disk.clone()), Path::new(DIR))
}

/// The entries that a thread pushes in a round: up to five, each with the numbers of thread and
/// round.
fn entries(thread: u8, round: u8) -> Vec<Vec<u8>> {
    let count = 1 + (thread ^ round) % 5;
    let len = |number: u8| 3 + usize::from(thread) * usize::from(round) % 700 + usize::from(number);
    (0..count).map(|number| [thread, round, number].repeat(len(number))).collect()
}

/// The result of each round of a thread.
type PushResults = Vec<(u8, Result<u64, Error>)>;

/// Lets all threads push for this many rounds. A thread stops after any error but a full disk.
fn push_all(wal: &Wal, rounds: u8) -> Vec<(u8, PushResults)> {
    thread::scope(|scope| {
        let push = |number: u8| {
            let mut results = PushResults::new();
            for round in 0..rounds {
                let pushed = wal.push(&entries(number, round));
                let end = pushed.as_ref().is_err_and(|error| !error.is_full());
                results.push((round, pushed));
                if end {
                    break;
                }
            }
            (number, results)
        };
        let threads: Vec<_> =
            (0..THREADS).map(|number| scope.spawn(move || push(number))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    })
}

/// Checks that every acknowledged entry has the index that `push` returned, and that the rounds of
/// a thread are in order. Returns the number of these entries.
fn assert_acknowledged(wal: &Wal, results: &[(u8, PushResults)]) -> u64 {
    let mut acknowledged = 0;
    for (number, results) in results {
        let mut before = 0;
        for (round, first) in results {
            let Ok(first) = first else {
                continue;
            };
            assert!(
                *first > before,
                "round {round} of thread {number} comes before an earlier one"
            );
            before = *first;
            let entries = entries(*number, *round);
            let last = first + entries.len() as u64 - 1;
            let read = wal.read(*first, last, usize::MAX).unwrap();
            assert!(read == entries, "round {round} of thread {number} at {first}");
            acknowledged += entries.len() as u64;
        }
    }
    acknowledged
}

#[test]
fn pushed_entries_have_the_returned_indexes() {
    let guard = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let wal = open_in(Arc::new(Real::new()), guard.path());
    let done = AtomicBool::new(false);
    let results = thread::scope(|scope| {
        scope.spawn(|| {
            while !done.load(Ordering::Relaxed) {
                if !wal.maintain().unwrap() {
                    thread::yield_now();
                }
            }
        });
        let results = push_all(&wal, 60);
        done.store(true, Ordering::Relaxed);
        results
    });
    let acknowledged = assert_acknowledged(&wal, &results);
    assert_eq!(wal.bounds(), (1, acknowledged));
    drop(wal);
    let wal = open_in(Arc::new(Real::new()), guard.path());
    assert_eq!(assert_acknowledged(&wal, &results), acknowledged);
    assert_eq!(wal.verify().unwrap().entries, acknowledged);
}

#[test]
fn pushes_and_appends_share_one_sequence() {
    let wal = open(&Sim::new(1));
    assert_eq!(wal.push::<&[u8]>(&[]).unwrap(), 1);
    assert_eq!(wal.push(&["one", "two"]).unwrap(), 1);
    wal.append(3, &["three"]).unwrap();
    assert_eq!(wal.push(&["four"]).unwrap(), 4);
    wal.truncate_suffix(3).unwrap();
    assert_eq!(wal.push(&["another three"]).unwrap(), 3);
    let large = vec![vec![9; 1 << 20]; 17];
    assert_eq!(wal.push(&large).unwrap(), 4, "a batch too long for a group");
    assert_eq!(wal.push(&["twenty-one"]).unwrap(), 21);
    assert_eq!(wal.read(1, 3, 100).unwrap(), [&b"one"[..], b"two", b"another three"]);
    assert!(wal.read(4, 20, usize::MAX).unwrap() == large);
    assert_eq!(wal.read(21, 21, 100).unwrap(), [b"twenty-one"]);
    let too_large = vec![0; (64 << 20) + 1];
    assert!(matches!(wal.push(&[too_large]), Err(Error::TooLarge { .. })));
    wal.reset(1000).unwrap();
    assert_eq!(wal.push(&["x"]).unwrap(), 1000);
}

#[test]
fn a_failed_write_fails_its_group_and_all_later_pushes() {
    for effect in [Effect::Io, Effect::Torn] {
        for nth in [0, 1, 7, 40] {
            let disk = Sim::new(nth);
            let wal = open(&disk);
            disk.inject(Fault::new(Operation::Write, effect).on(".wal").after(nth));
            let mut results = push_all(&wal, 30);
            // A few groups may not reach the operation that fails, so push until one does.
            while !results
                .iter()
                .any(|(_, results)| results.iter().any(|(_, results)| results.is_err()))
            {
                results.extend(push_all(&wal, 30));
            }
            assert!(matches!(wal.push(&["x"]), Err(Error::Poisoned)));
            drop(wal);
            let wal = open(&disk);
            let acknowledged = assert_acknowledged(&wal, &results);
            assert!(wal.bounds().1 >= acknowledged, "{effect:?} {nth}");
            wal.push(&["goes on"]).unwrap();
        }
    }
}

#[test]
fn a_full_disk_rejects_pushes_until_there_is_space() {
    let disk = Sim::new(3);
    let wal = open(&disk);
    disk.set_capacity(disk.allocated() + 8192);
    let rejected = push_all(&wal, 60);
    let full = |results: &PushResults| results.iter().any(|(_, results)| results.is_err());
    assert!(rejected.iter().any(|(_, results)| full(results)));
    let kept = assert_acknowledged(&wal, &rejected);
    assert_eq!(wal.bounds(), (1, kept));
    disk.heal();
    let results = push_all(&wal, 60);
    let added = assert_acknowledged(&wal, &results);
    assert_eq!(wal.bounds(), (1, kept + added));
    disk.crash(5);
    let wal = open(&disk);
    assert_eq!(
        assert_acknowledged(&wal, &rejected) + assert_acknowledged(&wal, &results),
        kept + added
    );
}
