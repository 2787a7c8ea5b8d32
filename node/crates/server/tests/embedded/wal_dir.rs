//! Tests a server whose WAL is in a separate directory (`Config::wal_dir`).

use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::{PutRequest, RangeRequest};
use revd_server::{Config, Server};

#[tokio::test]
async fn a_separate_wal_directory_is_found_without_the_option() {
    let root = tempfile::tempdir().expect("a directory");
    let (data, fast) = (root.path().join("data"), root.path().join("fast"));
    let mut config = Config::new("n1", &data);
    config.wal_dir = Some(fast.clone());
    // Dropping a server is like killing it: the latest writes are only in the WAL.
    for (round, config) in [config, Config::new("n1", &data)].into_iter().enumerate() {
        let server = Server::start(config).await.expect("it starts");
        let mut kv = KvClient::new(server.channel());
        let all = RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
        let found = kv.range(all).await.expect("it reads").into_inner().count;
        assert_eq!(found, round as i64);
        let put = PutRequest { key: format!("k{round}").into(), ..Default::default() };
        kv.put(put).await.expect("it writes");
    }
    let mut segments = std::fs::read_dir(fast.join("wal")).expect("the log");
    assert!(
        segments.any(|file| file.is_ok_and(|file| file.path().ends_with("0000000000000001.wal")))
    );
}
