//! Idempotent file operations: each is durable on return and can be repeated after a crash.

use std::path::Path;

use revd_disk::{Disk, Error, Kind, Open, replace_file_with};
pub(super) use revd_replica::set_aside::unused_name;

const COPY_BUFFER_BYTES: usize = 1 << 20;

fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(Path::new(""))
}

/// Whether `path` is a directory, or a link to one.
pub(super) fn is_dir(disk: &dyn Disk, path: &Path) -> Result<bool, Error> {
    // Only a regular file can be opened. A file that cannot be opened counts as a directory,
    // which is the safe mistake: callers then report a conflict or a failed rename.
    Ok(disk.exists(path)? && disk.open(path, Open::read()).is_err())
}

/// The names in a directory; none if it does not exist.
pub(super) fn list(disk: &dyn Disk, dir: &Path) -> Result<Vec<String>, Error> {
    if disk.exists(dir)? { disk.list(dir) } else { Ok(Vec::new()) }
}

/// Whether there is a file at `path` that starts with `text`.
pub(super) fn starts_with(disk: &dyn Disk, path: &Path, text: &str) -> Result<bool, Error> {
    if !disk.exists(path)? {
        return Ok(false);
    }
    let mut found = vec![0; text.len()];
    let len = disk.open(path, Open::read())?.read_at(&mut found, 0)?;
    Ok(&found[..len] == text.as_bytes())
}

/// Syncs a directory and its subdirectories down to `depth`. Skips what cannot be listed, such as a
/// file or `lost+found`.
pub(super) fn sync_tree(disk: &dyn Disk, dir: &Path, depth: u32) -> Result<(), Error> {
    let Ok(names) = disk.list(dir) else { return Ok(()) };
    if let Some(depth) = depth.checked_sub(1) {
        names.iter().try_for_each(|name| sync_tree(disk, &dir.join(name), depth))?;
    }
    unless_full(disk.sync_dir(dir))
}

/// Ignores a full disk.
pub(super) fn unless_full(result: Result<(), Error>) -> Result<(), Error> {
    match result {
        Err(error) if error.is_full() => Ok(()),
        other => other,
    }
}

/// Removes a file or a link, if it exists.
pub(super) fn remove(disk: &dyn Disk, path: &Path) -> Result<(), Error> {
    if disk.link_target(path)?.is_some() || disk.exists(path)? {
        disk.remove(path)?;
        disk.sync_dir(parent(path))?;
    }
    Ok(())
}

/// Removes a directory if it exists and is empty.
pub(super) fn remove_if_empty(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    if disk.exists(dir)? && disk.list(dir)?.is_empty() {
        disk.remove_dir(dir)?;
    }
    Ok(())
}

/// Copies a file atomically.
pub(super) fn copy(disk: &dyn Disk, from: &Path, to: &Path) -> Result<(), Error> {
    let source = disk.open(from, Open::read())?;
    replace_file_with(disk, to, |target| {
        let (mut buffer, mut offset) = (vec![0; COPY_BUFFER_BYTES], 0);
        while let len @ 1.. = source.read_at(&mut buffer, offset)? {
            target.write_at(&buffer[..len], offset)?;
            offset += len as u64;
        }
        Ok(())
    })
}

/// Moves a file, if it exists, also to another file system.
pub(super) fn move_file(disk: &dyn Disk, from: &Path, to: &Path) -> Result<(), Error> {
    if !disk.exists(from)? {
        return Ok(());
    }
    match disk.rename(from, to) {
        Err(error) if error.kind() == Kind::OtherDisk => {
            copy(disk, from, to)?;
            remove(disk, from)
        }
        renamed => {
            renamed?;
            disk.sync_dir(parent(to))?;
            disk.sync_dir(parent(from))
        }
    }
}

/// Moves the files in `from` whose names are selected into `to`, which is created if needed.
pub(super) fn move_files(
    disk: &dyn Disk,
    from: &Path,
    to: &Path,
    is_selected: impl Fn(&str) -> bool,
) -> Result<(), Error> {
    for name in list(disk, from)? {
        if is_selected(&name) && !is_dir(disk, &from.join(&name))? {
            disk.create_dir(to)?;
            move_file(disk, &from.join(&name), &to.join(&name))?;
        }
    }
    Ok(())
}

/// Moves a directory of files, if it exists, also to another file system.
pub(super) fn move_dir(disk: &dyn Disk, from: &Path, to: &Path) -> Result<(), Error> {
    if !disk.exists(from)? {
        return Ok(());
    }
    if !disk.exists(to)? {
        match disk.rename_dir(from, to) {
            Err(error) if error.kind() == Kind::OtherDisk => disk.create_dir(to)?,
            renamed => return renamed,
        }
    }
    move_files(disk, from, to, |_| true)?;
    remove_if_empty(disk, from)
}

/// Makes the name of a directory available without deleting any file.
pub(super) fn free_name(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    remove_if_empty(disk, dir)?;
    if disk.exists(dir)? {
        disk.rename_dir(dir, &unused_name(disk, dir)?)?;
    }
    Ok(())
}
