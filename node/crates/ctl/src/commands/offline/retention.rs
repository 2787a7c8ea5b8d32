//! Decides which files `snapshot save` replaces or deletes. It keeps any snapshot with a higher
//! revision than the new one, because the cluster has then lost writes that only the file has,
//! and the last snapshot before a restore.

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use jiff::Timestamp;
use jiff::civil::DateTime;
use revd_disk::{Disk, Real};

use super::input::Work;
use crate::output::terminal::note;

/// With `--keep`, a name is the time in this format, which sorts by time, and a suffix.
const TIME_FORMAT: &str = "snapshot-%Y%m%dT%H%M%SZ";
const CONFIRMED: &str = ".db";
const UNCONFIRMED: &str = ".unconfirmed.db";

/// Half of the usual `--bump-revision`, because the discarded writes reduce the jump.
const JUMP_MIN: i64 = 500_000_000;
/// Half of the rate at which the revision for a restore rises with the clock.
const WRITES_PER_SECOND_MAX: u64 = 50_000;

/// The path in `dir` for a snapshot that is taken now.
pub(super) fn new_path(dir: &Path, is_confirmed: bool) -> PathBuf {
    let suffix = if is_confirmed { CONFIRMED } else { UNCONFIRMED };
    dir.join(format!("{}{suffix}", Timestamp::now().strftime(TIME_FORMAT)))
}

/// An unused path next to `path`, with `label` in front of its extensions.
pub(super) fn labelled(path: &Path, label: &str) -> PathBuf {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let (stem, extensions) = name.split_at(name.find('.').unwrap_or(name.len()));
    let numbers = std::iter::once(String::new()).chain((2..).map(|n: u64| format!("-{n}")));
    let mut paths = numbers.map(|n| path.with_file_name(format!("{stem}.{label}{n}{extensions}")));
    paths.find(|path| path.symlink_metadata().is_err()).expect("the numbers do not end")
}

/// The revision of a snapshot; `None` if there is no such file, or it is no snapshot.
pub(super) fn revision(path: &Path) -> Work<Option<i64>> {
    let disk: Arc<dyn Disk> = Arc::new(Real::new());
    let of = |path: &Path| revd_etcd::snapshot_rank(&disk, path).ok().map(|rank| rank.0);
    if !path.is_file() || revd_files::is_plain_file(path).unwrap_or(true) {
        return Ok(of(path));
    }
    let dir = path.parent().unwrap_or(Path::new(""));
    let mut copy = tempfile::NamedTempFile::with_prefix_in(".revctl-", Path::new(".").join(dir))?;
    match revd_files::Reader::open(path).and_then(|mut it| std::io::copy(&mut it, &mut copy)) {
        Err(error) if error.kind() == std::io::ErrorKind::StorageFull => {
            Err(format!("cannot decompress {} to read its revision: {error}", path.display())
                .into())
        }
        copied => Ok(copied.ok().and_then(|_| of(copy.path()))),
    }
}

/// Whether the cluster was restored between the snapshot at `path`, which has the revision `old`,
/// and one at the revision `new`.
fn precedes_restore(path: &Path, old: Option<i64>, new: Option<i64>) -> Work<bool> {
    let Some((old, new)) = old.zip(new) else { return Ok(false) };
    let age = path.metadata()?.modified()?.elapsed().unwrap_or_default().as_secs();
    // Clients can cause such a jump too, but not as fast, and they double the revision only in the
    // first intervals between a cluster's snapshots.
    let is_too_fast = new.abs_diff(old) / WRITES_PER_SECOND_MAX > age;
    Ok(new - old >= JUMP_MIN && (is_too_fast || new - old > old))
}

/// Gives the snapshot at `path` a name that stays, if it may have writes that one at the revision
/// `new` lacks. Returns whether it has. The file also stays at `path` if the file system has hard
/// links, so that a failure to replace it leaves a snapshot there.
pub(super) fn keep_if_needed(path: &Path, old: Option<i64>, new: Option<i64>) -> Work<bool> {
    let what = if new < old {
        "Warning: the previous snapshot has a higher revision, so the cluster may have lost \
         writes. It"
    } else if precedes_restore(path, old, new)? {
        "The last snapshot before the restore"
    } else {
        return Ok(false);
    };
    let kept = labelled(path, "kept");
    std::fs::hard_link(path, &kept).or_else(|_| std::fs::rename(path, &kept))?;
    note(format_args!("{what} is kept as {}", kept.display()));
    Ok(true)
}

