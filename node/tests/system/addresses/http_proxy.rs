//! Tests peer connections through an HTTP proxy.

use revd_requires::requires;

use crate::support::cluster::{Cluster, put_with_retry};
use crate::support::reverse_proxy::ReverseProxy;
use crate::support::{free_port, scratch};

/// The nginx configuration in the documentation.
fn documented() -> String {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/guides/clustering.md");
    let page = std::fs::read_to_string(page).unwrap();
    page.split_once("```nginx\n").unwrap().1.split_once("```").unwrap().0.to_owned()
}

/// Two members that reach each other only through nginx.
async fn behind_nginx(server_block: &str) -> (Cluster, ReverseProxy, tempfile::TempDir) {
    let (mut cluster, dir, mut servers) =
        (Cluster::configure(2, "http", &[]), scratch(), String::new());
    for n in 0..2 {
        let hidden = format!("127.0.0.1:{}", free_port());
        let advertised = format!("127.0.0.1:{}", cluster.members[n].ports.1);
        servers +=
            &server_block.replace("127.0.0.1:12380", &hidden).replace("10.0.0.1:2380", &advertised);
        cluster.start_member_with(n, &[&format!("--listen-peer-urls=http://{hidden}")]);
        drop(cluster.connect(n).await);
    }
    let nginx = ReverseProxy::nginx(dir.path(), cluster.members[1].ports.1, &servers);
    (cluster, nginx, dir)
}

#[requires(nginx)]
#[tokio::test]
async fn the_documented_nginx_configuration_carries_peer_traffic() {
    let (mut cluster, _nginx, _dir) = behind_nginx(&documented()).await;
    for n in 0..2 {
        put_with_retry(&mut cluster.kv(n).await, "k", "v").await;
    }
}

#[requires(nginx)]
#[tokio::test]
async fn a_proxy_that_removes_the_upgrade_header_is_named_as_the_cause() {
    let documented = documented();
    let without: Vec<&str> = documented.lines().filter(|line| !line.contains("Upgrade")).collect();
    let (mut cluster, _nginx, _dir) = behind_nginx(&without.join("\n")).await;
    let warning = cluster.server(0).logs("without an Upgrade header").await;
    assert!(warning.contains("HTTP proxy between members must"), "{warning}");
    // The first error of this run is the peer's response, and not a refused connection.
    cluster.kill(1);
    cluster
        .start_member_with(1, &[&format!("--listen-peer-urls=http://127.0.0.1:{}", free_port())]);
    cluster.server(1).logs("400 Bad Request instead of upgrading the connection").await;
}
