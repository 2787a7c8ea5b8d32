//! Data that a member has set aside may be the only copy of acknowledged writes. So it is deleted
//! only once it is known to be a prefix of the cluster's history. Two files beside it say so:
//!
//! | file | content |
//! |---|---|
//! | `last-commit` | cluster ID, index and term of its last committed entry, as u64 |
//! | `redundant` | none; the cluster's history has that entry |

use std::path::{Path, PathBuf};

use revd_disk::{Disk, Error, Open, replace_file};
use revd_raft::{Index, Position, Term};

use crate::raft_log::commit;
use crate::raft_log::store::FOLDER;
use crate::raft_log::vote::VoteFile;

const LAST_COMMIT: &str = "last-commit";
const REDUNDANT: &str = "redundant";

/// Where the history of data that was set aside ends.
#[derive(Clone, Copy, Debug)]
pub struct End {
    /// The cluster ID.
    pub cluster: u64,
    /// The last committed entry.
    pub entry: Position,
}

/// Records in `aside` where the history of the stopped member in `dir` ends. If that is unknown, or
/// the member `has_diverged`, nothing will show that its data is redundant.
///
/// # Errors
/// An I/O error.
pub fn record_end(
    disk: &dyn Disk,
    dir: &Path,
    aside: &Path,
    has_diverged: bool,
) -> Result<(), Error> {
    // An operator may have put data back in use that was set aside before.
    if disk.exists(&aside.join(REDUNDANT))? {
        disk.remove(&aside.join(REDUNDANT))?;
    }
    let identity = VoteFile::open(disk, dir).ok().map(|vote| vote.identity());
    let end = identity.filter(|_| !has_diverged).and_then(|identity| {
        let Position { index, term } = commit::read(disk, &dir.join(FOLDER), identity)?;
        Some([identity.cluster, index.0, term.0].map(u64::to_le_bytes).concat())
    });
    replace_file(disk, &aside.join(LAST_COMMIT), &end.unwrap_or_default())
}

/// What [`record_end`] has recorded.
#[must_use]
pub fn end(disk: &dyn Disk, aside: &Path) -> Option<End> {
    let mut bytes = [0; 24];
    disk.open(&aside.join(LAST_COMMIT), Open::read()).ok()?.read_exact_at(&mut bytes, 0).ok()?;
    let [cluster, index, term] = [0, 1, 2].map(|at| u64::from_le_bytes(bytes.as_chunks().0[at]));
    Some(End { cluster, entry: Position::new(Index(index), Term(term)) })
}

/// Allows the deletion of the data in `aside`.
///
/// # Errors
/// An I/O error.
pub fn mark_redundant(disk: &dyn Disk, aside: &Path) -> Result<(), Error> {
    replace_file(disk, &aside.join(REDUNDANT), &[])
}

/// Whether `aside` has data that must not be deleted.
///
/// # Errors
/// An I/O error.
pub fn must_keep(disk: &dyn Disk, aside: &Path) -> Result<bool, Error> {
    let names = if disk.exists(aside)? { disk.list(aside)? } else { Vec::new() };
    Ok(!names.is_empty() && !names.iter().any(|name| name == REDUNDANT))
}

/// Sorts the names in a directory so that an interrupted deletion leaves it marked as redundant.
#[must_use]
pub fn deletion_order(name: &str) -> bool {
    name == REDUNDANT
}

/// The first of `path`, `path.1`, `path.2` and so on that does not exist.
///
/// # Errors
/// An I/O error.
pub fn unused_name(disk: &dyn Disk, path: &Path) -> Result<PathBuf, Error> {
    let (mut candidate, mut number) = (path.to_owned(), 0_u64);
    while disk.exists(&candidate)? {
        number += 1;
        candidate = path.with_added_extension(number.to_string());
    }
    Ok(candidate)
}
