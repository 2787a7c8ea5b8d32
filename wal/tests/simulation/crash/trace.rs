//! A disk wrapper for crash tests. At each operation that changes the simulated disk, it makes a
//! copy of the disk and simulates a power loss on the copy during that operation.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use revd_disk::{Disk, Error, Open, Operation, Sim};
use revd_sim::disk::{Call, HookedDisk};

/// A change during which the power failed.
#[derive(Debug)]
pub(crate) struct Moment {
    /// The disk without power. The interrupted change is pending, like all changes that were not
    /// synced.
    pub(crate) disk: Sim,
    /// The number of changes before this one.
    pub(crate) number: u64,
    /// The operation that was interrupted.
    pub(crate) operation: Operation,
    /// The path of the operation.
    pub(crate) path: PathBuf,
    /// The new path, if the operation is a rename.
    pub(crate) target: Option<PathBuf>,
    /// The number of acknowledged entries before the change.
    pub(crate) acknowledged: usize,
}

/// Collects a [`Moment`] for every change, on a copy of the disk whose power fails. So the workload
/// runs only once, and not again for every moment.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recorder {
    moments: Arc<Mutex<Vec<Moment>>>,
    /// A counter whose value is stored in each moment, for workloads with several threads.
    pub(crate) acknowledged: Arc<AtomicUsize>,
}

impl Recorder {
    /// Wraps `sim`, and records its changes before they take place.
    pub(crate) fn trace(&self, sim: Sim) -> HookedDisk {
        let recorder = self.clone();
        HookedDisk::before(sim.clone(), move |call| {
            if call.is_change(&sim)? {
                recorder.cut(&sim, call);
            }
            Ok(())
        })
    }

    /// The moments since the last call.
    pub(crate) fn take(&self) -> Vec<Moment> {
        std::mem::take(&mut self.moments.lock().unwrap())
    }

    /// Makes a change on a copy whose power fails, and keeps the copy.
    fn cut(&self, sim: &Sim, call: &Call) {
        let acknowledged = self.acknowledged.load(Ordering::SeqCst);
        let disk = sim.fork();
        let number = disk.operations();
        disk.crash_at(number);
        // A change that fails for another reason changes nothing, and does not cut the power.
        if repeat(call, &disk).is_err_and(|error| error.is_crashed()) {
            let (path, target) = (call.path.to_owned(), call.target.map(Path::to_owned));
            let operation = call.operation;
            let moment = Moment { disk, number, operation, path, target, acknowledged };
            self.moments.lock().unwrap().push(moment);
        }
    }
}

/// Makes a change on a copy of the disk. The copy finds a file by the path under which it was
/// opened, because the log opens a file again after renaming it.
fn repeat(call: &Call, disk: &Sim) -> Result<(), Error> {
    let Call { path, offset, len, data, .. } = *call;
    let file = || disk.open(path, Open::existing(call.how.unwrap().access));
    match call.operation {
        Operation::Open => disk.open(path, call.how.unwrap()).map(drop),
        Operation::CreateDir => disk.create_dir(path),
        Operation::Rename => disk.rename(path, call.target.unwrap()),
        Operation::Remove => disk.remove(path),
        Operation::SyncDir => disk.sync_dir(path),
        Operation::Write if call.is_unsynced => file()?.write_unsynced_at(data, offset),
        Operation::Write => file()?.write_at(data, offset),
        Operation::Sync => file()?.sync_data(),
        Operation::Allocate => file()?.allocate(offset, len),
        Operation::PunchHole => file()?.punch_hole(offset, len),
        Operation::Truncate => file()?.truncate(len),
        other => panic!("the log does not use {other:?}"),
    }
}
