//! Checks that the work of each call grows no faster than its job, and that no turn is long.
//!
//! Each case runs on two servers. The second has four times as much of everything (`world.rs`), so
//! a cost that is the product of any two sizes grows 16-fold. Work is counted in the units of
//! `revd_mvcc::internal::work`, which do not depend on the machine's load.
//!
//! `CASES=TEXT` runs only the cases whose titles contain the text, and `--nocapture` shows the
//! figures.

/// A row of a table of cases. The body must call [`World::measure`] once, and check the results.
macro_rules! case {
    ($method:literal, $situation:literal, $job:ident, |$world:ident| $body:expr) => {
        super::Case {
            method: $method,
            situation: $situation,
            job: super::Job::$job,
            run: |$world| Box::pin(async move { $body }),
        }
    };
    ($method:literal, $situation:literal, $job:ident, $function:ident) => {
        case!($method, $situation, $job, |world| $function(world).await)
    };
}

mod auth;
mod client;
mod cluster;
mod http;
mod keys;
mod leases;
mod meter;
mod queues;
mod watches;
mod world;

use std::collections::BTreeSet;
use std::pin::Pin;

use revd_server::internal::Traffic;

use world::World;

/// The bound that `docs/internals/threads.md` states.
const TURN_UNITS_MAX: u64 = 32_768;

/// How much two measurements of the same work may differ, because each thread reports in steps.
const NOISE_UNITS: u64 = 1_024;

/// How the work that a case asks for grows when all sizes are multiplied by four.
#[derive(Clone, Copy, Debug)]
enum Job {
    /// Not at all, or logarithmically.
    Constant,
    /// At most fourfold. The server may find a shorter way.
    AtMostLinear,
    /// Fourfold.
    Linear,
    /// 16-fold, such as every event for every watcher.
    Product,
}

impl Job {
    /// The limits lie between the job's growth and that of the next kind. A linear read may grow
    /// eightfold, if only the large one has to be repeated in a longer class.
    fn check(self, small: u64, large: u64) -> Result<(), &'static str> {
        let (factor_max, must_grow) = match self {
            Self::Constant => (2, false),
            Self::AtMostLinear => (10, false),
            Self::Linear => (10, true),
            Self::Product => (40, true),
        };
        if large > factor_max * small + NOISE_UNITS {
            return Err("the work grows faster than the job");
        }
        if must_grow && large < small + NOISE_UNITS {
            return Err("the work is not counted; call `work::add` in its loop");
        }
        Ok(())
    }
}

struct Case {
    /// `Service/Method`, or the path of an HTTP request.
    method: &'static str,
    situation: &'static str,
    job: Job,
    run: for<'a> fn(&'a mut World) -> Pin<Box<dyn Future<Output = ()> + 'a>>,
}

/// In the order in which they run. Cases that add to the history come after those that read it.
fn cases() -> impl Iterator<Item = &'static Case> {
    let tables = [
        cluster::CASES,
        keys::READS,
        http::CASES,
        watches::CASES,
        leases::CASES,
        queues::CASES,
        keys::WRITES,
        auth::CASES,
    ];
    tables.into_iter().flatten()
}

/// Runs a case, and returns its work and the longest turn.
async fn run(case: &Case, world: &mut World) -> (u64, u64) {
    let calls = world.meter.calls(case.method).await;
    (case.run)(world).await;
    let is_called = calls.is_none() || world.meter.calls(case.method).await > calls;
    assert!(is_called, "a case of {} does not call it", case.method);
    (world.meter.take_units(), world.meter.longest_turn().await)
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn work_grows_no_faster_than_the_job_and_no_turn_is_long() {
    let (mut small, mut large) = tokio::join!(World::build(1), World::build(4));
    let (selected, mut failures) = (std::env::var("CASES").unwrap_or_default(), Vec::new());
    for case in cases() {
        let title = format!("{} {}", case.method, case.situation).trim_end().to_owned();
        if !title.contains(&selected) {
            continue;
        }
        let ((before, small_turn), (after, large_turn)) =
            tokio::join!(run(case, &mut small), run(case, &mut large));
        let (job, turn) = (case.job, small_turn.max(large_turn));
        let figures = format!("{title}: {job:?}, {before} -> {after} units, longest turn {turn}");
        println!("{figures}");
        let mut faults = Vec::from_iter(job.check(before, after).err());
        if turn > TURN_UNITS_MAX {
            faults.push("a turn is too long");
            // The gauge never falls, so it would blame all later cases.
            tokio::join!(small.restart(), large.restart());
        }
        if !faults.is_empty() {
            failures.push(format!("{figures}: {}", faults.join("; ")));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn every_grpc_method_has_a_case() {
    let tested: BTreeSet<String> = cases()
        .filter(|case| !case.method.starts_with('/'))
        .map(|case| client::path(case.method).to_string())
        .collect();
    let traffic = Traffic::default();
    let served = traffic.methods().map(|method| format!("/{}/{}", method.service, method.name));
    let missing: Vec<_> = served.filter(|path| !tested.contains(path)).collect();
    assert!(missing.is_empty(), "add cases for these methods to system/growth: {missing:?}");
}

#[test]
fn each_job_rejects_the_growth_of_the_next_one() {
    let accepts = |job: Job| [1, 4, 16, 64].map(|factor| job.check(5_000, factor * 5_000).is_ok());
    assert_eq!(accepts(Job::Constant), [true, false, false, false]);
    assert_eq!(accepts(Job::AtMostLinear), [true, true, false, false]);
    assert_eq!(accepts(Job::Linear), [false, true, false, false]);
    assert_eq!(accepts(Job::Product), [false, true, true, false]);
}
