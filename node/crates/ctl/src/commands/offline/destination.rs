//! Creates the output of a snapshot or an export, which must not replace the files of a member.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use revd_files::Writer;

use super::input::{ETCD_DATABASE, Work, is_member_file};
use crate::context::interruption;
use crate::failure::Outcome;

/// The parts of a data directory that may be mount points or symbolic links.
const PARTS: [&str; 9] = [
    ".",
    "wal",
    "member",
    "member/snap",
    "member/wal",
    "member/revd",
    "member/revd/wal",
    "member/revd/tree",
    ETCD_DATABASE,
];

/// Fails if `output` is inside the directories from which the snapshot is made.
pub(super) fn check_outside(output: &Path, data_dir: &Path, wal_dir: Option<&Path>) -> Work {
    // Unlike paths, inodes also match across bind mounts.
    let inode = |path: &Path| path.metadata().ok().map(|found| (found.dev(), found.ino()));
    let parts = PARTS.iter().map(|part| data_dir.join(part)).chain(wal_dir.map(Path::to_owned));
    let parts: Vec<_> = parts.filter_map(|part| inode(&part)).collect();
    let is_inside =
        || enclosing(output).iter().filter_map(|path| inode(path)).any(|it| parts.contains(&it));
    if !revd_files::is_stream(output) && is_inside() {
        return Err("it is inside the input's data or WAL directory; choose another path".into());
    }
    Ok(())
}

pub(crate) fn create_output(path: &Path) -> io::Result<Writer> {
    if !revd_files::is_stream(path) {
        check_replaceable(path).map_err(io::Error::other)?;
    }
    if let Some(format) = revd_files::unsupported_compression(path) {
        return Err(io::Error::other(format!("{format} is not supported; use .gz or .zst")));
    }
    Writer::create(path)
}

/// Completes at a signal, after which the caller drops its unfinished output. For a stream, a
/// signal just ends the process, because a write to a pipe can block the thread.
pub(crate) fn cleanup_interruption(output: &Path) -> Outcome<impl Future<Output = ()> + use<>> {
    let interrupted = (!revd_files::is_stream(output)).then(interruption).transpose()?;
    Ok(async {
        match interrupted {
            Some(interrupted) => interrupted.await,
            None => std::future::pending().await,
        }
    })
}

/// Fails if `output` is one of a member's own files. Other files in a data directory may be created
/// and replaced, because that directory is often the only volume of a container.
pub(super) fn check_replaceable(output: &Path) -> Work {
    let is_members = |path: &PathBuf| {
        // The volume may ignore case.
        let lowercase = PathBuf::from(path.as_os_str().to_ascii_lowercase());
        let is_named = |names: [&str; 4]| names.iter().any(|name| lowercase.ends_with(name));
        // Released versions keep their files directly in the data directory.
        let is_next_to_vote = path.with_file_name("vote").is_file();
        is_named(["member/snap", "member/wal", "member/revd", "member/etcd-before-revd"])
            || is_next_to_vote && is_named(["vote", "tree", "wal", "lock"])
    };
    let exists = output.symlink_metadata().is_ok();
    if exists && (is_member_file(output) || enclosing(output).iter().any(is_members)) {
        return Err("it would replace a file of a member; choose another path".into());
    }
    Ok(())
}

/// What `path` refers to and all directories around it, with symbolic links resolved.
fn enclosing(path: &Path) -> Vec<PathBuf> {
    let path = Path::new(".").join(path);
    // The file may not exist yet, or be a link that leads out of its directory.
    let resolved = path.ancestors().take(2).filter_map(|path| path.canonicalize().ok());
    resolved.flat_map(|path| path.ancestors().map(Path::to_owned).collect::<Vec<_>>()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_a_member_are_recognized_in_any_case() {
        let dir = tempfile::tempdir().unwrap();
        let output = dir.path().join("Member/REVD/file");
        std::fs::create_dir_all(output.parent().unwrap()).unwrap();
        std::fs::write(&output, "").unwrap();
        assert!(check_replaceable(&output).is_err());
    }
}
