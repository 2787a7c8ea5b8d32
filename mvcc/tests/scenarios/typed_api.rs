//! The convenience API: request constructors, decoded reads and typed comparisons.

use std::path::Path;
use std::sync::Arc;

use revd_disk::Sim;
use revd_mvcc::store::{Invalid, Op, OpResponse, Rejected, Revision, StoreOptions};
use revd_mvcc::{Compare, DeleteRange, Interval, LeaseId, Put, Range, Store, Txn};

fn new_store() -> Store {
    let mut options = StoreOptions::new([3; 16]);
    options.map_bytes = 1 << 30;
    Store::create(Arc::new(Sim::new(1)), Path::new("tree"), options, b"").unwrap()
}

/// A store in which `fruit` was put at revisions 2 and 3, with a lease at the second.
fn fruit() -> Store {
    let mut store = new_store();
    store.grant(LeaseId(7), 60).unwrap().unwrap();
    store.put(&Put::new("fruit", "apple")).unwrap().unwrap();
    store.put(&Put { lease: 7, ..Put::new("fruit", "pear") }).unwrap().unwrap();
    store.publish();
    store
}

#[test]
fn values_can_be_read_at_every_revision() {
    let mut store = fruit();
    let view = store.view();
    let newest = view.get("fruit").unwrap().unwrap();
    assert_eq!((&newest.value[..], newest.version, newest.lease), (&b"pear"[..], 2, 7));
    assert_eq!(view.get_at("fruit", 2).unwrap().unwrap().value, "apple");
    assert_eq!(view.get_at("fruit", Revision(1)).unwrap(), None);
    assert_eq!(view.get(b"nut").unwrap(), None);
    assert!(view.get_at("fruit", 4).unwrap_err().to_string().contains("future revision"));

    let txn = Txn::new().then(Range::new("fruit")).then(DeleteRange::new(Interval::all()));
    let done = store.txn(&txn).unwrap().unwrap();
    let [OpResponse::Range(read), OpResponse::Deleted(deleted)] = &done.responses[..] else {
        panic!("{done:?}")
    };
    assert_eq!((read.records().collect::<Vec<_>>(), deleted.deleted), (vec![newest], 1));
}

#[test]
fn typed_comparisons_match_their_names() {
    let store = fruit();
    let view = store.view();
    let holds = |compare| {
        let txn = Txn::new().when(compare);
        view.txn(&txn).unwrap().succeeded
    };
    // Each target, compared with a smaller, an equal and a greater operand.
    let compared: [(&str, [Compare; 3]); 5] = [
        ("value", ["orange", "pear", "plum"].map(|value| Compare::value("fruit", value))),
        ("version", [1, 2, 3].map(|version| Compare::version("fruit", version))),
        ("create", [1, 2, 3].map(|revision| Compare::create_revision("fruit", revision))),
        ("mod", [2, 3, 4].map(|revision| Compare::mod_revision("fruit", Revision(revision)))),
        ("lease", [6, 7, 8].map(|lease| Compare::lease("fruit", LeaseId(lease)))),
    ];
    for (what, compares) in compared {
        assert_eq!(compares.clone().map(holds), [false, true, false], "{what}");
        assert_eq!(compares.clone().map(|c| holds(c.greater())), [true, false, false], "{what}");
        assert_eq!(compares.clone().map(|c| holds(c.less())), [false, false, true], "{what}");
        assert_eq!(compares.map(|c| holds(c.not_equal())), [true, false, true], "{what}");
    }
    for (keys, is_there) in [
        (Interval::one("fruit"), true),
        (Interval::one("nut"), false),
        (Interval::prefix("fr"), true),
        (Interval::prefix("nu"), false),
    ] {
        assert_eq!(holds(Compare::exists(keys.clone())), is_there, "{keys:?}");
        assert_eq!(holds(Compare::missing(keys.clone())), !is_there, "{keys:?}");
    }
}

#[test]
fn malformed_requests_are_rejected_and_change_nothing() {
    let mut store = fruit();
    let put = store.put(&Put::new("", "pear")).unwrap();
    assert_eq!(put, Err(Rejected::Invalid(Invalid::EmptyKey)));
    let put = store.put(&Put { ignore_value: true, ..Put::new("fruit", "plum") }).unwrap();
    assert_eq!(put, Err(Rejected::Invalid(Invalid::ValueProvided)));
    let deleted = store.delete_range(&DeleteRange::new("")).unwrap();
    assert_eq!(deleted, Err(Rejected::Invalid(Invalid::EmptyKey)));

    let twice = Txn::new().then(Put::new("a", "1")).then(Put::new("a", "2"));
    let inner = Txn::new().then(Txn::new().then(Put::new("a", "1")).then(Put::new("a", "2")));
    for (txn, why) in [
        (twice, Invalid::DuplicateKey),
        (inner, Invalid::DuplicateKey),
        (Txn::new().otherwise(Op::Empty), Invalid::EmptyOperation),
        (Txn::new().when(Compare::exists("")), Invalid::EmptyKey),
    ] {
        assert_eq!(store.txn(&txn).unwrap(), Err(Rejected::Invalid(why)), "{txn:?}");
    }
    assert_eq!(store.revision(), Revision(3));
    assert_eq!(store.put(&Put::new("fruit", "plum")).unwrap().unwrap().revision, Revision(4));
}

#[test]
fn the_first_operation_that_cannot_run_rejects_a_transaction() {
    use revd_mvcc::internal::take_put_rejection;
    use revd_mvcc::store::{Op, Rejected, StoreOptions};
    use revd_mvcc::{Put, Range, Store, Txn};
    let disk = std::sync::Arc::new(revd_disk::Sim::new(1));
    let mut store = Store::create(disk, "tree".as_ref(), StoreOptions::new([0; 16]), b"").unwrap();
    let put = Op::Put(Put { lease: 7, ..Put::new("key", "value") });
    let range = Op::Range(Range { key: "key".into(), revision: 9, ..Range::default() });
    for (success, rejected) in [
        (vec![range.clone(), put.clone()], Rejected::FutureRevision),
        (vec![put, range], Rejected::LeaseNotFound),
    ] {
        assert_eq!(store.txn(&Txn { success, ..Txn::default() }).unwrap().err(), Some(rejected));
        // Members of earlier releases must get the same state hash.
        assert_eq!(take_put_rejection(&mut store), Some(Rejected::LeaseNotFound));
    }
}
