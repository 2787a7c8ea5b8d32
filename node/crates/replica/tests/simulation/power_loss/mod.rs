//! Crash consistency test: a member under random load loses power at random disk operations.
//!
//! Consensus, state machine, database, WAL and vote file run on one thread, and the seed chooses
//! when jobs finish. At a power loss, an arbitrary subset of the unsynced writes survives, torn at
//! sector boundaries. The member is then reopened, and sometimes loses power again while reopening.
//! Its recovered state must equal the result of applying the first `n` commands, for some `n` that
//! includes every acknowledged command.
//!
//! `SEED=…` repeats one run.

mod load;
mod member;
mod model;

use std::collections::BTreeMap;
use std::ops::AddAssign;

use member::{Member, Stage};
use model::Model;
use revd_disk::Sim;
use revd_sim::Chance;
use revd_sim::runs::{self, All, Seeds};

/// The number of power failures in one run.
const FAILURES: usize = 6;

/// The totals of all runs.
#[derive(Default)]
struct Tally {
    failures: BTreeMap<Stage, usize>,
    acknowledged: usize,
    survived: usize,
    lost: usize,
    sweeps: usize,
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Tally) {
        for (stage, count) in other.failures {
            *self.failures.entry(stage).or_default() += count;
        }
        self.acknowledged += other.acknowledged;
        self.survived += other.survived;
        self.lost += other.lost;
        self.sweeps += other.sweeps;
    }
}

fn run(seed: u64) -> Tally {
    let mut tally = Tally::default();
    let mut rng = Chance::new(seed);
    let disk = Sim::new(seed);
    let mut model = Model::default();
    for failure in 0..=FAILURES {
        let mut member = start(&disk, &mut rng, &mut tally, seed);
        let snapshot = member.snapshot();
        let found = model.find(&snapshot).unwrap_or_else(|| {
            panic!(
                "SEED={seed}: after failure {failure} the state is that of no command from {} to \
                 {}: revision {}, {} keys, {} leases",
                model.acknowledged(),
                model.proposed(),
                snapshot.revision,
                snapshot.keys.len(),
                snapshot.leases.len()
            )
        });
        tally.survived += found - model.acknowledged();
        tally.lost += model.proposed() - found;
        model.continue_from(found);
        for _ in 0..3 {
            let oldest = snapshot.compacted.max(1);
            let revision = oldest + rng.below((snapshot.revision - oldest + 1) as u64) as i64;
            assert!(
                &member.keys(revision) == model.at(revision),
                "SEED={seed}: revision {revision} of {} has changed",
                snapshot.revision
            );
        }
        if failure == FAILURES {
            member.verify();
            break;
        }
        // Late enough for a few checkpoints, and early enough to hit every part of one.
        disk.crash_at(disk.operations() + rng.below(160));
        let stage = member.work(&mut model, &mut rng);
        *tally.failures.entry(stage).or_default() += 1;
        tally.sweeps += member.sweeps;
        drop(member);
        disk.recover(rng.next());
    }
    tally.acknowledged += model.acknowledged();
    tally
}

/// Opens the member. Sometimes the power fails meanwhile.
fn start(disk: &Sim, rng: &mut Chance, tally: &mut Tally, seed: u64) -> Member {
    loop {
        let fails = rng.below(3) == 0;
        if fails {
            disk.crash_at(disk.operations() + rng.below(40));
        }
        match Member::open(disk, rng) {
            // WAL preallocation is optional, so startup succeeds even if the power fails during it.
            Ok(member) if disk.crashed_in().is_none() => {
                disk.heal();
                return member;
            }
            Ok(_) => {
                *tally.failures.entry(Stage::Recovery).or_default() += 1;
                disk.recover(rng.next());
            }
            Err((stage, crashed)) => {
                assert!(crashed, "SEED={seed}: the member cannot be opened: {stage:?}");
                *tally.failures.entry(stage).or_default() += 1;
                disk.recover(rng.next());
            }
        }
    }
}

#[test]
fn power_loss_at_any_moment_loses_nothing_acknowledged() {
    let seeds = Seeds::wanted(600 / revd_sim::sample(4));
    let All { runs, totals: tally, .. } = runs::each(seeds, run);
    println!(
        "{runs} runs: {} commands acknowledged; of those in flight at a failure {} survived and \
         {} did not",
        tally.acknowledged, tally.survived, tally.lost
    );
    for (stage, count) in &tally.failures {
        println!("  power failed {count:5} times during {stage:?}");
    }
    println!("  {} sweeps were run between them", tally.sweeps);
    if !seeds.are_fixed() {
        return;
    }
    assert!(tally.sweeps >= runs as usize, "only {} sweeps", tally.sweeps);
    let stages =
        [Stage::Bootstrap, Stage::Recovery, Stage::Persist, Stage::Checkpoint, Stage::LogUpkeep];
    for stage in stages {
        let count = tally.failures.get(&stage).copied().unwrap_or(0);
        assert!(count * 10 >= runs as usize, "only {count} failures during {stage:?}");
    }
}
