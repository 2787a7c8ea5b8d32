//! Nothing that was reported durable is lost silently: by a second creator, or through damage.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use revd_btree::{Key, OpenError, Options, ReadOnly, Table, Tree};
use revd_disk::{Disk, Real, Sim};
use revd_sim::disk::HookedDisk;
use revd_sim::files::{each_damage, files};

const PATH: &str = "/data/tree";

/// Returns the number of records that were saved.
fn create_and_save(disk: impl Disk + 'static, path: &Path) -> i64 {
    let Ok(mut tree) = Tree::create(Arc::new(disk), path, Options::default()) else { return 0 };
    tree.append(Key::new(1, 0, 0), b"", b"value").unwrap();
    tree.save(b"").unwrap();
    1
}

#[test]
fn of_two_concurrent_creators_exactly_one_succeeds() {
    for point in 0..25 {
        let dir = tempfile::tempdir().unwrap();
        let (path, second) = (dir.path().join("tree"), Arc::new(AtomicI64::new(0)));
        let (calls_left, same, saved) = (AtomicI64::new(point), path.clone(), Arc::clone(&second));
        let disk = HookedDisk::before(Real::new(), move |_| {
            if calls_left.fetch_sub(1, Relaxed) == 0 {
                saved.store(create_and_save(Real::new(), &same), Relaxed);
            }
            Ok(())
        });
        assert_eq!(create_and_save(disk, &path) + second.load(Relaxed), 1, "at call {point}");
        assert_eq!(Tree::open_dir(&dir).unwrap().stats().records, 1);
        assert_eq!(Real::new().list(dir.path()).unwrap(), ["tree"]);
    }
}

fn small(allows_fallback: bool) -> Options {
    let mut options = Options::default();
    (options.reserve_bytes, options.allows_fallback) = (0, allows_fallback);
    options
}

fn value(main: u64) -> Vec<u8> {
    format!("value {main:03}").repeat(if main.is_multiple_of(10) { 600 } else { 60 }).into_bytes()
}

/// A closed tree with 100 records, saved in two checkpoints.
fn closed_tree(options: Options) -> Sim {
    let disk = Sim::new(1);
    disk.create_dir(Path::new("/data")).unwrap();
    let mut tree = Tree::create(Arc::new(disk.clone()), Path::new(PATH), options).unwrap();
    for main in 1..=100 {
        tree.append(Key::new(main, 0, 0), b"", &value(main)).unwrap();
        if main % 50 == 0 {
            tree.put_row(Table(1), Key::new(1, 0, 0), &[main as u8]).unwrap();
            tree.save(b"").unwrap();
        }
    }
    disk
}

#[test]
fn any_damage_to_a_closed_tree_is_harmless_or_an_error_that_names_the_file() {
    let read = |disk: &Sim| -> Result<(), OpenError> {
        let before = files(disk, Path::new("/data"));
        let opened = Tree::open(Arc::new(disk.clone()), Path::new(PATH), small(false));
        assert!(opened.is_ok() || files(disk, Path::new("/data")) == before, "evidence is gone");
        let (tree, _) = opened?;
        for main in 1..=100 {
            assert_eq!(tree.record(Key::new(main, 0, 0))?.expect("saved").value()?, value(main));
        }
        assert_eq!(tree.row(Table(1), Key::new(1, 0, 0))?, Some(vec![100]));
        Ok(())
    };
    let disk = closed_tree(small(false));
    let counts = each_damage(&disk, Path::new("/data"), |it| read(&it).map_err(|e| e.to_string()));
    assert!(counts.0 > 400 && counts.1 > 40, "{counts:?}");
}

#[test]
fn only_an_option_makes_opening_fall_back_from_a_durable_checkpoint() {
    for allows_fallback in [false, true] {
        let disk = closed_tree(small(allows_fallback));
        let (_, bytes) = files(&disk, Path::new("/data")).remove(0);
        let at = bytes.windows(9).position(|found| found == b"value 075").unwrap();
        // One wrong byte would be repaired.
        for at in [at as u64, at as u64 + 1] {
            disk.damage(Path::new(PATH), at, 1).unwrap();
        }
        match Tree::open(Arc::new(disk), Path::new(PATH), small(allows_fallback)) {
            Ok((tree, report)) => {
                assert!(allows_fallback && report.fell_back && tree.stats().records == 50);
            }
            Err(error) => assert!(!allows_fallback && matches!(error, OpenError::Corrupt(_))),
        }
    }
}

#[test]
fn without_marks_a_reader_and_a_writer_exclude_each_other() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, path) = (Arc::new(Real::plain()), dir.path().join("tree"));
    assert_eq!(create_and_save(Real::plain(), &path), 1);
    let (mut reader, _) = ReadOnly::open(disk.clone(), &path, Options::default()).unwrap();
    assert!(!reader.refresh().unwrap());
    assert!(reader.pin().record(Key::new(1, 0, 0)).unwrap().is_some());
    let is_locked = |error| matches!(error, OpenError::Disk(error) if error.is_locked());
    assert!(Tree::open(disk.clone(), &path, Options::default()).is_err_and(is_locked));
    drop(reader);
    let _writer = Tree::open(disk.clone(), &path, Options::default()).unwrap();
    assert!(ReadOnly::open(disk, &path, Options::default()).is_err_and(is_locked));
}
