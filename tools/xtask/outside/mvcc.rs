//! An example application that `cargo xtask package` builds against the packaged revd-mvcc: a shop
//! that uses transactions, historical reads, leases and a watcher.

use std::error::Error;
use std::time::Duration;

use revd_mvcc::Db;

fn main() -> Result<(), Box<dyn Error>> {
    let dir = std::env::args_os().nth(1).ok_or("usage: DIRECTORY")?;
    let db = Db::open(&dir)?;
    let sales = db.watch_prefix("sold/", 0)?;
    let watcher = std::thread::spawn(|| sales.flatten().filter(|event| event.is_put).count());

    let first = db.put("price/pear", "3")?;
    db.put("price/pear", "4")?;
    for customer in ["ann", "bob"] {
        // Only one of them gets the last pear.
        let sale = db.transact(|txn| match txn.get("sold/pear")? {
            Some(_) => Err("sold out".into()),
            None => Ok(txn.put("sold/pear", customer)?),
        });
        assert_eq!(sale.is_ok(), customer == "ann");
    }
    let lease = db.grant_lease(Duration::from_secs(600))?;
    db.put_with_lease("basket/ann", "plum", lease)?;

    assert_eq!(db.get("sold/pear")?.ok_or("sold")?, "ann");
    assert_eq!(db.snapshot_at(first)?.get("price/pear")?.ok_or("kept")?, "3");
    assert_eq!(db.range(..).count(), 3);

    db.revoke_lease(lease)?; // the basket goes with it
    db.delete_prefix("sold/")?;
    drop(db); // the watcher ends
    assert_eq!(watcher.join().expect("no panic"), 1);
    assert_eq!(Db::open(&dir)?.key_count(), 1);
    Ok(())
}
