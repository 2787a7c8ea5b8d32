//! Crash tests. They run random workloads on a simulated disk, and for each operation that modifies
//! the disk, test a power cut during that operation. They cut it again during the recovery, and
//! during the recovery from that second crash. The reopened file must hold exactly one checkpoint's
//! data and application metadata: either the last acknowledged checkpoint, or the one that was
//! being written.
//!
//! After some of these crashes, the file is also opened and used on a disk with random faults: I/O
//! errors, torn and short writes, a full disk, killed processes and further power failures.
//!
//! The tests count crash *points*: distinct combinations of the workload, the interrupted
//! operation, and the set of unsynced writes that survive. Each run uses the same seeds. `SEED=7`
//! runs only the workload with that seed.

use std::collections::{BTreeMap, HashSet};
use std::ops::AddAssign;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Instant;

use revd_btree::{Error, Key, OpenError, OpenReport, Tree};
use revd_disk::{Chances, Disk, Operation, Sim};
use revd_sim::Chance;
use revd_sim::runs::{self, All, Seeds};

use crate::support::layout::{BLOCK, newest, slots};
use crate::support::watch::{Moment, Purpose, Watched};
use crate::support::{Model, PATH, Run, options};

/// The work that the power failure interrupted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Create,
    /// A checkpoint writes nodes, extents or map pages.
    Nodes,
    /// A checkpoint writes its commit record or a root slot.
    Root,
    Sync,
    /// Any change by a checkpoint that includes the result of a sweep.
    Sweep,
    /// The file grows, or holes are filled, during a checkpoint or between two.
    SpaceEstimate,
    Punch,
    /// Opening a file after a power failure or a killed process.
    Recovery,
    /// Opening a file after a power failure during recovery.
    SecondRecovery,
}

const PHASES: [Phase; 9] = [
    Phase::Create,
    Phase::Nodes,
    Phase::Root,
    Phase::Sync,
    Phase::Sweep,
    Phase::SpaceEstimate,
    Phase::Punch,
    Phase::Recovery,
    Phase::SecondRecovery,
];

impl Phase {
    fn of(moment: &Moment, creating: bool, sweeping: bool) -> Phase {
        match (moment.operation, moment.purpose) {
            _ if creating => Phase::Create,
            (Operation::Allocate, _) => Phase::SpaceEstimate,
            (Operation::PunchHole, _) => Phase::Punch,
            _ if sweeping => Phase::Sweep,
            (Operation::Sync, _) => Phase::Sync,
            (_, Purpose::Root) => Phase::Root,
            _ => Phase::Nodes,
        }
    }

    /// How many sets of surviving writes to try for each change.
    fn subsets(self, kind: Kind) -> u64 {
        match (self, kind) {
            (Phase::SpaceEstimate, _) => 40,
            (Phase::Create | Phase::Punch, _) => 20,
            (Phase::Recovery, _) => 3,
            (Phase::SecondRecovery, _) => 2,
            (_, Kind::Small) => 12,
            (_, Kind::Large) => 2,
        }
    }
}

/// The states that may be found after a power failure.
#[derive(Clone, Copy)]
struct Expected<'a> {
    states: &'a [&'a Model],
    may_be_missing: bool,
}

/// Counts the points that were tried.
#[derive(Default)]
struct Points {
    seen: HashSet<u64>,
    kind: Kind,
    /// Identifies the workload, so that each workload gets other random numbers.
    salt: u64,
    phases: BTreeMap<Phase, u64>,
    fell_back: u64,
    with_faults: Faults,
}

impl AddAssign for Points {
    fn add_assign(&mut self, other: Points) {
        for (phase, count) in other.phases {
            *self.phases.entry(phase).or_default() += count;
        }
        self.fell_back += other.fell_back;
        let (faults, more) = (&mut self.with_faults, other.with_faults);
        faults.lives += more.lives;
        faults.not_opened += more.not_opened;
        faults.rejected += more.rejected;
        faults.poisoned += more.poisoned;
    }
}

