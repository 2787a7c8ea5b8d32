//! Tests that one WAL survives many consecutive power losses and process kills.

use revd_disk::{Chances, Sim};
use revd_sim::Chance;
use revd_wal::{Options, Wal};

use crate::model::{DIR, Model, Step, apply, open, options, workload};

/// Takes steps until one fails. Returns the states that the log may then be in.
fn run_until_failure(
    disk: &Sim,
    seed: u64,
    steps: &[Step],
    mut model: Model,
    context: &str,
) -> Vec<Model> {
    let Ok((wal, _)) = open(disk.clone(), &options(seed)) else {
        return vec![model];
    };
    Model::find(std::slice::from_ref(&model), &wal, context);
    for step in steps {
        let after = model.after(step, wal.bounds());
        if apply(&wal, step).is_err() {
            return vec![model, after];
        }
        model = after;
    }
    vec![model]
}

/// Opens the log after a crash, and returns its state, which must be one of `states`.
fn state_of(disk: &Sim, seed: u64, states: &[Model], context: &str) -> Model {
    let (wal, _) = open(disk.clone(), &options(seed)).unwrap_or_else(|error| {
        panic!("{context}: {DIR} does not open: {error:?}");
    });
    wal.verify().unwrap_or_else(|error| panic!("{context}: {error:?}"));
    Model::find(states, &wal, context).clone()
}

#[test]
fn entries_found_after_a_killed_process_survive_a_power_cut() {
    for seed in 0..12 {
        let steps = workload(seed, 30, false);
        let whole = Sim::new(seed);
        run_until_failure(&whole, seed, &steps, Model::new(), "the whole");
        for moment in 0..=whole.operations() {
            let context = format!("SEED={seed} moment {moment}");
            let disk = Sim::new(seed);
            disk.crash_at(moment);
            let states = run_until_failure(&disk, seed, &steps, Model::new(), &context);
            disk.kill();
            let seen = state_of(&disk, seed, &states, &context);
            for outcome in 0..4 {
                let disk = disk.fork();
                disk.crash(outcome);
                let context = format!("{context} outcome {outcome}");
                state_of(&disk, seed, std::slice::from_ref(&seen), &context);
            }
        }
    }
}

/// The rate of each fault per million operations. Silent faults are off, because they corrupt the
/// log; the tests in `corruption` cover them.
const FAULT_RATES: Chances = Chances {
    read_error: 5_000,
    write_error: 5_000,
    sync_error: 10_000,
    torn_write: 10_000,
    short_write: 10_000,
    full: 10_000,
    lost_write: 0,
    misdirected_write: 0,
    swapped_write: 0,
    rot: 0,
    slow: 0,
};

/// Runs steps on a disk with random faults, until the log rejects all changes. Returns the states
/// that the log may then be in, and the number of failed steps.
fn run_with_faults(disk: &Sim, seed: u64, steps: &[Step], mut model: Model) -> (Vec<Model>, u64) {
    let Ok((wal, _)) = open(disk.clone(), &options(seed)) else {
        return (vec![model], 1);
    };
    let mut failed = 0;
    for step in steps {
        let after = model.after(step, wal.bounds());
        match apply(&wal, step) {
            Ok(()) => model = after,
            Err(error) => {
                failed += 1;
                if !error.is_full() {
                    return (vec![model, after], failed);
                }
                // The disk is full, and the log has not changed. But a failed release has released
                // the entries.
                if matches!(step, Step::Release(_)) {
                    model = after;
                }
            }
        }
    }
    (vec![model], failed)
}

#[test]
fn random_io_errors_lose_nothing_that_was_acknowledged() {
    let mut failed = 0;
    for seed in 0..60 {
        let mut random = Chance::new(seed);
        let disk = Sim::new(seed);
        if seed % 2 == 1 {
            disk.refuse_direct();
        }
        let mut model = Model::new();
        for life in 0..20 {
            let context = format!("SEED={seed} life {life}");
            let steps = workload(random.next(), 40, false);
            disk.fail_by_chance(random.next(), FAULT_RATES);
            if random.below(3) == 0 {
                disk.crash_at(disk.operations() + random.below(60));
            }
            let (states, more) = run_with_faults(&disk, seed, &steps, model);
            failed += more;
            disk.heal();
            if random.below(2) == 0 {
                disk.kill();
            } else {
                disk.crash(random.next());
            }
            model = state_of(&disk, seed, &states, &context);
        }
    }
    println!("{failed} calls failed");
    assert!(failed > 500, "{failed}");
}

#[test]
fn many_crashes_in_a_row_lose_nothing_that_was_acknowledged() {
    for seed in 0..40 {
        let mut random = Chance::new(seed);
        let disk = Sim::new(seed);
        let mut model = Model::new();
        for life in 0..30 {
            let context = format!("SEED={seed} life {life}");
            let steps = workload(random.next(), 40, false);
            disk.crash_at(disk.operations() + random.below(60));
            let states = run_until_failure(&disk, seed, &steps, model, &context);
            disk.crash(random.next());
            model = state_of(&disk, seed, &states, &context);
        }
    }
}

#[test]
fn obsolete_segments_do_not_reappear_when_the_origin_is_released() {
    let mut options = Options::default();
    options.segment_bytes = 16 << 10;
    let fill = |wal: &Wal, segments: usize| {
        while wal.stats().segments < segments {
            wal.append(wal.bounds().1 + 1, &[[7; 3000]]).unwrap();
        }
    };
    let whole = Sim::new(1);
    let (wal, _) = open(whole.clone(), &options).unwrap();
    fill(&wal, 4);
    wal.reset(1000).unwrap();
    fill(&wal, 2);
    let last = wal.bounds().1;
    drop(wal);
    for (moment, outcome) in (0..8).flat_map(|moment| (0..16).map(move |outcome| (moment, outcome)))
    {
        let context = format!("moment {moment} outcome {outcome}");
        let disk = whole.fork();
        let (wal, _) = open(disk.clone(), &options).unwrap();
        disk.crash_at(disk.operations() + moment);
        // The power may fail before the release is complete.
        let _ = wal.release_segments_before(last + 1);
        drop(wal);
        disk.crash(outcome);
        let opened = open(disk, &options);
        let (_, recovery) = opened.unwrap_or_else(|error| panic!("{context}: {error:?}"));
        assert!(recovery.first >= 1000 && recovery.last == last, "{context}: {recovery:?}");
    }
}
