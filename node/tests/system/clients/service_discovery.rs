//! Runs the manual's programs for service discovery.

use revd_launcher::Process;
use revd_requires::requires;

use super::external::{self, Program};
use crate::advice::shell;
use crate::support::cluster::{Cluster, eventually};

/// Waits until the last line that an instance has printed lists these addresses.
async fn sees(instance: &Process, addresses: &str) {
    eventually(async || {
        let (log, expected) = (instance.read_log(), format!("instances: {addresses}"));
        (log.lines().last() == Some(&expected)).then_some(()).ok_or(log)
    })
    .await;
}

async fn instances_find_each_other(program: Program) {
    let mut cluster = Cluster::start(1);
    cluster.leader().await;
    let (dir, url) = (&cluster.members[0].dir, cluster.members[0].client_url());
    let start = |name: &str| {
        let mut command = program.against(url.trim_start_matches("http://"));
        Process::spawn(command.args([name, &format!("{name}:80")]), &dir.join(name)).unwrap()
    };
    let mut first = start("a");
    sees(&first, "a:80").await;
    let second = start("b");
    sees(&first, "a:80 b:80").await;
    sees(&second, "a:80 b:80").await;

    // The first lease is older, so only its renewals let it outlast the second.
    drop(second);
    sees(&first, "a:80").await;

    let revctl = format!("revctl --endpoints {url} lease");
    shell(dir, &format!("set -- $({revctl} list); {revctl} revoke $4"));
    let status = eventually(async || first.exit_status().ok_or("it runs without its lease")).await;
    assert!(!status.success());
}

#[requires(go)]
#[tokio::test]
async fn in_go() {
    instances_find_each_other(external::discovery_in_go()).await;
}

#[requires(python)]
#[tokio::test]
#[ignore = "long tier: cargo xtask long clients"]
async fn in_python() {
    instances_find_each_other(external::discovery_in_python()).await;
}

#[requires(protoc)]
#[tokio::test]
#[ignore = "long tier: cargo xtask long clients"]
async fn in_rust() {
    instances_find_each_other(external::discovery_in_rust()).await;
}
