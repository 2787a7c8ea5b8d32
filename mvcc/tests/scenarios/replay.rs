//! `Store::apply_replicated`: replaying another store's changes gives the same revisions, history,
//! leases and hashes.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::task::{Poll, Waker};

use bytes::Bytes;
use revd_disk::Sim;
use revd_mvcc::store::{
    Change, LEASE_TTL_MAX, LeaseChange, Op, Rejected, ReplicatedBatch, StoreOptions, WatchOptions,
};
use revd_mvcc::{DeleteRange, KeyValue, LeaseId, Put, Range, Store, Txn, Watch};
use revd_sim::Chance;

const PATH: &str = "tree";
const TTL: i64 = 60;

fn create() -> (Sim, Store) {
    let disk = Sim::new(1);
    let store = Store::create(Arc::new(disk.clone()), Path::new(PATH), options(), b"").unwrap();
    (disk, store)
}

fn options() -> StoreOptions {
    let mut options = StoreOptions::new([7; 16]);
    (options.map_bytes, options.reserve_bytes) = (1 << 30, 1 << 20);
    options
}

/// Closes and reopens the store.
fn reopen((disk, mut store): (Sim, Store)) -> Store {
    if let Some(checkpoint) = store.checkpoint(b"").unwrap() {
        store.finish_checkpoint(checkpoint.write().unwrap());
    }
    drop(store);
    Store::open(Arc::new(disk), Path::new(PATH), options()).unwrap().0
}

fn key(rng: &mut Chance) -> Bytes {
    format!("key {:02}", rng.below(20)).into()
}

/// Makes a random request, and adds its changes to `history`.
fn step(store: &mut Store, rng: &mut Chance, history: &mut Vec<Change>) {
    let lease = rng.pick(&[0, 0, 1, -2]);
    let value = vec![b'v'; rng.pick(&[0, 9, 9, 5_000])].into();
    let put = Put { key: key(rng), value, lease, ..Put::default() };
    let (from, range_end) = (key(rng), key(rng));
    let delete = DeleteRange { key: from, range_end, prev_kv: false };
    match rng.below(10) {
        0..6 => drop(store.put(&put).unwrap()),
        6..8 => drop(store.delete_range(&delete).unwrap()),
        8 => {
            let success = vec![Op::DeleteRange(delete), Op::Put(put)];
            drop(store.txn(&Txn { success, ..Txn::default() }).unwrap());
        }
        _ if store.revoke(LeaseId(lease)).unwrap().is_ok() => {
            store.grant(LeaseId(lease), TTL).unwrap().unwrap();
        }
        _ => {}
    }
    history.extend_from_slice(store.unpublished());
    store.publish();
}

/// What remains of a history after compaction: everything above the floor, and each key's newest
/// change at or below it, unless that is a deletion below the floor.
fn compacted(history: &[Change], floor: i64) -> Vec<Change> {
    let newest: BTreeMap<_, _> = history
        .iter()
        .filter(|change| change.kv.mod_revision <= floor)
        .map(|change| (change.kv.key.clone(), (change.kv.mod_revision, change.sub)))
        .collect();
    let stays = |change: &&Change| {
        let Change { is_put, sub, kv } = change;
        let is_newest = newest.get(&kv.key) == Some(&(kv.mod_revision, *sub));
        kv.mod_revision > floor || is_newest && (*is_put || kv.mod_revision == floor)
    };
    history.iter().filter(stays).cloned().collect()
}

/// All events from a revision on, encoded.
fn events(store: &Store, start_revision: i64) -> Vec<Bytes> {
    let stream = store.hub().stream(WatchOptions::default());
    let (key, range_end) = ("\0".into(), "\0".into());
    stream.create(Watch { key, range_end, start_revision, prev_kv: true, ..Watch::default() });
    let (mut events, mut idle) = (Vec::new(), 0);
    while idle < 100 {
        match stream.poll_next(Waker::noop()) {
            Poll::Ready(response) => events.extend(response.unwrap().events),
            Poll::Pending => idle += 1,
        }
    }
    events
}

fn assert_same(copy: &Store, source: &Store, floor: i64) {
    copy.verify().unwrap();
    assert_eq!(copy.revision(), source.revision());
    let (copied, original) = (copy.view(), source.view());
    assert_eq!(copied.hash_kv(0).unwrap(), original.hash_kv(0).unwrap());
    for revision in floor.max(1)..=source.revision().0 {
        let (key, range_end) = ("\0".into(), "\0".into());
        let range = Range { key, range_end, revision, ..Range::default() };
        let [copied, original] = [&copied, &original].map(|view| view.range(&range).unwrap());
        assert_eq!((copied.count, copied.kvs), (original.count, original.kvs), "at {revision}");
    }
    assert!(copy.leases().eq(source.leases()));
    for (id, _) in source.leases() {
        assert_eq!(copy.lease_keys(id).unwrap(), source.lease_keys(id).unwrap(), "lease {id}");
    }
    assert_eq!(events(copy, floor.max(1)), events(source, floor.max(1)));
}

