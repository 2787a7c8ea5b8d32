//! Opens stores with images of the index that are current, stale, foreign, truncated or damaged.
//! Opening itself compares each loaded index with a rebuilt one, because of `tests_images`.

use std::path::Path;
use std::sync::Arc;

use revd_disk::{Disk, Open, Sim};
use revd_mvcc::store::{DeleteRange, ImageTime, Put, Store};
use revd_sim::Counts;
use revd_sim::runs::{self, Seeds};

use crate::storage::workload::{self, Workload};

const IMAGE: &str = "/data/tree.index";

fn read_image(disk: &Sim) -> Vec<u8> {
    let Ok(file) = disk.open(Path::new(IMAGE), Open::read()) else { return Vec::new() };
    let mut bytes = vec![0; file.len().unwrap() as usize];
    file.read_exact_at(&mut bytes, 0).unwrap();
    bytes
}

/// Writes, and often leaves compaction unfinished, postponed, or waiting for retained records.
fn work(workload: &mut Workload) {
    let (revision, random) = (workload.model.now.revision, &mut workload.random);
    workload.store.postpone_sweeps(random.one_in(2));
    workload.store.retain_after(if random.one_in(4) { revision / 2 } else { i64::MAX });
    for _ in 0..workload.random.below(60) {
        workload.work().unwrap();
    }
    workload.put_large().unwrap();
    workload.compact().unwrap();
    for _ in 0..workload.random.below(80) {
        workload.sweep().unwrap();
    }
}

/// Compaction must find every dead record, although opening has not read them.
fn sweep_all(workload: &mut Workload) {
    workload.store.postpone_sweeps(false);
    workload.store.retain_after(i64::MAX);
    while workload.store.is_compacting() {
        workload.sweep().unwrap();
    }
    let stats = workload.store.stats();
    assert_eq!(stats.tree.records, stats.keys + stats.spare, "the tree has dead records");
}

/// The image of a copy of the store, which has then developed in another way.
fn foreign_image(disk: &Sim, workload: &Workload, seed: u64) -> Vec<u8> {
    let disk = disk.fork();
    disk.kill();
    let (store, _) = workload::open(Arc::new(disk.clone())).unwrap();
    let mut copy = Workload::resume(store, workload.model.clone(), workload.durable.clone(), seed);
    let before = read_image(&disk);
    while read_image(&disk) == before {
        copy.work().unwrap();
        copy.image().unwrap();
    }
    read_image(&disk)
}

fn run(seed: u64) -> Counts {
    let (disk, mut counts) = (Sim::new(seed), Counts::default());
    disk.create_dir(Path::new("/data")).unwrap();
    let mut workload = Workload::new(workload::create(Arc::new(disk.clone())).unwrap(), seed);
    for round in 0..12 {
        let (older, foreign) = (read_image(&disk), foreign_image(&disk, &workload, seed + round));
        work(&mut workload);
        workload.image().unwrap();
        let floor = workload.model.now.revision;
        (0..workload.random.below(3)).for_each(|_| work(&mut workload));
        workload.checkpoint().unwrap();

        let Workload { store, model, durable, mut random, .. } = workload;
        drop(store);
        let current = read_image(&disk);
        let at = random.below(current.len() as u64) as usize;
        let mut damaged = current.clone();
        damaged[at] ^= 1 << random.below(8);
        let (kind, image) = match random.below(10) {
            0 => ("stale", older),
            1 => ("foreign", foreign),
            2 => ("truncated", current[..at].to_vec()),
            3 => ("damaged", damaged),
            _ if durable.1.floor > floor => ("compacted since", current.clone()),
            _ => ("current", current.clone()),
        };
        revd_disk::replace_file(&disk, Path::new(IMAGE), &image).unwrap();
        let (store, report) = workload::open(Arc::new(disk.clone())).unwrap();
        counts.add(format!("{kind}, used: {}", report.used_image), 1);
        workload = Workload::resume(store, model, durable, random.below(1 << 31));
        workload.compare();
        if random.one_in(2) {
            sweep_all(&mut workload);
        }
        assert_eq!(report.used_image, image == current, "{kind}");
    }
    counts
}

#[test]
fn an_image_gives_the_state_of_a_rebuild_or_is_not_used() {
    let seeds = Seeds::wanted(200 / revd_sim::sample(4));
    let counts = runs::each(seeds, run).totals;
    println!("{counts}");
    let unused =
        ["stale", "foreign", "truncated", "damaged"].map(|it| format!("{it}, used: false"));
    let used = ["current", "compacted since"].map(|it| format!("{it}, used: true"));
    assert!(!seeds.are_fixed() || unused.iter().chain(&used).all(|kind| counts.of(kind) >= 20));
}

/// The trim has three parts, and the image may be written after any of their steps.
#[test]
fn an_image_during_a_trim_has_each_record_either_in_the_index_or_dead() {
    let step = |store: &mut Store| {
        store.publish();
        store.plan_sweep().map(|job| store.apply_sweep(job.run().unwrap()).unwrap()).is_some()
    };
    for steps in 0.. {
        let disk = Sim::new(steps);
        disk.create_dir(Path::new("/data")).unwrap();
        let mut store = workload::create(Arc::new(disk.clone())).unwrap();
        let put = |store: &mut Store, n: u8| {
            store.put(&Put::new(vec![n], vec![n; 300])).unwrap().unwrap()
        };
        (1..=120).for_each(|n| _ = put(&mut store, n));
        store.delete_range(&DeleteRange::new(..)).unwrap().unwrap();
        // Of the tombstones, a third is replaced before the floor, and a third after it.
        (1..=120).step_by(3).for_each(|n| _ = put(&mut store, n));
        let floor = store.revision().0;
        (2..=120).step_by(3).for_each(|n| _ = put(&mut store, n));
        store.compact(floor).unwrap().unwrap();
        let is_finished = !(0..steps).all(|_| step(&mut store));
        store.publish();
        store.plan_image(ImageTime::Closing, u64::MAX, || steps).unwrap().unwrap().run().unwrap();
        store.save(&[0; 8]).unwrap();
        drop(store);

        let (mut store, report) = workload::open(Arc::new(disk)).unwrap();
        while step(&mut store) {}
        let stats = store.stats();
        assert!(report.used_image);
        assert_eq!((stats.keys, stats.spare, stats.tree.records), (80, 0, 80), "{steps} steps");
        store.verify().unwrap();
        if is_finished {
            return assert!(steps > 15, "{steps} steps");
        }
    }
}

#[cfg(feature = "planted-bugs")]
#[test]
fn planted_bugs_are_found() {
    use revd_mvcc::Bug::{ForeignImage, ImageKeepsRemoved, ImageWithoutGarbage, UncheckedImage};
    for bug in [ForeignImage, UncheckedImage, ImageKeepsRemoved, ImageWithoutGarbage] {
        let fails = |seed| std::panic::catch_unwind(|| revd_mvcc::with_bug(bug, || run(seed)));
        assert!((0..20).any(|seed| fails(seed).is_err()), "{bug:?}");
    }
}
