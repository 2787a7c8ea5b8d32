//! SIGHUP, which reloads the configuration file.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::request_op::Request;
use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};
use tonic::transport::Channel;

use crate::support::cluster::{eventually, put};
use crate::support::http::{Client, Request as HttpRequest};
use crate::support::{Server, free_port, revctl, revd, scratch};

struct Configured {
    server: Server,
    kv: KvClient<Channel>,
    file: PathBuf,
    /// The lines that place the member.
    base: String,
    url: String,
    _dir: tempfile::TempDir,
}

impl Configured {
    async fn start(more: &str) -> Self {
        let (dir, ports) = (scratch(), (free_port(), free_port()));
        let base = format!(
            "data-dir: {}/data\nlisten-client-urls: http://127.0.0.1:{}\n\
             listen-peer-urls: http://127.0.0.1:{}\n",
            dir.path().display(),
            ports.0,
            ports.1
        );
        let file = dir.path().join("revd.yaml");
        std::fs::write(&file, format!("{base}{more}")).unwrap();
        let flag = format!("--config-file={}", file.display());
        let mut server = Server::start_on(ports, revd(), dir.path(), &[&flag]);
        let mut kv = KvClient::new(server.connect().await);
        put(&mut kv, "key", "value").await.unwrap();
        Self { server, kv, file, base, url: format!("http://127.0.0.1:{}", ports.0), _dir: dir }
    }

    fn reload(&self, more: &str) {
        std::fs::write(&self.file, format!("{}{more}", self.base)).unwrap();
        self.server.signal(Signal::HUP);
    }

    /// Waits for this line among the metrics, and returns the report of `doctor`.
    async fn report_with(&self, metric: &str) -> String {
        let request = HttpRequest { method: "GET".into(), ..HttpRequest::post("/metrics", "") };
        eventually(async || {
            let (_, body) = Client::new(&self.url).send(&request).await.unwrap();
            String::from_utf8(body)
                .unwrap()
                .lines()
                .any(|it| it == metric)
                .then_some(())
                .ok_or(metric)
        })
        .await;
        let output = revctl().args(["doctor", "--endpoints", &self.url]).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    }

    async fn put_large(&mut self) -> Result<(), tonic::Status> {
        put(&mut self.kv, "large", &"v".repeat(600_000)).await
    }
}

#[tokio::test]
async fn a_raised_quota_ends_the_alarm_and_an_invalid_file_changes_nothing() {
    let mut it = Configured::start("quota-backend-bytes: 1MB").await;
    it.put_large().await.unwrap();
    assert!(it.put_large().await.unwrap_err().message().contains("space exceeded"));
    it.reload("quota-backend-bytes: 10MB\nlog-level: loud");
    assert!(it.server.logs("nothing changed").await.contains("log-level"));
    std::fs::write(&it.file, "").unwrap();
    it.server.signal(Signal::HUP);
    it.server.logs("the file has no settings").await;
    std::fs::write(&it.file, "name: default").unwrap();
    it.server.signal(Signal::HUP);
    it.server.logs("may be incomplete").await;
    put(&mut it.kv, "key", "value").await.unwrap_err();

    it.reload("quota-backend-bytes: 10MB\nsnapshot-count: 5\nowner: team");
    assert!(it.server.logs("unrecognized key").await.contains("owner"));
    let changed = it.server.logs("changed a setting").await;
    assert!(
        changed.contains(r#""quota-backend-bytes","from":"1000000","to":"10000000""#),
        "{changed}"
    );
    assert!(it.server.logs("needs a restart").await.contains("snapshot-count"));
    it.server.logs("clearing alarm").await;
    eventually(async || it.put_large().await).await;
}

#[tokio::test]
async fn compaction_the_log_level_and_the_limits_for_clients_change() {
    let mut it = Configured::start("log-level: error\nmax-txn-ops: 1").await;
    let get = pb::RangeRequest { key: "key".into(), ..Default::default() };
    let get = pb::RequestOp { request: Some(Request::RequestRange(get)) };
    let txn = pb::TxnRequest { success: vec![get; 2], ..Default::default() };
    it.kv.txn(txn.clone()).await.unwrap_err();
    it.reload("max-txn-ops: 2\nauto-compaction-retention: 100ms");
    it.server.logs("completed auto periodic compaction").await;
    it.server.logs("changed a setting").await;
    it.kv.txn(txn).await.unwrap();

    it.put_large().await.unwrap();
    it.reload("experimental-max-client-bytes: 1600kB");
    it.report_with("revd_client_memory_limit_bytes 1600000").await;
    // The earlier connection may be closed, if it has held more than the new limit.
    it.kv = KvClient::new(it.server.connect().await);
    let rejection = it.put_large().await.unwrap_err();
    assert!(rejection.message().contains("too much memory"), "{rejection}");
}

#[tokio::test]
async fn a_mistake_fails_the_reload_and_the_check_and_shows_in_the_metrics() {
    let mut it = Configured::start("quota-backend-bytes: 10MB").await;
    it.put_large().await.unwrap();
    // The check reads the size from a checkpoint.
    assert!(revctl().args(["defrag", "--endpoints", &it.url]).output().unwrap().status.success());
    for (line, part) in [
        ("quota-backend-byte: 10MB", "write quota-backend-bytes"),
        ("quota-backend-bytes: 500kB", "would reject writes"),
        ("max-txn-ops: 0", "every transaction"),
        ("experimental-max-client-bytes: 8", "less than one request"),
    ] {
        it.reload(line);
        assert!(it.server.logs(part).await.contains("nothing changed"), "{line}");
        let check =
            revd().args(["--check-config", "--config-file"]).arg(&it.file).output().unwrap();
        assert!(!check.status.success() && String::from_utf8_lossy(&check.stderr).contains(part));
    }
    it.put_large().await.unwrap();
    let report = it.report_with("revd_config_last_reload_successful 0").await;
    assert!(report.contains("has rejected its configuration file"), "{report}");
    it.reload("snapshot-count: 5");
    let report = it.report_with("revd_config_settings_pending_restart 1").await;
    assert!(report.contains("does not use all settings"), "{report}");
    it.reload("");
    let report = it.report_with("revd_config_settings_pending_restart 0").await;
    assert!(!report.contains("configuration file"), "{report}");
}

fn contents(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| contents(&entry.unwrap().path())).collect(),
        Err(_) => [(path.to_owned(), std::fs::read(path).unwrap())].into(),
    }
}

