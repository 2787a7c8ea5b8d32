//! The quota, a full disk, and the retention policies.

use std::time::Duration;

use revd_disk::{Disk, Open, Sim};
use revd_mvcc::Db;
use revd_mvcc::db::{Error, Options, Retention};
use revd_sim::Chance;

use super::{eventually, open};

const VALUE: [u8; 3000] = [7; 3000];

/// Puts new keys until that fails.
fn fill(db: &Db) -> Error {
    (0..).find_map(|n| db.put(format!("jobs/{n:059}"), VALUE).err()).unwrap()
}

#[test]
fn at_the_quota_only_puts_fail_and_they_resume_after_a_deletion() {
    let db = open(&Sim::new(1), Options::default().quota(4 << 20));
    assert!(matches!(fill(&db), Error::QuotaExceeded { quota: 4_194_304, .. }));
    assert!(db.key_count() > 1000 && db.range(..).count() as u64 == db.key_count());
    assert!(matches!(
        db.transact(|txn| Ok(txn.put("key", VALUE)?)),
        Err(Error::QuotaExceeded { .. })
    ));
    db.transact(|txn| Ok(txn.delete(format!("jobs/{:059}", 0))?)).unwrap();
    db.delete_prefix("jobs/").unwrap();
    db.put("key", VALUE).unwrap();
}

#[test]
fn history_gives_way_to_current_data_unless_a_retention_is_set() {
    for retention in [Retention::Automatic, Retention::Revisions(u64::MAX), Retention::Manual] {
        let options = Options::default().quota(1 << 20).retention(retention);
        let db = open(&Sim::new(1), options.background_maintenance(false));
        let written = (0..1000).take_while(|_| db.put("key", VALUE).is_ok());
        assert_eq!(written.count() == 1000, retention == Retention::Automatic);
        db.compact(db.revision()).unwrap();
        db.put("key", VALUE).unwrap();
    }
}

#[test]
fn a_full_disk_allows_deleting_everything_and_gets_its_space_back() {
    let disk = Sim::new(1);
    disk.set_capacity(48 << 20);
    let db = open(&disk, Options::default());
    assert!(matches!(fill(&db), Error::DiskFull(it) if it.to_string().contains("/db/tree")));
    let keys = db.key_count();
    // The threads of `db` continue on the original.
    let disk = disk.fork();
    disk.crash(1);
    let db = open(&disk, Options::default());
    assert_eq!(db.delete_prefix("jobs/").unwrap(), keys);
    db.put("key", vec![0; 4 << 20]).unwrap();
}

#[test]
fn a_small_disk_holds_as_much_each_time_that_it_is_filled() {
    let disk = Sim::new(1);
    disk.set_capacity(16 << 20);
    let db = open(&disk, Options::default());
    let counts = [(); 4].map(|()| {
        assert!(matches!(fill(&db), Error::DiskFull(_)));
        let count = db.delete_prefix("jobs/").unwrap();
        db.compact(db.revision()).unwrap();
        db.maintain().unwrap();
        count
    });
    assert!(counts.iter().all(|count| count * VALUE.len() as u64 > 7 << 20), "{counts:?}");
}

#[test]
fn deleting_the_few_large_values_that_fill_a_disk_makes_room_for_another() {
    for (disk_bytes, value_bytes) in [(10 << 20, 2_000_000), (30 << 20, 10_000_000)] {
        let (disk, value) = (Sim::new(1), vec![7; value_bytes]);
        disk.set_capacity(disk_bytes);
        let db = open(&disk, Options::default().background_maintenance(false));
        let error = (0..).find_map(|n| db.put(format!("k{n}"), &value).err());
        assert!(matches!(error, Some(Error::DiskFull(_))) && db.key_count() > 0, "{error:?}");
        db.delete_prefix("k").unwrap();
        db.put("k", &value).unwrap();
    }
}

