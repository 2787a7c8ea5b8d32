//! A simulated member: its disk, its clock, and, while the member is running, its event loop
//! (`Driver`).

use std::path::Path;
use std::sync::Arc;

use revd_disk::{Disk, Sim};
use revd_raft::NodeId;
use revd_replica::{Identity, Now, OpenError, Opened, Settings, recover};
use revd_sim::{Chance, Life, Time};

use crate::driver::Driver;
use crate::event::MS;
use crate::lasting::Lasting;
use crate::plan::{Plan, TICK};

/// The member's data directory.
pub(crate) const DIR: &str = "data";

pub(crate) struct Member {
    pub(crate) life: Life,
    pub(crate) disk: Sim,
    /// The initial members; empty if this member joined later.
    pub(crate) founders: Vec<revd_replica::Member>,
    /// `None` while the member is down.
    pub(crate) driver: Option<Driver>,
    /// True if the member's next loop iteration is scheduled.
    pub(crate) drive_due: bool,
    /// True while the disk runs a persist job, and a job from each `JobQueue`.
    pub(crate) writing: bool,
    pub(crate) working: [bool; 2],
    /// When the member last asked its peers for their reports.
    pub(crate) surveyed_at: Time,
    pub(crate) lasting: Option<Lasting>,
    /// The process is paused until this time.
    pub(crate) paused_until: Time,
    /// The disk is slow until this time.
    pub(crate) slow_until: Time,
    /// True if the disk fails writes or is full, so that the member may stop or fail to start.
    pub(crate) is_faulty: bool,
    /// True if the power will fail at a later operation.
    pub(crate) will_crash: bool,
    /// True if the disk is corrupt, and the member has not re-read all of it.
    pub(crate) is_corrupt: bool,
    /// True if corruption missed the tree's newest state. It may have hit the previous one.
    pub(crate) was_spared: bool,
    /// True while the member is recovering from its peers.
    pub(crate) is_recovering: bool,
    /// The last committed entry when the member lost data. Until the member has this entry, it must
    /// neither vote nor acknowledge.
    pub(crate) needs: Option<u64>,
    /// True if the member was removed and shut down permanently.
    pub(crate) retired: bool,
    clock: Clock,
}

/// A monotonic clock: the world time at which it read 0, and its rate in thousandths of world time.
#[derive(Clone, Copy, Debug)]
struct Clock {
    zero: Time,
    rate: u64,
}

impl Member {
    /// A member that has not started yet. `idx` counts from 0.
    pub(crate) fn new(
        idx: usize,
        founders: Vec<revd_replica::Member>,
        plan: &Plan,
        rng: &mut Chance,
    ) -> Member {
        let disk = Sim::new(rng.next());
        if plan.refuses_direct {
            disk.refuse_direct();
        }
        Member {
            life: Life { member: idx, incarnation: 0 },
            disk,
            founders,
            driver: None,
            drive_due: false,
            writing: false,
            working: [false; 2],
            surveyed_at: 0,
            lasting: None,
            paused_until: 0,
            slow_until: 0,
            is_faulty: false,
            will_crash: false,
            is_corrupt: false,
            was_spared: false,
            is_recovering: false,
            needs: None,
            retired: false,
            clock: Clock { zero: 0, rate: 1_000 },
        }
    }

    pub(crate) fn id(&self) -> NodeId {
        id(self.life.member)
    }

    pub(crate) fn is_up(&self) -> bool {
        self.driver.is_some()
    }

    /// Whether the member has all its data, as far as the simulation knows.
    pub(crate) fn has_all_data(&self) -> bool {
        !self.is_corrupt && !self.is_recovering
    }

    /// The driver of a running member.
    pub(crate) fn driver(&self) -> &Driver {
        self.driver.as_ref().expect("the member is up")
    }

    pub(crate) fn driver_mut(&mut self) -> &mut Driver {
        self.driver.as_mut().expect("the member is up")
    }

    pub(crate) fn leads(&self) -> bool {
        self.driver.as_ref().is_some_and(Driver::leads)
    }

    /// The time on the member's own clock.
    pub(crate) fn clock(&self, time: Time) -> Now {
        Now((time - self.clock.zero) / 1_000 * self.clock.rate)
    }

    /// The length of one tick in the world's time.
    pub(crate) fn tick(&self) -> Time {
        TICK * 1_000 / self.clock.rate
    }

    /// Starts a new incarnation of the member. Its clock restarts, with its own rate.
    pub(crate) fn begin(&mut self, time: Time, skew: u64, rng: &mut Chance) {
        self.life.incarnation += 1;
        // The clock of a new process is slightly above 0.
        let zero = time.saturating_sub(rng.below(50 * MS));
        self.clock = Clock { zero, rate: rng.between(1_000 - skew, 1_000 + skew) };
    }

    /// Opens the member's files, or creates them.
    ///
    /// # Errors
    /// See [`recover::open`].
    pub(crate) fn open(&self, plan: &Plan, rng: &mut Chance) -> Result<Opened, OpenError> {
        let identity = self.identity();
        let mut log = revd_wal::Options::default();
        log.segment_bytes = plan.segment_bytes;
        log.fill_ahead_bytes = plan.segment_bytes;
        log.salt_seed = rng.next();
        let store = self.store_options(plan);
        let settings = Settings {
            identity,
            founders: self.founders.clone(),
            raft: plan.raft.clone(),
            log,
            store,
            retention: plan.retention,
            seed: rng.next(),
        };
        recover::open(Arc::new(self.disk.clone()), Path::new(DIR), settings)
    }

    pub(crate) fn identity(&self) -> Identity {
        Identity { cluster: 0xc1, member: self.id().0 }
    }

    /// The options for opening the member's tree.
    pub(crate) fn store_options(&self, plan: &Plan) -> revd_mvcc::Options {
        let mut store = revd_mvcc::Options::new(self.identity().owner());
        store.map_bytes = 1 << 30;
        store.reserve_bytes = plan.reserve_bytes;
        store.sweep_bytes = 16 << 10;
        store.sweep_keys = 40;
        store
    }

    /// Whether the disk's power has failed.
    pub(crate) fn has_no_power(&self) -> bool {
        self.disk.exists(Path::new(DIR)).is_err_and(|error| error.is_crashed())
    }

    /// Drops everything that is not on the disk.
    pub(crate) fn forget(&mut self) {
        self.driver = None;
        self.drive_due = false;
        self.writing = false;
        self.working = [false; 2];
        self.paused_until = 0;
    }
}

/// The id of the member at this index.
pub(crate) fn id(idx: usize) -> NodeId {
    NodeId(idx as u64 + 1)
}

/// The index of the member with this id.
pub(crate) fn idx_of(id: NodeId) -> usize {
    id.0 as usize - 1
}
