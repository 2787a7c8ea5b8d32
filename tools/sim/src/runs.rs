//! Runs a simulation with many seeds in parallel, and shrinks and reports a run that fails.

use std::fmt;
use std::ops::AddAssign;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::str::FromStr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;

use crate::choices::{Choice, Choices};
use crate::reduce::{quietly, reduce};
use crate::{Checked, Trace, Violation};

/// A simulated cluster and its environment.
pub trait World: Sized {
    /// A bug that can be planted into the cluster.
    type Bug: Copy;
    /// The counters of events.
    type Totals: AddAssign + Default + Send;
    /// The length of the fault phase, in a unit that the simulation chooses.
    const LENGTH: u64;
    /// How many of the last events a failure shows.
    const TRACED: usize;

    /// The cluster of a seed, with this length and with `bug` planted, if any.
    fn new(seed: u64, length: u64, bug: Option<Self::Bug>) -> Checked<Self>;

    /// Runs the fault phase, and then the healing phase.
    fn run(&mut self) -> Checked;

    /// The record of the last events.
    fn trace(&mut self) -> &mut Trace;

    /// The choices of the fault phase.
    fn choices(&mut self) -> &mut Choices;

    /// A description of how far the run has progressed.
    fn age(&self) -> String;

    /// The counters of events.
    fn into_totals(self) -> Self::Totals;
}

/// A run that violated an invariant or panicked.
#[derive(Debug)]
pub struct Failed {
    /// The seed of the run.
    pub seed: u64,
    /// A description of how far the run had progressed.
    pub age: String,
    /// The reason of the failure.
    pub what: What,
    /// The choices until the failure.
    pub choices: Vec<Choice>,
    /// Whether other choices were left out.
    is_reduced: bool,
    trace: Trace,
}

/// The reason why a run failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum What {
    /// The oracle found a violated invariant.
    Violation(Violation),
    /// A member or the simulation panicked.
    Panic(String),
}

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in self.trace.lines() {
            writeln!(f, "{line}")?;
        }
        let what = match &self.what {
            What::Violation(Violation(what)) => what,
            What::Panic(what) => what,
        };
        write!(f, "after {}: {what}\nreplay with SEED={}", self.age, self.seed)?;
        if self.is_reduced {
            let kept: Vec<_> = self.choices.iter().map(Choice::to_string).collect();
            write!(f, " ONLY={}", kept.join(","))?;
        }
        Ok(())
    }
}

/// The seeds to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seeds {
    /// One seed.
    One(u64),
    /// This number of consecutive seeds, starting with the first.
    First(u64),
    /// New seeds until this time.
    Until(Instant),
}

impl Seeds {
    /// The seeds that the environment selects. `SEED=n` is one seed, to reproduce a run.
    /// `REVD_SOAK_SECONDS=n` means new seeds for that time. Otherwise the first `count` seeds.
    ///
    /// # Panics
    ///
    /// If the value of a variable is not a number.
    pub fn wanted(count: u64) -> Seeds {
        if let Some(seed) = from_environment("SEED") {
            return Seeds::One(seed);
        }
        match from_environment("REVD_SOAK_SECONDS") {
            Some(seconds) => Seeds::Until(Instant::now() + Duration::from_secs(seconds)),
            None => Seeds::First(count),
        }
    }

    /// Whether the seeds are the same in each test run, and are enough to check the totals.
    pub fn are_fixed(&self) -> bool {
        matches!(self, Seeds::First(_))
    }
}

fn from_environment<T: FromStr<Err: fmt::Display>>(name: &str) -> Option<T> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|error| panic!("{name}={text}: {error}")))
}

/// The result of many runs.
#[derive(Debug, Default)]
pub struct All<T> {
    /// The number of runs.
    pub runs: u64,
    /// The sum of their totals.
    pub totals: T,
    /// The working time of all threads.
    pub work: Duration,
}

/// Runs one seed. A failed run is shrunk to the choices that it needs to fail, and repeated to
/// record its last events. `ONLY=all` skips the shrinking, which can take minutes.
///
/// # Errors
///
/// If the run violates an invariant.
pub fn run<W: World>(seed: u64) -> Result<W::Totals, Box<Failed>> {
    if std::env::var("ONLY").is_ok_and(|text| text == "all") {
        let traced = |failed| attempt::<W>(seed, None, true).err().unwrap_or(failed);
        return attempt::<W>(seed, None, false).map_err(traced);
    }
    let only = std::env::var("ONLY").ok().map(|text| {
        // A run may fail without any choice.
        let choices = text.split_terminator(',').map(str::parse);
        choices.collect::<Result<Vec<_>, _>>().unwrap_or_else(|error| panic!("ONLY: {error}"))
    });
    attempt_with::<W>(seed, None, only.as_deref(), false).map_err(|failed| {
        let again = |only: &[Choice], traced| {
            quietly(|| attempt_with::<W>(seed, None, Some(only), traced)).err()
        };
        let least = reduce(failed, |only| again(only, false));
        // The repetition should fail as well. If it does not, the first failure is reported.
        again(&least.choices, true).unwrap_or(least)
    })
}

/// One run, with or without a planted bug, and with or without a trace.
///
/// # Errors
///
/// If the run violates an invariant.
pub fn attempt<W: World>(
    seed: u64,
    bug: Option<W::Bug>,
    traced: bool,
) -> Result<W::Totals, Box<Failed>> {
    attempt_with::<W>(seed, bug, None, traced)
}

