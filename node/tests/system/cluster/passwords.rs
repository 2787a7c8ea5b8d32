//! Tests that a flood of wrong passwords does not keep other connections from logging in.

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::auth_client::AuthClient;
use tokio::task::JoinSet;

use crate::support::cluster::put_with_retry;
use crate::support::http::{Connection, Request};
use crate::support::users::{PASSWORD, add_users};
use crate::support::{self, Server, scratch};

/// More than the queue holds.
const FLOOD: usize = 1_500;

/// `root:wonder`
const BASIC: &str = "Basic cm9vdDp3b25kZXI=";

async fn http_status(server: &Server, request: &Request) -> u16 {
    let address = server.client_url.trim_start_matches("http://");
    let mut connection = Connection::open(address).await.expect("a connection");
    connection.send(request).await.expect("the request is sent");
    connection.head().await.expect("a response").status
}

#[tokio::test]
async fn grpc_json_and_v2_logins_pass_a_full_queue_of_another_connection() {
    let dir = scratch();
    let revd = support::revd();
    let mut server = Server::start_with(revd, dir.path(), &["--enable-v2"]);
    let flooding = server.connect().await;
    put_with_retry(&mut pb::kv_client::KvClient::new(flooding.clone()), "ready", "").await;
    add_users(flooding.clone(), "ada", "a").await.expect("authentication is enabled");
    let log_in = |channel, password: String| async move {
        let request = pb::AuthenticateRequest { name: "root".into(), password };
        let response = AuthClient::new(channel).authenticate(request).await;
        response.expect_err("the password is wrong").message().to_owned()
    };
    let mut flood: JoinSet<String> =
        (0..FLOOD).map(|guess| log_in(flooding.clone(), guess.to_string())).collect();
    while !flood.join_next().await.expect("the queue fills").expect("no panic").contains("many") {}

    // A wrong password is checked like any other, and keeps the right one out of the cache.
    let checked = log_in(server.connect().await, "wrong".into()).await;
    assert!(checked.contains("authentication failed"), "{checked}");
    let json = format!(r#"{{"name":"ada","password":"{PASSWORD}"}}"#);
    assert_eq!(http_status(&server, &Request::post("/v3/auth/authenticate", json)).await, 200);
    let headers = vec![("Authorization".into(), BASIC.into())];
    let v2 = Request { method: "GET".into(), path: "/v2/keys".into(), headers, body: None };
    assert_eq!(http_status(&server, &v2).await, 200);

    while flood.try_join_next().is_some() {}
    assert!(flood.len() > 100, "the logins have waited for the flood: {} are left", flood.len());
}
