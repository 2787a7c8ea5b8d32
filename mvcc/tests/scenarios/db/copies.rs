//! A store that has gone back in time uses no revision again, and its watchers notice.

use std::io::Read;
use std::time::{Duration, Instant};

use revd_disk::{Disk, Sim};
use revd_mvcc::{Db, Error, Options, Retention};

use super::{crashed, list, new_db, open};

/// The revisions of all changes after `position`.
fn resume(db: &Db, position: i64) -> Result<Vec<i64>, Error> {
    let (mut watcher, mut revisions) = (db.watch_range(.., position + 1)?, Vec::new());
    let deadline = Instant::now() + Duration::from_secs(60);
    while watcher.complete_revision() < db.revision() {
        assert!(Instant::now() < deadline, "the watcher is stuck after {revisions:?}");
        revisions.extend(watcher.next_timeout(Duration::ZERO)?.map(|it| it.kv.mod_revision));
    }
    Ok(revisions)
}

/// The store on `disk` ends at the revision `kept`, and a consumer has seen the next one.
fn check_consumers(disk: &Sim, kept: i64) {
    let db = open(disk, Options::default().retention(Retention::Revisions(20)));
    assert_eq!(db.revision(), kept);
    assert!(matches!(resume(&db, kept + 1), Err(Error::FutureRevision { .. })));
    let disk = crashed(disk);
    let db = open(&disk, Options::default());
    let written = Vec::from_iter((0..5).map(|_| db.put("new", "").unwrap()));
    for db in [open(&crashed(&disk), Options::default()), db] {
        assert!(matches!(resume(&db, kept + 1), Err(Error::Compacted { .. })));
        assert!(matches!(db.snapshot_at(kept + 1), Err(Error::Compacted { .. })));
        assert_eq!(resume(&db, kept).unwrap(), written);
        assert_eq!((db.put("new", "").unwrap(), db.oldest_revision()), (written[4] + 1, 1));
    }
}

fn restore(from: impl Read) -> Result<Sim, Error> {
    let disk = Sim::new(2);
    Db::restore_with(from, "/db", Options::default().disk(disk.clone())).map(|_| disk)
}

#[test]
fn a_consumer_notices_a_restore() {
    let db = new_db();
    for kept in 1..=2 {
        let backup = db.backup_stream().unwrap();
        db.put("key", "").unwrap();
        check_consumers(&restore(backup).unwrap(), kept);
    }
}

#[test]
fn a_consumer_notices_a_repair() {
    let disk = Sim::new(1);
    let db = open(&disk, Options::default().background_maintenance(false));
    db.put("lost", "").unwrap();
    let (disk, wal) = (crashed(&disk), std::path::Path::new("/db/wal"));
    disk.list(wal).unwrap().iter().for_each(|name| disk.remove(&wal.join(name)).unwrap());
    Db::repair_with("/db", Options::default().disk(disk.clone())).unwrap();
    check_consumers(&disk, 1);
}

#[test]
fn a_consumer_notices_that_a_crash_has_lost_writes_without_a_sync() {
    let disk = Sim::new(1);
    let db = open(&disk, Options::default().sync_each_write(false).background_maintenance(false));
    db.put("kept", "").unwrap();
    db.sync().unwrap();
    db.put("lost", "").unwrap();
    check_consumers(&crashed(&disk), 2);
}

#[test]
fn a_stream_restores_tables_and_leases_unless_it_is_cut_or_damaged() {
    let db = new_db();
    let lease = db.grant_lease(Duration::from_secs(3600)).unwrap();
    db.table("t").put_with_lease("key", "value", lease).unwrap();
    let mut bytes = Vec::new();
    db.backup_stream().unwrap().read_to_end(&mut bytes).unwrap();
    let copy = open(&restore(&bytes[..]).unwrap(), Options::default());
    assert_eq!(list(copy.table("t").iter()), "key=value");
    assert!(
        copy.time_to_live(lease).is_ok()
            && copy.grant_lease(Duration::ZERO).unwrap() > db.grant_lease(Duration::ZERO).unwrap()
    );
    let middle = bytes.len() / 2;
    let damaged = [&bytes[..middle], &[!bytes[middle]], &bytes[middle + 1..]].concat();
    for bytes in [&bytes[..bytes.len() - 1], &damaged, b"", b"some other file"] {
        assert!(matches!(restore(bytes), Err(Error::Invalid(_))));
    }
}
