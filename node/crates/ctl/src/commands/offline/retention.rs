//! `snapshot save --keep`: a directory of snapshots that are named by their time.

use std::io;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use jiff::civil::DateTime;

/// Names in this format sort by time.
const NAME_FORMAT: &str = "snapshot-%Y%m%dT%H%M%SZ.db";

/// The path for a snapshot that is taken now.
pub(super) fn new_path(dir: &Path) -> PathBuf {
    dir.join(Timestamp::now().strftime(NAME_FORMAT).to_string())
}

/// Deletes the oldest snapshots next to `saved`, so that `keep` remain, and the parts that earlier,
/// interrupted runs have left. Files with other names stay.
pub(super) fn prune(saved: &Path, keep: NonZeroUsize) -> io::Result<()> {
    let dir = saved.parent().expect("the path of a snapshot has its directory");
    let mut snapshots = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let part = name.strip_suffix(".part");
        // `saved` is never deleted, even if the clock has been set back.
        if DateTime::strptime(NAME_FORMAT, part.unwrap_or(&name)).is_err() || path == saved {
            continue;
        }
        if part.is_none() {
            snapshots.push(path);
        } else if *path < *saved {
            std::fs::remove_file(path)?;
        }
    }
    snapshots.sort();
    snapshots.iter().rev().skip(keep.get() - 1).try_for_each(std::fs::remove_file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_old_snapshots_and_their_parts_are_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let name = |year: u32| format!("snapshot-{year}0101T000000Z.db");
        let kept =
            ["notes".into(), name(2002), name(2005), name(2006) + ".part", "snapshot-a.db".into()];
        let deleted = [name(2000), name(2001) + ".part", name(2003), name(2004)];
        for name in kept.iter().chain(&deleted) {
            std::fs::write(dir.path().join(name), "").unwrap();
        }
        prune(&dir.path().join(name(2002)), NonZeroUsize::new(2).unwrap()).unwrap();
        let left = std::fs::read_dir(dir.path()).unwrap();
        let mut left: Vec<_> =
            left.map(|it| it.unwrap().file_name().into_string().unwrap()).collect();
        left.sort();
        assert_eq!(left, kept);
    }
}
