//! Reads and watches around revisions that the store has skipped.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use revd_disk::Sim;
use revd_mvcc::store::{ReadError, Rejected, StoreOptions, WatchStream};
use revd_mvcc::{DeleteRange, Interval, Put, Range, Store, Watch};

fn options() -> StoreOptions {
    let mut options = StoreOptions::new([3; 16]);
    options.map_bytes = 1 << 30;
    options
}

fn put(store: &mut Store, key: &'static str) {
    store.put(&Put::new(key, "v")).unwrap().unwrap();
    store.publish();
}

fn watch(store: &Store, start_revision: i64) -> WatchStream {
    store.hub().watch(Watch { start_revision, ..Watch::new(Interval::all()) })
}

/// The revisions of the events, or the compacted revision with which the watcher is cancelled.
fn drain(stream: &WatchStream) -> Result<Vec<i64>, i64> {
    let mut revisions = Vec::new();
    while let Some(response) = stream.next_blocking(Duration::from_millis(1)).unwrap() {
        if response.canceled {
            return Err(response.compact_revision);
        }
        revisions.extend(response.changes().map(|change| change.kv.mod_revision));
    }
    Ok(revisions)
}

fn count_at(store: &Store, revision: i64) -> Option<i64> {
    match store.view().range(&Range { revision, ..Range::new(Interval::all()) }) {
        Err(ReadError::Rejected(Rejected::Compacted)) => None,
        read => Some(read.unwrap().count),
    }
}

#[test]
fn only_who_has_seen_a_skipped_revision_is_rejected() {
    let (disk, path) = (Arc::new(Sim::new(1)), Path::new("tree"));
    let mut store = Store::create(disk.clone(), path, options(), b"").unwrap();
    put(&mut store, "a");
    let (current, ahead) = (watch(&store, 3), watch(&store, 4));
    assert_eq!((drain(&current), drain(&ahead)), (Ok(vec![]), Ok(vec![])));
    store.skip_revisions(100).unwrap();
    put(&mut store, "b");
    assert_eq!((drain(&current), drain(&ahead)), (Ok(vec![101]), Err(100)));

    for _ in 0..2 {
        let counts = [2, 3, 99, 100, 101].map(|revision| count_at(&store, revision));
        assert_eq!(counts, [Some(1), None, None, Some(1), Some(2)]);
        let watches = [1, 3, 4, 99, 100].map(|start| drain(&watch(&store, start)));
        assert_eq!(watches, [Ok(vec![2, 101]), Ok(vec![101]), Err(100), Err(100), Ok(vec![101])]);
        store.save(b"").unwrap();
        drop(store);
        store = Store::open(disk.clone(), path, options()).unwrap().0;
        store.verify().unwrap();
    }
}

#[test]
fn a_client_cannot_forge_a_gap() {
    let (disk, path) = (Arc::new(Sim::new(1)), Path::new("tree"));
    let mut store = Store::create(disk.clone(), path, options(), b"").unwrap();
    for key in ["\0revd/gap-after/2", "a", "b"] {
        put(&mut store, key);
    }
    store.delete_range(&DeleteRange::new("\0revd/gap-after/2")).unwrap().unwrap();
    store.save(b"").unwrap();
    drop(store);
    let store = Store::open(disk, path, options()).unwrap().0;
    assert_eq!(drain(&watch(&store, 4)), Ok(vec![4, 5]));
}
