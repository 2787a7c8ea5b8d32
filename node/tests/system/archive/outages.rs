//! Invalid settings stop a start. A store that fails or hangs stops nothing.

use std::fs;
use std::net::TcpListener;
use std::os::unix::process::ExitStatusExt;

use revd_server::config::{ArchiveLocation, ArchiveSettings};

use super::*;

const CREDENTIALS: [(&str, &str); 2] =
    [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "s3cret")];

/// A server that never responds, and the URL of an archive on it.
fn silent_store() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("s3://bucket/a?endpoint=http://{}", listener.local_addr().unwrap());
    (listener, url)
}

#[tokio::test]
async fn invalid_settings_stop_the_start_before_anything_changes() {
    let (store, (_listener, s3)) = (Store::new(), silent_store());
    fs::write(store.path("key"), "s3cret").unwrap();
    let key = format!("--archive-key-file={}", store.path("key").display());
    for (flags, expected) in [
        ([&*store.flag(), &key], "line 1 is not a key"),
        (["--archive-url", &s3], "there are no credentials"),
        (["--archive-url", &s3.replace("bucket", "id:s3cret@b")], "must not contain credentials"),
        (["--archive-url", &format!("{s3}&secret=s3cret")], "unknown parameter"),
    ] {
        let dir = scratch();
        let (status, log) = Server::start_with(revd(), dir.path(), &flags).ended().await;
        assert_has(&log, expected);
        assert!(status.code() == Some(1) && !log.contains("s3cret"), "{log}");
        assert!(!dir.path().join("data").exists());
    }
}

