//! Randomized migration tests: etcd clusters go through random histories, and are then migrated
//! with and without operator mistakes.
//!
//! A run must end with equal data or, after a mistake, with a clear error. The seed determines the
//! migration method, the mistake, the events and the requests, but not the timing. `SEED=n` repeats
//! a run, and `REVD_MIGRATION_SEEDS=n` runs the first n seeds of each release.
//! `REVD_MIGRATION_PLAN=InPlace` keeps only the seeds whose plan has that text in its name.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use revd_requires::requires;
use revd_sim::{Chance, Counts};

use super::group::{STEPS, step};
use super::history::{Event, Source};
use super::{in_place, live, restore};
use crate::support::etcds::Minor;

/// The number of seeds for each of the four releases.
const LONG_TIER_SEEDS: u64 = 50;

/// Runs mostly wait for elections and syncs.
const CONCURRENT_RUNS: usize = 4;

/// A migration method, and the operator's mistake, if any.
#[derive(Clone, Copy, Debug)]
enum Plan {
    InPlace(Option<in_place::Mistake>),
    Restore(Option<restore::Mistake>),
    Follow(Option<live::Mistake>),
}

/// Consecutive seeds cycle through these plans.
const PLANS: [Plan; 25] = [
    Plan::InPlace(None),
    Plan::Restore(None),
    Plan::Follow(None),
    Plan::InPlace(Some(in_place::Mistake::Interrupted)),
    Plan::Restore(Some(restore::Mistake::OlderSnapshot)),
    Plan::Follow(Some(live::Mistake::MissingFlag)),
    Plan::InPlace(Some(in_place::Mistake::WrongDataDir)),
    Plan::Restore(Some(restore::Mistake::Interrupted)),
    Plan::Follow(Some(live::Mistake::Interrupted)),
    Plan::InPlace(Some(in_place::Mistake::WrongWalDir)),
    Plan::Restore(Some(restore::Mistake::UsedDirectory)),
    Plan::Follow(Some(live::Mistake::OtherSource)),
    Plan::InPlace(Some(in_place::Mistake::ForgottenMember)),
    Plan::Restore(Some(restore::Mistake::TruncatedFile)),
    Plan::Follow(Some(live::Mistake::ChangedSource)),
    Plan::InPlace(Some(in_place::Mistake::SmallQuota)),
    Plan::Restore(Some(restore::Mistake::OnlyOneRestored)),
    Plan::Follow(Some(live::Mistake::UsedDirectory)),
    Plan::InPlace(None),
    Plan::Restore(Some(restore::Mistake::SmallQuota)),
    Plan::Follow(Some(live::Mistake::SmallQuota)),
    Plan::InPlace(None),
    Plan::Follow(None),
    Plan::Follow(Some(live::Mistake::SmallRequests)),
    Plan::InPlace(None),
];

const fn plan_of(seed: u64) -> Plan {
    PLANS[(seed % PLANS.len() as u64) as usize]
}

async fn run_seed(release: Minor, seed: u64) -> Counts {
    let mut rng = Chance::new(seed.wrapping_mul(10).wrapping_add(release.0));
    let size = rng.pick(&[1, 3, 3]);
    let mut source = Source::start(release, size, rng).await;
    for _ in 0..source.rng.between(1, 3) {
        let event = source.rng.pick(&Event::ALL);
        if event == Event::AddVoter && source.group.voters().len() > 3 {
            source.happen(Event::RemoveMember).await;
        }
        source.happen(event).await;
        // Later writes heal much of what an event leaves in the files.
        let count = source.rng.pick(&[0, 5, 30]);
        source.write(count).await;
    }
    migrate(source, plan_of(seed)).await
}

async fn migrate(mut source: Source, plan: Plan) -> Counts {
    step(format!("{plan:?}"));
    let error = match plan {
        Plan::InPlace(mistake) => in_place::migrate(&mut source, mistake).await,
        Plan::Restore(mistake) => restore::migrate(&mut source, mistake).await,
        Plan::Follow(mistake) => live::migrate(&mut source, mistake).await,
    };
    if let Some(error) = &error {
        step(format!("the operator sees: {error}"));
        let is_by_the_book =
            matches!(plan, Plan::InPlace(None) | Plan::Restore(None) | Plan::Follow(None));
        assert!(!is_by_the_book, "an error without a mistake: {error}");
    }
    let result = if error.is_some() { "an error" } else { "equal data" };
    source.counts.add(format!("{plan:?}: {result}"), 1);
    source.counts
}

