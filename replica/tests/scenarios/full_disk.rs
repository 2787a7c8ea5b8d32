//! Tests a member on a full simulated disk. Admission control rejects writes that add data;
//! deletions, compactions and reads still work; freed space is reused. Entries that bypass
//! admission while the disk is full must wait before they are persisted or applied. Once there is
//! space, they are applied in order and exactly once.
//!
//! `SEED=…` repeats one run.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use revd_disk::Sim;
use revd_mvcc::{DeleteRange, Put, Range};
use revd_raft::{Config, NodeId, RaftInput};
use revd_replica::job::PersistJob;
use revd_replica::{
    Author, CommandResponse, Consensus, DecodedEntry, Demand, Fatal, Identity, Job, JobDone,
    Machine, RaftCommand, RequestId, Retention, Settings, recover,
};
use revd_sim::Counts;
use revd_sim::runs::{self, Seeds};

const ID: u64 = 0x8e9e;
const DIR: &str = "data";

/// SplitMix64.
struct Rng(u64);

impl Rng {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % bound
    }
}

/// A member that runs each job immediately.
struct Member {
    disk: Sim,
    consensus: Consensus,
    machine: Machine,
    /// Pending persist jobs, in order. The first one has found the disk full.
    unwritten: Vec<PersistJob>,
    next: u64,
    results: BTreeMap<u64, bool>,
    /// The expected keys once all proposals are applied.
    model: BTreeMap<Bytes, Bytes>,
}

impl Member {
    fn open(disk: &Sim, segment_bytes: u64) -> Self {
        let identity = Identity { cluster: 0xc1, member: ID };
        let mut log = revd_wal::Options::default();
        (log.segment_bytes, log.first_segment_bytes) = (segment_bytes, Some(segment_bytes));
        log.fill_ahead_bytes = segment_bytes;
        let settings = Settings {
            identity,
            founders: vec![revd_replica::Member { id: ID, ..Default::default() }],
            raft: Config::new(NodeId(ID)),
            log,
            store: revd_mvcc::Options::new(identity.owner()),
            retention: Retention { entries: 20, ..Retention::default() },
            seed: 1,
        };
        let opened = recover::open(Arc::new(disk.clone()), Path::new(DIR), settings).unwrap();
        let mut member = Self {
            disk: disk.clone(),
            consensus: opened.consensus,
            machine: opened.machine,
            unwritten: Vec::new(),
            next: 1,
            results: BTreeMap::new(),
            model: BTreeMap::new(),
        };
        member.consensus.handle(RaftInput::Campaign).unwrap();
        member.drive();
        member
    }

    /// Whether admission control would accept this demand, which includes the commands in flight.
    fn has_space(&mut self, demand: Demand) -> bool {
        self.consensus.has_space(demand.cost) && self.machine.has_space(demand, None).unwrap()
    }

    fn propose(&mut self, command: RaftCommand) -> u64 {
        let (author, request) = (Author::default(), RequestId(self.next));
        self.next += 1;
        match &command {
            RaftCommand::Put(put) => drop(self.model.insert(put.key.clone(), put.value.clone())),
            RaftCommand::DeleteRange(delete) => {
                self.model.retain(|key, _| *key < delete.key || *key >= delete.range_end);
            }
            _ => {}
        }
        let bytes = command.encode(request, &author);
        self.consensus.submit(bytes, DecodedEntry { request, author, command }).unwrap();
        request.0
    }

    fn drive(&mut self) {
        loop {
            let output = self.consensus.take_output();
            let idle = output.persist.is_none() && output.committed.is_empty();
            self.unwritten.extend(output.persist);
            self.write();
            for job in output.jobs {
                self.run(job);
            }
            self.apply(output.committed);
            if idle {
                break;
            }
        }
    }

    fn write(&mut self) {
        while let Some(persist) = self.unwritten.first() {
            match persist.run() {
                Ok(done) => self.consensus.done(done).unwrap(),
                Err(fatal) => {
                    assert!(fatal.is_full(), "{fatal}");
                    return;
                }
            }
            self.unwritten.remove(0);
        }
    }

