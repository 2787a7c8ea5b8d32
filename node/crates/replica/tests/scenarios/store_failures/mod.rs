//! Fault injection for the state machine: for each kind of command, makes each of its writes to the
//! store fail because the disk is full. The member is compared with a member that had no failure at
//! three points: while the command waits for space, after a retry, and after a restart.
//!
//! A store write changes only memory; the next checkpoint writes the data to disk. The write checks
//! that the database file has allocated enough blocks for that checkpoint, and otherwise tries to
//! allocate more. The test therefore applies a command with no free block, then with one, and so
//! on, which moves the failure from write to write. When the disk is nearly full, each write tries
//! to allocate once, so the number of failed allocations tells the test which write has failed.
//!
//! `--nocapture` prints the failures of each case. The `planted` module injects deliberate bugs
//! that the test must find.

mod cases;
mod kinds;
mod member;
mod migration;
mod planted;
mod state;

use std::collections::BTreeSet;
use std::slice;

use revd_raft::Index;
use revd_replica::entry::Tag;
use revd_replica::{ApplyResult, Command, CommandType, Response};

use cases::Case;
use kinds::{Failures, KINDS, Step};
use member::Member;
use state::State;

/// The free blocks of a member before it is padded: more than any command needs.
const FREE_BLOCKS: u64 = 192;

fn has_succeeded(result: &ApplyResult) -> bool {
    let mut answers = result.responses.iter().map(|(_, result)| result);
    answers
        .all(|result| result.as_ref().is_ok_and(|it| !matches!(it.response, Response::V2(Err(_)))))
}

/// Entries that take one block each. Every state accepts them.
fn padding(blocks: u64) -> Vec<Step> {
    vec![Step::Plain(Command::ClusterVersion(cases::long("3.5.0"))); blocks as usize]
}

/// A case with a certain amount of free space.
struct Trial<'a> {
    case: &'a Case,
    free_blocks: u64,
    padding: u64,
}

impl<'a> Trial<'a> {
    /// The trials of a case, starting with no free space. The tree allocates whole leaves,
    /// so padding provides the steps in between.
    fn all(case: &'a Case) -> Vec<Self> {
        let mut member = Self { case, free_blocks: FREE_BLOCKS, padding: 0 }.member(true);
        let start = member.machine.applied().index;
        if start == Index(0) {
            // No padding can precede the first entry of a log.
            return (0..FREE_BLOCKS)
                .map(|free| Self { case, free_blocks: free, padding: 0 })
                .collect();
        }
        assert!(member.commit(&padding(FREE_BLOCKS)).stalled_by.is_some(), "the disk is not full");
        let paddings = (0..=member.machine.applied().index.0 - start.0).rev();
        paddings.map(|padding| Self { case, free_blocks: FREE_BLOCKS, padding }).collect()
    }

    /// A member just before the command.
    fn member(&self, is_full: bool) -> Member {
        let mut member = Member::open(&self.case.disk);
        if is_full {
            member.fill_disk(self.free_blocks);
        }
        let result = member.commit(&[&self.case.prelude[..], &padding(self.padding)].concat());
        assert!(result.stalled_by.is_none() && has_succeeded(&result), "{result:?}");
        member
    }

    fn run(&self, member: &mut Member) -> ApplyResult {
        member.commit(slice::from_ref(&self.case.step))
    }