#[test]
fn a_replayed_history_is_identical() {
    for seed in 0..40 {
        let (rng, mut history) = (&mut Chance::new(seed), Vec::new());
        let (_, mut source) = create();
        let granted = [(LeaseId(1), TTL), (LeaseId(-2), TTL)];
        granted.iter().for_each(|(id, ttl)| source.grant(*id, *ttl).unwrap().unwrap());
        (0..80).for_each(|_| step(&mut source, rng, &mut history));
        let floor = rng.pick(&[-1, source.revision().0 / 2, source.revision().0]);
        if floor > 0 {
            source.compact(floor).unwrap().unwrap();
            source.publish();
            history = compacted(&history, floor);
        }

        let (disk, mut copy) = create();
        copy.apply_replicated(&ReplicatedBatch { granted: &granted, ..ReplicatedBatch::default() })
            .unwrap()
            .unwrap();
        for changes in history.chunk_by(|a, b| a.kv.mod_revision == b.kv.mod_revision) {
            copy.apply_replicated(&ReplicatedBatch { changes, ..ReplicatedBatch::default() })
                .unwrap()
                .unwrap();
            if rng.permille(300) {
                copy.publish();
            }
        }
        let compacted = (floor > 0).then_some(floor);
        copy.apply_replicated(&ReplicatedBatch { compacted, ..ReplicatedBatch::default() })
            .unwrap()
            .unwrap();
        copy.publish();
        assert_same(&copy, &source, floor);

        // From here on, both stores execute the same requests independently.
        for store in [&mut source, &mut copy] {
            let mut rng = Chance::new(seed + 1_000);
            (0..20).for_each(|_| step(store, &mut rng, &mut Vec::new()));
        }
        assert_same(&copy, &source, floor);
        assert_same(&reopen((disk, copy)), &source, floor);
    }
}

fn change(main: i64, sub: u64, version: i64) -> Change {
    let create_revision = if version > 0 { 2 } else { 0 };
    let key = Bytes::from_static(b"key");
    let kv = KeyValue { key, create_revision, mod_revision: main, version, ..KeyValue::default() };
    Change { is_put: version > 0, sub, kv }
}

#[test]
fn out_of_order_changes_are_rejected() {
    let (_, mut store) = create();
    let mut repeat = |changes: &[Change]| {
        store
            .apply_replicated(&ReplicatedBatch { changes, ..ReplicatedBatch::default() })
            .unwrap()
            .map(drop)
    };
    assert_eq!(repeat(&[change(7, 3, 4), change(9, 0, 5)]), Ok(()), "gaps are allowed");
    let empty =
        Change { kv: KeyValue { key: Bytes::new(), ..change(12, 0, 1).kv }, ..change(12, 0, 1) };
    for wrong in [
        vec![change(9, 1, 6)],
        vec![change(8, 0, 6)],
        vec![change(10, 0, 6), change(10, 0, 7)],
        vec![change(11, 0, 6), change(10, 0, 7)],
        vec![change(-1, 0, 6)],
        vec![change(i64::MAX, 0, 6)],
        vec![change(10, u64::MAX, 6)],
        vec![Change { is_put: true, ..change(10, 0, 0) }],
        vec![empty],
    ] {
        assert_eq!(repeat(&wrong), Err(Rejected::OutOfPlace), "{wrong:?}");
    }
    let nobody = ReplicatedBatch { granted: &[(LeaseId(0), 1)], ..ReplicatedBatch::default() };
    assert_eq!(store.apply_replicated(&nobody).unwrap(), Err(Rejected::OutOfPlace));
    assert_eq!(store.revision().0, 9);
    store.publish();
    store.verify().unwrap();
}

#[test]
fn a_revoked_lease_stays_until_its_keys_are_deleted() {
    let (_, mut store) = create();
    let mut put = change(5, 0, 1);
    put.kv.lease = 7;
    let gone = [LeaseId(7), LeaseId(8)];
    let first = ReplicatedBatch {
        granted: &[(LeaseId(7), 9)],
        changes: &[put],
        gone: &gone,
        ..ReplicatedBatch::default()
    };
    let granted = LeaseChange::Granted(LeaseId(7), 9);
    assert_eq!(store.apply_replicated(&first).unwrap(), Ok(vec![granted]));
    let second =
        ReplicatedBatch { changes: &[change(6, 0, 0)], gone: &gone, ..ReplicatedBatch::default() };
    assert_eq!(store.apply_replicated(&second).unwrap(), Ok(vec![LeaseChange::Gone(LeaseId(7))]));
    assert_eq!(store.leases().count(), 0);
}

#[test]
fn a_replayed_key_creates_its_lease_and_keeps_it_after_a_restart() {
    let (disk, mut store) = create();
    let mut put = change(5, 0, 1);
    put.kv.lease = 7;
    let changes = [put];
    let leases = store
        .apply_replicated(&ReplicatedBatch { changes: &changes, ..ReplicatedBatch::default() })
        .unwrap()
        .unwrap();
    assert_eq!(leases, [LeaseChange::Granted(LeaseId(7), LEASE_TTL_MAX)]);
    let granted = [(LeaseId(7), 9)];
    let leases = store
        .apply_replicated(&ReplicatedBatch { granted: &granted, ..ReplicatedBatch::default() })
        .unwrap()
        .unwrap();
    assert_eq!(leases, [LeaseChange::Gone(LeaseId(7)), LeaseChange::Granted(LeaseId(7), 9)]);
    assert_eq!(store.lease_keys(LeaseId(7)).unwrap(), ["key"]);
    assert_eq!(reopen((disk, store)).lease_keys(LeaseId(7)).unwrap(), ["key"]);
}

#[test]
fn a_replayed_compaction_without_records_advances_the_revision() {
    let (disk, mut store) = create();
    let bare = ReplicatedBatch { compacted: Some(40), ..ReplicatedBatch::default() };
    store.apply_replicated(&bare).unwrap().unwrap();
    assert_eq!((store.revision().0, store.compacted()), (40, 40));
    assert_eq!(store.apply_replicated(&bare).unwrap(), Ok(Vec::new()), "once is enough");
    let mut store = reopen((disk, store));
    assert_eq!(
        store.put(&Put { key: "k".into(), ..Put::default() }).unwrap().unwrap().revision.0,
        41
    );
}
