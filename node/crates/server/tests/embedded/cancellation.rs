//! Tests that `Server::start` is cancel safe.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use revd_api::etcdserverpb::PutRequest;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_disk::{Operation, Real};
use revd_server::config::Urls;
use revd_server::{Config, Server};
use revd_sim::disk::HookedDisk;
use tokio::sync::Notify;

/// Stalls one call of the real disk, during which the test cancels the startup. Calls on open files
/// and `absolute` are not counted.
#[derive(Debug, Default)]
struct Stalling {
    stall_at: usize,
    calls: AtomicUsize,
    stalls: Notify,
    is_stalled: AtomicBool,
}

impl Stalling {
    fn disk(self: Arc<Self>) -> HookedDisk {
        HookedDisk::before(Real::without_sync(), move |call| {
            let is_counted = !call.is_on_file() && call.operation != Operation::Absolute;
            if is_counted && self.calls.fetch_add(1, SeqCst) == self.stall_at {
                self.is_stalled.store(true, SeqCst);
                self.stalls.notify_one();
                std::thread::sleep(Duration::from_millis(20));
                self.is_stalled.store(false, SeqCst);
            }
            Ok(())
        })
    }
}

fn config(dir: &Path) -> Config {
    let mut config = Config::new("n1", dir.join("data"));
    config.listen_client_urls = Urls::parse(&format!("unix://{}/client", dir.display())).unwrap();
    config.member.without_sync = true;
    config
}

/// Cancels a startup during disk call number `stall_at`, and starts again at once. Returns false if
/// the startup finished before that call.
async fn cancel_and_start(config: &Config, stall_at: usize) -> bool {
    let stalling = Arc::new(Stalling { stall_at, ..Stalling::default() });
    let disk = Arc::new(Arc::clone(&stalling).disk());
    let is_cancelled = tokio::select! {
        started = Server::start_on(disk, config.clone()) => started.map(|_| false).unwrap(),
        () = stalling.stalls.notified() => true,
    };
    assert!(!stalling.is_stalled.load(SeqCst), "call {stall_at} has outlived the start");
    let calls = stalling.calls.load(SeqCst);
    let server = Server::start(config.clone()).await;
    let server = server.unwrap_or_else(|error| panic!("after call {stall_at}: {error}"));
    let put = PutRequest { key: "k".into(), ..Default::default() };
    KvClient::new(server.channel()).put(put).await.unwrap();
    server.stop().await;
    assert_eq!(stalling.calls.load(SeqCst), calls, "startup continued after call {stall_at}");
    is_cancelled
}

#[tokio::test]
async fn a_cancelled_start_leaves_nothing_behind() {
    let step = revd_sim::sample(3) as usize;
    for is_first_start in [true, false] {
        let (mut dir, mut call) = (tempfile::tempdir_in("/tmp").unwrap(), 0);
        while cancel_and_start(&config(dir.path()), call).await {
            call += step;
            if is_first_start {
                dir = tempfile::tempdir_in("/tmp").unwrap();
            }
        }
        assert!(call > 20, "a start has only {call} calls");
    }
}

#[tokio::test]
async fn a_start_that_waits_for_its_peers_can_be_cancelled() {
    let dir = tempfile::tempdir_in("/tmp").unwrap();
    let url = |name: &str| format!("unix://{}/{name}", dir.path().display());
    let mut config = config(dir.path());
    config.initial_cluster = format!("n1={},n2={}", url("n1"), url("n2"));
    config.initial_advertise_peer_urls = Urls::parse(&url("n1")).unwrap();
    config.listen_peer_urls = config.initial_advertise_peer_urls.clone();
    for milliseconds in [0, 1, 5, 20, 100, 300, 300] {
        let start = Server::start(config.clone());
        let outcome = tokio::time::timeout(Duration::from_millis(milliseconds), start).await;
        assert!(outcome.is_err(), "{:?}", outcome.map(Result::err));
        assert!(std::os::unix::net::UnixStream::connect(dir.path().join("n1")).is_err());
    }
}
