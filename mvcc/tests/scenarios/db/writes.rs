//! Transactions, group commit, asynchronous writes and leases.

use std::num::ParseIntError;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::channel;
use std::sync::{Arc, Barrier};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use revd_disk::{Effect, Fault, Operation, Sim};
use revd_mvcc::Db;
use revd_mvcc::db::{BoxError, Error, Options, Transaction};
use revd_sim::disk::HookedDisk;

use super::{eventually, list, new_db, open};

fn increment(txn: &mut Transaction<'_>) -> Result<u64, BoxError> {
    let count = str::from_utf8(&txn.get("count")?.unwrap_or("0".into()))?.parse::<u64>()? + 1;
    txn.put("count", count.to_string())?;
    Ok(count)
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    struct Unpark(std::thread::Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let (mut future, waker) = (pin!(future), Waker::from(Arc::new(Unpark(std::thread::current()))));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => std::thread::park(),
        }
    }
}

#[test]
fn concurrent_increments_are_all_applied_and_watched_in_order() {
    let db = new_db();
    let mut watcher = db.watch("count", 0).unwrap();
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| (0..100).for_each(|_| _ = db.transact(increment).unwrap()));
            scope.spawn(|| {
                (0..100).for_each(|_| _ = block_on(db.transact_async(increment)).unwrap())
            });
        }
        for count in 1..=800 {
            assert_eq!(
                block_on(watcher.next_async()).unwrap().unwrap().kv.value,
                count.to_string()
            );
        }
    });
}

#[test]
fn a_transaction_that_fails_or_panics_changes_nothing() {
    let db = new_db();
    db.put("count", "x").unwrap();
    let aborted = db.transact(|txn| txn.put("a", "").map(|()| increment(txn))?);
    assert!(matches!(aborted, Err(Error::Aborted(error)) if error.is::<ParseIntError>()));
    assert!(matches!(db.transact(|txn| Ok(txn.put("", "")?)), Err(Error::Invalid(_))));
    assert!(matches!(db.transact(|_| Ok(db.put("a", "")?)), Err(Error::Invalid(_))));
    assert!(matches!(db.transact(|_| Ok(db.maintain()?)), Err(Error::Invalid(_))));
    let panics = |txn: &mut Transaction<'_>| -> Result<(), BoxError> {
        txn.put("a", "")?;
        panic!("in the body")
    };
    assert!(catch_unwind(AssertUnwindSafe(|| db.transact(panics))).is_err());
    assert!(matches!(db.transact_async(panics).wait(), Err(Error::Aborted(_))));
    assert_eq!((db.put("b", "").unwrap(), list(db.range(..))), (3, "b= count=x".to_owned()));
}

#[test]
fn a_transaction_reads_its_writes_as_they_will_be_stored() {
    let db = new_db();
    db.put("old", "").unwrap();
    let read = db.transact(|txn| {
        txn.delete("old")?;
        ["old", "new", "new"].iter().try_for_each(|key| txn.put(key, "value"))?;
        Ok(txn.range(..).collect::<Result<Vec<_>, _>>()?)
    });
    assert_eq!(read.unwrap(), db.range(..).collect::<Result<Vec<_>, _>>().unwrap());
}

#[test]
fn writes_that_wait_share_a_sync_and_are_invisible_before_it() {
    let (gate, appends) = (Arc::new(Barrier::new(2)), Arc::new(AtomicU64::new(0)));
    let (paused, counted) = (Arc::clone(&gate), Arc::clone(&appends));
    let disk = HookedDisk::before(Sim::new(1), move |call| {
        let is_append =
            call.data.windows(6).any(|it| it == b"marker") && call.path.starts_with("/db/wal");
        if is_append && counted.fetch_add(1, Relaxed) == 0 {
            paused.wait();
            paused.wait();
        }
        Ok(())
    });
    let db = Db::open_with("/db", Options::default().disk(disk)).unwrap();
    let first = db.put_async("first", "marker");
    gate.wait();
    let later: Vec<_> = (0..100).map(|n| db.put_async([n], "marker")).collect();
    assert_eq!(db.key_count(), 0);
    gate.wait();
    assert!([first].into_iter().chain(later).map(|it| it.wait().unwrap()).eq(2..103));
    assert_eq!(appends.load(Relaxed), 2);
}