impl Points {
    /// Tries several sets of surviving writes for one moment. `name` identifies the workload and
    /// its steps so far.
    fn explore(
        &mut self,
        moment: &Moment,
        phase: Phase,
        expected: Expected<'_>,
        name: u64,
        depth: u32,
    ) {
        for subset in 0..phase.subsets(self.kind) {
            let mut rng = Chance::new(mix(self.salt ^ name, moment.number << 8 | subset));
            let disk = moment.disk.fork();
            let survivors = disk.recover(rng.next());
            let point = mix(mix(name, moment.number), survivors.digest);
            // If a recovery has not changed anything yet, this is not a new point.
            let is_nothing = survivors.pending == 0 && depth > 0;
            if is_nothing || !self.seen.insert(point) {
                continue;
            }
            let what = format!("change {} {phase:?} subset {subset}", moment.number);
            let outcome = catch_unwind(AssertUnwindSafe(|| {
                self.outcome(disk, expected, &mut rng, point, depth);
            }));
            assert!(outcome.is_ok(), "{what}: {survivors:?}");
            *self.phases.entry(phase).or_default() += 1;
            if survivors.pending == 0 {
                break;
            }
        }
        if depth == 0 && matches!(phase, Phase::Sync | Phase::Sweep | Phase::Root) {
            self.kill(moment, expected, mix(name, moment.number));
        }
    }

    /// The process is killed while the machine runs on, so all writes are in the page cache. Then
    /// the power fails while the next process opens the file.
    fn kill(&mut self, moment: &Moment, expected: Expected<'_>, name: u64) {
        let mut rng = Chance::new(name);
        if !rng.one_in(4) {
            return;
        }
        let disk = moment.disk.fork();
        disk.kill();
        let watched = Watched::new(disk);
        let opened = open(&watched);
        if expected.may_be_missing && is_missing(&opened) {
            return;
        }
        drop(opened.unwrap());
        for moment in watched.take().into_iter().filter(|_| rng.one_in(3)) {
            self.explore(&moment, Phase::Recovery, expected, mix(name, u64::MAX), 1);
        }
    }

    /// Checks the state after one power failure, and sometimes continues from there.
    fn outcome(
        &mut self,
        disk: Sim,
        expected: Expected<'_>,
        rng: &mut Chance,
        point: u64,
        depth: u32,
    ) {
        let slots = RootSlots::read(&disk);
        let mut fault_rng = Chance::new(!point);
        if fault_rng.one_in(16) {
            self.with_faults.recover(disk.fork(), expected, &mut fault_rng);
        }
        let watched = Watched::new(disk);
        // Rare, because watching copies the disk at each change.
        let is_watched = depth < 2 && self.kind == Kind::Small && rng.one_in(20 >> depth);
        let opened = if is_watched { open(&watched) } else { open_unwatched(&watched.sim) };
        if expected.may_be_missing && is_missing(&opened) {
            let tree = Tree::create(Arc::new(watched.sim), Path::new(PATH), options()).unwrap();
            tree.verify().unwrap();
            return;
        }
        let (tree, opened) = opened.unwrap();
        slots.unwrap().check_fall_back(&opened);
        tree.verify().unwrap();
        let found =
            expected.states.iter().find(|state| state.metadata == tree.checkpoint_metadata());
        let found = *found.expect("the metadata of the last checkpoint or of the one in flight");
        found.read_all(&tree.reader()).unwrap();
        self.fell_back += u64::from(opened.fell_back);
        let phase = if depth == 0 { Phase::Recovery } else { Phase::SecondRecovery };
        // A state that was not found now must not be found later.
        let again = Expected { states: &[found], may_be_missing: false };
        for moment in watched.take() {
            if opened.fell_back || rng.one_in(2) {
                self.explore(&moment, phase, again, point, depth + 1);
            }
        }
        if rng.one_in(10) {
            check_after_more_writes(Run::resume(tree, found, rng.next()), &watched.sim, rng);
        }
    }
}

fn mix(a: u64, b: u64) -> u64 {
    Chance::new(a.rotate_left(17) ^ b).next()
}

fn open(watched: &Watched) -> Result<(Tree, OpenReport), OpenError> {
    Tree::open(watched.disk(), Path::new(PATH), options())
}

