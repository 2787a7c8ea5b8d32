//! Which requests are rejected, and which are audited.

use super::*;

#[tokio::test]
async fn a_console_is_read_only_by_default() {
    let (mut cluster, [console]) = start(&[]).await;
    for (name, method, request) in writes() {
        let failure = console.expect(403, name, request).await;
        assert!(failure["message"].as_str().unwrap().contains(WRITES), "{failure}");
        audited(cluster.server(0), "", method, "refused").await;
    }
    assert_eq!(console.call("revisions", json!({})).await["last"], "1");
}

#[tokio::test]
async fn every_write_is_audited_with_its_user_and_outcome() {
    let (mut cluster, [console]) = start(&[WRITES]).await;
    enable_auth(&mut cluster).await;
    let root = console.log_in("root").await;
    for (name, method, request) in writes() {
        let (head, _) = root.send(&root.request(name, &request)).await.unwrap();
        // There is no such member.
        let fails = request == json!({ "member": "1" });
        assert_eq!(head.status != 200, fails, "{name}");
        let outcome = if fails { "failed" } else { "done" };
        assert_ne!(audited(cluster.server(0), "root", method, outcome).await["subject"], "");
    }
    assert_eq!(root.call("revisions", json!({})).await["last"], "5");
}

/// Each level is within the parser's limit, and has the next one in a string (RUSTSEC-2026-0650).
#[tokio::test]
async fn json_that_is_nested_through_strings_is_rejected() {
    let (_cluster, [console]) = start(&[]).await;
    let mut name = "1".to_owned();
    while name.len() < 28 << 10 {
        let inner = format!("{}{name}{}", "[".repeat(125), "]".repeat(125));
        let inner = inner.replace('\\', "\\u005c").replace('"', "\\u0022");
        name = format!(r#"{{"$serde_json::private::RawValue":"{inner}"}}"#);
    }
    let request = console.request("log-in", format!(r#"{{"name":{name}}}"#));
    assert_eq!(console.send(&request).await.unwrap().0.status, 400);
    assert_eq!(console.call("revisions", json!({})).await["last"], "1");
}

#[tokio::test]
async fn other_sites_cannot_call_or_frame_the_console() {
    let (_cluster, [console]) = start(&[WRITES]).await;
    for (name, value, status) in [
        ("Origin", "http://other.example", 403),
        ("Origin", "http://localhost:1", 403),
        ("Origin", "null", 403),
        ("Host", "other.example", 403),
        ("Host", "localhost.other.example", 403),
        ("Host", "127.0.0.1.other.example", 403),
        ("Content-Type", "text/plain", 403),
        ("Content-Type", "application/x-www-form-urlencoded", 403),
        // It would conflict if an earlier one had created the key.
        ("Origin", "http://localhost", 200),
    ] {
        let mut request = console.request("put", &writes()[0].2);
        request.headers.retain(|(other, _)| other != name);
        request.headers.push((name.into(), value.into()));
        let (head, _) = console.send(&request).await.unwrap();
        assert_eq!(head.status, status, "{name}: {value}");
        assert!(!head.headers.contains_key("access-control-allow-origin"));
    }
    for path in ["/", "/missing", "/api/session"] {
        let (Head { status, headers, .. }, _) = console.get(path).await;
        assert_eq!(status == 200, path == "/");
        let policy = &headers["content-security-policy"];
        assert!(
            policy.contains("frame-ancestors 'none'") && !policy.contains("unsafe"),
            "{policy}"
        );
        assert_eq!(headers["x-content-type-options"], "nosniff");
    }
}

#[tokio::test]
async fn malformed_and_oversized_requests_change_nothing() {
    let (_cluster, [console]) = start(&[WRITES]).await;
    let put = |key: &str, value: &str, expected: &str| {
        json!({ "key": key, "value": value, "expected": expected }).to_string()
    };
    for body in [
        String::new(),
        "{}".to_owned(),
        "[".repeat(100_000),
        put("", "", "0"),
        put("\\x", "", "0"),
        put("k", "not base64", "0"),
        put("k", "", "-1"),
        put("k", "", "99999999999999999999"),
        put("k", &"A".repeat(2_200_000), "0"),
        "A".repeat(15 << 20),
    ] {
        let (head, failure) = console.send(&console.request("put", &body)).await.unwrap();
        assert_eq!(head.status, 400, "{body:.80}: {}", String::from_utf8_lossy(&failure));
    }
    assert_eq!(console.create("k").await, "2");
}

#[tokio::test]
async fn a_snapshot_is_complete_and_its_url_works_once() {
    use sha2::{Digest, Sha256};

    let (_cluster, [console]) = start(&[]).await;
    let path = format!("/{}", console.call("snapshot", json!({})).await["url"].as_str().unwrap());
    let (_, file) = console.get(&path).await;
    let (content, hash) = file.split_at(file.len() - 32);
    assert_eq!(Sha256::digest(content)[..], *hash);
    assert_ne!(console.get(&path).await.0.status, 200);
}
