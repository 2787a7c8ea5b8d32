//! Tests that a client that tries to use up the server's resources does not affect a normal client
//! that runs concurrently.
//!
//! The server gets a small client memory budget, and the tests measure its peak memory use.

use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread::JoinHandle;

use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::{PutRequest, RangeRequest};

use crate::client_port::frames::{GO_AWAY, INITIAL_WINDOW_SIZE, connect_to, read, setting};
use crate::support;
use crate::support::Server;

pub const MIB: u64 = 1 << 20;

/// The client memory budget in these tests.
pub const BUDGET: u64 = 64 * MIB;

/// Memory allowed above the budget: for calls that start before the server polls the first one, for
/// messages being encoded, and for memory that the allocator retains.
pub const SLACK: u64 = 128 * MIB;

/// The minimum number of responses that the normal client must get.
const RESPONSES_MIN: usize = 50;

pub fn start(dir: &std::path::Path, more: &[&str]) -> Server {
    let budget = format!("--experimental-max-client-bytes={BUDGET}");
    let flags = [&[budget.as_str()], more].concat();
    let binary = support::revd();
    Server::start_with(binary, dir, &flags)
}

/// The peak resident memory of the process, in bytes.
pub fn peak(server: &Server) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.id())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() * 1024
}

/// The context of a greedy client.
pub struct Greedy {
    url: String,
    responded: Arc<AtomicUsize>,
}

impl Greedy {
    /// Opens a connection with a stream window of 0.
    pub fn connect(&self) -> TcpStream {
        connect_to(&self.url, &setting(INITIAL_WINDOW_SIZE, 0))
    }

    /// Whether the normal client has enough responses. A flood continues until then.
    pub fn is_enough(&self) -> bool {
        self.responded.load(Relaxed) >= RESPONSES_MIN
    }
}

/// Runs a greedy client on its own thread while a normal client puts and reads. Returns the greedy
/// client's result and the normal client's response count.
pub async fn run_concurrently<T: Send + 'static>(
    server: &mut Server,
    greedy: impl FnOnce(Greedy) -> T + Send + 'static,
) -> (T, usize) {
    let mut kv = KvClient::new(server.connect().await).max_decoding_message_size(usize::MAX);
    let responded = Arc::new(AtomicUsize::new(0));
    let client = Greedy { url: server.client_url.clone(), responded: Arc::clone(&responded) };
    let greedy = std::thread::spawn(move || greedy(client));
    while !greedy.is_finished() || responded.load(Relaxed) < RESPONSES_MIN {
        let put = PutRequest { key: "other".into(), value: "v".into(), ..PutRequest::default() };
        kv.put(put).await.unwrap();
        let range = RangeRequest { key: "other".into(), ..RangeRequest::default() };
        assert_eq!(kv.range(range).await.unwrap().into_inner().count, 1);
        responded.fetch_add(2, Relaxed);
    }
    (greedy.join().unwrap(), responded.load(Relaxed))
}

/// Like [`run_concurrently`], and asserts that the server's memory growth is bounded.
pub async fn run_with_memory_bound(
    server: &mut Server,
    greedy: impl FnOnce(Greedy) + Send + 'static,
) {
    drop(server.connect().await);
    let before = peak(server);
    run_concurrently(server, greedy).await;
    // Linux does not record the peak before it reclaims pages, so the figure can fall.
    let grown = peak(server).saturating_sub(before);
    assert!(grown < BUDGET + SLACK, "the server has grown by {} MiB", grown / MIB);
}

/// Reads on another thread until the server closes the connection. Returns the error code of its
/// GOAWAY, if any.
pub fn read_all(connection: &TcpStream) -> JoinHandle<Option<u8>> {
    let mut connection = connection.try_clone().unwrap();
    std::thread::spawn(move || {
        let frames = std::iter::from_fn(|| read(&mut connection).ok());
        frames.filter(|frame| frame.kind == GO_AWAY).last().map(|frame| frame.payload[7])
    })
}
