//! Tests that no lease expires after cutover while a client still renews it at the source cluster.

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_requires::requires;

use super::preflight::renew;
use super::*;

const TTL: i64 = 5;

async fn exists(channel: &Channel, id: i64) -> bool {
    let request = pb::LeaseTimeToLiveRequest { id, keys: false };
    let response = LeaseClient::new(channel.clone()).lease_time_to_live(request).await;
    response.unwrap().into_inner().granted_ttl > 0
}

#[requires(newest_etcd)]
#[tokio::test]
async fn renewals_at_the_source_count_until_it_stops() {
    let mut etcd = Etcd::start(Release::Newest, &[]).await;
    let mut cluster = follow(1, &[etcd.follow()]).await;
    let (direct, here) = (etcd.connect().await, cluster.connect(0).await);
    let (renewed, abandoned) = (1, 2);
    // The abandoned lease is longer, so the other one would have expired by the time it does.
    for (id, ttl) in [(renewed, TTL), (abandoned, TTL + 4)] {
        LeaseClient::new(direct.clone())
            .lease_grant(pb::LeaseGrantRequest { id, ttl })
            .await
            .unwrap();
    }
    let mut renewed_at = Instant::now();
    let client = async {
        loop {
            let sent_at = Instant::now();
            renew(direct.clone(), renewed).await;
            renewed_at = sent_at;
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
    };
    let gone = async |id| (!exists(&here, id).await).then_some(()).ok_or(format!("lease {id}"));
    let operator = async {
        cut_over(&cluster, "--force").await;
        assert!(exists(&here, abandoned).await);
        eventually(async || gone(abandoned).await).await;
    };
    tokio::select! {
        () = operator => {}
        () = client => {}
    }
    assert!(exists(&here, renewed).await);
    cluster.server(0).logs("the source cluster still runs after cutover").await;

    etcd.server = None;
    eventually(async || gone(renewed).await).await;
    assert!(renewed_at.elapsed().as_secs() >= TTL as u64, "the client still relied on its lease");
    cluster.server(0).logs("the source cluster has stopped").await;
}
