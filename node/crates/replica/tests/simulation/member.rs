//! A simulated member: its disk, its clock, and, while the member is running, its event loop
//! (`Process`).

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use revd_disk::{Disk, Sim};
use revd_raft::NodeId;
use revd_replica::event_loop::Volumes;
use revd_replica::health::Report;
use revd_replica::v2::Moment;
use revd_replica::{Identity, Now, OpenError, Opened, Settings, recover};
use revd_replica::{ReserveFile, RetryingDisk};
use revd_sim::{Chance, Life, Time};

use crate::archive::MemberArchiver;
use crate::authorized_read::AuthorizedRead;
use crate::event::MS;
use crate::lasting::Lasting;
use crate::plan::{Plan, TICK};
pub(crate) use crate::support::DIR;
use crate::support::{CallId, Process, Response};

/// How long after a start a wall clock that was reset shows the right time again.
const CLOCK_SYNC_DELAY: Time = 500 * MS;

/// All member ids end in these 16 bits, so nothing may tell members apart by them.
const ID_LOW_BITS: u64 = 0x694d;

const RESERVE_FILE_BYTES: u64 = 512 << 10;

/// How a file system misleads its member about space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FileSystem {
    Exact,
    /// It never reports a limit, as under a quota.
    Optimistic,
    /// It reports no free space once it is limited, as to root in its reserved blocks.
    Pessimistic,
    /// Allocated blocks need space again when they are written. The member has a reserve file.
    CopyOnWrite,
}

pub(crate) struct Member {
    pub(crate) life: Life,
    pub(crate) disk: Sim,
    file_system: FileSystem,
    reserve: Option<Arc<ReserveFile>>,
    /// The initial members; empty if this member joined later.
    pub(crate) founders: Vec<revd_replica::Member>,
    /// `None` while the member is down.
    pub(crate) process: Option<Process>,
    pub(crate) tasks: Tasks,
    /// The size of the disk while it is limited.
    pub(crate) capacity: Option<u64>,
    pub(crate) lasting: Option<Lasting>,
    /// The process is paused until this time.
    pub(crate) paused_until: Time,
    /// Applying entries takes until this time.
    pub(crate) blocked_until: Time,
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
    wall_clock_offset: Time,
    resets_wall_clock: bool,
    pub(crate) started_at: Time,
}

/// The state of a process outside of its event loop.
#[derive(Default)]
pub(crate) struct Tasks {
    /// True if the next iteration is scheduled.
    pub(crate) drive_due: bool,
    pub(crate) timer: Option<Time>,
    /// How many iterations in a row have asked for the next one at once.
    pub(crate) hurried: u32,
    /// True while the disk runs a persist job, and a job from each `JobQueue`.
    pub(crate) writing: bool,
    pub(crate) working: [bool; 2],
    /// When the member last asked its peers for their reports.
    pub(crate) surveyed_at: Time,
    /// When the wait for each peer's report ends.
    pub(crate) survey_deadlines: BTreeMap<NodeId, Time>,
    pub(crate) pulse_at: Now,
    /// The leaders that the process has known, in order.
    pub(crate) leaders: Vec<NodeId>,
    /// The leadership confirmations that are in the totals.
    pub(crate) confirmations: u64,
    /// The responses to revocations, each with the time until which it waits.
    pub(crate) revocations: Vec<(Now, CallId, Response)>,
    pub(crate) readings: BTreeMap<CallId, AuthorizedRead>,
    pub(crate) archiver: Option<MemberArchiver>,
}

/// A monotonic clock: the world time at which it read 0, and its rate in thousandths of world time.
#[derive(Clone, Copy, Debug)]
struct Clock {
    zero: Time,
    rate: u64,
}

impl Member {
    pub(crate) const fn started_unix_ms(&self) -> u64 {
        1_800_000_000_000 + self.started_at / MS
    }

    /// A member that has not started yet. `idx` counts from 0.
    pub(crate) fn new(
        idx: usize,
        founders: Vec<revd_replica::Member>,
        plan: &Plan,
        rng: &mut Chance,
    ) -> Member {
        let seed = rng.next();
        let disk = Sim::new(seed);
        let file_system = match seed % 6 {
            0 => FileSystem::Optimistic,
            1 => FileSystem::Pessimistic,
            2 => FileSystem::CopyOnWrite,
            _ => FileSystem::Exact,
        };
        if file_system == FileSystem::CopyOnWrite {
            disk.copy_on_write();
        }
        if plan.refuses_direct {
            disk.refuse_direct();
        }
        Member {
            life: Life { member: idx, incarnation: 0 },
            disk,
            file_system,
            reserve: None,
            founders,
            process: None,
            tasks: Tasks::default(),
            capacity: None,
            lasting: None,
            paused_until: 0,
            blocked_until: 0,
            slow_until: 0,
            is_faulty: false,
            will_crash: false,
            is_corrupt: false,
            was_spared: false,
            is_recovering: false,
            needs: None,
            retired: false,
            clock: Clock { zero: 0, rate: 1_000 },
            wall_clock_offset: idx as u64 * plan.wall_clock_step,
            resets_wall_clock: plan.resets_wall_clocks,
            started_at: 0,
        }
    }

    pub(crate) fn id(&self) -> NodeId {
        id(self.life.member)
    }

    pub(crate) fn is_up(&self) -> bool {
        self.process.is_some()
    }

    /// Whether the member has all its data, as far as the simulation knows.
    pub(crate) fn has_all_data(&self) -> bool {
        !self.is_corrupt && !self.is_recovering
    }

