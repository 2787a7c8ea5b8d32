//! Differential tests of the JSON gateway: sends the same requests to revd and the newest etcd.
//!
//! The requests are in the scripts in this directory. Responses are compared by status, by the
//! headers that clients use, and field by field. Error texts that come from a library, about
//! invalid JSON or a broken connection, are not compared.

pub mod json;
mod script;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::Duration;

use serde_json::Value as Json;
use tokio::time::timeout;

use crate::differential::comparison::{Both, Report};
use crate::differential::expected::{GATEWAY, LOCKS_IN_JSON, Row};
use crate::differential::servers::Server;
use crate::differential::wire::{Fields, Response};
use crate::support::etcds::Release;
use crate::support::http::{Client, Connection, Head, Socket};
use script::{Action, Step, Variables};

/// Each path of the gateway, and its method. Of a method's paths, the first is the usual one.
pub const PATHS: &[(&str, &str)] = &[
    ("/v3/kv/range", "etcdserverpb.KV/Range"),
    ("/v3/kv/put", "etcdserverpb.KV/Put"),
    ("/v3/kv/deleterange", "etcdserverpb.KV/DeleteRange"),
    ("/v3/kv/txn", "etcdserverpb.KV/Txn"),
    ("/v3/kv/compaction", "etcdserverpb.KV/Compact"),
    ("/v3/watch", "etcdserverpb.Watch/Watch"),
    ("/v3/lease/grant", "etcdserverpb.Lease/LeaseGrant"),
    ("/v3/lease/revoke", "etcdserverpb.Lease/LeaseRevoke"),
    ("/v3/kv/lease/revoke", "etcdserverpb.Lease/LeaseRevoke"),
    ("/v3/lease/keepalive", "etcdserverpb.Lease/LeaseKeepAlive"),
    ("/v3/lease/timetolive", "etcdserverpb.Lease/LeaseTimeToLive"),
    ("/v3/kv/lease/timetolive", "etcdserverpb.Lease/LeaseTimeToLive"),
    ("/v3/lease/leases", "etcdserverpb.Lease/LeaseLeases"),
    ("/v3/kv/lease/leases", "etcdserverpb.Lease/LeaseLeases"),
    ("/v3/cluster/member/add", "etcdserverpb.Cluster/MemberAdd"),
    ("/v3/cluster/member/remove", "etcdserverpb.Cluster/MemberRemove"),
    ("/v3/cluster/member/update", "etcdserverpb.Cluster/MemberUpdate"),
    ("/v3/cluster/member/list", "etcdserverpb.Cluster/MemberList"),
    ("/v3/cluster/member/promote", "etcdserverpb.Cluster/MemberPromote"),
    ("/v3/maintenance/alarm", "etcdserverpb.Maintenance/Alarm"),
    ("/v3/maintenance/status", "etcdserverpb.Maintenance/Status"),
    ("/v3/maintenance/defragment", "etcdserverpb.Maintenance/Defragment"),
    ("/v3/maintenance/hash", "etcdserverpb.Maintenance/Hash"),
    ("/v3/maintenance/hashkv", "etcdserverpb.Maintenance/HashKV"),
    ("/v3/maintenance/transfer-leadership", "etcdserverpb.Maintenance/MoveLeader"),
    ("/v3/maintenance/downgrade", "etcdserverpb.Maintenance/Downgrade"),
    ("/v3/auth/enable", "etcdserverpb.Auth/AuthEnable"),
    ("/v3/auth/disable", "etcdserverpb.Auth/AuthDisable"),
    ("/v3/auth/status", "etcdserverpb.Auth/AuthStatus"),
    ("/v3/auth/authenticate", "etcdserverpb.Auth/Authenticate"),
    ("/v3/auth/user/add", "etcdserverpb.Auth/UserAdd"),
    ("/v3/auth/user/get", "etcdserverpb.Auth/UserGet"),
    ("/v3/auth/user/list", "etcdserverpb.Auth/UserList"),
    ("/v3/auth/user/delete", "etcdserverpb.Auth/UserDelete"),
    ("/v3/auth/user/changepw", "etcdserverpb.Auth/UserChangePassword"),
    ("/v3/auth/user/grant", "etcdserverpb.Auth/UserGrantRole"),
    ("/v3/auth/user/revoke", "etcdserverpb.Auth/UserRevokeRole"),
    ("/v3/auth/role/add", "etcdserverpb.Auth/RoleAdd"),
    ("/v3/auth/role/get", "etcdserverpb.Auth/RoleGet"),
    ("/v3/auth/role/list", "etcdserverpb.Auth/RoleList"),
    ("/v3/auth/role/delete", "etcdserverpb.Auth/RoleDelete"),
    ("/v3/auth/role/grant", "etcdserverpb.Auth/RoleGrantPermission"),
    ("/v3/auth/role/revoke", "etcdserverpb.Auth/RoleRevokePermission"),
    ("/v3/lock/lock", "v3lockpb.Lock/Lock"),
    ("/v3/lock/unlock", "v3lockpb.Lock/Unlock"),
    ("/v3/election/campaign", "v3electionpb.Election/Campaign"),
    ("/v3/election/proclaim", "v3electionpb.Election/Proclaim"),
    ("/v3/election/leader", "v3electionpb.Election/Leader"),
    ("/v3/election/observe", "v3electionpb.Election/Observe"),
    ("/v3/election/resign", "v3electionpb.Election/Resign"),
];

