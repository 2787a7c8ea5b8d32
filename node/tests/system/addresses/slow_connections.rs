//! Peers behind a proxy that takes long to set up each connection.

use std::time::Duration;

use revd_api::etcdserverpb::LeaseTimeToLiveRequest;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::support::cluster::{Cluster, put_with_retry};

/// Returns the port of a proxy that connects to `port` only after `delay`.
async fn slow_proxy(port: u16, delay: Duration) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let own = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((mut near, _)) = listener.accept().await {
            tokio::spawn(async move {
                tokio::time::sleep(delay).await;
                let mut far = TcpStream::connect(("127.0.0.1", port)).await?;
                tokio::io::copy_bidirectional(&mut near, &mut far).await
            });
        }
    });
    own
}

async fn forms_a_cluster(scheme: &'static str, flag: &str, delay: Duration) {
    let mut cluster = Cluster::configure(2, scheme, &[flag]);
    for member in &mut cluster.members {
        member.peer_scheme = scheme;
        member.flags.push(format!("--listen-peer-urls={}", member.peer_url()));
        member.ports.1 = slow_proxy(member.ports.1, delay).await;
    }
    cluster.update_initial_cluster();
    cluster.start_rest().unwrap();
    for n in 0..2 {
        put_with_retry(&mut cluster.kv(n).await, "k", "v").await;
    }
    // Concurrent requests need new connections to the leader.
    let follower = 1 - cluster.leader().await;
    let (leases, mut queries) = (LeaseClient::new(cluster.connect(follower).await), JoinSet::new());
    for mut leases in vec![leases; 8] {
        let request = LeaseTimeToLiveRequest { id: 7, keys: false };
        queries.spawn(async move { leases.lease_time_to_live(request).await });
    }
    for response in queries.join_all().await {
        assert_eq!(response.unwrap().into_inner().ttl, -1);
    }
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_tls_handshake_may_take_longer_than_the_dial_timeout() {
    forms_a_cluster("https", "--peer-auto-tls", Duration::from_millis(4_000)).await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_longer_election_timeout_allows_slower_handshakes() {
    forms_a_cluster("http", "--election-timeout=6000", Duration::from_millis(5_500)).await;
}
