//! Tests membership changes: members are added, removed, replaced and promoted, and no acknowledged
//! write is lost.

use std::time::Instant;

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::alarm_request::AlarmAction;
use revd_api::etcdserverpb::cluster_client::ClusterClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use tokio::task::JoinSet;

use crate::support;
use crate::support::Server;
use crate::support::cluster::{Cluster, WAIT_TIMEOUT, get, put, put_with_retry, wait_or_fail};
use crate::support::load::Load;

/// Allows a membership change right after another one, when the cluster may not be healthy yet.
const UNCHECKED: &[&str] = &["--strict-reconfig-check=false"];

const REMOVED_MESSAGE: &str = "the member has been permanently removed from the cluster";

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_cluster_grows_from_one_to_five_under_load() {
    let mut cluster = Cluster::start(1);
    put_with_retry(&mut cluster.kv(0).await, "before", "x").await;
    let load = Load::start(cluster.client_urls());
    for size in 2..=5 {
        // Go through the newest member, which forwards the change to the leader.
        let through = size - 2;
        let (n, id) = cluster.add_with_retry(through).await;
        let listed = cluster.list_local(through).await;
        let added = listed.iter().find(|member| member.id == id).expect("it is listed at once");
        assert!(added.name.is_empty() && added.client_urls.is_empty(), "not started: {added:?}");
        cluster.start_member(n);
        let mut kv = cluster.kv(n).await;
        assert_eq!(get(&mut kv, "before", false).await.as_deref(), Some("x"), "m{n}");
        assert_eq!(cluster.id(n).await, id);
        load.move_to(cluster.client_urls());
        load.more(10).await;
    }
    let listed = cluster.list(4).await;
    let mut names: Vec<_> = listed.into_iter().map(|member| member.name).collect();
    names.sort();
    assert_eq!(names, ["m0", "m1", "m2", "m3", "m4"]);
    // Five members survive the loss of any two.
    load.move_to(cluster.client_urls().split_off(2));
    cluster.kill(0);
    cluster.kill(1);
    load.more(10).await;
    load.finish(cluster.kv(3).await).await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn each_member_is_replaced_in_turn_under_load() {
    let mut cluster = Cluster::start(3);
    let load = Load::start(cluster.client_urls());
    for old in 0..3 {
        let id = cluster.id(old).await;
        let left = cluster.remove_with_retry(old + 1, id).await;
        assert_eq!(left.len(), 2);
        let (status, log) = cluster.server(old).ended().await;
        assert_eq!(status.code(), Some(0), "a removed member exits with 0:\n{log}");
        assert!(log.contains("data-dir used by this member must be removed"), "{log}");
        cluster.members[old].server = None;
        load.move_to(cluster.client_urls());
        let (new, _) = cluster.add_with_retry(old + 1).await;
        cluster.start_member(new);
        assert_eq!(get(&mut cluster.kv(new).await, "none", false).await, None);
        load.move_to(cluster.client_urls());
        load.more(10).await;
    }
    assert_eq!(cluster.list(5).await.len(), 3);
    load.finish(cluster.kv(4).await).await;
}

#[tokio::test]
async fn a_learner_is_promoted_as_soon_as_it_is_ready() {
    let mut cluster = Cluster::start_with(3, UNCHECKED);
    put_with_retry(&mut cluster.kv(0).await, "k", "v").await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let (n, id) = cluster.add(leader, true).await.expect("one learner is allowed");
    let rejected = cluster.add(leader, true).await.expect_err("only one learner is allowed");
    assert_eq!(rejected.message(), "etcdserver: too many learner members in cluster");
    let voter = cluster.id(follower).await;
    // A follower forwards a promotion to the leader.
    for through in [leader, follower] {
        for (id, text) in [
            (id, "can only promote a learner member which is in sync with leader"),
            (voter, "can only promote a learner member"),
            (7, "member not found"),
        ] {
            let status = cluster.promote(through, id).await.expect_err(text);
            assert_eq!(status.message(), format!("etcdserver: {text}"), "through m{through}");
        }
    }
    cluster.start_member(n);
    let mut learner = cluster.kv(n).await;
    assert_eq!(get(&mut learner, "k", true).await.as_deref(), Some("v"));
    let rejected = put(&mut learner, "k", "w").await.expect_err("a learner rejects writes");
    assert_eq!(rejected.message(), "etcdserver: rpc not supported for learner");
    // The learner serves clients, so it has caught up. Only a leader change can fail the promotion.
    let start = Instant::now();
    let members = loop {
        match cluster.promote(follower, id).await {
            Ok(members) => break members,
            Err(status) => wait_or_fail(start, &status).await,
        }
    };
    assert!(members.iter().all(|member| !member.is_learner), "{members:?}");
    put_with_retry(&mut learner, "k", "w").await;
    assert_eq!(get(&mut cluster.kv(leader).await, "k", false).await.as_deref(), Some("w"));
}

/// Raft allows one pending configuration change, and a leader silently drops a forwarded proposal
/// that comes too early. Followers therefore send the change to the leader as a peer RPC.
#[tokio::test]
async fn concurrent_changes_through_any_member_are_serialized() {
    let mut cluster =
        Cluster::start_with(3, &["--strict-reconfig-check=false", "--max-learners=3"]);
    put_with_retry(&mut cluster.kv(0).await, "k", "v").await;
    let mut adding = JoinSet::new();
    for n in 0..9 {
        let mut client = ClusterClient::new(cluster.connect(n % 3).await);
        let peer_urls = vec![format!("http://127.0.0.1:{}", support::free_port())];
        let add = pb::MemberAddRequest { peer_urls, is_learner: true };
        adding.spawn(async move { client.member_add(add).await });
    }
    let (mut added, mut unknown) = (Vec::new(), 0);
    while let Some(outcome) = adding.join_next().await {
        match outcome.expect("the task ends") {
            Ok(response) => added.push(response.into_inner().member.expect("a member").id),
            // The leader may be lost meanwhile.
            Err(status) if status.code() == tonic::Code::Unavailable => unknown += 1,
            Err(status) => {
                let text = "etcdserver: too many learner members in cluster";
                assert_eq!(status.message(), text, "after {}", added.len());
            }
        }
    }
    let listed = cluster.list(1).await;
    let learners: Vec<u64> = listed.iter().filter(|m| m.is_learner).map(|m| m.id).collect();
    assert!(learners.len() <= 3, "more than --max-learners: {listed:?}");
    assert!(added.iter().all(|id| learners.contains(id)), "{added:?}, {listed:?}");
    assert!(unknown > 0 || added.len() == 3, "{added:?}");

    let mut removing = JoinSet::new();
    for (n, id) in learners.into_iter().enumerate() {
        let mut client = ClusterClient::new(cluster.connect(n).await);
        let remove = pb::MemberRemoveRequest { id };
        removing.spawn(async move { client.member_remove(remove).await });
    }
    while let Some(outcome) = removing.join_next().await {
        if let Err(status) = outcome.expect("the task ends") {
            assert_eq!(status.code(), tonic::Code::Unavailable, "{status}");
            unknown += 1;
        }
    }
    assert!(unknown > 0 || cluster.list(2).await.len() == 3);
}

#[tokio::test]
async fn a_leader_promotes_learners_automatically_if_enabled() {
    let more = ["--strict-reconfig-check=false", "--experimental-promote-learners"];
    let mut cluster = Cluster::start_with(1, &more);
    put_with_retry(&mut cluster.kv(0).await, "k", "v").await;
    let (n, _) = cluster.add(0, true).await.expect("it is added");
    cluster.start_member(n);
    let mut learner = cluster.kv(n).await;
    put_with_retry(&mut learner, "k", "w").await;
    assert!(cluster.list(n).await.iter().all(|member| !member.is_learner));
}

#[tokio::test]
async fn the_leader_is_removed_and_another_takes_over() {
    let mut cluster = Cluster::start_with(3, UNCHECKED);
    let leader = cluster.leader().await;
    let other = (leader + 1) % 3;
    put_with_retry(&mut cluster.kv(other).await, "k", "v").await;
    let id = cluster.id(leader).await;
    let left = cluster.remove(leader, id).await.expect("the leader responds before it exits");
    assert!(left.iter().all(|member| member.id != id), "{left:?}");
    let (status, log) = cluster.server(leader).ended().await;
    assert_eq!(status.code(), Some(0), "{log}");
    put_with_retry(&mut cluster.kv(other).await, "k", "w").await;
    assert_eq!(cluster.list(other).await.len(), 2);
}

/// Otherwise the alarm would stay active: only the member that raised it clears it automatically.
#[tokio::test]
async fn removing_a_member_clears_its_alarm() {
    let mut cluster = Cluster::start_with(3, UNCHECKED);
    let leader = cluster.leader().await;
    let other = (leader + 1) % 3;
    let member_id = cluster.id(other).await;
    let (action, alarm) = (AlarmAction::Activate.into(), pb::AlarmType::Nospace.into());
    let mut maintenance = MaintenanceClient::new(cluster.connect(leader).await);
    let raised = maintenance.alarm(pb::AlarmRequest { action, member_id, alarm }).await;
    assert_eq!(raised.expect("the alarm is raised").into_inner().alarms.len(), 1);
    let mut kv = cluster.kv(leader).await;
    put(&mut kv, "k", "v").await.expect_err("an alarm is active");
    cluster.remove_with_retry(leader, member_id).await;
    put_with_retry(&mut kv, "k", "v").await;
}

#[tokio::test]
async fn a_removed_member_that_restarts_learns_it_and_exits() {
    let mut cluster = Cluster::start_with(3, UNCHECKED);
    put_with_retry(&mut cluster.kv(0).await, "k", "v").await;
    let leader = cluster.leader().await;
    let (gone, stays) = ((leader + 1) % 3, (leader + 2) % 3);
    let id = cluster.id(gone).await;
    // The member is down when it is removed, so it can learn that only from its peers.
    cluster.kill(gone);
    cluster.remove(stays, id).await.expect("two of three are a quorum");
    for flags in [&[][..], &["--initial-cluster-state=existing"]] {
        cluster.start_member_with(gone, flags);
        let (status, log) = cluster.server(gone).ended().await;
        assert_eq!(status.code(), Some(0), "{log}");
        assert!(log.contains(REMOVED_MESSAGE), "{log}");
    }
    put_with_retry(&mut cluster.kv(stays).await, "k", "w").await;
    let rejected = cluster.remove(leader, id).await.expect_err("it is gone already");
    assert_eq!(rejected.message(), "etcdserver: member not found");
}

/// Starts a server that must fail, and returns the last line of its log output.
async fn rejection(dir: &std::path::Path, ports: (u16, u16), flags: &[&str]) -> String {
    let command = support::revd();
    let mut server = Server::start_on(ports, command, dir, flags);
    let (status, log) = server.ended().await;
    assert_eq!(status.code(), Some(1), "{log}");
    log.lines().last().unwrap_or_default().to_owned()
}

/// Like [`rejection`], for a member that is down and has lost its data directory.
async fn rejection_without_data(cluster: &Cluster, n: usize) -> String {
    let (member, dir) = (&cluster.members[n], support::scratch());
    let identity = member.identity_flags();
    let flags: Vec<&str> = identity.iter().chain(&member.flags).map(String::as_str).collect();
    rejection(dir.path(), member.ports, &flags).await
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn common_join_mistakes_each_have_a_specific_error() {
    let mut cluster = Cluster::start_with(1, UNCHECKED);
    put_with_retry(&mut cluster.kv(0).await, "k", "v").await;
    let founder = cluster.members[0].peer_url();
    let (dir, ports) = (support::scratch(), (support::free_port(), support::free_port()));
    let own = format!("http://127.0.0.1:{}", ports.1);
    let nobody = support::free_port();
    let (n, id) = cluster.add(0, true).await.expect("a learner");
    let added = cluster.members[n].peer_url();
    for (initial, text) in [
        (format!("m0={founder},m1={added},m2={own}"), "member count is unequal"),
        (format!("m0={founder},m2={own}"), "unmatched member"),
        (format!("m0={founder},m1={added}"), "couldn't find local name"),
        (format!("m0=http://127.0.0.1:{nobody},m2={own}"), "cannot fetch cluster info"),
    ] {
        let flags =
            ["--name=m2", "--initial-cluster-state=existing", "--initial-cluster", &initial];
        let line = rejection(dir.path(), ports, &flags).await;
        assert!(line.contains(text), "{initial}: {line}");
    }
    // A member that has lost its data directory has also lost its vote and acknowledged entries.
    cluster.start_member(n);
    let start = Instant::now();
    while cluster.list(0).await.iter().any(|member| member.id == id && member.name.is_empty()) {
        assert!(start.elapsed() < WAIT_TIMEOUT, "it never starts");
    }
    cluster.kill(n);
    let line = rejection_without_data(&cluster, n).await;
    assert!(line.contains("has already been started once"), "{line}");
    let mut founders = Cluster::start(2);
    put_with_retry(&mut founders.kv(1).await, "k", "v").await;
    founders.kill(1);
    let line = rejection_without_data(&founders, 1).await;
    assert!(line.contains("has already been bootstrapped"), "{line}");
}

#[tokio::test]
async fn force_new_cluster_keeps_the_survivor_and_removes_the_others() {
    let mut cluster = Cluster::start_with(3, UNCHECKED);
    for n in 0..3 {
        put_with_retry(&mut cluster.kv(n).await, &format!("k{n}"), "v").await;
    }
    let survivor = cluster.leader().await;
    let lost = [(survivor + 1) % 3, (survivor + 2) % 3];
    let id = cluster.id(survivor).await;
    for n in lost {
        cluster.kill(n);
    }
    cluster.kill(survivor);
    cluster.start_member_with(survivor, &["--force-new-cluster"]);
    let mut kv = cluster.kv(survivor).await;
    put_with_retry(&mut kv, "k3", "v").await;
    for n in 0..4 {
        assert_eq!(get(&mut kv, &format!("k{n}"), false).await.as_deref(), Some("v"), "k{n}");
    }
    assert_eq!(cluster.id(survivor).await, id);
    assert_eq!(cluster.list(survivor).await.len(), 1);
    // The other two would be a quorum of the old cluster.
    for n in lost {
        cluster.start_member(n);
    }
    for n in lost {
        let (status, log) = cluster.server(n).ended().await;
        assert_eq!(status.code(), Some(0), "{log}");
        assert!(log.contains(REMOVED_MESSAGE), "{log}");
    }
    let (new, _) = cluster.add_with_retry(survivor).await;
    cluster.start_member(new);
    put_with_retry(&mut cluster.kv(new).await, "k4", "v").await;
    assert_eq!(cluster.list(new).await.len(), 2);
}
