//! Runs a workload, cuts the power during each of its disk operations, and checks the outcomes.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use revd_disk::Sim;
use revd_wal::{End, Options, Wal};

use super::phase::{Histogram, Phase, Phases};
use super::trace::{Moment, Recorder};
use crate::model::{Model, Step, apply, open, options, workload};

/// A workload, and the number of outcomes to check.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    /// Decides the workload, the options and the surviving changes.
    pub(crate) seed: u64,
    /// The number of steps in the workload.
    pub(crate) steps: usize,
    /// True for a disk without direct writes, where each batch needs a sync.
    pub(crate) refuse_direct: bool,
    /// True if some batches need several writes.
    pub(crate) long: bool,
    /// The number of random outcomes for each moment. Repeated outcomes are not checked again.
    pub(crate) outcomes: u64,
}

/// One in this many points has another power cut during the recovery, and of those, one in this
/// many has a third.
const RECOVERY_CUT: [u64; 2] = [16, 8];

/// One in this many points also appends to the recovered log.
const APPEND_ONE_IN: u64 = 4;

/// The state of a run.
#[derive(Debug)]
pub(crate) struct Explorer<'a> {
    plan: Plan,
    options: Options,
    /// Hashes of the points: workload, operation and survivors of all power cuts so far.
    seen: HashSet<u64>,
    histogram: &'a mut Histogram,
}

impl Explorer<'_> {
    /// Runs the plan and counts its points.
    ///
    /// # Panics
    ///
    /// If a log has wrong entries or does not open. The message has the seed.
    pub(crate) fn run(plan: Plan, histogram: &mut Histogram) {
        let options = options(plan.seed);
        Explorer { plan, options, seen: HashSet::new(), histogram }.work();
    }

    fn work(&mut self) {
        let Plan { seed, steps, refuse_direct, long, .. } = self.plan;
        let disk = Sim::new(seed);
        if refuse_direct {
            disk.refuse_direct();
        }
        let (recorder, mut phases) = (Recorder::default(), Phases::default());
        let traced = recorder.trace(disk);
        let mut model = Model::new();
        let (mut wal, _) = open(traced.clone(), &self.options).unwrap();
        for moment in recorder.take() {
            self.crash(&moment, Phase::Creation, std::slice::from_ref(&model), 0, seed, "creation");
        }
        for (number, step) in workload(seed, steps, long).iter().enumerate() {
            let context = format!("step {number} {}", name(step));
            let after = model.after(step, wal.bounds());
            if matches!(step, Step::Reopen) {
                drop(wal);
                wal = open(traced.clone(), &self.options).unwrap().0;
            } else {
                apply(&wal, step)
                    .unwrap_or_else(|error| panic!("SEED={seed} {context}: {error:?}"));
            }
            let states = [model, after];
            for moment in recorder.take() {
                let phase = phases.of(&moment, step);
                self.crash(&moment, phase, &states, 0, seed, &context);
            }
            [_, model] = states;
        }
        wal.verify().unwrap();
        Model::find(&[model], &wal, &format!("SEED={seed} at the end"));
    }

    /// Checks the outcomes of a power cut at one moment. `depth` is the number of earlier power
    /// cuts, and `past` a hash of them.
    fn crash(
        &mut self,
        moment: &Moment,
        phase: Phase,
        states: &[Model],
        depth: usize,
        past: u64,
        context: &str,
    ) {
        let outcomes = if depth == 0 { self.plan.outcomes } else { 3 };
        for outcome in 0..outcomes {
            let disk = moment.disk.fork();
            let survivors = disk.recover(hash(&(past, moment.number, outcome)));
            let point = hash(&(past, depth, moment.number, survivors.digest));
            if self.seen.insert(point) {
                self.histogram.count(phase);
                let Moment { number, operation, path, .. } = moment;
                let (path, Plan { seed, refuse_direct, .. }) = (path.display(), self.plan);
                let direct = if refuse_direct { "syncs" } else { "direct" };
                let context = || {
                    format!(
                        "SEED={seed} {direct}: {context}, power cut {depth} at {number}, \
                         {operation:?} {path}, outcome {outcome}"
                    )
                };
                self.check(&disk, states, depth, point, &context);
            }
        }
    }

    /// Opens the log, and checks that it is in one of `states`.
    fn check(
        &mut self,
        disk: &Sim,
        states: &[Model],
        depth: usize,
        point: u64,
        context: &dyn Fn() -> String,
    ) {
        let fail = |error: &dyn std::fmt::Debug| -> ! { panic!("{}: {error:?}", context()) };
        let recorder = Recorder::default();
        let cut = RECOVERY_CUT.get(depth).is_some_and(|one_in| point.is_multiple_of(*one_in));
        let opened = match cut {
            true => open(recorder.trace(disk.clone()), &self.options),
            false => open(disk.clone(), &self.options),
        };
        let (wal, recovery) = opened.unwrap_or_else(|error| fail(&error));
        assert_eq!((recovery.first, recovery.last), wal.bounds(), "{}", context());
        wal.verify().unwrap_or_else(|error| fail(&error));
        let Some(model) = states.iter().find(|state| state.compare(&wal).is_ok()) else {
            unreachable!("{:?}", Model::find(states, &wal, &context()));
        };
        let phase = if depth == 0 { Phase::Recovery } else { Phase::RecoveryAgain };
        for moment in recorder.take() {
            self.crash(&moment, phase, states, depth + 1, point, &context());
        }
        if point % APPEND_ONE_IN == 1 {
            self.check_after_more_appends(disk, wal, model, point, context);
        }
    }

    /// Appends to a recovered log, and checks that the entries survive another power cut.
    fn check_after_more_appends(
        &self,
        disk: &Sim,
        wal: Wal,
        model: &Model,
        point: u64,
        context: &dyn Fn() -> String,
    ) {
        let mut model = model.clone();
        let words = |text: &str, count| Step::Append(vec![text.as_bytes().into(); count]);
        for step in [words("after", 3), Step::Maintain, words("", 1)] {
            let after = model.after(&step, wal.bounds());
            apply(&wal, &step)
                .unwrap_or_else(|error| panic!("{}, appending: {error:?}", context()));
            model = after;
        }
        drop(wal);
        disk.crash(point);
        let opened = open(disk.clone(), &self.options);
        let (wal, recovery) = opened.unwrap_or_else(|error| panic!("{}: {error:?}", context()));
        assert_eq!(recovery.end, End::Clean, "{}, reopened", context());
        Model::find(&[model], &wal, &format!("{}, reopened", context()));
    }
}

fn name(step: &Step) -> String {
    match step {
        Step::Append(entries) => format!("append {}", entries.len()),
        Step::Push(entries) => format!("push {}", entries.len()),
        other => format!("{other:?}"),
    }
}

fn hash(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
