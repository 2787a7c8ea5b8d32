//! Ranges, snapshots and watches.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use revd_mvcc::Db;
use revd_mvcc::db::{Error, Iter, Pending, Snapshot, Watcher, WriteBatch};
use revd_sim::Chance;

use super::{list, new_db};

#[test]
fn the_handles_can_move_between_threads() {
    const fn is_shared<T: Send + Sync + 'static>() {}
    is_shared::<(Db, Snapshot, Iter<'static>, Watcher, Pending<i64>, Error)>();
}

#[test]
fn every_form_of_a_range_works() {
    let db = new_db();
    ["a", "b", "ba", "c"].iter().for_each(|key| _ = db.put(key, "").unwrap());
    let owned = String::from("b");
    assert_eq!(list(db.range("a"..owned.as_str())), "a=");
    assert_eq!(list(db.range(b"a"..=b"b")), "a= b=");
    assert_eq!(list(db.range(owned.clone()..)), "b= ba= c=");
    assert_eq!(list(db.range(.."b")) + &list(db.range(..="a")), "a=a=");
    assert_eq!(list(db.range((Bound::Excluded("b"), Bound::Unbounded))), "ba= c=");
    assert_eq!(list(db.range(..)), list(db.prefix("")));
    assert_eq!(list(db.prefix(&owned)), "b= ba=");
    assert_eq!(list(db.range("c".."a")) + &list(db.range(.."")), "");
}

/// Takes the items from random ends.
fn check_ends(mut found: Iter<'_>, model: Vec<(&Vec<u8>, &Vec<u8>)>, rng: &mut Chance) {
    let (mut model, back) = (model.into_iter(), rng.pick(&[0, 500, 1000]));
    loop {
        let (found, expected) = match rng.permille(back) {
            true => (found.next_back(), model.next_back()),
            false => (found.next(), model.next()),
        };
        let found = found.map(Result::unwrap).map(|kv| (kv.key.to_vec(), kv.value.to_vec()));
        assert_eq!(found.as_ref().map(|(key, value)| (key, value)), expected);
        if expected.is_none() {
            return;
        }
    }
}

#[test]
fn ranges_match_a_model_from_both_ends_in_transactions_and_in_the_past() {
    let (db, mut rng) = (new_db(), Chance::new(1));
    let (mut model, mut past) = (BTreeMap::new(), Vec::new());
    let key = |rng: &mut Chance| format!("{:04}", rng.below(3000)).into_bytes();
    for round in 0..60_u8 {
        let (one, other) = (key(&mut rng), key(&mut rng));
        let range = one.clone().min(other.clone())..one.max(other);
        db.transact(|txn| {
            for _ in 0..200 {
                let key = key(&mut rng);
                if rng.permille(300) {
                    assert_eq!(txn.delete(&key)?, model.remove(&key).is_some());
                } else {
                    txn.put(&key, [round])?;
                    model.insert(key, vec![round]);
                }
            }
            check_ends(txn.range(range.clone()), model.range(range.clone()).collect(), &mut rng);
            Ok(())
        })
        .unwrap();
        if round % 20 == 10 {
            let deleted = model.extract_if(range.clone(), |_, _| true).count();
            assert_eq!(db.delete_range(range.clone()).unwrap(), deleted as u64);
        }
        check_ends(db.range(..), model.iter().collect(), &mut rng);
        past.push((db.revision(), model.clone()));
        let (revision, then) = &past[rng.place(past.len())];
        let found = db.snapshot_at(*revision).unwrap().range(range.clone());
        check_ends(found, then.range(range).collect(), &mut rng);
    }
}

#[test]
fn a_snapshot_outlives_compaction_and_the_store() {
    let db = new_db();
    let first = db.put("key", vec![1; 20_000]).unwrap();
    let snapshot = db.snapshot();
    for _ in 0..3 {
        db.compact(db.put("key", vec![2; 20_000]).unwrap()).unwrap();
        db.maintain().unwrap();
    }
    assert!(matches!(db.snapshot_at(first), Err(Error::Compacted { revision: 2, oldest: 5 })));
    assert!(matches!(db.snapshot_at(6), Err(Error::FutureRevision { latest: 5, .. })));
    assert!(matches!(db.compact(6), Err(Error::FutureRevision { .. })));
    db.compact(first).unwrap();
    drop(db);
    assert_eq!(snapshot.get("key").unwrap().unwrap(), vec![1; 20_000]);
}

#[test]
fn a_watcher_gets_past_and_new_changes_and_ends_with_the_store() {
    let db = new_db();
    let revision = db.put("greeting", "hello").unwrap();
    let (all, mut later) =
        (db.watch_prefix("greet", revision).unwrap(), db.watch("greeting", 0).unwrap());
    assert!(later.next_timeout(Duration::ZERO).unwrap().is_none());
    let reader = std::thread::spawn(move || all.map(|it| it.unwrap().is_put).collect::<Vec<_>>());
    db.put("other", "").unwrap();
    db.delete("greeting").unwrap();
    assert_eq!(later.next().unwrap().unwrap().kv.mod_revision, 4);
    drop(db);
    assert_eq!(reader.join().unwrap(), [true, false]);
    assert!(matches!(later.next_timeout(Duration::MAX), Err(Error::Closed)));
}

#[test]
fn a_watcher_that_compaction_overtakes_gets_an_error() {
    let db = new_db();
    let slow = db.watch_range(.., 0).unwrap();
    (0..1000).for_each(|_| _ = db.put("key", "").unwrap());
    db.compact(db.revision()).unwrap();
    assert!(matches!(db.watch("key", 2), Err(Error::Compacted { revision: 2, oldest: 1001 })));
    let mut items: Vec<_> = slow.map(|it| it.map(|event| event.kv.mod_revision)).collect();
    let Some(Err(Error::Compacted { revision, .. })) = items.pop() else { panic!("{items:?}") };
    assert!(items.into_iter().map(Result::unwrap).eq(2..revision));
}

#[test]
fn a_watcher_tells_where_a_transaction_ends() {
    let db = new_db();
    for _ in 0..2 {
        db.transact(|txn| Ok(txn.put("a", "").and(txn.put("b", ""))?)).unwrap();
    }
    let mut watcher = db.watch_range(.., 1).unwrap();
    let is_within = [(); 4].map(|()| watcher.next().is_some() && watcher.is_within_revision());
    assert_eq!(is_within, [true, false, true, false]);
}

#[test]
fn a_watcher_keeps_no_memory_for_a_large_revision_that_it_has_returned() {
    // The writer queues the smaller revision, and the watcher reads the larger from the history.
    for keys in [10_000_usize, 40_000] {
        let (db, mut batch) = (new_db(), WriteBatch::new());
        (0..keys).for_each(|key| batch.put(key.to_be_bytes(), ""));
        let mut watcher = db.watch_range(.., 0).unwrap();
        db.write(batch).unwrap();
        assert_eq!(watcher.by_ref().take(keys).flatten().count(), keys);
        let bytes = allocation_counter::measure(|| drop(watcher)).bytes_current.unsigned_abs();
        assert!(bytes < 64 << 10, "{bytes} bytes after {keys} changes");
    }
}

/// Batches of any size, with gaps from compaction, lead the tree's lookups to estimate wrongly.
#[test]
fn an_aged_store_has_the_same_values_by_key_and_in_a_scan() {
    let (db, mut rng) = (new_db(), revd_sim::Chance::new(1));
    let mut model = std::collections::BTreeMap::new();
    for round in 0..150_u8 {
        let mut batch = revd_mvcc::db::WriteBatch::new();
        for _ in 0..1 << rng.below(11) {
            let (key, value) =
                (rng.below(10_000).to_string(), vec![round; rng.below(400) as usize]);
            batch.put(&key, &value);
            model.insert(key, value);
        }
        db.write(batch).unwrap();
        if round % 50 == 49 {
            db.compact(db.revision() - 20).and_then(|()| db.maintain()).unwrap();
            assert!(model.iter().all(|(key, value)| db.get(key).unwrap().unwrap() == value));
            assert!(db.range(..).map(|kv| kv.unwrap().value).eq(model.values()));
        }
    }
}
