//! Real files and processes: kills, locking, read-only opening, backup and repair.

use std::error::Error as _;
use std::io::{self, BufRead, BufReader, ErrorKind};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use revd_disk::Real;
use revd_mvcc::db::{Error, Options, Retention, Snapshot};
use revd_mvcc::{Db, Store};
use revd_sim::files::files;

use super::list;

/// The process that is killed finds its directory in this variable.
const DIR: &str = "REVD_DB_TEST_DIR";

fn open(dir: impl AsRef<Path>) -> Db {
    Db::open_with(dir, Options::default().retention(Retention::Revisions(50))).unwrap()
}

fn number(value: Option<revd_mvcc::Bytes>) -> u64 {
    value.map_or(0, |value| u64::from_le_bytes(*value.first_chunk().unwrap()))
}

/// Adds 1 to the counter of a thread and to the total, and returns the former.
fn count(db: &Db, thread: u8) -> u64 {
    let counted = db.transact(|txn| {
        let (own, total) = (number(txn.get([thread])?) + 1, number(txn.get("total")?) + 1);
        txn.put([thread], own.to_le_bytes().repeat(2000))?;
        txn.put("total", total.to_le_bytes())?;
        Ok(own)
    });
    counted.unwrap()
}

/// The counters of the threads, which must agree with the total and with the revision.
fn counters(snapshot: &Snapshot) -> [u64; 4] {
    let counters = [0, 1, 2, 3].map(|thread| number(snapshot.get([thread]).unwrap()));
    let total = number(snapshot.get("total").unwrap());
    assert_eq!([counters.iter().sum(), snapshot.revision() as u64 - 1], [total; 2]);
    counters
}

#[test]
fn a_process_that_is_killed_loses_no_acknowledged_write() {
    if let Some(dir) = std::env::var_os(DIR) {
        let db = &open(dir);
        return std::thread::scope(|scope| {
            for thread in 0..4 {
                scope.spawn(move || {
                    (0..100_000).for_each(|_| println!("\n{thread} {}", count(db, thread)))
                });
            }
        });
    }
    let dir = tempfile::tempdir().unwrap();
    for round in 0..10 {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["a_process_that_is_killed", "--nocapture"]).env(DIR, dir.path());
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines().filter_map(|line| {
            let (thread, own) = line.as_ref().unwrap().split_once(' ')?;
            Some((thread.parse::<usize>().ok()?, own.parse::<u64>().ok()?))
        });
        let mut acknowledged: Vec<_> = lines.by_ref().take(1 + 70 * round).collect();
        let Err(Error::Locked(error)) = Db::open(&dir) else { panic!("it is not locked") };
        // Only Linux names the holder of a lock, and lets another process read meanwhile.
        if cfg!(all(target_os = "linux", not(revd_portable))) {
            assert!(error.to_string().contains(&child.id().to_string()), "{error}");
            let live = counters(&Db::open_read_only(&dir).unwrap());
            assert!(acknowledged.iter().all(|(thread, own)| live[*thread] >= *own));
        }
        child.kill().unwrap();
        child.wait().unwrap();
        acknowledged.extend(lines);

        let before = files(&Real::new(), dir.path());
        let read_only = counters(&Db::open_read_only(&dir).unwrap());
        assert!(files(&Real::new(), dir.path()) == before);
        assert_eq!(counters(&open(&dir).snapshot()), read_only);
        assert!(acknowledged.iter().all(|(thread, own)| read_only[*thread] >= *own));
    }
}

