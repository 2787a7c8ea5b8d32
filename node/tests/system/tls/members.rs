//! Tests TLS between members: from the first start, enabled by a rolling restart, with self-signed
//! certificates, and through a CA rotation.

use std::time::{Duration, Instant};

use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::{PutRequest, RangeRequest};
use revd_requires::requires;
use tokio::io::AsyncReadExt;

use crate::support::certificates::{Authority, channel, openssl, presenting};
use crate::support::cluster::{Cluster, WAIT_TIMEOUT, wait_or_fail};
use crate::support::scratch;

/// The flags that make a member's peer URL https only.
fn secure(cluster: &Cluster, n: usize) -> [String; 2] {
    let url = format!("https://127.0.0.1:{}", cluster.members[n].ports.1);
    ["listen-peer-urls", "initial-advertise-peer-urls"].map(|name| format!("--{name}={url}"))
}

fn start_member(cluster: &mut Cluster, n: usize, more: &[String]) {
    let more: Vec<&str> = more.iter().map(String::as_str).collect();
    cluster.start_member_with(n, &more);
}

/// The flags for mutual TLS between members, with certificates from one CA.
fn certified(authority: &Authority) -> Vec<String> {
    let pair = authority.issue("member");
    vec![
        format!("--peer-cert-file={}", pair.cert),
        format!("--peer-key-file={}", pair.key),
        format!("--peer-trusted-ca-file={}", authority.file),
        "--peer-client-cert-auth".to_owned(),
    ]
}

/// Puts a value through a member, retrying while it is unavailable.
async fn put(cluster: &mut Cluster, n: usize, value: &str) {
    let start = Instant::now();
    let mut kv = cluster.kv(n).await;
    let request =
        PutRequest { key: "k".into(), value: value.to_owned().into(), ..Default::default() };
    while let Err(status) = kv.put(request.clone()).await {
        wait_or_fail(start, &status).await;
    }
}

