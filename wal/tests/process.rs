//! Tests of how a WAL depends on process-wide state: the current directory, the open file limit,
//! and file locks.
//!
//! All tests in this binary share the current directory and the open file limit.

#![expect(clippy::unwrap_used, reason = "a test may fail by panicking")]

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;

use revd_disk::{Disk, Error as DiskError, Real, Sim};
use revd_wal::{Error, OpenError, Options, Recovery, Wal, inspect};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The limit of open files: enough for the test harness, and few for a log.
const FILES_MAX: u64 = 40;

fn open(disk: Arc<dyn Disk>, dir: &Path) -> Result<(Wal, Recovery), OpenError> {
    let mut options = Options::default();
    options.segment_bytes = 16 << 10;
    Wal::open(disk, dir, options)
}

fn open_real(dir: &Path) -> (Wal, Recovery) {
    open(Arc::new(Real::new()), dir).unwrap()
}

/// The error of opening a log that is open already.
fn rejected(disk: Arc<dyn Disk>, dir: &Path) -> DiskError {
    match open(disk, dir) {
        Err(OpenError::Disk(error)) if error.is_locked() => error,
        other => panic!("{other:?}"),
    }
}

fn directory() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

/// Only Linux names the holder of a lock.
const NAMES_HOLDER: bool = cfg!(all(target_os = "linux", not(revd_portable)));

#[test]
fn a_log_stays_in_its_directory_when_the_process_leaves_it() {
    let base = directory();
    std::fs::create_dir_all(base.path().join("elsewhere/log")).unwrap();
    std::env::set_current_dir(base.path()).unwrap();
    let (wal, _) = open_real(Path::new("log"));
    std::env::set_current_dir("elsewhere").unwrap();
    for _ in 0..20 {
        wal.push(&[[7; 3000]]).unwrap();
    }
    assert_eq!(wal.replay(1).unwrap().count(), 20);
    drop(wal);
    let (_, recovery) = open_real(&base.path().join("log"));
    assert_eq!((recovery.first, recovery.last), (1, 20));
    assert_eq!(std::fs::read_dir(base.path().join("elsewhere/log")).unwrap().count(), 0);
}

#[test]
fn old_segments_need_no_open_file() {
    let limits = Rlimit { current: Some(FILES_MAX), ..getrlimit(Resource::Nofile) };
    setrlimit(Resource::Nofile, limits).unwrap();
    let dir = directory();
    let (wal, _) = open_real(dir.path());
    let entries = FILES_MAX * 2;
    for _ in 0..entries {
        wal.push(&[[7; 5000]]).unwrap();
    }
    assert!(wal.stats().segments as u64 > FILES_MAX, "{:?}", wal.stats());
    let read_all = |wal: &Wal| {
        assert_eq!(wal.replay(1).unwrap().map(Result::unwrap).count() as u64, entries);
        assert_eq!(wal.verify().unwrap().entries, entries);
        assert_eq!(wal.read(3, 3, 1).unwrap(), [[7; 5000]]);
    };
    read_all(&wal);
    drop(wal);
    let (wal, recovery) = open_real(dir.path());
    assert_eq!(recovery.last, entries);
    read_all(&wal);
    inspect(&Real::new(), dir.path(), &mut |_| {}).unwrap();
    wal.release_segments_before(entries).unwrap();
    wal.push(&["goes on"]).unwrap();
}

#[test]
fn a_log_can_be_open_only_once() {
    let (dir, sim) = (directory(), Sim::new(1));
    for disk in [Arc::new(Real::new()) as Arc<dyn Disk>, Arc::new(sim.clone())] {
        let (wal, _) = open(Arc::clone(&disk), dir.path()).unwrap();
        wal.push(&["one"]).unwrap();
        let error = rejected(Arc::clone(&disk), dir.path());
        assert!(error.holder() == Some(std::process::id()) || !NAMES_HOLDER, "{error}");
        inspect(&*disk, dir.path(), &mut |_| {}).unwrap();
        let replay = wal.replay(1).unwrap();
        drop(wal);
        // A second log would reuse the files that the replay reads.
        rejected(Arc::clone(&disk), dir.path());
        assert_eq!(replay.count(), 1);
        assert_eq!(open(disk, dir.path()).unwrap().1.last, 1);
    }
    let (wal, _) = open(Arc::new(sim.clone()), dir.path()).unwrap();
    sim.kill();
    open(Arc::new(sim), dir.path()).unwrap();
    assert!(matches!(wal.push(&["from a killed process"]), Err(Error::Disk(_))));
}

#[test]
fn a_log_is_locked_until_its_process_is_killed() {
    const TEST: &str = "a_log_is_locked_until_its_process_is_killed";
    const DIR: &str = "REVD_WAL_TEST_DIR";
    if let Some(dir) = std::env::var_os(DIR) {
        let (wal, _) = open_real(dir.as_ref());
        wal.push(&["one"]).unwrap();
        println!("open");
        std::io::stdin().read_line(&mut String::new()).unwrap();
        return;
    }
    let dir = directory();
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", TEST, "--nocapture"])
        .env(DIR, dir.path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut said = BufReader::new(child.stdout.take().unwrap()).lines();
    assert!(said.any(|line| line.unwrap().contains("open")), "the process never opened the log");
    let error = rejected(Arc::new(Real::new()), dir.path());
    assert_eq!(error.holder(), NAMES_HOLDER.then(|| child.id()), "{error}");
    child.kill().unwrap();
    child.wait().unwrap();
    assert_eq!(open_real(dir.path()).1.last, 1);
}
