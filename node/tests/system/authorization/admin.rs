//! The client that acts as the user `root` in the authorization tests. It creates users and keys,
//! logs the users in, and reads the server's whole state for comparisons.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use parking_lot::Mutex;
use revd_net::tls::Dialler;
use serde_json::Value;

use super::callers::{Credential, DELETED, PASSWORD};
use super::messages;
use super::operations::{LOG_IN, SECRET, Step};
use super::transport::{Client, Protocol, Request, Response};
use crate::support::cluster::{WAIT_TIMEOUT, eventually};
use crate::support::http::Headers;

const USERS: [&str; 5] = ["root", "norole", "reader", "writer", "editor"];

/// The values of the variables in a request; see [`super::operations`].
#[derive(Clone, Debug, Default)]
pub struct Variables(BTreeMap<&'static str, String>);

impl Variables {
    pub fn set(&mut self, name: &'static str, value: impl ToString) {
        self.0.insert(name, value.to_string());
    }

    pub fn expand(&self, template: &str) -> String {
        self.0.iter().fold(template.to_owned(), |text, (name, value)| text.replace(name, value))
    }

    /// Takes the values that later requests need from a response.
    pub fn update(&mut self, message: &Value) {
        if let Some(revision) = message["header"]["revision"].as_str() {
            self.set("$REV", revision);
        }
        if let Some(id) = message["member"]["ID"].as_str() {
            self.set("$ID", id);
            self.set("$HEX", format!("{:x}", id.parse::<u64>().unwrap()));
        }
    }
}

pub struct Admin {
    client: Client,
    /// The member that has the keys, leases and users: during a migration, the source.
    pub data_url: String,
    /// A voter of the cluster under test.
    pub cluster_url: String,
    /// Where HTTP requests go, if they have a port of their own.
    pub http_url: Option<String>,
    /// The variables that all requests share.
    pub variables: Variables,
    tokens: Mutex<BTreeMap<&'static str, String>>,
    next_number: AtomicU64,
}

impl Admin {
    /// Fills the empty cluster at a URL, and enables authentication.
    pub async fn populate(url: &str) -> Self {
        let admin = Self {
            client: Client::new(Dialler::default()),
            data_url: url.to_owned(),
            cluster_url: url.to_owned(),
            http_url: None,
            variables: Variables::default(),
            tokens: Mutex::default(),
            next_number: AtomicU64::new(1000),
        };
        eventually(async || admin.try_call(url, "KV/Range", "key: a").await).await;
        admin.call("Lease/LeaseGrant", "ID: 1, TTL: 3600").await;
        for key in ["app/secret", "app/election/1", "other/secret", "app/leased, lease: 1"] {
            admin.call("KV/Put", &format!("value: {SECRET}, key: {key}")).await;
        }
        admin.put_v2_secret().await;
        for user in USERS.into_iter().chain([DELETED]) {
            admin.call("Auth/UserAdd", &format!("name: {user}, password: {PASSWORD}")).await;
        }
        for (user, kind) in [("reader", "READ"), ("writer", "WRITE"), ("editor", "READWRITE")] {
            let perm = format!("perm: {{permType: {kind}, key: app/, range_end: app0}}");
            admin.call("Auth/RoleAdd", &format!("name: {user}s")).await;
            admin.call("Auth/RoleGrantPermission", &format!("name: {user}s, {perm}")).await;
            admin.call("Auth/UserGrantRole", &format!("user: {user}, role: {user}s")).await;
        }
        for user in ["root", DELETED] {
            admin.call("Auth/UserGrantRole", &format!("user: {user}, role: root")).await;
        }
        admin.call("Auth/AuthEnable", "").await;
        admin.log_in(DELETED).await;
        admin.log_in("root").await;
        admin.call("Auth/UserDelete", &format!("name: {DELETED}")).await;
        admin.log_all_in().await;
        admin
    }

    pub async fn put_v2_secret(&self) {
        self.call("PUT /v2/keys/secret", &format!("value={SECRET}")).await;
    }

    async fn log_in(&self, user: &'static str) {
        let request = format!("name: {user}, password: {PASSWORD}");
        let response = self.call("Auth/Authenticate", &request).await;
        self.tokens.lock().insert(user, response["token"].as_str().unwrap().to_owned());
    }

    pub async fn log_all_in(&self) {
        for user in USERS {
            self.log_in(user).await;
        }
    }

    /// The headers that carry credentials in a protocol.
    pub fn headers(&self, credentials: &[Credential], protocol: Protocol) -> Headers {
        let tokens = self.tokens.lock();
        let token = |user: &str| tokens.get(user).map_or(user, String::as_str).to_owned();
        let authorization = |value: String| match protocol {
            Protocol::WebSocket => ("sec-websocket-protocol", format!("Bearer, {value}")),
            _ => ("authorization", value),
        };
        let headers = credentials.iter().flat_map(|credential| match (*credential, protocol) {
            (Credential::Token(user), Protocol::Grpc) => vec![("token", token(user))],
            (Credential::Token(user), Protocol::WebSocket) => {
                vec![("cookie", format!("token={}", token(user)))]
            }
            (Credential::Token(user), _) => vec![("grpc-metadata-token", token(user))],
            (Credential::Bearer(user), _) => vec![authorization(token(user))],
            (Credential::Basic(user, password), _) => {
                let encoded = BASE64_STANDARD.encode(format!("{user}:{password}"));
                vec![authorization(format!("Basic {encoded}"))]
            }
            (Credential::Forged(user, revision), _) => vec![
                ("x-revd-user", format!("{user:?}")),
                ("x-revd-auth-revision", revision.to_string()),
                ("grpc-metadata-x-revd-user", format!("{user:?}")),
                ("grpc-metadata-x-revd-auth-revision", revision.to_string()),
            ],
        });
        headers.map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// The headers that carry credentials to a console. A user gets a new session, which the
    /// request may end.
    pub async fn console_headers(&self, url: &str, credentials: &[Credential]) -> Headers {
        let [Credential::Token(user) | Credential::Bearer(user), ..] = credentials else {
            return self.headers(credentials, Protocol::Http1);
        };
        let mut token = (*user).to_owned();
        if USERS.contains(user) {
            let login = format!("name: {user}, password: {PASSWORD}");
            let body = self.try_call(url, "POST /api/log-in", &login).await.unwrap();
            let body: Value = serde_json::from_str(body.as_str().unwrap()).unwrap();
            token = body["token"].as_str().unwrap().to_owned();
        }
        vec![("authorization".to_owned(), format!("Bearer {token}"))]
    }

    /// Calls a method or a route as root, at a given member.
    pub async fn try_call(&self, url: &str, name: &str, body: &str) -> Result<Value, Response> {
        let request = match name.split_once(' ') {
            Some((method, path)) => {
                let headers = self.headers(&[Credential::Basic("root", PASSWORD)], Protocol::Http1);
                Request::http(method, path, body, headers)
            }
            None => {
                let headers = self.headers(&[Credential::Token("root")], Protocol::Grpc);
                let path = messages::grpc_path(&messages::method(name));
                Request::rpc(name, Protocol::Grpc, &path, body, headers)
            }
        };
        let url = self.http_url.as_deref().filter(|_| name.contains(' ')).unwrap_or(url);
        let mut response = self.client.send(url, &request, tokio::time::sleep(WAIT_TIMEOUT)).await;
        match response.messages.pop() {
            Some(message) if response.error.is_none() => Ok(message),
            _ => Err(response),
        }
    }

    /// Calls a method or a route as root, which must succeed.
    pub async fn call(&self, name: &str, body: &str) -> Value {
        let is_local = name.starts_with("Cluster/") || name.starts_with("Maintenance/");
        let url = if is_local { &self.cluster_url } else { &self.data_url };
        let response = self.try_call(url, name, body).await;
        response.unwrap_or_else(|response| panic!("root's {name} {body}: {response:?}"))
    }

    /// Runs the setup of a request, and returns the variables for it.
    pub async fn prepare(&self, setup: &[Step]) -> Variables {
        let mut variables = self.variables.clone();
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        variables.set("$N", number);
        variables.set("$LEASE", format!("{number:x}"));
        variables.set("$URL", variables.expand("unix://$DIR/peer$N"));
        self.run(setup, &mut variables).await;
        variables
    }

    pub async fn run(&self, steps: &[Step], variables: &mut Variables) {
        for &(name, body) in steps {
            if (name, body) == LOG_IN {
                self.log_all_in().await;
            } else {
                let response = self.call(&variables.expand(name), &variables.expand(body)).await;
                variables.update(&response);
            }
        }
    }

    pub async fn remove_learners(&self) {
        let list = self.call("Cluster/MemberList", "").await;
        for member in list["members"].as_array().unwrap() {
            if member["isLearner"] == true {
                let request = format!("ID: {}", member["ID"].as_str().unwrap());
                // A concurrent request may have removed it.
                let _ = self.try_call(&self.cluster_url, "Cluster/MemberRemove", &request).await;
            }
        }
    }

    /// Everything that a request could change.
    pub async fn state(&self) -> Vec<Value> {
        let mut state = Vec::new();
        for (url, name, body) in [
            (&self.data_url, "KV/Range", "key: a, range_end: z"),
            (&self.data_url, "Maintenance/HashKV", ""),
            (&self.data_url, "Lease/LeaseLeases", ""),
            // Every change of a user or a role increments the auth revision.
            (&self.data_url, "Auth/AuthStatus", ""),
            (&self.data_url, "GET /v2/keys/?recursive=true&quorum=true", ""),
            (&self.data_url, "Maintenance/Alarm", ""),
            (&self.cluster_url, "Maintenance/Alarm", ""),
            (&self.cluster_url, "Cluster/MemberList", "linearizable: true"),
            (&self.cluster_url, "Migration/MigrationStatus", ""),
        ] {
            // After a restart, the cluster first elects a leader.
            let mut part = eventually(async || self.try_call(url, name, body).await).await;
            if let Some(fields) = part.as_object_mut() {
                // The term changes with an election, and a migration's progress as it catches up.
                let progress = ["revision", "source_revision", "lag_seconds", "phase", "problem"];
                fields.retain(|name, _| name != "header" && !progress.contains(&name.as_str()));
            }
            state.push(part);
        }
        state
    }
}
