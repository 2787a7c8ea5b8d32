//! Listings and searches against a model, and conflicting writes.

use std::collections::BTreeSet;

use revd_api::authpb::Permission;
use revd_sim::Chance;

use super::*;

/// The bytes of a key as the console writes it.
fn unescape(text: &str) -> Vec<u8> {
    let Some((plain, rest)) = text.split_once('\\') else { return text.into() };
    let (byte, rest) = match rest.strip_prefix('x') {
        Some(rest) => (u8::from_str_radix(&rest[..2], 16).unwrap(), &rest[2..]),
        None => (b'\\', rest.strip_prefix('\\').unwrap()),
    };
    [plain.as_bytes(), &[byte], &unescape(rest)].concat()
}

/// Stores keys of which each is its own value, reversed.
async fn store_odd_keys(cluster: &mut Cluster) -> Vec<Vec<u8>> {
    let parts: [&[u8]; 12] =
        [b"/", b"0", b".", b"a", b"A", b"b", b"\0", b"\xff", b"\\", b"\xc3", b"\xa9", b"<img x>"];
    let (mut rng, mut keys) = (Chance::new(1), BTreeSet::from([vec![b'/'; 4096], vec![0]]));
    while keys.len() < 2_500 {
        let mut key = rng.pick(&["", "app/", "app"]).as_bytes().to_vec();
        (0..rng.size(1, 5)).for_each(|_| key.extend(rng.pick(&parts)));
        keys.insert(key);
    }
    let (keys, mut kv) = (Vec::from_iter(keys), cluster.kv(0).await);
    let put = |key: &Vec<u8>| {
        let (key, value) = (key.clone().into(), key.iter().rev().copied().collect());
        let put = pb::PutRequest { key, value, ..Default::default() };
        pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }
    };
    for batch in keys.chunks(100) {
        let success = batch.iter().map(put).collect();
        kv.txn(pb::TxnRequest { success, ..Default::default() }).await.unwrap();
    }
    keys
}

/// The keys of a whole subtree.
async fn walk(console: &Console, prefix: &str) -> Vec<Vec<u8>> {
    let mut keys = Vec::new();
    for entry in console.all_pages("list", "entries", json!({ "prefix": prefix })).await {
        let name = format!("{prefix}{}", entry["name"].as_str().unwrap());
        if let Some(count) = entry.get("keys") {
            let below = Box::pin(walk(console, &name)).await;
            assert_eq!(*count, below.len(), "{name}");
            keys.extend(below);
        } else {
            keys.push(unescape(&name));
        }
    }
    keys
}

async fn assert_shows(console: &Console, keys: &[Vec<u8>]) {
    assert!(walk(console, "").await == keys, "the tree differs from the model");
    for (text, in_values) in [("A", false), ("\\xff/", false), ("\\\\b", true), ("none", true)] {
        let part = unescape(text);
        let has = |bytes: &[u8]| bytes.windows(part.len()).any(|it| it.eq_ignore_ascii_case(&part));
        let matches = |key: &&Vec<u8>| {
            has(key) || (in_values && has(&Vec::from_iter(key.iter().rev().copied())))
        };
        let request = json!({ "prefix": "", "text": text, "inValues": in_values });
        let found = console.all_pages("search", "entries", request).await;
        let found = found.iter().map(|entry| unescape(entry["name"].as_str().unwrap()));
        assert!(found.eq(keys.iter().filter(matches).cloned()), "the search for {text} differs");
    }
    assert_eq!(console.call("usage", json!({ "prefix": "" })).await["keys"], keys.len());
}

#[tokio::test]
async fn listings_and_searches_have_each_readable_key_once() {
    let (mut cluster, [console]) = start(&[]).await;
    let mut keys = store_odd_keys(&mut cluster).await;
    assert!(console.call("list", json!({ "prefix": "" })).await["next"].is_string());
    assert_shows(&console, &keys).await;

    let channel = enable_auth(&mut cluster).await;
    let ada = console.log_in("ada").await;
    // An overlap, a single key, a part of a subtree, an open end, and one that only allows writes.
    for (perm_type, key, end) in
        [(0, "app/a", "app1"), (0, ".", ""), (0, "/0", "/a"), (2, "b", "\0"), (1, "A", "B")]
    {
        let perm = Some(Permission { perm_type, key: key.into(), range_end: end.into() });
        let grant = pb::AuthRoleGrantPermissionRequest { name: "role".into(), perm };
        let grant = as_root(&channel, grant).await;
        AuthClient::new(channel.clone()).role_grant_permission(grant).await.unwrap();
    }
    keys.retain(|key| {
        let is_in = |from: &str, to: &str| (from.as_bytes()..to.as_bytes()).contains(&&key[..]);
        is_in("app/", "app1") || is_in("/0", "/a") || key == b"." || key[0] >= b'b'
    });
    assert_shows(&ada, &keys).await;
    assert_eq!(ada.call("revisions", json!({})).await["first"], "1");
}

#[tokio::test]
async fn a_write_fails_if_its_keys_have_changed() {
    let (_cluster, [console]) = start(&[WRITES]).await;
    let old = console.create("p/a").await;
    let put = |expected: &Value| json!({ "key": "p/a", "value": "", "expected": expected });
    let new = console.call("put", put(&old)).await["revision"].take();
    console.expect(409, "put", put(&old)).await;
    console.expect(409, "put", put(&json!("0"))).await;
    console.expect(409, "delete", json!({ "key": "p/a", "expected": old })).await;
    let last = console.create("p/b").await;
    console.expect(409, "delete-prefix", json!({ "prefix": "p/", "countedAt": new })).await;
    assert_eq!(console.call("get", json!({ "key": "p/a" })).await["revision"], new);
    console.create("p0").await;
    let deleted = console.call("delete-prefix", json!({ "prefix": "p/", "countedAt": last })).await;
    assert_eq!(deleted["keys"], 2);
    console.expect(404, "get", json!({ "key": "p/a" })).await;
    console.expect(409, "put", put(&new)).await;
}
