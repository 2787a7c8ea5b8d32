//! Tests a member on a full simulated disk. Admission control rejects writes that add data;
//! deletions, compactions and reads still work; freed space is reused. Entries that bypass
//! admission while the disk is full must wait before they are persisted or applied. Once there is
//! space, they are applied in order and exactly once.
//!
//! `SEED=…` repeats one run.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use revd_disk::Sim;
use revd_mvcc::{DeleteRange, Put, Range};
use revd_replica::{Author, Caller, Command, DecodedEntry, Rejected};
use revd_sim::runs::{self, Seeds};
use revd_sim::{Chance, Counts};

use crate::support::{Process, Response, config_with, settings};

/// The time in which a member retries five times what has found the disk full.
const RETRIES: Duration = Duration::from_millis(500);

struct Member {
    disk: Sim,
    process: Process,
    /// The expected keys once all proposals are applied.
    model: BTreeMap<Bytes, Bytes>,
}

impl Member {
    fn open(disk: &Sim, segment_bytes: u64) -> Self {
        let mut settings = settings(1, 1);
        let log = &mut settings.log;
        (log.segment_bytes, log.first_segment_bytes) = (segment_bytes, Some(segment_bytes));
        (log.fill_ahead_bytes, settings.retention.entries) = (segment_bytes, 20);
        let process =
            Process::start(disk, settings, config_with(|it| it.options.checkpoint_entries = 100));
        Self { disk: disk.clone(), process, model: BTreeMap::new() }
    }

    fn expect(&mut self, command: Command) {
        match command {
            Command::Put(put) => drop(self.model.insert(put.key, put.value)),
            Command::DeleteRange(delete) => {
                self.model.retain(|key, _| *key < delete.key || *key >= delete.range_end);
            }
            _ => {}
        }
    }

    /// Returns whether all commands were admitted. Those that were must complete.
    fn execute(&mut self, commands: Vec<Command>) -> bool {
        let calls = Vec::from_iter(
            commands.iter().map(|it| self.process.submit(&Caller::Anonymous, it.clone())),
        );
        let mut has_space = true;
        for (call, command) in calls.into_iter().zip(commands) {
            match self.process.wait_for(call) {
                Some(Response::Applied(Ok(_), _)) => self.expect(command),
                Some(Response::Applied(Err(Rejected::NoSpace), _)) => has_space = false,
                other => panic!("an admitted command has found no space: {other:?}"),
            }
        }
        has_space
    }

    /// Appends a put without admission control, as if a leader had more space than this member.
    fn append(&mut self, command: Command) {
        let (author, request) = (Author::default(), self.process.shared.next_request_id());
        self.expect(command.clone());
        let entry = command.encode(request, &author);
        self.process.consensus.submit(entry, DecodedEntry { request, author, command }).unwrap();
    }

    /// Whether entries are waiting for space in the WAL or the tree.
    fn is_stalled(&self) -> bool {
        self.process.machine.applied() != self.process.consensus.status().last
    }

    fn count(&self) -> i64 {
        let all = Range { key: "\0".into(), range_end: "\0".into(), ..Range::default() };
        self.process.machine.view().range(&all).unwrap().count
    }

    /// Compares all keys with the model, which includes every proposal.
    fn check(&self) {
        assert_eq!(self.count(), self.model.len() as i64);
        for (key, value) in &self.model {
            let one = Range { key: key.clone(), ..Range::default() };
            let kvs = self.process.machine.view().range(&one).unwrap().kvs;
            assert!(kvs.windows(value.len().max(1)).any(|part| part == value), "{key:?}");
        }
    }

    fn reopened(mut self, segment_bytes: u64) -> Self {
        let (disk, model) = (self.disk.clone(), std::mem::take(&mut self.model));
        drop(self);
        let mut member = Self::open(&disk, segment_bytes);
        member.model = model;
        member
    }
}

fn put(rng: &mut Chance) -> Command {
    let len = match rng.below(8) {
        0 => 5_000 + rng.below(60_000),
        1..3 => 500 + rng.below(3_000),
        _ => 20 + rng.below(300),
    };
    let byte = b'a' + rng.below(26) as u8;
    let key = format!("k{:04}", rng.below(2_000)).into();
    Command::Put(Put { key, value: vec![byte; len as usize].into(), ..Put::default() })
}

fn delete_most() -> Command {
    Command::DeleteRange(DeleteRange { key: "k0100".into(), range_end: "l".into(), prev_kv: false })
}