fn attempt_with<W: World>(
    seed: u64,
    bug: Option<W::Bug>,
    only: Option<&[Choice]>,
    traced: bool,
) -> Result<W::Totals, Box<Failed>> {
    let mut world = W::new(seed, W::LENGTH, bug).map_err(|violation| {
        let (age, what) = ("nothing".to_owned(), What::Violation(violation));
        let (choices, trace) = (Vec::new(), Trace::default());
        Box::new(Failed { seed, age, what, choices, is_reduced: false, trace })
    })?;
    if traced {
        *world.trace() = Trace::of(W::TRACED);
    }
    if let Some(only) = only {
        world.choices().limit(only.iter().copied());
    }
    let what = match catch_unwind(AssertUnwindSafe(|| world.run())) {
        Ok(Ok(())) => return Ok(world.into_totals()),
        Ok(Err(violation)) => What::Violation(violation),
        Err(panic) => {
            let text = panic.downcast_ref::<String>().cloned();
            let text = text.or_else(|| panic.downcast_ref::<&str>().map(|&text| text.to_owned()));
            What::Panic(text.unwrap_or_default())
        }
    };
    let (trace, choices) = (std::mem::take(world.trace()), world.choices().made().to_vec());
    let (age, is_reduced) = (world.age(), only.is_some());
    Err(Box::new(Failed { seed, age, what, choices, is_reduced, trace }))
}

/// Runs seeds of a simulated cluster on all cores.
///
/// # Panics
///
/// If a run fails, with the message of the first failure.
pub fn run_all<W: World>(seeds: Seeds) -> All<W::Totals> {
    each(seeds, |seed| run::<W>(seed).unwrap_or_else(|failed| panic!("{failed}")))
}

/// Calls `run` for each seed on all cores, and sums the results.
///
/// # Panics
///
/// If a run panics; the seed is printed first.
pub fn each<T>(seeds: Seeds, run: impl Fn(u64) -> T + Sync) -> All<T>
where
    T: AddAssign + Default + Send,
{
    let fresh = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let first = match seeds {
        Seeds::One(seed) => seed,
        Seeds::First(_) => 0,
        Seeds::Until(_) => fresh().as_nanos() as u64,
    };
    let next = AtomicU64::new(0);
    let all = Mutex::new(All::default());
    let failure = Mutex::new(None);
    let work = || {
        loop {
            let turn = next.fetch_add(1, Relaxed);
            let over = match seeds {
                Seeds::One(_) => turn >= 1,
                Seeds::First(count) => turn >= count,
                Seeds::Until(end) => Instant::now() >= end,
            };
            if over || failure.lock().is_some() {
                return;
            }
            let (begun, seed) = (Instant::now(), first.wrapping_add(turn));
            match catch_unwind(AssertUnwindSafe(|| run(seed))) {
                Ok(totals) => {
                    let mut all = all.lock();
                    all.runs += 1;
                    all.totals += totals;
                    all.work += begun.elapsed();
                }
                Err(panic) => {
                    eprintln!("replay with SEED={seed}");
                    failure.lock().get_or_insert(panic);
                }
            }
        }
    };
    std::thread::scope(|scope| {
        let count = std::thread::available_parallelism().map_or(1, usize::from);
        for _ in 0..count {
            scope.spawn(work);
        }
    });
    if let Some(panic) = failure.into_inner() {
        resume_unwind(panic);
    }
    all.into_inner()
}

#[cfg(test)]
mod tests {
    use super::*;

    crate::totals! {
        steps: "steps",
    }

    /// Violates an invariant with seed 3, and panics with seed 4, when actor 1 has acted three
    /// times and actor 2 once.
    struct Toy {
        seed: u64,
        totals: Totals,
        trace: Trace,
        choices: Choices,
    }

    impl World for Toy {
        type Bug = ();
        type Totals = Totals;
        const LENGTH: u64 = 50;
        const TRACED: usize = 10;

        fn new(seed: u64, length: u64, _: Option<()>) -> Checked<Toy> {
            crate::ensure!(length == 50, "a run of {length}");
            let (totals, trace) = (Totals::default(), Trace::default());
            Ok(Toy { seed, totals, trace, choices: Choices::new(seed) })
        }

        fn run(&mut self) -> Checked {
            let mut acted = [0; 4];
            for step in 1..=Self::LENGTH {
                self.totals.steps = step;
                let actor = step % 4;
                if self.choices.next(actor).is_some() {
                    acted[actor as usize] += 1;
                    self.trace.push(format!("step {step} of {actor}"));
                }
                let is_met = acted[1] >= 3 && acted[2] >= 1;
                crate::ensure!(self.seed != 3 || !is_met, "the rule, in step {step}");
                assert!(self.seed != 4 || !is_met, "the assert, in step {step}");
            }
            Ok(())
        }

        fn trace(&mut self) -> &mut Trace {
            &mut self.trace
        }

        fn choices(&mut self) -> &mut Choices {
            &mut self.choices
        }

        fn age(&self) -> String {
            format!("{} steps", self.totals.steps)
        }

        fn into_totals(self) -> Totals {
            self.totals
        }
    }

    #[test]
    fn the_totals_of_runs_are_added_up() {
        let all = run_all::<Toy>(Seeds::First(3));
        assert_eq!((all.runs, all.totals.steps), (3, 150));
        assert_eq!(run_all::<Toy>(Seeds::One(7)).runs, 1);
        assert_eq!(run_all::<Toy>(Seeds::Until(Instant::now())).runs, 0);
    }

    #[test]
    fn a_failed_run_is_reduced_and_says_how_to_repeat_it() {
        let told = |seed| run::<Toy>(seed).unwrap_err().to_string();
        assert_eq!(
            told(3),
            "step 1 of 1\nstep 5 of 1\nstep 6 of 2\nstep 9 of 1\n\
             after 9 steps: the rule, in step 9\nreplay with SEED=3 ONLY=1.0,1.1,2.1,1.2"
        );
        assert!(told(4).contains("the assert, in step"), "{}", told(4));
    }
}
