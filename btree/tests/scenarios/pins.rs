//! Tests two guarantees of a read snapshot (`Pin`), which `src/pages.rs` calls the pin rule. First,
//! the snapshot's data does not change, however often the writer reuses blocks. Second, no block is
//! written while a reader borrows a slice of it.
//!
//! `cargo +nightly miri test -p revd-btree --test scenarios pins` checks the second guarantee: Miri
//! tracks every write to the simulated disk's memory mapping, and every slice borrowed from that
//! mapping. The test is also run with a deliberate bug switched on, to prove that it can fail.

use std::path::Path;
use std::sync::Arc;

use revd_btree::{Key, Options, Pin, Table, Tree};
use revd_disk::{Disk, Sim};

/// Under Miri, a millisecond of work takes minutes.
const ROUNDS: u64 = if cfg!(miri) { 1 } else { 60 };
const BATCH: u64 = if cfg!(miri) { 8 } else { 80 };
const COUNTER: Key = Key::new(1, 0, 0);

fn create() -> Tree {
    let disk = Sim::new(1);
    disk.create_dir(Path::new("/data")).unwrap();
    let mut options = Options::new([1; 16]);
    (options.map_bytes, options.reserve_bytes) = (8 << 20, 64 << 10);
    Tree::create(Arc::new(disk), Path::new("/data/tree"), options).unwrap()
}

fn value_of(main: u64) -> Vec<u8> {
    let len = if main.is_multiple_of(16) { 5_000 + main % 9 * 500 } else { 150 + main % 5 * 120 };
    vec![main as u8; len as usize]
}

/// Appends, sweeps and writes two checkpoints. So the next changes reuse the blocks that the sweep
/// has freed.
fn work(tree: &mut Tree) {
    let first = tree.last_key().map_or(1, |key| key.main + 1);
    for main in first..first + BATCH {
        tree.append(Key::new(main, 0, 0), b"", &value_of(main)).unwrap();
    }
    tree.put_row(Table(0), COUNTER, &first.to_le_bytes()).unwrap();
    if let Some(sweep) = tree.plan_sweep(Key::MIN, 1 << 20) {
        let swept = sweep.run(&mut |key, _| (key.main + first).is_multiple_of(3)).unwrap();
        tree.apply_sweep(swept).unwrap();
    }
    for metadata in [first, first + 1] {
        if let Some(checkpoint) = tree.checkpoint(&metadata.to_le_bytes()).unwrap() {
            let written = checkpoint.write().unwrap();
            tree.finish_checkpoint(written);
        }
    }
}

/// Borrows values under a pin, with their keys.
fn borrow_values<'a>(pin: &'a Pin<'_>) -> Vec<(u64, &'a [u8])> {
    let records = pin.history(Key::MIN).map(|record| record.unwrap());
    let borrowed = records.map(|record| (record.key.main, record.value().unwrap()));
    let mut borrowed: Vec<(u64, &[u8])> = borrowed.collect();
    if let Some(row) = pin.row(Table(0), COUNTER).unwrap() {
        borrowed.push((0, row));
    }
    borrowed
}

fn check(borrowed: &[(u64, &[u8])]) {
    for (main, bytes) in borrowed.iter().filter(|(main, _)| *main > 0) {
        assert!(*bytes == value_of(*main), "value of {main}");
    }
}

/// Pins a state, changes the tree, and checks the borrowed values. Does so recursively.
fn check_nested_pins(tree: &mut Tree, depth: u64) {
    let reader = tree.reader();
    let pin = reader.pin();
    let borrowed = borrow_values(&pin);
    assert!(borrowed.len() > 1, "nothing was borrowed");
    work(tree);
    if depth > 0 {
        check_nested_pins(tree, depth - 1);
    }
    check(&borrowed);
    work(tree);
    check(&borrowed);
}

#[test]
fn blocks_of_borrowed_values_are_not_reused() {
    let mut tree = create();
    work(&mut tree);
    for round in 0..ROUNDS {
        check_nested_pins(&mut tree, if cfg!(miri) { 0 } else { round % 4 + 1 });
    }
    tree.verify().unwrap();
    println!("{:?}", tree.stats());
}

#[test]
fn blocks_that_other_threads_borrow_are_not_reused() {
    let mut tree = create();
    work(&mut tree);
    std::thread::scope(|scope| {
        for _ in 0..2 {
            let reader = tree.reader();
            scope.spawn(move || {
                for _ in 0..ROUNDS * 2 {
                    let pin = reader.pin();
                    let borrowed = borrow_values(&pin);
                    std::thread::yield_now();
                    check(&borrowed);
                }
            });
        }
        (0..ROUNDS).for_each(|_| work(&mut tree));
    });
    tree.verify().unwrap();
}

/// The planted bug reuses blocks that a pin needs. The borrowed values must show it.
#[cfg(feature = "planted-bugs")]
#[test]
fn planted_reuse_is_found() {
    let mut tree = create();
    work(&mut tree);
    let run = || {
        revd_btree::with_bug(revd_btree::Bug::ReuseWhileRead, || check_nested_pins(&mut tree, 4))
    };
    let found = std::panic::catch_unwind(std::panic::AssertUnwindSafe(run)).is_err();
    assert!(found, "no borrowed value shows the reused blocks");
}