/// Deletes the oldest snapshots next to `saved`, so that `keep` remain, and the parts that earlier,
/// interrupted runs have left. An unconfirmed snapshot counts only against others of its kind.
/// Those with a higher revision get a name that is never deleted, and are returned.
pub(super) fn prune(saved: &Path, keep: NonZeroUsize) -> Work<Vec<PathBuf>> {
    let dir = saved.parent().expect("the path of a snapshot has its directory");
    let is_confirmed = !saved.to_string_lossy().ends_with(UNCONFIRMED);
    let (newest, mut snapshots, mut kept) = (revision(saved)?, Vec::new(), Vec::new());
    for path in std::fs::read_dir(dir)?.map(|it| Ok(it?.path())).collect::<Work<Vec<_>>>()? {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let part = name.strip_suffix(".part");
        let whole = part.unwrap_or(&name);
        let time = whole.strip_suffix(UNCONFIRMED);
        let time = time.or(whole.strip_suffix(CONFIRMED).filter(|_| is_confirmed));
        // `saved` is never deleted, even if the clock has been set back.
        if time.is_none_or(|time| DateTime::strptime(TIME_FORMAT, time).is_err()) || path == saved {
            continue;
        }
        match part {
            Some(_) if *path < *saved => std::fs::remove_file(path)?,
            Some(_) => {}
            None => match revision(&path)? {
                old if old <= newest => snapshots.push((path, old)),
                _ if is_confirmed => {
                    kept.push(labelled(&path, "kept"));
                    std::fs::rename(path, &kept[kept.len() - 1])?;
                }
                _ => {}
            },
        }
    }
    snapshots.sort();
    if let Some((last, old)) = snapshots.last()
        && keep_if_needed(last, *old, newest)?
    {
        if last.exists() {
            std::fs::remove_file(last)?;
        }
        snapshots.pop();
    }
    snapshots.iter().rev().skip(keep.get() - 1).try_for_each(|it| std::fs::remove_file(&it.0))?;
    Ok(kept)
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

    #[test]
    fn a_kept_snapshot_stays_at_its_path_until_it_is_replaced() {
        for new in [1, 2_000_000_000] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("b.db");
            std::fs::write(&path, "").unwrap();
            assert!(keep_if_needed(&path, Some(2), Some(new)).unwrap());
            assert!(path.exists() && dir.path().join("b.kept.db").exists());
        }
    }

    #[test]
    fn a_restore_is_told_from_the_writes_of_a_busy_cluster() {
        const BILLION: i64 = 1_000_000_000;
        let file = tempfile::NamedTempFile::new().unwrap();
        for (old, new, hours, expected) in [
            // A snapshot at revision 100 was restored with a step of a billion.
            (900, BILLION + 100, 0, true),
            (900, BILLION + 100, 24, true),
            (9 * BILLION + 900, 10 * BILLION + 100, 1, true),
            // 23,000 writes per second.
            (2 * BILLION, 4 * BILLION, 24, false),
            (900, 1_000_000, 0, false),
        ] {
            let age = std::time::Duration::from_secs(hours * 3_600);
            file.as_file().set_modified(std::time::SystemTime::now() - age).unwrap();
            let found = precedes_restore(file.path(), Some(old), Some(new)).unwrap();
            assert_eq!(found, expected, "from {old} to {new} in {hours} h");
        }
    }

    #[test]
    fn a_label_keeps_the_extensions_and_replaces_nothing() {
        let dir = tempfile::tempdir().unwrap();
        for expected in ["b.kept.db.gz", "b.kept-2.db.gz"] {
            let path = labelled(&dir.path().join("b.db.gz"), "kept");
            assert_eq!(path, dir.path().join(expected));
            std::fs::write(path, "").unwrap();
        }
    }
}