    /// The process of a running member.
    pub(crate) fn process(&self) -> &Process {
        self.process.as_ref().expect("the member is up")
    }

    pub(crate) fn process_mut(&mut self) -> &mut Process {
        self.process.as_mut().expect("the member is up")
    }

    pub(crate) fn leads(&self) -> bool {
        self.process.as_ref().is_some_and(|it| it.leads())
    }

    /// What the running member would tell its peers about its health.
    pub(crate) fn report(&self) -> Report {
        self.process().host.monitor(|monitor, now| monitor.report(now))
    }

    /// The time on the member's own clock.
    pub(crate) fn clock(&self, time: Time) -> Now {
        Now((time - self.clock.zero) / 1_000 * self.clock.rate)
    }

    /// The first time in the world at which that clock shows `now`.
    pub(crate) fn time_of(&self, now: Now) -> Time {
        self.clock.zero.saturating_add(now.0.div_ceil(self.clock.rate).saturating_mul(1_000))
    }

    pub(crate) fn wall_clock(&self, time: Time) -> Moment {
        let uptime = time - self.started_at;
        let is_unset = self.resets_wall_clock && uptime < CLOCK_SYNC_DELAY;
        Moment(if is_unset { uptime } else { time + self.wall_clock_offset })
    }

    /// The running process, with its clocks set.
    pub(crate) fn at(&mut self, time: Time) -> &mut Process {
        let times = (self.clock(time), self.wall_clock(time));
        let process = self.process_mut();
        (process.host.now, process.host.moment) = times;
        process
    }

    /// Leaves this many bytes of the disk free.
    pub(crate) fn fill_disk(&mut self, left: u64) {
        self.disk.set_capacity(*self.capacity.insert(self.disk.allocated() + left));
        self.is_faulty = true;
    }

    /// The free space that the file system reports.
    fn free_bytes(&self) -> u64 {
        match (self.capacity, self.file_system) {
            (None, _) | (_, FileSystem::Optimistic) => u64::MAX,
            (_, FileSystem::Pessimistic) => 0,
            (Some(capacity), _) => capacity.saturating_sub(self.disk.allocated()),
        }
    }

    pub(crate) fn measure_volumes(&mut self) {
        self.reserve.iter().for_each(|it| it.refill(self.free_bytes()));
        let (free, uses_reserve) = (self.free_bytes(), self.reserve.iter().any(|it| it.is_used()));
        let process = self.process_mut();
        let tree = process.machine.store().stats().tree;
        let tree_capacity = free.saturating_add(tree.file_bytes - tree.hole_bytes);
        process.host.volumes =
            Volumes { tree_free: free, wal_free: free, tree_capacity, uses_reserve };
    }

    pub(crate) fn repair_disk(&mut self) {
        self.disk.heal();
        self.capacity = None;
    }

    /// The length of one tick in the world's time.
    pub(crate) fn tick(&self) -> Time {
        TICK * 1_000 / self.clock.rate
    }

    /// Starts a new incarnation of the member. Its clock restarts, with its own rate.
    pub(crate) fn begin(&mut self, time: Time, skew: u64, rng: &mut Chance) {
        self.life.incarnation += 1;
        self.started_at = time;
        // The clock of a new process is slightly above 0.
        let zero = time.saturating_sub(rng.below(50 * MS));
        self.clock = Clock { zero, rate: rng.between(1_000 - skew, 1_000 + skew) };
    }

    /// Opens the member's files, or creates them.
    ///
    /// # Errors
    /// See [`recover::open`].
    pub(crate) fn open(&mut self, plan: &Plan, rng: &mut Chance) -> Result<Opened, OpenError> {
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
            unix_ms: Some(self.started_unix_ms()),
        };
        let open =
            || ReserveFile::open(&self.disk, Path::new("/"), RESERVE_FILE_BYTES, self.free_bytes());
        self.reserve = (self.file_system == FileSystem::CopyOnWrite)
            .then(open)
            .and_then(Result::ok)
            .map(Arc::new);
        let disk = RetryingDisk {
            disk: Arc::new(self.disk.clone()),
            reserves: self.reserve.iter().cloned().collect(),
            volume_of: |_| None,
            backoff: |_| {},
        };
        recover::open(Arc::new(disk), Path::new(DIR), settings)
    }

    pub(crate) fn identity(&self) -> Identity {
        Identity { cluster: 0xc1, member: self.id().0 }
    }

    /// The options for opening the member's tree.
    pub(crate) fn store_options(&self, plan: &Plan) -> revd_mvcc::store::StoreOptions {
        let mut store = revd_mvcc::store::StoreOptions::new(self.identity().owner());
        store.map_bytes = 1 << 30;
        store.reserve_bytes = plan.reserve_bytes;
        store.sweep_bytes = 16 << 10;
        store.sweep_keys = 40;
        store.tests_images = self.id().0 == 2;
        store
    }

    /// Whether the disk's power has failed.
    pub(crate) fn has_no_power(&self) -> bool {
        self.disk.exists(Path::new(DIR)).is_err_and(|error| error.is_crashed())
    }

    /// Drops everything that is not on the disk.
    pub(crate) fn forget(&mut self) {
        self.process = None;
        self.tasks = Tasks::default();
        self.paused_until = 0;
    }
}

/// The id of the member at this index.
pub(crate) fn id(idx: usize) -> NodeId {
    NodeId(((idx as u64 + 1) << 16) | ID_LOW_BITS)
}

/// The index of the member with this id.
pub(crate) fn idx_of(id: NodeId) -> usize {
    (id.0 >> 16) as usize - 1
}
