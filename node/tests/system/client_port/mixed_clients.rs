//! Tests that clients that stall, leak, flood and read slowly cause no error for a client that does
//! none of that, and that herds of large calls wait for memory instead of failing.
//!
//! `SEED=n` repeats a run, and `REVD_SOAK_SECONDS=n` tries new seeds for that long.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use prost::Message;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_api::etcdserverpb::watch_client::WatchClient;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest, RangeRequest, WatchCreateRequest,
    WatchRequest, WatchResponse,
};
use revd_sim::Chance;
use revd_sim::runs::Seeds;
use tokio::task::JoinSet;
use tonic::Streaming;
use tonic::transport::Channel;

use crate::client_port::frames::{
    Calls, DATA, INITIAL_WINDOW_SIZE, WINDOW_UPDATE, connect_to, frame, setting,
};
use crate::client_port::isolation::{BUDGET, MIB, SLACK, peak, start};
use crate::support::http::{Client, Request};
use crate::support::{Server, scratch};

/// Together they want about ten times the budget.
const BAD_CLIENTS: usize = 150;

const VALUE: usize = 800_000;

const RANGE: &str = "/etcdserverpb.KV/Range";
const WATCH: &str = "/etcdserverpb.Watch/Watch";

fn put(key: &str, bytes: usize) -> PutRequest {
    PutRequest { key: key.to_owned().into(), value: vec![7; bytes].into(), ..<_>::default() }
}

fn range(key: &'static str, range_end: &'static str) -> RangeRequest {
    RangeRequest { key: key.into(), range_end: range_end.into(), ..RangeRequest::default() }
}

