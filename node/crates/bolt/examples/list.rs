//! Lists the buckets of an etcd snapshot, or of a stopped member's `member/snap/db`:
//!
//! ```console
//! $ cargo run -p revd-bolt --example list -- snapshot.db
//! ```

use std::error::Error;

use revd_bolt::Database;

fn main() -> Result<(), Box<dyn Error>> {
    let path = std::env::args().nth(1).ok_or("usage: list FILE")?;
    let database = Database::open_path(&path).map_err(|error| format!("{path}: {error}"))?;
    match database.verify() {
        Ok(()) => println!("The hash matches."),
        Err(error) => println!("Not verified: {error}."),
    }
    for bucket in database.buckets()? {
        let (mut records, mut bytes) = (0, 0);
        for record in bucket.records() {
            let record = record?;
            records += 1;
            bytes += record.key.len() + record.value.len();
        }
        let name = String::from_utf8_lossy(bucket.name());
        println!("{name:<16} {records:>10} records {bytes:>12} bytes");
    }
    Ok(())
}
