//! Tests that the errors of an embedded server name `Config` fields instead of command-line flags.

use revd_net::fields::causes;
use revd_server::config::Urls;
use revd_server::restore::{Snapshot, restore};
use revd_server::{Config, Server};

#[tokio::test]
async fn errors_of_a_start_name_the_fields_of_the_config() {
    type Change = fn(&mut Config);
    let cases: [(Change, &str); 9] = [
        (|c| c.heartbeat_interval = 0, "Config::heartbeat_interval must be >0"),
        (|c| c.election_timeout = 1, "Config::election_timeout[1ms]"),
        (|c| c.initial_cluster = "n1".into(), "Config::initial_cluster item"),
        (|c| c.auth.token = "other".into(), "Config::auth.token"),
        (|c| c.tls.min_version = "TLS1.0".into(), "Config::tls.min_version"),
        (|c| c.peer_tls.key_file = "k".into(), "but Config::peer_tls.cert_file is not"),
        (|c| c.wal_dir = c.data_dir.parent().map(Into::into), "Config::wal_dir"),
        (
            |c| c.listen_client_urls = Urls::parse("https://127.0.0.1:0").unwrap(),
            "Config::client_tls.cert_file and Config::client_tls.key_file",
        ),
        (
            |c| {
                let missing = c.data_dir.join("missing").display().to_string();
                (c.client_tls.cert_file, c.client_tls.key_file) = (missing.clone(), missing);
                c.listen_client_urls = Urls::parse("https://127.0.0.1:0").unwrap();
            },
            "Config::client_tls.cert_file",
        ),
    ];
    for (change, expected) in cases {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::new("n1", dir.path().join("data"));
        change(&mut config);
        let text = causes(&Server::start(config).await.err().expect(expected));
        assert!(text.contains(expected) && !text.contains("--"), "{text}");
    }
}

#[tokio::test]
async fn errors_of_a_restore_name_the_fields_of_the_config() {
    let dir = tempfile::tempdir().unwrap();
    let config = Config::new("n1", dir.path());
    Server::start(config.clone()).await.unwrap().stop().await;
    let snapshot = Snapshot { file: "unused".into(), bump_revision: None, skip_hash_check: false };
    let text = restore(&config, snapshot).unwrap_err().to_string();
    assert!(text.ends_with("set Config::data_dir to an empty directory"), "{text}");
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