    fn apply(&mut self, committed: Vec<revd_replica::Committed>) {
        let mut application = self
            .machine
            .apply_entries(committed, &|_| true)
            .and_then(revd_replica::ApplyResult::complete)
            .unwrap();
        assert_eq!(application.stalled_by.is_some(), self.machine.is_stalled());
        assert!(application.stalled_by.is_none_or(|fatal| fatal.is_full()));
        let applied = self.machine.applied().index;
        self.consensus.applied(applied, application.reconfigured.take()).unwrap();
        for (id, result) in application.responses {
            assert!(
                self.results.insert(id.0, result.is_ok()).is_none(),
                "a request has two results"
            );
            assert!(!matches!(
                result.map(|applied| applied.answer),
                Ok(CommandResponse::Alarms(_))
            ));
        }
    }

    fn run(&mut self, job: Job) {
        match job.run().unwrap() {
            JobDone::Log(done) => self.consensus.done(done).unwrap(),
            JobDone::Tree(done) => {
                if let Some(index) = self.machine.done(done).unwrap() {
                    self.consensus.checkpointed(index).unwrap();
                }
            }
            JobDone::Installed(_) => unreachable!("a single member receives no snapshots"),
        }
    }

    /// Sweeps and writes checkpoints until there is nothing left to do. Returns false if a
    /// checkpoint found no space.
    fn run_maintenance(&mut self) -> bool {
        for _ in 0..2_000 {
            let sweep = self.machine.sweep().unwrap();
            let is_swept = sweep.is_none();
            if let Some(sweep) = sweep {
                self.run(sweep);
            }
            match self.machine.checkpoint(self.consensus.status().persisted) {
                Ok(Some(checkpoint)) => self.run(checkpoint),
                Ok(None) if is_swept => {
                    self.drive();
                    return true;
                }
                Ok(None) => {}
                Err(fatal) if fatal.is_full() => return false,
                Err(fatal) => panic!("{fatal}"),
            }
            self.drive();
        }
        panic!("maintenance does not finish");
    }

    /// Whether entries are waiting for space in the WAL or the tree.
    fn is_stopped(&self) -> bool {
        !self.unwritten.is_empty() || self.machine.is_stalled()
    }

    /// Retries, as the driver does every 100 ms after finding the disk full.
    fn retry(&mut self) {
        self.machine.recheck_space();
        self.consensus.prepare();
        if !self.unwritten.is_empty() {
            self.consensus.give_up_spare().unwrap();
            self.machine.renew_checkpoint().unwrap();
            self.write();
        }
        self.apply(Vec::new());
        self.drive();
        self.run_maintenance();
        self.drive();
    }

    /// Retries until everything is persisted, which may release entries kept only for followers.
    fn settle(&mut self) {
        for _ in 0..5 {
            if self.unwritten.is_empty() {
                break;
            }
            self.retry();
        }
        assert!(self.unwritten.is_empty(), "an admitted entry is not in the log");
        assert!(!self.machine.is_stalled(), "an admitted entry found no space");
    }

    fn count(&self) -> i64 {
        let all = Range { key: "\0".into(), range_end: "\0".into(), ..Range::default() };
        self.machine.view().range(&all).unwrap().count
    }

    /// Compares all keys with the model, which includes every proposal.
    fn check(&self) {
        assert_eq!(self.count(), self.model.len() as i64);
        for (key, value) in &self.model {
            let one = Range { key: key.clone(), ..Range::default() };
            let kvs = self.machine.view().range(&one).unwrap().kvs;
            assert!(kvs.windows(value.len().max(1)).any(|part| part == value), "{key:?}");
        }
    }

