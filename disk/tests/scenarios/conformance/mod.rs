//! Conformance tests for [`Disk`] and [`File`]. They run on the real and the simulated disk, with
//! and without direct writes, and on the portable fallback that non-Linux platforms use.

#![cfg_attr(not(miri), expect(unsafe_code, reason = "looks at slices of mappings"))]

use std::fmt::Debug;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use revd_disk::{Access, BLOCK, Buffer, Disk, Error, File, Kind, Open, Real, Sim};

/// Makes a test of each claim for each disk. The claims `beyond_plain` need holes, which the plain
/// way does not have, and those `with_marks` need Linux.
macro_rules! conformance {
    (with_marks: $($claim:ident),* $(,)?) => {
        mod marks {
            use super::{$($claim),*};
            conformance!(@all $($claim,)*; cfg_attr(
                any(not(target_os = "linux"), revd_portable),
                ignore = "needs Linux: open file description locks"
            ));
        }
    };
    ($($claim:ident),* $(,)? $(; beyond_plain: $($more:ident),* $(,)?)?) => {
        #[cfg(not(miri))]
        mod of_real_plain {
            $(#[test] fn $claim() { super::$claim(&crate::conformance::real_plain()); })*
        }
        conformance!(@all $($claim,)* $($($more,)*)?; cfg(test));
    };
    (@all $($claim:ident,)*; $on_real:meta) => {
        #[cfg(not(miri))]
        mod of_real {
            $(#[test] #[$on_real] fn $claim() { super::$claim(&crate::conformance::real()); })*
        }
        #[cfg(not(miri))]
        mod of_real_without_direct {
            use crate::conformance::real_without_direct;
            $(#[test] #[$on_real] fn $claim() { super::$claim(&real_without_direct()); })*
        }
        mod of_sim {
            $(#[test] fn $claim() { super::$claim(&crate::conformance::simulated()); })*
        }
        mod of_sim_without_direct {
            use crate::conformance::simulated_without_direct;
            $(#[test] fn $claim() { super::$claim(&simulated_without_direct()); })*
        }
    };
}

// Miri does not support files in memory, and needs minutes for millions of bytes.
#[cfg(not(miri))]
mod content;
mod errors;
mod locks;
#[cfg(not(miri))]
mod mapped;
mod names;
#[cfg(not(miri))]
mod random;

/// Only Linux has direct I/O, and names the holder of a lock.
const IS_LINUX: bool = cfg!(all(target_os = "linux", not(revd_portable)));

/// A disk, and a directory on it that is removed when the test ends.
struct Place {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    knows_direct: bool,
    _dir_guard: Option<tempfile::TempDir>,
}

/// Uses the target directory, because /tmp is often not on a real disk.
fn real_place(disk: Real, knows_direct: bool) -> Place {
    let guard = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let dir = guard.path().join("store");
    Place { disk: Arc::new(disk), dir, knows_direct, _dir_guard: Some(guard) }
}

fn real() -> Place {
    // ext4, XFS, Btrfs and F2FS. A container has overlayfs, where direct writes may not be durable.
    let direct = [0xef53, 0x5846_5342, 0x9123_683e, 0xf2f5_2010];
    let kind = rustix::fs::statfs(env!("CARGO_TARGET_TMPDIR")).unwrap().f_type as u64;
    real_place(Real::new(), IS_LINUX && direct.contains(&(kind & 0xffff_ffff)))
}

fn real_without_direct() -> Place {
    real_place(Real::without_direct(), false)
}

fn real_plain() -> Place {
    real_place(Real::plain(), false)
}

fn simulated() -> Place {
    let disk = Arc::new(Sim::new(7));
    Place { disk, dir: PathBuf::from("/data/store"), knows_direct: true, _dir_guard: None }
}

fn simulated_without_direct() -> Place {
    let disk = Sim::new(7);
    disk.refuse_direct();
    let dir = PathBuf::from("/data/store");
    Place { disk: Arc::new(disk), dir, knows_direct: false, _dir_guard: None }
}

impl Place {
    fn with_dir(&self) -> &Path {
        self.disk.create_dir(&self.dir).unwrap();
        &self.dir
    }

    fn file(&self, name: &str, access: Access) -> Arc<dyn File> {
        self.disk.open(&self.with_dir().join(name), Open::either(access)).unwrap()
    }
}

fn content(file: &Arc<dyn File>) -> Vec<u8> {
    let mut content = vec![0; file.len().unwrap() as usize];
    file.read_exact_at(&mut content, 0).unwrap();
    content
}

fn aligned(byte: u8, blocks: usize) -> Buffer {
    let mut buffer = Buffer::zeroed(blocks * BLOCK);
    buffer.fill(byte);
    buffer
}

fn kind<T: Debug>(result: Result<T, Error>) -> Kind {
    result.unwrap_err().kind()
}
