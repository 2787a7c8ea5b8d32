//! An example application that `cargo xtask package` builds against the packaged revd-btree: a
//! notebook that keeps every version of its pages until it removes the old versions.

use std::collections::BTreeMap;
use std::error::Error;

use revd_btree::{Key, Table, Tree};

/// The table with the number of readers of each page.
const READERS: Table = Table(1);

fn main() -> Result<(), Box<dyn Error>> {
    let dir = std::env::args_os().nth(1).ok_or("usage: DIRECTORY")?;
    let mut tree = Tree::open_dir(&dir)?;

    // The key of a version is its revision, and its head is the name of the page.
    for revision in 1..=30_000 {
        let page = if revision % 2 == 0 { "plans" } else { "songs" };
        let text = format!("{page}, version {revision}");
        tree.append(Key::new(revision, 0, 0), page.as_bytes(), text.as_bytes())?;
    }
    tree.put_row(READERS, Key::new(1, 0, 0), b"17")?;
    tree.publish();

    // Another thread reads an immutable snapshot while the writer continues.
    let reader = tree.reader();
    let old = reader.pin();
    let counted = std::thread::scope(|scope| {
        let counting = scope.spawn(|| old.history(Key::MIN).filter(Result::is_ok).count());
        tree.append(Key::new(30_001, 0, 0), b"plans", b"no more plans").map(|()| counting.join())
    })?;
    assert_eq!(counted.expect("no panic"), 30_000);
    drop(old);

    // Only the newest version of each page stays.
    tree.publish();
    let mut newest = BTreeMap::new();
    for record in reader.pin().history(Key::MIN) {
        let record = record?;
        newest.insert(record.head.to_vec(), record.key);
    }
    let mut next = Some(Key::MIN);
    while let Some(sweep) = next.and_then(|from| tree.plan_sweep(from, 1 << 20)) {
        let swept = sweep.run(&mut |key, page| newest.get(page) == Some(&key))?;
        next = swept.next();
        tree.apply_sweep(swept)?;
    }
    tree.save(b"swept")?;
    drop((reader, tree));

    let tree = Tree::open_dir(&dir)?;
    assert_eq!(
        (tree.checkpoint_metadata(), tree.row(READERS, Key::new(1, 0, 0))?),
        (&b"swept"[..], Some(b"17".into()))
    );
    let (reader, songs) = (tree.reader(), newest[&b"songs"[..]]);
    let record = reader.pin().record(songs)?.map(|record| record.value().map(<[u8]>::to_vec));
    println!("{}", String::from_utf8(record.ok_or("it is the newest")??)?);
    Ok(())
}
