//! Provokes a refusal to start or to join, does what its message says, and expects all data.

use revd_api::etcdserverpb::PutRequest;
use revd_api::etcdserverpb::kv_client::KvClient;
use std::path::Path;

use crate::support::cluster::{Cluster, eventually, get, put_with_retry};
use crate::support::{Server, command, free_port, revd, scratch};

/// Runs a script in `dir`, with this build's programs on the path.
pub fn shell(dir: &Path, script: &str) -> String {
    let programs = Path::new(env!("CARGO_BIN_EXE_revd")).parent().unwrap();
    let mut shell = command("sh");
    shell.args(["-ec", &format!("PATH=$0:$PATH; {script}")]).arg(programs).current_dir(dir);
    let output = shell.output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// The last command that a message quotes.
pub fn command_in(message: &str) -> &str {
    message.rsplit('`').nth(1).unwrap_or_else(|| panic!("no command in {message}"))
}

/// Starts a member that must exit, and returns the line of its log that has `advice`.
pub async fn refusal(cluster: &mut Cluster, n: usize, advice: &str) -> String {
    std::fs::write(&cluster.members[n].log, "").unwrap();
    cluster.start_member(n);
    assert!(!cluster.server(n).ended().await.0.success());
    cluster.server(n).logs(advice).await
}

/// Waits until doctor, given the URL of the member `n`, prints `text` and blames no network.
async fn doctor_reports(cluster: &Cluster, n: usize, text: &str) {
    let member = &cluster.members[n];
    let timeouts = "--dial-timeout 1s --command-timeout 1s";
    let doctor = format!("revctl --endpoints {} {timeouts} doctor || :", member.client_url());
    eventually(async || {
        let report = Vec::from_iter(shell(&member.dir, &doctor).split_whitespace()).join(" ");
        (report.contains(text) && !report.contains("check the network")).then_some(()).ok_or(report)
    })
    .await;
}

async fn with_data(mut cluster: Cluster) -> Cluster {
    cluster.start_rest().unwrap();
    for n in 0..cluster.members.len() {
        put_with_retry(&mut cluster.kv(n).await, "k", "v").await;
    }
    cluster.kill(0);
    cluster
}

async fn starts_with_data(cluster: &mut Cluster, n: usize) {
    cluster.start_member(n);
    put_with_retry(&mut cluster.kv(n).await, "later", "v").await;
    assert_eq!(get(&mut cluster.kv(n).await, "k", false).await.as_deref(), Some("v"));
}

fn use_directories(cluster: &mut Cluster, data: &str, wal: Option<&str>) {
    let member = &mut cluster.members[0];
    member.data_dir = member.dir.join(data);
    member.flags = Vec::from_iter(wal.map(|it| format!("--wal-dir={}/{it}", member.dir.display())));
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn the_command_for_each_mistake_with_directories_works() {
    let mut cluster = with_data(Cluster::configure(1, "http", &[])).await;
    let dir = cluster.members[0].dir.clone();
    for (mistake, data, wal, advice) in [
        ("rm data/member/snap", "data", None, "to keep the data, run"),
        (":", "data", Some("a"), "not in --wal-dir"),
        ("cp -a a old", "data", Some("b"), "not in --wal-dir"),
        (":", "data", Some("old"), "is outdated"),
        ("cp -a data copy", "copy", Some("old"), "If this data directory replaces"),
        ("cp -a copy last", "last", None, "If this data directory replaces"),
    ] {
        shell(&dir, mistake);
        use_directories(&mut cluster, data, wal);
        shell(&dir, command_in(&refusal(&mut cluster, 0, advice).await));
        starts_with_data(&mut cluster, 0).await;
        cluster.kill(0);
    }
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn the_flag_for_each_mistake_with_a_wal_works() {
    let mut cluster = Cluster::configure(1, "http", &[]);
    use_directories(&mut cluster, "data", Some("a"));
    let mut cluster = with_data(cluster).await;
    for (mistake, data, wrong, advice, right) in [
        (":", "data", Some("typo"), "Revert the flag", "a"),
        ("cp -a a old; mv a b", "data", None, "set --wal-dir to its new directory", "b"),
        (":", "data", Some("old"), "Revert --wal-dir", "b"),
        ("cp -a data copy; cp -a b c", "copy", None, "set --wal-dir to that copy", "c"),
        ("cp -RL copy last; cp -R c d", "last", Some("c"), "set --wal-dir to that copy", "d"),
    ] {
        shell(&cluster.members[0].dir, mistake);
        use_directories(&mut cluster, data, wrong);
        refusal(&mut cluster, 0, advice).await;
        use_directories(&mut cluster, data, Some(right));
        starts_with_data(&mut cluster, 0).await;
        cluster.kill(0);
    }
}

#[tokio::test]
async fn a_member_that_may_be_a_copy_joins_after_a_revert_or_after_the_command() {
    let mut cluster = with_data(Cluster::configure(3, "http", &[])).await;
    let url = format!("http://127.0.0.1:{}", free_port());
    let flags = ["--listen-peer-urls=", "--initial-advertise-peer-urls=", "--initial-cluster=m0="];
    let flags = flags.map(|flag| format!("{flag}{url}"));
    let flags = flags.each_ref().map(String::as_str);
    cluster.start_member_with(0, &flags);
    let advice = cluster.server(0).logs("If only this member has moved").await;
    starts_with_data(&mut cluster, 0).await;

    cluster.start_member_with(0, &flags);
    put_with_retry(&mut cluster.kv(1).await, "k", "w").await;
    doctor_reports(&cluster, 1, command_in(&advice)).await;
    let peer = &cluster.members[1];
    shell(&peer.dir, &format!("{} --endpoints {}", command_in(&advice), peer.client_url()));
    assert_eq!(get(&mut cluster.kv(0).await, "k", false).await.as_deref(), Some("w"));
}

/// Removes a member, and adds it again with an empty data directory. Returns its new index.
async fn replace(cluster: &mut Cluster, n: usize) -> usize {
    let id = cluster.list(1).await.iter().find(|it| it.name == cluster.members[n].name).unwrap().id;
    cluster.remove_with_retry(1, id).await;
    let (n, _) = cluster.add_with_retry(1).await;
    starts_with_data(cluster, n).await;
    n
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_member_without_its_own_data_joins_once_it_is_added_again() {
    for restores in [false, true] {
        let flags = ["--strict-reconfig-check=false"];
        let mut cluster = with_data(Cluster::configure(3, "http", &flags)).await;
        let (own, peer) = (&cluster.members[0], cluster.members[1].client_url());
        shell(&own.dir, "rm -r data");
        if restores {
            shell(&own.dir, &format!("revctl --endpoints {peer} snapshot save db"));
            shell(
                &own.dir,
                &format!("revd restore db --data-dir data {}", own.identity_flags().join(" ")),
            );
        }
        refusal(&mut cluster, 0, "and add it again").await;
        let n = replace(&mut cluster, 0).await;
        cluster.kill(n);
        shell(&cluster.members[n].dir, "rm -r data");
        refusal(&mut cluster, n, "and add it again").await;
        replace(&mut cluster, n).await;
    }
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_member_with_writes_that_its_leader_lacks_stops_and_the_writes_of_both_are_kept() {
    let flags = ["--strict-reconfig-check=false", "--leader-priority=0"];
    let mut cluster = Cluster::configure(3, "http", &flags);
    cluster.start_member_with(0, &["--leader-priority=1"]);
    cluster.start_rest().unwrap();
    eventually(async || if cluster.leader().await == 0 { Ok(()) } else { Err("m0 follows") }).await;
    for n in [1, 2] {
        put_with_retry(&mut cluster.kv(n).await, "k", "v").await;
        cluster.kill(n);
        shell(&cluster.members[n].dir, "cp -a data old");
        starts_with_data(&mut cluster, n).await;
    }
    put_with_retry(&mut cluster.kv(0).await, "only", "m0").await;
    for n in [1, 2] {
        cluster.kill(n);
        shell(&cluster.members[n].dir, "rm -r data; mv old data");
    }
    cluster.members[0].server.take().unwrap().terminate();
    cluster.start_member(1);
    starts_with_data(&mut cluster, 2).await;
    put_with_retry(&mut cluster.kv(2).await, "since", "m2").await;
    let advice = refusal(&mut cluster, 0, "has writes that its leader lacks").await;
    assert!(!advice.contains("force-new-cluster"), "{advice}");

    let (dir, peer) = (cluster.members[0].dir.clone(), cluster.members[1].client_url());
    shell(&dir, &command_in(&advice).replace("DATA-DIR FILE", "data saved"));
    let n = replace(&mut cluster, 0).await;
    let undo = format!("revctl --endpoints {peer} undo --to latest --snapshot saved");
    let differences = shell(&dir, &format!("{undo} --skip-source-check '' --dry-run"));
    assert!(differences.contains("only"), "{differences}");
    shell(&dir, &format!("{undo} --skip-source-check only --exact --yes"));
    for (key, value) in [("only", "m0"), ("since", "m2")] {
        assert_eq!(get(&mut cluster.kv(n).await, key, false).await.as_deref(), Some(value));
    }
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_start_with_an_incomplete_or_a_wrong_directory_destroys_nothing() {
    let mut cluster = Cluster::configure(1, "http", &[]);
    use_directories(&mut cluster, "data", Some("wal"));
    let mut cluster = with_data(cluster).await;
    let (dir, vote) = (cluster.members[0].dir.clone(), "data/member/revd/vote");
    for (mistake, data, advice, remedy) in [
        (format!("mv {vote} ."), "data", "complete the copy", format!("mv vote {vote}")),
        (":".into(), "typo", "check --data-dir", ":".into()),
        ("mkdir app; touch app/tree app/x".into(), "app", "set --data-dir", ":".into()),
        (
            format!("cp {vote} flat; mv data/vote notice; mv flat data/vote"),
            "data",
            "Move one of them",
            "rm data/vote".into(),
        ),
        (
            "cd data/member; rm -r snap wal; mkdir snap wal; touch snap/db wal/0-0.wal".into(),
            "data",
            "to use revd's state, move",
            "cd data/member; mv snap wal ../../app; touch snap".into(),
        ),
    ] {
        shell(&dir, &mistake);
        use_directories(&mut cluster, data, Some("wal"));
        refusal(&mut cluster, 0, advice).await;
        shell(&dir, &remedy);
        use_directories(&mut cluster, "data", Some("wal"));
        starts_with_data(&mut cluster, 0).await;
        cluster.kill(0);
    }
}

/// As with kubeadm, the flags of the first member list only itself. That member is stopped.
pub async fn grown_to(members: usize, mut cluster: Cluster) -> Cluster {
    cluster.start_member(0);
    for _ in 1..members {
        let (n, _) = cluster.add_with_retry(0).await;
        cluster.start_member(n);
        put_with_retry(&mut cluster.kv(n).await, "k", "v").await;
    }
    cluster.members[0].server.take().unwrap().terminate();
    cluster
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn an_emptied_first_member_serves_no_empty_store_beside_its_cluster() {
    let flags = ["--strict-reconfig-check=false"];
    let mut cluster = grown_to(3, Cluster::configure(1, "http", &flags)).await;
    let original = cluster.members[0].data_dir.clone();
    cluster.members[0].data_dir.set_file_name("empty");
    refusal(&mut cluster, 0, "Start it on the right --data-dir").await;
    cluster.members[0].data_dir = original;
    starts_with_data(&mut cluster, 0).await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_snapshot_starts_alone_once_the_flags_name_no_further_members() {
    let mut cluster = with_data(Cluster::configure(3, "http", &[])).await;
    let peer = cluster.members[1].client_url();
    let restore = "snapshot save db; rm -r data; revctl snapshot restore db --data-dir data";
    shell(&cluster.members[0].dir, &format!("revctl --endpoints {peer} {restore}"));
    (1..3).for_each(|n| cluster.kill(n));
    refusal(&mut cluster, 0, "names further members").await;
    cluster.members[0].initial_cluster = format!("m0={}", cluster.members[0].peer_url());
    starts_with_data(&mut cluster, 0).await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_new_member_joins_once_its_flags_match_the_member_list() {
    let mut cluster = with_data(Cluster::configure(1, "http", &[])).await;
    cluster.start_member(0);
    let (n, _) = cluster.add_with_retry(0).await;
    let flags = cluster.members[n].identity_flags().join("=");
    let list = flags.split("--initial-cluster=").nth(1).unwrap().split("=--").next().unwrap();
    let other = format!("http://127.0.0.1:{}", free_port());
    let own = list.split(',').find(|it| it.starts_with("m1=")).unwrap();
    for (list, advice) in [
        (format!("{list},x={other}"), "member count is unequal"),
        (format!("{list},m0={other}"), "unmatched member"),
        (format!("m0={other},{own}"), "cannot fetch cluster info"),
    ] {
        cluster.members[n].flags.push(format!("--initial-cluster={list}"));
        refusal(&mut cluster, n, advice).await;
        cluster.members[n].flags.pop();
    }
    starts_with_data(&mut cluster, n).await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_member_recovers_a_lost_database_but_does_not_found_its_cluster_again() {
    let flags = ["--strict-reconfig-check=false"];
    let mut cluster = with_data(Cluster::configure(3, "http", &flags)).await;
    for mistake in [": >", "rm"] {
        shell(&cluster.members[0].data_dir, &format!("{mistake} member/revd/tree"));
        starts_with_data(&mut cluster, 0).await;
        cluster.kill(0);
    }
    replace(&mut cluster, 0).await;
    shell(&cluster.members[0].dir, "rm -r data");
    refusal(&mut cluster, 0, "and start it with --initial-cluster-state").await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_single_member_without_its_vote_is_salvaged() {
    for mistake in ["rm", ": >"] {
        let mut cluster = with_data(Cluster::configure(1, "http", &[])).await;
        let dir = cluster.members[0].dir.clone();
        shell(&dir, &format!("{mistake} data/member/revd/vote"));
        let advice = refusal(&mut cluster, 0, "salvage").await;
        shell(&dir, &command_in(&advice).replace("DATA-DIR NEW-DIR", "data new"));
        use_directories(&mut cluster, "new", None);
        starts_with_data(&mut cluster, 0).await;
    }
}

/// The flags of members at new peer URLs, of which `--initial-cluster` lists those in `listed`.
fn at_urls(urls: &[String], n: usize, listed: std::ops::Range<usize>) -> [String; 3] {
    let listed = Vec::from_iter(listed.map(|n| format!("m{n}={}", urls[n]))).join(",");
    [
        format!("--listen-peer-urls={}", urls[n]),
        format!("--initial-advertise-peer-urls={}", urls[n]),
        format!("--initial-cluster={listed}"),
    ]
}

fn new_urls() -> [String; 3] {
    [(); 3].map(|()| format!("http://127.0.0.1:{}", free_port()))
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_copy_accepts_a_new_member_only_once_it_lists_no_url_of_the_original() {
    let cluster = Cluster::configure(3, "http", &["--strict-reconfig-check=false"]);
    let (mut cluster, urls) = (with_data(cluster).await, new_urls());
    let left = cluster.id(2).await;
    (1..3).for_each(|n| cluster.kill(n));
    for n in 0..2 {
        cluster.start_member_with(n, &at_urls(&urls, n, 0..3).each_ref().map(String::as_str));
    }
    eventually(async || {
        let members = cluster.list(0).await;
        let moved = members.iter().filter(|it| urls.contains(&it.peer_urls[0])).count();
        (moved == 2).then_some(()).ok_or(format!("{members:?}"))
    })
    .await;
    let error = cluster.add(0, true).await.unwrap_err();
    assert!(error.message().contains("unhealthy cluster"), "{error}");
    cluster.remove_with_retry(0, left).await;
    let (n, _) = cluster.add_with_retry(0).await;
    starts_with_data(&mut cluster, n).await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn members_that_still_listen_on_their_registered_urls_have_not_moved() {
    let (mut cluster, urls) = (with_data(Cluster::configure(3, "http", &[])).await, new_urls());
    (1..3).for_each(|n| cluster.kill(n));
    for n in 0..3 {
        let [_, advertised, listed] = at_urls(&urls, n, n..n + 1);
        cluster.start_member_with(n, &[&advertised, &listed]);
    }
    put_with_retry(&mut cluster.kv(0).await, "later", "v").await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_restored_directory_does_not_adopt_the_wal_of_its_predecessor() {
    let mut cluster = Cluster::configure(1, "http", &[]);
    use_directories(&mut cluster, "data", Some("a"));
    let (mut cluster, restore) = (with_data(cluster).await, "revctl snapshot restore s.db");
    let dir = cluster.members[0].dir.clone();
    shell(&dir, &format!("revctl snapshot save --data-dir data s.db; {restore} --data-dir new"));
    use_directories(&mut cluster, "new", Some("a"));
    shell(&dir, command_in(&refusal(&mut cluster, 0, "as after a restore").await));
    starts_with_data(&mut cluster, 0).await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn the_last_member_is_salvaged_although_it_has_begun_to_recover_from_its_peers() {
    let mut cluster = with_data(Cluster::configure(3, "http", &[])).await;
    (1..3).for_each(|n| cluster.kill(n));
    let dir = cluster.members[0].dir.clone();
    // The marker that a member with a damaged WAL writes before it sets the files aside.
    shell(&dir, "mkdir data/member/revd/damaged; printf log > data/member/revd/refill");
    cluster.start_member(0);
    cluster.server(0).logs("this member is recovering from its peers").await;
    doctor_reports(&cluster, 0, "this member is recovering from its peers").await;
    cluster.kill(0);
    cluster.members[0].flags = vec!["--force-new-cluster".into()];
    let advice = refusal(&mut cluster, 0, "Without one, run").await;
    shell(&dir, &command_in(&advice).replace("DATA-DIR NEW-DIR", "data new"));
    use_directories(&mut cluster, "new", None);
    starts_with_data(&mut cluster, 0).await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_recovering_member_is_salvaged_with_what_it_has_received_since() {
    let mut cluster = with_data(Cluster::configure(1, "http", &[])).await;
    let dir = cluster.members[0].dir.clone();
    shell(&dir, "cp -a data old");
    starts_with_data(&mut cluster, 0).await;
    cluster.kill(0);
    let set_aside = "mkdir damaged; mv $old/tree $old/wal/* damaged; : > refill";
    shell(&dir, &format!("old=$PWD/old/member/revd; cd data/member/revd; {set_aside}"));
    assert!(shell(&dir, "revctl salvage data new").contains("Salvaged 2 keys"));
}

#[tokio::test]
async fn a_shared_member_directory_is_in_use_from_the_first_start() {
    let mut cluster = Cluster::start(1);
    cluster.leader().await;
    let dir = &cluster.members[0].dir;
    std::fs::create_dir(dir.join("other")).unwrap();
    std::os::unix::fs::symlink("../data/member", dir.join("other/member")).unwrap();
    let report = shell(dir, "! revctl inspect other 2>&1");
    assert!(report.contains("it is in use"), "{report}");
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_directory_that_is_older_than_its_wal_is_salvaged() {
    let mut cluster = with_data(Cluster::configure(1, "http", &[])).await;
    let dir = cluster.members[0].dir.clone();
    shell(&dir, "cp -a data old");
    starts_with_data(&mut cluster, 0).await;
    cluster.kill(0);
    shell(&dir, "cp old/member/revd/vote old/member/revd/tree data/member/revd");
    let advice = refusal(&mut cluster, 0, "is older than its WAL").await;
    let report = shell(&dir, &command_in(&advice).replace("DATA-DIR NEW-DIR", "data new"));
    assert!(report.contains("Salvaged 2 keys"), "{report}");
    use_directories(&mut cluster, "new", None);
    starts_with_data(&mut cluster, 0).await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_restored_first_member_serves_unless_its_former_peers_have_a_leader() {
    let flags = ["--strict-reconfig-check=false"];
    let mut cluster = grown_to(4, Cluster::configure(1, "http", &flags)).await;
    let own = &cluster.members[0];
    let restore = format!("revd restore db --data-dir data {}", own.identity_flags().join(" "));
    shell(&own.dir, &format!("revctl snapshot save --data-dir data db; rm -r data; {restore}"));
    refusal(&mut cluster, 0, "To keep it alone, stop them").await;

    (1..4).for_each(|n| cluster.kill(n));
    shell(&cluster.members[0].dir, &format!("rm -r data; {restore}"));
    std::fs::write(&cluster.members[0].log, "").unwrap();
    starts_with_data(&mut cluster, 0).await;
    for n in [1, 2] {
        std::fs::write(&cluster.members[n].log, "").unwrap();
        cluster.start_member(n);
    }
    let has_met_both = |log: String| log.matches("stream-reader-type").count() >= 4;
    let log = &cluster.members[0].log;
    eventually(async || {
        has_met_both(std::fs::read_to_string(log).unwrap()).then_some(()).ok_or("no peers connect")
    })
    .await;
    put_with_retry(&mut cluster.kv(0).await, "last", "v").await;
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_member_that_a_moved_majority_has_left_is_told_to_be_replaced() {
    let cluster = Cluster::configure(3, "http", &["--strict-reconfig-check=false"]);
    let (mut cluster, urls) = (with_data(cluster).await, new_urls());
    for n in [1, 2] {
        cluster.start_member_with(n, &at_urls(&urls, n, 1..3).each_ref().map(String::as_str));
    }
    put_with_retry(&mut cluster.kv(1).await, "moved", "v").await;
    (1..3).for_each(|n| cluster.start_member(n));
    cluster.start_member(0);
    doctor_reports(&cluster, 1, "replace one of the two by a new member").await;
    cluster.kill(0);
    let n = replace(&mut cluster, 0).await;
    assert_eq!(get(&mut cluster.kv(n).await, "moved", false).await.as_deref(), Some("v"));
}

#[tokio::test]
async fn a_member_warns_of_settings_that_cannot_take_effect() {
    let dir = scratch();
    // The first was left by an earlier run, and the second by `snapshot restore`.
    for name in ["m0.revd", "m0.etcd/member"] {
        std::fs::create_dir_all(dir.path().join(name)).unwrap();
    }
    let mut command = revd();
    command.current_dir(&dir);
    let flags =
        ["--data-dir=", "--quota-backend-bytes=70000000000", "--max-request-bytes=70000000"];
    let mut server = Server::start_with(command, dir.path(), &flags);
    server.logs("starting without the data in etcd's default data directory").await;
    server.logs("the database cannot exceed 64 GiB").await;
    server.logs("a write cannot exceed 64 MiB").await;
}

#[tokio::test]
async fn a_member_finds_what_was_restored_without_a_data_directory() {
    let mut cluster = Cluster::start(1);
    put_with_retry(&mut cluster.kv(0).await, "key", "saved").await;
    let member = &mut cluster.members[0];
    let (url, flags) = (member.client_url(), member.identity_flags().join(" "));
    shell(&member.dir, &format!("revctl --endpoints {url} snapshot save a.db"));
    shell(&member.dir, &format!("revctl snapshot restore a.db {flags}"));
    let mut command = revd();
    command.current_dir(&member.dir);
    member.start(command, &["--data-dir="]).unwrap();
    assert_eq!(get(&mut cluster.kv(0).await, "key", false).await.as_deref(), Some("saved"));
}

#[tokio::test]
async fn a_restore_takes_effect_and_raises_the_term() {
    let dir = scratch();
    let mut server = Server::start(dir.path());
    put_with_retry(&mut KvClient::new(server.connect().await), "key", "value").await;
    let restore = "revctl snapshot restore backup.db --bump-revision 1000000000 --mark-compacted";
    std::fs::create_dir(dir.path().join("default.revd")).unwrap();
    let mut last_term = 0;
    for name in ["first", "second"] {
        let (url, data_dir) = (&server.client_url, dir.path().join(name));
        let script = format!(
            "revctl --endpoints {url} snapshot save backup.db
            {restore} 2>&1 || {restore} --data-dir {name}"
        );
        assert!(shell(dir.path(), &script).contains("default.revd exists"));
        server.terminate();
        let flag = format!("--data-dir={}", data_dir.display());
        server = Server::start_with(revd(), dir.path(), &[&flag]);
        let put = PutRequest { key: "key".into(), ..PutRequest::default() };
        let response = KvClient::new(server.connect().await).put(put).await.unwrap();
        let term = response.into_inner().header.unwrap().raft_term;
        assert!(term > std::mem::replace(&mut last_term, term).max(1_000_000_000), "{term}");
    }
}
