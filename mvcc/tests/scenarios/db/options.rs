//! A store remembers its options, and its time passes while it is closed.

use std::time::{Duration, Instant};

use revd_disk::Sim;
use revd_mvcc::{Db, Error, Options, Retention};

use super::{crashed, eventually, of_earlier_release, open};

const HOUR: Duration = Duration::from_secs(3600);

fn overwrite(db: &Db, count: usize, bytes: usize) -> Result<(), Error> {
    (0..count).try_for_each(|_| db.put("key", vec![7; bytes]).map(drop))
}

#[test]
fn an_option_that_is_not_set_keeps_its_stored_value() {
    let disk = Sim::new(1);
    let _first = open(&disk, Options::default().quota(5 << 20).retention(Retention::Revisions(4)));
    let disk = crashed(&disk);
    let db = open(&disk, Options::default().quota(6 << 20));
    overwrite(&db, 20, 1).unwrap();
    assert!(db.revision() - db.oldest_revision() <= 6);
    let backup = db.backup_stream().unwrap();
    let copy = Sim::new(2);
    Db::restore_with(backup, "/db", Options::default().disk(copy.clone())).unwrap();
    for disk in [crashed(&disk), copy] {
        assert_eq!(open(&disk, Options::default()).quota(), 6 << 20);
    }
}

#[test]
fn an_impossible_option_fails_the_opening_and_is_not_stored() {
    let disk = Sim::new(1);
    open(&disk, Options::default().quota(1 << 20)).close().unwrap();
    let options = || Options::default().disk(disk.clone());
    for options in [
        options().quota(0),
        options().quota(33 << 30),
        options().retention(Retention::Bytes(2 << 20)),
    ] {
        assert!(matches!(Db::open_with("/db", options), Err(Error::Invalid(_))));
    }
    assert_eq!(open(&disk, Options::default()).quota(), 1 << 20);
}

#[test]
fn a_long_history_of_an_earlier_release_stays() {
    let db = open(&of_earlier_release((0..200_100).map(|_| b"key".to_vec())), Options::default());
    db.put("key", "new").unwrap();
    db.maintain().unwrap();
    assert_eq!(db.oldest_revision(), 1);
}

#[test]
fn a_tool_that_only_reads_discards_no_history_of_an_earlier_release() {
    let disk = of_earlier_release((0..150_000).map(|_| b"key".to_vec()));
    for _ in 0..2 {
        let db = open(&disk, Options::default());
        db.maintain().unwrap();
        assert_eq!(db.oldest_revision(), 1);
    }
    let db = open(&disk, Options::default());
    db.put("key", "new").unwrap();
    assert!(db.oldest_revision() > 1);
}

#[test]
fn only_the_default_retention_gives_way_to_a_write() {
    let open =
        |retention| open(&Sim::new(1), Options::default().quota(2 << 20).retention(retention));
    for retention in [Retention::Period(HOUR), Retention::Revisions(1_000)] {
        let db = open(retention);
        assert!(matches!(overwrite(&db, 50, 100_000), Err(Error::QuotaExceeded { .. })));
        assert_eq!(db.oldest_revision(), 1);
    }
    // The quarter that is kept beyond a retention does not fit.
    for retention in [Retention::Automatic, Retention::Revisions(17)] {
        overwrite(&open(retention), 100, 100_000).unwrap();
    }
}

#[test]
fn the_default_history_of_a_large_value_is_bounded() {
    let db = open(&Sim::new(1), Options::default());
    overwrite(&db, 60, 2 << 20).unwrap();
    assert!(
        (32..=42).contains(&(db.revision() - db.oldest_revision())),
        "{}",
        db.oldest_revision()
    );
}

#[test]
fn a_period_and_a_lease_pass_although_no_run_lasts_as_long() {
    let (disk, second) = (Sim::new(1), Duration::from_secs(1));
    let db = open(&disk, Options::default().retention(Retention::Period(second)));
    db.put_with_lease("token", "", db.grant_lease(second).unwrap()).unwrap();
    overwrite(&db, 3, 1).unwrap();
    let (last, mut crashing) = (db.revision(), crashed(&disk));
    drop(db);
    let has_passed = |db: &Db| !db.contains_key("token") && db.oldest_revision() >= last;
    let reader = || Db::open_read_only_with("/db", Options::default().disk(disk.clone())).unwrap();
    eventually("expiry for a reader", || !reader().contains_key("token"));
    assert_eq!((reader().key_count(), reader().revision()), (1, last));
    eventually("runs that close", || has_passed(&open(&disk, Options::default())));
    eventually("runs that crash", || {
        let db = open(&crashing, Options::default());
        crashing = crashed(&crashing);
        has_passed(&db)
    });
}

#[test]
fn a_crash_shortens_no_lease_and_only_a_first_renewal_is_written() {
    let (disk, options) = (Sim::new(1), || Options::default().background_maintenance(false));
    let db = open(&disk, options());
    let [renewed, other] = [HOUR; 2].map(|ttl| db.grant_lease(ttl).unwrap());
    let operations = |db: &Db| {
        let before = disk.operations();
        db.keep_alive(renewed).unwrap();
        disk.operations() - before
    };
    assert_eq!(operations(&db), 0);
    let aged = HOUR - Duration::from_millis(300);
    eventually("time", || db.time_to_live(renewed).unwrap() < aged);
    db.close().unwrap();
    let (db, start) = (open(&disk, options()), Instant::now());
    assert!(operations(&db) > 0 && operations(&db) == 0);
    let db = open(&crashed(&disk), options());
    assert!(db.time_to_live(renewed).unwrap() + start.elapsed() >= HOUR);
    assert!(db.time_to_live(other).unwrap() < aged);
}

#[test]
fn writes_without_a_sync_become_durable_by_themselves() {
    let disk = Sim::new(1);
    let db = open(&disk, Options::default().sync_each_write(false));
    db.put("key", "value").unwrap();
    eventually("a sync", || open(&crashed(&disk), Options::default()).contains_key("key"));
    db.close().unwrap();
    assert_eq!(open(&disk, Options::default()).put("key", "next").unwrap(), 3);
}
