//! Copies and moves of whole clusters, with and without self-managed membership.

use revd_requires::requires;

use super::Pods;
use crate::support::cluster::{get, put_with_retry};
use crate::support::etcds::last_release;
use crate::support::http::Request;

const OTHER_DIRECTORY: &str = "was copied, moved";

async fn owner(pods: &mut Pods, n: usize) -> Option<String> {
    get(&mut pods.cluster.kv(n).await, "owner", false).await
}

/// The copy has the same secret, and starts while one member of the original is down.
async fn a_copy_stays_apart_from_its_original(is_self_managed: bool) {
    let (mut original, mut copy) = (Pods::three(is_self_managed), Pods::three(is_self_managed));
    let members = original.found().await;
    original.stop(0..3);
    (0..3).for_each(|n| copy.mount_copy(n, &original.data(n)));
    let earlier_log = original.cluster.members[0].read_log().len();
    original.start(0..2);
    // As after growing a cluster with `member add`.
    let first = &mut copy.cluster.members[0];
    first.initial_cluster = format!("m0={}", first.peer_url());
    put_with_retry(&mut original.cluster.kv(0).await, "owner", "original").await;

    copy.start([2]);
    copy.is_not_ready(2, if is_self_managed { "waiting for members 0, 1" } else { "" }).await;
    copy.shows(2, "/livez", 200, "ok").await;
    copy.start(0..2);
    copy.registers_urls().await;
    copy.has(2, "k").await;
    assert_eq!(owner(&mut copy, 2).await, None);
    put_with_retry(&mut copy.cluster.kv(2).await, "owner", "copy").await;
    let connected = format!(r#"with remote peer","remote-peer-id":"{:x}""#, members[2].id);
    assert!(!original.cluster.members[0].read_log()[earlier_log..].contains(&connected));

    // Nor can one of its volumes return.
    copy.stop([2]);
    original.mount_copy(2, &copy.data(2));
    original.start([2]);
    original.cluster.server(2).logs(OTHER_DIRECTORY).await;
    original
        .is_not_ready(2, if is_self_managed { "empty the data directory of m2" } else { "" })
        .await;
    assert_eq!(owner(&mut original, 0).await.as_deref(), Some("original"));
    assert_eq!(original.cluster.list(0).await.len(), 3);

    // That attempt has not harmed the volume.
    original.stop([2]);
    copy.mount_copy(2, &original.data(2));
    copy.start([2]);
    assert_eq!(owner(&mut copy, 2).await.as_deref(), Some("copy"));
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_self_managed_copy_stays_apart_from_its_original() {
    a_copy_stays_apart_from_its_original(true).await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_copy_with_its_own_initial_cluster_stays_apart_from_its_original() {
    a_copy_stays_apart_from_its_original(false).await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_volume_that_was_copied_later_than_the_others_recovers_from_them() {
    let (mut original, mut copy) = (Pods::new(3, 3), Pods::new(3, 3));
    original.found().await;
    let leader = original.cluster.leader().await;
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    for n in followers {
        original.stop([n]);
        copy.mount_copy(n, &original.data(n));
        original.start([n]);
        original.settle(3).await;
    }
    put_with_retry(&mut original.cluster.kv(leader).await, "owner", "original").await;
    original.stop(followers.into_iter().chain([leader]));
    copy.mount_copy(leader, &original.data(leader));
    copy.start(followers);
    put_with_retry(&mut copy.cluster.kv(followers[0]).await, "owner", "copy").await;
    copy.start([leader]);
    copy.cluster.server(leader).logs("was copied later").await;
    copy.settle(3).await;
    assert_eq!(owner(&mut copy, leader).await.as_deref(), Some("copy"));
}

async fn members_exchange_their_addresses(is_self_managed: bool) {
    let mut pods = Pods::three(is_self_managed);
    pods.found().await;
    pods.stop(0..3);
    let ports: Vec<_> = pods.cluster.members.iter().map(|it| it.ports).collect();
    (0..3).for_each(|n| pods.cluster.members[n].ports = ports[(n + 1) % 3]);
    let urls: Vec<String> = pods.cluster.members.iter().map(|it| it.peer_url()).collect();
    match is_self_managed {
        true => pods.cluster.flags[1] = format!("--cluster-peers={}", urls.join(",")),
        false => pods.cluster.update_initial_cluster(),
    }
    pods.start(0..3);
    pods.registers_urls().await;
    pods.has(2, "k").await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn members_that_have_exchanged_their_addresses_find_each_other() {
    tokio::join!(members_exchange_their_addresses(true), members_exchange_their_addresses(false));
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_member_keeps_its_data_when_the_others_were_emptied_and_have_founded_again() {
    let mut pods = Pods::three(false);
    pods.found().await;
    pods.has(0, "k").await;
    pods.stop(0..3);
    (1..3).for_each(|n| std::fs::remove_dir_all(pods.data(n)).unwrap());
    pods.start(1..3);
    put_with_retry(&mut pods.cluster.kv(1).await, "owner", "empty pair").await;
    pods.start([0]);
    pods.cluster.server(0).logs(OTHER_DIRECTORY).await;
    pods.has(0, "k").await;
    assert_eq!(pods.cluster.status(0).await.leader, 0);
}

#[tokio::test]
async fn an_empty_member_of_another_deployment_at_a_members_address_replaces_nobody() {
    let (mut pods, mut other) = (Pods::new(3, 3), Pods::new(3, 3));
    let before = pods.found().await;
    pods.stop([2]);
    let address = format!("--listen-peer-urls={}", pods.cluster.members[2].peer_url());
    other.cluster.start_member_with(2, &[&address]);
    let leader = pods.cluster.leader().await;
    pods.shows(leader, "/readyz?verbose", 200, "belong to different deployments").await;
    other.stop([2]);
    pods.start([2]);
    assert_eq!(pods.settle(3).await, before);
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn of_two_processes_with_one_members_data_the_later_one_stays_out() {
    let (mut pods, mut clone) = (Pods::three(false), Pods::three(false));
    let before = pods.found().await;
    pods.stop([2]);
    clone.mount_copy(2, &pods.data(2));
    pods.start([2]);
    pods.settle(3).await;
    let listed = format!("--initial-cluster={}", pods.cluster.members[2].initial_cluster);
    clone.cluster.start_member_with(2, &[&listed]);
    clone.cluster.server(2).logs("two running processes have the data of one member").await;

    // With member 1 down, this write needs the original.
    pods.stop([1]);
    pods.put("later").await;
    pods.has(2, "later").await;
    assert_eq!(get(&mut clone.cluster.kv(2).await, "later", true).await, None);
    pods.start([1]);

    // Nor does the clone take the original's place while that restarts.
    clone.cluster.server(2).logs("stays out of the cluster until it is restarted").await;
    pods.stop([2]);
    pods.put("last").await;
    pods.start([2]);
    pods.has(2, "last").await;
    assert_eq!(pods.settle(3).await, before);
    assert!(clone.cluster.server(2).is_alive());
}

/// Restarts one member at a time. Each must form a quorum with every other member.
async fn roll(pods: &mut Pods, restart: impl Fn(&mut Pods, usize)) {
    for n in 0..3 {
        pods.stop([n]);
        restart(pods, n);
        pods.shows(n, "/readyz", 200, "ok").await;
        let (next, other) = ((n + 1) % 3, (n + 2) % 3);
        pods.cluster.server(other).signal(rustix::process::Signal::STOP);
        put_with_retry(&mut pods.cluster.kv(next).await, "owner", &n.to_string()).await;
        pods.cluster.server(other).signal(rustix::process::Signal::CONT);
    }
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn the_secret_can_change_one_member_at_a_time_and_a_stranger_is_rejected() {
    let mut pods = Pods::new(3, 3);
    let before = pods.found().await;
    let flag = format!("--cluster-secret-file={}", pods.write("new secret", "other"));
    roll(&mut pods, |pods, n| pods.cluster.start_member_with(n, &[&flag])).await;
    assert_eq!(pods.settle(3).await, before);
    let removal = Request::post(&format!("/members/remove/{}", before[2].id), "");
    assert_eq!(Pods::request(pods.cluster.members[0].ports.1, &removal).await.unwrap().0, 401);
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_cluster_becomes_self_managed_and_back_one_member_at_a_time() {
    let mut pods = Pods::new(3, 3);
    let flags = std::mem::take(&mut pods.cluster.flags);
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let before = pods.found().await;
    roll(&mut pods, |pods, n| pods.cluster.start_member_with(n, &flags)).await;
    roll(&mut pods, |pods, n| pods.start([n])).await;
    assert_eq!(pods.settle(3).await, before);
}

#[requires(last_release)]
#[tokio::test]
async fn a_self_managed_cluster_is_upgraded_and_rolled_back_one_member_at_a_time() {
    let mut pods = Pods::new(3, 3);
    (0..3).for_each(|n| pods.cluster.start_program(n, last_release()));
    let before = pods.settle(3).await;
    roll(&mut pods, |pods, n| pods.start([n])).await;
    roll(&mut pods, |pods, n| pods.cluster.start_program(n, last_release())).await;
    assert_eq!(pods.settle(3).await, before);
}
