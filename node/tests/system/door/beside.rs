//! A greedy client beside another one, which notices nothing.
//!
//! The tests measure the memory of the server's process, and give it a small budget for clients.

use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread::JoinHandle;

use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::{PutRequest, RangeRequest};

use crate::door::frames::{GO_AWAY, INITIAL_WINDOW_SIZE, connect_to, read, setting};
use crate::support::Server;

pub const MIB: u64 = 1 << 20;

/// How many bytes clients may hold in these tests.
const BUDGET: u64 = 64 * MIB;

/// How much more the process may take: for calls that begin before the server looks at the first
/// one, for messages while they are encoded, and for memory that the allocator keeps.
const SLACK: u64 = 128 * MIB;

/// So many answers the other client has at least.
const ANSWERS: usize = 50;

pub fn start(dir: &std::path::Path, more: &[&str]) -> Server {
    let budget = format!("--experimental-max-client-bytes={BUDGET}");
    let flags = [&[budget.as_str()], more].concat();
    let binary = std::process::Command::new(env!("CARGO_BIN_EXE_revd"));
    Server::start_with(binary, dir, &flags)
}

/// The most memory that the process has had so far.
fn peak(server: &Server) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.id())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() * 1024
}

/// What a greedy client knows.
pub struct Greedy {
    url: String,
    answered: Arc<AtomicUsize>,
}

impl Greedy {
    /// A connection on which the client takes no data yet.
    pub fn connect(&self) -> TcpStream {
        connect_to(&self.url, &setting(INITIAL_WINDOW_SIZE, 0))
    }

    /// Whether the other client has had its answers. Until then, an abuse goes on.
    pub fn is_enough(&self) -> bool {
        self.answered.load(Relaxed) >= ANSWERS
    }
}

/// Runs a greedy client on a thread of its own. Meanwhile, another client puts and reads. Returns
/// what the greedy one has said, and how many answers the other one has had.
pub async fn together<T: Send + 'static>(
    server: &mut Server,
    greedy: impl FnOnce(Greedy) -> T + Send + 'static,
) -> (T, usize) {
    let mut kv = KvClient::new(server.connect().await).max_decoding_message_size(usize::MAX);
    let answered = Arc::new(AtomicUsize::new(0));
    let client = Greedy { url: server.client_url.clone(), answered: Arc::clone(&answered) };
    let greedy = std::thread::spawn(move || greedy(client));
    while !greedy.is_finished() || answered.load(Relaxed) < ANSWERS {
        let put = PutRequest { key: "other".into(), value: "v".into(), ..PutRequest::default() };
        kv.put(put).await.unwrap();
        let range = RangeRequest { key: "other".into(), ..RangeRequest::default() };
        assert_eq!(kv.range(range).await.unwrap().into_inner().count, 1);
        answered.fetch_add(2, Relaxed);
    }
    (greedy.join().unwrap(), answered.load(Relaxed))
}

/// As [`together`], with a bound on the memory that the server takes meanwhile.
pub async fn beside(server: &mut Server, greedy: impl FnOnce(Greedy) + Send + 'static) {
    drop(server.connect().await);
    let before = peak(server);
    together(server, greedy).await;
    let grown = peak(server) - before;
    assert!(grown < BUDGET + SLACK, "the server has grown by {} MiB", grown / MIB);
}

/// Reads, on another thread, until the server closes the connection. Returns the code with which it
/// has said why, if it has.
pub fn read_all(connection: &TcpStream) -> JoinHandle<Option<u8>> {
    let mut connection = connection.try_clone().unwrap();
    std::thread::spawn(move || {
        let frames = std::iter::from_fn(|| read(&mut connection).ok());
        frames.filter(|frame| frame.kind == GO_AWAY).last().map(|frame| frame.payload[7])
    })
}
