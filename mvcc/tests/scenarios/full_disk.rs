//! Tests of a store on a full or failing disk. They call `Store::maintain` to write checkpoints and
//! remove compacted records.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use revd_disk::{Disk, Sim};
use revd_mvcc::store::{Fatal, Op, SpaceEstimate, StoreOptions};
use revd_mvcc::{DeleteRange, Put, Range, Store, Txn};

const PATH: &str = "/tree";

fn put(n: u64, len: usize) -> Put {
    Put { key: format!("k{n:05}").into(), value: vec![b'v'; len].into(), ..Put::default() }
}

fn all() -> Range {
    Range { key: "k".into(), range_end: "l".into(), ..Range::default() }
}

fn checkpoint(store: &mut Store) {
    if let Some(checkpoint) = store.checkpoint(b"note").unwrap() {
        store.finish_checkpoint(checkpoint.write().unwrap());
    }
}

/// Puts until the disk is full, and returns the number of successful puts.
fn fill(store: &mut Store) -> u64 {
    for n in 0..100_000 {
        match store.put(&put(n, 3_000 + 9_000 * usize::from(n % 5 == 0))) {
            Ok(done) => drop(done.unwrap()),
            Err(fatal) => {
                assert!(fatal.is_full(), "{fatal}");
                return n;
            }
        }
        if n % 50 == 49 {
            checkpoint(store);
        }
    }
    panic!("the disk is never full");
}

#[test]
fn a_full_disk_changes_nothing_and_the_store_stays_usable() {
    let disk = Sim::new(1);
    disk.set_capacity(12 << 20);
    let path = Path::new(PATH);
    let mut store =
        Store::create(Arc::new(disk.clone()), path, StoreOptions::new([7; 16]), b"").unwrap();
    let count = fill(&mut store);
    store.publish();
    let revision = store.revision();
    assert!(!store.has_space(SpaceEstimate { records: 1, bytes: 3_000, long: 0 }).unwrap());

    // A transaction is applied completely or not at all.
    let ops = (0..100).map(|n| Op::Put(put(n, 3_000))).collect();
    let txn = Txn { success: ops, ..Txn::default() };
    assert!(store.txn(&txn).unwrap_err().is_full());
    store.publish();
    assert_eq!(store.revision(), revision);
    assert_eq!(store.view().range(&all()).unwrap().count, count as i64);

    // Deletions, compaction and sweeps still work, and free space.
    let (key, range_end) = (all().key, all().range_end);
    let deleted = store.delete_range(&DeleteRange { key, range_end, prev_kv: false });
    assert_eq!(deleted.unwrap().unwrap().deleted, count as i64);
    store.compact(store.revision().0).unwrap().unwrap();
    store.publish();
    let mut now = Duration::ZERO;
    while let Some(next) = store.maintain(now, 64 << 10, b"note").unwrap() {
        now = next;
        assert!(now < Duration::from_secs(3_600), "maintenance does not finish");
    }
    assert_eq!(store.stats().finished, store.stats().compacted);
    store.put(&put(7, 12_000)).unwrap().unwrap();
    assert!(store.has_space(SpaceEstimate { records: 100, bytes: 1 << 20, long: 1 }).unwrap());
    store.verify().unwrap();

    checkpoint(&mut store);
    drop(store);
    let (store, _) = Store::open(Arc::new(disk), path, StoreOptions::new([7; 16])).unwrap();
    assert_eq!(store.view().range(&all()).unwrap().count, 1);
}

#[test]
fn other_storage_failures_poison_the_store() {
    let disk = Sim::new(2);
    let path = Path::new(PATH);
    let mut store =
        Store::create(Arc::new(disk.clone()), path, StoreOptions::new([7; 16]), b"").unwrap();
    store.put(&put(1, 10)).unwrap().unwrap();
    disk.cut_power();
    let failed = (0..100_000).find_map(|n| store.put(&put(n, 30_000)).err()).unwrap();
    assert!(!failed.is_full(), "{failed}");
    assert!(matches!(store.put(&put(1, 1)), Err(Fatal::Poisoned)));
    assert!(disk.exists(path).is_err(), "the power is off");
}

#[test]
fn a_full_store_can_delete_all_its_keys_at_once() {
    let disk = Sim::new(3);
    disk.set_capacity(24 << 20);
    let mut store =
        Store::create(Arc::new(disk), Path::new(PATH), StoreOptions::default(), b"").unwrap();
    // Their tombstones take more than the smallest reserve.
    let small = |n: i64| Put::new(format!("k{n:0200}"), "v");
    let mut count = 0;
    while store.put(&small(count)).is_ok() {
        count += 1;
        if count % 1_000 == 0 {
            checkpoint(&mut store);
        }
    }
    assert!(count > 25_000, "{count}");
    checkpoint(&mut store);
    assert_eq!(store.delete_range(&DeleteRange::new("k".."l")).unwrap().unwrap().deleted, count);
    checkpoint(&mut store);
}
