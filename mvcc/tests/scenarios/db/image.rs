//! The image of the index, in stores that are large enough to have one.

use std::path::Path;
use std::sync::Arc;

use revd_disk::{Disk, Sim};
use revd_mvcc::Store;
use revd_mvcc::db::{Error, Options};
use revd_mvcc::store::OpenReport;

use super::{eventually, open};

const IMAGE: &str = "/db/tree.index";
const KEYS: u64 = 7_000;

fn options() -> Options {
    Options::default().background_maintenance(false)
}

/// Writes 42 MB.
fn filled(disk: &Sim) -> revd_mvcc::Db {
    let db = open(disk, options());
    for first in (0..KEYS).step_by(100) {
        let puts = (first..first + 100).map(|key| db.put_async(key.to_be_bytes(), [7; 6_000]));
        Vec::from_iter(puts).into_iter().for_each(|put| _ = put.wait().unwrap());
    }
    db
}

fn has_image(disk: &Sim) -> bool {
    disk.exists(Path::new(IMAGE)).unwrap()
}

#[test]
fn a_store_with_an_image_reads_only_the_later_records() {
    let (disk, path) = (Arc::new(Sim::new(1)), Path::new("/tree"));
    let mut store = Store::create(disk.clone(), path, Default::default(), b"").unwrap();
    for key in 0..KEYS + 10 {
        if key == KEYS {
            store.save(b"").unwrap();
            let job =
                store.plan_image(revd_mvcc::store::ImageTime::Running, u64::MAX, || 1).unwrap();
            assert!(job.unwrap().run().unwrap() < 30 * KEYS);
        }
        store.put(&revd_mvcc::Put::new(key.to_string(), vec![7; 6_000])).unwrap().unwrap();
    }
    store.save(b"").unwrap();
    drop(store);
    disk.evict(path).unwrap();
    let (store, report) = Store::open(disk, path, Default::default()).unwrap();
    assert!(matches!(report, OpenReport { used_image: true, records: 10, .. }), "{report:?}");
    let read = store.view().cold_reads().bytes;
    assert!(read < store.bytes_in_use() / 100, "{read}");
    assert_eq!(store.view().key_count() as u64, KEYS + 10);
}

#[test]
fn damage_that_opening_no_longer_reads_is_reported_and_never_returned() {
    let disk = Sim::new(1);
    drop(filled(&disk));
    assert!(has_image(&disk));
    disk.overwrite(Path::new("/db/tree"), 10 << 20, &[0xff; 8_192]).unwrap();
    let db = open(&disk, options());
    let values = Vec::from_iter((0..KEYS).map(|key| db.get(key.to_be_bytes())));
    let (read, failed): (Vec<_>, Vec<_>) = values.into_iter().partition(Result::is_ok);
    assert!(read.into_iter().all(|value| value.unwrap().unwrap() == [7; 6_000][..]));
    assert!(matches!(failed[..], [Err(Error::Corrupt(_)), ..]) && failed.len() < 20);
    assert!(matches!(db.verify(), Err(Error::Corrupt(_))));
    drop(db);
    let db = open(&disk, Options::default());
    eventually("the damage is found", || matches!(db.put("k", ""), Err(Error::Corrupt(_))));
}

#[test]
fn an_image_is_removed_before_a_write_fails_on_a_full_disk() {
    let disk = Sim::new(1);
    let db = filled(&disk);
    db.maintain().unwrap();
    assert!(has_image(&disk));
    disk.set_capacity(disk.allocated());
    let error = (KEYS..).find_map(|key| db.put(key.to_be_bytes(), vec![7; 60_000]).err());
    assert!(matches!(error, Some(Error::DiskFull(_))) && !has_image(&disk), "{error:?}");
}