fn is_missing<T>(opened: &Result<T, OpenError>) -> bool {
    matches!(opened, Err(OpenError::Disk(error)) if error.is_not_found())
}

fn open_unwatched(disk: &Sim) -> Result<(Tree, OpenReport), OpenError> {
    Tree::open(Arc::new(disk.clone()), Path::new(PATH), options())
}

/// The root slots of a file before it is opened.
struct RootSlots {
    slots: [Option<(u64, bool)>; 2],
    newest: Option<u64>,
}

impl RootSlots {
    /// `None` if there is no file.
    fn read(disk: &Sim) -> Option<RootSlots> {
        let path = Path::new(PATH);
        let exists = disk.exists(path).unwrap();
        exists.then(|| RootSlots { slots: slots(disk, path), newest: newest(disk, path) })
    }

    /// A fall-back must be reported exactly if a root slot leads to a newer checkpoint than was
    /// found, or cannot be read.
    fn check_fall_back(&self, opened: &OpenReport) {
        let newest = self.newest.expect("a root slot");
        let is_broken = self.slots.contains(&None)
            || self.slots.iter().flatten().any(|(sequence, leads)| !leads && *sequence != newest);
        let expected = is_broken || newest != opened.sequence;
        assert_eq!(opened.fell_back, expected, "{opened:?} {:?}", self.slots);
        assert_eq!(opened.fell_back, opened.damage.is_some());
    }
}

/// Continues with a recovered tree, lets the power fail between two changes, and checks again.
fn check_after_more_writes(mut run: Run, disk: &Sim, rng: &mut Chance) {
    for _ in 0..8 {
        run.step().unwrap();
    }
    let durable = run.durable.clone();
    drop(run);
    disk.crash(rng.next());
    let (tree, _) = Tree::open(Arc::new(disk.clone()), Path::new(PATH), options()).unwrap();
    tree.verify().unwrap();
    assert_eq!(tree.checkpoint_metadata(), durable.metadata);
    durable.read_all(&tree.reader()).unwrap();
}

/// The rate of each fault per million operations. Silent faults are missing here; the corruption
/// tests cover them.
const FAULT_RATES: Chances = Chances {
    read_error: 3_000,
    write_error: 5_000,
    sync_error: 20_000,
    torn_write: 10_000,
    short_write: 10_000,
    full: 10_000,
    lost_write: 0,
    misdirected_write: 0,
    swapped_write: 0,
    rot: 0,
    slow: 0,
};

/// Counts how the runs on a disk with random faults ended.
#[derive(Debug, Default)]
struct Faults {
    lives: u64,
    not_opened: u64,
    rejected: u64,
    poisoned: u64,
}

impl Faults {
    /// Opens a file after a power failure on a disk with random faults, with as many attempts as
    /// necessary. Then works until that fails, too, and checks the file on a healthy disk.
    fn recover(&mut self, disk: Sim, expected: Expected<'_>, rng: &mut Chance) {
        self.lives += 1;
        disk.fail_by_chance(rng.next(), FAULT_RATES);
        for _ in 0..3 {
            match open_unwatched(&disk) {
                opened if expected.may_be_missing && is_missing(&opened) => return,
                Ok((tree, _)) => return self.work(tree, &disk, expected, rng),
                Err(OpenError::Disk(_)) => self.not_opened += 1,
                Err(error) => panic!("{error}"),
            }
            end_process(&disk, rng);
        }
        disk.heal();
        let (tree, _) = open_unwatched(&disk).unwrap();
        check_one_of(&tree, expected.states);
    }

    fn work(&mut self, tree: Tree, disk: &Sim, expected: Expected<'_>, rng: &mut Chance) {
        let found =
            expected.states.iter().find(|state| state.metadata == tree.checkpoint_metadata());
        let found = found.expect("the metadata of the last checkpoint or of the one in flight");
        let mut run = Run::resume(tree, found, rng.next());
        for _ in 0..40 {
            match run.step() {
                Ok(()) => {}
                Err(Error::Poisoned) => {
                    self.poisoned += 1;
                    break;
                }
                Err(Error::Disk(_) | Error::Full { .. }) => self.rejected += 1,
                Err(error) => panic!("{error}"),
            }
        }
        let states = [Some(run.durable), run.in_flight];
        drop(run.tree);
        end_process(disk, rng);
        disk.heal();
        let (tree, _) = open_unwatched(disk).unwrap();
        check_one_of(&tree, &states.iter().flatten().collect::<Vec<_>>());
    }
}

