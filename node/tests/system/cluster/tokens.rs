//! Tests simple auth tokens across server processes: tokens issued by a copy of a data directory,
//! expiry, key rotation and upgrades.

use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::auth_client::AuthClient;
use revd_requires::requires;
use tonic::Request;

use crate::support::cluster::{Cluster, WAIT_TIMEOUT, put_with_retry, wait_or_fail};
use crate::support::etcds::last_release;
use crate::support::users::{PASSWORD, add_users};
use crate::support::{self, Server, scratch};

const CHEAP: &str = "--bcrypt-cost=4";

/// The prefix of a token that is signed with the key of a member.
const WITH_KEY: &str = "k.";

async fn enable(server: &mut Server) {
    let channel = server.connect().await;
    put_with_retry(&mut pb::kv_client::KvClient::new(channel.clone()), "ready", "").await;
    add_users(channel, "ada", "a").await.expect("authentication is enabled");
}

async fn log_in(server: &mut Server) -> String {
    let (mut client, start) = (AuthClient::new(server.connect().await), Instant::now());
    loop {
        let request = pb::AuthenticateRequest { name: "root".into(), password: PASSWORD.into() };
        match client.authenticate(request).await {
            Ok(response) => return response.into_inner().token,
            Err(status) => wait_or_fail(start, &status).await,
        }
    }
}

async fn log_in_with_key(server: &mut Server) -> String {
    let token = log_in(server).await;
    assert!(token.starts_with(WITH_KEY), "{token}");
    token
}

/// Whether a server accepts a token, once it has applied all acknowledged changes.
async fn accepts(server: &mut Server, token: &str) -> bool {
    let (mut client, start) = (AuthClient::new(server.connect().await), Instant::now());
    loop {
        let mut request = Request::new(pb::AuthUserListRequest {});
        request.metadata_mut().insert("token", token.parse().expect("a token is ASCII"));
        let result = match client.auth_status(pb::AuthStatusRequest {}).await {
            Ok(_) => client.user_list(request).await,
            Err(status) => Err(status),
        };
        match result {
            Ok(_) => return true,
            Err(status) if status.message() == "etcdserver: invalid auth token" => return false,
            Err(status) => wait_or_fail(start, &status).await,
        }
    }
}

fn run_as_root(server: &Server, arguments: &[&str]) -> Output {
    let flags = [format!("--endpoints={}", server.client_url), format!("--user=root:{PASSWORD}")];
    support::revctl().args(arguments).args(flags).output().expect("revctl runs")
}

fn copy(from: &Path, to: &Path) {
    let status = Command::new("cp").arg("-a").arg(from.join("data")).arg(to).status();
    assert!(status.expect("cp runs").success());
}