/// The name of a script in this directory, and the flags of the servers that it runs on.
type Script = (&'static str, &'static [&'static str]);

/// etcd's default, but not revd's.
const ALL_ORIGINS: &str = "--cors=*";

const SCRIPTS: &[Script] = &[
    ("paths", &[ALL_ORIGINS]),
    ("values", &[ALL_ORIGINS]),
    ("streams", &[ALL_ORIGINS]),
    ("users", &[ALL_ORIGINS, "--bcrypt-cost=4"]),
    ("sites", &["--cors=http://app.example:8080", "--host-whitelist=localhost,db.example"]),
];

const LOCKS: &[Script] = &[("locks", &[ALL_ORIGINS])];

/// The headers that clients look at.
const HEADERS: &[&str] = &[
    "access-control-allow-headers",
    "access-control-allow-methods",
    "access-control-allow-origin",
    "content-type",
    "sec-websocket-protocol",
    "www-authenticate",
];

/// The timeout for the next JSON object.
const NEXT_LIMIT: Duration = Duration::from_secs(30);
/// How long to listen to a stream that must stay silent.
const QUIET: Duration = Duration::from_millis(350);

/// What a step leaves open.
enum Open {
    /// A request whose response head has not been read yet.
    Pending(Connection),
    Response(Connection),
    Socket(Socket),
}

/// Runs a script against one of the servers.
struct Runner {
    client: Client,
    variables: Variables,
    open: BTreeMap<String, Open>,
}

impl Runner {
    fn new(server: &Server) -> Self {
        Self { client: server.json_client(), variables: Variables::new(), open: BTreeMap::new() }
    }

    /// Runs one step. A stream that stays silent yields [`Response::Silence`].
    async fn take(&mut self, step: &Step) -> Response {
        let limit = if matches!(step.action, Action::Quiet(_)) { QUIET } else { NEXT_LIMIT };
        let fields = match timeout(limit, self.fields(step)).await {
            Ok(Ok(fields)) => fields,
            Ok(Err(error)) => Fields::from([("connection".to_owned(), error.to_string())]),
            Err(_) => return Response::Silence,
        };
        for (name, path) in &step.keeps {
            self.variables.insert(name.clone(), fields.get(path).cloned().unwrap_or_default());
        }
        let named = |value: String| {
            let name = self.variables.iter().find(|(_, variables)| **variables == value);
            name.map_or(value, |(name, _)| format!("${name}"))
        };
        Response::Message(fields.into_iter().map(|(path, value)| (path, named(value))).collect())
    }

    async fn fields(&mut self, step: &Step) -> io::Result<Fields> {
        match &step.action {
            Action::Request(_, method, path, body) => {
                let request = step.request(method, path, body.as_deref(), &self.variables);
                let (head, body) = self.client.send(&request).await?;
                return Ok(beginning(&head).into_iter().chain(object(&body)).collect());
            }
            Action::Open(name, path, body) => {
                let request = step.request("POST", path, body.as_deref(), &self.variables);
                let mut connection = Connection::open(&self.client.address).await?;
                connection.send(&request).await?;
                self.open.insert(name.clone(), Open::Pending(connection));
            }
            Action::Socket(name, path) => {
                let headers = step.headers(&self.variables);
                let (head, socket) = Socket::open(&self.client.address, path, &headers).await?;
                self.open.extend(socket.map(|socket| (name.clone(), Open::Socket(socket))));
                return Ok(beginning(&head));
            }
            Action::Tell(name, text) => {
                let text = String::from_utf8(script::bytes(text)).expect("messages are text");
                if let Some(Open::Socket(socket)) = self.open.get_mut(name) {
                    socket.send(&text).await?;
                }
            }
            Action::Next(name) | Action::End(name) | Action::Quiet(name) => {
                return self.next(name).await;
            }
            Action::Close(name) => drop(self.open.remove(name)),
        }
        Ok(Fields::new())
    }

    /// The next object of an open response or websocket, or its end.
    async fn next(&mut self, name: &str) -> io::Result<Fields> {
        let mut fields = Fields::new();
        if let Some(Open::Pending(connection)) = self.open.get_mut(name) {
            let head = connection.head().await?;
            fields = beginning(&head);
            if !head.has_chunks() {
                let body = connection.body(&head).await?;
                self.open.remove(name);
                fields.extend(if body.is_empty() { end() } else { object(&body) });
                return Ok(fields);
            }
            let Some(Open::Pending(connection)) = self.open.remove(name) else { unreachable!() };
            self.open.insert(name.to_owned(), Open::Response(connection));
        }
        let next = match self.open.get_mut(name) {
            Some(Open::Response(connection)) => connection.chunk().await?.map(|mut chunk| {
                // Clients expect one object per chunk, terminated by a newline.
                let ends_line = chunk.pop() == Some(b'\n');
                if ends_line { chunk } else { b"a chunk without a line break".to_vec() }
            }),
            Some(Open::Socket(socket)) => socket.next().await?.map(String::into_bytes),
            Some(Open::Pending(_)) | None => return Err(io::ErrorKind::NotConnected.into()),
        };
        fields.extend(next.map_or_else(end, |next| object(&next)));
        Ok(fields)
    }
}

/// The marker for the end of a response or websocket.
fn end() -> Fields {
    Fields::from([("end".to_owned(), "true".to_owned())])
}

/// The status and the headers that clients use. A websocket needs no CORS headers.
fn beginning(head: &Head) -> Fields {
    let is_socket = head.status == 101;
    let names = HEADERS.iter().filter(|name| !(is_socket && name.starts_with("access-control")));
    let headers = names.filter_map(|name| Some((*name, head.headers.get(*name)?)));
    let headers = headers.map(|(name, value)| (name.to_owned(), value.clone()));
    headers.chain([("http".to_owned(), head.status.to_string())]).collect()
}

/// The fields of a JSON object by path, or the raw text if it is not JSON.
fn object(bytes: &[u8]) -> Fields {
    let mut fields = Fields::new();
    match serde_json::from_slice(bytes) {
        Ok(Json::Object(object)) if object.is_empty() => {
            fields.insert("empty".to_owned(), "true".to_owned());
        }
        Ok(json) => walk("", &json, &mut fields),
        Err(_) => drop(fields.insert("text".to_owned(), bytes.escape_ascii().to_string())),
    }
    fields
}

fn walk(path: &str, json: &Json, out: &mut Fields) {
    let value = match json {
        Json::Object(fields) => {
            for (name, value) in fields {
                let dot = if path.is_empty() { "" } else { "." };
                walk(&format!("{path}{dot}{name}"), value, out);
            }
            "{}".to_owned()
        }
        Json::Array(values) => {
            let mut values: Vec<&Json> = values.iter().collect();
            // Members come in the order of their ids, which differ.
            values.sort_by_key(|value| value.get("peerURLs").map(Json::to_string));
            for (i, value) in values.iter().enumerate() {
                walk(&format!("{path}[{i}]"), value, out);
            }
            "[]".to_owned()
        }
        Json::String(text) => text.clone(),
        other => format!("{other} without quotes"),
    };
    if !path.is_empty() {
        out.insert(path.to_owned(), value);
    }
}

/// Ignores an error text from one of etcd's libraries, provided that revd also has an error text.
fn without_words_of_libraries(both: &mut Both) {
    // The last one occurs at a deadline, if etcd's gateway sees its gRPC stream reset first.
    const WORDS: &[&str] =
        &["proto:", "invalid character", "unexpected EOF", "stream terminated by RST_STREAM"];
    let (Response::Message(etcd), Response::Message(revd)) = (&mut both.etcd, &mut both.revd)
    else {
        return;
    };
    for field in ["message", "error.message"] {
        if let (Some(printed), Some(own)) = (etcd.get_mut(field), revd.get_mut(field)) {
            let is_library = WORDS.iter().any(|start| printed.starts_with(start));
            if is_library && !own.is_empty() && !own.starts_with("etcdserver") {
                own.clone_from(printed);
            }
        }
    }
}

/// Starts both servers with these flags.
async fn both(flags: &[&str]) -> [Server; 2] {
    let (etcd, revd) = (Release::Newest.program("etcd"), env!("CARGO_BIN_EXE_revd").as_ref());
    let etcd = Server::start_with("etcd", &etcd, flags);
    tokio::join!(etcd, Server::start_with("revd", revd, flags)).into()
}

/// Compares everything but locks and elections.
pub async fn compare() {
    run_scenario(SCRIPTS, GATEWAY, |path| !is_about_locks(path)).await;
}

/// Compares locks and elections.
pub async fn compare_locks() {
    run_scenario(LOCKS, LOCKS_IN_JSON, is_about_locks).await;
}

fn is_about_locks(path: &str) -> bool {
    path.starts_with("/v3/lock/") || path.starts_with("/v3/election/")
}

/// Runs scripts against both servers, and compares the responses. Each selected path must occur.
async fn run_scenario(scripts: &[Script], expected: &'static [Row], paths: fn(&str) -> bool) {
    let mut report = Report::new(expected);
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/system/differential/gateway");
    for (name, flags) in scripts {
        let script = std::fs::read_to_string(directory.join(name).with_extension("txt")).unwrap();
        let [etcd, revd] = both(flags).await;
        let (mut with_etcd, mut with_revd) = (Runner::new(&etcd), Runner::new(&revd));
        for step in script::read(&script) {
            let (etcd, revd) = tokio::join!(with_etcd.take(&step), with_revd.take(&step));
            if let Some(wrong) = unexpected(&step.action, &etcd) {
                report.fail(format!("{}: etcd gives {wrong}: {etcd:?}", step.case));
            }
            let mut both = Both { etcd, revd };
            without_words_of_libraries(&mut both);
            report.compare(&step.case, step.path(), &both);
        }
    }
    let paths: Vec<&str> = PATHS.iter().map(|(path, _)| *path).filter(|path| paths(path)).collect();
    report.finish(&paths, &[]);
}

/// Checks etcd's response against the script's expectation, so that each line tests what it claims.
fn unexpected(action: &Action, etcd: &Response) -> Option<&'static str> {
    let fields = etcd.fields();
    let has_status = |status: &u16| fields.get("http") == Some(&status.to_string());
    match action {
        Action::Request(status, ..) if !has_status(status) => Some("another status"),
        Action::End(_) if !fields.contains_key("end") => Some("no end"),
        Action::Next(_) if fields.contains_key("end") => Some("an end"),
        Action::Quiet(_) if !matches!(etcd, Response::Silence) => Some("an object"),
        _ => None,
    }
}