    fn reopened(mut self, segment_bytes: u64) -> Self {
        let (disk, model) = (self.disk.clone(), std::mem::take(&mut self.model));
        drop(self);
        let mut member = Self::open(&disk, segment_bytes);
        member.model = model;
        // The restart has replayed the log, with no calls waiting for results.
        member.results.clear();
        member
    }
}

fn put(rng: &mut Rng) -> RaftCommand {
    let len = match rng.below(8) {
        0 => 5_000 + rng.below(60_000),
        1..3 => 500 + rng.below(3_000),
        _ => 20 + rng.below(300),
    };
    let byte = b'a' + rng.below(26) as u8;
    let key = format!("k{:04}", rng.below(2_000)).into();
    RaftCommand::Put(Put { key, value: vec![byte; len as usize].into(), ..Put::default() })
}

fn delete_most() -> RaftCommand {
    RaftCommand::DeleteRange(DeleteRange {
        key: "k0100".into(),
        range_end: "l".into(),
        prev_kv: false,
    })
}

/// Fills the disk with batches of admitted commands, and writes checkpoints from time to time.
fn fill(member: &mut Member, rng: &mut Rng) {
    for _ in 0..1_000_000 {
        let mut sum = Demand::default();
        for _ in 0..1 + rng.below(20) {
            let command = put(rng);
            sum.add(command.demand());
            if !member.has_space(sum) {
                member.drive();
                member.settle();
                return;
            }
            member.propose(command);
        }
        member.drive();
        member.settle();
        if rng.below(10) == 0 {
            assert!(member.run_maintenance(), "a checkpoint has its reserve");
        }
    }
    panic!("the disk is never full");
}

fn fill_and_free(seed: u64) {
    let mut rng = Rng(seed);
    let disk = Sim::new(seed);
    let capacity = (24 << 20) + rng.below(16 << 20);
    disk.set_capacity(capacity);
    let segment = 4 << 20;
    let mut member = Member::open(&disk, segment);
    for _ in 0..2 {
        fill(&mut member, &mut rng);
        member.check();
        if rng.below(2) == 0 {
            member = member.reopened(segment);
            member.check();
        }
        let delete = member.propose(delete_most());
        member.drive();
        member.settle();
        assert_eq!(member.results.get(&delete), Some(&true), "a deletion succeeds");
        let revision = member.machine.store().revision().0;
        let compact = member.propose(RaftCommand::Compact { revision, physical: false });
        member.drive();
        member.settle();
        assert_eq!(member.results.get(&compact), Some(&true), "a compaction succeeds");
        assert!(member.run_maintenance(), "a sweep and its checkpoints have their reserve");
        member.consensus.prepare();
        member.drive();
        member.machine.recheck_space();
        let more = put(&mut rng).demand();
        assert!(member.has_space(more), "space was reclaimed");
        member.check();
    }
    member.machine.store().verify().unwrap();
}

/// Proposes without admission control, as if the leader had more space than this member.
fn stall_and_resume(seed: u64) {
    let mut rng = Rng(seed);
    let disk = Sim::new(seed);
    let capacity = (12 << 20) + rng.below(8 << 20);
    disk.set_capacity(capacity);
    // With large segments the WAL still has space when the tree has none. With small ones it is the
    // reverse.
    let segment = if seed.is_multiple_of(2) { 4 << 20 } else { 1 << 20 };
    let mut member = Member::open(&disk, segment);
    // A new member allocates its second segment only after some writes, when the tree may already
    // have taken the space. The smallest disks are full before all spare segments exist.
    let wal = member.consensus.log().wal();
    while wal.maintain().inspect_err(|e| assert!(e.is_full(), "{e}")).unwrap_or(false) {}
    let mut stalls = 0;
    for _ in 0..100_000 {
        put_or_wait(&mut member, &mut rng);
        if rng.below(30) == 0 {
            member.run_maintenance();
        }
        if member.is_stopped() {
            stalls += 1;
            if stalls > 3 {
                break;
            }
            // Checkpoints and the removal of entries kept for followers may free space.
            member.retry();
        }
    }
    assert!(stalls > 0, "SEED={seed}: the disk is never full");
    assert!(member.count() > 0, "reads still work");
    put_or_wait(&mut member, &mut rng);

    disk.set_capacity(4 * capacity);
    for _ in 0..5 {
        member.retry();
    }
    assert!(!member.is_stopped(), "an entry still waits");
    assert_eq!(member.results.len() as u64, member.next - 1, "each proposal has a result");
    assert!(member.results.values().all(|is_done| *is_done), "none was rejected");
    member.check();
    let member = member.reopened(segment);
    member.check();
    member.machine.store().verify().unwrap();
}

