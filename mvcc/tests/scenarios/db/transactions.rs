//! What a transaction's body sees, what it costs, and the order of calls.

use std::collections::BTreeMap;
use std::sync::mpsc::channel;

use revd_disk::Sim;
use revd_mvcc::db::{Error, Options, Transaction};
use revd_sim::Chance;

use super::{eventually, list, new_db, open};

#[test]
fn reads_of_the_db_in_a_body_see_the_earlier_writes_of_its_group() {
    let (db, other, (open_gate, gate)) = (new_db(), new_db(), channel::<()>());
    drop(db.transact_async(move |txn| Ok(gate.recv().map(|()| txn.put("a", "1"))??)));
    let inner = db.clone();
    let second = db.transact_async(move |txn| {
        txn.put("b", "2")?;
        assert_eq!((inner.revision(), inner.key_count(), other.revision()), (2, 2, 1));
        assert_eq!(inner.get("a")?.unwrap(), "1");
        Ok((inner.snapshot(), inner.watch_range(.., 0)?))
    });
    open_gate.send(()).unwrap();
    let (snapshot, mut watcher) = second.wait().unwrap();
    assert_eq!(list(snapshot.range(..)), "a=1");
    assert_eq!(watcher.next().unwrap().unwrap().kv.key, "b");
}

#[test]
fn a_blocking_call_follows_the_asynchronous_ones_before_it() {
    let db = new_db();
    for _ in 0..200 {
        let first = db.put_async("key", "first");
        assert!(db.put("key", "second").unwrap() > first.wait().unwrap());
        drop(db.delete_prefix_async("k"));
        assert_eq!(db.transact(|txn| Ok(txn.get("key")?)).unwrap(), None);
    }
}

#[test]
fn errors_and_panics_keep_their_contents() {
    #[derive(Debug, PartialEq)]
    struct Own(bool);
    impl From<Error> for Own {
        fn from(_: Error) -> Self {
            Self(false)
        }
    }
    let db = new_db();
    let body = |key| {
        move |txn: &mut Transaction<'_>| {
            txn.put(key, "")?;
            Err::<(), _>(Own(true))
        }
    };
    assert_eq!(
        [db.try_transact(body("k")), db.try_transact(body(""))],
        [Err(Own(true)), Err(Own(false))]
    );
    assert_eq!(db.try_transact_async(body("k")).wait().unwrap(), Err(Own(true)));
    let error = db.transact_async::<()>(|txn| panic!("at {}", txn.revision())).wait().unwrap_err();
    assert_eq!(
        (error.to_string(), db.revision()),
        ("the transaction has panicked: at 2".into(), 1)
    );
}

#[test]
fn iterators_and_counts_match_a_map_while_a_transaction_writes() {
    let (db, mut rng, mut model) = (new_db(), Chance::new(1), BTreeMap::<Vec<u8>, Vec<u8>>::new());
    for _ in 0..10 {
        let (before, count) = (db.revision(), model.len());
        db.transact(|txn| {
            for _ in 0..150 {
                let first = rng.below(200) as u8;
                let range = vec![first]..vec![first + 1 + rng.below(50) as u8];
                let expected = Vec::from_iter(
                    model.range(range.clone()).map(|it| (it.0.clone(), it.1.clone())),
                );
                let [items, reverse, keys] = [(); 3].map(|()| txn.range(range.clone()));
                match (rng.below(40), vec![first; rng.pick(&[1, 9_000])]) {
                    (0, _) => {
                        model.retain(|key, _| !range.contains(key));
                        assert_eq!(txn.delete_range(range)?, expected.len() as u64);
                    }
                    (1..9, _) => {
                        assert_eq!(txn.delete([first])?, model.remove(&range.start).is_some())
                    }
                    (_, value) => {
                        txn.put([first], &value).map(|()| drop(model.insert(range.start, value)))?
                    }
                }
                assert!(reverse.keys().rev().eq(expected.iter().rev().map(|it| &it.0[..])));
                assert_eq!(keys.keys().skip(2).count(), expected.len().saturating_sub(2));
                assert!(
                    items.flatten().map(|kv| (kv.key.to_vec(), kv.value.to_vec())).eq(expected)
                );
            }
            Ok(())
        })
        .unwrap();
        assert_eq!(db.range(..).keys().count(), model.len());
        assert_eq!(db.snapshot_at(before).unwrap().range(..).keys().count(), count);
    }
}

#[test]
fn iterating_and_writing_by_turns_takes_linear_memory() {
    let allocated = |keys: u32| {
        let db = new_db();
        db.transact(|txn| Ok((0..keys).try_for_each(|n| txn.put(format!("a{n}"), ""))?)).unwrap();
        let rename = |txn: &mut Transaction<'_>| {
            while let Some(kv) = txn.prefix("a").next() {
                txn.delete(kv.unwrap().key).unwrap();
                txn.put(format!("b{}", txn.prefix("b").keys().count()), "").unwrap();
            }
        };
        db.transact(|txn| Ok(allocation_counter::measure(|| rename(txn)).bytes_total)).unwrap()
    };
    assert!(allocated(4_000) < 6 * allocated(1_000));
}

#[test]
fn the_store_can_be_opened_again_once_a_body_with_the_last_clone_has_ended() {
    let disk = Sim::new(1);
    for revision in 1..20 {
        let (db, (open_gate, gate)) = (open(&disk, Options::default()), channel::<()>());
        let last = db.clone();
        let pending = db.transact_async(move |txn| {
            gate.recv()?;
            Ok(txn.put("key", "").map(|()| last.revision())?)
        });
        drop(db);
        open_gate.send(()).unwrap();
        assert_eq!(pending.wait().unwrap(), revision);
    }
}

#[test]
fn a_body_that_would_wait_for_a_change_gets_an_error() {
    let db = new_db();
    let mut watcher = db.watch("key", 0).unwrap();
    db.put("key", "").unwrap();
    let [ready, later] = db.transact(|_| Ok([(); 2].map(|()| watcher.next().unwrap()))).unwrap();
    assert!(ready.is_ok() && matches!(later, Err(Error::Invalid(_))));
}

#[test]
fn a_result_that_panics_in_its_destructor_stops_no_later_write() {
    struct Unwanted;
    impl Drop for Unwanted {
        fn drop(&mut self) {
            panic!("in a destructor");
        }
    }
    let (db, (open_gate, gate)) = (new_db(), channel::<()>());
    drop(db.transact_async(move |_| Ok(gate.recv().map(|()| Unwanted)?)));
    drop(db.put_async("key", ""));
    open_gate.send(()).unwrap();
    eventually("the first put", || db.revision() == 2);
    drop(db.put_async("key", ""));
    eventually("the second put", || db.revision() == 3);
}
