//! Destroys leaves of an open store. Overwriting or deleting the affected keys and compacting must
//! leave an intact file, with the same contents and hashes as an undamaged twin.

use std::path::Path;
use std::sync::Arc;

use revd_disk::{Disk, Sim};
use revd_mvcc::internal::KnownDamage;
use revd_mvcc::store::{ScrubPosition, StoreOptions};
use revd_mvcc::{DeleteRange, Put, Range, Store};
use revd_sim::Chance;
use revd_sim::runs::{Seeds, each};

const PATH: &str = "/tree";

fn open(disk: &Sim) -> Store {
    let mut options = StoreOptions::new([1; 16]);
    options.sweep_bytes = 40_000;
    let (disk, path) = (Arc::new(disk.clone()), Path::new(PATH));
    match disk.exists(path).unwrap() {
        true => Store::open(disk, path, options).unwrap().0,
        false => Store::create(disk, path, options, b"").unwrap(),
    }
}

fn contents(disk: &Sim) -> Vec<u8> {
    revd_sim::files::files(disk, Path::new("/")).into_iter().next().unwrap().1
}

fn write(stores: &mut [Store], key: &[u8], rng: &mut Chance) {
    let (len, is_deletion) = (rng.pick(&[50, 900, 900, 900, 3_000, 16_384]), rng.one_in(4));
    let value = [if len == 900 { &b"<in a leaf>"[..] } else { b"" }, &rng.bytes(len)].concat();
    for store in stores {
        match is_deletion {
            true => drop(store.delete_range(&DeleteRange::new(key.to_vec())).unwrap()),
            false => drop(store.put(&Put::new(key.to_vec(), value.clone())).unwrap()),
        }
        store.publish();
    }
}

fn checkpoint(store: &mut Store) {
    if let Some(checkpoint) = store.checkpoint(b"").unwrap() {
        store.finish_checkpoint(checkpoint.write().unwrap());
    }
    store.publish();
}

/// Returns whether compaction has finished.
fn compact(store: &mut Store) -> bool {
    store.compact(store.revision().0).unwrap().unwrap();
    for _ in 0..500 {
        checkpoint(store);
        match store.plan_sweep().map(|job| job.run()) {
            None => return true,
            Some(Ok(done)) => store.apply_sweep(done).unwrap(),
            Some(Err(_)) => return false,
        }
    }
    panic!("compaction neither ends nor fails");
}

/// Returns whether the damage has stopped a compaction.
fn run(seed: u64) -> bool {
    let (mut rng, disk) = (Chance::new(seed), Sim::new(seed));
    let mut stores = [open(&disk), open(&Sim::new(seed))];
    stores[0].postpone_sweeps(rng.one_in(2));
    for n in 0..400 {
        write(&mut stores, &[b'k', rng.below(200) as u8], &mut rng);
        assert!(n != 250 || stores.iter_mut().all(compact));
    }
    checkpoint(&mut stores[0]);
    let file = contents(&disk);
    let starts =
        Vec::from_iter((0..file.len()).filter(|at| file[*at..].starts_with(b"<in a leaf>")));
    for at in (0..=rng.below(4)).flat_map(|_| (rng.pick(&starts) as u64..).take(2)) {
        disk.damage(Path::new(PATH), at, 0xff).unwrap();
    }
    disk.evict(Path::new(PATH)).unwrap();
    let mut has_stopped = false;
    for round in 0.. {
        let (mut known, view) = (KnownDamage::default(), stores[0].view());
        known.scrub(&view, ScrubPosition::default(), u64::MAX).unwrap();
        assert!(round < 20, "the damage stays: {known:?}");
        let keys = known.report(&view).filter(|_| round > 0).unwrap_or_default().keys;
        keys.iter().for_each(|key| write(&mut stores, key, &mut rng));
        stores.iter_mut().for_each(|it| drop(it.put(&Put::new("last", "")).unwrap()));
        let [is_done, _] = stores.each_mut().map(compact);
        has_stopped |= !is_done;
        if is_done && known.is_empty() {
            break;
        }
        stores[0].postpone_sweeps(false);
    }
    let [store, twin] = stores;
    store.verify().unwrap();
    for revision in 0..=store.revision().0 {
        if let [Ok(own), Ok(expected)] = [&store, &twin].map(|it| it.view().hash_kv(revision)) {
            assert!(
                own.compact_revision != expected.compact_revision || own == expected,
                "{revision}"
            );
        }
    }
    drop(store);
    let all = |store: &Store| store.view().range(&Range::new("a".."z")).unwrap().kvs;
    assert!(all(&open(&disk)) == all(&twin));
    has_stopped
}

#[test]
fn overwriting_and_compacting_removes_damaged_leaves() {
    let seeds = Seeds::wanted(800 / revd_sim::sample(20));
    let stopped: u64 = each(seeds, |seed| u64::from(run(seed))).totals;
    assert!(!seeds.are_fixed() || stopped >= 20, "{stopped}");
}

#[test]
fn an_export_does_not_trust_the_page_cache() {
    let (disk, value) = (Sim::new(1), [7; 16_384]);
    let mut store = open(&disk);
    store.put(&Put::new("k", value.to_vec())).unwrap().unwrap();
    checkpoint(&mut store);
    drop(store);
    let mut store = open(&disk);
    store.view().get("k").unwrap();
    let at = contents(&disk).windows(64).position(|it| it == &value[..64]).unwrap();
    disk.damage(Path::new(PATH), at as u64, 1).unwrap();
    let mut export = store.export(b"").unwrap();
    assert!(std::iter::from_fn(|| export.next_chunk(1 << 20).transpose()).any(|it| it.is_err()));
}
