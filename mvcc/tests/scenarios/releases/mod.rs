//! Opens what `Db` and Raft's storage of each release have written (`tools/record-release`).

mod write;

use std::path::Path;

fn check(dir: &Path) {
    let db = write::open_db(dir);
    assert_eq!((db.revision(), db.oldest_revision(), db.key_count()), (9, 3, 3));
    assert_eq!(db.get("k").unwrap().unwrap(), "fourth");
    assert_eq!(db.snapshot_at(3).unwrap().get("k").unwrap().unwrap(), "second");
    assert_eq!(db.get("large").unwrap().unwrap(), "v".repeat(100_000));
    db.revoke_lease(revd_mvcc::LeaseId(db.get_key_value("leased").unwrap().unwrap().lease))
        .unwrap();
    assert_eq!(db.get("leased").unwrap(), None);
    db.verify().unwrap();
    assert_eq!(write::append(dir, "c"), b"abc");
}

#[test]
fn the_files_of_every_release_open_whole() {
    for release in ["0.1.3", "0.1.4", "0.1.5"] {
        println!("{release}");
        let path = format!("{}/tests/golden/{release}.tar.gz", env!("CARGO_MANIFEST_DIR"));
        let archive = flate2::read::GzDecoder::new(std::fs::File::open(path).unwrap());
        let dir = tempfile::tempdir().unwrap();
        tar::Archive::new(archive).unpack(&dir).unwrap();
        check(dir.path());
    }
}

#[test]
fn this_release_writes_the_same_state() {
    let dir = tempfile::tempdir().unwrap();
    drop(write::write(dir.path()));
    check(dir.path());
}
