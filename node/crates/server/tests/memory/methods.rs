//! Template requests for every gRPC method and HTTP endpoint, from which the test derives requests
//! that need a lot of memory.
//!
//! The templates refer to the data that `Cluster::start` stores: large values under `big/`, and
//! many small keys under `many/` on lease 7. None of them changes the membership or enables
//! authentication.

use serde_json::{Value, json};

use crate::REQUEST_BYTES;

/// The requests for a method, as `Message::parse` reads them. Empty for an unknown method.
pub fn requests(service: &str, method: &str) -> Vec<Value> {
    match service {
        "KV" => kv(method),
        "Auth" => auth(method).into_iter().collect(),
        "Lock" | "Election" => recipes(method).into_iter().collect(),
        "Watch" if method == "Watch" => {
            let history = json!({"key": "big/", "range_end": "big0", "start_revision": 1});
            vec![json!({"create_request": {"key": "k"}}), json!({"create_request": history})]
        }
        _ => others(service, method).into_iter().collect(),
    }
}

/// Whether a call may wait indefinitely for a response.
pub fn waits(method: &str) -> bool {
    ["Lock", "Campaign", "Observe", "Watch", "LeaseKeepAlive"].contains(&method)
}

/// Whether a request may store a large key or value.
pub fn stores(method: &str, request: &str) -> bool {
    ["Put", "Lock", "Campaign"].contains(&method) || request.contains("request_put")
}

/// Estimates how many bytes of the response a server could keep in memory.
pub fn response_bytes(method: &str, request: &str) -> usize {
    match request {
        _ if method == "Snapshot" || request.contains("big0") => 4 * REQUEST_BYTES,
        _ if ["big", "many", "replaced", "keys"].iter().any(|key| request.contains(key)) => {
            REQUEST_BYTES
        }
        _ => 0,
    }
}

fn kv(method: &str) -> Vec<Value> {
    let all_big = json!({"key": "big/", "range_end": "big0"});
    match method {
        "Range" => vec![
            json!({"key": "big/0"}),
            all_big,
            json!({"key": "many/", "range_end": "many0", "sort_order": 2, "sort_target": 3}),
        ],
        "RangeStream" => vec![all_big],
        "Put" => vec![
            json!({"key": "k", "value": "v"}),
            json!({"key": "replaced", "prev_kv": true, "ignore_value": true}),
        ],
        "DeleteRange" => vec![json!({"key": "none/", "range_end": "none0", "prev_kv": true})],
        "Txn" => vec![
            json!({}),
            json!({"compare": {"key": "k", "value": "v"},
                   "failure": {"request_put": {"key": "k"}}}),
            json!({"success": {"request_range": all_big}}),
            json!({"success": {"request_range": {"key": "big/0"}},
                   "failure": {"request_delete_range": {"key": "none"}}}),
        ],
        "Compact" => vec![json!({"revision": 1})],
        _ => Vec::new(),
    }
}

fn auth(method: &str) -> Option<Value> {
    Some(match method {
        "AuthEnable" | "AuthDisable" | "AuthStatus" | "UserList" | "RoleList" => json!({}),
        "Authenticate" | "UserChangePassword" => json!({"name": "u", "password": "p"}),
        "UserAdd" => json!({"name": "u", "options": {"no_password": true}}),
        "UserGet" | "UserDelete" | "RoleAdd" => json!({"name": "r"}),
        "UserGrantRole" => json!({"user": "u", "role": "r"}),
        "UserRevokeRole" => json!({"name": "u", "role": "r"}),
        "RoleGet" | "RoleDelete" => json!({"role": "r"}),
        "RoleGrantPermission" => json!({"name": "r", "perm": {"key": "k"}}),
        "RoleRevokePermission" => json!({"role": "r", "key": "k"}),
        _ => return None,
    })
}

fn recipes(method: &str) -> Option<Value> {
    let leader = json!({"name": "e", "key": "e/7", "rev": 1, "lease": 7});
    Some(match method {
        "Lock" => json!({"name": "l"}),
        "Unlock" => json!({"key": "l/7"}),
        "Campaign" => json!({"name": "e", "value": "v"}),
        "Proclaim" => json!({"leader": leader, "value": "v"}),
        "Leader" | "Observe" => json!({"name": "big"}),
        "Resign" => json!({"leader": leader}),
        _ => return None,
    })
}

fn others(service: &str, method: &str) -> Option<Value> {
    Some(match (service, method) {
        ("Lease", "LeaseGrant") => json!({"TTL": 3600, "ID": 8}),
        ("Lease", "LeaseRevoke") => json!({"ID": 8}),
        ("Lease", "LeaseKeepAlive") => json!({"ID": 7}),
        ("Lease", "LeaseTimeToLive") => json!({"ID": 7, "keys": true}),
        ("Lease", "LeaseLeases") | ("Cluster", "MemberList") => json!({}),
        ("Cluster", "MemberAdd") => json!({"peerURLs": "no URL"}),
        ("Cluster", "MemberUpdate") => json!({"ID": 1, "peerURLs": "no URL"}),
        ("Cluster", "MemberRemove" | "MemberPromote") => json!({"ID": 1}),
        ("Maintenance", "Alarm" | "Status" | "Defragment" | "Hash" | "HashKV") => json!({}),
        ("Maintenance", "Snapshot") => json!({}),
        ("Maintenance", "MoveLeader") => json!({"targetID": 1}),
        ("Maintenance", "Downgrade") => json!({"version": "3"}),
        ("Tokens", "RotateKeys") | ("Tenancy", "ListClients" | "GetLimits") => json!({}),
        ("Tenancy", "Disconnect" | "UserLeases") => json!({"user": "u"}),
        ("Tenancy", "SetLimits") => {
            json!({"limits": {"quotas": {"prefix": "none/"}, "users": {"user": "u", "leases": 1}}})
        }
        ("Migration", "MigrationStatus") => json!({}),
        ("Migration", "Cutover") => json!({"name": "u"}),
        ("Health", "Check" | "Watch") => json!({"service": ""}),
        _ => return None,
    })
}

/// Requests to the v2 API and the other HTTP endpoints, with bodies of about `bytes`: method, path,
/// content type and body. The writes go through the Raft log and fail when applied, so they store
/// nothing.
pub fn http_requests(bytes: usize) -> Vec<(&'static str, String, &'static str, String)> {
    const FORM: &str = "application/x-www-form-urlencoded";
    let missing = || "/v2/keys/missing?prevExist=true".to_owned();
    let get = |path: &str| ("GET", path.to_owned(), FORM, String::new());
    let numbers = |count| format!("{{\"peerURLs\":[{}0]}}", "0,".repeat(count));
    vec![
        ("PUT", missing(), FORM, format!("value={}", "x".repeat(bytes))),
        ("PUT", missing(), FORM, "a&".repeat(bytes * 2)),
        ("POST", "/v2/keys/big/child".to_owned(), FORM, format!("value={}", "x".repeat(bytes))),
        ("DELETE", format!("/v2/keys{}", "/a".repeat(10_000)), FORM, String::new()),
        ("POST", "/v2/members".to_owned(), "application/json", numbers(bytes * 2)),
        ("POST", "/v2/members".to_owned(), "application/json", numbers(30_000)),
        get("/v2/keys/big"),
        get("/v2/keys/big?quorum=true"),
        get("/v2/keys/?recursive=true"),
        get("/v2/keys/big?wait=true&waitIndex=1"),
        get(&format!("/v2/keys/{}", "/%00".repeat(10_000))),
        get("/v2/stats/self"),
        get("/metrics"),
        get("/health"),
    ]
}
