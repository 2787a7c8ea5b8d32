//! Finds the snapshot that founders would restore.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use revd_disk::{Disk, Real};
use revd_net::fields::causes;

use super::inputs::{Backup, Choice, RestoreSource, hash};
use crate::archive::check_empty;

/// Both snapshot formats end with a checksum of at most this length.
const TAIL_BYTES: u64 = 32;

const KNOWN_RANKS_MAX: usize = 4096;

/// What may lie next to snapshots, and is never one.
const IGNORED_SUFFIXES: [&str; 7] = [".part", ".sha256", ".md5", ".sig", ".json", ".md", ".txt"];

/// Chooses the file `from`, or the newest snapshot in that directory.
pub(super) fn find(from: &Path, bump: Option<u64>) -> io::Result<Choice> {
    if !from.is_dir() {
        return Ok(Choice { backup: Some(backup(from.to_owned(), bump)?), rank: None });
    }
    let (rank, path) = newest(from)?.unzip();
    if path.is_none() {
        check_empty(from, |path| path.is_dir())?;
    }
    let backup = path.map(|path| backup(path, bump)).transpose()?;
    Ok(Choice { backup, rank: Some(rank.unwrap_or_default()) })
}

/// The snapshot with the highest revision, and its rank. File times change with every copy.
fn newest(dir: &Path) -> io::Result<Option<((i64, u64), PathBuf)>> {
    let mut newest = None;
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_ignored = name.starts_with('.')
            || name.starts_with("README")
            || IGNORED_SUFFIXES.iter().any(|suffix| name.ends_with(suffix));
        // A link that leads nowhere is reported below, with its name.
        if is_ignored || path.metadata().is_ok_and(|it| !it.is_file()) {
            continue;
        }
        let rank = rank(&path).map_err(|error| {
            io::Error::other(format!(
                "{name} may be the newest snapshot, but is unreadable: {}. Move it away to restore \
                 another one",
                causes(&*error)
            ))
        })?;
        newest = newest.max(Some((rank, path)));
    }
    Ok(newest)
}

pub(super) fn rank(path: &Path) -> Result<(i64, u64), Box<dyn Error + Send + Sync>> {
    /// By fingerprint, because founders look at the directory repeatedly while they wait.
    static COMPRESSED: Mutex<BTreeMap<u64, (i64, u64)>> = Mutex::new(BTreeMap::new());
    let disk: Arc<dyn Disk> = Arc::new(Real::new());
    if revd_files::is_plain_file(path)? {
        return Ok(revd_etcd::snapshot_rank(&disk, path)?);
    }
    let (fingerprint, mut known) = (backup(path.to_owned(), None)?.fingerprint, COMPRESSED.lock());
    if let Some(rank) = known.get(&fingerprint) {
        return Ok(*rank);
    }
    let unusable = |error: io::Error| format!("cannot decompress it: {error}; set TMPDIR");
    let mut copy = tempfile::NamedTempFile::with_prefix("revd-snapshot-").map_err(unusable)?;
    match io::copy(&mut revd_files::Reader::open(path)?, &mut copy) {
        Err(error) if error.kind() == io::ErrorKind::StorageFull => {
            return Err(unusable(error).into());
        }
        copied => copied?,
    };
    let rank = revd_etcd::snapshot_rank(&disk, copy.path())?;
    if known.len() >= KNOWN_RANKS_MAX {
        known.pop_first();
    }
    known.insert(fingerprint, rank);
    Ok(rank)
}

fn backup(path: PathBuf, bump: Option<u64>) -> io::Result<Backup> {
    if revd_files::is_standard_input(&path) || !path.metadata()?.is_file() {
        return Err(io::Error::other("the founders read it repeatedly, so it cannot be a pipe"));
    }
    let mut file = File::open(&path)?;
    let (len, mut bytes) = (file.metadata()?.len(), Vec::new());
    file.seek(SeekFrom::Start(len.saturating_sub(TAIL_BYTES)))?;
    file.take(TAIL_BYTES).read_to_end(&mut bytes)?;
    let fingerprint = hash(&[&len.to_le_bytes(), &bump.unwrap_or(u64::MAX).to_le_bytes(), &bytes]);
    Ok(Backup { source: RestoreSource::File(path), fingerprint })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes an etcd snapshot whose last change has this revision.
    fn save(path: &Path, revision: u64) {
        let keys: Vec<Vec<u8>> =
            (1..=revision).map(|main| [&main.to_be_bytes()[..], b"_", &[0; 8]].concat()).collect();
        let mut layout = revd_bolt::Layout::new();
        layout.bucket(b"key");
        keys.iter().for_each(|key| layout.record(key, 100));
        let mut writer = layout.finish();
        writer.bucket(b"key");
        keys.iter().for_each(|key| writer.record(key, &[0; 100]));
        writer.finish();
        std::fs::write(path, writer.take()).unwrap();
    }

    #[test]
    fn the_snapshot_with_the_highest_revision_is_restored_whatever_its_name_and_time() {
        let dir = tempfile::tempdir().unwrap();
        let (dir, at) = (dir.path(), |name: &str| dir.path().join(name));
        std::fs::create_dir(at("lost+found")).unwrap();
        assert!(find(dir, None).unwrap().backup.is_none());
        std::fs::create_dir(at("monday")).unwrap();
        assert!(find(dir, None).err().unwrap().to_string().contains("but it has monday"));
        for (name, revision) in [("m.db", 9_000), ("z.db", 700), ("a.db", 1)] {
            save(&at(name), revision);
        }
        for name in ["n.db.part", ".nfs1", "m.db.sha256"] {
            std::fs::write(at(name), "x").unwrap();
        }
        let Choice { backup: Some(newest), rank } = find(dir, None).unwrap() else {
            panic!("none")
        };
        assert!(matches!(&newest.source, RestoreSource::File(path) if *path == at("m.db")));
        assert_eq!(rank, Some((9_000, 0)));
        let fingerprint = |name, bump| find(&at(name), bump).unwrap().backup.unwrap().fingerprint;
        assert_eq!(fingerprint("m.db", None), newest.fingerprint);
        assert_ne!(fingerprint("m.db", Some(0)), newest.fingerprint);
        assert_ne!(fingerprint("z.db", None), newest.fingerprint);
        assert!(find(&at("missing"), None).is_err());

        save(&at("plain"), 9_001);
        let mut compressed = revd_files::Writer::create(&at("b.db.zst")).unwrap();
        std::io::copy(&mut File::open(at("plain")).unwrap(), &mut compressed).unwrap();
        compressed.finish().unwrap();
        std::fs::remove_file(at("plain")).unwrap();
        assert_eq!(find(dir, None).unwrap().rank, Some((9_001, 0)));
        std::fs::remove_file(at("b.db.zst")).unwrap();

        File::options().write(true).open(at("m.db")).unwrap().set_len(20_000).unwrap();
        let error = find(dir, None).err().unwrap().to_string();
        assert!(error.starts_with("m.db may be the newest snapshot"), "{error}");
    }
}
