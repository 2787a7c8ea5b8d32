//! Golden-file tests of the format. The files that earlier builds wrote must be read correctly, and
//! the same operations must produce the newest file again. A difference that earlier releases
//! cannot read needs a new version (see FORMAT.md). `UPDATE_GOLDEN=1 cargo test -p revd-btree
//! --test scenarios golden` writes the newest file.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use revd_btree::{Key, Options, Table, Tree};
use revd_disk::Real;

const BLOCK: usize = 4096;

const NEWEST: &str = "v1-0.1.4.tree";

fn golden(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(name)
}

fn options() -> Options {
    let mut options = Options::new(*b"golden file's id");
    (options.reserve_bytes, options.allows_fallback) = (0, true);
    options
}

/// The `main` and the length of a value in its leaf, and of one in an extent.
const LARGE_VALUES: &[(u64, u64)] = &[(40, 5000), (43, 8190)];

fn value(main: u64, large: &[(u64, u64)]) -> Vec<u8> {
    let len = large.iter().find(|(at, _)| *at == main).map_or(100, |(_, len)| *len);
    (0..len).map(|i| (main + i) as u8).collect()
}

/// Makes a file with three checkpoints: a leaf below an inner node, a recent leaf, the open leaf,
/// extents and tables.
fn make(path: &Path) {
    let mut tree = Tree::create(Arc::new(Real::new()), path, options()).unwrap();
    for main in 1..=260u64 {
        tree.append(Key::new(main * main, main % 3, 1), b"head", &value(main, LARGE_VALUES))
            .unwrap();
        if main == 120 {
            tree.checkpoint(b"")
                .unwrap()
                .unwrap()
                .write()
                .map(|w| tree.finish_checkpoint(w))
                .unwrap();
        }
        if main == 150 {
            let sweep = tree.plan_sweep(Key::MIN, 1 << 20).unwrap();
            let swept = sweep.run(&mut |key, _| key.sub != 2).unwrap();
            tree.apply_sweep(swept).unwrap();
        }
    }
    for row in 0..50 {
        let len = if row == 9 { 1500 } else { 80 };
        tree.put_row(Table(1), Key::new(row, 0, 0), &vec![row as u8; len]).unwrap();
    }
    tree.put_row(Table(8), Key::new(7, 7, 7), b"a row").unwrap();
    tree.delete_row(Table(1), Key::new(3, 0, 0)).unwrap();
    let written = tree.checkpoint(b"the note").unwrap().unwrap().write().unwrap();
    tree.finish_checkpoint(written);
}

fn trimmed(mut bytes: Vec<u8>) -> Vec<u8> {
    let end = bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
    bytes.truncate(end.next_multiple_of(BLOCK));
    bytes
}

#[test]
fn the_format_has_not_changed() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("tree");
    make(&path);
    let made = trimmed(std::fs::read(&path).unwrap());
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::create_dir_all(golden(NEWEST).parent().unwrap()).unwrap();
        std::fs::write(golden(NEWEST), &made).unwrap();
    }
    let kept = std::fs::read(golden(NEWEST)).unwrap();
    let different = made.iter().zip(&kept).position(|(a, b)| a != b);
    assert_eq!((made.len(), different), (kept.len(), None), "the format has changed");
}

#[test]
fn the_golden_files_have_the_expected_contents() {
    check_contents("v1.tree", &[(40, 5000)]);
    check_contents(NEWEST, LARGE_VALUES);
}

fn check_contents(name: &str, large: &[(u64, u64)]) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("tree");
    std::fs::copy(golden(name), &path).unwrap();
    let (tree, opened) = Tree::open(Arc::new(Real::new()), &path, options()).unwrap();
    assert!(!opened.fell_back);
    assert_eq!(opened.sequence, 3);
    assert_eq!(tree.checkpoint_metadata(), b"the note");
    let verified = tree.verify().unwrap();
    assert_eq!((verified.rows, verified.extents), (50, 2));
    let reader = tree.reader();
    let pin = reader.pin();
    let mut main = 0;
    for record in pin.history(Key::MIN) {
        let record = record.unwrap();
        main = (main + 1..).find(|&main| main * main == record.key.main).unwrap();
        assert_eq!((record.key.sub, record.head), (main % 3, &b"head"[..]));
        assert!(record.value().unwrap() == value(main, large));
    }
    assert_eq!(main, 260);
    assert!(verified.records < 260);
    assert_eq!(pin.row(Table(1), Key::new(9, 0, 0)).unwrap(), Some(&[9; 1500][..]));
    assert_eq!(pin.row(Table(1), Key::new(3, 0, 0)).unwrap(), None);
    assert_eq!(pin.row(Table(8), Key::new(7, 7, 7)).unwrap(), Some(&b"a row"[..]));
}
