//! A follower on a simulated disk. The test acts as its leader, so it can commit any entry.

use std::path::Path;
use std::sync::Arc;

use revd_disk::{BLOCK, Disk, Effect, Fault, Operation, Sim};
use revd_mvcc::store::SpaceEstimate;
use revd_raft::{
    Config, Entry, EntryKind, HardState, Index, NodeId, Position, RaftInput, RaftMessage, Rpc, Term,
};
use revd_replica::{
    ApplyResult, Author, Beginning, Caller, Command, Consensus, Demand, Identity, JobDone, Machine,
    NewMember, RequestId, Retention, Settings, recover, v2,
};

use super::kinds::Step;

pub(super) const OWN: u64 = 1;
const LEADER: u64 = 2;
/// The term of all entries.
pub(super) const TERM: u64 = 1;
const IDENTITY: Identity = Identity { cluster: 0xc1, member: OWN };
const DIR: &str = "data";

pub(super) struct Member {
    pub(super) disk: Sim,
    pub(super) machine: Machine,
    consensus: Consensus,
    /// The number of disk operations during the last apply, all of which are allocations.
    pub(super) allocations: u64,
}

fn log_options() -> revd_wal::Options {
    let mut options = revd_wal::Options::default();
    (options.segment_bytes, options.owner) = (256 << 10, IDENTITY.owner());
    options
}

/// The disk of a member that was imported from etcd, with these members and v2 nodes.
pub(super) fn imported(members: Vec<revd_replica::Member>, nodes: &v2::V2Import) -> Sim {
    let disk = Sim::new(1);
    let mut new = NewMember::begin(Arc::new(disk.clone()), Path::new(DIR), IDENTITY).unwrap();
    new.v2_nodes(nodes).unwrap();
    let applied = Position { index: Index(5), term: Term(TERM) };
    let log = new.log(Beginning { applied, members, ..Beginning::default() }).unwrap();
    log.finish(HardState::default()).unwrap();
    // Each start would read the import's 64 MiB WAL segment.
    let wal = Path::new(DIR).join(revd_replica::raft_log::store::FOLDER);
    disk.list(&wal).unwrap().iter().for_each(|name| disk.remove(&wal.join(name)).unwrap());
    revd_wal::Wal::open(Arc::new(disk.clone()), &wal, log_options()).unwrap();
    disk
}

impl Member {
    /// Starts a member on a copy of `disk`.
    pub(super) fn open(disk: &Sim) -> Self {
        let disk = disk.fork();
        disk.heal();
        let mut store = revd_mvcc::store::StoreOptions::new(IDENTITY.owner());
        // With a small reserve, a few rows are enough to exceed an estimate that is too low.
        (store.reserve_bytes, store.map_bytes) = (16 * BLOCK as u64, 64 << 20);
        let settings = Settings {
            identity: IDENTITY,
            founders: Vec::new(),
            raft: Config::new(NodeId(OWN)),
            log: log_options(),
            store,
            retention: Retention::default(),
            seed: 1,
            unix_ms: None,
        };
        let opened = recover::open(Arc::new(disk.clone()), Path::new(DIR), settings).unwrap();
        Self { disk, machine: opened.machine, consensus: opened.consensus, allocations: 0 }
    }

    /// Lets the tree allocate at least `blocks` blocks, and fails all later allocations.
    ///
    /// Limiting the disk's capacity would not work: the file has much more free space from before
    /// the restart.
    pub(super) fn fill_disk(&mut self, blocks: u64) {
        let full = Fault::new(Operation::Allocate, Effect::Full).on(recover::TREE_FILE);
        let demand =
            |bytes| Demand { cost: 0, growth: SpaceEstimate { bytes, ..SpaceEstimate::default() } };
        let mut bytes = 0;
        while self.machine.store().stats().tree.free_bytes < blocks * BLOCK as u64 {
            // If it is denied a whole step, the tree allocates only what it needs.
            self.disk.inject(full.clone().times(1));
            assert!(self.machine.has_space(demand(bytes), None).unwrap());
            self.disk.heal();
            bytes += BLOCK as u64;
        }
        self.disk.inject(full.forever());
        assert!(!self.machine.has_space(demand(1 << 30), None).unwrap());
    }

    /// Commits entries after the last applied one. Returns the result of the last batch.
    pub(super) fn commit(&mut self, steps: &[Step]) -> ApplyResult {
        let previous = self.machine.applied();
        let entries = (previous.index.0 + 1..).zip(steps).map(|(index, step)| entry(index, step));
        let commit = Index(previous.index.0 + steps.len() as u64);
        let body = Rpc::Append { previous, entries: entries.collect(), commit };
        let message = RaftMessage { from: NodeId(LEADER), to: NodeId(OWN), term: Term(TERM), body };
        self.consensus.handle(RaftInput::Message(message)).unwrap();
        let mut last = ApplyResult::default();
        while self.machine.applied().index < commit && !self.machine.is_stalled() {
            let output = self.consensus.take_output();
            assert!(output.persist.is_some() || !output.committed.is_empty(), "no progress");
            if let Some(persist) = output.persist {
                self.consensus.done(persist.run().unwrap()).unwrap();
            }
            last = self.apply(output.committed);
        }
        last
    }

    /// Retries the stalled entry.
    pub(super) fn retry(&mut self) -> ApplyResult {
        self.apply(Vec::new())
    }

    fn apply(&mut self, committed: Vec<revd_replica::Committed>) -> ApplyResult {
        let operations = self.disk.operations();
        let result = self
            .machine
            .apply_entries(committed, &|_| true)
            .and_then(revd_replica::ApplyResult::complete)
            .unwrap();
        // A write tries a second time before it fails.
        self.allocations =
            self.disk.operations() - operations - u64::from(result.stalled_by.is_some());
        self.consensus.applied(self.machine.applied().index, result.reconfigured.clone()).unwrap();
        result
    }

    /// Writes a checkpoint, which must fit even on a full disk, and stops.
    pub(super) fn stop(mut self) -> Sim {
        if let Some(job) = self.machine.checkpoint(self.machine.applied().index).unwrap() {
            let JobDone::Tree(done) = job.run().unwrap() else { panic!("not a tree job") };
            assert!(self.machine.done(done).unwrap().is_some(), "the checkpoint found no space");
        }
        self.disk
    }
}

pub(super) fn entry(index: u64, step: &Step) -> Entry {
    let command = step.command();
    let kind = match command {
        None => EntryKind::Empty,
        Some(Command::Membership(_)) => EntryKind::Configuration,
        Some(_) => EntryKind::Normal,
    };
    let author = match step {
        Step::OwnedLease(user) => Author { user: user.clone(), ..Author::default() },
        _ => Author::from(&Caller::Internal),
    };
    let data = command.map(|command| command.encode(RequestId(index), &author));
    Entry { term: Term(TERM), index: Index(index), kind, data: data.unwrap_or_default() }
}