/// Kills the process or lets the power fail.
fn end_process(disk: &Sim, rng: &mut Chance) {
    if rng.one_in(2) {
        disk.kill();
    } else {
        disk.crash(rng.next());
    }
}

fn check_one_of(tree: &Tree, states: &[&Model]) {
    let found = states.iter().find(|state| state.metadata == tree.checkpoint_metadata());
    found.expect("a state that was durable or in flight").read_all(&tree.reader()).unwrap();
    tree.verify().unwrap();
}

/// The kinds of workload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Kind {
    /// Small records and rows, many checkpoints.
    #[default]
    Small,
    /// Long values, and sweeps that remove almost everything, so the file grows and shrinks.
    Large,
}

/// A workload on a watched disk. The writer continues while checkpoints are written.
struct Workload<'p> {
    seed: u64,
    kind: Kind,
    watched: Watched,
    rng: Chance,
    points: &'p mut Points,
}

impl Workload<'_> {
    fn go(mut self, steps: u64) {
        self.watched.take();
        let tree = Tree::create(self.watched.disk(), Path::new(PATH), options());
        let mut run = Run::new(tree.unwrap(), self.seed);
        run.big = self.seed % 10 == 3;
        let empty = Model::default();
        for moment in self.watched.take() {
            let expected = Expected { states: &[&empty], may_be_missing: true };
            // Creation is the same for all workloads.
            self.points.explore(&moment, Phase::Create, expected, 0, 0);
        }
        for number in 0..steps {
            let before = run.durable.clone();
            run = self.step(run, number);
            self.explore(&before, &run);
        }
    }

    fn step(&mut self, mut run: Run, number: u64) -> Run {
        match (self.kind, self.rng.below(12), number % 12) {
            (Kind::Small, 0..3, _) => run.begin_checkpoint().unwrap(),
            (Kind::Small, 3..7, _) => return self.write_interleaved(run),
            (Kind::Small, 7, _) => {
                run.sweep();
                run.apply_sweep().unwrap();
            }
            (Kind::Small, ..) => run.step().unwrap(),
            (Kind::Large, roll, phase) => {
                match phase {
                    0..8 => append_large(&mut run, 380_000).unwrap(),
                    8 => sweep_most(&mut run),
                    _ if roll < 3 => run.step().unwrap(),
                    _ => {}
                }
                run.begin_checkpoint().unwrap();
                return self.write_interleaved(run);
            }
        }
        run
    }

    /// Writes the pending checkpoint while the writer appends. The file may grow between any two
    /// writes of the checkpoint.
    fn write_interleaved(&mut self, mut run: Run) -> Run {
        let Some(frozen) = run.take_frozen() else { return run };
        let cell = Arc::new(Mutex::new(Some(run)));
        if self.kind == Kind::Large || self.rng.one_in(3) {
            let (shared, kind) = (cell.clone(), self.kind);
            // Each append adds writes to the next checkpoint, so their number needs a limit.
            let mut appends = 0..if kind == Kind::Large { 6 } else { u32::MAX };
            self.watched.between(Some(Box::new(move || {
                let Some(_) = appends.next() else { return };
                let mut run = shared.lock().unwrap();
                let run = run.as_mut().unwrap();
                match kind {
                    Kind::Small => run.append().unwrap(),
                    Kind::Large if run.rng.one_in(2) => append_large(run, 80_000).unwrap(),
                    Kind::Large => run.put().unwrap(),
                }
            })));
        }
        let written = frozen.write().unwrap();
        self.watched.between(None);
        let mut run = cell.lock().unwrap().take().unwrap();
        run.written(written);
        run
    }

    /// Checks all moments of a step. The state `before` was durable when the step began.
    fn explore(&mut self, before: &Model, run: &Run) {
        let (mut slot, mut synced) = (false, false);
        let is_new = run.durable.metadata != before.metadata;
        for moment in self.watched.take() {
            let is_root = moment.operation == Operation::Write && moment.purpose == Purpose::Root;
            slot |= is_root;
            let states: &[&Model] = match (synced, slot && is_new) {
                (true, _) => &[&run.durable],
                (false, true) => &[before, &run.durable],
                (false, false) => &[before],
            };
            let expected = Expected { states, may_be_missing: false };
            let phase = Phase::of(&moment, false, run.sweep_in_flight);
            self.points.explore(&moment, phase, expected, self.seed, 0);
            synced |= moment.operation == Operation::Sync;
        }
    }
}

