//! The course of one case: set-up, the fault with its event, and recovery.

use std::time::{Duration, Instant};

use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::{HashKvRequest, PutRequest, RangeRequest};

use super::case::{Case, Event, Fault, LEADER, RESTARTED, Role, VOTERS};
use super::injection::{self, Injection};
use super::probes::{LEASE_TTL, Probes};
use super::runner::{CaseResult, Suite};
use super::{disruption, ensure, events, interruption, retry};
use crate::faults::cluster::Cluster;
use crate::faults::network::Network;
use crate::faults::{calls, variable};
use crate::support::cluster::WAIT_TIMEOUT;
use crate::support::disk::SmallDisk;
use crate::support::scratch;

/// The minimum for a lasting fault, so that a lease expires unless its renewals arrive.
const FAULT_DURATION_MIN: Duration = LEASE_TTL.saturating_add(Duration::from_secs(1));

/// A cluster with its clients.
pub struct Scenario<'a> {
    pub case: &'a Case,
    pub cluster: Cluster,
    pub probes: Probes,
    /// How long a condition may take while the fault lasts.
    pub timeout: Duration,
}

/// Runs a case. Panics if it cannot be set up, or if its fault has no effect.
pub async fn run(suite: Suite, case: &Case) -> CaseResult {
    let directory = scratch();
    let disk = injection::disk_for(case.fault, directory.path());
    let cluster = start_cluster(suite, case, disk.as_ref()).await;
    let timeout = if suite == Suite::Etcd { interruption::CAP } else { WAIT_TIMEOUT };
    let mut scenario = Scenario { case, cluster, probes: Probes::new(case.target()), timeout };
    let newcomer_id = events::prepare(&mut scenario).await;
    scenario.start_clients().await;

    // Dropped before the cluster, because a process cannot exit while its disk hangs.
    let mut injection = Injection::start(case, &scenario.cluster, disk.as_ref(), directory.path());
    let mut failures = Vec::new();
    if case.event == Event::Restart {
        failures.extend(events::start_again(&mut scenario).await.err());
        injection.count_from_now();
    }
    if let Err(why) = injection.wait_for_effect(&scenario.cluster).await {
        scenario.save_logs(suite);
        panic!("{why}; other failures: {failures:?}, {:?}", scenario.probes.failures());
    }
    failures.extend(events::complete(&mut scenario, newcomer_id).await.err());
    let since = injection.since();
    if let Event::Transient { seconds } = case.event {
        // A full disk is harmless until the member notices it.
        let start = if case.fault == Fault::DiskFull { Instant::now() } else { since };
        tokio::time::sleep_until((start + Duration::from_secs(seconds)).into()).await;
    } else {
        tokio::time::sleep_until((since + FAULT_DURATION_MIN).into()).await;
        failures.extend(scenario.probes.wait_for_progress(timeout).await.err());
    }
    let (interruption, client) = scenario.probes.longest_interruption(since);
    injection.end();

    // The faulty member's client learns of some disruptions only during the recovery.
    if suite != Suite::Etcd || case.is_transient() {
        failures.extend(scenario.restart_exited_members());
        failures.extend(scenario.check_recovery().await.err());
        failures.extend(scenario.check_history().await.err());
    }
    failures.extend(scenario.probes.failures());
    let (disruptions, mut tolerated) = (scenario.probes.disruptions(since), Vec::new());
    for (kind, line) in disruption::describe(&disruptions, since) {
        if kind.is_forbidden(case) { failures.push(line) } else { tolerated.push(line) }
    }
    if !failures.is_empty() || !tolerated.is_empty() || interruption >= interruption::PROMISED_MAX {
        scenario.save_logs(suite);
    }
    CaseResult {
        interruption,
        client,
        failures,
        disruptions: disruption::count(&disruptions),
        tolerated,
    }
}