/// Runs the cases, several at a time, and reports all that fail.
fn run_all<C: Copy + Sync>(
    cases: &[C],
    name: impl Fn(C) -> String + Sync,
    run: impl AsyncFn(C) -> Counts + Sync,
) {
    // The clusters of concurrent tests would only slow each other down.
    static ONE_TEST: Mutex<()> = Mutex::new(());
    let _guard = ONE_TEST.lock();
    let (next, counts, failed) = (AtomicUsize::new(0), Mutex::default(), Mutex::new(Vec::new()));
    let work = || {
        while let Some(&case) = cases.get(next.fetch_add(1, Ordering::Relaxed)) {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let result = catch_unwind(AssertUnwindSafe(|| runtime.unwrap().block_on(run(case))));
            step("end");
            let steps = STEPS.take();
            match result {
                Ok(more) if cases.len() > 1 => *counts.lock() += more,
                Ok(_) => println!("{steps}"),
                Err(panic) => {
                    let why = panic.downcast_ref::<String>().map_or("", String::as_str);
                    println!("{} has failed: {why}\n{steps}", name(case));
                    failed.lock().push(name(case));
                }
            }
        }
    };
    std::thread::scope(|scope| (0..CONCURRENT_RUNS).for_each(|_| _ = scope.spawn(work)));
    let (counts, failed): (Counts, _) = (counts.into_inner(), failed.into_inner());
    println!("{} runs:\n{counts}", cases.len());
    assert!(failed.is_empty(), "{} of {} runs have failed: {failed:?}", failed.len(), cases.len());
}

fn run_seeds(release: Minor, standard_tier: &[u64]) {
    let variable = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect(name));
    let long_tier = (revd_sim::sample(2) == 1).then_some(LONG_TIER_SEEDS);
    let mut seeds = match (variable("SEED"), variable("REVD_MIGRATION_SEEDS").or(long_tier)) {
        (Some(seed), _) => vec![seed],
        (None, Some(count)) => (0..count).collect(),
        (None, None) => standard_tier.to_vec(),
    };
    if let Ok(text) = std::env::var("REVD_MIGRATION_PLAN") {
        seeds.retain(|seed| format!("{:?}", plan_of(*seed)).contains(&text));
    }
    let name = |seed| format!("etcd 3.{} SEED={seed}", release.0);
    run_all(&seeds, name, async |seed| run_seed(release, seed).await);
}

/// Imports the directories right after each of the events, which a random history seldom does.
fn import_after_events(release: Minor) {
    let rare = [Event::CatchUp, Event::ForceNewCluster, Event::RejectedChanges, Event::Restore];
    let events: &[Event] = if revd_sim::sample(2) == 1 { &Event::ALL } else { &rare };
    let name = |event| format!("etcd 3.{} after {event:?}", release.0);
    run_all(events, name, async |event: Event| {
        let mut source = Source::start(release, event.voters(), Chance::new(event as u64)).await;
        source.happen(event).await;
        migrate(source, Plan::InPlace(None)).await
    });
}

#[requires(etcd)]
#[test]
fn random_migrations_from_etcd_3_4() {
    run_seeds(Minor(4), &[1, 2, 3, 5]);
}

#[requires(older_etcds)]
#[test]
#[ignore = "long tier: cargo xtask long migration"]
fn random_migrations_from_etcd_3_5() {
    run_seeds(Minor(5), &[0, 1, 2]);
}

#[requires(older_etcds)]
#[test]
#[ignore = "long tier: cargo xtask long migration"]
fn random_migrations_from_etcd_3_6() {
    run_seeds(Minor(6), &[0, 1, 2]);
}

#[requires(newest_etcd)]
#[test]
fn random_migrations_from_etcd_3_7() {
    run_seeds(Minor(7), &[0, 2, 4, 6]);
}

#[requires(etcd)]
#[test]
fn directories_of_etcd_3_4_are_imported_after_each_event() {
    import_after_events(Minor(4));
}

#[requires(older_etcds)]
#[test]
#[ignore = "long tier: cargo xtask long migration"]
fn directories_of_etcd_3_5_and_3_6_are_imported_after_each_event() {
    import_after_events(Minor(5));
    import_after_events(Minor(6));
}

#[requires(newest_etcd)]
#[test]
fn directories_of_etcd_3_7_are_imported_after_each_event() {
    import_after_events(Minor(7));
}
