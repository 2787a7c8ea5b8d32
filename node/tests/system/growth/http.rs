//! The cases of the JSON gateway, the metrics and the probes.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use super::Case;
use super::client::Client;
use super::meter::get;
use super::watches::{close, crowded_stream};
use super::world::{KEYS, LARGE_LEASE, World, bounds, key};
use crate::support::http::{self, Connection, Request, Socket};

pub const CASES: &[Case] = &[
    case!("/metrics", "with many watchers", Constant, |w| {
        let stream = crowded_stream(w).await;
        probe(w, "/metrics", "etcd_debugging_mvcc_slow_watcher_total 0").await;
        close(w, vec![stream]).await
    }),
    case!("/health", "", Constant, |w| probe(w, "/health", "\"true\"").await),
    case!("/livez", "", Constant, |w| probe(w, "/livez", "ok").await),
    case!("/readyz", "", Constant, |w| probe(w, "/readyz", "ok").await),
    case!("/v3/kv/range", "of all keys", Linear, |w| {
        let response = post(w, &w.client, "/v3/kv/range", &range(KEYS)).await;
        assert_eq!(response.matches(RECORD).count(), w.many());
    }),
    case!("/v3/kv/range", "of one large value", Linear, |w| {
        let value = vec![b'v'; w.scale << 20];
        let put = super::world::put(key("/large/", 0), 0);
        let put = revd_api::etcdserverpb::PutRequest { value: value.clone().into(), ..put };
        w.client.call::<()>("KV/Put", put).await;
        let response = post(w, &w.client, "/v3/kv/range", &range("/large/")).await;
        assert!(response.len() > value.len() / 3 * 4);
    }),
    case!("/v3/kv/txn", "with a large request", Linear, |w| {
        // Three bytes of a value are four of base64.
        let (key, value) = (BASE64_STANDARD.encode(key(KEYS, 0)), "dnZ2".repeat(w.scale << 18));
        let compare = json!({"key": key, "target": "VALUE", "result": "LESS", "value": value});
        let response = post(w, &w.client, "/v3/kv/txn", &json!({"compare": [compare]})).await;
        assert!(response.contains("\"succeeded\":true"), "{response}");
    }),
    case!("/v3/lease/timetolive", "with the keys of a large lease", Linear, |w| {
        let request = json!({"ID": LARGE_LEASE, "keys": true});
        let response = post(w, &w.root, "/v3/lease/timetolive", &request).await;
        let response: Value = serde_json::from_str(&response).unwrap();
        assert_eq!(response["keys"].as_array().unwrap().len(), w.many());
    }),
    case!("/v3/watch", "of all keys, from the first revision", Linear, |w| {
        let mut watcher = range(KEYS);
        watcher["start_revision"] = 1.into();
        w.measure(async { read(&mut watch(w, &[watcher]).await, RECORD, 2 * w.many()).await }).await
    }),
    case!("/v3/watch", "that creates many watchers", Linear, |w| {
        let watchers = vec![range("/unwritten/"); w.many()];
        w.measure(async { read(&mut watch(w, &watchers).await, CREATED, w.many()).await }).await
    }),
    case!("/v3/watch", "of a large deletion", Linear, large_deletion),
    case!("/v3/watch", "of a large deletion, over a websocket", Linear, websocket),
];

/// Texts that occur once for each record, and once for each new watcher.
const RECORD: &str = "\"mod_revision\"";
const CREATED: &str = "\"created\"";

fn address(w: &World) -> &str {
    w.server.client_url.trim_start_matches("http://")
}

fn range(prefix: &str) -> Value {
    let (key, end) = bounds(prefix);
    json!({"key": BASE64_STANDARD.encode(key), "range_end": BASE64_STANDARD.encode(end)})
}

fn request(client: &Client, path: &str, body: String) -> Request {
    let headers = vec![("Authorization".to_owned(), client.token.clone().unwrap())];
    Request { headers, ..Request::post(path, body) }
}

async fn send(w: &World, request: &Request) -> String {
    let (head, body) = http::Client::new(&w.server.client_url).send(request).await.unwrap();
    let body = String::from_utf8(body).unwrap();
    assert_eq!(head.status, 200, "{body}");
    body
}

async fn probe(w: &World, path: &str, expected: &str) {
    w.repeat(async |_| assert!(send(w, &get(path)).await.contains(expected))).await;
}

async fn post(w: &World, client: &Client, path: &str, body: &Value) -> String {
    w.measure(send(w, &request(client, path, body.to_string()))).await
}

async fn watch(w: &World, watchers: &[Value]) -> Connection {
    let body = watchers.iter().map(|watcher| json!({"create_request": watcher}).to_string());
    let mut connection = Connection::open(address(w)).await.unwrap();
    connection.send(&request(&w.client, "/v3/watch", body.collect())).await.unwrap();
    assert_eq!(connection.head().await.unwrap().status, 200);
    connection
}

/// Reads lines until they have had `text` exactly `count` times.
async fn read(connection: &mut Connection, text: &str, count: usize) {
    let (mut lines, mut found) = (String::new(), 0);
    while found < count {
        lines += str::from_utf8(&connection.chunk().await.unwrap().unwrap()).unwrap();
        if lines.ends_with('\n') {
            found += std::mem::take(&mut lines).matches(text).count();
        }
    }
    assert_eq!(found, count);
}

async fn large_deletion(w: &World) {
    w.write("/json/", 0..w.many(), 0).await;
    let mut watcher = range("/json/");
    watcher["prev_kv"] = true.into();
    let mut connection = watch(w, &[watcher]).await;
    read(&mut connection, CREATED, 1).await;
    w.measure(async {
        w.delete("/json/").await;
        read(&mut connection, RECORD, 2 * w.many()).await;
    })
    .await;
}

async fn websocket(w: &World) {
    w.write("/websocket/", 0..w.many(), 0).await;
    let cookie = vec![("Cookie".to_owned(), format!("token={}", w.client.token.clone().unwrap()))];
    let mut socket = Socket::open(address(w), "/v3/watch", &cookie).await.unwrap().1.unwrap();
    let mut watcher = range("/websocket/");
    watcher["prev_kv"] = true.into();
    socket.send(&json!({"create_request": watcher}).to_string()).await.unwrap();
    assert!(socket.next().await.unwrap().unwrap().contains(CREATED));
    let deletion = async { (w.delete("/websocket/").await, socket.next().await.unwrap().unwrap()) };
    let (deleted, message) = w.measure(deletion).await;
    assert_eq!(message.matches(RECORD).count(), 2 * deleted);
}
