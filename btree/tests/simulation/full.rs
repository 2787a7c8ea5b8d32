//! Tests running out of disk space at each write, and for many disk capacities. On a full disk,
//! writes that add data must be rejected and nothing may be lost. Deleting rows, removing old
//! records and writing checkpoints must still work. Adding data must succeed again once there is
//! space.

use std::path::Path;
use std::sync::Arc;

use revd_btree::{Error, Key, OpenError, Options, Tree};
use revd_disk::{Disk, Effect, Fault, Operation, Sim};
use revd_sim::Chance;

use crate::support::layout::BLOCK;
use crate::support::{Model, PATH, Run, TABLES, options, random_bytes};

fn disk(seed: u64) -> Sim {
    let disk = Sim::new(seed);
    disk.create_dir(Path::new("/data")).unwrap();
    disk
}

/// The reserve that these tests need on a full disk.
const RESERVE: u64 = 1 << 20;

fn with_reserve(bytes: u64) -> Options {
    let mut options = options();
    options.reserve_bytes = bytes;
    options
}

/// Appends until the disk is full. Returns true if growth was then rejected with the right error.
fn fill(run: &mut Run, most: u64) -> bool {
    for number in 0..most {
        let key = Key::new(run.next, 0, 0);
        run.next += 1;
        let len = if number % 9 == 0 { 30_000 } else { 1_500 };
        let value = random_bytes(&mut run.rng, len);
        match run.tree.append(key, b"", &value) {
            Ok(()) => drop(run.live.records.insert(key, (b""[..].into(), value))),
            Err(Error::Full { free_bytes, needed_bytes }) => {
                assert!(free_bytes < needed_bytes);
                return true;
            }
            Err(error) => panic!("{error}"),
        }
        if number % 40 == 39 && !checkpoint(run) {
            return true;
        }
    }
    false
}

/// Writes a checkpoint. Returns false if there was no space for it.
fn checkpoint(run: &mut Run) -> bool {
    match run.begin_checkpoint().and_then(|()| run.end_checkpoint()) {
        Ok(()) => true,
        Err(Error::Full { free_bytes, needed_bytes }) => {
            assert!(free_bytes < needed_bytes);
            run.in_flight = None;
            false
        }
        Err(error) => panic!("{error}"),
    }
}

/// Deletes rows and removes most of the history.
fn free_space(run: &mut Run) {
    for table in TABLES {
        for row in 0..300 {
            let key = Key::new(row, 0, 0);
            let removed = run.tree.delete_row(table, key).unwrap();
            assert_eq!(removed, run.live.rows.remove(&(table.0, key)).is_some());
        }
    }
    let mut from = Some(Key::MIN);
    while let Some(sweep) = from.and_then(|from| run.tree.plan_sweep(from, 256 << 10)) {
        let (start, end) = sweep.range();
        let swept = sweep.run(&mut |key, _| key.main % 10 == 0).unwrap();
        from = swept.next().filter(|next| *next > start);
        run.tree.apply_sweep(swept).unwrap();
        run.live.records.retain(|key, _| !(start..end).contains(key) || key.main % 10 == 0);
        assert!(checkpoint(run), "a sweep cannot be made durable on a full disk");
    }
    for _ in 0..2 {
        assert!(checkpoint(run));
    }
}

#[test]
fn a_failed_creation_tells_a_full_disk_from_a_small_mapping() {
    let create = |capacity: u64, map_bytes: u64| {
        let (disk, mut options) = (disk(1), with_reserve(RESERVE));
        disk.set_capacity(capacity);
        options.map_bytes = map_bytes;
        let fill = |tree: &mut Tree| {
            tree.append(Key::new(1, 0, 0), b"", &vec![7; 8 << 20]).map(|()| Vec::new())
        };
        Tree::create_with(Arc::new(disk), Path::new(PATH), options, fill).err().unwrap().to_string()
    };
    let why = create(4 << 20, 64 << 20);
    assert!(why.contains(PATH) && why.ends_with("out of disk space"), "{why}");
    let why = create(64 << 20, 4 << 20);
    assert!(why.contains("map_bytes is too small for the initial contents"), "{why}");
}

/// Fills a disk of `capacity` bytes completely, and then frees space. Without a reserve, even the
/// checkpoint may find no space. It is then repeated with more space, as if an operator had helped.
fn fill_and_recover(capacity: u64, reserve: u64, seed: u64) {
    let disk = disk(seed);
    disk.set_capacity(capacity);
    let tree = Tree::create(Arc::new(disk.clone()), Path::new(PATH), with_reserve(reserve));
    let tree = match tree {
        Ok(tree) => tree,
        Err(OpenError::Disk(error)) if error.is_full() => return,
        Err(error) => panic!("{error}"),
    };
    let mut run = Run::new(tree, seed);
    let _ = run.put();
    assert!(fill(&mut run, 1 << 20), "{capacity} bytes were never reported as full");
    // Small changes may still succeed for a short time.
    let is_rejected = |run: &mut Run| matches!(run.put(), Err(Error::Full { .. }));
    assert!((0..100).any(|_| is_rejected(&mut run)), "{capacity} bytes are never full for rows");
    if reserve > 0 {
        assert!(checkpoint(&mut run), "no space for a checkpoint in spite of the reserve");
        run.check();
        free_space(&mut run);
    } else if !checkpoint(&mut run) {
        disk.heal();
        assert!(checkpoint(&mut run), "no checkpoint although there is space");
    }
    run.check();
    run.tree.verify().unwrap();
    disk.set_capacity(2 * capacity);
    append_again(&mut run);
    let mut run = run.reopen(Arc::new(disk));
    run.check();
    run.tree.verify().unwrap();
}

