//! Applies the same random operations to an etcd cluster and a revd cluster. Wherever etcd ends
//! healthy with all acknowledged writes, revd must too.
//!
//! There is one exception. If neither the member list nor its flags connect a member at a new
//! address with its peers, revd waits for `member update`. It may be a copy, whose votes would let
//! the original's cluster lose acknowledged writes. The only voter continues instead, but without
//! its learner, whose log a copy would replace with its own writes.

mod deployment;
mod steps;

use std::time::Duration;

use revd_requires::requires;
use revd_sim::Chance;

use self::deployment::Deployment;
use self::steps::{Listed, Step, Tool, Update};
use crate::faults::{seed, variable};
use crate::support::cluster::WAIT_TIMEOUT;
use crate::support::etcds::Release;

const STEPS: usize = 6;

/// Many operations leave etcd unhealthy for good, which ends their sequence.
const ETCD_TIMEOUT: Duration = Duration::from_secs(15);

fn revd(has_wal_dir: bool) -> Deployment {
    let [server, tool] = [env!("CARGO_BIN_EXE_revd"), env!("CARGO_BIN_EXE_revctl")];
    Deployment::new(server.into(), tool.into(), has_wal_dir, WAIT_TIMEOUT)
}

/// Returns the number of steps that both have survived.
async fn compare(seed: u64) -> Result<usize, String> {
    let mut rng = Chance::new(seed);
    let ([server, tool], has_wal_dir) =
        (["etcd", "etcdutl"].map(|it| Release::Newest.program(it)), rng.one_in(3));
    let (mut etcd, mut revd) =
        (Deployment::new(server, tool, has_wal_dir, ETCD_TIMEOUT), revd(has_wal_dir));
    revd.confirms_moves = true;
    let mut steps = vec![Step::RestartAll];
    loop {
        let step = steps[steps.len() - 1];
        if let Err(why) = etcd.run(step).await {
            println!("seed {seed}: etcd fails after {steps:?}: {}", why.lines().next().unwrap());
            return Ok(steps.len().saturating_sub(2));
        }
        revd.run(step).await.map_err(|why| format!("seed {seed}: after {steps:?}: {why}"))?;
        if steps.len() > STEPS {
            println!("seed {seed}: both pass {steps:?}");
            return Ok(STEPS);
        }
        steps.push(Step::draw(&mut rng, &revd));
    }
}

fn compare_all(seeds: std::ops::Range<u64>, jobs: usize) {
    let work = |job| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let run =
            |seed| runtime.block_on(compare(seed)).inspect_err(|why| println!("FAILED {why}"));
        Vec::from_iter(seeds.clone().skip(job).step_by(jobs).map(run))
    };
    let results = std::thread::scope(|scope| {
        let threads = Vec::from_iter((0..jobs).map(|job| scope.spawn(move || work(job))));
        Vec::from_iter(threads.into_iter().flat_map(|thread| thread.join().unwrap()))
    });
    let steps: usize = results.iter().flatten().sum();
    println!("{} seeds have compared {steps} steps", results.len());
    assert!(results.iter().all(Result::is_ok), "repeat one with SEED and REVD_OPERATIONS_SEEDS=1");
    assert!(steps >= results.len(), "etcd has failed too early for a comparison");
}

#[requires(newest_etcd)]
#[test]
fn revd_survives_the_operations_that_etcd_does() {
    compare_all(0..3, 3);
}

#[requires(newest_etcd)]
#[test]
#[ignore = "long tier: cargo xtask long operations"]
fn revd_survives_many_random_operations_that_etcd_does() {
    let (first, count) = (seed(), variable("REVD_OPERATIONS_SEEDS").unwrap_or(200));
    compare_all(first..first + count, 4);
}

async fn survives(has_wal_dir: bool, steps: &[Step]) {
    let mut revd = revd(has_wal_dir);
    for step in [Step::RestartAll].iter().chain(steps) {
        revd.run(*step).await.unwrap_or_else(|why| panic!("{step:?}: {why}"));
    }
}

#[tokio::test]
async fn a_member_that_lists_only_itself_moves_whenever_the_list_is_updated() {
    let steps = [(0, Update::Before), (1, Update::WhileStopped), (2, Update::After)];
    survives(false, &steps.map(|(n, update)| Step::Move(n, update, Some(Listed::Itself)))).await;
}

#[tokio::test]
async fn host_names_and_stale_lists_eject_no_member() {
    let stale = Step::List(2, Listed::Others);
    survives(
        false,
        &[Step::HostNames(0), Step::HostNames(1), Step::Revert, stale, Step::RestartAll],
    )
    .await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn both_directories_can_be_moved_and_copied() {
    survives(true, &Tool::ALL.map(|tool| Step::Relocate(0, tool))).await;
}

#[tokio::test]
async fn the_only_voter_moves_with_stale_flags_and_gets_its_learner_back_as_advised() {
    let mut revd = revd(false);
    revd.confirms_moves = true;
    let (add, stale) = (Step::Add { is_learner: true }, Some(Listed::Others));
    for step in [Step::RestartAll, Step::Force(0), add, Step::Move(0, Update::Never, stale)] {
        revd.run(step).await.unwrap_or_else(|why| panic!("{step:?}: {why}"));
    }
    let log = revd.nodes[0].process.as_ref().unwrap().read_log();
    assert!(log.contains("remove each learner, and add it again"), "{log}");
}
