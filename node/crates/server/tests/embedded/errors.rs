//! Tests that the errors of an embedded server name the wrong setting.

use std::time::Duration;

use revd_net::fields::causes;
use revd_server::config::Urls;
use revd_server::restore::{Snapshot, restore};
use revd_server::{Config, Server};

#[tokio::test]
async fn errors_of_a_start_name_the_setting() {
    type Change = fn(&mut Config);
    let cases: [(Change, &str); 9] = [
        (|c| c.member.heartbeat_interval = Duration::ZERO, "--heartbeat-interval must be >0"),
        (|c| c.member.election_timeout = Duration::from_millis(1), "--election-timeout[1ms]"),
        (|c| c.initial_cluster = "n1".into(), "--initial-cluster item"),
        (|c| c.auth.token = "other".into(), "--auth-token"),
        (|c| c.tls.min_version = "TLS1.0".into(), "--tls-min-version"),
        (|c| c.peer_tls.key_file = "k".into(), "but --peer-cert-file is not"),
        (|c| c.wal_dir = c.data_dir.parent().map(Into::into), "--wal-dir"),
        (
            |c| c.listen_client_urls = Urls::parse("https://127.0.0.1:0").unwrap(),
            "--cert-file and --key-file",
        ),
        (
            |c| {
                let missing = c.data_dir.join("missing").display().to_string();
                (c.client_tls.cert_file, c.client_tls.key_file) = (missing.clone(), missing);
                c.listen_client_urls = Urls::parse("https://127.0.0.1:0").unwrap();
            },
            "--cert-file",
        ),
    ];
    for (change, expected) in cases {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::new("n1", dir.path().join("data"));
        change(&mut config);
        let text = causes(&Server::start(config).await.err().expect(expected));
        assert!(text.contains(expected), "{text}");
    }
}

#[tokio::test]
async fn errors_of_a_restore_name_the_setting() {
    let dir = tempfile::tempdir().unwrap();
    let config = Config::new("n1", dir.path());
    Server::start(config.clone()).await.unwrap().stop().await;
    let snapshot = Snapshot { file: "unused".into(), bump_revision: None, skip_hash_check: false };
    let text = restore(&config, snapshot).unwrap_err().to_string();
    assert!(text.ends_with("set --data-dir to an empty directory"), "{text}");
}

#[tokio::test]
async fn a_restore_of_a_missing_file_does_not_block_the_next_start() {
    let dir = tempfile::tempdir().unwrap();
    let config = Config::new("n1", dir.path());
    let snapshot = Snapshot { file: "missing".into(), bump_revision: None, skip_hash_check: false };
    let text = restore(&config, snapshot).unwrap_err().to_string();
    assert!(text.contains("cannot open missing"), "{text}");
    Server::start(config).await.unwrap().stop().await;
}
