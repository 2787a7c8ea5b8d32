//! Tests with a corrupted store file. The store must do one of three things: return a clear error,
//! fall back to an older checkpoint and report the fallback, or return the same data as before. It
//! must never return wrong data. The tests corrupt every byte of a small store and every block of a
//! larger one.
//!
//! `DAMAGE_BITS=8` flips every bit of every byte, which takes minutes. The tests of `revd-btree`
//! always do that.

use std::error::Error;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use revd_disk::{Disk, Effect, Fault, Open, Operation, Sim};
use revd_mvcc::store::{Fatal, ReadError, ScrubJob, ScrubPosition};
use revd_mvcc::{Put, View};

use crate::storage::number;
use crate::storage::workload::{self, Durable, Workload};
use crate::support::model::Model;
use crate::support::verify;

const BLOCK: u64 = 4096;
/// The blocks that hold the root slots. A lost write to them is indistinguishable from a write that
/// never happened. Only the application can detect it, from its log.
const ROOTS: std::ops::RangeInclusive<u64> = 1..=2;

/// A store on a disk, its states at all checkpoints, and the disk before the last checkpoint.
struct Fixture {
    disk: Sim,
    earlier: Sim,
    model: Model,
    /// The newest state is the last.
    states: Vec<Durable>,
    /// The length of the file up to the last byte that is not zero.
    len: u64,
}

impl Fixture {
    fn new(rounds: u64, work: impl Fn(&mut Workload)) -> Self {
        let disk = Sim::new(1);
        disk.create_dir(Path::new("/data")).unwrap();
        let mut workload = Workload::new(workload::create(Arc::new(disk.clone())).unwrap(), 3);
        let mut states = vec![workload.durable.clone()];
        let mut earlier = disk.fork();
        for _ in 0..rounds {
            earlier = disk.fork();
            work(&mut workload);
            workload.checkpoint().unwrap();
            states.push(workload.durable.clone());
        }
        workload.compare();
        let Workload { model, store, .. } = workload;
        drop(store);
        let content = content(&disk);
        let len = content.iter().rposition(|byte| *byte != 0).unwrap() as u64 + 1;
        Self { disk, earlier, model, states, len: len.next_multiple_of(BLOCK) }
    }

    /// A few records of every kind: with a lease, with a large value, a deletion; also rows, and a
    /// compaction.
    fn tiny() -> Self {
        Self::new(2, |workload| {
            let put = |workload: &mut Workload, key: &str, len: usize| {
                let put = Put {
                    key: Bytes::copy_from_slice(key.as_bytes()),
                    value: Bytes::from(vec![b'v'; len]),
                    lease: workload.model.now.leases.keys().next().copied().unwrap_or(0),
                    ..Put::default()
                };
                workload.store.put(&put).unwrap().unwrap();
                workload.model.put(&put).unwrap();
            };
            put(workload, "a", 10);
            if workload.durable.0 == 0 {
                workload.store.grant(revd_mvcc::LeaseId(1), 9).unwrap().unwrap();
                let granted = crate::support::model::Granted { ttl: 9, remaining: 0 };
                workload.model.now.leases.insert(1, granted);
                put(workload, "b", 20);
                put(workload, "c", 5_000);
                workload.compact().unwrap();
            }
            put(workload, "d", 30);
            let delete = revd_mvcc::DeleteRange { key: "a".into(), ..Default::default() };
            workload.store.delete_range(&delete).unwrap().unwrap();
            workload.model.delete_range(&delete.interval());
        })
    }

    /// A store with many leaves, tables, and a swept history.
    fn large() -> Self {
        Self::new(4, |workload| {
            for _ in 0..250 {
                workload.work().unwrap();
            }
        })
    }
}

fn content(disk: &Sim) -> Vec<u8> {
    let file = disk.open(Path::new(workload::TREE), Open::read()).unwrap();
    let mut bytes = vec![0; file.len().unwrap() as usize];
    file.read_exact_at(&mut bytes, 0).unwrap();
    bytes
}

/// How often corruption led to each outcome.
#[derive(Debug, Default)]
struct Outcomes {
    reported_at_open: u64,
    reported_by_reads: u64,
    reported_by_verify: u64,
    fell_back: u64,
    harmless: u64,
    /// The only case that the store cannot detect; see [`ROOTS`].
    lost_root: u64,
}