#[test]
fn the_history_follows_the_retention() {
    let db = open(&Sim::new(1), Options::default().retention(Retention::Revisions(100)));
    (0..1000).for_each(|_| _ = db.put("key", VALUE).unwrap());
    eventually("compaction", || db.oldest_revision() >= 1001 - 125 && db.bytes_in_use() < 1 << 20);
    assert!(db.oldest_revision() <= 1001 - 100);

    for (period, oldest) in [(Duration::from_millis(50), 4), (Duration::MAX, 1)] {
        let db = open(&Sim::new(1), Options::default().retention(Retention::Period(period)));
        (0..3).for_each(|_| _ = db.put("key", "").unwrap());
        db.maintain().unwrap();
        eventually("compaction without further writes", || db.oldest_revision() == oldest);
    }
}

#[test]
fn maintenance_ends_at_the_quota_and_on_a_full_disk() {
    for quota in [1 << 20, 32 << 30] {
        let disk = Sim::new(1);
        disk.set_capacity(16 << 20);
        let db = open(&disk, Options::default().quota(quota).background_maintenance(false));
        db.put("key", "").unwrap();
        db.put("key", "").unwrap();
        let _pinned = db.snapshot();
        fill(&db);
        db.maintain().unwrap();
        let used = db.bytes_in_use();
        db.maintain().unwrap();
        assert_eq!(db.bytes_in_use(), used);
    }
}

#[test]
fn overwrites_that_outrun_the_maintenance_make_room_themselves() {
    for quota in [1 << 20, 32 << 30] {
        let disk = Sim::new(1);
        disk.set_capacity(20 << 20);
        let db = open(&disk, Options::default().quota(quota));
        let overwrite = || (0..100).for_each(|_| _ = db.put("key", vec![7; 100_000]).unwrap());
        std::thread::scope(|scope| (0..3).for_each(|_| _ = scope.spawn(overwrite)));
    }
}

#[test]
fn a_backup_that_does_not_fit_leaves_no_files() {
    let disk = Sim::new(1);
    let db = open(&disk, Options::default().background_maintenance(false));
    db.put("key", vec![7; 8 << 20]).unwrap();
    let allocated = disk.allocated();
    disk.set_capacity(allocated + (6 << 20));
    assert!(matches!(db.backup("/copy"), Err(Error::DiskFull(_))));
    assert!(revd_sim::files::files(&disk, "/copy".as_ref()).is_empty());
}

#[test]
fn a_snapshot_keeps_only_its_own_state_whose_space_returns_without_a_write() {
    let disk = Sim::new(1);
    let db = open(&disk, Options::default().retention(Retention::Revisions(0)));
    let write = |byte| (0..40).for_each(|key| _ = db.put([key], vec![byte; 500_000]).unwrap());
    let tree_bytes = || disk.open("/db/tree".as_ref(), Open::read()).unwrap().allocated().unwrap();
    write(0);
    db.maintain().unwrap();
    let snapshot = db.snapshot();
    (1..5).for_each(write);
    db.delete_prefix("").unwrap();
    eventually("later garbage is returned", || tree_bytes() < 30 << 20);
    assert_eq!(snapshot.get([7]).unwrap().unwrap(), vec![0; 500_000]);
    drop(snapshot);
    eventually("the snapshot's space is returned", || tree_bytes() < 10 << 20);
}

#[test]
fn compacted_records_stay_until_they_take_a_third_of_the_space_or_that_is_needed() {
    let write = |db: &Db, keys: std::ops::Range<u64>| {
        let key = |n: u64| (n * 7_919 % 2_000).to_string();
        db.transact(|txn| Ok(keys.map(key).try_for_each(|key| txn.put(key, [7; 1000]))?)).unwrap();
        db.maintain().unwrap();
        assert_eq!(db.oldest_revision(), db.revision());
        db.bytes_in_use()
    };
    for (quota, percent) in [(32 << 30, 135..155), (2_500_000, 100..115)] {
        let options = Options::default().retention(Retention::Revisions(0)).quota(quota);
        let db = open(&Sim::new(1), options.background_maintenance(false));
        let live = write(&db, 0..2_000);
        let most = (0..66).map(|n| write(&db, 50 * n..50 * n + 50)).max().unwrap();
        assert!(percent.contains(&(100 * most / live)), "{most} for {live}");
        db.compact(db.revision()).unwrap();
        assert!(write(&db, 0..0) < live / 10 * 11);
    }
}