#[test]
fn the_queue_is_bounded_and_closing_finishes_it() {
    let disk = Sim::new(1);
    let db = open(&disk, Options::default());
    let ((started, is_started), (resume, resumed)) = (channel(), channel::<()>());
    let _held = db.transact_async(move |_| Ok(started.send(()).map(|()| resumed.recv())?));
    is_started.recv().unwrap();
    (0..65_536_u32).for_each(|n| drop(db.put_async(n.to_be_bytes(), "")));
    assert!(matches!(db.delete_async("key").wait(), Err(Error::QueueFull)));
    drop((resume, db));
    assert_eq!(open(&disk, Options::default()).key_count(), 65_536);
}

#[test]
fn an_asynchronous_transaction_may_own_the_last_handle() {
    let disk = Sim::new(1);
    let db = open(&disk, Options::default());
    let (last, (resume, resumed)) = (db.clone(), channel::<()>());
    let pending =
        db.transact_async(move |txn| Ok(txn.put("key", format!("{:?}", (resumed.recv(), last)))?));
    drop((db, resume));
    pending.wait().unwrap();
    let reopened = || Db::open_with("/db", Options::default().disk(disk.clone()));
    eventually("the store is closed", || reopened().is_ok_and(|db| db.key_count() == 1));
}

#[test]
fn after_a_failed_sync_writes_and_watchers_fail_and_reads_work() {
    let disk = Sim::new(1);
    let db = open(&disk, Options::default().background_maintenance(false));
    db.put("key", "durable").unwrap();
    let mut watcher = db.watch("key", 0).unwrap();
    disk.inject(Fault::new(Operation::Write, Effect::Io).on(".wal"));
    for _ in 0..2 {
        assert!(
            matches!(db.put("key", "lost"), Err(Error::Io(it)) if it.to_string().contains(".wal"))
        );
    }
    assert!(matches!(db.transact(|txn| Ok(txn.get("key")?)), Err(Error::Io(_))));
    assert!(matches!(watcher.next(), Some(Err(Error::Io(_)))));
    assert_eq!(list(db.range(..)), "key=durable");
    drop(db);
    assert_eq!(list(open(&disk, Options::default()).range(..)), "key=durable");
}

#[test]
fn a_lease_survives_a_crash_and_expires_unless_it_is_kept_alive() {
    let disk = Sim::new(1);
    let db = open(&disk, Options::default());
    let [kept, revoked] = [3600; 2].map(|ttl| db.grant_lease(Duration::from_secs(ttl)).unwrap());
    db.put_with_lease("kept", "", kept).unwrap();
    db.put_with_lease("revoked", "", revoked).unwrap();
    db.revoke_lease(revoked).unwrap();
    let disk = disk.fork();
    disk.crash(1);
    let db = open(&disk, Options::default());
    let short = db.grant_lease(Duration::from_millis(2500)).unwrap();
    assert!(short > revoked);
    db.put_with_lease("short", "", short).unwrap();
    let deleted = db.watch_range(.., 0).unwrap().next().unwrap().unwrap();
    assert_eq!((deleted.is_put, list(db.range(..))), (false, "kept=".to_owned()));
    db.keep_alive(kept).unwrap();
    for gone in [revoked, short] {
        assert!(matches!(db.keep_alive(gone), Err(Error::LeaseNotFound(id)) if id == gone));
        assert!(matches!(db.put_with_lease("key", "", gone), Err(Error::LeaseNotFound(_))));
    }
    assert!(matches!(db.grant_lease(Duration::MAX), Err(Error::Invalid(_))));
}

#[test]
fn a_write_in_a_nested_transaction_of_another_store_is_no_deadlock() {
    let (one, other) = (new_db(), new_db());
    let nested = one.transact(|_| Ok(other.transact(|_| Ok(one.put("key", "")?))?));
    assert!(matches!(nested, Err(Error::Invalid(_))));
}

#[test]
fn a_batch_applies_the_last_write_of_each_key_at_one_revision_or_none() {
    let (db, mut batch) = (new_db(), revd_mvcc::db::WriteBatch::new());
    db.put("gone", "").unwrap();
    batch.delete("c");
    assert_eq!(db.write(batch.clone()).unwrap(), 2);
    [("c", "1"), ("b", ""), ("a", ""), ("c", "2")].iter().for_each(|(k, v)| batch.put(k, v));
    ["b", "gone"].iter().for_each(|key| batch.delete(key));

    let mut invalid = batch.clone();
    invalid.delete("");
    assert!(matches!(db.write_async(invalid).wait(), Err(Error::Invalid(_))));
    assert_eq!(db.write_async(batch).wait().unwrap(), 3);
    assert_eq!(list(db.range(..)), "a= c=2");
    let events = db.watch_range(.., 3).unwrap().take(3).map(|event| event.unwrap().kv.key);
    assert_eq!(Vec::from_iter(events), ["a", "c", "gone"]);
}
