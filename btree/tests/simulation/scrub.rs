//! Tests that the checksum scan (`scrub`) covers all stored data, step by step, and that it finds
//! corruption even in blocks that an earlier read has already verified.

use std::path::Path;
use std::sync::Arc;

use revd_btree::{Error, Key, Options, ScrubPosition, Table, Tree};
use revd_disk::{Disk, Sim};

const PATH: &str = "/tree";

/// A checkpointed tree with long and short values, rows, and enough leaves for inner nodes.
fn tree(disk: &Sim) -> Tree {
    let mut tree =
        Tree::create(Arc::new(disk.clone()), Path::new(PATH), Options::new([7; 16])).unwrap();
    for round in 0..40 {
        for number in 0..60 {
            let key = Key::new(1 + round * 60 + number, 0, 0);
            let len = if number % 20 == 0 { 30_000 } else { 300 };
            tree.append(key, b"head", &vec![number as u8; len]).unwrap();
            tree.put_row(Table((number % 3) as u8), key, &[1; 200]).unwrap();
        }
        let written = tree.checkpoint(b"note").unwrap().unwrap().write().unwrap();
        tree.finish_checkpoint(written);
    }
    tree
}

/// Scrubs the whole tree. Returns the bytes read and the number of steps.
fn scrub(tree: &Tree, max_bytes: u64) -> Result<(u64, u64), Error> {
    let reader = tree.reader();
    let (mut at, mut bytes, mut steps) = (Some(ScrubPosition::default()), 0, 0);
    while let Some(from) = at {
        let step = reader.pin().scrub(from, max_bytes)?;
        assert!(step.bytes < max_bytes + (256 << 10), "a step is bounded");
        bytes += step.bytes;
        steps += 1;
        at = step.next;
    }
    Ok((bytes, steps))
}

#[test]
fn everything_is_read_in_bounded_steps() {
    let disk = Sim::new(1);
    let tree = tree(&disk);
    let used = tree.verify().unwrap();
    let (bytes, steps) = scrub(&tree, 64 << 10).unwrap();
    assert!(steps > 20, "{steps} steps");
    // A pin does not reach the root slots, the map, the commit record and the open leaf. Inner
    // nodes are read again in each step.
    assert!(bytes + (256 << 10) > used.bytes, "{bytes} of {}", used.bytes);
    let (bytes, steps) = scrub(&tree, u64::MAX / 2).unwrap();
    assert_eq!(steps, 1);
    assert!(bytes <= used.bytes && bytes + (256 << 10) > used.bytes, "{bytes} of {}", used.bytes);
}

/// Corrupts one block after the other, and counts in how many a scrub finds the corruption.
fn count_detected(disk: &Sim, tree: &Tree) -> u64 {
    let blocks = disk.open(Path::new(PATH), revd_disk::Open::read()).unwrap().len().unwrap() / 4096;
    let mut found = 0;
    for block in 0..blocks {
        // One wrong byte would be repaired.
        for at in [block * 4096 + 7, block * 4096 + 8] {
            disk.damage(Path::new(PATH), at, 0x10).unwrap();
        }
        match scrub(tree, u64::MAX / 2) {
            Err(Error::Corrupt(corruption)) => {
                assert_eq!(corruption.file, Path::new(PATH));
                assert!(corruption.offset <= block * 4096);
                found += 1;
            }
            Ok(_) => {}
            Err(error) => panic!("{error}"),
        }
        for at in [block * 4096 + 7, block * 4096 + 8] {
            disk.damage(Path::new(PATH), at, 0x10).unwrap();
        }
    }
    found
}

#[test]
fn bit_rot_is_found_in_blocks_that_were_verified_before() {
    let disk = Sim::new(2);
    let tree = tree(&disk);
    for record in tree.reader().pin().history(Key::MIN) {
        record.unwrap().value().unwrap();
    }
    let (all, _) = scrub(&tree, u64::MAX / 2).unwrap();
    // The scrub must find the corruption in each block that it reads. The other blocks are free or
    // belong to the roots.
    assert_eq!(count_detected(&disk, &tree), all / 4096);
    scrub(&tree, 1 << 20).unwrap();
}

#[test]
fn bit_rot_in_a_large_value_of_the_open_leaf_is_found() {
    let disk = Sim::new(3);
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let mut tree = Tree::create(shared.clone(), Path::new(PATH), Options::new([7; 16])).unwrap();
    tree.append(Key::new(1, 0, 0), b"head", &[5; 7 * 4096]).unwrap();
    let written = tree.checkpoint(b"note").unwrap().unwrap().write().unwrap();
    tree.finish_checkpoint(written);
    drop(tree);
    let (tree, _) = Tree::open(shared, Path::new(PATH), Options::new([7; 16])).unwrap();
    assert_eq!(count_detected(&disk, &tree), 7);
}

#[test]
fn a_sweep_that_cannot_read_the_inner_nodes_leaves_the_tree_writable() {
    let (disk, path) = (Sim::new(1), Path::new(PATH));
    let blocks = tree(&disk).stats().file_bytes / 4_096;
    let (mut tree, _) = Tree::open(Arc::new(disk.clone()), path, Options::new([7; 16])).unwrap();
    // One wrong byte would be repaired. Flipping the bits again restores the file.
    let flip = || {
        let offsets = (3..blocks).flat_map(|block| [100, 101].map(|at| block * 4_096 + at));
        offsets.for_each(|at| drop(disk.damage(path, at, 4)));
    };
    let all = Key::MIN..Key::MAX;
    let all = std::slice::from_ref(&all);
    flip();
    assert!(matches!(tree.plan_sweeps(all, 1 << 20), Err(Error::Corrupt(_))));
    tree.append(Key::new(10_000, 0, 0), b"head", b"value").unwrap();
    flip();
    assert!(!tree.plan_sweeps(all, 1 << 20).unwrap().is_empty());
    let written = tree.checkpoint(b"note").unwrap().unwrap().write().unwrap();
    tree.finish_checkpoint(written);
    tree.verify().unwrap();
}
