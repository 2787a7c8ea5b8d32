//! Tests the web console's API over HTTP. The authorization matrix has the permissions of each
//! call, and the browser tests have the pages.

mod cluster;
mod history;
mod keys;
mod leases;
mod listeners;
mod logins;
mod requests;

use std::time::{Duration, Instant};

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::auth_client::AuthClient;
use revd_net::tls::Dialler;
use serde_json::{Value, json};
use tonic::transport::Channel;

use crate::support::cluster::{Cluster, WAIT_TIMEOUT};
use crate::support::http::{Connection, Head, Request};
use crate::support::users::{PASSWORD, add_users};
use crate::support::{Server, free_port};

const WRITES: &str = "--console-allow-writes";

/// A client of one console.
#[derive(Clone)]
struct Console {
    url: String,
    dialler: Dialler,
    token: Option<String>,
}

impl Console {
    fn new(scheme: &str) -> Self {
        let url = format!("{scheme}://127.0.0.1:{}", free_port());
        Self { url, dialler: Dialler::default(), token: None }
    }

    fn flag(&self) -> String {
        format!("--listen-console-urls={}", self.url)
    }

    fn request(&self, name: &str, body: impl ToString) -> Request {
        let mut request = Request::post(&format!("/api/{name}"), body.to_string());
        request.headers.push(("Content-Type".into(), "application/json".into()));
        let bearer = |token| ("Authorization".into(), format!("Bearer {token}"));
        request.headers.extend(self.token.as_ref().map(bearer));
        request
    }

    async fn send(&self, request: &Request) -> std::io::Result<(Head, Vec<u8>)> {
        let mut connection = Connection::over(self.dialler.dial(&self.url).await?);
        connection.send(request).await?;
        let head = connection.head().await?;
        let body = connection.body(&head).await?;
        Ok((head, body))
    }

    async fn get(&self, path: &str) -> (Head, Vec<u8>) {
        let request = Request { method: "GET".into(), body: None, ..Request::post(path, "") };
        self.send(&request).await.unwrap()
    }

    async fn expect(&self, status: u16, name: &str, request: Value) -> Value {
        let (head, body) = self.send(&self.request(name, &request)).await.unwrap();
        let body: Value = serde_json::from_slice(&body).unwrap();
        assert_eq!(head.status, status, "{name} {:.300}: {body}", request.to_string());
        body
    }

    async fn call(&self, name: &str, request: Value) -> Value {
        self.expect(200, name, request).await
    }

    /// Repeats a call without arguments until its response contains `text`.
    async fn wait_for(&self, name: &str, text: &str) {
        let started = Instant::now();
        loop {
            let response = self.send(&self.request(name, "{}")).await;
            let body = response.map(|(_, body)| String::from_utf8(body).unwrap());
            if body.as_ref().is_ok_and(|body| body.contains(text)) {
                return;
            }
            assert!(started.elapsed() < WAIT_TIMEOUT, "{name} lacks {text}: {body:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn log_in(&self, name: &str) -> Self {
        let response = self.call("log-in", json!({ "name": name, "password": PASSWORD })).await;
        Self { token: Some(response["token"].as_str().unwrap().to_owned()), ..self.clone() }
    }

    /// The items that all pages have in `field`.
    async fn all_pages(&self, name: &str, field: &str, mut request: Value) -> Vec<Value> {
        let mut items = Vec::new();
        loop {
            let mut page = self.call(name, request.clone()).await;
            items.append(page[field].as_array_mut().unwrap());
            if page["next"].is_null() {
                return items;
            }
            assert_ne!(request["from"], page["next"], "{name} makes no progress");
            request["from"] = page["next"].take();
        }
    }

    /// Creates a key, and returns its revision.
    async fn create(&self, key: &str) -> Value {
        let request = json!({ "key": key, "value": "dg==", "expected": "0" });
        self.call("put", request).await["revision"].take()
    }
}

/// Starts a cluster whose members have a console each.
async fn start<const N: usize>(flags: &[&str]) -> (Cluster, [Console; N]) {
    let flags = [&["--bcrypt-cost=4", "--unsafe-no-fsync"], flags].concat();
    let mut cluster = Cluster::configure(N, "http", &flags);
    let consoles = std::array::from_fn(|n| {
        let console = Console::new("http");
        cluster.members[n].flags.insert(0, console.flag());
        cluster.start_member(n);
        console
    });
    for n in 0..N {
        cluster.server(n).logs("ready to serve client requests").await;
        // It waits until clients are admitted, and may then fail for lack of a user.
        let _ =
            AuthClient::new(cluster.connect(n).await).auth_status(pb::AuthStatusRequest {}).await;
    }
    (cluster, consoles)
}

/// Adds `root`, and `ada` for the keys below `app/`.
async fn enable_auth(cluster: &mut Cluster) -> Channel {
    let channel = cluster.connect(0).await;
    add_users(channel.clone(), "ada", "app/").await.unwrap();
    channel
}

async fn as_root<T>(channel: &Channel, message: T) -> tonic::Request<T> {
    let login = pb::AuthenticateRequest { name: "root".into(), password: PASSWORD.into() };
    let response = AuthClient::new(channel.clone()).authenticate(login).await.unwrap();
    let mut request = tonic::Request::new(message);
    request.metadata_mut().insert("token", response.get_ref().token.parse().unwrap());
    request
}

/// Waits for an audit line.
async fn audited(server: &mut Server, user: &str, method: &str, outcome: &str) -> Value {
    let line = server.logs(&format!(r#""user":"{user}","method":"{method}""#)).await;
    let line: Value = serde_json::from_str(&line).unwrap();
    assert_eq!(line["outcome"], outcome, "{line}");
    line
}

/// A valid request for each write, with its method in the audit log.
fn writes() -> [(&'static str, &'static str, Value); 9] {
    let undo = json!({
        "prefix": "k", "revision": "2", "plannedAt": "3",
        "deletesCreated": true, "includesLeased": false,
    });
    [
        ("put", "ConsolePut", json!({ "key": "k", "value": "dg==", "expected": "0" })),
        ("delete", "ConsoleDelete", json!({ "key": "k", "expected": "2" })),
        ("undo", "ConsoleUndo", undo),
        ("delete-prefix", "ConsoleDeletePrefix", json!({ "prefix": "k", "countedAt": "4" })),
        ("disarm-alarm", "ConsoleDisarmAlarm", json!({ "member": "1", "alarm": "NOSPACE" })),
        ("transfer-leadership", "ConsoleTransferLeadership", json!({ "member": "1" })),
        ("promote-member", "ConsolePromoteMember", json!({ "member": "1" })),
        ("remove-member", "ConsoleRemoveMember", json!({ "member": "1" })),
        ("disconnect", "ConsoleDisconnect", json!({ "user": "absent" })),
    ]
}
