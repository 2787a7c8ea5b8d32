//! Asynchronous writes: none fails unnoticed, and their groups are bounded.

use std::sync::mpsc::channel;

use revd_mvcc::{Error, LeaseId};

use super::new_db;

#[test]
fn the_error_of_a_dropped_write_fails_the_next_blocking_one_and_the_closing() {
    let (db, (open_gate, gate)) = (new_db(), channel::<()>());
    let is_unobserved = |error| matches!(error, Error::Unobserved(_));
    db.put_async("", "seen").wait().unwrap_err();
    drop(db.transact_async(|_| Err::<(), _>("its own error".into())));
    drop(db.keep_alive_async(LeaseId(9)));
    db.put("key", "1").unwrap();
    drop(db.transact_async(move |_| Ok(gate.recv()?)));
    drop(db.put_with_lease_async("key", "2", LeaseId(9)));
    open_gate.send(()).unwrap();
    assert!(is_unobserved(db.put("key", "3").unwrap_err()));
    assert_eq!(db.get("key").unwrap().unwrap(), "1");
    db.put("key", "3").unwrap();
    assert!(is_unobserved(db.close().unwrap_err()));
}

#[test]
fn the_bytes_that_transactions_write_end_their_group() {
    let (db, (open_gate, gate)) = (new_db(), channel::<()>());
    drop(db.transact_async(move |_| Ok(gate.recv()?)));
    let pending = Vec::from_iter((0..20).map(|_| {
        let other = db.clone();
        db.transact_async(move |txn| {
            txn.put("key", vec![0; 1 << 20])?;
            let published = std::thread::spawn(move || other.revision()).join().unwrap();
            Ok(txn.revision() - published)
        })
    }));
    open_gate.send(()).unwrap();
    assert!(pending.into_iter().all(|it| it.wait().unwrap() <= 2));
}
