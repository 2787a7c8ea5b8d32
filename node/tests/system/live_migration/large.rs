//! Tests live migration of many leases, a large deletion and the largest request, all over a single
//! watch on the source cluster.

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_api::etcdserverpb::request_op::Request as Op;
use revd_requires::requires;
use tokio::task::JoinSet;

use super::*;

const TXN_OPS: u64 = 500;
const CLIENTS: i64 = 200;

/// In the long tier, the list of leases exceeds 4 MiB, and the deletion has a million keys.
#[requires(newest_etcd)]
#[tokio::test]
async fn many_leases_a_large_deletion_and_the_largest_request_are_replicated() {
    let (leases, keys) = (400_000 / revd_sim::sample(200) as i64, 1_000_000 / revd_sim::sample(25));
    let limits = ["--max-request-bytes=10485760", "--max-txn-ops=500"];
    let mut etcd = Etcd::start(Release::Newest, &limits).await;
    let mut cluster = follow(1, &[&etcd.follow(), limits[0], limits[1]]).await;
    let (channel, mut clients) = (etcd.connect().await, JoinSet::new());
    for first in 0..CLIENTS {
        let mut client = LeaseClient::new(channel.clone());
        clients.spawn(async move {
            for n in (first..leases).step_by(CLIENTS as usize) {
                let grant = pb::LeaseGrantRequest { id: (1 << 62) + n, ttl: 3_600 };
                client.lease_grant(grant).await.unwrap();
            }
        });
    }
    clients.join_all().await;
    for first in (0..keys).step_by(TXN_OPS as usize) {
        let put = |n| pb::PutRequest { key: format!("many/{n:030}").into(), ..Default::default() };
        let op = |n| pb::RequestOp { request: Some(Op::RequestPut(put(n))) };
        let success = (first..first + TXN_OPS).map(op).collect();
        let txn = pb::TxnRequest { success, ..Default::default() };
        KvClient::new(channel.clone()).txn(txn).await.unwrap();
    }
    // etcd completes a long deletion after its request has timed out. The revision below shows it.
    let _ = etcdctl(etcd.release, &etcd.url(), "del many/ --prefix").await;
    eventually(async || etcdctl(etcd.release, &etcd.url(), "del nothing").await).await;
    etcd.put("large", &"v".repeat(10_485_000)).await;
    let output = cut_over(&cluster, "").await;
    // etcd may also have applied a put that timed out and was retried.
    let get = pb::RangeRequest { key: "large".into(), keys_only: true, ..Default::default() };
    let large = KvClient::new(channel).range(get).await.unwrap().into_inner().kvs.decode().unwrap();
    let revision = keys / TXN_OPS + 3 + large[0].version as u64;
    assert!(output.contains(&format!("completed at revision {revision}.")), "{output}");
    println!("{output}");

    let metrics = page(&etcd.url(), "/metrics").await.unwrap();
    let watches = r#"grpc_server_started_total{grpc_method="Watch",grpc_service="etcdserverpb."#;
    let line = metrics.lines().find(|line| line.starts_with(watches)).unwrap();
    // A request that times out while etcd deletes a million keys makes the leader watch again.
    let log = std::fs::read_to_string(&cluster.server(0).log).unwrap();
    let has_retried = log.contains("no response within") || log.contains("timed out");
    assert!(line.ends_with("} 1") || has_retried, "one watch brings everything: {line}\n{log}");
}
