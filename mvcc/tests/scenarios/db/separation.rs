//! Plain keys and tables are apart, in new stores and in those of earlier releases.

use std::collections::BTreeSet;
use std::time::Duration;

use revd_disk::Sim;
use revd_mvcc::{Db, Error, Options, WriteBatch};
use revd_sim::Chance;

use super::{crashed, list, new_db, of_earlier_release, open};

type Model = BTreeSet<Vec<u8>>;

/// Changes the plain keys and these tables in every way, and compares each with a set of its own.
fn compare(disk: &Sim, names: &[&str], mut models: Vec<Model>) {
    let (db, mut rng) = (open(disk, Options::default()), Chance::new(1));
    let handles = |db: &Db| {
        let tables = names.iter().map(|name| Db::clone(&db.table(name)));
        Vec::from_iter(std::iter::once(db.clone()).chain(tables))
    };
    let key = |rng: &mut Chance| {
        Vec::from_iter((0..=rng.below(5)).map(|_| rng.pick(&[0, b'a', 0x80, 0xff, 0xff, 0xff])))
    };
    let (all, mut followed) = (handles(&db), models[0].clone());
    let mut watcher = db.watch_range(.., 0).unwrap();
    for step in 0..1_500 {
        let (at, one, mut batch) = (rng.place(all.len()), key(&mut rng), WriteBatch::new());
        let (handle, model) = (&all[at], &mut models[at]);
        match rng.below(20) {
            0 => {
                assert_eq!(handle.delete_range(&one..).unwrap(), model.split_off(&one).len() as u64)
            }
            1 => {
                batch.delete_prefix(&one);
                model.retain(|key| !key.starts_with(&one));
            }
            2 => assert_eq!(handle.delete_async(&one).wait().unwrap(), model.remove(&one)),
            way => {
                match way % 4 {
                    0 => batch.put(&one, ""),
                    1 => handle.try_transact(|txn| txn.put(&one, "")).unwrap(),
                    2 if at > 0 => batch.table(names[at - 1]).put(&one, ""),
                    _ => _ = handle.put(&one, "").unwrap(),
                }
                model.insert(one.clone());
            }
        }
        handle.write(batch).unwrap();
        for (handle, model) in all.iter().zip(&models) {
            assert!(handle.iter().keys().eq(model.iter()), "{step}");
            assert!(handle.range(..=&one).keys().rev().eq(model.range(..=one.clone()).rev()));
            assert_eq!(handle.key_count(), model.len() as u64);
            assert_eq!(handle.get(&one).unwrap().is_some(), model.contains(&one));
        }
        while let Some(event) = watcher.next_timeout(Duration::ZERO).unwrap() {
            let key = event.kv.key.to_vec();
            assert!(if event.is_put {
                (followed.insert(key), true).1
            } else {
                followed.remove(&key)
            });
        }
        assert_eq!(followed, models[0]);
        let used = names.iter().zip(&models[1..]).filter(|(_, model)| !model.is_empty());
        assert_eq!(db.table_names(), Vec::from_iter(used.map(|it| *it.0)));
    }
    let reopened = handles(&open(&crashed(disk), Options::default()));
    assert!(reopened.iter().zip(&models).all(|(it, model)| it.iter().keys().eq(model.iter())));
}

#[test]
fn binary_plain_keys_and_tables_match_separate_sets() {
    compare(&Sim::new(1), &["", "\0", "a"], vec![Model::new(); 4]);
}

#[test]
fn a_store_of_an_earlier_release_keeps_its_plain_keys_and_its_tables() {
    let binary = [b"text".to_vec(), vec![0xff], vec![0xff, 0xfe, 1], vec![0xff, 0xff]];
    let rows = [b"\xffusers\xff1".to_vec(), b"\xffusers\xff\xff".to_vec()];
    let users = Model::from([b"1".to_vec(), vec![0xff]]);
    for plain in [&binary[..1], &binary] {
        let disk = of_earlier_release(plain.iter().chain(&rows).cloned());
        let unopened =
            Db::open_read_only_with("/db", Options::default().disk(disk.clone())).unwrap();
        assert_eq!(
            (unopened.key_count(), unopened.table("users").key_count()),
            (plain.len() as u64, 2)
        );
        // The same bytes may have been put as a plain key.
        assert!(unopened.contains_key(&rows[0]));
        let models = vec![plain.iter().cloned().collect(), Model::new(), users.clone()];
        compare(&disk, &["a", "users"], models);
    }
}

#[test]
fn numbers_and_hashes_of_an_earlier_release_stay_plain_keys() {
    let mut rng = Chance::new(1);
    let hashes = (0..5_000).map(|_| (rng.next() | 0xff << 56).to_be_bytes().to_vec());
    let negative = (-300..0_i64).map(|number| number.to_be_bytes().to_vec());
    for keys in [Model::from_iter(hashes), Model::from_iter(negative)] {
        let db = open(&of_earlier_release(keys.clone()), Options::default());
        db.table("new table").put("key", "value").unwrap();
        assert!(db.iter().keys().eq(keys.iter()));
        assert_eq!(db.delete_range(..).unwrap(), keys.len() as u64);
        assert_eq!(list(db.table("new table").iter()), "key=value");
    }
}

#[test]
fn a_store_closes_while_a_table_exists() {
    let disk = Sim::new(1);
    let db = open(&disk, Options::default());
    let users = db.table("users");
    users.put("ann", "1").unwrap();
    db.close().unwrap();
    for result in [users.put("bob", ""), users.put("bob", ""), users.put_async("bob", "").wait()] {
        assert!(matches!(result, Err(Error::Closed)), "{result:?}");
    }
    open(&disk, Options::default()).table("users").put("ann", "2").unwrap();
    assert_eq!(list(users.iter()), "ann=1");
}

#[test]
fn every_handle_reads_the_writes_of_the_transaction_on_its_thread() {
    let db = new_db();
    let stock = db.table("stock");
    stock.put("pear", [10]).unwrap();
    db.transact(|txn| {
        for count in [3, 4] {
            txn.table(&stock).put("pear", [stock.get("pear")?.ok_or("none")?[0] - count])?;
        }
        txn.put("plain", "new")?;
        assert_eq!((list(db.iter()), db.key_count()), ("plain=new".to_owned(), 1));
        assert!(db.contains_key("plain") && !db.snapshot().contains_key("plain"));
        Ok(())
    })
    .unwrap();
    assert_eq!(stock.get("pear").unwrap().unwrap(), [3].as_slice());
}
