//! Named tables, batches with ranges and leases, and watchers that resume.

use std::collections::BTreeMap;
use std::time::Duration;

use revd_disk::{Access, Disk, Open, Sim};
use revd_mvcc::db::{Error, Options};
use revd_mvcc::{Db, LeaseId, WriteBatch};
use revd_sim::Chance;

use super::{list, new_db, open};

const NAMES: [&str; 5] = ["", "a", "a\0", "ab", "b"];

#[test]
fn tables_whose_names_are_prefixes_of_each_other_match_separate_maps() {
    let (db, mut rng) = (new_db(), Chance::new(1));
    let mut models = NAMES.map(|_| BTreeMap::new());
    db.put("plain", "value").unwrap();
    let key = |rng: &mut Chance| {
        Vec::from_iter((0..=rng.below(2)).map(|_| rng.pick(&[0, b'a', b'b', 0xfe, 0xff])))
    };
    for step in 0..2_000_u32 {
        let (at, one, other) = (rng.place(NAMES.len()), key(&mut rng), key(&mut rng));
        let (table, model, value) = (db.table(NAMES[at]), &mut models[at], step.to_le_bytes());
        let mut batch = WriteBatch::new();
        match rng.below(8) {
            0 => {
                table.delete_range(&one..&other).unwrap();
                model.retain(|key, _| !(&one..&other).contains(&key));
            }
            1 => {
                batch.table(&table).delete_prefix(&one);
                model.retain(|key: &Vec<u8>, _| !key.starts_with(&one));
            }
            2 => assert_eq!(table.delete(&one).unwrap(), model.remove(&one).is_some()),
            way => {
                match way {
                    3 => batch.table(&table).put(&one, value),
                    4 => db.try_transact(|txn| txn.table(&table).put(&one, value)).unwrap(),
                    _ => _ = table.put(&one, value).unwrap(),
                }
                model.insert(one, value);
            }
        }
        db.write(batch).unwrap();
        for (name, model) in NAMES.iter().zip(&models) {
            let table = db.snapshot().table(name);
            let found = table.range(..=&other).rev().map(|it| it.unwrap().key.to_vec());
            assert!(found.eq(model.range(..=other.clone()).rev().map(|it| it.0.clone())), "{step}");
            assert_eq!(table.key_count(), model.len() as u64);
            assert_eq!(table.contains_key(&other), model.contains_key(&other));
            let value = table.get_key_value(&other).unwrap().map(|it| [it.key, it.value].concat());
            assert_eq!(value, model.get(&other).map(|value| [&other[..], value].concat()));
        }
        let used = NAMES.iter().zip(&models).filter(|(_, model)| !model.is_empty());
        assert_eq!(db.table_names(), Vec::from_iter(used.map(|it| *it.0)));
    }
    assert_eq!(list(db.iter()), "plain=value");
    assert!(matches!(db.table("a").put("", "value"), Err(Error::Invalid(_))));
}

#[test]
fn a_watcher_of_a_table_gets_only_its_keys_without_the_prefix() {
    let db = new_db();
    let mut watcher = db.table("a").watch_range(.., 0).unwrap();
    NAMES.iter().for_each(|name| _ = db.table(name).put("key", name).unwrap());
    let kv = watcher.next().unwrap().unwrap().kv;
    assert_eq!([kv.key, kv.value], ["key", "a"]);
    assert!(watcher.next_timeout(Duration::ZERO).unwrap().is_none());
}

#[test]
fn a_batch_applies_its_ranges_and_leases_in_order_or_not_at_all() {
    let db = new_db();
    db.put("a/stored", "1").unwrap();
    let lease = db.grant_lease(Duration::from_secs(100)).unwrap();
    let batch = |lease| {
        let mut batch = WriteBatch::new();
        batch.put("a/early", "2");
        batch.delete_prefix("a/");
        batch.put_with_lease("a/late", "3", lease);
        batch.put("b", "4");
        batch.delete_range("b"..);
        batch
    };
    assert!(matches!(db.write(batch(LeaseId(9))), Err(Error::LeaseNotFound(LeaseId(9)))));
    assert_eq!(list(db.iter()), "a/stored=1");
    assert_eq!((db.write(batch(lease)).unwrap(), list(db.iter())), (3, "a/late=3".to_owned()));
    db.revoke_lease(lease).unwrap();
    assert!(!db.contains_key("a/late"));
}

#[test]
fn a_watcher_is_complete_up_to_its_next_change_and_resumes_after_a_compaction() {
    let db = new_db();
    let mut watcher = db.watch_prefix("quiet/", 2).unwrap();
    let mut batch = WriteBatch::new();
    ["quiet/a", "quiet/b"].iter().for_each(|key| batch.put(key, ""));
    let first = db.write(batch).unwrap();
    let last = (0..10).map(|_| db.put("busy", "").unwrap()).max().unwrap();
    for _ in 0..2 {
        assert_eq!(watcher.complete_revision(), first - 1);
        watcher.next().unwrap().unwrap();
    }
    assert_eq!(watcher.complete_revision(), last);
    db.compact(last).unwrap();
    let next = db.put("quiet/c", "").unwrap();
    assert_eq!(watcher.complete_revision(), last);
    let mut resumed = db.watch_prefix("quiet/", last + 1).unwrap();
    assert_eq!(resumed.next().unwrap().unwrap().kv.mod_revision, next);
}

#[test]
fn a_consumer_that_restarts_at_its_complete_revision_misses_no_concurrent_change() {
    const CHANGES: usize = 2_000;
    let db = new_db();
    std::thread::scope(|scope| {
        scope.spawn(|| (0..2 * CHANGES).for_each(|n| _ = db.put(["a", "b"][n % 2], "").unwrap()));
        let (mut position, mut version) = (1, 0);
        while version < CHANGES as i64 {
            let mut watcher = db.watch("a", position + 1).unwrap();
            for _ in 0..5 {
                if let Some(event) = watcher.next_timeout(Duration::ZERO).unwrap() {
                    version += 1;
                    assert_eq!(event.kv.version, version);
                }
                position = watcher.complete_revision();
            }
        }
    });
}

#[test]
fn a_store_is_verified_and_salvaged_on_the_disk_of_its_options() {
    let disk = Sim::new(1);
    let options = || Options::default().disk(disk.clone());
    let db = open(&disk, Options::default());
    db.put("large", vec![7; 200_000]).unwrap();
    db.close().unwrap();
    // Opening verifies what the last checkpoint has written.
    let db = open(&disk, Options::default());
    db.put("small", "value").unwrap();
    db.close().unwrap();
    Db::verify_with("/db", options()).unwrap();
    let file = disk.open("/db/tree".as_ref(), Open::existing(Access::Buffered)).unwrap();
    let mut bytes = vec![0; file.len().unwrap() as usize];
    file.read_at(&mut bytes, 0).unwrap();
    let at = bytes.windows(5_000).position(|it| it.iter().all(|byte| *byte == 7)).unwrap();
    file.write_at(&[0; 100], at as u64 + 10_000).unwrap();
    let error = std::io::Error::from(Db::verify_with("/db", options()).unwrap_err());
    assert_eq!(error.kind(), std::io::ErrorKind::InvalidData);
    assert!(Db::open_read_only_with("/db", options()).unwrap().contains_key("large"));
    Db::salvage_with("/db", "/new", options()).unwrap();
    assert!(Db::repair_with("/new", options()).unwrap().corruption.is_empty());
}
