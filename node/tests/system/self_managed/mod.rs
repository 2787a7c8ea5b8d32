//! Tests self-managed membership and `--root-password-file` with real processes. The simulation in
//! `revd-replica` covers the races; these tests cover the files, the messages and the restarts.

mod copies;
mod peer_port;
mod pods;
mod restores;

use std::process::{Command, Output};
use std::time::{Duration, Instant};

use revd_requires::requires;

use crate::support;
use crate::support::certificates::Authority;
use crate::support::cluster::{Cluster, WAIT_TIMEOUT, eventually, put, put_with_retry};
use crate::support::http::Request;
use crate::support::{Server, scratch};
use pods::Pods;

const REVD: &str = env!("CARGO_BIN_EXE_revd");

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn silence_founds_no_cluster_and_a_lost_volume_is_replaced() {
    let mut pods = Pods::new(3, 3);
    pods.start(0..2);
    pods.is_not_ready(0, "waiting for member 2 to respond").await;
    pods.is_not_ready(0, &pods.cluster.members[2].peer_url()).await;
    pods.shows(0, "/livez", 200, "ok").await;
    pods.cluster.server(1).logs("waiting for member 2 to respond").await;
    pods.start([2]);
    let before = pods.settle(3).await;
    pods.put("k").await;

    pods.wipe(1);
    pods.start([1]);
    let after = pods.settle(3).await;
    assert_eq!([0, 1, 2].map(|n| before[n].id == after[n].id), [true, false, true]);
    pods.has(1, "k").await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn members_beyond_the_number_of_voters_are_read_replicas() {
    let mut pods = Pods::new(3, 3);
    for (voters, roles) in [(1, "vrr"), (3, "vvv"), (2, "vvr")] {
        for n in 0..3 {
            pods.cluster.members[n].server.take().map(Server::terminate);
            pods.cluster.start_member_with(n, &[&format!("--cluster-voters={voters}")]);
        }
        pods.has_roles(roles).await;
        pods.put(roles).await;
        pods.has(2, "vrr").await;
    }
    let lost = pods.cluster.id(2).await;
    let promotion = pods.cluster.promote(0, lost).await.unwrap_err();
    assert!(promotion.message().contains("raise --cluster-voters"), "{promotion}");
    pods.wipe(2);
    pods.cluster.start_member_with(2, &["--cluster-voters=2"]);
    pods.has_roles("vvr").await;
    assert_ne!(pods.cluster.id(2).await, lost);

    // A replica that is down does not keep the number of voters from falling.
    pods.cluster.kill(2);
    for n in 0..2 {
        pods.cluster.members[n].server.take().map(Server::terminate);
        pods.cluster.start_member_with(n, &["--cluster-voters=1"]);
    }
    eventually(async || {
        let members = pods.cluster.list_local(0).await;
        let replicas = members.iter().filter(|it| it.is_read_replica).count();
        (replicas == 2).then_some(()).ok_or(format!("{members:?}"))
    })
    .await;
    pods.cluster.start_member_with(2, &["--cluster-voters=1"]);
    pods.write("size", "2");
    pods.has_roles("vr").await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn the_cluster_follows_its_size_and_a_removed_member_starts_over() {
    let mut pods = Pods::new(3, 1);
    let wal_dir = pods.cluster.members[2].dir.join("wal");
    pods.cluster.members[2].flags.push(format!("--wal-dir={}", wal_dir.display()));
    pods.start(0..3);
    pods.settle(1).await;
    pods.is_not_ready(2, "m2 is not needed").await;
    pods.put("k").await;
    pods.write("size", "3");
    let before = pods.settle(3).await;

    pods.write("size", "three");
    pods.shows(0, "/readyz?verbose", 200, "must contain only a number").await;
    pods.shows(0, "/metrics", 200, "\nrevd_membership_blocked 1\n").await;
    let report = pods.revctl(0, "doctor").unwrap_err();
    assert!(report.contains("self-managed membership is blocked at m0"), "{report}");
    while pods.cluster.leader().await != 2 {
        // An election can interrupt the transfer.
        let leader = pods.cluster.leader().await;
        let _ = pods.revctl(leader, &format!("move-leader {:x}", before[2].id));
    }
    pods.write("size", "1");
    pods.settle(1).await;
    pods.is_not_ready(2, "m2 is not needed").await;
    pods.shows(0, "/metrics", 200, "\nrevd_membership_blocked 0\n").await;
    (0..3).for_each(|n| pods.cluster.kill(n));

    pods.write("size", "3");
    pods.start([2]);
    pods.is_not_ready(2, "this member was removed from cluster").await;
    pods.shows(2, "/livez", 200, "ok").await;
    pods.start(0..2);
    pods.cluster.server(2).logs("set the data of the former member aside").await;
    let after = pods.settle(3).await;
    assert_eq!([0, 1, 2].map(|n| before[n].id == after[n].id), [true, false, false]);
    pods.has(2, "k").await;
    let aside = pods.data(2).join("member/revd.removed");
    assert!(aside.join("tree").exists() && aside.join("wal.moved").read_dir().unwrap().count() > 0);

    // A member that keeps such data can be removed again.
    pods.write("size", "2");
    pods.settle(2).await;
    pods.is_not_ready(2, "m2 is not needed").await;
    pods.write("size", "3");
    assert_ne!(pods.settle(3).await[2].id, after[2].id);

    // A sparse file stands for data that is large for its volume.
    let space = rustix::fs::statvfs(&aside).unwrap();
    let large = std::fs::File::create(aside.join("large")).unwrap();
    large.set_len(space.f_bavail * space.f_frsize / 2).unwrap();
    pods.cluster.server(2).logs("deleting the data that was set aside").await;
    pods.stop([2]);
    assert!(!aside.exists());
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn empty_members_do_not_outvote_the_data_and_only_an_operator_forces_a_cluster() {
    let mut pods = Pods::new(3, 3);
    pods.found().await;
    let stderr = |output: Output| String::from_utf8(output.stderr).unwrap();
    assert!(stderr(pods.force(0)).contains("the cluster has a leader"));
    pods.has(0, "k").await;
    (1..3).for_each(|n| pods.wipe(n));
    pods.start(1..3);
    pods.is_not_ready(0, "the cluster has lost its quorum").await;
    pods.is_not_ready(0, "m0 has the newest data").await;
    pods.is_not_ready(1, "its data is on member 0").await;
    assert!(stderr(pods.force(1)).contains("this member has no data"));

    // A request that an interrupted command has left must not take effect at a later start.
    pods.cluster.kill(0);
    std::fs::write(pods.data(0).join("force-new-cluster"), "").unwrap();
    pods.is_not_ready(1, "waiting for member 0 to respond").await;
    pods.start([0]);
    pods.is_not_ready(0, "the cluster has lost its quorum").await;

    let forced = pods.force(0);
    assert!(forced.status.success(), "{forced:?}");
    pods.settle(3).await;
    pods.has(2, "k").await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_misconfigured_process_is_reported_and_replaces_nobody() {
    let mut pods = Pods::new(3, 3);
    let before = pods.found().await;
    pods.cluster.kill(2);
    let own = pods.cluster.members[2].dir.join("own");
    std::fs::rename(pods.data(2), &own).unwrap();
    let leader = pods.cluster.leader().await;
    let (secret, size) = (pods.write("other", "other"), pods.write("two", "2"));
    for (flag, why) in [
        (format!("--cluster-secret-file={secret}"), "it has another secret"),
        (format!("--cluster-size-file={size}"), "until all members have the same size"),
        ("--name=other-1".to_owned(), "two running processes have the ordinal of"),
    ] {
        pods.cluster.start_member_with(2, &[&flag]);
        pods.is_not_ready(2, why).await;
        pods.shows(leader, "/readyz?verbose", 200, why).await;
        pods.wipe(2);
    }
    std::fs::rename(&own, pods.data(2)).unwrap();
    pods.cluster.start_member_with(2, &["--name=m1"]);
    assert!(pods.cluster.server(2).ended().await.1.contains("belongs to the member m2"));
    std::fs::rename(pods.data(2), &own).unwrap();
    let unsigned = Request::post("/revd/self-managed", [0; 64]);
    assert_eq!(Pods::request(pods.cluster.members[0].ports.1, &unsigned).await.unwrap().0, 403);

    // This volume has a quorum of its own.
    let mut other = Pods::new(1, 1);
    other.start([0]);
    other.settle(1).await;
    other.cluster.kill(0);
    std::fs::rename(other.data(0), pods.data(2)).unwrap();
    pods.start([2]);
    pods.is_not_ready(2, "m2 has the data of cluster").await;
    pods.shows(leader, "/readyz?verbose", 200, "m2 has the data of cluster").await;

    pods.wipe(2);
    std::fs::rename(own, pods.data(2)).unwrap();
    pods.start([2]);
    assert_eq!(pods.settle(3).await, before);

    // The command is rejected until all members have been connected for a while.
    let (start, url) = (Instant::now(), other.cluster.members[0].peer_url());
    while let Err(error) = pods.revctl(0, &format!("member add extra --peer-urls={url}")) {
        assert!(start.elapsed() < WAIT_TIMEOUT, "{error}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let leader = pods.cluster.leader().await;
    pods.shows(leader, "/readyz?verbose", 200, "has no name with an ordinal").await;
}

#[tokio::test]
async fn an_empty_member_with_a_size_of_one_finds_the_cluster_beyond_it() {
    let mut pods = Pods::new(3, 3);
    pods.found().await;
    pods.wipe(0);
    let size = format!("--cluster-size-file={}", pods.write("one", "1"));
    pods.cluster.start_member_with(0, &[&size]);
    pods.is_not_ready(0, "the cluster size is 1 here and 3 on m1").await;
}

#[tokio::test]
async fn the_removed_volumes_of_an_earlier_cluster_do_not_outnumber_a_working_member() {
    let mut pods = Pods::new(3, 3);
    pods.found().await;
    pods.write("size", "1");
    for n in 1..3 {
        pods.is_not_ready(n, "is not needed").await;
    }
    pods.stop(1..3);
    pods.wipe(0);
    pods.start([0]);
    pods.settle(1).await;
    pods.write("size", "3");
    pods.start(1..3);
    pods.is_not_ready(1, "has the data of cluster").await;
    pods.is_not_ready(2, "has the data of cluster").await;
    pods.shows(0, "/readyz?verbose", 200, "has the data of cluster").await;
    assert!(!pods.cluster.members[0].read_log().contains("stopping to serve clients"));
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn an_old_copy_recovers_from_its_peers() {
    let mut pods = Pods::new(3, 3);
    // A new leader would not know what the member has acknowledged.
    pods.cluster.flags.push("--election-timeout=10000".to_owned());
    let before = pods.found().await;
    let n = if pods.cluster.leader().await == 1 { 2 } else { 1 };
    pods.cluster.kill(n);
    let copy = pods.cluster.members[n].dir.join("copy");
    assert!(Command::new("cp").arg("-a").args([&pods.data(n), &copy]).status().unwrap().success());
    pods.start([n]);
    // With the other follower down, this write needs the member's acknowledgement.
    let other = 3 - n - pods.cluster.leader().await;
    pods.cluster.kill(other);
    put_with_retry(&mut pods.cluster.kv(n).await, "later", "v").await;
    pods.start([other]);
    pods.has(other, "later").await;

    pods.wipe(n);
    std::fs::rename(copy, pods.data(n)).unwrap();
    pods.start([n]);
    pods.cluster.server(n).logs("data directory is an old copy").await;
    assert_eq!(pods.settle(3).await, before);
    pods.has(n, "later").await;
}

#[tokio::test]
async fn after_the_loss_of_all_volumes_the_founders_restore_the_newest_snapshot() {
    let mut pods = Pods::new(3, 3);
    let backups = pods.shared.path().join("backups");
    pods.cluster.flags.push(format!("--cluster-restore-from={}", backups.display()));
    pods.start(0..3);
    pods.is_not_ready(0, "cannot read --cluster-restore-from").await;
    std::fs::create_dir(&backups).unwrap();
    pods.settle(3).await;
    pods.put("k").await;
    pods.has(0, "k").await;
    std::fs::write(backups.join("snapshot-20200101T000000Z.db"), "outdated").unwrap();
    pods.revctl(0, &format!("snapshot save --keep 1 {}", backups.display())).unwrap();
    assert_eq!(backups.read_dir().unwrap().count(), 1);

    (0..3).for_each(|n| pods.wipe(n));
    pods.start(0..3);
    pods.settle(3).await;
    pods.has(2, "k").await;
    assert!(pods.cluster.status(2).await.header.unwrap().revision > 1_000_000_000);

    // What an operator has restored by hand is not given up for the newest snapshot.
    let chosen = pods.shared.path().join("chosen.db").display().to_string();
    pods.revctl(0, &format!("snapshot save {chosen}")).unwrap();
    (0..3).for_each(|n| pods.wipe(n));
    let urls: Vec<String> = pods.cluster.members.iter().map(|it| it.peer_url()).collect();
    let restore = format!(
        "snapshot restore {chosen} --data-dir={} --name=m0 --initial-advertise-peer-urls={} \
         --initial-cluster=m0={1},m1={},m2={}",
        pods.data(0).display(),
        urls[0],
        urls[1],
        urls[2]
    );
    pods.revctl(0, &restore).unwrap();
    pods.start(0..3);
    pods.is_not_ready(0, "the cluster has lost its quorum").await;
    assert!(!pods.data(0).join("member/revd.removed").exists());
}

#[tokio::test]
async fn with_mutual_tls_no_secret_is_needed_and_another_authority_is_not_admitted() {
    let mut pods = Pods::new(2, 1);
    let [own, other] = ["own", "other"].map(|name| Authority::new(pods.shared.path(), name));
    pods.cluster.flags[1] = pods.cluster.flags[1].replace("http:", "https:");
    pods.cluster.flags[3] = format!("--peer-trusted-ca-file={}", own.file);
    let start = |pods: &mut Pods, n: usize, authority: &Authority| {
        let url = pods.cluster.members[n].peer_url().replace("http:", "https:");
        let pair = authority.issue(&format!("m{n}"));
        let urls = ["--listen-peer-urls", &url, "--initial-advertise-peer-urls", &url];
        let files = ["--peer-cert-file", &pair.cert, "--peer-key-file", &pair.key];
        pods.cluster.start_member_with(n, &[urls, files].concat());
    };
    start(&mut pods, 0, &own);
    pods.settle(1).await;
    pods.write("size", "2");
    start(&mut pods, 1, &other);
    pods.shows(0, "/readyz?verbose", 200, "certificate").await;
    assert_eq!(pods.cluster.list_local(0).await.len(), 1);
    pods.cluster.kill(1);
    start(&mut pods, 1, &own);
    pods.settle(2).await;
}

/// curl offers HTTP/2, whose connections a waiting member does not serve.
#[requires(curl)]
#[tokio::test]
async fn a_waiting_member_responds_to_a_probe_over_tls() {
    let mut pods = Pods::new(3, 3);
    pods.cluster.members[0].client_scheme = "https";
    pods.cluster.start_member_with(0, &["--auto-tls"]);
    pods.cluster.server(0).logs("waiting for members 1, 2 to respond").await;
    let url = format!("{}/livez", pods.cluster.members[0].client_url());
    let mut curl = support::command("curl");
    let output = curl.args(["--insecure", "--noproxy", "*", "--max-time", "30", &url]).output();
    assert_eq!(output.unwrap().stdout, b"ok\n");
}

/// All processes have the same command line apart from their address, and take their names from
/// their host names.
#[requires(containers)]
#[test]
fn one_dns_name_leads_to_all_members() {
    let script = r#"
        ip link set lo up
        printf '127.0.0.%s members\n' 1 2 3 > hosts; echo 'multi on' > host.conf; echo s > secret
        mount --bind hosts /etc/hosts; mount --bind host.conf /etc/host.conf
        for n in 0 1 2; do
          at=http://127.0.0.$((3 - n))
          unshare --uts sh -c 'hostname "$0"; exec "$@"' "db$n.example" "$1" --cluster-size=3 \
            --cluster-peers=http://members:2380 --cluster-secret-file=secret \
            --listen-peer-urls=$at:2380 --listen-client-urls=$at:2379 &
        done
        until "$2" put k v; do [ $((tries += 1)) -lt 12 ]; done
        "$2" member list"#;
    let (dir, mut command) = (scratch(), support::command("unshare"));
    command.args(["--net", "--mount", "--pid", "--fork", "--kill-child", "bash", "-ec", script]);
    command.args(["bash", REVD, env!("CARGO_BIN_EXE_revctl")]).current_dir(dir.path());
    let output = command.output().unwrap();
    let members = String::from_utf8_lossy(&output.stdout);
    for expected in ["db0, http://127.0.0.3:2380", "db2, http://127.0.0.1:2380"] {
        assert!(members.contains(expected), "{}", String::from_utf8_lossy(&output.stderr));
    }
}

#[tokio::test]
async fn with_a_root_password_no_anonymous_request_ever_succeeds() {
    let mut pods = Pods::new(3, 3);
    let flag = format!("--root-password-file={}", pods.write("password", "pa55\n"));
    pods.cluster.flags.push(flag);
    pods.start(0..3);
    // Each request is sent before its member admits clients, and waits for that.
    let mut writes = tokio::task::JoinSet::new();
    for n in 0..3 {
        let mut kv = pods.cluster.kv(n).await;
        writes.spawn(async move { put(&mut kv, "k", "v").await.unwrap_err() });
    }
    for error in writes.join_all().await {
        assert_eq!(error.message(), "etcdserver: user name is empty");
    }
    assert_eq!(pods.revctl(1, "--user root:pa55 user list").unwrap(), "root\n");
    let error = pods.revctl(1, "--user root:pa55 auth disable").unwrap_err();
    assert!(error.contains("has --root-password-file"), "{error}");

    pods.write("password", "changed");
    pods.cluster.kill(0);
    pods.start([0]);
    pods.cluster.server(0).logs("root does not have the password in").await;
    pods.revctl(0, "--user root:pa55 get k").unwrap();
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn with_a_root_password_the_survivor_is_found_and_forced_without_a_login() {
    let mut pods = Pods::new(3, 3);
    let flag = format!("--root-password-file={}", pods.write("password", "pa55"));
    pods.cluster.flags.push(flag);
    pods.start(0..3);
    pods.revctl(1, "--user root:pa55 put k v").unwrap();
    pods.stop([0]);
    pods.revctl(1, "--user root:pa55 put k later").unwrap();
    pods.wipe(2);
    pods.is_not_ready(1, "m1 has the newest data").await;
    assert!(pods.force(1).status.success());
    pods.start([0, 2]);
    for n in 0..3 {
        pods.shows(n, "/readyz", 200, "ok").await;
    }
    assert_eq!(pods.revctl(0, "--user root:pa55 get k").unwrap(), "k\nlater\n");
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_root_password_protects_existing_data_even_without_a_quorum() {
    let mut pods = Pods { cluster: Cluster::start(2), shared: scratch() };
    pods.put("k").await;
    pods.revctl(0, "user add root:earlier").unwrap();
    (0..2).for_each(|n| pods.cluster.kill(n));
    let flag = format!("--root-password-file={}", pods.write("password", ""));
    pods.cluster.flags = vec![flag, "--election-timeout=500".to_owned()];
    pods.start([0]);
    assert!(pods.cluster.server(0).ended().await.1.contains("it is empty"));

    pods.write("password", "pa55");
    pods.start([0]);
    // Without the password, the member would have admitted clients long before this line.
    pods.cluster.server(0).logs("failed to publish local member").await;
    let read = Request::post("/v3/kv/range", r#"{"key":"aw==","serializable":true}"#);
    assert_eq!(Pods::request(pods.cluster.members[0].ports.0, &read).await.unwrap().0, 503);
    pods.start([1]);
    assert_eq!(pods.revctl(0, "--user root:pa55 get k").unwrap(), "k\nv\n");
}

#[tokio::test]
async fn a_member_with_a_root_password_serves_nobody_while_authentication_is_off() {
    let mut pods = Pods { cluster: Cluster::start(2), shared: scratch() };
    pods.revctl(0, "user add root --no-password").unwrap();
    pods.cluster.kill(0);
    let flag = format!("--root-password-file={}", pods.write("password", "pa55"));
    pods.cluster.start_member_with(0, &[&flag, "--enable-v2"]);
    pods.revctl(0, "--user root:pa55 put k v").unwrap();

    pods.revctl(1, "--user root:pa55 auth disable").unwrap();
    pods.is_not_ready(0, "authentication is off").await;
    let read = Request::post("/v3/kv/range", r#"{"key":"aw=="}"#);
    let v2 = Request { method: "GET".into(), body: None, ..Request::post("/v2/keys", "") };
    for (request, status) in [(read, 503), (v2, 401)] {
        let response = Pods::request(pods.cluster.members[0].ports.0, &request).await.unwrap();
        assert_eq!(response.0, status, "{response:?}");
    }
}

#[tokio::test]
async fn a_survivor_is_not_forced_while_another_has_newer_data() {
    let mut pods = Pods::new(4, 4);
    pods.start(0..4);
    for n in 0..4 {
        pods.shows(n, "/readyz", 200, "ok").await;
    }
    pods.stop([0]);
    pods.revctl(1, "put k later").unwrap();
    pods.stop([1, 2, 3]);
    pods.start([0, 1]);
    pods.is_not_ready(0, "m1 has the newest data").await;
    let why = String::from_utf8(pods.force(0).stderr).unwrap();
    assert!(why.contains("another member has newer data"), "{why}");
    assert!(pods.force(1).status.success());
    assert_eq!(pods.revctl(1, "get k").unwrap(), "k\nlater\n");
}