const COMPLETED_OR_STALLED: &str = "a put either completes or waits for space";

fn put_or_wait(member: &mut Member, rng: &mut Rng) {
    let id = member.propose(put(rng));
    member.drive();
    assert_ne!(member.results.contains_key(&id), member.is_stopped(), "{COMPLETED_OR_STALLED}");
}

fn each_seed(run: fn(u64)) {
    runs::each(Seeds::wanted(12), |seed| {
        run(seed);
        Counts::default()
    });
}

#[test]
fn growth_is_rejected_and_space_is_reclaimed() {
    each_seed(fill_and_free);
}

#[test]
fn entries_that_bypass_admission_stall_and_are_not_rejected() {
    each_seed(stall_and_resume);
}

/// The seed selects a disk that is full before the WAL has all its spare segments.
#[test]
fn entries_stall_and_resume_without_space_for_spare_segments() {
    stall_and_resume(1_798_813_232_472_413_566);
}

/// Skipping an entry because the tree is full must be detected. The cluster simulation rarely has a
/// full disk at that point, so this bug is tested here.
#[test]
fn skipping_a_stalled_entry_is_detected() {
    let bug = revd_replica::Bug::SkipStalled;
    // With even seeds the WAL has space when the tree has none.
    let run = |seed| std::panic::catch_unwind(|| stall_and_resume(seed));
    for seed in [0, 2, 4] {
        let panic = revd_replica::with_bug(bug, || run(seed)).expect_err("the bug is found");
        let why = panic.downcast_ref::<String>().expect("the panic has a message");
        assert!(why.contains(COMPLETED_OR_STALLED), "SEED={seed}: found for another reason: {why}");
    }
}

/// A full WAL returns an error, and later accepts exactly the same entries.
#[test]
fn entries_wait_for_wal_space() {
    let disk = Sim::new(1);
    let mut member = Member::open(&disk, 1 << 20);
    let mut rng = Rng(1);
    member.propose(put(&mut rng));
    member.drive();
    disk.set_capacity(disk.allocated());
    let mut proposed = 0;
    while member.unwritten.is_empty() {
        proposed = member.propose(put(&mut rng));
        member.drive();
        assert!(proposed < 10_000, "the log is never full");
    }
    let full = member.unwritten[0].run().unwrap_err();
    assert!(matches!(&full, Fatal::Log(error) if error.is_full()), "{full}");
    assert!(!member.results.contains_key(&proposed), "not acknowledged");
    disk.heal();
    member.retry();
    assert_eq!(member.results.get(&proposed), Some(&true));
    member.check();
}

#[test]
fn rule_7_28_a_request_is_admitted_if_it_stays_below_the_quota() {
    let mut member = Member::open(&Sim::new(1), 1 << 20);
    let value = vec![b'v'; 100].into();
    let put = RaftCommand::Put(Put { key: "k".into(), value, ..Put::default() });
    let demand = put.demand();
    assert_eq!(demand.cost, 256 + 1 + 100);
    let limit = member.machine.store().bytes_in_use() + demand.cost;
    for (quota, passes) in [(limit + 1, true), (limit, false), (1, false)] {
        assert_eq!(member.machine.has_space(demand, Some(quota)).unwrap(), passes, "{quota}");
    }
    assert!(member.machine.has_space(demand, None).unwrap(), "without a quota");
}
