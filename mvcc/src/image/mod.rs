//! The *image*: a file with the index and the spans, so that opening need not read every leaf.
//!
//! It is derived data. It is never synced, and on any doubt opening rebuilds the index instead.
//! `FORMAT.md` specifies the file. Two things tie it to the tree:
//!
//! - A random *token* seeds its checksums. The writer puts the token into a row at the moment at
//!   which it copies the index. A tree with that row has therefore developed from that state, by
//!   appends and sweeps, also if a release without images has made them.
//! - It has a *fingerprint* of each leaf. Opening reads the leaves that have changed, to learn
//!   which records are gone. Their tombstones may be gone too, so nothing else tells that.

mod file;
mod job;
mod load;
mod schedule;

use std::ops::Range;
use std::path::{Path, PathBuf};

use revd_btree::{Key, Pin};

pub(crate) use job::Contents;
pub use job::ImageJob;
pub(crate) use load::{Loaded, load};
pub use schedule::ImageTime;
pub(crate) use schedule::{Action, Schedule};

/// The image of the tree at this path.
fn path_of(tree: &Path) -> PathBuf {
    let mut path = tree.as_os_str().to_owned();
    path.push(".index");
    path.into()
}

/// The keys of each leaf but the newest, with its fingerprint if it is on disk. That covers the
/// keys, because a leaf inherits those of a removed neighbour.
fn fingerprints(pin: &Pin<'_>) -> impl Iterator<Item = (Range<Key>, Option<u64>)> {
    revd_btree::internal::leaves(pin, Key::MIN).map(|(keys, pointer)| {
        let Range { start, end } = keys;
        let fingerprint = pointer.map(|[block, crc]| {
            let [low, high] = [start, end].map(|key| [key.main, key.sub, key.kind.into()]);
            let numbers = [low, high, [block.into(), crc.into(), 0]];
            let bytes = numbers.map(|it| it.map(u64::to_le_bytes));
            xxhash_rust::xxh3::xxh3_64(bytes.as_flattened().as_flattened())
        });
        (start..end, fingerprint)
    })
}