#[test]
fn a_few_large_values_are_removed_among_many_small_ones_even_after_a_restart() {
    let (disk, options) = (Sim::new(1), Options::default().background_maintenance(false));
    let db = open(&disk, options.clone());
    for n in 0..30 {
        db.put(format!("large/{n}"), vec![7; 17_000]).unwrap();
        db.transact(|txn| Ok((0..50).try_for_each(|m| txn.put([n, m], ""))?)).unwrap();
    }
    db.delete_prefix("large/").unwrap();
    drop(db);
    let db = open(&disk, options.retention(Retention::Revisions(0)));
    db.maintain().unwrap();
    assert!(db.bytes_in_use() < 100_000, "{}", db.bytes_in_use());
}

#[test]
fn a_full_disk_allows_deletions_although_a_snapshot_keeps_what_compaction_rewrites() {
    let disk = Sim::new(1);
    disk.set_capacity(48 << 20);
    let db = open(&disk, Options::default().background_maintenance(false));
    fill(&db);
    let snapshot = db.snapshot();
    for (count, kv) in snapshot.range(..).step_by(5).take(600).enumerate() {
        db.delete(kv.unwrap().key).unwrap();
        if count % 100 == 0 {
            let _ = db.put("key", VALUE);
        }
    }
    db.delete_prefix("jobs/").unwrap();
    drop(snapshot);
    db.put("key", vec![0; 4 << 20]).unwrap();
}

#[test]
fn a_rejected_write_leaves_the_history_alone() {
    for (quota, capacity) in [(16 << 20, u64::MAX), (32 << 30, 40 << 20)] {
        let disk = Sim::new(1);
        disk.set_capacity(capacity);
        let db = open(&disk, Options::default().quota(quota).background_maintenance(false));
        db.put("large", vec![7; 9 << 20]).unwrap();
        (0..50).for_each(|_| _ = db.put("key", VALUE).unwrap());
        db.put("more", vec![7; quota.min(capacity) as usize - (4 << 20)]).unwrap_err();
        assert_eq!(db.oldest_revision(), 1);
    }
}

#[test]
fn the_history_is_limited_in_bytes_and_leaves_half_of_a_shared_disk() {
    for (retention, capacity, kept) in
        [(Retention::Bytes(10 << 20), u64::MAX, 9..14), (Retention::Automatic, 160 << 20, 30..80)]
    {
        let disk = Sim::new(1);
        disk.set_capacity(capacity);
        let db = open(&disk, Options::default().retention(retention).background_maintenance(false));
        for _ in 0..170 {
            db.put("key", vec![7; 1 << 20]).unwrap();
            db.maintain().unwrap();
            assert!(
                db.bytes_in_use() >> 20 < 3 * kept.end / 2
                    && disk.allocated() < capacity - (25 << 20)
            );
        }
        let revisions = (db.revision() - db.oldest_revision()) as u64;
        assert!(kept.contains(&revisions), "{revisions}");
    }
}

#[test]
fn an_option_beyond_its_limit_is_reported() {
    let options = Options::default().quota(u64::MAX);
    assert!(options.check().unwrap_err().to_string().contains("at most 34359738368"));
    assert!(
        Options::default().check().unwrap().retention(Retention::Bytes(3 << 30)).check().is_err()
    );
}

#[test]
fn current_values_do_not_count_as_history() {
    let db = open(&Sim::new(1), Options::default().retention(Retention::Bytes(50_000)));
    for n in 0..200 {
        db.transact(|txn| Ok(txn.put([n], VALUE).and(txn.put("count", [n]))?)).unwrap();
    }
    db.maintain().unwrap();
    assert_eq!(db.oldest_revision(), 1);
}

