//! Tests the checkpoints that are written only to return surplus free space to the file system. No
//! such checkpoints may be written while the space is still needed. Once the space is no longer
//! needed, they must resume and return the remaining surplus.

use std::path::Path;
use std::sync::Arc;

use revd_btree::{Key, Options, ReadOnly, Tree};
use revd_disk::{Disk, Effect, Fault, Open, Operation, Sim};

const PATH: &str = "/data/tree";

fn options() -> Options {
    let mut options = Options::new([3; 16]);
    (options.map_bytes, options.reserve_bytes) = (256 << 20, 64 << 10);
    options
}

fn create() -> (Arc<Sim>, Tree) {
    let disk = Arc::new(Sim::new(1));
    disk.create_dir(Path::new("/data")).unwrap();
    let mut tree = Tree::create(disk.clone(), Path::new(PATH), options()).unwrap();
    fill(&mut tree);
    (disk, tree)
}

/// Appends about 20 MiB in small checkpoints, because large ones would increase the reserve.
fn fill(tree: &mut Tree) {
    for _ in 0..40 {
        append(tree, 500);
        drain_checkpoints(tree);
    }
}

fn append(tree: &mut Tree, records: u64) {
    let first = tree.last_key().map_or(0, |key| key.main + 1);
    for main in first..first + records {
        tree.append(Key::new(main, 0, 0), b"", &[main as u8; 1_000]).unwrap();
    }
}

/// Removes all records except those of the open leaf.
fn sweep(tree: &mut Tree) {
    let sweep = tree.plan_sweep(Key::MIN, usize::MAX).unwrap();
    let swept = sweep.run(&mut |_, _| false).unwrap();
    tree.apply_sweep(swept).unwrap();
}

/// Writes one checkpoint. Returns false if there is nothing to write.
fn checkpoint(tree: &mut Tree) -> bool {
    let checkpoint = tree.checkpoint(b"").unwrap();
    checkpoint.map(|checkpoint| tree.finish_checkpoint(checkpoint.write().unwrap())).is_some()
}

/// Writes checkpoints until there is nothing left to write. Returns their number.
fn drain_checkpoints(tree: &mut Tree) -> usize {
    let written = (0..50).take_while(|_| checkpoint(tree)).count();
    assert!(written < 50, "checkpoints without end: {:?}", tree.stats());
    written
}

/// Removes everything while `keep` makes the tree keep its blocks. Then `free` releases them.
fn return_space<K>(keep: impl FnOnce(&Arc<Sim>, &Tree) -> K, free: impl FnOnce(&Sim, K)) {
    let (disk, mut tree) = create();
    let full = disk.allocated();
    let kept = keep(&disk, &tree);
    sweep(&mut tree);
    assert_eq!(drain_checkpoints(&mut tree), 1, "only the sweep has changed something");
    append(&mut tree, 1);
    assert_eq!(drain_checkpoints(&mut tree), 1, "only the record has changed something");
    assert!(disk.allocated() >= full, "space was returned too early");
    free(&disk, kept);
    assert!(checkpoint(&mut tree), "there is space to return");
    assert!(disk.allocated() < full / 2, "{} of {full} bytes are left", disk.allocated());
    drain_checkpoints(&mut tree);
    tree.verify().unwrap();
}

#[test]
fn space_that_a_pin_needs_is_returned_after_the_pin() {
    return_space(|_, tree| tree.reader().pin_owned(), |_, pin| drop(pin));
}

#[test]
fn space_that_another_process_reads_is_returned_later() {
    let open = |disk: &Arc<Sim>| ReadOnly::open(disk.clone(), Path::new(PATH), options()).unwrap();
    return_space(|disk, _| open(disk), |_, reader| drop(reader));
}

#[test]
fn without_marks_no_space_is_returned_and_checkpoints_end() {
    let fault = Fault::new(Operation::Mark, Effect::Io).forever();
    return_space(|disk, _| disk.inject(fault), |disk, ()| disk.heal());
}

#[test]
fn no_checkpoint_is_made_only_for_holes_that_cannot_be_punched() {
    let (disk, mut tree) = create();
    disk.inject(Fault::new(Operation::PunchHole, Effect::Io).forever());
    sweep(&mut tree);
    // The first attempt shows that holes cannot be punched.
    drain_checkpoints(&mut tree);
    for _ in 0..3 {
        fill(&mut tree);
        sweep(&mut tree);
        assert_eq!(drain_checkpoints(&mut tree), 1, "only the sweep has changed something");
    }
    // Checkpoints that are necessary anyway still try to punch holes.
    disk.heal();
    fill(&mut tree);
    let full = disk.allocated();
    sweep(&mut tree);
    for _ in 0..3 {
        append(&mut tree, 1);
        drain_checkpoints(&mut tree);
    }
    assert!(disk.allocated() < full / 2, "{} of {full} bytes are left", disk.allocated());
}

fn has_old_values(disk: &Sim) -> bool {
    let file = disk.open(Path::new(PATH), Open::read()).unwrap();
    let mut bytes = vec![0; file.len().unwrap() as usize];
    file.read_at(&mut bytes, 0).unwrap();
    // Only the values of the open leaf remain, which have other bytes.
    bytes.chunks(256).any(|part| part == [100; 256])
}

#[test]
fn removed_values_are_erased_after_the_last_reader_with_and_without_holes() {
    for (can_punch, is_reopened) in [(true, false), (false, false), (true, true), (false, true)] {
        let (disk, mut tree) = create();
        if !can_punch {
            disk.inject(Fault::new(Operation::PunchHole, Effect::Io).forever());
        }
        let pin = tree.reader().pin_owned();
        sweep(&mut tree);
        tree.erase_removed();
        drain_checkpoints(&mut tree);
        assert!(tree.is_erasing() && has_old_values(&disk));
        drop(pin);
        if is_reopened {
            drop(tree);
            tree = Tree::open(disk.clone(), Path::new(PATH), options()).unwrap().0;
            tree.erase_removed();
        }
        drain_checkpoints(&mut tree);
        assert!(!tree.is_erasing() && !has_old_values(&disk), "{can_punch} {is_reopened}");
        tree.verify().unwrap();
    }
}
