//! Pins the number of allocations that a put causes, from the socket to the store. The allocator
//! counts those of all threads, so this binary has only one test.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::alloc::System;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;

use prost::Message;
use revd_api::etcdserverpb::PutRequest;
use revd_server::config::Urls;
use revd_server::{Config, Server};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static HEAP: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Enough for a key index of three levels.
const KEYS: u32 = 2_000;
const PUTS: u32 = 201;

/// The members, and the most allocations that all of them may make for one put.
const LIMITS: [(usize, usize); 2] = [(1, 28), (2, 50)];

fn config(dir: &Path, member: usize, members: usize) -> Config {
    let url = |member: usize, port: &str| format!("unix://{}/{member}.{port}", dir.display());
    let urls = |port| Urls::parse(&url(member, port)).unwrap();
    let mut config = Config::new(format!("m{member}"), dir.join(member.to_string()));
    let peers: Vec<_> = (0..members).map(|n| format!("m{n}={}", url(n, "peer"))).collect();
    config.initial_cluster = peers.join(",");
    (config.listen_peer_urls, config.initial_advertise_peer_urls) = (urls("peer"), urls("peer"));
    (config.listen_client_urls, config.advertise_client_urls) = (urls("client"), urls("client"));
    config.member.without_sync = true;
    config
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// The frames of the nth put, with a window update for its response.
fn put(n: u32) -> Vec<u8> {
    let path = b"/etcdserverpb.KV/Put";
    // POST, http, the path and the content type, from HPACK's static table.
    let head = [b"\x83\x86\x04\x14", &path[..], b"\x0f\x10\x10application/grpc"].concat();
    let key = format!("key-{}", n * 7 % KEYS).into();
    let put = PutRequest { key, value: vec![7; 256].into(), ..Default::default() }.encode_to_vec();
    let body = [&[0][..], &u32::try_from(put.len()).unwrap().to_be_bytes(), &put].concat();
    let stream = 2 * n + 1;
    [frame(1, 4, stream, &head), frame(0, 1, stream, &body), frame(8, 0, 0, &[0, 0, 1, 0])].concat()
}

/// Reads up to the trailers, without allocating.
fn await_response(socket: &mut UnixStream) {
    let (mut head, mut payload, mut has_message) = ([0; 9], [0; 256], false);
    while (head[3], head[4] & 1) != (1, 1) {
        socket.read_exact(&mut head).unwrap();
        socket.read_exact(&mut payload[..head[2].into()]).unwrap();
        has_message |= head[3] == 0;
    }
    assert!(has_message, "the put has failed");
}

/// The tenth percentile. On a busy machine, most puts overlap heartbeats or other background work.
fn allocations_per_put(socket: &Path) -> usize {
    let mut socket = UnixStream::connect(socket).unwrap();
    socket.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").unwrap();
    socket.write_all(&frame(4, 0, 0, &[])).unwrap();
    let count = |n| {
        let request = put(n);
        let region = Region::new(HEAP);
        socket.write_all(&request).unwrap();
        await_response(&mut socket);
        region.change().allocations + region.change().reallocations
    };
    let mut counts = (0..KEYS + PUTS).map(count).collect::<Vec<_>>().split_off(KEYS as usize);
    counts.sort_unstable();
    counts[counts.len() / 10]
}

#[tokio::test]
async fn a_put_makes_few_allocations() {
    for (members, limit) in LIMITS {
        let dir = tempfile::tempdir_in("/tmp").unwrap();
        let starts = (0..members).map(|n| Server::start(config(dir.path(), n, members)));
        let servers = futures_util::future::try_join_all(starts).await.unwrap();
        servers[0].member().barrier().await.unwrap();
        let is_leader = |it: &Server| it.member().status().leader == it.member().status().member_id;
        let leader = servers.iter().position(is_leader).unwrap();
        let socket = dir.path().join(format!("{leader}.client"));
        let count =
            tokio::task::spawn_blocking(move || allocations_per_put(&socket)).await.unwrap();
        println!("{members} members: {count} allocations per put");
        assert!(count <= limit, "{members} members: {count} allocations per put, not {limit}");
        futures_util::future::join_all(servers.into_iter().map(Server::stop)).await;
    }
}