#[test]
fn a_writer_that_never_pauses_leaves_space_on_a_shared_disk() {
    let (disk, capacity) = (Sim::new(1), 160 << 20);
    disk.set_capacity(capacity);
    let db = open(&disk, Options::default());
    for _ in 0..600 {
        db.transact(|txn| Ok((0..=255).try_for_each(|key| txn.put([key], [7; 2_000]))?)).unwrap();
        assert!(disk.allocated() < capacity - (1 << 20), "{}", disk.allocated());
    }
}

#[test]
fn writes_of_all_sizes_that_a_full_disk_rejects_leave_the_history_alone() {
    let (mut rejected, mut lost) = (0, 0);
    for seed in 0..4 {
        let (disk, mut rng) = (Sim::new(seed), Chance::new(seed));
        let db = open(&disk, Options::default().background_maintenance(false));
        db.put("key", "").unwrap();
        disk.set_capacity(disk.allocated() + (10 << 20));
        for _ in 0..250 {
            let (oldest, limit) = (db.oldest_revision(), rng.pick(&[100, 20_000, 2_000_000]));
            if db.put([rng.below(60) as u8], vec![7; rng.below(limit) as usize]).is_err() {
                rejected += 1;
                lost += u32::from(db.oldest_revision() != oldest);
            }
        }
    }
    assert!(rejected > 100 && lost == 0, "{lost} of {rejected}");
}

#[test]
fn the_keys_of_a_large_deletion_count_as_history() {
    let options = Options::default().retention(Retention::Bytes(100_000));
    let db = open(&Sim::new(1), options.background_maintenance(false));
    db.transact(|txn| Ok((0..20_000).try_for_each(|n| txn.put(format!("{n:0100}"), ""))?)).unwrap();
    db.delete_prefix("0").unwrap();
    db.maintain().unwrap();
    assert_eq!(db.oldest_revision(), 3);
    db.put("key", "").unwrap();
    db.maintain().unwrap();
    assert!(db.bytes_in_use() < 100_000, "{}", db.bytes_in_use());
}

#[test]
fn by_default_a_watcher_can_read_a_large_deletion_after_later_writes() {
    let db = open(&Sim::new(1), Options::default());
    db.transact(|txn| Ok((0..200_000_u32).try_for_each(|n| txn.put(n.to_be_bytes(), ""))?))
        .unwrap();
    db.delete_range(..).unwrap();
    (0..100).for_each(|_| _ = db.put("key", "").unwrap());
    db.maintain().unwrap();
    assert_eq!(db.oldest_revision(), 1);
}

#[test]
fn writes_resume_after_reserved_space_was_full() {
    for writes_before in 0..40 {
        let disk = Sim::new(writes_before);
        disk.copy_on_write();
        let db = open(&disk, Options::default());
        (0..writes_before).for_each(|n| _ = db.put(format!("old/{n}"), VALUE).unwrap());
        db.put("key", "first").unwrap();
        disk.set_capacity(0);
        assert!(matches!(db.delete("key"), Err(Error::Io(it)) if it.to_string().contains("full")));
        assert!(matches!(db.put("rejected", "value"), Err(Error::DiskFull(_))));
        assert!(matches!(db.maintain(), Err(Error::DiskFull(_))));
        assert!(db.get("key").unwrap().is_some(), "the deletion is not durable yet");
        disk.set_capacity(u64::MAX);
        let revision = db.put("last", "value").unwrap();
        let crashed = disk.fork();
        crashed.crash(writes_before);
        for db in [db, open(&crashed, Options::default())] {
            assert_eq!((db.revision(), db.key_count()), (revision, writes_before + 1));
            assert!(db.get("key").unwrap().is_none() && db.get("last").unwrap().is_some());
        }
    }
}
