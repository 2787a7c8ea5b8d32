//! Tests of `Db`. Its simulation is in `tests/simulation/db.rs`.

mod address_space;
mod copies;
mod files;
mod image;
mod leases;
mod options;
mod overlap;
mod read_only;
mod reads;
mod salvage;
mod separation;
mod space;
mod tables;
mod transactions;
mod unobserved;
mod writes;

use std::sync::Arc;
use std::time::{Duration, Instant};

use revd_disk::Sim;
use revd_mvcc::Db;
use revd_mvcc::store::{Key, Put, Store, StoreOptions, Table};
use revd_mvcc::{Iter, Options};

fn open(disk: &Sim, options: Options) -> Db {
    Db::open_with("/db", options.disk(disk.clone())).unwrap()
}

fn new_db() -> Db {
    open(&Sim::new(1), Options::default())
}

/// The disk after a power cut at this moment.
fn crashed(disk: &Sim) -> Sim {
    let disk = disk.fork();
    disk.crash(1);
    disk
}

/// A closed store as 0.1.5 has written it: with these stored keys, and without settings.
fn of_earlier_release(keys: impl IntoIterator<Item = Vec<u8>>) -> Sim {
    let disk = Sim::new(1);
    open(&disk, Options::default()).close().unwrap();
    let options = StoreOptions::new(*b"revd-mvcc Db\0\0\0\0");
    let (mut store, _) = Store::open(Arc::new(disk.clone()), "/db/tree".as_ref(), options).unwrap();
    assert!(store.delete_row(Table(9), Key::MIN).unwrap());
    keys.into_iter().for_each(|key| _ = store.put(&Put::new(key, "old")).unwrap().unwrap());
    let metadata = store.checkpoint_metadata().to_vec();
    store.save(&metadata).unwrap();
    disk
}

/// The items as `key=value`, separated by spaces.
fn list(items: Iter<'_>) -> String {
    let text =
        |kv: revd_mvcc::KeyValue| format!("{}={}", kv.key.escape_ascii(), kv.value.escape_ascii());
    items.map(|kv| text(kv.unwrap())).collect::<Vec<_>>().join(" ")
}

/// Waits for something that a background thread does.
fn eventually(what: &str, mut is_done: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !is_done() {
        assert!(Instant::now() < deadline, "timed out: {what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}
