//! Tests that a WAL on a full disk loses nothing that was acknowledged, and resumes when there is
//! space again.

use revd_disk::{Effect, Fault, Operation, Sim};
use revd_wal::{Error, OpenError, Options, Wal};

use crate::model::{Model, Step, apply, open, options, workload};

const BLOCK: u64 = 4096;
const STEPS: usize = 40;

fn new_disk(seed: u64) -> Sim {
    let disk = Sim::new(seed);
    if seed % 2 == 1 {
        disk.refuse_direct();
    }
    disk
}

/// Opens the log. Returns `None` if the disk is full; any other error fails the test.
fn try_open(disk: &Sim, seed: u64, context: &str) -> Option<Wal> {
    match open(disk.clone(), &options(seed)) {
        Ok((wal, _)) => Some(wal),
        Err(OpenError::Disk(error)) if error.is_full() => None,
        Err(error) => panic!("{context}: {error:?}"),
    }
}

/// Takes a step. Returns false if the disk was full; then the step must have changed nothing.
fn try_step(wal: &Wal, step: &Step, model: &mut Model, context: &str) -> bool {
    let after = model.after(step, wal.bounds());
    let done = match apply(wal, step) {
        Ok(()) => true,
        Err(error) if error.is_full() => false,
        Err(error) => panic!("{context}: {error:?}"),
    };
    // A failed release has released the entries, although their files are still there.
    if done || matches!(step, Step::Release(_)) {
        *model = after;
    }
    done
}

/// After the disk is healed, the log must have the right entries and accept more, also after a
/// crash.
fn check_recovery(disk: &Sim, wal: Option<Wal>, seed: u64, mut model: Model, context: &str) {
    disk.heal();
    let wal = wal.unwrap_or_else(|| open(disk.clone(), &options(seed)).unwrap().0);
    for step in
        [Step::Append(vec![b"room".as_slice().into(); 3]), Step::Maintain, Step::Truncate(70)]
    {
        let after = model.after(&step, wal.bounds());
        apply(&wal, &step).unwrap_or_else(|error| panic!("{context}, healed: {error:?}"));
        model = after;
    }
    wal.verify().unwrap_or_else(|error| panic!("{context}, healed: {error:?}"));
    let models = [model];
    Model::find(&models, &wal, context);
    drop(wal);
    disk.crash(seed);
    let (wal, _) = open(disk.clone(), &options(seed)).unwrap();
    wal.verify().unwrap_or_else(|error| panic!("{context}, reopened: {error:?}"));
    Model::find(&models, &wal, &format!("{context}, reopened"));
}

/// Counters of the runs.
#[derive(Debug, Default)]
struct Coverage {
    runs: u64,
    rejected: u64,
    truncations_rejected: u64,
}

/// Runs a workload on a disk with `capacity` bytes.
fn run_in(capacity: u64, seed: u64, coverage: &mut Coverage) {
    let context = format!("SEED={seed} capacity {capacity}");
    let disk = new_disk(seed);
    disk.set_capacity(capacity);
    let mut model = Model::new();
    let mut wal = try_open(&disk, seed, &context);
    coverage.runs += 1;
    // True if the last change was a truncation: it may have used up the space reserved for
    // truncations.
    let mut marked = false;
    for (number, step) in workload(seed, STEPS, false).iter().enumerate() {
        let context = format!("{context} step {number}");
        let Some(log) = &wal else {
            wal = try_open(&disk, seed, &context);
            continue;
        };
        if matches!(step, Step::Reopen) {
            drop(wal.take());
            wal = try_open(&disk, seed, &context);
            assert!(wal.is_some(), "{context}: a log needs space to be opened");
            continue;
        }
        let before = log.bounds();
        if try_step(log, step, &mut model, &context) {
            marked = match step {
                Step::Truncate(_) => true,
                Step::Append(_) | Step::Push(_) | Step::Reset(_) => false,
                _ => marked,
            };
            continue;
        }
        coverage.rejected += 1;
        assert!(!matches!(step, Step::Release(_)), "{context}: a release needs space");
        assert_eq!(log.bounds(), before, "{context}");
        if matches!(step, Step::Truncate(_)) {
            assert!(marked, "{context}: a truncation needs space");
            coverage.truncations_rejected += 1;
        }
    }
    if let Some(wal) = &wal {
        wal.verify().unwrap_or_else(|error| panic!("{context}: {error:?}"));
        Model::find(std::slice::from_ref(&model), wal, &context);
    }
    let crashed = disk.fork();
    crashed.crash(capacity);
    check_recovery(&crashed, None, seed, model.clone(), &format!("{context}, crashed"));
    check_recovery(&disk, wal, seed, model, &context);
}