#[tokio::test]
async fn a_long_outage_leaves_a_gap_and_does_not_fill_the_quota() {
    let store = Store::new();
    let mut cluster = store.cluster(1, &["--quota-backend-bytes=4MiB"]).await;
    let (urls, archive) = (cluster.client_urls(), store.path("archive"));
    cluster.server(0).logs("is on the data directory's file system").await;
    fs::rename(&archive, store.path("away")).unwrap();
    // Unlike permissions, a link to itself also stops root.
    std::os::unix::fs::symlink("archive", &archive).unwrap();
    for _ in 0..20 {
        let mut last = 0;
        for _ in 0..4 {
            last = set(&mut cluster, &"v".repeat(100 << 10)).await;
        }
        revctl(&cluster, &format!("compaction --physical {last}")).unwrap();
    }
    let last = set(&mut cluster, "last").await;
    assert_eq!(revctl(&cluster, "alarm list").unwrap(), "");
    for name in ["failing", "failures_total", "lag_seconds"] {
        wait_for_metric(&urls, &format!("revd_archive_{name}"), |value| value > 0).await;
    }
    cluster.server(0).logs("failed to use the archive").await;

    let (cwd, exchange) = (rustix::fs::CWD, rustix::fs::RenameFlags::EXCHANGE);
    rustix::fs::renameat_with(cwd, store.path("away"), cwd, &archive, exchange).unwrap();
    archived(&mut cluster).await;
    cluster.server(0).logs("the archive has a gap").await;
    cluster.server(0).logs("the archive is no longer failing").await;
    for (name, expected) in [
        ("failing", 0),
        ("lag_seconds", 0),
        ("pending_bytes", 0),
        ("writer", 1),
        ("gaps_total", 1),
        ("revision", last),
        ("restorable_spans", 2),
        ("restorable_first_revision", last),
    ] {
        wait_for_metric(&urls, &format!("revd_archive_{name}"), |value| value == expected).await;
    }
    let error = run(&mut store.command("--at 10")).unwrap_err();
    assert_has(&error, "is in a gap of the archive; the nearest restorable points are revision 1 ");
    assert_has(&error, &format!("and revision {last} "));
    assert_eq!(value(&mut store.restored("--at latest"), 0).await, "last");
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn a_hanging_store_shows_as_lag_and_does_not_block_shutdown() {
    let ((_listener, url), mut command) = (silent_store(), revd());
    let mut cluster = Cluster::configure(1, "http", &[]);
    command.envs(CREDENTIALS);
    let server = Server::start_with(command, &cluster.members[0].dir, &["--archive-url", &url]);
    cluster.members[0].server = Some(server);
    set(&mut cluster, "v").await;
    wait_for_metric(&cluster.client_urls(), "revd_archive_lag_seconds", |lag| lag > 0).await;
    cluster.server(0).signal(rustix::process::Signal::TERM);
    let (_, log) = cluster.server(0).ended().await;
    assert_has(&log, "stopping before the archive is complete");
    assert_has(&log, "closed etcd server");
    // The first request has not even timed out.
    assert!(!log.contains("failed to use the archive") && !log.contains("s3cret"), "{log}");
}

#[tokio::test]
async fn an_embedded_server_restarts_while_its_predecessor_waits_for_the_store() {
    let ((listener, url), dir) = (silent_store(), scratch());
    let mut config = revd_server::Config::new("m0", dir.path());
    let variables = CREDENTIALS.map(|(name, value)| (name.into(), value.into()));
    config.archive = Some(ArchiveSettings::new(ArchiveLocation::new(&url, None, variables)));
    listener.set_nonblocking(true).unwrap();
    let listener = tokio::net::TcpListener::from_std(listener).unwrap();
    let first = revd_server::Server::start(config.clone()).await.unwrap();
    let (request, _) =
        tokio::time::timeout(WAIT_TIMEOUT, listener.accept()).await.unwrap().unwrap();
    drop(first);
    let _second = revd_server::Server::start(config).await.unwrap();
    let read = std::io::copy(&mut request.into_std().unwrap(), &mut std::io::sink());
    assert_eq!(read.unwrap_err().kind(), std::io::ErrorKind::WouldBlock, "it is still open");
}

#[tokio::test]
async fn a_member_that_loses_its_archive_flag_warns() {
    let store = Store::new();
    let mut cluster = store.cluster(1, &[]).await;
    cluster.server(0).signal(rustix::process::Signal::TERM);
    cluster.server(0).ended().await;
    cluster.flags.clear();
    cluster.start_member(0);
    set(&mut cluster, "v").await;
    cluster.server(0).signal(rustix::process::Signal::TERM);
    assert_has(&cluster.server(0).ended().await.1, "last ran with --archive-url");
}

#[tokio::test]
async fn a_graceful_stop_outlasts_a_brief_failure_of_the_store() {
    let store = Store::new();
    let mut cluster = store.cluster(1, &[]).await;
    fs::rename(store.path("archive"), store.path("away")).unwrap();
    set(&mut cluster, "last").await;
    cluster.server(0).signal(rustix::process::Signal::TERM);
    cluster.server(0).logs("the archive has disappeared").await;
    fs::rename(store.path("away"), store.path("archive")).unwrap();
    let (_, log) = cluster.server(0).ended().await;
    assert!(!log.contains("before the archive is complete"), "{log}");
    assert_eq!(value(&mut store.restored("--at latest"), 0).await, "last");
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: mkfifoat")]
async fn an_interrupted_conversion_to_a_snapshot_leaves_no_temporary_member() {
    let store = Store::new();
    destroy(&mut store.cluster(1, &[]).await);
    // Opening the base then blocks.
    let is_base = |file: &PathBuf| file.parent().unwrap().ends_with("bases");
    let base = files(&store.path("archive")).into_iter().rfind(is_base).unwrap();
    fs::remove_file(&base).unwrap();
    #[cfg(target_os = "linux")]
    rustix::fs::mkfifoat(rustix::fs::CWD, &base, rustix::fs::Mode::RWXU).unwrap();
    let entries = || store.0.path().read_dir().unwrap().count();
    // The signal arrives while the files are being created, each time at another point.
    for _ in 0..100 {
        let mut command = store.command("--at latest --to-snapshot a.db");
        let mut restore = command.stderr(std::process::Stdio::null()).spawn().unwrap();
        let start = Instant::now();
        while entries() == 1 {
            assert!(start.elapsed() < WAIT_TIMEOUT && restore.try_wait().unwrap().is_none());
            tokio::task::yield_now().await;
        }
        let pid = rustix::process::Pid::from_child(&restore);
        rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
        assert_eq!(restore.wait().unwrap().signal(), Some(rustix::process::Signal::INT.as_raw()));
        assert_eq!(entries(), 1);
    }
}
