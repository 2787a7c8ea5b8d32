//! Small file systems that a test can fill.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::system::run;

/// The kinds of file systems that a test can make.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Ext4,
    Ext2,
    Xfs,
    Btrfs,
    /// In memory.
    Tmpfs,
    /// An overlay with its upper layer on ext4.
    Overlay,
}

/// A private file system, in an image file or in memory. Dropping it unmounts it.
pub struct SmallDisk {
    mount: PathBuf,
    /// The file system that holds an overlay's upper layer.
    _below: Option<Box<SmallDisk>>,
}

impl SmallDisk {
    /// An ext4 file system. The test requires `ext4` and `loop_devices`.
    pub fn new(dir: &Path, megabytes: u64) -> Self {
        Self::of(Kind::Ext4, dir, megabytes)
    }

    /// A file system of any kind.
    pub fn of(kind: Kind, dir: &Path, megabytes: u64) -> Self {
        let (image, mount) = (dir.join("image"), dir.join("mount"));
        std::fs::create_dir(&mount).expect("a directory to mount on");
        let [from, to] = [&image, &mount].map(|path| path.to_str().expect("a path of text"));
        let mut below = None;
        match kind {
            Kind::Tmpfs => {
                run("mount", &["-t", "tmpfs", "-o", &format!("size={megabytes}m"), "tmpfs", to]);
            }
            Kind::Overlay => {
                let [lower, on] = ["lower", "on"].map(|name| dir.join(name));
                std::fs::create_dir(&lower).expect("a lower layer");
                std::fs::create_dir(&on).expect("a directory for the upper layer");
                let disk = Self::of(Kind::Ext4, &on, megabytes);
                let [upper, work] = ["upper", "work"].map(|name| disk.mount.join(name));
                std::fs::create_dir(&upper).expect("an upper layer");
                std::fs::create_dir(&work).expect("a directory for the overlay");
                let layers = [("lowerdir", lower), ("upperdir", upper), ("workdir", work)];
                let layers = layers.map(|(name, path)| format!("{name}={}", path.display()));
                run("mount", &["-t", "overlay", "-o", &layers.join(","), "overlay", to]);
                below = Some(Box::new(disk));
            }
            Kind::Ext4 | Kind::Ext2 | Kind::Xfs | Kind::Btrfs => {
                let file = std::fs::File::create(&image).expect("an image");
                file.set_len(megabytes << 20).expect("an image of that size");
                match kind {
                    Kind::Ext2 => run("mkfs.ext2", &["-q", "-F", "-m", "0", from]),
                    Kind::Xfs => run("mkfs.xfs", &["-q", "-f", from]),
                    Kind::Btrfs => run("mkfs.btrfs", &["-q", "-f", from]),
                    _ => run("mkfs.ext4", &["-q", "-F", "-m", "0", from]),
                }
                run("mount", &["-o", "loop", from, to]);
            }
        }
        Self { mount, _below: below }
    }

    /// Where the file system is mounted.
    pub fn path(&self) -> &Path {
        &self.mount
    }

    /// The data directory of the member.
    pub fn data(&self) -> PathBuf {
        self.mount.join("data")
    }

    fn filler(&self) -> PathBuf {
        self.mount.join("filler")
    }

    /// Uses up all free space with a filler file.
    pub fn fill(&self) {
        let mut file = std::fs::File::create(self.filler()).expect("a file to fill with");
        let mut size = 1 << 20;
        while size >= 512 {
            if file.write_all(&vec![b'x'; size]).and_then(|()| file.sync_data()).is_err() {
                size /= 2;
            }
        }
    }

    /// Removes the filler file.
    pub fn empty(&self) {
        std::fs::remove_file(self.filler()).expect("the filler is there");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.mount).status();
    }
}