/// Checks that the next change succeeds once there is space.
fn append_again(run: &mut Run) {
    run.next += 1;
    let key = Key::new(run.next, 0, 0);
    run.tree.append(key, b"", b"again").expect("growth is rejected although there is space");
    run.live.records.insert(key, (b""[..].into(), b"again"[..].into()));
    assert!(checkpoint(run));
}

#[test]
fn a_disk_of_any_size_is_filled_and_recovers() {
    let first = 1 << 20;
    let mut tried = 0;
    for (seed, capacity) in (first..first + (3 << 20)).step_by(37 * BLOCK as usize).enumerate() {
        println!("SEED={seed} capacity {capacity}");
        fill_and_recover(capacity, RESERVE, seed as u64);
        fill_and_recover(capacity, 0, seed as u64);
        tried += 2;
    }
    println!("{tried} full disks");
}

/// Runs a workload on a disk that is full from the n-th change of a kind on, for some time. Returns
/// false if the workload has fewer such changes.
fn full_at(operation: Operation, nth: u64, times: u64, seed: u64) -> bool {
    let disk = disk(seed);
    let fault = Fault::new(operation, Effect::Full).on("tree").after(nth).times(times);
    let created = disk.operations();
    disk.inject(fault);
    let tree = match Tree::create(Arc::new(disk.clone()), Path::new(PATH), options()) {
        Ok(tree) => tree,
        Err(_) => {
            disk.heal();
            Tree::create(Arc::new(disk.clone()), Path::new(PATH), options()).unwrap()
        }
    };
    assert!(disk.operations() > created);
    let mut run = Run::new(tree, seed);
    let mut rejected = 0;
    let mut states: Vec<Model> = Vec::new();
    for _ in 0..80 {
        match run.step() {
            Ok(()) => {}
            // A rejected call changes nothing, but the step may have made other calls before.
            Err(Error::Full { .. }) => rejected += 1,
            Err(Error::Disk(error)) if error.is_full() => rejected += 1,
            Err(Error::Poisoned) => break,
            Err(error) => panic!("{error}"),
        }
        run.check_live();
        states = std::iter::once(run.durable.clone()).chain(run.in_flight.clone()).collect();
    }
    disk.heal();
    drop(run);
    let (tree, opened) = Tree::open(Arc::new(disk), Path::new(PATH), options()).unwrap();
    let found = states.iter().find(|state| state.metadata == tree.checkpoint_metadata());
    found.unwrap_or_else(|| panic!("{opened:?}")).read_all(&tree.reader()).unwrap();
    tree.verify().unwrap();
    rejected > 0
}

#[test]
fn a_disk_that_is_full_at_any_change_loses_nothing() {
    let mut struck = 0;
    for seed in 0..6 / revd_sim::sample(3) {
        for operation in [Operation::Allocate, Operation::Write, Operation::PunchHole] {
            for nth in 0..40 {
                println!("SEED={seed} {operation:?} {nth}");
                struck += u64::from(full_at(operation, nth, 1 + Chance::new(nth).below(3), seed));
            }
        }
    }
    println!("{struck} runs met a full disk");
    assert!(struck > 50 / revd_sim::sample(3));
}

/// On some file systems a write can fail although its space was reserved.
#[test]
fn a_checkpoint_that_finds_no_space_is_written_by_the_next_one() {
    let disk = disk(1);
    let mut tree = Tree::create(Arc::new(disk.clone()), Path::new(PATH), options()).unwrap();
    for main in 1..=3 {
        tree.append(Key::new(main, 0, 0), b"", &[main as u8; 9_000]).unwrap();
        let frozen = tree.checkpoint(&[main as u8]);
        if main == 1 {
            disk.inject(Fault::new(Operation::Write, Effect::Full).on("tree").after(1).times(2));
        }
        match frozen {
            Ok(frozen) => {
                let written = frozen.unwrap().write();
                assert_eq!(matches!(written, Err(Error::Full { .. })), main == 1, "{written:?}");
                written.into_iter().for_each(|written| tree.finish_checkpoint(written));
            }
            // The first one is still not written.
            Err(error) => assert!(matches!(error, Error::Full { .. }) && main == 2, "{error}"),
        }
    }
    drop(tree);
    let (tree, opened) = Tree::open(Arc::new(disk), Path::new(PATH), options()).unwrap();
    assert!(!opened.fell_back);
    assert_eq!(tree.checkpoint_metadata(), [3]);
    tree.verify().unwrap();
    assert_eq!(tree.reader().pin().history(Key::MIN).count(), 3);
}