#[tokio::test]
async fn the_check_changes_no_file_of_the_member() {
    let mut it = Configured::start("").await;
    it.put_large().await.unwrap();
    // A running member would change its files itself.
    it.server.terminate();
    std::fs::write(&it.file, format!("{}quota-backend-bytes: 500kB", it.base)).unwrap();
    let data_dir = it.file.with_file_name("data");
    let before = contents(&data_dir);
    let check = revd().args(["--check-config", "--config-file"]).arg(&it.file).output().unwrap();
    assert!(String::from_utf8_lossy(&check.stderr).contains("would reject writes"), "{check:?}");
    let after = contents(&data_dir);
    assert!(before.keys().eq(after.keys()));
    for (path, bytes) in before {
        assert!(bytes == after[&path], "{} has changed", path.display());
    }
}

#[tokio::test]
async fn without_a_configuration_file_the_signal_only_reopens_the_log_file() {
    let dir = scratch();
    // A child inherits an ignored signal, as under `nohup`, but not a handler.
    let _handler = signal(SignalKind::hangup()).unwrap();
    let log = dir.path().join("member.log");
    let flag = format!("--log-outputs={}", log.display());
    let mut server = Server::start_with(revd(), dir.path(), &[&flag]);
    let mut kv = KvClient::new(server.connect().await);
    put(&mut kv, "key", "value").await.unwrap();
    std::fs::rename(&log, dir.path().join("member.log.1")).unwrap();
    server.signal(Signal::HUP);
    let read = || std::fs::read_to_string(&log).unwrap_or_default();
    eventually(async || read().contains("received SIGHUP").then_some(()).ok_or_else(read)).await;
    put(&mut kv, "key", "value").await.unwrap();
}

#[tokio::test]
async fn a_runtime_file_overrides_flags_and_is_reloaded_without_a_signal() {
    let dir = scratch();
    let file = dir.path().join("runtime.yaml");
    std::fs::write(&file, "max-txn-ops: 1").unwrap();
    let flags = [&format!("--runtime-config-file={}", file.display()), "--max-txn-ops=2"];
    let mut server = Server::start_on((free_port(), free_port()), revd(), dir.path(), &flags);
    let mut kv = KvClient::new(server.connect().await);
    let mut read = async |count| {
        let range = pb::RangeRequest { key: "key".into(), ..Default::default() };
        let success = vec![pb::RequestOp { request: Some(Request::RequestRange(range)) }; count];
        kv.txn(pb::TxnRequest { success, ..Default::default() }).await
    };
    read(1).await.unwrap();
    read(2).await.unwrap_err();
    std::fs::write(&file, "max-txn-ops: 3\nname: other").unwrap();
    server.logs("name (line 2) needs a restart").await;
    read(2).await.unwrap_err();
    std::fs::write(&file, "unrelated: 3").unwrap();
    server.logs("is unknown; correct or remove it").await;
    std::fs::remove_file(&file).unwrap();
    server.logs("No such file").await;
    read(2).await.unwrap_err();
    std::fs::write(&file, "{}").unwrap();
    eventually(async || read(2).await).await;
    read(3).await.unwrap_err();
}
