//! The next group is applied while a large one is synced.

use std::sync::mpsc::{self, Sender};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use revd_disk::{Operation, Sim};
use revd_mvcc::{Db, Error, Options};
use revd_sim::disk::HookedDisk;

use super::{crashed, open};

const EIO: i32 = 5;
const ENOSPC: i32 = 28;

/// Holds up the write of a large value to the WAL until a transaction has read that value, and then
/// fails it with `errno`, if any. Returns the results of both.
fn overlap(disk: &Sim, errno: Option<i32>) -> (Db, [Result<i64, Error>; 2]) {
    let (is_held, held) = mpsc::channel();
    let (release, released): (Sender<()>, _) = mpsc::channel();
    let gate = Arc::new(Mutex::new(Some((is_held, released))));
    let hooked = HookedDisk::before(disk.clone(), move |call| {
        let has_value = call.operation == Operation::Write && call.data.contains(&b'!');
        let is_append = has_value && call.path.starts_with("/db/wal") && call.len > 100_000;
        let Some((is_held, released)) = gate.lock().unwrap().take_if(|_| is_append) else {
            return Ok(());
        };
        is_held.send(()).unwrap();
        released
            .recv_timeout(Duration::from_secs(60))
            .expect("the next group is applied meanwhile");
        let error = |errno| std::io::Error::from_raw_os_error(errno);
        errno.map_or(Ok(()), |it| {
            Err(revd_disk::Error::from_io(call.operation, call.path, error(it)))
        })
    });
    let db = Db::open_with("/db", Options::default().background_maintenance(false).disk(hooked))
        .unwrap();
    let mut watcher = db.watch_range(.., 0).unwrap();
    let results = thread::scope(|scope| {
        let first = scope.spawn(|| db.put("first", vec![b'!'; 100_000]));
        held.recv().unwrap();
        assert_eq!((db.revision(), db.get("first").unwrap()), (1, None), "it is not durable yet");
        let second = db.transact(|txn| {
            let value = txn.get("first")?.expect("it was applied");
            release.send(()).unwrap();
            Ok(txn.put("second", value).map(|()| txn.revision())?)
        });
        [first.join().unwrap(), second]
    });
    for revision in results.iter().flatten() {
        let event = watcher.next_timeout(Duration::from_secs(60)).unwrap().unwrap();
        assert_eq!(event.kv.mod_revision, *revision);
    }
    (db, results)
}

fn check_both_succeed(errno: Option<i32>) {
    let disk = Sim::new(1);
    let (db, results) = overlap(&disk, errno);
    assert_eq!(results.map(Result::unwrap), [2, 3]);
    assert_eq!(open(&crashed(&disk), Options::default()).key_count(), 2);
    assert_eq!(db.put("third", "").unwrap(), 4);
    assert_eq!(open(&crashed(&disk), Options::default()).key_count(), 3);
}

#[test]
fn the_next_group_sees_a_write_that_readers_do_not_see_yet() {
    check_both_succeed(None);
}

#[test]
fn if_the_wal_is_full_a_checkpoint_has_both_groups() {
    check_both_succeed(Some(ENOSPC));
}

#[test]
fn if_the_wal_fails_neither_group_takes_effect() {
    let disk = Sim::new(1);
    let (db, results) = overlap(&disk, Some(EIO));
    assert!(matches!(results, [Err(Error::Io(_)), Err(Error::Io(_))]), "{results:?}");
    assert_eq!((db.revision(), db.key_count()), (1, 0));
    drop(db);
    assert_eq!(open(&crashed(&disk), Options::default()).key_count(), 0);
}