fn watch(start_revision: i64) -> WatchRequest {
    let create = WatchCreateRequest { key: "hot".into(), start_revision, ..<_>::default() };
    WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

/// Returns once the watcher is created.
async fn watcher(channel: Channel, start_revision: i64) -> Streaming<WatchResponse> {
    let requests = tokio_stream::once(watch(start_revision));
    let mut responses = WatchClient::new(channel).watch(requests).await.unwrap().into_inner();
    assert!(responses.message().await.unwrap().unwrap().created);
    responses
}

/// Opens a connection, and misuses it in one of five ways. The server may close it at any time.
fn misbehave(url: &str, rng: &mut Chance) -> TcpStream {
    let mut connection = connect_to(url, &setting(INITIAL_WINDOW_SIZE, rng.pick(&[0, 65_535])));
    connection.set_write_timeout(Some(Duration::from_millis(20))).unwrap();
    let repeated = |path, message: Vec<u8>, count| {
        let mut calls = Calls::of(path);
        Vec::from_iter((0..count).flat_map(|_| calls.encode(&message, path == RANGE)))
    };
    let output = match rng.below(5) {
        0 => repeated(WATCH, watch(rng.pick(&[0, 1])).encode_to_vec(), rng.size(1, 20)),
        1 => repeated(RANGE, range("list/", "list0").encode_to_vec(), rng.size(1, 8)),
        2 => repeated(RANGE, range("list/0", "").encode_to_vec(), rng.size(10, 200)),
        // Leaked streams, without a watcher.
        3 => repeated(WATCH, Vec::new(), rng.size(10, 200)),
        // The beginnings of large requests.
        _ => {
            let mut calls = Calls::of("/etcdserverpb.KV/Put");
            let prefix = [&[0][..], &(1_u32 << 20).to_be_bytes(), &[7; 10_000]].concat();
            let begin = |(stream, headers)| [headers, frame(DATA, 0, stream, &prefix)].concat();
            (0..rng.size(1, 4)).flat_map(|_| begin(calls.begin())).collect()
        }
    };
    let _ = connection.write_all(&output);
    connection.set_nonblocking(true).unwrap();
    connection
}

/// Takes a little of the first response.
fn read_slowly(mut connection: &TcpStream) {
    let windows = [0, 1].map(|stream| frame(WINDOW_UPDATE, 0, stream, &1000_u32.to_be_bytes()));
    let _ = connection.write_all(&windows.concat());
    let _ = connection.read(&mut [0; 2000]);
}

async fn evictions(server: &Server) -> u64 {
    let request = Request { method: "GET".to_owned(), ..Request::post("/metrics", "") };
    let (_, page) = Client::new(&server.client_url).send(&request).await.unwrap();
    let page = String::from_utf8(page).unwrap();
    let value = page.lines().find_map(|line| line.strip_prefix("revd_client_evictions_total "));
    value.unwrap().parse().unwrap()
}

async fn run(seed: u64) {
    println!("replay with SEED={seed}");
    let (dir, mut rng) = (scratch(), Chance::new(seed));
    let mut server = start(dir.path(), &[]);
    let channel = server.connect().await;
    let (mut kv, mut leases) = (KvClient::new(channel.clone()), LeaseClient::new(channel.clone()));
    for n in 0..20 {
        kv.put(put(&format!("list/{n}"), 200_000)).await.unwrap();
    }
    leases.lease_grant(LeaseGrantRequest { id: 1, ttl: 600 }).await.unwrap();
    let (mut events, before, mut bad) = (watcher(channel, 0).await, peak(&server), Vec::new());
    for round in 0.. {
        assert!(round < 10_000, "the server reclaims no memory");
        let arrivals = rng.size(1, 10).min(BAD_CLIENTS - bad.len());
        bad.extend((0..arrivals).map(|_| misbehave(&server.client_url, &mut rng)));
        bad.iter().step_by(3).for_each(read_slowly);

        let bytes = if arrivals > 0 { rng.pick(&[10, 4_000, 40_000, 400_000]) } else { 10 };
        let written = kv.put(put("hot", bytes)).await.unwrap().into_inner().header.unwrap();
        let response = events.message().await.unwrap().unwrap();
        assert_eq!(
            (response.header.unwrap().revision, response.events.len()),
            (written.revision, 1)
        );
        assert_eq!(kv.range(range("hot", "")).await.unwrap().into_inner().count, 1);
        let renewal = tokio_stream::once(LeaseKeepAliveRequest { id: 1 });
        let mut renewed = leases.lease_keep_alive(renewal).await.unwrap().into_inner();
        assert_eq!(renewed.message().await.unwrap().unwrap().ttl, 600);
        // This needs a new connection, as a probe does.
        if evictions(&server).await > 0 && arrivals == 0 {
            break;
        }
    }
    let grown = peak(&server).saturating_sub(before);
    assert!(grown < BUDGET + SLACK, "the server has grown by {} MiB", grown / MIB);
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /proc")]
async fn clients_that_hold_memory_cause_no_error_for_another() {
    match Seeds::wanted(1) {
        Seeds::One(seed) => run(seed).await,
        Seeds::First(_) => run(0).await,
        Seeds::Until(end) => {
            while Instant::now() < end {
                run(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos() as u64).await;
            }
        }
    }
}

async fn join_all<T: Send + 'static>(
    calls: impl Iterator<Item: Future<Output = T> + Send + 'static>,
) -> Vec<T> {
    JoinSet::from_iter(calls).join_all().await
}

async fn receive_large_event(mut responses: Streaming<WatchResponse>) {
    assert!(responses.message().await.unwrap().unwrap().events[0].len() > VALUE);
}

/// Each herd needs the whole budget, or more.
#[tokio::test]
async fn herds_of_large_calls_wait_for_memory() {
    const CLIENTS: usize = 80;
    let dir = scratch();
    let mut server = start(dir.path(), &[]);
    let mut channels = Vec::new();
    for _ in 0..CLIENTS {
        channels.push(server.connect().await);
    }
    let clients = || channels.iter().cloned();
    let live = join_all(clients().map(|channel| watcher(channel, 0))).await;
    KvClient::new(channels[0].clone()).put(put("hot", VALUE)).await.unwrap();
    join_all(live.into_iter().map(receive_large_event)).await;
    let resume = |channel| async move { receive_large_event(watcher(channel, 1).await).await };
    join_all(clients().map(resume)).await;
    let kvs = || clients().map(KvClient::new);
    join_all(kvs().map(|mut kv| async move { drop(kv.range(range("hot", "")).await.unwrap()) }))
        .await;
    join_all(kvs().map(|mut kv| async move { drop(kv.put(put("k", VALUE)).await.unwrap()) })).await;
}
