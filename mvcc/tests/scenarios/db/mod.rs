//! Tests of `Db`. Its simulation is in `tests/simulation/db.rs`.

mod address_space;
mod files;
mod image;
mod leases;
mod reads;
mod salvage;
mod space;
mod tables;
mod transactions;
mod writes;

use std::time::{Duration, Instant};

use revd_disk::Sim;
use revd_mvcc::Db;
use revd_mvcc::db::{Iter, Options};

fn open(disk: &Sim, options: Options) -> Db {
    Db::open_with("/db", options.disk(disk.clone())).unwrap()
}

fn new_db() -> Db {
    open(&Sim::new(1), Options::default())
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
