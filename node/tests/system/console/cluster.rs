//! Consoles of a follower, of a member without a quorum, and in a live migration.

use revd_api::revdpb::CutoverRequest;
use revd_api::revdpb::migration_client::MigrationClient;

use super::*;

#[tokio::test]
async fn a_follower_reports_on_its_peers_and_forwards_a_leadership_transfer() {
    let (mut cluster, consoles) = start::<3>(&[WRITES, "--election-timeout=3000"]).await;
    let leader = cluster.leader().await;
    let (follower, target) = ((leader + 1) % 3, (leader + 2) % 3);
    let id = format!("{:x}", cluster.id(target).await);
    enable_auth(&mut cluster).await;
    consoles[follower].wait_for("session", "login").await;
    let root = consoles[follower].log_in("root").await;
    let overview = root.call("cluster", json!({})).await;
    for n in 0..3 {
        assert_eq!(overview["members"][n]["version"], env!("CARGO_PKG_VERSION"), "{overview}");
    }
    root.call("transfer-leadership", json!({ "member": id })).await;
    let line = audited(cluster.server(leader), "root", "PeerMoveLeader", "done").await;
    assert_eq!(line["subject"], id);
    let overview = root.call("cluster", json!({})).await;
    let member = overview["members"].as_array().unwrap().iter().find(|it| it["id"] == id);
    assert_eq!(member.unwrap()["role"], "leader", "{overview}");
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn logins_and_reads_work_without_a_quorum_and_after_a_restart() {
    let (mut cluster, [console, _]) = start(&[WRITES]).await;
    console.create("app/k").await;
    enable_auth(&mut cluster).await;
    cluster.kill(1);
    for restarts in [false, true] {
        if restarts {
            cluster.server(0).signal(rustix::process::Signal::TERM);
            cluster.server(0).ended().await;
            cluster.start_member_with(0, &["--heartbeat-interval=20", "--election-timeout=100"]);
            console.wait_for("session", "login").await;
        }
        let ada = console.log_in("ada").await;
        ada.wait_for("session", "\"hasLeader\":false").await;
        assert_eq!(ada.call("get", json!({ "key": "app/k" })).await["value"], "dg==");
        assert_eq!(ada.call("list", json!({ "prefix": "" })).await["total"], 1);
        assert_eq!(ada.call("cluster", json!({})).await["result"], "critical");
    }
}

#[tokio::test]
async fn the_source_of_a_live_migration_decides_until_cutover() {
    let (mut source, [at_source]) = start(&[]).await;
    let channel = enable_auth(&mut source).await;
    let password = source.members[0].dir.join("password");
    std::fs::write(&password, PASSWORD).unwrap();
    let (mut cluster, [console]) = start(&[
        &format!("--follow={}", source.server(0).client_url),
        &format!("--follow-password-file={}", password.display()),
        "--follow-user=root",
        WRITES,
    ])
    .await;
    console.expect(401, "cluster", json!({})).await;
    let (root, ada) = (console.log_in("root").await, console.log_in("ada").await);
    root.wait_for("migration", "in-sync").await;
    ada.create("app/k").await;
    at_source.log_in("ada").await.call("get", json!({ "key": "app/k" })).await;
    ada.expect(403, "get", json!({ "key": "other" })).await;

    let delete = as_root(&channel, pb::AuthUserDeleteRequest { name: "ada".into() }).await;
    AuthClient::new(channel.clone()).user_delete(delete).await.unwrap();
    ada.expect(401, "charts", json!({})).await;

    let cutover = as_root(&channel, CutoverRequest::default()).await;
    MigrationClient::new(cluster.connect(0).await).cutover(cutover).await.unwrap();
    root.expect(401, "session", json!({})).await;
    console.log_in("root").await.call("get", json!({ "key": "app/k" })).await;
}
