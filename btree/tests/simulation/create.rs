//! Tests that a B+tree file can be created under any name, and that creation never leaves an
//! incomplete file.

use std::path::Path;
use std::sync::Arc;

use revd_btree::{Key, Tree};
use revd_disk::{Disk, Effect, Fault, Operation, Real, Sim};

use crate::support::{PATH, TABLES, options};

/// No other test in this binary may depend on the current directory, because this one changes it.
#[test]
fn a_bare_file_name_is_relative_to_the_current_directory() {
    let folder = tempfile::tempdir().unwrap();
    std::env::set_current_dir(folder.path()).unwrap();
    let (disk, path) = (Arc::new(Real::new()), Path::new("store"));
    drop(Tree::create(disk.clone(), path, options()).unwrap());
    drop(Tree::open(disk.clone(), path, options()).unwrap());
    drop(Tree::open(disk.clone(), Path::new("./store"), options()).unwrap());
    assert!(Tree::create(disk.clone(), path, options()).is_err());
    assert_eq!(disk.list(Path::new("")).unwrap(), ["store"]);
}

#[test]
fn a_failed_creation_leaves_no_file() {
    let operations = [
        Operation::Open,
        Operation::Lock,
        Operation::Write,
        Operation::Truncate,
        Operation::Allocate,
        Operation::Sync,
        Operation::Rename,
        Operation::SyncDir,
    ];
    let mut failed = 0;
    for (operation, effect) in operations
        .into_iter()
        .flat_map(|operation| [(operation, Effect::Io), (operation, Effect::Full)])
    {
        for skip in 0.. {
            let disk = Sim::new(skip);
            disk.create_dir(Path::new("/data")).unwrap();
            disk.inject(Fault::new(operation, effect).on("/data").after(skip));
            let created = Tree::create(Arc::new(disk.clone()), Path::new(PATH), options());
            if created.is_ok() {
                break;
            }
            failed += 1;
            assert!(disk.list(Path::new("/data")).unwrap().is_empty(), "{operation:?} {skip}");
            drop(Tree::create(Arc::new(disk), Path::new(PATH), options()).unwrap());
        }
    }
    assert!(failed >= 14, "{failed} failures");
}

#[test]
fn the_initial_contents_are_in_the_first_checkpoint() {
    let disk = Arc::new(Sim::new(1));
    disk.create_dir(Path::new("/data")).unwrap();
    let (path, key) = (Path::new(PATH), Key::new(1, 0, 0));
    let tree = Tree::create_with(disk.clone(), path, options(), |tree| {
        tree.put_row(TABLES[0], key, b"row")?;
        tree.append(key, b"head", &[7; 9_000])?;
        Ok(b"note".to_vec())
    });
    tree.unwrap().verify().unwrap();
    let (tree, opened) = Tree::open(disk.clone(), path, options()).unwrap();
    assert_eq!((opened.sequence, tree.checkpoint_metadata()), (1, &b"note"[..]));
    assert_eq!(tree.row(TABLES[0], key).unwrap().as_deref(), Some(&b"row"[..]));
    assert_eq!(tree.record(key).unwrap().unwrap().value().unwrap(), [7; 9_000]);
    let long = Tree::create_with(disk.clone(), Path::new("/data/b"), options(), |_| {
        Ok(vec![0; 64 * 1024 + 1])
    });
    assert!(long.is_err() && !disk.exists(Path::new("/data/b")).unwrap());
}

#[test]
fn unordered_initial_records_are_not_reported_as_a_full_disk() {
    let created = Tree::create_with(Arc::new(Sim::new(1)), Path::new("tree"), options(), |tree| {
        tree.append(Key::new(2, 0, 0), b"head", b"value")?;
        tree.append(Key::new(1, 0, 0), b"head", b"value")?;
        Ok(Vec::new())
    });
    let error = created.err().unwrap().to_string();
    assert!(error.contains("not in ascending order"), "{error}");
}
