//! A small multi-version store. Each change gets the next revision, and an index maps each name to
//! its newest revision. Old revisions are removed in batches (*sweeps*) while writes continue.
//!
//! Run it with `cargo run -p revd-btree --example revisions`.

use std::collections::BTreeMap;
use std::sync::Arc;

use revd_btree::{Checkpoint, Error, Key, Options, Tree};

/// The key of a record is its revision. The head of the record is the name, so the index can be
/// built without reading values.
fn key(revision: u64) -> Key {
    Key::new(revision, 0, 0)
}

struct Store {
    tree: Tree,
    /// The newest revision of each name. Built from the heads when the store is opened.
    index: BTreeMap<Vec<u8>, u64>,
}

impl Store {
    fn new(tree: Tree) -> Result<Store, Error> {
        let mut index = BTreeMap::new();
        for record in tree.reader().pin().history(Key::MIN) {
            let record = record?;
            index.insert(record.head.to_vec(), record.key.main);
        }
        Ok(Store { tree, index })
    }

    fn put(&mut self, name: &str, value: &str) -> Result<u64, Error> {
        let revision = self.tree.last_key().map_or(1, |last| last.main + 1);
        self.tree.append(key(revision), name.as_bytes(), value.as_bytes())?;
        self.index.insert(name.into(), revision);
        Ok(revision)
    }

    /// Removes all versions except the newest of each name, a few leaves at a time.
    fn compact(&mut self) -> Result<u64, Error> {
        let (mut removed, mut next) = (0, Some(Key::MIN));
        while let Some(from) = next {
            let Some(sweep) = self.tree.plan_sweep(from, 1 << 20) else { break };
            // This could run on another thread while the tree takes more changes.
            let swept = sweep.run(&mut |key, name| self.index.get(name) == Some(&key.main))?;
            (removed, next) = (removed + swept.removed(), swept.next());
            self.tree.apply_sweep(swept)?;
        }
        Ok(removed)
    }

    fn checkpoint(&mut self, metadata: &str) -> Result<(), Error> {
        // Only `write` waits for the disk. It could run on another thread, too.
        let written =
            self.tree.checkpoint(metadata.as_bytes())?.map(Checkpoint::write).transpose()?;
        written.into_iter().for_each(|written| self.tree.finish_checkpoint(written));
        Ok(())
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let directory = std::env::temp_dir().join(format!("revisions-{}", std::process::id()));
    std::fs::create_dir_all(&directory)?;
    let (disk, path) = (Arc::new(revd_disk::Real::new()), directory.join("store"));
    let options = Options::new(*b"revisions sample");

    let mut store = Store::new(Tree::create(disk.clone(), &path, options.clone())?)?;
    for round in 0..10_000 {
        for name in ["apple", "pear", "plum"] {
            store.put(name, &format!("{name} of round {round}"))?;
        }
    }
    store.tree.publish();
    let reader = store.tree.reader();
    let old = reader.pin();
    let fifth = old.record(key(5))?.ok_or("revision 5 was put")?;
    println!("revision 5 was {}: {}", fifth.head.escape_ascii(), fifth.value()?.escape_ascii());

    println!("{} old versions removed", store.compact()?);
    store.checkpoint("compacted")?;
    // The pinned state does not change, whatever happens to the tree.
    assert!(old.record(key(5))?.is_some());
    assert!(reader.pin().record(key(5))?.is_none());

    drop(old);
    drop(store);
    let (tree, opened) = Tree::open(disk, &path, options)?;
    println!("checkpoint {} \"{}\"", opened.sequence, tree.checkpoint_metadata().escape_ascii());
    let store = Store::new(tree)?;
    let reader = store.tree.reader();
    let pin = reader.pin();
    for (name, revision) in &store.index {
        let record = pin.record(key(*revision))?.ok_or("the index is of this history")?;
        println!("{}: {}", name.escape_ascii(), record.value()?.escape_ascii());
    }
    Ok(std::fs::remove_dir_all(directory)?)
}
