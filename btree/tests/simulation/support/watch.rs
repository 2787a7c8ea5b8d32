//! A wrapper around the simulated disk that saves a copy of the disk's state at each modifying
//! operation. A test can then use each copy to try many outcomes of a power loss during that
//! operation.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use revd_disk::{Disk, Error, Operation, Sim};
use revd_sim::disk::{Call, Forward, HookedDisk};

use super::layout::{BLOCK, has_commit, is_slot};

/// The purpose of a change, guessed from its offset and first bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A root slot, or a commit record in a write of its own.
    Root,
    /// Anything else.
    Other,
}

/// The disk during a change. The change is pending, and its caller has no result yet.
pub struct Moment {
    pub disk: Sim,
    pub operation: Operation,
    pub purpose: Purpose,
    /// The number of the change since this watch began.
    pub number: u64,
}

type Between = Box<dyn FnMut() + Send>;

#[derive(Default)]
struct Log {
    number: AtomicU64,
    moments: Mutex<Vec<Moment>>,
    between: Mutex<Option<Between>>,
}

/// A [`Sim`] that keeps a copy of itself at each change.
#[derive(Clone)]
pub struct Watched {
    pub sim: Sim,
    log: Arc<Log>,
}

impl Watched {
    pub fn new(sim: Sim) -> Watched {
        Watched { sim, log: Arc::default() }
    }

    /// The moments since the last call.
    pub fn take(&self) -> Vec<Moment> {
        std::mem::take(&mut self.log.moments.lock().unwrap())
    }

    /// From now on, calls `f` before each change, except the changes that `f` itself makes.
    pub fn between(&self, f: Option<Between>) {
        *self.log.between.lock().unwrap() = f;
    }

    /// The disk whose changes are watched.
    pub fn disk(&self) -> Arc<dyn Disk> {
        let watched = self.clone();
        let hook = move |call: &Call, forward: Forward| watched.watch(call, forward);
        Arc::new(HookedDisk::around(self.sim.clone(), hook))
    }

    fn watch(&self, call: &Call, forward: Forward) -> Result<(), Error> {
        let operation = call.operation;
        if operation == Operation::CreateDir || !call.is_change(&self.sim)? {
            return forward();
        }
        let is_root = operation == Operation::Write
            && !call.is_unsynced
            && (is_slot(call.offset / BLOCK) || has_commit(call.data.get(..8)));
        let purpose = if is_root { Purpose::Root } else { Purpose::Other };
        let between = self.log.between.lock().unwrap().take();
        if let Some(mut f) = between {
            f();
            self.between(Some(f));
        }
        let number = self.log.number.fetch_add(1, Ordering::Relaxed);
        let keep = |disk| {
            let moment = Moment { disk, operation, purpose, number };
            self.log.moments.lock().unwrap().push(moment);
        };
        // If the power fails during a sync, nothing is certain to be durable. All other operations
        // may be complete.
        if matches!(operation, Operation::Sync | Operation::SyncDir) {
            keep(self.sim.fork());
            return forward();
        }
        let done = forward();
        keep(self.sim.fork());
        done
    }
}