#[test]
fn a_backup_during_writes_is_a_store_at_one_revision() {
    let (dir, is_done) = (tempfile::tempdir().unwrap(), AtomicBool::new(false));
    let db = open(dir.path().join("db"));
    (0..100).for_each(|_| _ = count(&db, 0));
    let revision = std::thread::scope(|scope| {
        scope
            .spawn(|| (0..).take_while(|_| !is_done.load(Relaxed)).for_each(|_| _ = count(&db, 1)));
        let revision = db.backup(dir.path().join("backup"));
        is_done.store(true, Relaxed);
        revision.unwrap()
    });
    for used in ["db", "backup"] {
        assert!(matches!(db.backup(dir.path().join(used)), Err(Error::Invalid(_))));
    }
    let copy = open(dir.path().join("backup"));
    assert_eq!((copy.revision(), count(&copy, 0)), (revision, 101));
    counters(&copy.snapshot_at(revision - 40).unwrap());
}

#[test]
fn a_hidden_file_does_not_prevent_a_backup() {
    let (dir, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    std::fs::write(to.path().join(".DS_Store"), "").unwrap();
    let db = open(dir.path());
    db.put("key", "value").unwrap();
    let revision = db.backup(to.path()).unwrap();
    assert_eq!(open(to.path()).revision(), revision);
}

#[test]
fn of_threads_that_open_a_new_store_none_loses_a_write() {
    for _ in 0..10 {
        let dir = tempfile::tempdir().unwrap();
        let put = |thread: u8| match Db::open(&dir) {
            Err(Error::Locked(_)) => 0,
            db => db.and_then(|db| db.put([thread], "")).map(|_| 1).unwrap(),
        };
        let written: u64 = std::thread::scope(|scope| {
            [1, 2, 3].map(|n| scope.spawn(move || put(n))).map(|it| it.join().unwrap()).iter().sum()
        });
        assert_eq!(open(&dir).key_count(), written);
    }
}

#[test]
fn a_directory_with_other_contents_or_none_is_not_taken_for_an_empty_store() {
    let dir = tempfile::tempdir().unwrap();
    assert!(matches!(Db::open_read_only(&dir), Err(Error::Invalid(_))));
    assert!(matches!(Db::repair(&dir), Err(Error::Invalid(_))));
    drop(Store::open_dir(&dir).unwrap());
    assert!(
        matches!(Db::open(&dir), Err(Error::Invalid(text)) if text.contains("Store::open_dir"))
    );
}

#[test]
fn only_a_repair_drops_the_writes_after_a_corrupt_one() {
    let (dir, copy) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let db = Db::open_with(&dir, Options::default().background_maintenance(false)).unwrap();
    ["first", "second", "third"].iter().for_each(|key| _ = db.put(key, "").unwrap());
    // What a crash would leave, with one flipped bit.
    std::fs::create_dir(copy.path().join("wal")).unwrap();
    for (path, mut bytes) in files(&Real::new(), dir.path()) {
        let at = bytes.windows(6).position(|found| found == b"second");
        at.into_iter().for_each(|at| bytes[at] ^= 1);
        std::fs::write(copy.path().join(path.strip_prefix(&dir).unwrap()), bytes).unwrap();
    }
    assert!(matches!(Db::open(&copy), Err(Error::Corrupt(it)) if it.to_string().contains("1.wal")));
    assert!(matches!(Db::open_read_only(&copy), Err(Error::Corrupt(_))));
    let report = Db::repair(&copy).unwrap();
    assert_eq!((report.revision, report.corruption.len(), report.saved_files.len()), (2, 1, 1));
    assert_eq!(list(open(&copy).range(..)), "first=");
    assert!(Db::repair(&copy).unwrap().corruption.is_empty());

    std::fs::remove_dir_all(copy.path().join("wal")).unwrap();
    let error = Db::open(&copy).unwrap_err();
    assert!(matches!(error, Error::Corrupt(_)) && error.to_string().contains("wal is missing"));
    assert_eq!(Db::repair(&copy).unwrap().revision, 2);
    open(&copy).put("fourth", "").unwrap();
    assert_eq!(list(open(&copy).range(..)), "first= fourth=");
}

#[test]
fn the_log_of_another_store_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let [one, other] = ["one", "other"].map(|name| dir.path().join(name));
    open(&one).backup(&other).unwrap();
    std::fs::rename(one.join("tree"), other.join("tree")).unwrap();
    assert!(matches!(Db::open(other), Err(Error::Invalid(text)) if text.contains("different")));
    assert!(matches!(Db::open(""), Err(Error::Invalid(_))));
}

