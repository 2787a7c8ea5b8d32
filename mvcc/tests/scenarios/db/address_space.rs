//! Stores in a process that has few free addresses, although no limit says so.

use std::iter::from_fn;
use std::process::Command;

use revd_disk::{Access, Disk, Mapping, Open, Real};
use revd_mvcc::Db;

/// Set in the child process, which occupies its own address space.
const IS_CHILD: &str = "REVD_DB_TEST_ADDRESS_SPACE";

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: mappings of all addresses")]
fn stores_open_in_a_small_address_space_and_leave_some_to_the_process() {
    if std::env::var_os(IS_CHILD).is_none() {
        let name = "stores_open_in_a_small_address_space_and_leave_some_to_the_process";
        let mut child = Command::new(std::env::current_exe().unwrap());
        let output = child.arg(name).env(IS_CHILD, "1").output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{output:?}");
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let file = Real::new().open(&dir.path().join("x"), Open::new_file(Access::Buffered)).unwrap();
    let file = &*file;
    // Maps all free ranges of at least 1 MiB.
    let occupy = || -> Vec<Mapping> {
        let mut all = Vec::with_capacity(4096);
        all.extend((20..56).rev().flat_map(|bits| from_fn(move || file.map(1 << bits).ok())));
        all
    };
    let open = |n: u8| Db::open(dir.path().join(n.to_string()));

    // Four whole reservations would fit, and leave only 1 GiB.
    let free = file.map(257 << 30).unwrap();
    let _others = occupy();
    drop(free);
    let stores = Vec::from_iter((0..12).map(|n| open(n).unwrap()));
    // One store outgrows its first mapping.
    (0..80).for_each(|n| _ = stores[0].put([n], vec![n; 1 << 20]).unwrap());
    drop(file.map(200 << 30).expect("the stores take addresses only for their data"));
    drop(stores);
    let db = open(0).unwrap();
    assert!((0..80).all(|n| db.get([n]).unwrap().unwrap() == vec![n; 1 << 20]));
    drop(db);

    // The first mapping would fit, but the process would abort at one of its next allocations.
    let free = file.map(80 << 20).unwrap();
    let _rest = occupy();
    drop(free);
    let error = open(1).unwrap_err().to_string();
    assert!(error.contains("1/tree") && error.contains("address space"), "{error}");
}