/// Removes suffixes on a full disk until that fails. Returns how many it removed.
fn truncations_when_full(options: &Options) -> u64 {
    let disk = Sim::new(1);
    let (wal, _) = open(disk.clone(), options).unwrap();
    wal.append(1, &[[1; 30]; 100]).unwrap();
    disk.set_capacity(disk.allocated());
    let mut next = 101;
    while wal.append(next, &[[2; 5000]]).map(|()| next += 1).is_ok() {}
    let mut removed = 0;
    let rejected = loop {
        if let Err(error) = wal.truncate_suffix(100 - removed) {
            break error;
        }
        removed += 1;
    };
    assert!(rejected.is_full(), "{rejected:?}");
    assert_eq!(wal.bounds().1, 100 - removed);
    let reopened = disk.fork();
    for (disk, wal) in [(disk, Some(wal)), (reopened, None)] {
        disk.heal();
        let wal = wal.unwrap_or_else(|| open(disk.clone(), options).unwrap().0);
        let next = 101 - removed;
        wal.append(next, &["on"]).unwrap();
        wal.truncate_suffix(next).unwrap();
        assert_eq!(wal.bounds(), (1, next - 1));
        wal.verify().unwrap();
    }
    removed
}

#[test]
fn a_suffix_can_be_removed_on_a_full_disk() {
    let mut small = options(0);
    small.segment_bytes = 16 << 10;
    assert_eq!(truncations_when_full(&small), 1);
    let mut large = options(0);
    (large.segment_bytes, large.first_segment_bytes) = (16 << 20, Some(16 << 20));
    assert!((4..8).contains(&truncations_when_full(&large)));
}

#[test]
fn a_call_rejected_by_a_full_disk_has_no_effect_after_a_crash() {
    for seed in 0..2 {
        let disk = new_disk(seed);
        let (wal, _) = open(disk.clone(), &options(seed)).unwrap();
        wal.append(1, &["one", "two", "three"]).unwrap();
        let fail_write = |effect| disk.inject(Fault::new(Operation::Write, effect).on(".wal"));
        fail_write(Effect::Full);
        assert!(wal.append(4, &["four"]).unwrap_err().is_full());
        // The log now writes a block of zeros after each batch. The batch fits on the disk, the
        // zeros do not.
        fail_write(Effect::Short(BLOCK));
        assert!(wal.truncate_suffix(2).unwrap_err().is_full());
        fail_write(Effect::Short(BLOCK));
        assert!(wal.append(4, &["four"]).unwrap_err().is_full());
        let killed = disk.fork();
        killed.kill();
        for disk in [disk, killed] {
            disk.crash(seed);
            let (_, recovery) = open(disk, &options(seed)).unwrap();
            assert_eq!((recovery.first, recovery.last), (1, 3), "SEED={seed}");
        }
    }
}

#[test]
fn a_log_works_on_a_disk_of_any_size() {
    let mut coverage = Coverage::default();
    for seed in 0..12 {
        let whole = new_disk(seed);
        let (mut largest, mut model) = (0, Model::new());
        let (wal, _) = open(whole.clone(), &options(seed)).unwrap();
        for step in workload(seed, STEPS, false) {
            try_step(&wal, &step, &mut model, "the whole");
            largest = largest.max(whole.allocated());
        }
        for capacity in (0..=largest).step_by(BLOCK as usize) {
            run_in(capacity, seed, &mut coverage);
        }
    }
    println!("{coverage:?}");
    assert!(coverage.rejected > 1000, "{coverage:?}");
}

