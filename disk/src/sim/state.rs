//! The shared state of a simulated disk: files, names, injected faults and the scheduled crash.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use rustix::io::Errno;

use super::fault::{Effect, Fault};
use super::inode::Inode;
use super::latency;
use super::names::Names;
use super::random_faults::FaultPicker;
use super::survival::{Random, Survival, Survivors};
use crate::{Error, Kind, Operation};

/// The number of a file. It stays the same when the file is renamed.
pub(super) type InodeId = u64;

#[derive(Debug)]
pub(super) struct State {
    /// Incremented by each power loss and each killed process. Handles of earlier epochs are
    /// invalid.
    pub(super) epoch: u64,
    pub(super) operations: u64,
    /// The time that all operations so far would have taken, in nanoseconds.
    pub(super) busy: u64,
    pub(super) crash_at: Option<u64>,
    pub(super) crashed: bool,
    /// The change during which `crash_at` cut the power.
    pub(super) crashed_in: Option<(Operation, PathBuf)>,
    pub(super) faults: Vec<Fault>,
    pub(super) fault_picker: Option<FaultPicker>,
    /// The limit on the total disk space of all files, in bytes.
    pub(super) capacity: u64,
    pub(super) copies_on_write: bool,
    pub(super) refuses_direct: bool,
    pub(super) random: Random,
    /// The number of changes so far. It orders the pending changes, so that a crash can keep a
    /// prefix of them.
    order: u64,
    next_inode: InodeId,
    /// The number of handles opened so far.
    handles: u64,
    inodes: BTreeMap<InodeId, Inode>,
    pub(super) names: Names,
    pub(super) locks: BTreeSet<Locked>,
}

/// The target of a lock. A directory is identified by its path: its lock does not follow a rename.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Locked {
    File(InodeId),
    Directory(PathBuf),
}

/// An operation as the caller requested it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Request<'a> {
    pub(super) operation: Operation,
    pub(super) path: &'a Path,
    /// The file that the operation acts on, if it exists.
    pub(super) file: Option<InodeId>,
    pub(super) offset: u64,
    /// The number of bytes that the operation reads, writes or covers.
    pub(super) bytes: u64,
    /// True for a write that is durable when it returns.
    pub(super) synced: bool,
    /// True if the operation creates a file.
    pub(super) creates: bool,
}

impl Request<'_> {
    pub(super) fn new(operation: Operation, path: &Path) -> Request<'_> {
        Request { operation, path, file: None, offset: 0, bytes: 0, synced: false, creates: false }
    }

    pub(super) fn fails(&self, kind: Kind) -> Error {
        Error::new(self.operation, self.path, kind)
    }

    /// The error for a system call that fails with `errno`.
    pub(super) fn fails_with(&self, errno: Errno) -> Error {
        let source = io::Error::from_raw_os_error(errno.raw_os_error());
        Error::from_io(self.operation, self.path, source)
    }

    /// The error that a fault with this effect causes.
    pub(super) fn fault_error(&self, effect: Effect) -> Error {
        match effect {
            Effect::Full | Effect::Short(_) => self.fails_with(Errno::NOSPC),
            _ => self.fails_with(Errno::IO),
        }
    }
}

/// What happens to an operation after it has started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// Nothing interferes.
    Normal,
    /// The power fails during the operation: its change is pending, and the caller gets an error.
    PowerFails,
    /// An injected fault applies.
    Faulted(Effect),
}

impl State {
    pub(super) fn new(seed: u64) -> State {
        State {
            epoch: 0,
            operations: 0,
            busy: 0,
            crash_at: None,
            crashed: false,
            crashed_in: None,
            faults: Vec::new(),
            fault_picker: None,
            capacity: u64::MAX,
            copies_on_write: false,
            refuses_direct: false,
            random: Random::new(seed),
            order: 0,
            next_inode: 0,
            handles: 0,
            inodes: BTreeMap::new(),
            names: Names::default(),
            locks: BTreeSet::new(),
        }
    }

    pub(super) fn fork(&self) -> State {
        State {
            epoch: self.epoch,
            operations: self.operations,
            busy: self.busy,
            crash_at: self.crash_at,
            crashed: self.crashed,
            crashed_in: self.crashed_in.clone(),
            faults: self.faults.clone(),
            fault_picker: self.fault_picker.clone(),
            capacity: self.capacity,
            copies_on_write: self.copies_on_write,
            refuses_direct: self.refuses_direct,
            random: self.random.clone(),
            order: self.order,
            next_inode: self.next_inode,
            handles: self.handles,
            inodes: self.inodes.iter().map(|(id, inode)| (*id, inode.fork())).collect(),
            names: self.names.clone(),
            locks: BTreeSet::new(),
        }
    }

    /// Starts an operation that changes nothing.
    pub(super) fn begin_read(&mut self, request: &Request<'_>) -> Result<(), Error> {
        if self.crashed {
            return Err(request.fails(Kind::Crashed));
        }
        match self.strike(request) {
            Some(effect) => Err(request.fault_error(effect)),
            None => Ok(()),
        }
    }

    /// Starts an operation that changes something, and counts it.
    pub(super) fn begin_change(&mut self, request: &Request<'_>) -> Result<Progress, Error> {
        if self.crashed {
            return Err(request.fails(Kind::Crashed));
        }
        if self.crash_at.is_some_and(|moment| moment <= self.operations) {
            self.crashed = true;
            self.crashed_in = Some((request.operation, request.path.to_owned()));
            return Ok(Progress::PowerFails);
        }
        self.operations += 1;
        Ok(self.strike(request).map_or(Progress::Normal, Progress::Faulted))
    }

