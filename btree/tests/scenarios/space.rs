//! Tests how much space records take, and that free space is used again.

use std::path::Path;
use std::sync::Arc;

use revd_btree::{Error, Key, Options, Pin, ReadOnly, Tree};
use revd_disk::{Disk, Effect, Fault, Open, Operation, Sim};

const PATH: &str = "/tree";
const MIB: u64 = 1 << 20;

fn options() -> Options {
    let mut options = Options::default();
    (options.map_bytes, options.reserve_bytes) = (48 * MIB, MIB);
    options
}

fn create() -> (Arc<Sim>, Tree) {
    let disk = Arc::new(Sim::new(1));
    (disk.clone(), Tree::create(disk, Path::new(PATH), options()).unwrap())
}

/// Appends up to `bytes` in values of `len` bytes. Returns how many bytes fitted.
fn append(tree: &mut Tree, len: u64, bytes: u64) -> u64 {
    let mut done = 0;
    while done < bytes {
        let main = tree.last_key().map_or(0, |key| key.main + 1);
        match tree.append(Key::new(main, 0, 0), &[0; 30], &vec![main as u8; len as usize]) {
            Err(Error::Full { .. }) => break,
            appended => appended.unwrap(),
        }
        done += len;
        if tree.dirty_bytes() > 2 * MIB {
            tree.save(b"").unwrap();
        }
    }
    tree.save(b"").unwrap();
    done
}

fn sweep(tree: &mut Tree, keep: impl Fn(u64) -> bool) {
    let mut from = Some(Key::MIN);
    while let Some(sweep) = from.and_then(|from| tree.plan_sweep(from, 128 << 10)) {
        let swept = sweep.run(&mut |key, _| keep(key.main)).unwrap();
        from = swept.next();
        tree.apply_sweep(swept).unwrap();
        tree.save(b"").unwrap();
    }
    settle(tree);
}

fn settle(tree: &mut Tree) {
    (0..50).for_each(|_| tree.save(b"").unwrap());
    assert!(tree.checkpoint(b"").unwrap().is_none(), "{:?}", tree.stats());
}

#[test]
fn values_of_any_size_waste_little_space() {
    for len in (1..40).flat_map(|half| [-100, 0, 1, 700].map(|more| (half * 2_048 + more) as u64)) {
        let (_, mut tree) = create();
        let bytes = append(&mut tree, len, 4 * MIB);
        let ratio = tree.bytes_in_use() as f64 / bytes as f64;
        // etcd stores two such values in whole pages.
        let etcd = (2 * (len + 80)).next_multiple_of(4_096) as f64 / (2 * len) as f64;
        let tolerance = if len > 63 << 10 { 1.035 } else { 1.01 };
        assert!(ratio <= 1.15 && ratio <= etcd * tolerance, "{len} bytes: {ratio}, etcd {etcd}");
    }
}

#[test]
fn a_full_disk_takes_as_much_again_as_was_removed_from_anywhere() {
    for (old, new) in
        [(6_000, 6_000), (8_192, 8_192), (8_192, 300), (8_192, 500_000), (4_200, 33_000)]
    {
        for restarts in [false, true] {
            let (disk, mut tree) = create();
            disk.set_capacity(24 * MIB);
            let first = append(&mut tree, old, u64::MAX);
            sweep(&mut tree, |main| main % 2 == 0);
            if restarts {
                drop(tree);
                tree = Tree::open(disk, Path::new(PATH), options()).unwrap().0;
            }
            let second = append(&mut tree, new, u64::MAX);
            assert!(second > first * 2 / 5, "{old}, then {new}: {first}, then {second} bytes");
            tree.verify().unwrap();
        }
    }
}

#[test]
fn a_file_at_its_size_limit_returns_and_reuses_its_free_blocks() {
    let (disk, mut tree) = create();
    disk.inject(Fault::new(Operation::PunchHole, Effect::Io).forever());
    append(&mut tree, 8_192, u64::MAX);
    assert!(tree.stats().is_at_size_limit);
    let old = tree.last_key().unwrap().main;
    let keep = |main| main <= old && main % 80 == 0;
    sweep(&mut tree, keep);
    drop(tree);
    disk.heal();

    let mut tree = Tree::open(disk.clone(), Path::new(PATH), options()).unwrap().0;
    assert_eq!(disk.allocated(), 48 * MIB);
    for len in [500_000, 5_000, 100] {
        settle(&mut tree);
        assert!(disk.allocated() < 6 * MIB, "{} {:?}", disk.allocated(), tree.stats());
        assert!(append(&mut tree, len, 24 * MIB) >= 24 * MIB, "{len}: {:?}", tree.stats());
        sweep(&mut tree, keep);
    }
    tree.verify().unwrap();
}

