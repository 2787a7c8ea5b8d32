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

use crate::model::Random;
use revd_sim::sample;

use kinds::Damage;
use logs::Log;
use outcome::{Class, Outcomes, check_while_open};

/// The directory of the logs.
const DIR: &str = "/data/wal";

/// Opens copies of each small log, each with one of its damages.
fn strike_small_logs<D: IntoIterator<Item = Damage>>(
    damages: impl Fn(&Log) -> D + Sync,
    what: &str,
) -> Outcomes {
    let logs = logs::small_logs();
    let strike = |name: &str, log: &Log| {
        let mut outcomes = Outcomes::default();
        for damage in damages(log) {
            outcomes.check(log, &damage, name);
        }
        println!("{what}, {name}: {outcomes}");
        outcomes
    };
    let all = std::thread::scope(|scope| {
        let strike = &strike;
        let running: Vec<_> =
            logs.iter().map(|(name, log)| scope.spawn(move || strike(name, log))).collect();
        running.into_iter().map(|one| one.join().unwrap()).fold(Outcomes::default(), Outcomes::plus)
    });
    println!("{what}: {all}");
    all
}

#[test]
fn every_flipped_bit_is_named_torn_or_harmless() {
    let one_in = sample(7);
    let flips = |log: &Log| kinds::flips(log).step_by(one_in as usize);
    let outcomes = strike_small_logs(flips, "flipped bits");
    assert_eq!((outcomes.of(Class::LastLost), outcomes.of(Class::FileLost)), (0, 0));
    assert!(outcomes.of(Class::Named) > 100_000 / one_in);
    assert!(outcomes.of(Class::Torn) > 10_000 / one_in);
}

#[test]
fn no_zeroed_swapped_stale_or_misdirected_block_goes_unnoticed() {
    let outcomes = strike_small_logs(kinds::blocks, "blocks");
    assert_eq!(outcomes.of(Class::FileLost), 0);
    assert!(outcomes.of(Class::Named) > 300);
}

#[test]
fn no_truncated_file_goes_unnoticed() {
    let one_in = sample(7);
    let cuts = |log: &Log| kinds::cuts(log).step_by(one_in as usize);
    let outcomes = strike_small_logs(cuts, "cut files");
    assert!(outcomes.of(Class::Named) > 100_000 / one_in);
}

#[test]
fn no_missing_or_renamed_file_goes_unnoticed() {
    let outcomes = strike_small_logs(kinds::names, "names");
    assert!(outcomes.of(Class::Named) > 20);
}

#[test]
fn entries_damaged_while_the_log_is_open_are_never_returned() {
    for (name, log) in logs::small_logs() {
        let flips = kinds::flips(&log).step_by(7);
        let damages = flips.chain(kinds::blocks(&log));
        let mut named = 0;
        for damage in damages {
            named += u64::from(check_while_open(&log, &damage, name) == Class::Named);
        }
        assert!(named > 300, "{name}: {named}");
    }
}

#[test]
fn random_damages_to_a_large_log_do_not_go_unnoticed() {
    let number = |name: &str, default: u64| {
        std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
    };
    let log = logs::large_log();
    let blocks = log.blocks();
    let first = number("SEED", 1);
    let mut outcomes = Outcomes::default();
    for seed in first..first + number("REVD_DAMAGES", 10_000 / sample(10)) {
        let damage = kinds::any(&log, &blocks, &mut Random::new(seed));
        outcomes.check(&log, &damage, &format!("SEED={seed}"));
    }
    println!("a large log: {outcomes}");
}
