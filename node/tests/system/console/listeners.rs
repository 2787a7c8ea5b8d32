//! Flags, TLS, startup and shutdown.

use revd_requires::requires;

use super::*;
use crate::support;
use crate::support::certificates::Authority;
use crate::support::scratch;

#[test]
fn unsafe_or_incomplete_settings_are_rejected_with_a_remedy() {
    for (name, value, remedy) in [
        ("ETCD_CONSOLE_ALLOW_WRITES", "true", "set --listen-console-urls"),
        ("ETCD_LISTEN_CONSOLE_URLS", "http://0.0.0.0:1", "use an https URL"),
        ("ETCD_LISTEN_CONSOLE_URLS", "https://127.0.0.1:1", "or --auto-tls"),
    ] {
        let mut command = support::revd();
        let output = command.arg("--check-config").env(name, value).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(remedy), "{value}: {error}");
    }
}

#[tokio::test]
async fn https_uses_the_client_certificates_and_only_http1() {
    let dir = scratch();
    let authority = Authority::new(dir.path(), "ca");
    let (own, secure) = (authority.issue("own"), Console::new("https"));
    let (mut cluster, [_]) = start(&[
        &secure.flag(),
        &format!("--cert-file={}", own.cert),
        &format!("--key-file={}", own.key),
        &format!("--trusted-ca-file={}", authority.file),
        "--client-cert-auth",
    ])
    .await;
    let with = |issuer: &Authority, name| Console {
        dialler: issuer.issue(name).dialler(&authority.file),
        ..secure.clone()
    };
    let (ada, unknown) = (with(&authority, "ada"), with(&authority, "unknown"));
    assert!(ada.dialler.dial_offering(&ada.url, &["h2"]).await.is_err());
    assert!(ada.dialler.dial_offering(&ada.url, &["h2", "http/1.1"]).await.is_ok());
    let mut request = ada.request("session", "{}");
    request.headers.push(("Host".into(), "console.example".into()));
    assert_eq!(ada.send(&request).await.unwrap().0.status, 200);
    assert!(with(&Authority::new(dir.path(), "other"), "root").send(&request).await.is_err());

    enable_auth(&mut cluster).await;
    assert_eq!(ada.call("session", json!({})).await["user"], "ada");
    unknown.expect(401, "session", json!({})).await;
    assert_eq!(unknown.log_in("root").await.call("session", json!({})).await["user"], "root");
}

#[tokio::test]
async fn auto_tls_and_a_root_password_protect_a_new_member() {
    let (dir, mut console) = (scratch(), Console::new("https"));
    let password = dir.path().join("password");
    std::fs::write(&password, PASSWORD).unwrap();
    let password = format!("--root-password-file={}", password.display());
    let (mut cluster, [_]) = start(&[&console.flag(), "--auto-tls", &password]).await;
    assert!(cluster.server(0).logs("serving the web console").await.contains(&console.url));
    let generated = cluster.members[0].dir.join("data/fixtures/client/cert.pem");
    let unverified = Authority::new(dir.path(), "ca").issue("root");
    console.dialler = unverified.dialler(generated.to_str().unwrap());
    console.expect(401, "session", json!({})).await;
    assert_eq!(console.log_in("root").await.call("session", json!({})).await["isAdmin"], true);
}

#[tokio::test]
async fn a_starting_member_serves_the_page_and_its_step() {
    let mut cluster = Cluster::configure(2, "http", &["--election-timeout=50000"]);
    let console = Console::new("http");
    cluster.start_member_with(0, &[&console.flag()]);
    console.wait_for("session", "the member is starting: waiting for the other members").await;
    assert_eq!(console.get("/").await.0.status, 200);
}

#[tokio::test]
async fn shutdown_does_not_drain_a_pending_request() {
    let (mut cluster, [console]) = start(&[]).await;
    let mut request = Request { body: None, ..console.request("list", "") };
    request.headers.push(("Content-Length".into(), "10".into()));
    request.headers.push(("Expect".into(), "100-continue".into()));
    let mut connection = Connection::over(console.dialler.dial(&console.url).await.unwrap());
    connection.send(&request).await.unwrap();
    assert_eq!(connection.head().await.unwrap().status, 100);
    cluster.server(0).signal(rustix::process::Signal::TERM);
    let (_, log) = cluster.server(0).ended().await;
    assert!(log.contains("closed etcd server") && !log.contains("stopped waiting"), "{log}");
}

#[requires(containers, curl)]
#[test]
fn a_console_on_all_addresses_starts_only_with_authentication() {
    let script = r#"
        ip link set lo up; echo secret > password
        start=(timeout 60 "$1" --auto-tls --listen-console-urls=https://0.0.0.0:2390)
        "${start[@]}" 2>&1 || echo "exit code $?"
        "${start[@]}" --root-password-file=password &
        curl --insecure --fail-with-body --retry 60 --retry-delay 1 --retry-connrefused \
          --noproxy '*' --json '{}' https://127.0.0.1:2390/api/session"#;
    let (dir, mut command) = (scratch(), support::command("unshare"));
    command.args(["--net", "--pid", "--fork", "--kill-child", "bash", "-ec", script, "bash"]);
    let output = command.arg(env!("CARGO_BIN_EXE_revd")).current_dir(dir.path()).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    for expected in ["so it needs authentication", "exit code 1\n", r#""kind":"login""#] {
        assert!(text.contains(expected), "{text}{}", String::from_utf8_lossy(&output.stderr));
    }
}

#[tokio::test]
async fn connections_beyond_the_limit_wait_and_clients_are_still_served() {
    let (dir, console, mut limited) = (scratch(), Console::new("http"), support::command("sh"));
    // That leaves 16 connections, and a quarter of them for the console.
    limited.args(["-c", r#"ulimit -n 166 && exec "$0" "$@""#, env!("CARGO_BIN_EXE_revd")]);
    let mut server = Server::start_with(limited, dir.path(), &[&console.flag()]);
    console.wait_for("session", "hasLeader").await;
    let mut open = Vec::new();
    for _ in 0..5 {
        let mut connection = Connection::over(console.dialler.dial(&console.url).await.unwrap());
        connection.send(&console.request("session", "{}")).await.unwrap();
        open.push(connection);
    }
    let mut last = open.pop().unwrap();
    for connection in &mut open {
        assert_eq!(connection.head().await.unwrap().status, 200);
    }
    let client = revd_client::Client::new(server.connect().await);
    tokio::select! {
        biased;
        _ = last.head() => panic!("the console has accepted a fifth connection"),
        put = client.put("key", "value") => drop(put.unwrap()),
    }
    open.pop();
    assert_eq!(last.head().await.unwrap().status, 200);
}