/// Starts the voters, and the learner if it is to have the fault.
async fn start_cluster(suite: Suite, case: &Case, disk: Option<&SmallDisk>) -> Cluster {
    // With the default count, no checkpoint would meet the fault.
    let mut flags = vec!["--snapshot-count=50", "--max-learners=2"];
    if case.event == Event::Snapshot {
        flags.push("--snapshot-catchup-entries=10");
    }
    if case.event != Event::Membership {
        // The check would delay the set-up of learners by 5 s.
        flags.push("--strict-reconfig-check=false");
    }
    let network = Network::new(case.newcomer() + 1);
    let mut cluster = Cluster::configure(VOTERS, Some(network), Some(suite.program()), &flags);
    for n in 0..case.newcomer() {
        if n == VOTERS {
            cluster.add_learner().await;
        }
        if let Some(disk) = disk.filter(|_| n == case.target()) {
            cluster.member_mut(n).data_dir = disk.data();
        }
        cluster.start_member(n);
    }
    for n in 0..case.newcomer() {
        events::wait_until_joined(&cluster, n, WAIT_TIMEOUT).await.unwrap();
    }
    cluster
}

impl Scenario<'_> {
    /// Returns when all clients work, and the members have their roles.
    async fn start_clients(&mut self) {
        let calm = Duration::from_secs(variable("REVD_MATRIX_CALM_SECONDS").unwrap_or(0));
        self.cluster.let_lead(LEADER).await;
        tokio::time::sleep(calm).await;
        for n in self.case.healthy() {
            if self.case.event != Event::Restart || n != RESTARTED {
                self.probes.start(n, self.cluster.channel(n));
            }
        }
        if self.case.is_transient() {
            self.probes.start(self.case.target(), self.cluster.channel(self.case.target()));
        }
        self.probes.wait_for_progress(WAIT_TIMEOUT).await.unwrap();
        self.cluster.let_lead(LEADER).await;
    }

    /// Starts the members that have exited, as a service manager would. Returns a failure for each
    /// one that had no reason to exit.
    fn restart_exited_members(&mut self) -> Vec<String> {
        let mut failures = Vec::new();
        for n in 0..self.case.newcomer() {
            if !self.cluster.is_running(n) {
                if n != self.case.target() || !self.case.fault.may_exit() {
                    failures.push(format!("m{n} has exited"));
                }
                self.cluster.start_member(n);
            }
        }
        failures
    }

    /// The member that had the fault must catch up. A voter must also accept writes.
    async fn check_recovery(&self) -> Result<(), String> {
        let target = self.case.target();
        let [mut recovered, mut healthy] =
            [target, self.case.contact()].map(|n| KvClient::new(self.cluster.channel(n)));
        let revision = self.probes.watched_revision();
        let range = RangeRequest { revision, serializable: true, ..calls::all_keys() };
        retry(&format!("m{target} to recover"), WAIT_TIMEOUT, async || {
            let own = recovered.range(range.clone()).await?.into_inner().kvs;
            let expected = healthy.range(range.clone()).await?.into_inner().kvs;
            let is_equal = own.into_iter().flatten().eq(expected.into_iter().flatten());
            ensure(is_equal, "its keys differ")?;
            if self.case.role != Role::Learner {
                recovered.put(PutRequest { key: "recovered".into(), ..Default::default() }).await?;
                recovered.range(calls::all_keys()).await?;
            }
            Ok(())
        })
        .await?;
        self.probes.wait_for_progress(WAIT_TIMEOUT).await
    }

    /// Stops the clients, checks their history, and compares the voters' data.
    async fn check_history(&mut self) -> Result<(), String> {
        let channel = self.cluster.channel(self.case.contact());
        let revision = self.probes.stop_and_check(channel).await?;
        retry("equal hashes on all voters", WAIT_TIMEOUT, async || {
            let mut hashes = Vec::new();
            for n in 0..VOTERS {
                let response =
                    self.cluster.maintenance(n).hash_kv(HashKvRequest { revision }).await;
                hashes.push(response?.into_inner().hash);
            }
            ensure(hashes == [hashes[0]; VOTERS], &format!("{hashes:?} at revision {revision}"))
        })
        .await
    }

    fn save_logs(&self, suite: Suite) {
        for member in (0..self.cluster.size()).map(|n| self.cluster.member(n)) {
            let file = suite.directory(self.case).join(format!("{}.log", member.name));
            std::fs::write(file, member.read_log()).unwrap();
        }
    }
}