/// Runs a workload in which the disk is full at one operation. Returns whether that has rejected a
/// call.
fn run_with(operation: Operation, skip: u64, seed: u64, coverage: &mut Coverage) -> bool {
    let context = format!("SEED={seed} full at {operation:?} {skip}");
    let disk = new_disk(seed);
    // Only creating a file needs space, and the log creates only spare files.
    let path = if operation == Operation::Open { ".spare" } else { "" };
    disk.inject(Fault::new(operation, Effect::Full).on(path).after(skip));
    let mut model = Model::new();
    let mut full = 0;
    let mut wal = try_open(&disk, seed, &context).unwrap_or_else(|| {
        full += 1;
        open(disk.clone(), &options(seed)).unwrap().0
    });
    for (number, step) in workload(seed, STEPS, false).iter().enumerate() {
        let context = format!("{context} step {number} {}", wal.bounds().1);
        if matches!(step, Step::Reopen) {
            drop(wal);
            wal = try_open(&disk, seed, &context).unwrap_or_else(|| {
                full += 1;
                open(disk.clone(), &options(seed)).unwrap().0
            });
        } else if !try_step(&wal, step, &mut model, &context) {
            full += 1;
            let again = try_step(&wal, step, &mut model, &context);
            assert!(again, "{context}: rejected again");
        }
    }
    coverage.runs += 1;
    coverage.rejected += full;
    check_recovery(&disk, Some(wal), seed, model, &context);
    full > 0
}

#[test]
fn a_disk_full_at_one_operation_fails_only_that_call() {
    let mut coverage = Coverage::default();
    for seed in 0..6 {
        for operation in [Operation::Open, Operation::Allocate, Operation::Write, Operation::Rename]
        {
            // A failed write to a state file rejects no call, and few of them follow each other.
            let (mut skip, mut end) = (0, 8);
            while skip < end {
                if run_with(operation, skip, seed, &mut coverage) {
                    end = skip + 8;
                }
                skip += 1;
            }
        }
    }
    println!("{coverage:?}");
    assert!(coverage.rejected > 300, "{coverage:?}");
}

#[test]
fn a_disk_full_during_a_sync_stops_the_log_and_loses_nothing_acknowledged() {
    let mut stopped = 0;
    for seed in 0..12 {
        let operations = [Operation::Sync, Operation::SyncDir];
        for (operation, skip) in operations.into_iter().flat_map(|op| (0..60).map(move |n| (op, n)))
        {
            let context = format!("SEED={seed} full at {operation:?} {skip}");
            let disk = new_disk(seed);
            let (wal, _) = open(disk.clone(), &options(seed)).unwrap();
            disk.inject(Fault::new(operation, Effect::Full).after(skip));
            let mut states = vec![Model::new()];
            for step in workload(seed, STEPS, false) {
                let after = states[0].after(&step, wal.bounds());
                match apply(&wal, &step) {
                    Ok(()) => states = vec![after],
                    // The call has changed nothing, or the next call completes it.
                    Err(error) if error.is_full() => {
                        if matches!(step, Step::Release(_)) {
                            states = vec![after];
                        }
                    }
                    Err(error) => {
                        assert!(matches!(error, Error::Poisoned), "{context}: {error:?}");
                        states.push(after);
                        stopped += 1;
                        break;
                    }
                }
            }
            drop(wal);
            disk.crash(skip);
            let (wal, _) = open(disk, &options(seed)).unwrap();
            wal.verify().unwrap();
            Model::find(&states, &wal, &context);
        }
    }
    println!("{stopped} logs stopped");
    assert!(stopped > 100, "{stopped}");
}