/// Waits until a member has the value in its local state.
async fn has(cluster: &mut Cluster, n: usize, value: &str) {
    let start = Instant::now();
    let mut kv = cluster.kv(n).await;
    loop {
        let request = RangeRequest { key: "k".into(), serializable: true, ..Default::default() };
        let found = kv.range(request).await.unwrap().into_inner().kvs.decode().unwrap();
        if found.first().is_some_and(|kv| kv.value == value.as_bytes()) {
            return;
        }
        assert!(start.elapsed() < WAIT_TIMEOUT, "member {n} has {found:?}, not {value:?}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[requires(openssl)]
#[tokio::test]
async fn members_work_over_tls_and_reject_untrusted_peers() {
    let dir = scratch();
    let authority = Authority::new(dir.path(), "ca");
    let mut cluster = Cluster::configure(3, "https", &[]);
    let more = certified(&authority);
    for n in 0..3 {
        let flags = [&more[..], &secure(&cluster, n)].concat();
        start_member(&mut cluster, n, &flags);
    }
    put(&mut cluster, 0, "a").await;
    for n in 0..3 {
        has(&mut cluster, n, "a").await;
    }
    // After a leader change, replicate a value that is too large for one write to the stream.
    let leader = cluster.leader().await;
    cluster.kill(leader);
    let large = "x".repeat(1 << 20);
    let rest: Vec<usize> = (0..3).filter(|n| *n != leader).collect();
    put(&mut cluster, rest[0], &large).await;
    has(&mut cluster, rest[1], &large).await;
    let port = cluster.members[rest[0]].ports.1;
    let other = dir.path().join("other");
    std::fs::create_dir(&other).unwrap();
    let stranger = Authority::new(&other, "other").issue("stranger");
    let printed = openssl(port, &presenting(&stranger), "/members");
    assert!(!printed.contains("peerURLs"), "{printed}");
    let elsewhere = authority.issue_with("elsewhere", |about| {
        about.subject_alt_names =
            vec![rcgen::SanType::IpAddress(std::net::IpAddr::from([10, 9, 9, 9]))];
    });
    let printed = openssl(port, &presenting(&elsewhere), "/members");
    assert!(!printed.contains("peerURLs"), "{printed}");
    assert!(openssl(port, &presenting(&authority.issue("known")), "/members").contains("peerURLs"));
    for why in ["signed by unknown authority", "certificate is valid for 10.9.9.9, not 127.0.0.1"] {
        let line = cluster.server(rest[0]).logs(why).await;
        assert!(line.contains("rejected connection on peer endpoint"), "{line}");
    }
}

/// Restarts a member with new client URLs, and with peer TLS.
fn restart(cluster: &mut Cluster, n: usize, more: &[String], clients: &str) {
    cluster.members[n].server.take().unwrap().terminate();
    let port = cluster.members[n].ports.0;
    let listen = format!("--listen-client-urls={}", clients.replace("PORT", &port.to_string()));
    let flags = [more, &secure(cluster, n), &[listen]].concat();
    start_member(cluster, n, &flags);
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_rolling_restart_enables_tls_in_a_running_cluster() {
    let dir = scratch();
    let authority = Authority::new(dir.path(), "ca");
    let client = authority.issue("client");
    let mut more = certified(&authority);
    more.push(format!("--cert-file={}", client.cert));
    more.push(format!("--key-file={}", client.key));
    let mut cluster = Cluster::start(3);
    put(&mut cluster, 0, "before").await;
    let both = "http://127.0.0.1:PORT,https://127.0.0.1:PORT";
    for n in 0..3 {
        restart(&mut cluster, n, &more, both);
        put(&mut cluster, (n + 1) % 3, &format!("without {n}")).await;
        let value = format!("with {n}");
        put(&mut cluster, n, &value).await;
        for n in 0..3 {
            has(&mut cluster, n, &value).await;
        }
        let url = format!("https://127.0.0.1:{}", cluster.members[n].ports.0);
        let channel = channel(&client.dialler(&authority.file), &url).await.unwrap();
        let request = RangeRequest { key: "k".into(), ..Default::default() };
        assert_eq!(KvClient::new(channel).range(request).await.unwrap().into_inner().count, 1);
    }
    // The peer URLs are updated automatically.
    let start = Instant::now();
    loop {
        let members = cluster.list(0).await;
        let urls: Vec<&String> = members.iter().flat_map(|member| &member.peer_urls).collect();
        if urls.len() == 3 && urls.iter().all(|url| url.starts_with("https://")) {
            return;
        }
        assert!(start.elapsed() < WAIT_TIMEOUT, "{urls:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn members_encrypt_with_self_signed_certificates() {
    let mut cluster = Cluster::configure(3, "https", &["--peer-auto-tls"]);
    for n in 0..3 {
        let flags = secure(&cluster, n);
        start_member(&mut cluster, n, &flags);
    }
    put(&mut cluster, 0, "a").await;
    for n in 0..3 {
        has(&mut cluster, n, "a").await;
        let fixtures = cluster.members[n].dir.join("data/fixtures/peer");
        assert!(fixtures.join("cert.pem").exists() && fixtures.join("key.pem").exists());
    }
}

/// The steps of docs/guides/tls.md. After each one, a restarted member has to make new connections
/// to the two members that only reloaded their files.
#[tokio::test]
async fn a_ca_is_rotated_without_restarting_the_other_members() {
    let dirs = [scratch(), scratch(), scratch()];
    let [old, new] = [0, 1].map(|n| Authority::new(dirs[n].path(), ["old", "new"][n]));
    let [old_pair, new_pair] = [&old, &new].map(|ca| ca.issue("member"));
    let path = |name: &str| dirs[2].path().join(name).display().to_string();
    let install = |name: &str, sources: &[&String]| {
        let content: String =
            sources.iter().map(|one| std::fs::read_to_string(one).unwrap()).collect();
        std::fs::write(path("next"), content).unwrap();
        std::fs::rename(path("next"), path(name)).unwrap();
    };
    let names = ["cert-file", "key-file", "trusted-ca-file"];
    let mut cluster = Cluster::configure(3, "https", &[]);
    let flags = |cluster: &Cluster, n| {
        [&names.map(|name| format!("--peer-{name}={}", path(name)))[..], &secure(cluster, n)]
            .concat()
    };
    let steps = [
        (&old_pair, vec![&old.file]),
        (&old_pair, vec![&old.file, &new.file]),
        (&new_pair, vec![&old.file, &new.file]),
        (&new_pair, vec![&new.file]),
    ];
    for (step, (pair, cas)) in steps.iter().enumerate() {
        install(names[0], &[&pair.cert]);
        install(names[1], &[&pair.key]);
        install(names[2], cas);
        if step > 0 {
            cluster.kill(2);
        }
        for n in if step == 0 { 0..3 } else { 2..3 } {
            let flags = flags(&cluster, n);
            start_member(&mut cluster, n, &flags);
        }
        put(&mut cluster, 2, &step.to_string()).await;
        has(&mut cluster, 0, &step.to_string()).await;
    }
    let (url, start) =
        (format!("https://127.0.0.1:{}", cluster.members[0].ports.1), Instant::now());
    let stale = old_pair.dialler(&new.file);
    loop {
        let mut stream = stale.dial(&url).await.unwrap();
        // An accepted connection stays silent.
        let read = tokio::time::timeout(Duration::from_millis(200), stream.read_u8()).await;
        match read {
            Ok(Err(error)) if error.to_string().contains("unknown certificate authority") => break,
            other => assert!(start.elapsed() < WAIT_TIMEOUT, "{other:?}"),
        }
    }
}

#[tokio::test]
async fn a_member_whose_certificate_is_rejected_logs_why() {
    let dir = scratch();
    let authority = Authority::new(dir.path(), "ca");
    let mut cluster = Cluster::configure(2, "https", &[]);
    let flags = [certified(&authority), secure(&cluster, 0).to_vec()].concat();
    start_member(&mut cluster, 0, &flags);
    let pair = authority.issue_with("server-only", |about| about.extended_key_usages.truncate(1));
    let own = [format!("--peer-cert-file={}", pair.cert), format!("--peer-key-file={}", pair.key)];
    let flags = [&own[..], &flags[2..4], &secure(&cluster, 1)].concat();
    start_member(&mut cluster, 1, &flags);
    cluster.server(0).logs("lacks clientAuth").await;
    let line = cluster.server(1).logs("peers will reject this member's certificate").await;
    assert!(line.contains(&pair.cert) && line.contains("lacks clientAuth"), "{line}");
    let line = cluster.server(1).logs("remote error: tls: bad certificate").await;
    assert!(line.contains("\"warn\""), "{line}");
}
