//! A simulated member: its disk, its clock, and its driver while it runs.

use std::path::Path;
use std::sync::Arc;

use revd_disk::{Disk, Sim};
use revd_raft::NodeId;
use revd_replica::{Identity, Now, OpenError, Opened, Settings, recover};
use revd_sim::{Chance, Life, Time};

use crate::driver::Driver;
use crate::event::MS;
use crate::plan::{Plan, TICK};

/// The folder with the member's files.
pub(crate) const DIR: &str = "data";

pub(crate) struct Member {
    pub(crate) life: Life,
    pub(crate) disk: Sim,
    /// The founding members; empty if this member has joined later.
    pub(crate) founders: Vec<revd_replica::Member>,
    /// `None` while the member is down.
    pub(crate) driver: Option<Driver>,
    /// True if the member's next turn is scheduled.
    pub(crate) turn_due: bool,
    /// True while the disk runs a job of the log; the second flag is for other jobs.
    pub(crate) writing: bool,
    pub(crate) working: bool,
    /// The process is paused until this time.
    pub(crate) paused_until: Time,
    /// The disk is slow until this time.
    pub(crate) slow_until: Time,
    /// True if the disk fails writes or is full, so that the member may stop or refuse to start.
    pub(crate) is_faulty: bool,
    /// True if the power will fail at a later operation.
    pub(crate) will_crash: bool,
    /// True if the disk is damaged, and the member has not read all of it again.
    pub(crate) is_rotten: bool,
    /// Damage has missed the newest state of the tree. It may have hit the one before.
    pub(crate) was_spared: bool,
    /// True while the member is being refilled.
    pub(crate) is_refilled: bool,
    /// The last committed entry when the member lost data. Until the member has this entry, it must
    /// neither vote nor acknowledge.
    pub(crate) needs: Option<u64>,
    /// True if the member was removed and shut down for good.
    pub(crate) retired: bool,
    clock: Clock,
}

/// A monotonic clock: the time at which it was 0, and its speed in thousandths of the world's time.
#[derive(Clone, Copy, Debug)]
struct Clock {
    zero: Time,
    rate: u64,
}

impl Member {
    /// A member that has not started yet. `place` counts from 0.
    pub(crate) fn new(
        place: usize,
        founders: Vec<revd_replica::Member>,
        plan: &Plan,
        chance: &mut Chance,
    ) -> Member {
        let disk = Sim::new(chance.next());
        if plan.refuses_direct {
            disk.refuse_direct();
        }
        Member {
            life: Life { member: place, incarnation: 0 },
            disk,
            founders,
            driver: None,
            turn_due: false,
            writing: false,
            working: false,
            paused_until: 0,
            slow_until: 0,
            is_faulty: false,
            will_crash: false,
            is_rotten: false,
            was_spared: false,
            is_refilled: false,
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
    pub(crate) fn is_whole(&self) -> bool {
        !self.is_rotten && !self.is_refilled
    }

    /// The driver of a running member.
    pub(crate) fn driver(&self) -> &Driver {
        self.driver.as_ref().expect("asked of members that are up")
    }

    pub(crate) fn driver_mut(&mut self) -> &mut Driver {
        self.driver.as_mut().expect("asked of members that are up")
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

    /// Begins a new life of the member. Its clock starts at 0, with a speed of its own.
    pub(crate) fn begin(&mut self, time: Time, skew: u64, chance: &mut Chance) {
        self.life.incarnation += 1;
        // The clock of a new process is slightly above 0.
        let zero = time.saturating_sub(chance.below(50 * MS));
        self.clock = Clock { zero, rate: chance.between(1_000 - skew, 1_000 + skew) };
    }

    /// Opens the member's files, or creates them.
    ///
    /// # Errors
    /// As [`recover::open`].
    pub(crate) fn open(&self, plan: &Plan, chance: &mut Chance) -> Result<Opened, OpenError> {
        let identity = self.identity();
        let mut log = revd_wal::Options::default();
        log.segment_bytes = plan.segment_bytes;
        log.fill_ahead_bytes = plan.segment_bytes;
        log.salt_seed = chance.next();
        let store = self.store_options(plan);
        let settings = Settings {
            identity,
            founders: self.founders.clone(),
            raft: plan.raft.clone(),
            log,
            store,
            retention: plan.retention,
            seed: chance.next(),
        };
        recover::open(Arc::new(self.disk.clone()), Path::new(DIR), settings)
    }

    fn identity(&self) -> Identity {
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
        self.turn_due = false;
        self.writing = false;
        self.working = false;
        self.paused_until = 0;
    }
}

/// The id of the member in this place.
pub(crate) fn id(place: usize) -> NodeId {
    NodeId(place as u64 + 1)
}

/// The place of the member with this id.
pub(crate) fn place(id: NodeId) -> usize {
    id.0 as usize - 1
}
