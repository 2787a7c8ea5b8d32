//! An example application that `cargo xtask package` builds against the packaged revd-mvcc: a shop
//! that uses transactions, historical reads, leases and a watcher.

use std::error::Error;
use std::time::{Duration, Instant};

use revd_mvcc::{Compare, DeleteRange, Interval, LeaseId, Put, Range, Store, Txn, Watch};

fn main() -> Result<(), Box<dyn Error>> {
    let dir = std::env::args_os().nth(1).ok_or("usage: DIRECTORY")?;
    let mut store = Store::open_dir(&dir)?;
    let (view, watch) = (store.view(), store.hub().watch(Watch::new(Interval::prefix("sold/"))));

    // Another thread counts what is sold.
    let watcher = std::thread::spawn(move || {
        let mut sold = 0;
        while let Ok(Some(response)) = watch.next_blocking(Duration::from_secs(60)) {
            sold += response.changes().filter(|change| change.is_put).count();
        }
        sold
    });

    let first = store.put(&Put::new("price/pear", "3"))??.revision;
    store.put(&Put::new("price/pear", "4"))??;
    for customer in ["ann", "bob"] {
        // Only one of them gets the last pear.
        let sale = Txn::new()
            .when(Compare::missing("sold/pear"))
            .then(Put::new("sold/pear", customer))
            .otherwise(Range::new("sold/pear"));
        println!("{customer} gets it: {}", store.txn(&sale)??.succeeded);
    }
    store.grant(LeaseId(1), 600)??;
    store.put(&Put { lease: 1, ..Put::new("basket/ann", "plum") })??;
    store.publish();

    assert_eq!(view.get("sold/pear")?.ok_or("sold")?.value, "ann");
    assert_eq!(view.get_at("price/pear", first)?.ok_or("kept")?.value, "3");
    let all = view.scan(&Range::new(Interval::all()))?.collect::<Result<Vec<_>, _>>()?;
    assert_eq!(all.len(), 3);

    store.revoke(LeaseId(1))??; // the basket goes with it
    store.delete_range(&DeleteRange::new(Interval::prefix("sold/")))??;
    store.compact(store.revision().0)??;
    let start = Instant::now();
    while let Some(next) = store.upkeep(start.elapsed(), 1 << 20, b"a day")? {
        std::thread::sleep(next.saturating_sub(start.elapsed()));
    }
    drop(store); // the watcher ends
    assert_eq!(watcher.join().expect("no panic"), 1);

    let store = Store::open_dir(&dir)?;
    println!("{:?}: {} key", store.note().escape_ascii().to_string(), store.view().key_count());
    Ok(())
}
