//! Enumerates what can happen to the files of a store: damage at rest, and a failure in each
//! operation.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use revd_disk::{Access, BLOCK, Disk, Open, Sim};

use crate::Chance;
use crate::disk::HookedDisk;

/// Calls `open` with copies of `disk` in which one file below `dir` is missing, is truncated at one
/// of its blocks, or has one flipped bit in one of its blocks. `open` asserts that all data that it
/// reads is right, or returns the text of the error. Returns the numbers of successes and errors.
///
/// # Panics
///
/// If an error does not name the file.
pub fn each_damage(
    disk: &Sim,
    dir: &Path,
    mut open: impl FnMut(Sim) -> Result<(), String>,
) -> (u64, u64) {
    let (mut rng, mut counts) = (Chance::new(1), (0, 0));
    for (path, bytes) in files(disk, dir) {
        let mut check = |what: &str, damage: &dyn Fn(&Sim)| {
            let copy = disk.fork();
            damage(&copy);
            let _context = Context(&path, what);
            match open(copy) {
                Ok(()) => counts.0 += 1,
                Err(text) if text.contains(&*path.to_string_lossy()) => counts.1 += 1,
                Err(text) => panic!("the error does not name the file: {text}"),
            }
        };
        check("missing", &|disk| disk.remove(&path).expect("it exists"));
        for (number, block) in bytes.chunks(BLOCK).enumerate() {
            // Most flips in a block that is mostly padding would hit only that.
            let used = block.iter().rposition(|byte| *byte != 0).map_or(block.len(), |at| at + 1);
            let offset = (number * BLOCK + rng.place(used)) as u64;
            let mask = 1 << rng.below(8);
            check(&format!("flipped at {offset}"), &|disk| {
                disk.damage(&path, offset, mask).expect("it exists");
            });
            let len = rng.pick(&[offset, (number * BLOCK) as u64]);
            check(&format!("truncated to {len}"), &|disk| {
                let file = disk.open(&path, Open::existing(Access::Buffered));
                file.and_then(|file| file.truncate(len)).expect("it exists");
            });
        }
    }
    counts
}

/// Says which damage has caused a panic.
struct Context<'a>(&'a Path, &'a str);

impl Drop for Context<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("with {} {}", self.0.display(), self.1);
        }
    }
}

/// The path and the contents of each file below `dir`.
///
/// # Panics
///
/// If one cannot be read.
pub fn files(disk: &dyn Disk, dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let read = |path: PathBuf| match disk.open(&path, Open::read()) {
        Ok(file) => {
            let mut bytes = vec![0; file.len().expect("it is open") as usize];
            file.read_exact_at(&mut bytes, 0).expect("it is open");
            vec![(path, bytes)]
        }
        Err(_) => files(disk, &path),
    };
    let names = disk.list(dir).expect("it is a directory");
    names.into_iter().flat_map(|name| read(dir.join(name))).collect()
}

/// What happens in one operation of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The power fails, until [`Sim::recover`].
    PowerCut,
    /// Another program takes all free space, until [`Sim::heal`].
    FullDisk,
}

impl Failure {
    /// Wraps `disk` so that this happens when [`Sim::operations`] is `moment`.
    pub fn at(self, disk: &Sim, moment: u64) -> HookedDisk {
        let (sim, due) = (disk.clone(), AtomicU64::new(moment));
        HookedDisk::before(disk.clone(), move |_| {
            if sim.operations() >= due.load(Relaxed) {
                due.store(u64::MAX, Relaxed);
                match self {
                    Self::PowerCut => sim.crash_at(sim.operations()),
                    Self::FullDisk => sim.set_capacity(sim.allocated()),
                }
            }
            Ok(())
        })
    }
}
