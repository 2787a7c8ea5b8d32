//! Replays the JSON gateway calls of APISIX, which stores its routes in etcd. It reads all routes,
//! and then watches them from the next revision.

use std::fmt::Write;
use std::io;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use crate::support::http::{Client, Connection, Request};

/// The expected transcript, with both etcd and revd.
pub const EXPECTED: &str = "\
version: numbers and dots
directory: 200
routes: 1, revision 2
watch: created
event: PUT /apisix/routes/1 at 3
event: DELETE /apisix/routes/1 at 4
again: created
event: DELETE /apisix/routes/1 at 4
compacted: created
compacted: canceled, 4
unknown path: 404
";

fn text(text: &str) -> String {
    BASE64_STANDARD.encode(text)
}

/// Posts JSON without a content type, as APISIX does.
async fn post(client: &Client, path: &str, body: &Value) -> io::Result<(u16, Value)> {
    let (head, body) = client.send(&Request::post(path, body.to_string())).await?;
    // APISIX treats a put as failed if the response contains the word "error".
    assert!(head.status != 200 || !body.escape_ascii().to_string().contains("error"));
    Ok((head.status, serde_json::from_slice(&body)?))
}

/// Watches all APISIX keys from this revision.
async fn watch(client: &Client, revision: u64) -> io::Result<Connection> {
    let (key, range_end) = (text("/apisix/"), text("/apisix0"));
    let create = json!({"key": key, "range_end": range_end, "start_revision": revision});
    let mut connection = Connection::open(&client.address).await?;
    let request = Request::post("/v3/watch", json!({"create_request": create}).to_string());
    connection.send(&request).await?;
    let head = connection.head().await?;
    assert_eq!(head.status, 200, "{head:?}");
    Ok(connection)
}

/// Reads the next watch message as APISIX does: each chunk must end with a newline.
async fn next(watch: &mut Connection) -> io::Result<String> {
    let chunk = watch.chunk().await?.expect("the watch stays open");
    assert!(chunk.ends_with(b"\n"), "the client waits for the rest of {}", chunk.escape_ascii());
    let message: Value = serde_json::from_slice(&chunk)?;
    let result = &message["result"];
    if result["canceled"] == true {
        return Ok(format!("canceled, {}", result["compact_revision"].as_str().unwrap_or("-")));
    }
    if result["created"] == true {
        return Ok("created".to_owned());
    }
    let event = &result["events"][0];
    let key = BASE64_STANDARD.decode(event["kv"]["key"].as_str().unwrap_or_default()).unwrap();
    let (kind, revision) = (event["type"].as_str().unwrap_or("PUT"), &result["header"]["revision"]);
    let revision = revision.as_str().unwrap_or_default();
    Ok(format!("{kind} {} at {revision}", key.escape_ascii()))
}

/// Runs the session, calls `halfway` in the middle, and returns the transcript.
pub async fn session(url: &str, halfway: impl AsyncFnOnce()) -> io::Result<String> {
    let (client, mut transcript) = (Client::new(url), String::new());
    let mut say =
        |line: String| writeln!(transcript, "{line}").expect("writing to a string cannot fail");
    let get = Request { method: "GET".to_owned(), body: None, ..Request::post("/version", "") };
    let (_, body) = client.send(&get).await?;
    let version: Value = serde_json::from_slice(&body)?;
    let version = version["etcdcluster"].as_str().unwrap_or_default();
    let is_plain = version.split('.').all(|part| part.parse::<u32>().is_ok());
    say(format!("version: {}", if is_plain { "numbers and dots" } else { version }));

    let put = json!({"key": text("/apisix/routes/"), "value": text("init_dir")});
    say(format!("directory: {}", post(&client, "/v3/kv/put", &put).await?.0));
    // APISIX sets every field explicitly.
    let all = json!({
        "key": text("/apisix/routes"), "range_end": text("/apisix/routet"), "limit": 0,
        "revision": 0, "sort_order": 0, "sort_target": 0, "serializable": false,
        "keys_only": false, "count_only": false, "min_mod_revision": 0, "max_mod_revision": 0,
        "min_create_revision": 0, "max_create_revision": 0,
    });
    let (_, routes) = post(&client, "/v3/kv/range", &all).await?;
    let (count, revision) = (&routes["count"], &routes["header"]["revision"]);
    let count = count.as_str().unwrap_or_default();
    say(format!("routes: {count}, revision {}", revision.as_str().unwrap_or_default()));

    let mut routes = watch(&client, 3).await?;
    say(format!("watch: {}", next(&mut routes).await?));
    let route = json!({"key": text("/apisix/routes/1"), "value": text("{}")});
    post(&client, "/v3/kv/put", &route).await?;
    say(format!("event: {}", next(&mut routes).await?));
    post(&client, "/v3/kv/deleterange", &json!({"key": text("/apisix/routes/1")})).await?;
    say(format!("event: {}", next(&mut routes).await?));
    // After a period without events, APISIX opens a new watch.
    drop(routes);
    halfway().await;
    let client = Client::new(url);
    let mut routes = watch(&client, 4).await?;
    say(format!("again: {}", next(&mut routes).await?));
    say(format!("event: {}", next(&mut routes).await?));
    post(&client, "/v3/kv/compaction", &json!({"revision": "4"})).await?;
    let mut late = watch(&client, 3).await?;
    say(format!("compacted: {}", next(&mut late).await?));
    say(format!("compacted: {}", next(&mut late).await?));
    say(format!("unknown path: {}", post(&client, "/v3/nowhere", &json!({})).await?.0));
    Ok(transcript)
}
