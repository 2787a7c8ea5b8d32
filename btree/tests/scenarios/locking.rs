//! Tests that an open file cannot be opened for writing a second time.

use std::path::Path;
use std::sync::Arc;

use revd_btree::{Key, OpenError, Options, ReadOnly, Table, Tree};
use revd_disk::{Disk, Real, Sim};

const IS_LINUX: bool = cfg!(all(target_os = "linux", not(revd_portable)));

fn assert_rejected(opened: Result<Tree, OpenError>) {
    match opened {
        Err(OpenError::Disk(error)) if error.is_locked() => {
            // Only Linux names the holder.
            if IS_LINUX {
                assert_eq!(error.holder(), Some(std::process::id()), "{error}");
            }
        }
        other => panic!("{:?}", other.map(drop)),
    }
}

fn assert_open_once(disk: Arc<dyn Disk>, dir: &Path) {
    disk.create_dir(dir).unwrap();
    let (path, options) = (dir.join("tree"), Options::new([1; 16]));
    let open = || Tree::open(disk.clone(), &path, options.clone()).map(|(tree, _)| tree);
    let mut tree = Tree::create(disk.clone(), &path, options.clone()).unwrap();
    assert_rejected(open());
    tree.append(Key::new(1, 0, 0), b"", b"one").unwrap();
    let checkpoint = tree.checkpoint(b"").unwrap().unwrap();
    drop(tree);
    // The checkpoint is not written yet.
    assert_rejected(open());
    let _ = checkpoint.write().unwrap();
    let tree = open().unwrap();
    assert_eq!(tree.last_key(), Some(Key::new(1, 0, 0)));
    assert_rejected(open());
    // Without marks, a reader needs the lock.
    assert!(ReadOnly::open(disk.clone(), &path, options.clone()).is_ok() || !IS_LINUX);
    drop(tree);
    open().unwrap();
}

#[test]
fn a_reader_outlives_its_tree_and_the_next_one() {
    let (disk, path) = (Arc::new(Sim::new(1)), Path::new("tree"));
    let options = Options::new([1; 16]);
    let mut tree = Tree::create(disk.clone(), path, options.clone()).unwrap();
    let save = |tree: &mut Tree| {
        let written = tree.checkpoint(b"").unwrap().unwrap().write().unwrap();
        tree.finish_checkpoint(written);
    };
    let value = vec![7; 100_000];
    tree.put_row(Table(0), Key::new(1, 0, 0), &value).unwrap();
    save(&mut tree);
    tree.publish();
    let reader = tree.reader();
    drop(tree);
    let (mut tree, _) = Tree::open(disk, path, options).unwrap();
    tree.delete_row(Table(0), Key::new(1, 0, 0)).unwrap();
    for round in 0..20 {
        tree.put_row(Table(0), Key::new(2, 0, 0), &vec![round; 100_000]).unwrap();
        save(&mut tree);
    }
    let read = reader.pin().row(Table(0), Key::new(1, 0, 0)).unwrap().map(|row| row.to_vec());
    assert!(read == Some(value), "its blocks were reused");
}

#[test]
fn a_second_writer_is_rejected() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    assert_open_once(Arc::new(Real::new()), dir.path());
    assert_open_once(Arc::new(Sim::new(1)), Path::new("/data"));
}
