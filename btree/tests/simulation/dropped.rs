//! Tests that a `Tree` keeps working when the application drops a background job without running
//! it, or drops the job's result. The jobs are `Checkpoint` and `Sweep` (removal of old records).

use std::path::Path;
use std::sync::Arc;

use revd_btree::{Error, Key, Tree};
use revd_disk::{Disk, Sim};

use crate::support::{PATH, Run, options};

#[test]
fn the_next_checkpoint_completes_a_dropped_one() {
    let disk = Arc::new(Sim::new(1));
    disk.create_dir(Path::new("/data")).unwrap();
    let mut tree = Tree::create(disk.clone(), Path::new(PATH), options()).unwrap();
    let append = |tree: &mut Tree, main: u64| {
        tree.append(Key::new(main, 0, 0), b"head", &vec![main as u8; 30_000]).unwrap();
    };
    append(&mut tree, 1);
    let first = tree.checkpoint(b"first").unwrap().unwrap();
    append(&mut tree, 2);
    assert!(matches!(tree.checkpoint(b"early"), Err(Error::CheckpointPending)));
    drop(first);
    let second = tree.checkpoint(b"second").unwrap().unwrap();
    assert_eq!((tree.checkpoint_metadata(), tree.sequence()), (&b"first"[..], 2));
    // This time the result is dropped after the write.
    let written = second.write().unwrap();
    assert!(matches!(tree.checkpoint(b"early"), Err(Error::CheckpointPending)));
    drop(written);
    assert!(tree.checkpoint(b"second").unwrap().is_none(), "it is durable");
    append(&mut tree, 3);
    let third = tree.checkpoint(b"third").unwrap().unwrap();
    tree.finish_checkpoint(third.write().unwrap());
    tree.verify().unwrap();
    // The third checkpoint is never written, so the file does not change.
    append(&mut tree, 4);
    let fourth = tree.checkpoint(b"fourth").unwrap().unwrap();
    drop((tree, fourth));
    let (tree, opened) = Tree::open(disk, Path::new(PATH), options()).unwrap();
    assert_eq!((opened.sequence, tree.checkpoint_metadata()), (4, &b"third"[..]));
    assert_eq!(tree.reader().pin().history(Key::MIN).count(), 3);
}

/// Drops the pending checkpoint, if there is one, before or after it is written.
fn drop_checkpoint(run: &mut Run) -> bool {
    let Some(frozen) = run.take_frozen() else { return false };
    if run.rng.one_in(2) {
        drop(frozen.write().unwrap());
    }
    run.in_flight = None;
    true
}

/// Runs all operations of a tree, and drops about every other job at some point.
#[test]
fn the_tree_works_whatever_is_dropped() {
    for seed in 0..40 {
        println!("SEED={seed}");
        let disk = Arc::new(Sim::new(seed));
        disk.create_dir(Path::new("/data")).unwrap();
        let tree = Tree::create(disk.clone(), Path::new(PATH), options()).unwrap();
        let mut run = Run::new(tree, seed);
        let mut dropped = 0;
        for _ in 0..300 {
            run.step().unwrap();
            dropped += u64::from(run.rng.one_in(4) && drop_checkpoint(&mut run));
        }
        assert!(dropped > 3, "{dropped}");
        run.check();
        run.begin_checkpoint().unwrap();
        run.end_checkpoint().unwrap();
        run.tree.verify().unwrap();
        let mut run = run.reopen(disk);
        run.check();
    }
}