impl Outcomes {
    fn total(&self) -> u64 {
        let reported = self.reported_at_open + self.reported_by_reads + self.reported_by_verify;
        reported + self.fell_back + self.harmless + self.lost_root
    }

    /// Opens and reads a corrupt disk. `is_stale_root` is true if a root slot has stale content.
    fn examine(&mut self, of: &Fixture, disk: &Sim, is_stale_root: bool, what: &str) {
        let outcome = catch_unwind(AssertUnwindSafe(|| self.outcome(of, disk, is_stale_root)));
        assert!(outcome.is_ok(), "{what}");
    }

    fn outcome(&mut self, of: &Fixture, disk: &Sim, is_stale_root: bool) {
        let (store, opened) = match workload::open(Arc::new(disk.clone())) {
            Ok(opened) => opened,
            Err(error) => {
                assert!(chain(&error).contains(workload::TREE), "{}", chain(&error));
                self.reported_at_open += 1;
                return;
            }
        };
        let metadata = workload::metadata(&store);
        let age = of.states.iter().rev().position(|state| state.0 == metadata).unwrap();
        let is_lost = age == 1 && is_stale_root && !opened.fell_back;
        assert!(age == 0 || opened.fell_back || is_lost, "{age} checkpoints old: {opened:?}");
        let mark = &of.states[of.states.len() - 1 - age].1;
        let all = mark.floor.max(1)..=mark.revision;
        let read = verify::read_all(&store, &of.model, mark, all.step_by(3));
        let verified = store.verify();
        if let Err(ReadError::Fatal(error)) = &read {
            assert!(chain(error).contains(workload::TREE), "{}", chain(error));
        }
        *match (read, verified) {
            (Err(_), Err(_)) => &mut self.reported_by_reads,
            (Ok(()), Err(_)) => &mut self.reported_by_verify,
            (Err(error), Ok(())) => panic!("an error without any corruption: {error:?}"),
            (Ok(()), Ok(())) if opened.fell_back => &mut self.fell_back,
            (Ok(()), Ok(())) if is_lost => &mut self.lost_root,
            (Ok(()), Ok(())) => &mut self.harmless,
        } += 1;
    }
}

/// An error with all its causes.
fn chain(error: &dyn Error) -> String {
    let (mut text, mut cause) = (format!("{error:?}"), Some(error));
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    text
}

/// Flips bits in every byte of every second block.
fn flip_bits(parity: u64) {
    let bits = number("DAMAGE_BITS").unwrap_or(1);
    let of = Fixture::tiny();
    let content = content(&of.disk);
    let mut outcomes = Outcomes::default();
    let one_in = revd_sim::sample(13);
    for at in (0..of.len).step_by(one_in as usize).filter(|at| at / BLOCK % 2 == parity) {
        let block = &content[(at / BLOCK * BLOCK) as usize..][..BLOCK as usize];
        // A block of zeros is free, so a few of its bits are enough.
        let is_free = block.iter().all(|byte| *byte == 0);
        if is_free && !at.is_multiple_of(61) {
            continue;
        }
        for bit in (0..bits).map(|bit| (at + bit) % 8) {
            let corrupted = of.disk.fork();
            corrupted.damage(Path::new(workload::TREE), at, 1 << bit).unwrap();
            outcomes.examine(&of, &corrupted, false, &format!("bit {bit} of byte {at}"));
        }
    }
    println!("bits of {} blocks: {} cases, {outcomes:?}", of.len / BLOCK, outcomes.total());
    assert!(outcomes.total() > 10_000 / one_in);
    assert!(outcomes.fell_back > 0 && outcomes.harmless > 0 && outcomes.lost_root == 0);
    // Nodes are repaired, but the header in block 0 is not.
    assert_eq!(outcomes.reported_at_open > 0, parity == 0);
}

// Split into two tests so that they run on two cores.

#[test]
fn a_flipped_bit_in_an_even_block_is_reported_or_harmless() {
    flip_bits(0);
}

#[test]
fn a_flipped_bit_in_an_odd_block_is_reported_or_harmless() {
    flip_bits(1);
}