#[tokio::test]
async fn the_original_rejects_the_tokens_of_a_copy_and_of_a_restored_snapshot() {
    let start = |dir: &Path, flags: &[&str]| Server::start_with(support::revd(), dir, flags);
    let [dir, plain, forced, restored] = [(); 4].map(|()| scratch());
    let mut original = start(dir.path(), &[CHEAP]);
    enable(&mut original).await;
    let earlier = log_in(&mut original).await;
    let snapshot = restored.path().join("snapshot").display().to_string();
    assert!(
        run_as_root(&original, &["snapshot", "save", "--own-form", &snapshot]).status.success()
    );
    original.terminate();
    copy(dir.path(), plain.path());
    copy(dir.path(), forced.path());
    let mut restore = support::revd();
    restore
        .args(["restore", &snapshot, "--name=m0", "--data-dir"])
        .arg(restored.path().join("data"));
    let output = restore.output().expect("revd runs");
    assert!(output.status.success(), "{output:?}");

    let mut original = start(dir.path(), &[]);
    assert!(accepts(&mut original, &earlier).await);
    for (dir, flags) in [(&plain, &[][..]), (&forced, &["--force-new-cluster"]), (&restored, &[])] {
        let mut other = start(dir.path(), flags);
        let token = log_in(&mut other).await;
        assert!(accepts(&mut other, &token).await);
        assert!(!accepts(&mut original, &token).await, "{flags:?}");
    }
    original.logs(r#""method":"UserList","subject":"","outcome":"refused""#).await;
}

#[tokio::test]
async fn a_restart_changes_neither_a_revoked_jwt_nor_a_valid_one() {
    let dir = scratch();
    let key = dir.path().join("key");
    std::fs::write(&key, [b'k'; 64]).unwrap();
    let jwt = format!("--auth-token=jwt,sign-method=HS256,priv-key={}", key.display());
    let start = || Server::start_with(support::revd(), dir.path(), &[CHEAP, &jwt]);
    let mut server = start();
    enable(&mut server).await;
    let revoked = log_in(&mut server).await;
    assert!(run_as_root(&server, &["auth", "disable"]).status.success());
    let mut client = AuthClient::new(server.connect().await);
    client.auth_enable(pb::AuthEnableRequest {}).await.unwrap();
    let valid = log_in(&mut server).await;
    assert!(run_as_root(&server, &["role", "add", "other"]).status.success());
    server.terminate();
    let mut server = start();
    assert!(!accepts(&mut server, &revoked).await);
    assert!(accepts(&mut server, &valid).await);
}

#[tokio::test]
async fn tokens_outlive_their_issuer_and_a_rotation_reaches_a_member_that_was_down() {
    let mut cluster = Cluster::start_with(3, &[CHEAP]);
    cluster.leader().await;
    for n in 0..3 {
        put_with_retry(&mut cluster.kv(n).await, "ready", "").await;
    }
    enable(cluster.server(0)).await;
    let mut tokens = Vec::new();
    for n in 0..3 {
        tokens.push(log_in_with_key(cluster.server(n)).await);
    }
    cluster.kill(2);
    for token in &tokens {
        assert!(accepts(cluster.server(1), token).await);
    }
    let output = run_as_root(cluster.server(1), &["rotate-token-keys"]);
    assert!(output.status.success(), "{output:?}");
    let fresh = log_in(cluster.server(0)).await;
    cluster.start_member(2);
    for n in 0..3 {
        assert!(accepts(cluster.server(n), &fresh).await);
        for token in &tokens {
            assert!(!accepts(cluster.server(n), token).await);
        }
    }
}

#[tokio::test]
async fn an_unused_token_expires_at_a_member_that_has_never_seen_it() {
    let mut cluster = Cluster::start_with(2, &[CHEAP, "--auth-token-ttl=1"]);
    enable(cluster.server(0)).await;
    let mut unused = Vec::new();
    for _ in 0..WAIT_TIMEOUT.as_secs() {
        unused.push(log_in(cluster.server(0)).await);
    }
    // Each token is presented once, because a use would extend its life.
    for token in unused {
        if !accepts(cluster.server(1), &token).await {
            return;
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    panic!("no token has expired");
}

/// Logs in at each member, and checks that all members accept the token.
async fn log_in_everywhere(cluster: &mut Cluster) {
    for issuer in 0..cluster.members.len() {
        let token = log_in(cluster.server(issuer)).await;
        for n in 0..cluster.members.len() {
            assert!(accepts(cluster.server(n), &token).await, "from {issuer} at {n}");
        }
    }
}

#[requires(last_release)]
#[tokio::test]
async fn tokens_stay_valid_during_an_upgrade_and_a_rollback() {
    let mut cluster = Cluster::configure(2, "http", &[CHEAP]);
    (0..2).for_each(|n| cluster.start_program(n, last_release()));
    enable(cluster.server(0)).await;
    let oldest = log_in(cluster.server(0)).await;
    for program in [env!("CARGO_BIN_EXE_revd").into(), last_release()] {
        for n in 0..2 {
            cluster.kill(n);
            cluster.start_program(n, &program);
            log_in_everywhere(&mut cluster).await;
            assert!(accepts(cluster.server(n), &oldest).await);
        }
    }
}

/// During a downgrade, the last release signs with a shared secret, and discards new keys.
#[requires(last_release)]
#[tokio::test]
async fn an_upgraded_member_ends_the_signing_with_a_shared_secret() {
    let mut cluster = Cluster::configure(2, "http", &[CHEAP]);
    (0..2).for_each(|n| cluster.start_program(n, last_release()));
    enable(cluster.server(0)).await;
    downgrade(cluster.server(0), &["enable", "0.1.1"]);
    let with_secret = log_in(cluster.server(0)).await;
    assert!(!with_secret.starts_with(WITH_KEY));

    cluster.kill(1);
    cluster.start_member(1);
    let with_key = log_in_with_key(cluster.server(1)).await;
    for n in 0..2 {
        assert!(accepts(cluster.server(n), &with_key).await);
        assert!(accepts(cluster.server(n), &with_secret).await);
    }
    log_in_with_key(cluster.server(0)).await;
    assert!(run_as_root(cluster.server(1), &["rotate-token-keys"]).status.success());
    assert!(!accepts(cluster.server(1), &with_secret).await);
}

#[tokio::test]
async fn a_downgrade_neither_revokes_nor_weakens_tokens() {
    let mut cluster = Cluster::start_with(1, &[CHEAP]);
    enable(cluster.server(0)).await;
    let token = log_in_with_key(cluster.server(0)).await;
    downgrade(cluster.server(0), &["enable", "3.6"]);
    assert!(accepts(cluster.server(0), &token).await);
    log_in_with_key(cluster.server(0)).await;
}

/// Runs `revctl downgrade` until it succeeds, because a leader change can interrupt it.
fn downgrade(server: &Server, arguments: &[&str]) {
    let flags = [format!("--endpoints={}", server.client_url), format!("--user=root:{PASSWORD}")];
    let mut revctl = support::revctl();
    revctl.arg("downgrade").args(arguments).args(flags);
    let start = Instant::now();
    while let output = revctl.output().expect("revctl runs")
        && !output.status.success()
    {
        assert!(start.elapsed() < WAIT_TIMEOUT, "{output:?}");
    }
}

#[tokio::test]
async fn a_survivor_forms_a_new_cluster_while_authentication_is_on() {
    let mut cluster = Cluster::start_with(2, &[CHEAP]);
    let survivor = cluster.leader().await;
    enable(cluster.server(survivor)).await;
    (0..2).for_each(|n| cluster.kill(n));
    cluster.start_member_with(survivor, &["--force-new-cluster"]);
    // A login needs a quorum.
    let token = log_in(cluster.server(survivor)).await;
    assert!(accepts(cluster.server(survivor), &token).await);
    assert!(!accepts(cluster.server(survivor), "invalid").await, "authentication stays on");
}

#[tokio::test]
async fn authentication_can_be_enabled_while_a_member_is_down() {
    let mut cluster = Cluster::configure(3, "http", &[CHEAP]);
    (0..2).for_each(|n| cluster.start_member(n));
    enable(cluster.server(0)).await;
    let token = log_in(cluster.server(0)).await;
    cluster.start_member(2);
    assert!(accepts(cluster.server(2), &token).await);
    log_in_with_key(cluster.server(0)).await;
}