/// Appends large values of `bytes` bytes in total.
fn append_large(run: &mut Run, bytes: u64) -> Result<(), Error> {
    let mut left = bytes;
    while left > 0 {
        run.next += 1;
        let key = Key::new(run.next, 0, 0);
        let len = 5_000 + run.rng.below(100_000);
        // Blocks of zeros need little memory in the simulation.
        let byte = |at: u64| if (at / BLOCK).is_multiple_of(8) { run.next as u8 | 1 } else { 0 };
        let value: Vec<u8> = (0..len).map(byte).collect();
        run.tree.append(key, b"long", &value)?;
        run.live.records.insert(key, (b"long"[..].into(), value.into()));
        left = left.saturating_sub(len);
    }
    Ok(())
}

/// Sweeps all closed leaves and keeps one record in ten.
fn sweep_most(run: &mut Run) {
    let Some(sweep) = run.tree.plan_sweep(Key::MIN, 1 << 30) else { return };
    let (start, end) = sweep.range();
    let swept = sweep.run(&mut |key, _| key.main % 10 == 0).unwrap();
    // Another sweep may have replaced these leaves, and then this one cannot be applied.
    if run.tree.apply_sweep(swept).is_ok() {
        run.live.records.retain(|key, _| !(start..end).contains(key) || key.main % 10 == 0);
        run.adopted = true;
    }
}

fn workload(seed: u64) -> Points {
    let kind = if seed.is_multiple_of(16) { Kind::Large } else { Kind::Small };
    let mut points = Points { kind, salt: seed, ..Points::default() };
    let sim = Sim::new(seed);
    sim.create_dir(Path::new("/data")).unwrap();
    let (watched, rng) = (Watched::new(sim), Chance::new(!seed));
    let steps = if kind == Kind::Small { 60 } else { 26 };
    Workload { seed, kind, watched, rng, points: &mut points }.go(steps);
    points
}

fn report(points: &Points, seeds: u64, since: Instant) {
    let all: u64 = points.phases.values().sum();
    println!("{all} points of {seeds} workloads in {:.1} s", since.elapsed().as_secs_f64());
    println!("{} of them found a broken newer checkpoint and fell back", points.fell_back);
    println!("on disks with random faults: {:?}", points.with_faults);
    for phase in PHASES {
        println!("{:>8} {phase:?}", points.phases.get(&phase).copied().unwrap_or(0));
    }
}

#[test]
fn a_crash_at_any_moment_leaves_one_of_two_states() {
    let one_in = revd_sim::sample(16);
    let (seeds, since) = (Seeds::wanted(80 / one_in), Instant::now());
    let All { runs, totals: points, .. } = runs::each(seeds, workload);
    report(&points, runs, since);
    if !seeds.are_fixed() {
        return;
    }
    let all: u64 = points.phases.values().sum();
    assert!(all >= 60_000 / one_in, "only {all} points");
    let Faults { not_opened, rejected, poisoned, .. } = points.with_faults;
    assert!(not_opened.min(rejected).min(poisoned) >= 20 / one_in, "{:?}", points.with_faults);
    for phase in PHASES {
        let points = points.phases.get(&phase).copied().unwrap_or(0);
        assert!(points >= 1_000 / one_in, "only {points} points in {phase:?}");
    }
}