    /// Compares a member that has tried the command on the full disk with an undisturbed one.
    fn check(&self, mut member: Member, mut result: ApplyResult) -> Result<(), String> {
        let restart = |member: Member| Member::open(&member.stop());
        let mut undisturbed = self.member(false);
        let before = State::of(&undisturbed.machine, ApplyResult::default());
        let expected = self.run(&mut undisturbed);
        assert!(has_succeeded(&expected), "{}: rejected: {expected:?}", self.case.name);
        let applied = undisturbed.machine.applied();
        let after = State::of(&undisturbed.machine, expected);
        let stored = State::stored(&restart(undisturbed).machine);

        let has_failed = member.machine.is_stalled();
        if has_failed {
            State::of(&member.machine, result).compare(&before, "while it waits")?;
            member.disk.heal();
            result = member.retry();
        }
        State::of(&member.machine, result).compare(&after, "once it is applied")?;
        State::stored(&restart(member).machine).compare(&stored, "after the next restart")?;
        if !has_failed {
            return Ok(());
        }

        let mut member = self.member(true);
        assert!(self.run(&mut member).stalled_by.is_some(), "the failure does not repeat");
        let mut member = restart(member);
        // A member applies the first entry of its log while it starts.
        if member.machine.applied() != applied {
            let state = State::of(&member.machine, ApplyResult::default());
            state.compare(&before, "after a restart")?;
            let result = self.run(&mut member);
            State::of(&member.machine, result).compare(&after, "once it is replayed")?;
        }
        State::stored(&restart(member).machine).compare(&stored, "after a replay and a restart")
    }
}

/// Checks each distinct failure of a case, and its success with the least space. Returns the number
/// of failures.
fn fail_each_write(case: &Case) -> Result<usize, String> {
    let mut failures = BTreeSet::new();
    for trial in Trial::all(case) {
        let mut member = trial.member(true);
        let written = |member: &Member| member.machine.store().stats().tree.dirty_records;
        let before = written(&member);
        let result = trial.run(&mut member);
        let (attempts, writes) = (member.allocations, written(&member) - before);
        let has_failed = result.stalled_by.is_some();
        if has_failed && !failures.insert((attempts, writes)) {
            continue;
        }
        trial.check(member, result).map_err(|what| format!("after {writes} writes: {what}"))?;
        if !has_failed {
            println!("{}: {writes} writes, {} failures", case.name, failures.len());
            let failed: BTreeSet<u64> = failures.iter().map(|(attempt, _)| *attempt).collect();
            return check_coverage(case, &failed, attempts).map(|()| failures.len());
        }
    }
    Err(format!("it does not succeed with {FREE_BLOCKS} free blocks"))
}

/// Checks that the expected writes were made to fail. The successful run made `attempts`
/// allocations, and the failed runs stopped at those in `failed`.
fn check_coverage(case: &Case, failed: &BTreeSet<u64>, attempts: u64) -> Result<(), String> {
    let expected = KINDS.iter().find(|kind| (kind.matches)(&case.step)).unwrap().failures;
    let is_covered = match (expected, failed.first()) {
        (Failures::Never, first) => first.is_none() && attempts == 0,
        (_, None | Some(0)) => false,
        (Failures::Reservation, Some(_)) => true,
        // Earlier allocations are optional: they decide whether an auth row may be deferred.
        (Failures::EachWrite, Some(&first)) => failed.iter().copied().eq(first..=attempts),
    };
    is_covered.then_some(()).ok_or_else(|| {
        format!(
            "expected {expected:?} to fail, but of {attempts} allocations {failed:?} did; make \
             each row take a block, or correct the line in kinds.rs"
        )
    })
}

#[test]
fn a_failed_store_write_leaves_no_trace() {
    let (cases, mut failures, mut errors) = (cases::all(), 0, Vec::new());
    for case in &cases {
        match fail_each_write(case) {
            Ok(count) => failures += count,
            Err(what) => errors.push(format!("{}: {what}", case.name)),
        }
    }
    println!("{} kinds, {} cases, {failures} failures", KINDS.len(), cases.len());
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

#[test]
fn every_kind_of_command_has_a_case() {
    let cases = cases::all();
    for kind in KINDS {
        let has_case = cases.iter().any(|case| (kind.matches)(&case.step));
        assert!(has_case, "add a case for {} to cases.rs", kind.pattern);
    }
    let commands = cases.iter().filter_map(|case| case.step.command());
    let types: BTreeSet<usize> = commands.map(|command| command.kind() as usize).collect();
    assert_eq!(types, (0..CommandType::COUNT).collect(), "a `CommandType` has no case");
    let number = |case: &Case| member::entry(1, &case.step).data.get(1).copied();
    let numbers: BTreeSet<u8> = cases.iter().filter_map(number).collect();
    assert_eq!(numbers, (1..=Tag::NEWEST as u8).collect(), "an entry kind has no case");
}