/// An open store in `dir`, in whose file `wrong` replaces the start of a value that was verified.
fn with_damage_that_reads_have_missed(dir: &Path, wrong: &[u8]) -> Db {
    use std::os::unix::fs::FileExt;

    let (store, tree) = (dir.join("store"), dir.join("store/tree"));
    let db = open(&store);
    db.put("key", "balance=100").unwrap();
    (0..10).for_each(|key| _ = db.put([key], [0; 4000]).unwrap());
    drop(db);
    let db = open(&store);
    db.get("key").unwrap();
    db.verify().unwrap();
    let bytes = std::fs::read(&tree).unwrap();
    let at = bytes.windows(11).position(|found| found == b"balance=100").unwrap();
    std::fs::File::options().write(true).open(tree).unwrap().write_at(wrong, at as u64).unwrap();
    db
}

#[test]
fn a_backup_does_not_copy_corruption_that_reads_have_missed() {
    let dir = tempfile::tempdir().unwrap();
    let db = with_damage_that_reads_have_missed(dir.path(), b"XX");
    assert!(matches!(db.verify(), Err(Error::Corrupt(_))));
    assert!(matches!(db.backup(dir.path().join("copy")), Err(Error::Corrupt(_))));
}

#[test]
fn a_backup_has_the_repaired_value_after_one_wrong_byte() {
    let dir = tempfile::tempdir().unwrap();
    let copy = dir.path().join("copy");
    with_damage_that_reads_have_missed(dir.path(), b"X").backup(&copy).unwrap();
    assert_eq!(open(&copy).get("key").unwrap().unwrap(), "balance=100");
}

#[test]
fn opening_need_not_create_and_closing_reports_errors() {
    let disk = revd_disk::Sim::new(1);
    let open =
        |creates| Db::open_with("/db", Options::default().disk(disk.clone()).create(creates));
    assert!(matches!(open(false), Err(Error::NotFound(_))) && disk.allocated() == 0);
    let db = open(true).unwrap();
    assert!(matches!(db.clone().close(), Err(Error::Invalid(_))));
    drop(db.put_async("key", ""));
    db.close().unwrap();
    let db = open(false).unwrap();
    assert_eq!(db.put("key", "").unwrap(), 3);
    disk.crash(1);
    assert!(matches!(db.close(), Err(Error::Io(_))));
}

#[test]
fn opening_below_a_plain_file_reports_the_cause() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    std::fs::write(&file, "").unwrap();
    let error = Db::open(file.join("db")).unwrap_err().clone();
    assert!(matches!(&error, Error::Io(it) if it.path().starts_with(&file)), "{error:?}");
    let cause = std::iter::successors(error.source(), |&it| it.source()).last().unwrap();
    assert_eq!(cause.downcast_ref::<io::Error>().unwrap().kind(), ErrorKind::NotADirectory);
    let text = error.to_string();
    assert!(text.contains(file.to_str().unwrap()) && text.ends_with("; check the path"), "{text}");
    assert_eq!(io::Error::from(error).kind(), ErrorKind::NotADirectory);
}

#[test]
fn the_advice_for_a_locked_store_depends_on_the_call() {
    let dir = tempfile::tempdir().unwrap();
    let _db = open(&dir);
    for (error, advice) in [
        (Db::open(&dir).unwrap_err(), "or use `Db::open_read_only`"),
        (Db::repair(&dir).unwrap_err(), "; close the store first"),
    ] {
        assert!(matches!(&error, Error::Locked(it) if it.path().starts_with(&dir)), "{error:?}");
        assert!(error.source().is_some() && error.to_string().ends_with(advice), "{error}");
        assert_eq!(io::Error::from(error).kind(), ErrorKind::ResourceBusy);
    }
}
