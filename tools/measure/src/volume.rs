//! The file system and the block device that hold a directory, and the bytes written to them.
//!
//! A process's own counter, `write_bytes` in `/proc/PID/io`, cannot measure write amplification. It
//! charges a buffered write with the whole page cache folio that it makes dirty, up to 2 MiB, even
//! if the file system writes only one block. It also omits the file system's journal.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fmt, io};

use rustix::fs::{fstatvfs, major, minor};

/// The unit of the kernel's block counts, whatever the device's sector size is.
pub const SECTOR_BYTES: u64 = 512;

/// A mounted file system. Displays as its type and device.
#[derive(Debug)]
pub struct Volume {
    dir: File,
    file_system: String,
    source: String,
    /// The block device's directory in `/sys`. tmpfs, overlayfs, ZFS and NFS have none.
    device: Option<PathBuf>,
}

impl Volume {
    /// Finds the file system that holds `dir`.
    ///
    /// # Errors
    /// If the directory cannot be opened.
    pub fn of(dir: &Path) -> io::Result<Self> {
        let path = dir.canonicalize()?;
        let mounts = fs::read("/proc/self/mounts").unwrap_or_default();
        let mounts = String::from_utf8_lossy(&mounts);
        let (source, file_system) = mount_of(&mounts, &path).unwrap_or(("unknown", "unknown"));
        // Btrfs gives its files a device number of its own.
        let numbers = [Ok(path.metadata()?.dev()), fs::metadata(source).map(|node| node.rdev())];
        let in_sys = |number: u64| {
            PathBuf::from(format!("/sys/dev/block/{}:{}", major(number as _), minor(number as _)))
        };
        let device = numbers.into_iter().flatten().map(in_sys).find(|path| path.exists());
        let (source, file_system) = (source.to_owned(), file_system.to_owned());
        Ok(Self { dir: File::open(path)?, file_system, source, device })
    }

    /// The space that an unprivileged user can still fill.
    pub fn free_bytes(&self) -> Option<u64> {
        fstatvfs(&self.dir).ok().map(|stats| stats.f_bavail * stats.f_frsize)
    }

    /// Whether the files are in memory, where a sync costs nothing and makes nothing durable.
    pub fn is_in_memory(&self) -> bool {
        ["tmpfs", "ramfs", "devtmpfs"].contains(&&*self.file_system)
            || ["/dev/ram", "/dev/zram"].iter().any(|name| self.source.starts_with(name))
    }

    /// The bytes that all processes have written to the block device, if there is one. Syncs the
    /// file system first, so that buffered writes count in the period in which they were made.
    pub fn written_bytes(&self) -> Option<u64> {
        let device = self.device.as_ref()?;
        #[cfg(target_os = "linux")]
        rustix::fs::syncfs(&self.dir).ok()?;
        let stat = fs::read_to_string(device.join("stat")).ok()?;
        Some(stat.split_whitespace().nth(6)?.parse::<u64>().ok()? * SECTOR_BYTES)
    }

    /// The growth of [`Volume::written_bytes`], or NaN if it is unknown.
    pub fn written_since(&self, before: Option<u64>) -> f64 {
        let bytes = self.written_bytes().zip(before).and_then(|(now, then)| now.checked_sub(then));
        bytes.map_or(f64::NAN, |bytes| bytes as f64)
    }
}

impl fmt::Display for Volume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(device) = &self.device else {
            return write!(f, "{}, which shows no block device", self.file_system);
        };
        write!(f, "{} on {}", self.file_system, self.source)?;
        // The parent directory of a partition describes the disk.
        let models = ["device/model", "../device/model"].map(|file| device.join(file));
        match models.iter().find_map(|file| fs::read_to_string(file).ok()) {
            Some(model) => write!(f, " ({})", model.trim()),
            None => Ok(()),
        }
    }
}

/// The source and type of the innermost mount that contains `path`.
fn mount_of<'a>(mounts: &'a str, path: &Path) -> Option<(&'a str, &'a str)> {
    let containing = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ');
        let (source, point, kind) = (fields.next()?, fields.next()?, fields.next()?);
        path.starts_with(point.replace(r"\040", " ")).then_some((point.len(), (source, kind)))
    });
    containing.max_by_key(|(length, _)| *length).map(|(_, mount)| mount)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_innermost_and_latest_mount_holds_a_path() {
        let mounts = "/dev/sdb /my\\040data xfs rw 0 0\nnone /my\\040data tmpfs rw 0 0\n\
                      /dev/sda1 / ext4 rw 0 0\n";
        assert_eq!(mount_of(mounts, Path::new("/my data/a")), Some(("none", "tmpfs")));
        assert_eq!(mount_of(mounts, Path::new("/my database")), Some(("/dev/sda1", "ext4")));
    }
}