fn replace_blocks(of: &Fixture, name: &str) {
    let path = Path::new(workload::TREE);
    let mut earlier = content(&of.earlier);
    earlier.resize(of.len as usize, 0);
    let blocks = of.len / BLOCK;
    let [mut zeroed, mut stale, mut swapped] = [0; 3].map(|_| Outcomes::default());
    for block in 0..blocks {
        let what = |kind: &str| format!("{name} store: {kind} block {block}");
        let disk = of.disk.fork();
        disk.overwrite(path, block * BLOCK, &[0; BLOCK as usize]).unwrap();
        zeroed.examine(of, &disk, ROOTS.contains(&block), &what("zeroed"));

        let disk = of.disk.fork();
        let before = &earlier[(block * BLOCK) as usize..][..BLOCK as usize];
        disk.overwrite(path, block * BLOCK, before).unwrap();
        stale.examine(of, &disk, ROOTS.contains(&block), &what("stale"));

        for other in block + 1..blocks.min(block + 12) {
            let disk = of.disk.fork();
            disk.swap_blocks(path, block, other).unwrap();
            swapped.examine(of, &disk, false, &what("swapped"));
        }
    }
    for (kind, outcomes) in [("zeroed", &zeroed), ("stale", &stale), ("swapped", &swapped)] {
        println!("{name} store, {kind} blocks: {} cases, {outcomes:?}", outcomes.total());
    }
    assert!(stale.lost_root <= 1 && zeroed.lost_root <= 1 && swapped.lost_root == 0);
}

#[test]
fn zeroed_stale_and_swapped_blocks_are_reported_or_harmless() {
    replace_blocks(&Fixture::tiny(), "a tiny");
    replace_blocks(&Fixture::large(), "a large");
}

/// Scrubs everything that a view can see.
fn scrub(view: &View) -> Result<(), Fatal> {
    let mut at = Some(ScrubPosition::default());
    while let Some(from) = at {
        at = ScrubJob::new(view.clone(), from, 1 << 16).run()?.next;
    }
    Ok(())
}

/// A disk with a checkpointed store of a few hundred blocks, including large values.
fn filled() -> Sim {
    let disk = Sim::new(1);
    disk.create_dir(Path::new("/data")).unwrap();
    let mut store = workload::create(Arc::new(disk.clone())).unwrap();
    for number in 0..400_usize {
        let key = format!("key {number}").into();
        let value = vec![b'v'; if number % 50 == 0 { 20_000 } else { 1_000 }].into();
        store.put(&Put { key, value, ..Put::default() }).unwrap().unwrap();
    }
    let written = store.checkpoint(b"").unwrap().unwrap().write().unwrap();
    store.finish_checkpoint(written);
    disk
}

#[test]
fn a_scrub_reports_corruption_in_an_open_store() {
    let disk = filled();
    let path = Path::new(workload::TREE);
    let (store, _) = workload::open(Arc::new(disk.clone())).unwrap();
    let view = store.view();
    scrub(&view).unwrap();
    let blocks = content(&disk).len() as u64 / BLOCK;
    let mut reported = 0;
    for block in 0..blocks {
        let at = block * BLOCK + block * 37 % BLOCK;
        // One wrong byte would be repaired.
        for at in [at, at ^ 1] {
            disk.damage(path, at, 1).unwrap();
        }
        if let Err(fatal) = scrub(&view) {
            assert!(fatal.is_corruption(), "block {block}: {fatal:?}");
            let Fatal::Tree(revd_btree::Error::Corrupt(found)) = fatal else { panic!("{fatal:?}") };
            assert_eq!((&*found.file, found.offset / BLOCK <= block), (path, true), "{found:?}");
            reported += 1;
        }
        for at in [at, at ^ 1] {
            disk.damage(path, at, 1).unwrap();
        }
    }
    scrub(&view).unwrap();
    println!("{reported} of {blocks} blocks hold what a scrub reads");
    // There are 400 records and the nodes above them, except for those on the page that is still
    // being filled.
    assert!(reported > 100, "{reported} of {blocks}");
}

#[test]
fn an_io_error_does_not_count_as_corruption() {
    let disk = filled();
    let (store, _) = workload::open(Arc::new(disk.clone())).unwrap();
    disk.inject(Fault::new(Operation::Read, Effect::Io).on(workload::TREE).forever());
    let fatal = scrub(&store.view()).unwrap_err();
    assert!(!fatal.is_corruption(), "{fatal:?}");
}