fn fill_and_free(seed: u64) {
    let mut rng = Chance::new(seed);
    let disk = Sim::new(seed);
    let capacity = (24 << 20) + rng.below(16 << 20);
    disk.set_capacity(capacity);
    let segment = 4 << 20;
    let mut member = Member::open(&disk, segment);
    for _ in 0..2 {
        while member.execute((0..1 + rng.below(20)).map(|_| put(&mut rng)).collect()) {}
        member.check();
        if rng.below(2) == 0 {
            member = member.reopened(segment);
            member.check();
        }
        assert!(member.execute(vec![delete_most()]), "a deletion succeeds");
        let revision = member.process.machine.store().revision().0;
        assert!(member.execute(vec![Command::Compact { revision, physical: false }]));
        member.process.pass(Duration::from_secs(70));
        assert!(member.execute(vec![put(&mut rng)]), "the alarm has cleared itself");
        member.check();
    }
    member.process.machine.store().verify().unwrap();
}

/// Proposes without admission control, as if the leader had more space than this member.
fn stall_and_resume(seed: u64) {
    let mut rng = Chance::new(seed);
    let disk = Sim::new(seed);
    let capacity = (12 << 20) + rng.below(8 << 20);
    disk.set_capacity(capacity);
    // With large segments the WAL still has space when the tree has none. With small ones it is the
    // reverse.
    let segment = if seed.is_multiple_of(2) { 4 << 20 } else { 1 << 20 };
    let mut member = Member::open(&disk, segment);
    // A new member allocates its second segment only after some writes, when the tree may already
    // have taken the space. The smallest disks are full before all spare segments exist.
    let wal = member.process.consensus.log().wal();
    while wal.maintain().inspect_err(|e| assert!(e.is_full(), "{e}")).unwrap_or(false) {}
    let appended = append_until_stalled(&mut member, &mut rng);
    assert!(member.count() > 0, "reads still work");
    // Checkpoints and the removal of entries kept for followers may free space.
    member.process.pass(RETRIES);
    disk.set_capacity(4 * capacity);
    member.process.pass(RETRIES);
    assert_all_applied(&member, appended);
    member.check();
    let member = member.reopened(segment);
    member.check();
    member.process.machine.store().verify().unwrap();
}

const COMPLETED_OR_STALLED: &str = "a put either completes or waits for space";

/// Returns the number of puts. Later ones would follow the NOSPACE alarm in the log.
fn append_until_stalled(member: &mut Member, rng: &mut Chance) -> usize {
    for appended in (4..100_000).step_by(4) {
        (0..4).for_each(|_| member.append(put(rng)));
        member.process.settle().unwrap();
        let has_all = member.process.host.out.results.len() == appended;
        assert_ne!((has_all, member.is_stalled()), (false, false), "{COMPLETED_OR_STALLED}");
        if member.process.host.out.waits > 0 {
            return appended;
        }
    }
    panic!("the disk is never full");
}

fn assert_all_applied(member: &Member, appended: usize) {
    let results = &member.process.host.out.results;
    assert!(!member.is_stalled(), "an entry still waits");
    assert!(results.is_sorted_by(|a, b| a.0 < b.0) && results.len() == appended, "one result each");
    assert!(results.iter().all(|(_, is_done)| *is_done), "none was rejected");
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
    let demand = Put::new("k", vec![0; 8 << 20]).space_estimate();
    assert!(
        member
            .process
            .machine
            .has_space(revd_replica::Demand { cost: 0, growth: demand }, None)
            .unwrap()
    );
    member.process.config.options.checkpoint_entries = u32::MAX;
    disk.set_capacity(disk.allocated());
    let appended = append_until_stalled(&mut member, &mut Chance::new(1));
    let raft = member.process.consensus.status();
    assert!(raft.persisted < raft.last.index && !member.process.machine.is_stalled());
    let rejects_at_once = |it: &Member| it.process.shared.shortage(1).is_some();
    assert!(rejects_at_once(&member));
    disk.heal();
    member.process.pass(RETRIES);
    assert!(!rejects_at_once(&member));
    assert_all_applied(&member, appended);
    member.check();
}

#[test]
fn rule_7_28_a_request_is_admitted_if_it_stays_below_the_quota() {
    let mut member = Member::open(&Sim::new(1), 1 << 20);
    let value = vec![b'v'; 100].into();
    let put = Command::Put(Put { key: "k".into(), value, ..Put::default() });
    let demand = put.demand();
    assert_eq!(demand.cost, 256 + 1 + 100);
    let limit = member.process.machine.store().bytes_in_use() + demand.cost;
    for (quota, passes) in [(limit + 1, true), (limit, false), (1, false)] {
        assert_eq!(
            member.process.machine.has_space(demand, Some(quota)).unwrap(),
            passes,
            "{quota}"
        );
    }
    assert!(member.process.machine.has_space(demand, None).unwrap(), "without a quota");
}