#[test]
fn readers_keep_only_what_they_can_see() {
    let (disk, mut tree) = create();
    append(&mut tree, 5_000, 2 * MIB);
    let other_process = ReadOnly::open(disk, Path::new(PATH), options()).unwrap().0;
    let mut pins = vec![other_process.reader().pin_owned()];
    for round in 0..40 {
        sweep(&mut tree, |_| false);
        assert!(append(&mut tree, 5_000, 2 * MIB) >= 2 * MIB, "round {round}");
        pins.extend((round % 20 == 5).then(|| tree.reader().pin_owned()));
    }
    assert!(tree.stats().pinned_bytes < 7 * MIB, "{:?}", tree.stats());
    let count = |pin: &Pin| {
        let records = pin.history(Key::MIN).map(Result::unwrap);
        records.filter(|it| it.value().unwrap() == [it.key.main as u8; 5_000]).count()
    };
    assert!(pins.iter().all(|pin| count(pin) >= 420));
}

/// Opens the file, replaces all its records by 2 MiB of new ones, and closes it. Returns the
/// bytes that opening has kept for readers.
fn replace_all(disk: &Arc<Sim>) -> u64 {
    let mut tree = Tree::open(disk.clone(), Path::new(PATH), options()).unwrap().0;
    let kept_bytes = tree.stats().retired_bytes;
    sweep(&mut tree, |_| false);
    assert!(append(&mut tree, 5_000, 2 * MIB) >= 2 * MIB, "{:?}", tree.stats());
    kept_bytes
}

#[test]
fn readers_keep_only_their_checkpoints_while_the_writer_restarts() {
    let (disk, mut readers) = (create().0, Vec::new());
    for round in 0..40 {
        let kept_bytes = replace_all(&disk);
        assert!(kept_bytes <= readers.len() as u64 * MIB * 9 / 4, "{round}: {kept_bytes}");
        let open = || ReadOnly::open(disk.clone(), Path::new(PATH), options()).unwrap().0;
        readers.extend((round % 20 == 1).then(open));
    }
    assert!(disk.allocated() < 16 * MIB, "{}", disk.allocated());
    for reader in readers {
        let pin = reader.pin();
        let records = pin.history(Key::MIN).map(Result::unwrap);
        let intact = records.filter(|it| it.value().unwrap() == [it.key.main as u8; 5_000]);
        assert!(intact.count() >= 420);
    }
}

/// See "Readers in other processes" in FORMAT.md.
#[test]
fn a_restarted_writer_keeps_all_blocks_for_a_reader_without_a_location() {
    for is_undecided in [false, true] {
        let disk = create().0;
        replace_all(&disk);
        let reader = ReadOnly::open(disk.clone(), Path::new(PATH), options()).unwrap().0;
        let other = disk.open(Path::new(PATH), Open::read()).unwrap();
        other.mark(if is_undecided { 1 << 62 } else { reader.sequence() + 1 }).unwrap();
        let kept_bytes = [(); 4].map(|()| replace_all(&disk));
        assert!(kept_bytes[3] > 5 * MIB, "{kept_bytes:?}");
        drop(other);
        assert!(replace_all(&disk) < MIB * 9 / 4);
    }
}

#[test]
fn a_repack_changes_only_leaves_that_then_take_fewer_blocks() {
    let (_, mut tree) = create();
    append(&mut tree, 1_000, MIB);
    let repack = |tree: &mut Tree| {
        let packed = tree.plan_sweep(Key::MIN, usize::MAX).unwrap().repack().unwrap();
        tree.apply_sweep(packed).unwrap();
        let has_changed = tree.dirty_bytes() > 0;
        tree.save(b"").unwrap();
        (has_changed, tree.verify().unwrap())
    };
    assert!(!repack(&mut tree).0);
    // Every second leaf loses three of its 15 records, but none of its blocks.
    sweep(&mut tree, |main| main % 30 >= 3);
    let (before, (has_changed, after)) = (tree.verify().unwrap(), repack(&mut tree));
    assert!(has_changed && after.records == before.records);
    assert!(after.leaf_bytes < before.leaf_bytes * 92 / 100, "{before:?} {after:?}");
    assert!(!repack(&mut tree).0);
}
