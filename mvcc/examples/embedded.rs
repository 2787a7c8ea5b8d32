//! Embeds a store in an application: writes, a transaction, historical reads, a watch, and the
//! maintenance that a larger application would run on background threads.
//!
//! `cargo run -p revd-mvcc --example embedded`

use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use revd_mvcc::store::StoreOptions;
use revd_mvcc::{Compare, DeleteRange, Interval, LeaseId, Put, Range, Store, Txn, View, Watch};

fn main() -> Result<(), Box<dyn Error>> {
    let temp = tempfile::tempdir()?;
    let (disk, path) = (Arc::new(revd_disk::Real::new()), temp.path().join("tree"));
    let mut store =
        Store::create(disk.clone(), &path, StoreOptions::new(*b"embedded example"), b"")?;

    // Handles for other threads: one to read, one to watch.
    let view = store.view();
    let watch = store.hub().watch(Watch::new(Interval::prefix("fruit/")));

    // A lease and three keys, one of them attached to the lease. Readers see all of it after
    // `publish`.
    store.grant(LeaseId(7), 60)??;
    store.put(&Put::new("fruit/a", "apple"))??;
    store.put(&Put { lease: 7, ..Put::new("fruit/b", "pear") })??;
    store.put(&Put::new("nut", "hazel"))??;
    store.publish();
    print(&view, 0)?;

    // If fruit/a was written only once, replace it and delete fruit/b, in one revision.
    let txn = Txn::new()
        .when(Compare::version("fruit/a", 1))
        .then(Put::new("fruit/a", "quince"))
        .then(DeleteRange::new("fruit/b"));
    let done = store.txn(&txn)??;
    store.publish();

    // The newest state, and the state before the transaction.
    print(&view, 0)?;
    print(&view, done.revision.0 - 1)?;

    // The watcher got each change once, in order.
    while let Some(response) = watch.next_blocking(Duration::from_millis(10))? {
        for change in response.changes() {
            let what = if change.is_put { "put" } else { "deleted" };
            println!("watched: {:?} {what} at {}", change.kv.key, change.kv.mod_revision);
        }
    }

    // Maintenance: compact everything older than the newest revision, remove it in bounded steps,
    // and make the result durable. A multithreaded application would run the jobs from `sweep` and
    // `checkpoint` on background threads instead.
    store.compact(done.revision.0)??;
    store.publish();
    let start = Instant::now();
    while let Some(next) = store.maintain(start.elapsed(), 1 << 20, b"everything so far")? {
        std::thread::sleep(next.saturating_sub(start.elapsed()));
    }
    let past = view.get_at("fruit/b", done.revision.0 - 1);
    println!(
        "after the compaction, reading the past fails: {}",
        past.expect_err("it is compacted")
    );

    drop((store, view, watch));
    let (store, opened) = Store::open(disk, &path, StoreOptions::new(*b"embedded example"))?;
    println!("reopened at revision {} from {} records", store.revision(), opened.records);
    print(&store.view(), 0)
}

/// Prints all fruit at a revision; 0 means the newest.
fn print(view: &View, revision: i64) -> Result<(), Box<dyn Error>> {
    println!("fruit at revision {}:", if revision == 0 { view.revision().0 } else { revision });
    for record in view.scan(&Range { revision, ..Range::new(Interval::prefix("fruit/")) })? {
        let record = record?;
        println!("  {:?} = {:?}, version {}", record.key, record.value, record.version);
    }
    Ok(())
}