    /// Starts a change that a fault can only make fail.
    pub(super) fn begin_plain_change(&mut self, request: &Request<'_>) -> Result<Progress, Error> {
        match self.begin_change(request)? {
            Progress::Faulted(effect) => Err(request.fault_error(effect)),
            progress => Ok(progress),
        }
    }

    /// Accounts for the duration of an operation, and applies the faults that hit it. Returns the
    /// effect that determines its result. Other effects (see `Effect::is_additional`) are applied
    /// in addition.
    fn strike(&mut self, request: &Request<'_>) -> Option<Effect> {
        self.busy = self.busy.saturating_add(latency::duration(request));
        let (mut beside, mut end) = (Vec::new(), None);
        for fault in &mut self.faults {
            // Only the oldest matching fault determines the result. Later ones do not count the
            // operation.
            if end.is_some() && !fault.effect().is_additional() {
                continue;
            }
            match fault.strike(request.operation, request.path) {
                Some(effect) if effect.is_additional() => beside.push(effect),
                Some(effect) => end = Some(effect),
                None => {}
            }
        }
        if let Some(fault_picker) = &mut self.fault_picker {
            let file = request.file.and_then(|id| self.inodes.get(&id));
            let (more, drawn) = fault_picker.draw(request, file.map_or(0, Inode::len));
            beside.extend(more);
            end = end.or(drawn);
        }
        for effect in beside {
            self.apply_additional(effect, request.file);
        }
        end
    }

    /// Applies an effect that does not change the result of the operation.
    fn apply_additional(&mut self, effect: Effect, file: Option<InodeId>) {
        match effect {
            Effect::Slow(nanoseconds) => self.busy = self.busy.saturating_add(nanoseconds),
            Effect::Rot => {
                if let Some(inode) = file.and_then(|id| self.inodes.get_mut(&id)) {
                    inode.rot(&mut self.random);
                }
            }
            _ => {}
        }
    }

    /// The number of a new handle.
    pub(super) fn next_handle(&mut self) -> u64 {
        self.handles += 1;
        self.handles
    }

    pub(super) fn next_order(&mut self) -> u64 {
        self.order += 1;
        self.order
    }

    /// Creates an empty file without a name.
    pub(super) fn new_inode(&mut self) -> InodeId {
        self.next_inode += 1;
        self.inodes.insert(self.next_inode, Inode::default());
        self.next_inode
    }

    /// The file of a handle of this epoch. The handle keeps the file alive.
    pub(super) fn inode(&mut self, id: InodeId) -> &mut Inode {
        self.inodes.get_mut(&id).expect("an open handle keeps its simulated file alive")
    }

    /// The file of a handle, and the RNG that decides what survives a faulty write or sync.
    pub(super) fn inode_and_random(&mut self, id: InodeId) -> (&mut Inode, &mut Random) {
        let inode = self.inodes.get_mut(&id);
        (inode.expect("an open handle keeps its simulated file alive"), &mut self.random)
    }

    /// The total disk space of all files, in bytes.
    pub(super) fn allocated(&self) -> u64 {
        self.inodes.values().map(Inode::allocated).sum()
    }

    /// Drops a file if no name and no handle refers to it.
    pub(super) fn collect(&mut self, id: InodeId) {
        let held = self.inodes.get(&id).is_some_and(|inode| inode.handles > 0);
        if !held && !self.names.lead_to(id) {
            self.inodes.remove(&id);
        }
    }

    pub(super) fn collect_all(&mut self) {
        let all: Vec<InodeId> = self.inodes.keys().copied().collect();
        all.into_iter().for_each(|id| self.collect(id));
    }

    /// Simulates a power loss, and the return of the power.
    pub(super) fn recover(&mut self, seed: u64) -> Survivors {
        let mut random = Random::new(seed);
        let contents = self.inodes.values().filter_map(Inode::oldest_pending);
        let oldest = contents.chain(self.names.oldest_pending()).min().unwrap_or(self.order);
        let survival = Survival::choose(&mut random, oldest, self.order + 1);
        let mut survivors = self.names.crash(&survival, &mut random);
        let mut contents = Vec::new();
        for (id, inode) in &mut self.inodes {
            contents.push((*id, inode.crash(&survival, &mut random)));
        }
        self.random = random;
        self.faults.clear();
        self.fault_picker = None;
        self.kill();
        for (id, content) in contents {
            survivors.count(content.pending, content.kept);
            if self.inodes.contains_key(&id) {
                survivors.digest([2, id, content.digest, 0]);
            }
        }
        survivors
    }

    /// Simulates a killed process: drops all handles and locks, so that another process can start.
    pub(super) fn kill(&mut self) {
        self.epoch += 1;
        self.crashed = false;
        self.crashed_in = None;
        self.crash_at = None;
        self.locks.clear();
        self.names.forget_directories();
        self.inodes.values_mut().for_each(Inode::close_all);
        self.collect_all();
    }
}

/// Ends a change: returns an error if the power failed during it.
pub(super) fn survived(progress: Progress, request: &Request<'_>) -> Result<(), Error> {
    match progress {
        Progress::PowerFails => Err(request.fails(Kind::Crashed)),
        Progress::Normal | Progress::Faulted(_) => Ok(()),
    }
}
