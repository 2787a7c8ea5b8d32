//! Tests the client memory budget and the stream limit, with clients that could otherwise make the
//! server allocate gigabytes.

use std::io::Write;
use std::net::Shutdown;

use prost::Message;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::etcdserverpb::{PutRequest, RangeRequest, WatchCreateRequest, WatchRequest};

use crate::client_port::frames::{
    Calls, DATA, GO_AWAY, MAX_CONCURRENT_STREAMS, RST_STREAM, SETTINGS, WINDOW_UPDATE, connect,
    frame, read,
};
use crate::client_port::isolation::{MIB, read_all, run_with_memory_bound, start};
use crate::support::{self, Server, scratch};

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /proc")]
async fn unfinished_streams_stay_within_the_budget() {
    const STREAMS: usize = 200_000;
    let dir = scratch();
    let mut server = start(dir.path(), &[]);
    for reads_responses in [true, false] {
        run_with_memory_bound(&mut server, move |greedy| {
            let mut connection = greedy.connect();
            let reader = reads_responses.then(|| read_all(&connection));
            let mut calls = Calls::of("/etcdserverpb.KV/Put");
            for _ in 0..STREAMS / 100 {
                let begun: Vec<u8> = (0..100).flat_map(|_| calls.begin().1).collect();
                // The write fails if the server has closed the connection.
                if connection.write_all(&begun).is_err() {
                    break;
                }
            }
            let _ = connection.shutdown(Shutdown::Both);
            reader.map(|reader| reader.join().unwrap());
        })
        .await;
    }
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /proc")]
async fn unread_responses_stay_within_the_budget() {
    const VALUE: usize = 1 << 20;
    let dir = scratch();
    let mut server = start(dir.path(), &[]);
    let mut kv = KvClient::new(server.connect().await);
    let large =
        PutRequest { key: "k".into(), value: vec![7; VALUE].into(), ..PutRequest::default() };
    kv.put(large).await.unwrap();
    run_with_memory_bound(&mut server, |greedy| {
        let mut connection = greedy.connect();
        let mut calls = Calls::of("/etcdserverpb.KV/Range");
        let range = RangeRequest { key: "k".into(), ..RangeRequest::default() }.encode_to_vec();
        for _ in 0..1000 {
            connection.write_all(&calls.encode(&range, true)).unwrap();
        }
        // The calls that have no memory wait, until the server closes the connection and says why.
        let frames = std::iter::from_fn(|| read(&mut connection).ok());
        let last = frames.inspect(|frame| assert!(!frame.is_end(), "{frame:?}")).last().unwrap();
        let reason = String::from_utf8_lossy(&last.payload);
        assert!(last.kind == GO_AWAY && reason.contains("without making progress"), "{last:?}");
    })
    .await;
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: /proc")]
async fn unfinished_messages_stay_within_the_budget() {
    let dir = scratch();
    let mut server = start(dir.path(), &[]);
    run_with_memory_bound(&mut server, |greedy| {
        let mut connection = greedy.connect();
        let reader = read_all(&connection);
        let mut calls = Calls::of("/etcdserverpb.KV/Put");
        // Sends the first 1 MiB of a 1.5 MiB message, 1,000 times.
        let begin = [&[0][..], &(3_u32 << 19).to_be_bytes()].concat();
        for _ in 0..1000 {
            let (stream, headers) = calls.begin();
            let piece = frame(DATA, 0, stream, &[7; 16 * 1024]);
            let call = [headers, frame(DATA, 0, stream, &begin), piece.repeat(63)].concat();
            if connection.write_all(&call).is_err() {
                break;
            }
        }
        let _ = connection.shutdown(Shutdown::Both);
        reader.join().unwrap();
    })
    .await;
}

/// A busy client has this many watches, and they must fit into a small machine's budget.
#[tokio::test]
async fn ten_thousand_watches_on_one_connection_fit_the_budget() {
    const WATCHES: usize = 10_000;
    let dir = scratch();
    let binary = support::revd();
    let budget = format!("--experimental-max-client-bytes={}", 512 * MIB);
    let mut server = Server::start_with(binary, dir.path(), &[&budget]);
    drop(server.connect().await);
    let mut connection = connect(&server, &[]);
    let window = frame(WINDOW_UPDATE, 0, 0, &(1_u32 << 30).to_be_bytes());
    connection.write_all(&window).unwrap();
    let create = WatchCreateRequest { key: "k".into(), ..WatchCreateRequest::default() };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let (create, mut writer) = (create.encode_to_vec(), connection.try_clone().unwrap());
    let sender = std::thread::spawn(move || {
        let mut calls = Calls::of("/etcdserverpb.Watch/Watch");
        (0..WATCHES).for_each(|_| writer.write_all(&calls.encode(&create, false)).unwrap());
    });
    let mut created = 0;
    while created < WATCHES {
        let frame = read(&mut connection).unwrap();
        assert!(!frame.is_end() && frame.kind != RST_STREAM, "{created} watches, then {frame:?}");
        created += usize::from(frame.kind == DATA);
    }
    sender.join().unwrap();
}

#[tokio::test]
async fn a_limit_on_streams_is_announced_to_clients() {
    for (flag, limit) in [("0", None), ("4294967295", None), ("2", Some(2_u32))] {
        let dir = scratch();
        let mut server = start(dir.path(), &["--max-concurrent-streams", flag]);
        drop(server.connect().await);
        let mut connection = connect(&server, &[]);
        let settings = read(&mut connection).unwrap();
        assert_eq!(settings.kind, SETTINGS);
        let name = MAX_CONCURRENT_STREAMS.to_be_bytes();
        let told = settings.payload.chunks(6).find(|setting| setting[..2] == name);
        let told = told.map(|setting| setting[2..].to_vec());
        assert_eq!(told, limit.map(|limit| limit.to_be_bytes().to_vec()));
        if limit.is_some() {
            let mut calls = Calls::of("/etcdserverpb.Watch/Watch");
            (0..3).for_each(|_| connection.write_all(&calls.begin().1).unwrap());
            let rejected = std::iter::repeat_with(|| read(&mut connection).unwrap())
                .find(|frame| frame.kind == RST_STREAM)
                .unwrap();
            // REFUSED_STREAM.
            assert_eq!((rejected.stream, rejected.payload[3]), (5, 7));
        }
    }
}
