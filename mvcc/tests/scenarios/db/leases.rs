//! Leases in transactions, in async code and across restarts.

use std::pin::Pin;
use std::sync::mpsc::channel;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use futures_core::Stream;
use revd_disk::Sim;
use revd_mvcc::LeaseId;
use revd_mvcc::db::{Error, Options};

use super::{eventually, list, new_db, open};

const HOUR: Duration = Duration::from_secs(3600);

#[test]
fn a_transaction_grants_and_revokes_leases_with_its_writes() {
    let disk = Sim::new(1);
    let db = open(&disk, Options::default());
    let old = db.grant_lease_async(HOUR).wait().unwrap();
    drop(["a", "b"].map(|key| db.put_with_lease_async(key, "", old)));
    for succeeds in [false, true] {
        let result = db.transact(|txn| {
            let new = txn.grant_lease(HOUR)?;
            txn.put_with_lease("b", "moved", new)?;
            txn.put_with_lease("c", "", old)?;
            txn.revoke_lease(old)?;
            assert!(matches!(txn.put_with_lease("d", "", old), Err(Error::LeaseNotFound(_))));
            if succeeds { Ok(()) } else { Err("no".into()) }
        });
        assert_eq!(
            [result.is_ok(), db.time_to_live(LeaseId(2)).is_ok(), db.keep_alive(old).is_err()],
            [succeeds; 3]
        );
    }
    let disk = disk.fork();
    disk.crash(1);
    let db = open(&disk, Options::default());
    assert_eq!((list(db.range(..)), db.revision()), ("b=moved".into(), 4));
    db.revoke_lease_async(LeaseId(2)).wait().unwrap();
    assert_eq!(db.key_count(), 0);
}

#[test]
fn with_the_option_a_lease_continues_from_its_last_renewal_after_a_crash() {
    let (disk, options) = (Sim::new(1), Options::default().leases_expire_while_closed(true));
    let db = open(&disk, options.clone());
    let [long, renewed] = [HOUR; 2].map(|ttl| db.grant_lease(ttl).unwrap());
    db.transact(|txn| {
        Ok(txn.grant_lease(Duration::ZERO).and_then(|it| txn.put_with_lease("k", "", it))?)
    })
    .unwrap();
    let crashed = |disk: Sim, options| (disk.crash(1), open(&disk, options), disk);
    let early = disk.fork();
    eventually("expiry", || db.key_count() == 0);
    assert_eq!(crashed(early, options.clone()).1.key_count(), 0);

    let start = Instant::now();
    let is_fresh = |db: &revd_mvcc::Db, lease| {
        db.time_to_live(lease).unwrap() + start.elapsed() > HOUR - Duration::from_millis(100)
    };
    db.keep_alive_async(renewed).wait().unwrap();
    let (_, db, disk) = crashed(disk.fork(), options.clone());
    assert!(
        is_fresh(&db, renewed) && db.time_to_live(long).unwrap() <= HOUR - Duration::from_secs(1)
    );
    // A run that stores no deadlines may have renewed it.
    let (_, _db, disk) = crashed(disk.fork(), Options::default().leases_expire_while_closed(false));
    assert!(is_fresh(&crashed(disk.fork(), options).1, long));
}

#[test]
fn a_stream_has_the_deletion_that_a_revocation_causes() {
    let db = new_db();
    let lease = db.grant_lease(HOUR).unwrap();
    db.put_with_lease("key", "", lease).unwrap();
    let mut stream = db.watch("key", 0).unwrap().into_stream();
    let mut poll = || Pin::new(&mut stream).poll_next(&mut Context::from_waker(Waker::noop()));
    assert!(poll().is_pending());
    db.revoke_lease(lease).unwrap();
    assert!(matches!(poll(), Poll::Ready(Some(Ok(event))) if !event.is_put));
    db.close().unwrap();
    assert!(matches!(poll(), Poll::Ready(None)));
}

#[test]
fn a_body_sees_the_grants_and_revocations_of_its_group() {
    let (db, (open_gate, gate)) = (new_db(), channel::<()>());
    let (old, inner) = (db.grant_lease(HOUR).unwrap(), db.clone());
    drop(db.transact_async(move |txn| {
        gate.recv()?;
        Ok(txn.revoke_lease(old).and(txn.grant_lease(HOUR))?)
    }));
    let seen =
        db.transact_async(move |_| Ok([old, LeaseId(2)].map(|it| inner.time_to_live(it).is_ok())));
    open_gate.send(()).unwrap();
    assert_eq!(seen.wait().unwrap(), [false, true]);
}

#[test]
fn a_lease_does_not_expire_while_its_renewal_waits_for_a_slow_write() {
    let db = open(&Sim::new(1), Options::default().leases_expire_while_closed(true));
    let ((open_gate, gate), ttl) = (channel::<()>(), Duration::from_secs(2));
    let [renewed, other] = [ttl; 2].map(|ttl| db.grant_lease(ttl).unwrap());
    drop(db.transact_async(move |_| Ok(gate.recv()?)));
    // A full group lets the thread look for expired leases before it gets to the renewal.
    (0..1024).for_each(|_| drop(db.put_async("key", "")));
    let renewal = db.keep_alive_async(renewed);
    let is_due = |lease| db.time_to_live(lease).unwrap_or_default().is_zero();
    eventually("both deadlines", || is_due(renewed) && is_due(other));
    open_gate.send(()).unwrap();
    renewal.wait().unwrap();
    assert!(db.time_to_live(other).is_err());
    eventually("the renewed lease's expiry", || db.time_to_live(renewed).is_err());
}
