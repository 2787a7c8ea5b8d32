//! The events that must complete while a fault lasts. They involve only healthy members.

use std::time::Duration;

use revd_api::etcdserverpb::cluster_client::ClusterClient;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::{
    CompactionRequest, MemberAddRequest, MemberListRequest, MemberPromoteRequest,
    MemberRemoveRequest, PutRequest, RangeRequest,
};
use tokio::net::TcpStream;
use tonic::Code;

use super::case::{Event, LEADER, RESTARTED};
use super::scenario::Scenario;
use super::{ensure, retry};
use crate::faults::calls;
use crate::faults::cluster::Cluster;
use crate::support::cluster::{WAIT_TIMEOUT, eventually};

/// The restarted member stays down for this long after the fault begins, so that it finds the
/// faulty member stuck.
const DOWNTIME: Duration = Duration::from_secs(1);

/// Prepares the event before the fault begins. Returns the id of the learner that it adds, if any.
pub async fn prepare(scenario: &mut Scenario<'_>) -> Option<u64> {
    let (case, cluster) = (scenario.case, &mut scenario.cluster);
    let id = match case.event {
        Event::Membership | Event::Snapshot => Some(cluster.add_learner().await),
        _ => None,
    };
    match case.event {
        Event::Alone | Event::Transient { .. } => {}
        Event::Restart => {
            cluster.let_lead(LEADER).await;
            cluster.stop(RESTARTED);
            write_backlog(cluster, 60).await;
        }
        Event::Membership => {
            cluster.start_member(case.newcomer());
            wait_until_joined(cluster, case.newcomer(), WAIT_TIMEOUT).await.unwrap();
        }
        // The Raft log keeps the entries of the last two checkpoints.
        Event::Snapshot => write_backlog(cluster, 200).await,
        Event::Compaction => write_backlog(cluster, 60).await,
    }
    id
}

/// Writes history for a member to catch up on, or for a compaction to remove.
async fn write_backlog(cluster: &Cluster, puts: usize) {
    let mut kv = KvClient::new(cluster.channel(LEADER));
    let put =
        PutRequest { key: "backlog".into(), value: vec![0; 8 << 10].into(), ..Default::default() };
    for _ in 0..puts {
        eventually(async || kv.put(put.clone()).await).await;
    }
}

/// Waits until a member knows a leader and has applied the entries that it knows to be committed.
pub async fn wait_until_joined(
    cluster: &Cluster,
    n: usize,
    timeout: Duration,
) -> Result<(), String> {
    retry(&format!("m{n} to join"), timeout, async || {
        let status = cluster.status(n).await.ok_or("no status")?;
        ensure(status.leader != 0, "it has no leader")?;
        ensure(status.raft_applied_index >= status.raft_index.max(1), "it is behind")
    })
    .await
}

/// Starts the member that [`prepare`] has stopped, and its clients. Returns when it listens: only
/// from then on is there a healthy majority.
pub async fn start_again(scenario: &mut Scenario<'_>) -> Result<(), String> {
    tokio::time::sleep(DOWNTIME).await;
    scenario.cluster.start_member(RESTARTED);
    let address = scenario.cluster.member(RESTARTED).client_address();
    let connect = async || Ok(TcpStream::connect(&address).await?);
    retry("the restarted member to listen", WAIT_TIMEOUT, connect).await?;
    scenario.probes.start(RESTARTED, scenario.cluster.channel(RESTARTED));
    Ok(())
}

/// Performs the event while the fault lasts.
pub async fn complete(scenario: &mut Scenario<'_>, newcomer_id: Option<u64>) -> Result<(), String> {
    match scenario.case.event {
        // A restart is complete when the restarted member's clients make progress.
        Event::Alone | Event::Restart | Event::Transient { .. } => Ok(()),
        Event::Membership => change_members(scenario, newcomer_id.expect("it was added")).await,
        Event::Snapshot => transfer_snapshot(scenario).await,
        Event::Compaction => compact(scenario).await,
    }
}

/// Changes the voters twice, and with them the size of the quorum. Then adds the learner again.
async fn change_members(scenario: &Scenario<'_>, id: u64) -> Result<(), String> {
    let mut client = ClusterClient::new(scenario.cluster.channel(scenario.case.contact()));
    // Each attempt lists the members first, because one that timed out may have succeeded.
    let list = MemberListRequest { linearizable: true };
    retry("a promotion", scenario.timeout, async || {
        let members = client.member_list(list).await?.into_inner().members;
        if !members.iter().any(|member| member.id == id && !member.is_learner) {
            client.member_promote(MemberPromoteRequest { id }).await?;
        }
        Ok(())
    })
    .await?;
    retry("a removal", scenario.timeout, async || {
        let members = client.member_list(list).await?.into_inner().members;
        if members.iter().any(|member| member.id == id) {
            client.member_remove(MemberRemoveRequest { id }).await?;
        }
        Ok(())
    })
    .await?;
    let peer_urls = vec![scenario.cluster.member(scenario.case.newcomer()).peer_url()];
    let add = MemberAddRequest { peer_urls, is_learner: true };
    retry("an addition", scenario.timeout, async || {
        let members = client.member_list(list).await?.into_inner().members;
        if !members.iter().any(|member| member.peer_urls == add.peer_urls) {
            client.member_add(add.clone()).await?;
        }
        Ok(())
    })
    .await
}

/// Starts a learner whose first entries have left the Raft log.
async fn transfer_snapshot(scenario: &mut Scenario<'_>) -> Result<(), String> {
    let (n, revision) = (scenario.case.newcomer(), scenario.probes.watched_revision());
    scenario.cluster.start_member(n);
    let mut kv = KvClient::new(scenario.cluster.channel(n));
    let range = RangeRequest { revision, serializable: true, ..calls::all_keys() };
    retry(&format!("m{n} to catch up from a snapshot"), scenario.timeout, async || {
        kv.range(range.clone()).await?;
        let log = scenario.cluster.member(n).read_log();
        ensure(log.contains("applied snapshot"), "it has caught up without a snapshot")
    })
    .await
}

/// Compacts what all watchers have received, and waits until the healthy members have done so.
async fn compact(scenario: &Scenario<'_>) -> Result<(), String> {
    let kv = |n| KvClient::new(scenario.cluster.channel(n));
    let revision = retry("a compaction", scenario.timeout, async || {
        let revision = scenario.probes.watched_revision();
        kv(scenario.case.contact()).compact(CompactionRequest { revision, physical: true }).await?;
        Ok(revision)
    })
    .await?;
    let range = RangeRequest { revision: revision - 1, ..calls::all_keys() };
    for n in scenario.case.healthy() {
        retry(&format!("m{n} to compact"), scenario.timeout, async || {
            match kv(n).range(range.clone()).await {
                Ok(_) => Err("it serves a compacted revision".into()),
                Err(status) if status.code() == Code::OutOfRange => Ok(()),
                Err(status) => Err(status.into()),
            }
        })
        .await?;
    }
    Ok(())
}
