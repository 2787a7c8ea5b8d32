//! Tests the audit log of a running member.

use std::path::Path;
use std::time::Duration;

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::auth_client::AuthClient;
use revd_api::etcdserverpb::kv_client::KvClient;
use serde_json::Value;
use tonic::transport::Channel;

use crate::support::cluster::Cluster;
use crate::support::http::{Connection, Request};
use crate::support::users::add_users;
use crate::support::{self, Server, free_port, scratch, v2};

/// Starts a member at a log level that hides all other lines.
async fn start(dir: &Path) -> (Server, Channel) {
    let flags = ["--log-level=fatal", "--bcrypt-cost=4", "--enable-v2"];
    let mut server = Server::start_with(support::revd(), dir, &flags);
    let channel = server.connect().await;
    v2::wait_for_v2(&server.client_url);
    (server, channel)
}

/// Stops the member, and returns its audit lines.
async fn audit_lines(server: Server) -> Vec<Value> {
    let log = server.log.clone();
    // The client connections must keep running, or the member waits for them.
    tokio::task::spawn_blocking(|| server.terminate()).await.unwrap();
    let log = std::fs::read_to_string(log).unwrap();
    let lines = log.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    lines.filter(|line| line["msg"] == "audit").collect()
}

fn denials<'a>(lines: &'a [Value], method: &'a str) -> impl Iterator<Item = &'a Value> {
    lines.iter().filter(move |line| line["outcome"] == "refused" && line["method"] == method)
}

fn total<'a>(lines: impl Iterator<Item = &'a Value>) -> u64 {
    lines.map(|line| line["count"].as_u64().unwrap()).sum()
}

#[tokio::test]
async fn every_change_of_a_burst_has_a_line_at_any_log_level() {
    let dir = scratch();
    let (server, channel) = start(dir.path()).await;
    let mut calls = tokio::task::JoinSet::new();
    for number in 0..300 {
        let (mut auth, name) = (AuthClient::new(channel.clone()), format!("role-{number}"));
        calls.spawn(async move { auth.role_add(pb::AuthRoleAddRequest { name }).await.unwrap() });
    }
    calls.join_all().await;
    let lines = audit_lines(server).await;
    assert_eq!(lines.len(), 300);
    assert!(lines.iter().all(|line| line["method"] == "RoleAdd" && line["outcome"] == "done"));
}

#[tokio::test]
async fn floods_of_denials_and_failed_logins_are_counted_exactly() {
    let dir = scratch();
    let (mut server, channel) = start(dir.path()).await;
    add_users(channel.clone(), "ada", "a/").await.unwrap();
    let (mut kv, mut auth) = (KvClient::new(channel.clone()), AuthClient::new(channel));
    for number in 0..150 {
        let name = format!("{number}{}", "x".repeat(2000));
        let login = pb::AuthenticateRequest { name, password: "wrong".to_owned() };
        auth.authenticate(login).await.unwrap_err();
    }
    let put = || pb::PutRequest { key: "k".into(), ..Default::default() };
    for _ in 0..500 {
        kv.put(put()).await.unwrap_err();
    }
    // The timer writes the total while the member is idle.
    let (log, begun) = (server.log.clone(), std::time::Instant::now());
    loop {
        let text = std::fs::read_to_string(&log).unwrap();
        let lines: Vec<Value> = text.lines().flat_map(serde_json::from_str).collect();
        if total(denials(&lines, "Put")) == 500 {
            break;
        }
        assert!(server.is_alive() && begun.elapsed() < crate::monitoring::WAIT_TIMEOUT, "{text}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    // The shutdown writes the total of these.
    for _ in 0..20 {
        kv.put(put()).await.unwrap_err();
    }
    drop((kv, auth));
    let lines = audit_lines(server).await;
    assert_eq!(total(denials(&lines, "Put")), 520);
    assert!(denials(&lines, "Put").count() < 260, "repeats share lines");
    assert_eq!(total(denials(&lines, "Authenticate")), 150);
    assert!(lines.iter().all(|line| line["user"].as_str().unwrap().len() < 300));
}

#[tokio::test]
async fn v2_denials_and_membership_changes_are_audited() {
    let dir = scratch();
    let (server, channel) = start(dir.path()).await;
    add_users(channel, "ada", "a/").await.unwrap();
    let address = server.client_url.trim_start_matches("http://").to_owned();
    let send = async |method: &str, path: &str, credentials: Option<&str>, body: Option<String>| {
        let mut headers = vec![("content-type".to_owned(), "application/json".to_owned())];
        headers.extend(credentials.map(|text| ("authorization".into(), format!("Basic {text}"))));
        let (method, path, body) = (method.to_owned(), path.to_owned(), body.map(Into::into));
        let mut connection = Connection::open(&address).await.unwrap();
        connection.send(&Request { method, path, headers, body }).await.unwrap();
        let head = connection.head().await.unwrap();
        let body = if head.status == 200 { connection.body(&head).await.unwrap() } else { vec![] };
        (head, body)
    };
    // ada:wonder, ada:wrong and root:wonder.
    let [ada, wrong, root] = ["YWRhOndvbmRlcg==", "YWRhOndyb25n", "cm9vdDp3b25kZXI="].map(Some);
    for (path, credentials) in [("/v2/keys/a", None), ("/v2/keys/a", wrong), ("/v2/members", ada)] {
        assert_eq!(send("GET", path, credentials, None).await.0.status, 401);
    }
    let members = send("GET", "/v2/members", root, None).await.1;
    let members: Value = serde_json::from_slice(&members).unwrap();
    let id = members["members"][0]["id"].as_str().unwrap();
    let urls = format!(r#"{{"peerURLs":["http://127.0.0.1:{}"]}}"#, free_port());
    assert_eq!(send("PUT", &format!("/v2/members/{id}"), root, Some(urls)).await.0.status, 204);
    let lines = audit_lines(server).await;
    let users: Vec<_> = denials(&lines, "V2").map(|line| &line["user"]).collect();
    assert_eq!(users, ["", "ada", "ada"]);
    let update = lines.iter().find(|line| line["method"] == "MemberUpdate").unwrap();
    assert_eq!([&update["user"], &update["subject"], &update["outcome"]], ["root", id, "done"]);
}

#[tokio::test]
async fn a_cancelled_change_has_a_line() {
    let mut cluster = Cluster::start(2);
    let leader = cluster.leader().await;
    let mut auth = AuthClient::new(cluster.connect(leader).await);
    let add = |name: &str| tonic::Request::new(pb::AuthRoleAddRequest { name: name.to_owned() });
    auth.role_add(add("first")).await.unwrap();
    // Without a quorum, the proposal is still pending when the client's deadline expires.
    cluster.kill(1 - leader);
    let mut cancelled = add("cancelled");
    cancelled.set_timeout(Duration::from_millis(500));
    auth.role_add(cancelled).await.unwrap_err();
    let line = cluster.server(leader).logs(r#""subject":"cancelled""#).await;
    assert!(line.contains(r#""outcome":"unknown""#), "{line}");
}
