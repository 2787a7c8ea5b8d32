//! A simulated disk that saves a copy of its state during every operation that modifies it, before
//! the operation returns. A test can then simulate a crash at each of those moments.

use std::sync::{Arc, Mutex};

use revd_disk::{Disk, Operation, Sim};
use revd_sim::disk::HookedDisk;

/// The state of the disk during one operation.
pub(crate) struct CrashPoint {
    pub(crate) disk: Sim,
    pub(crate) operation: Operation,
}

/// A [`Sim`] that keeps its state at each change.
pub(crate) struct RecordingDisk {
    sim: Sim,
    points: Arc<Mutex<Vec<CrashPoint>>>,
}

impl RecordingDisk {
    pub(crate) fn new(sim: Sim) -> Self {
        Self { sim, points: Arc::default() }
    }

    /// Returns the crash points recorded since the last call.
    pub(crate) fn take(&self) -> Vec<CrashPoint> {
        std::mem::take(&mut self.points.lock().unwrap())
    }

    /// The disk whose changes are recorded.
    pub(crate) fn files(&self) -> Arc<dyn Disk> {
        let (sim, points) = (self.sim.clone(), Arc::clone(&self.points));
        Arc::new(HookedDisk::around(sim.clone(), move |call, forward| {
            if call.operation == Operation::CreateDir || !call.is_change(&sim)? {
                return forward();
            }
            // A sync has no effect before it returns, so copy the disk before it. Other changes are
            // pending as soon as they are made, so copy the disk after them.
            let is_sync = matches!(call.operation, Operation::Sync | Operation::SyncDir);
            let before = is_sync.then(|| sim.fork());
            let done = forward();
            let disk = before.unwrap_or_else(|| sim.fork());
            points.lock().unwrap().push(CrashPoint { disk, operation: call.operation });
            done
        }))
    }
}
