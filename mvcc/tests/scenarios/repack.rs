//! The padding that scattered overwrites leave in the leaves, and its removal.

use std::path::Path;
use std::sync::Arc;

use revd_disk::Sim;
use revd_mvcc::store::StoreOptions;
use revd_mvcc::{Put, Store};
use revd_sim::Chance;

const KEYS: u64 = 4_000;

fn options() -> StoreOptions {
    let mut options = StoreOptions::default();
    options.map_bytes = 1 << 28;
    options
}

fn put(store: &mut Store, key: u64, len: usize) {
    store.put(&Put::new(key.to_be_bytes().to_vec(), vec![key as u8; len])).unwrap().unwrap();
}

/// Runs all jobs. Returns the bytes of the leaves that they have rewritten.
fn finish_jobs(store: &mut Store) -> u64 {
    let mut written = 0;
    store.publish();
    loop {
        while let Some(checkpoint) = store.checkpoint(b"").unwrap() {
            let done = checkpoint.write().unwrap();
            written += done.swept_bytes();
            store.finish_checkpoint(done);
        }
        if !store.is_compacting() {
            return written;
        }
        for _ in 0..4 {
            let Some(job) = store.plan_sweep() else { break };
            store.apply_sweep(job.run().unwrap()).unwrap();
        }
    }
}

fn fresh(disk: &Sim, len: usize) -> Store {
    let mut store = Store::create(Arc::new(disk.clone()), Path::new("/t"), options(), b"").unwrap();
    (0..KEYS).for_each(|key| put(&mut store, key, len));
    finish_jobs(&mut store);
    store
}

fn overwrite(store: &mut Store, len: usize) {
    let mut rng = Chance::new(1);
    for _ in 0..40 {
        (0..KEYS / 100).for_each(|_| put(store, rng.below(KEYS), len));
        store.compact(store.revision().0).unwrap().unwrap();
        finish_jobs(store);
    }
}

fn reopen(store: Store, disk: &Sim) -> Store {
    drop(store);
    Store::open(Arc::new(disk.clone()), Path::new("/t"), options()).unwrap().0
}

#[test]
fn a_repack_restores_the_size_of_a_fresh_store_and_keeps_the_hash() {
    for (len, reopens) in [(300, false), (1_050, false), (1_050, true), (2_500, true)] {
        let disk = Sim::new(1);
        let mut store = fresh(&disk, len);
        let fresh_bytes = store.bytes_in_use();
        overwrite(&mut store, len);
        store = if reopens { reopen(store, &disk) } else { store };
        let (padded_bytes, hash) = (store.bytes_in_use(), store.view().hash_kv(0).unwrap());
        assert!(padded_bytes > fresh_bytes * 105 / 100, "{len}: {padded_bytes}, {fresh_bytes}");

        assert!(!store.repack(padded_bytes / 2), "that much padding is allowed");
        assert!(store.repack(0) && !store.repack(0) && store.is_repacking());
        finish_jobs(&mut store);
        let bytes = store.bytes_in_use();
        assert!(bytes < fresh_bytes * 102 / 100, "{len}: {bytes}, {fresh_bytes}");
        assert_eq!(store.view().hash_kv(0).unwrap(), hash);
        assert!(!store.repack(0), "nothing was swept since");
        store.verify().unwrap();
    }
}

#[test]
fn a_repack_does_not_rewrite_full_leaves() {
    let disk = Sim::new(1);
    let mut store = fresh(&disk, 1_050);
    assert!(!store.repack(0), "nothing was swept");
    let mut store = reopen(store, &disk);
    assert!(store.repack(0));
    assert_eq!(finish_jobs(&mut store), 0);
}

#[test]
fn a_repack_works_on_a_full_disk() {
    let disk = Sim::new(1);
    let mut store = fresh(&disk, 2_500);
    let fresh_bytes = store.bytes_in_use();
    overwrite(&mut store, 2_500);
    disk.set_capacity(disk.allocated());
    assert!(store.repack(0));
    finish_jobs(&mut store);
    assert!(store.bytes_in_use() < fresh_bytes * 103 / 100, "{}", store.bytes_in_use());
}

#[test]
fn a_repack_ends_although_writes_outrun_it() {
    let mut store = fresh(&Sim::new(1), 300);
    overwrite(&mut store, 300);
    assert!(store.repack(0));
    for step in 1..20 {
        (0..KEYS / 2).for_each(|key| put(&mut store, step * KEYS + key, 300));
        let Some(job) = store.plan_sweep() else { break };
        store.apply_sweep(job.run().unwrap()).unwrap();
    }
    assert!(!store.is_repacking());
}

#[cfg(feature = "db")]
#[test]
fn overwrites_never_fill_the_quota_of_a_db() {
    use revd_mvcc::db::{Db, Options, WriteBatch};

    const QUOTA: u64 = 4 << 20;
    for (percent, has_thread) in [(88, true), (95, false)] {
        let options = Options::default().quota(QUOTA).background_maintenance(has_thread);
        let db = Db::open_with("/db", options.disk(Sim::new(1))).unwrap();
        let write = |keys: [u64; 10]| {
            let mut batch = WriteBatch::new();
            keys.iter().for_each(|key| batch.put(key.to_be_bytes(), [1; 1_000]));
            db.write(batch).unwrap();
        };
        let (mut keys, mut rng) = (0, Chance::new(percent));
        while db.bytes_in_use() < QUOTA * percent / 100 {
            write(std::array::from_fn(|nth| keys + nth as u64));
            keys += 10;
        }
        (0..keys / 10).for_each(|_| write(std::array::from_fn(|_| rng.below(keys))));
        assert_eq!(db.key_count(), keys);
    }
}
