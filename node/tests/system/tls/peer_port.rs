//! Tests that with authentication enabled, the peer port accepts membership changes only from other
//! members.

use std::time::Instant;

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::cluster_client::ClusterClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_client::{Connection, Options};
use revd_requires::requires;

use crate::support::cluster::{Cluster, wait_or_fail};
use crate::support::etcds::last_release;
use crate::support::http::{Client, Request};
use crate::support::users::{PASSWORD, add_users};

const FLAGS: [&str; 3] = ["--bcrypt-cost=4", "--election-timeout=4000", "--max-learners=9"];

const LEARNER: &str = r#"{"id":4242,"peerURLs":["http://127.0.0.1:1"],"isLearner":true}"#;

async fn as_root(cluster: &mut Cluster, n: usize) -> Connection {
    let mut options = Options::new([cluster.server(n).client_url.clone()]);
    options.user = Some(("root".to_owned(), PASSWORD.to_owned()));
    let start = Instant::now();
    loop {
        match Connection::open(options.clone()).await {
            Ok(connection) => return connection,
            Err(error) => wait_or_fail(start, &tonic::Status::unavailable(error.to_string())).await,
        }
    }
}

/// Posts to a peer port with the headers that a member writes for this user.
async fn post_as(cluster: &Cluster, n: usize, user: &str, path: &str, body: &str) -> (u16, String) {
    let mut request = Request::post(path, body);
    let revision = if user.is_empty() { u64::MAX } else { 1 };
    request.headers.push(("x-revd-user".to_owned(), format!("{user:?}")));
    request.headers.push(("x-revd-auth-revision".to_owned(), revision.to_string()));
    let (head, body) = Client::new(&cluster.members[n].peer_url()).send(&request).await.unwrap();
    (head.status, String::from_utf8(body).unwrap())
}

/// Adds a learner as root through one member. Returns the number of members after that.
async fn add_learner(cluster: &mut Cluster, through: usize) -> usize {
    let mut client = ClusterClient::new(as_root(cluster, through).await);
    let peer_urls = vec![format!("http://127.0.0.1:{}", crate::support::free_port())];
    let (request, start) = (pb::MemberAddRequest { peer_urls, is_learner: true }, Instant::now());
    loop {
        match client.member_add(request.clone()).await {
            Ok(added) => return added.into_inner().members.len(),
            Err(status) => wait_or_fail(start, &status).await,
        }
    }
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn headers_that_name_root_change_nothing_unless_a_member_confirms_them() {
    let mut cluster = Cluster::start_with(3, &FLAGS);
    let leader = cluster.leader().await;
    let (follower, victim) = ((leader + 1) % 3, cluster.id((leader + 2) % 3).await);
    add_users(cluster.connect(leader).await, "ada", "a").await.unwrap();
    let (remove, promote) = (format!("/members/remove/{victim}"), "/members/promote/1");
    // The empty name with the highest revision stands for the server itself.
    for user in ["root", ""] {
        for (path, body) in [("/members/add", LEARNER), (&*remove, ""), (promote, "")] {
            let response = post_as(&cluster, leader, user, path, body).await;
            assert_eq!(response, (412, "etcdserver: permission denied\n".to_owned()), "{path}");
        }
    }
    let invalid = LEARNER.replace("http://127.0.0.1:1", "ftp://a");
    assert_eq!(post_as(&cluster, leader, "root", "/members/add", &invalid).await.0, 400);
    assert_eq!(add_learner(&mut cluster, follower).await, 4);
    for line in [
        r#""user":"root","method":"PeerMemberAdd""#,
        r#""user":"","method":"PeerMemberRemove","subject":"","outcome":"refused""#,
    ] {
        cluster.server(leader).logs(line).await;
    }
}

#[requires(last_release)]
#[tokio::test]
async fn members_of_two_releases_forward_membership_changes_to_each_other() {
    let mut cluster = Cluster::configure(3, "http", &FLAGS);
    cluster.start_program(0, last_release());
    [1, 2].into_iter().for_each(|n| cluster.start_member(n));
    let mut leader = cluster.leader().await;
    let ids = [cluster.id(0).await, cluster.id(1).await];
    add_users(cluster.connect(leader).await, "ada", "a").await.unwrap();
    for (next, through, members) in [(1, 0, 4), (0, 1, 5)] {
        let mut maintenance = MaintenanceClient::new(as_root(&mut cluster, leader).await);
        maintenance.move_leader(pb::MoveLeaderRequest { target_id: ids[next] }).await.unwrap();
        leader = next;
        assert_eq!(add_learner(&mut cluster, through).await, members);
    }
}
