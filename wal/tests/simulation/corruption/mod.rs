//! Corruption tests: corrupts WAL files in every way that the format claims to detect. The log must
//! report the corruption, report the last batch as torn, or still have all its entries.
//!
//! `REVD_DAMAGES=n` sets how many random corruptions are applied to the largest test WAL, and
//! `SEED=n` sets the first seed. With `--nocapture`, the tests print how often each outcome
//! occurred.

mod cases;
mod kinds;
mod logs;
mod outcome;

use revd_sim::{Chance, sample};

use kinds::Mutation;
use logs::Log;
use outcome::{Class, Outcomes, check_while_open};

/// The directory of the logs.
const DIR: &str = "/data/wal";

/// Opens copies of each small log, each with one of its mutations.
fn corrupt_small_logs<D: IntoIterator<Item = Mutation>>(
    mutations: impl Fn(&Log) -> D + Sync,
    what: &str,
) -> Outcomes {
    let logs = logs::small_logs();
    let inject = |name: &str, log: &Log| {
        let mut outcomes = Outcomes::default();
        for mutation in mutations(log) {
            outcomes.check(log, &mutation, name);
        }
        println!("{what}, {name}: {outcomes}");
        outcomes
    };
    let all = std::thread::scope(|scope| {
        let inject = &inject;
        let running: Vec<_> =
            logs.iter().map(|(name, log)| scope.spawn(move || inject(name, log))).collect();
        running.into_iter().map(|one| one.join().unwrap()).fold(Outcomes::default(), Outcomes::plus)
    });
    println!("{what}: {all}");
    all
}

#[test]
fn every_flipped_bit_is_reported_or_harmless() {
    let one_in = sample(13);
    let flips = |log: &Log| kinds::flips(log).step_by(one_in as usize);
    let outcomes = corrupt_small_logs(flips, "flipped bits");
    assert_eq!((outcomes.of(Class::LastLost), outcomes.of(Class::FileLost)), (0, 0));
    assert!(outcomes.of(Class::Reported) > 100_000 / one_in);
    assert!(outcomes.of(Class::Torn) > 10_000 / one_in);
}

#[test]
fn no_zeroed_swapped_stale_or_misdirected_block_goes_unnoticed() {
    let outcomes = corrupt_small_logs(kinds::blocks, "blocks");
    assert_eq!(outcomes.of(Class::FileLost), 0);
    assert!(outcomes.of(Class::Reported) > 300);
}

#[test]
fn no_truncated_file_goes_unnoticed() {
    let one_in = sample(7);
    let truncations = |log: &Log| kinds::truncations(log).step_by(one_in as usize);
    let outcomes = corrupt_small_logs(truncations, "cut files");
    assert!(outcomes.of(Class::Reported) > 100_000 / one_in);
}

#[test]
fn no_missing_or_renamed_file_goes_unnoticed() {
    let outcomes = corrupt_small_logs(kinds::names, "names");
    assert!(outcomes.of(Class::Reported) > 20);
}

#[test]
fn entries_corrupted_while_the_log_is_open_are_never_returned() {
    for (name, log) in logs::small_logs() {
        let flips = kinds::flips(&log).step_by(7);
        let mutations = flips.chain(kinds::blocks(&log));
        let mut reported = 0;
        for mutation in mutations {
            reported += u64::from(check_while_open(&log, &mutation, name) == Class::Reported);
        }
        assert!(reported > 300, "{name}: {reported}");
    }
}

#[test]
fn random_corruption_of_a_large_log_is_detected() {
    let number = |name: &str, default: u64| {
        std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
    };
    let log = logs::large_log();
    let blocks = log.blocks();
    let first = number("SEED", 1);
    let mut outcomes = Outcomes::default();
    for seed in first..first + number("REVD_DAMAGES", 10_000 / sample(10)) {
        let mutation = kinds::any(&log, &blocks, &mut Chance::new(seed));
        outcomes.check(&log, &mutation, &format!("SEED={seed}"));
    }
    println!("a large log: {outcomes}");
}
