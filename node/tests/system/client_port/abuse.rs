//! Tests the defences against HTTP/2 floods, such as rapid resets and endless pings. The server
//! closes or deprioritizes the connection, its memory stays bounded, and another client is still
//! served.

use std::io::{BufReader, Write};
use std::net::Shutdown;

use prost::Message;
use revd_api::etcdserverpb::{PutRequest, RangeRequest};
use revd_sim::{Chance, Replay};

use crate::client_port::frames::{
    CONTINUATION, Calls, DATA, HEADERS, INITIAL_WINDOW_SIZE, PING, PRIORITY, RST_STREAM, SETTINGS,
    WINDOW_UPDATE, frame, read, setting,
};
use crate::client_port::isolation::{
    Greedy, read_all, run_concurrently, run_with_memory_bound, start,
};
use crate::support::{Server, scratch};

/// Whether the server must close the connection. It may always close that of a slow reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Closed,
    Any,
}

/// More than the limit on consecutive frames that make no progress.
const FLOOD_FRAMES: usize = 20_000;

/// A read-only request, with a response of about 20 bytes.
fn range() -> Vec<u8> {
    RangeRequest { key: "k".into(), ..RangeRequest::default() }.encode_to_vec()
}

fn window(stream: u32, more: u32) -> Vec<u8> {
    frame(WINDOW_UPDATE, 0, stream, &more.to_be_bytes())
}

/// Sends the output of `frames` until the other client has enough responses. Reconnects whenever
/// the server closes the connection.
fn flood(greedy: &Greedy, expected: End, mut frames: impl FnMut(&mut Calls) -> Vec<u8>) {
    while !greedy.is_enough() {
        let mut connection = greedy.connect();
        let reader = read_all(&connection);
        let mut calls = Calls::of("/etcdserverpb.KV/Range");
        let mut writes =
            (0..1_000_000).take_while(|_| expected == End::Closed || !greedy.is_enough());
        let is_closed = writes.any(|_| connection.write_all(&frames(&mut calls)).is_err());
        assert!(is_closed || expected == End::Any, "the server never closes the connection");
        let _ = connection.shutdown(Shutdown::Write);
        // A client that has not read everything may miss the reason, which is ENHANCE_YOUR_CALM.
        let reason = reader.join().unwrap();
        assert!(reason.is_none_or(|code| code == 11), "{reason:?}");
    }
}

/// A flood: its name, how its connection must end, and the frames that it repeats.
type Abuse = (&'static str, End, fn(&mut Calls) -> Vec<u8>);

const ABUSES: [Abuse; 10] = [
    ("calls that are given up at once", End::Closed, |calls| {
        let cancel = |stream| frame(RST_STREAM, 0, stream, &[0, 0, 0, 8]);
        (0..100)
            .flat_map(|_| [calls.encode(&range(), true), cancel(calls.last())].concat())
            .collect()
    }),
    ("calls that end by a mistake", End::Closed, |calls| {
        (0..100).flat_map(|_| [calls.begin().1, window(calls.last(), 0)].concat()).collect()
    }),
    ("empty data", End::Closed, |calls| {
        [calls.begin().1, frame(DATA, 0, calls.last(), &[]).repeat(FLOOD_FRAMES)].concat()
    }),
    ("priorities", End::Closed, |calls| {
        [calls.begin().1, frame(PRIORITY, 0, calls.last(), &[0; 5]).repeat(FLOOD_FRAMES)].concat()
    }),
    ("pings", End::Closed, |_| frame(PING, 0, 0, &[0; 8]).repeat(100)),
    ("header fields without end", End::Closed, |calls| {
        let (stream, _) = calls.begin();
        let fields = frame(CONTINUATION, 0, stream, &[0; 16_384]);
        [frame(HEADERS, 0, stream, &[]), fields.repeat(2_000)].concat()
    }),
    ("header fields in empty pieces", End::Closed, |calls| {
        let (stream, _) = calls.begin();
        let empty = frame(CONTINUATION, 0, stream, &[]);
        [frame(HEADERS, 0, stream, &[]), empty.repeat(FLOOD_FRAMES)].concat()
    }),
    ("settings that touch more and more calls", End::Any, |calls| {
        let settings =
            [0, 1].map(|size| frame(SETTINGS, 0, 0, &setting(INITIAL_WINDOW_SIZE, size)));
        [calls.encode(&range(), true), settings.concat().repeat(100)].concat()
    }),
    ("questions without end", End::Any, |calls| {
        let settings = frame(SETTINGS, 0, 0, &setting(INITIAL_WINDOW_SIZE, 1_000));
        let sent = (0..100).flat_map(|_| calls.encode(&range(), false));
        [settings, window(0, 10_000)].concat().into_iter().chain(sent).collect()
    }),
    ("answers that are taken byte by byte", End::Any, |calls| {
        let sent = calls.encode(&range(), true);
        let bytes = [window(calls.last(), 1), window(0, 1)].concat().repeat(10);
        [sent, bytes].concat()
    }),
];

/// Sends corrupt messages and random frames to several methods, on many connections.
fn noise(greedy: &Greedy) {
    const PATHS: [&str; 5] = [
        "/etcdserverpb.KV/Range",
        "/etcdserverpb.KV/Put",
        "/etcdserverpb.Watch/Watch",
        "/etcdserverpb.Lease/LeaseGrant",
        "/etcdserverpb.Maintenance/Status",
    ];
    for seed in (0..).take_while(|seed| *seed < 50 || !greedy.is_enough()) {
        let _replay = Replay(seed);
        let mut rng = Chance::new(seed);
        let mut connection = greedy.connect();
        let reader = read_all(&connection);
        let mut calls = Calls::of(rng.pick(&PATHS));
        for _ in 0..rng.below(200) {
            let mut message = range();
            let place = rng.place(message.len());
            message[place] = rng.next() as u8;
            let mut bytes = calls.encode(&message, rng.permille(700));
            if rng.permille(100) {
                let stream = rng.pick(&[calls.last(), 1, 0]);
                let payload = rng.next().to_be_bytes();
                let length = rng.pick(&[0, 4, 5, 6, 8]);
                let (kind, flags) = (rng.below(11) as u8, rng.next() as u8);
                bytes.extend(frame(kind, flags, stream, &payload[..length]));
            }
            if connection.write_all(&bytes).is_err() {
                break;
            }
        }
        let _ = connection.shutdown(Shutdown::Write);
        reader.join().unwrap();
    }
}

/// Whether any thread of the server has panicked. Its other threads would keep running.
fn has_panicked(server: &Server) -> bool {
    std::fs::read_to_string(&server.log).unwrap().contains("panicked")
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn no_flood_starves_other_clients() {
    let dir = scratch();
    let mut server = start(dir.path(), &[]);
    for (what, expected, frames) in ABUSES {
        println!("{what}");
        run_with_memory_bound(&mut server, move |greedy| flood(&greedy, expected, frames)).await;
        assert!(!has_panicked(&server), "{what}");
    }
    println!("noise");
    run_with_memory_bound(&mut server, |greedy| noise(&greedy)).await;
    assert!(!has_panicked(&server) && server.is_alive());
}

/// The number of puts that the greedy client of the next test keeps in flight.
const PUTS_IN_FLIGHT: usize = 30_000;

/// Keeps many puts in flight on one connection. Returns the number of responses.
fn put_greedily(greedy: &Greedy) -> usize {
    let mut connection = greedy.connect();
    let windows = frame(SETTINGS, 0, 0, &setting(INITIAL_WINDOW_SIZE, 1_000));
    connection.write_all(&[windows, window(0, 1 << 30)].concat()).unwrap();
    let mut reader = BufReader::new(connection.try_clone().unwrap());
    let mut calls = Calls::of("/etcdserverpb.KV/Put");
    let put = PutRequest { key: "greedy".into(), ..PutRequest::default() }.encode_to_vec();
    let (mut sent, mut responded) = (0, 0);
    while !greedy.is_enough() {
        let more = responded + PUTS_IN_FLIGHT - sent;
        let puts: Vec<u8> = (0..more).flat_map(|_| calls.encode(&put, true)).collect();
        connection.write_all(&puts).unwrap();
        sent += more;
        let enough = responded + PUTS_IN_FLIGHT / 10;
        while responded < enough {
            responded += usize::from(read(&mut reader).unwrap().is_end());
        }
    }
    responded
}

/// An unfair server would complete all in-flight puts of the greedy client before each call of the
/// other client.
#[tokio::test]
async fn a_normal_client_does_not_queue_behind_a_greedy_one() {
    let dir = scratch();
    let mut server = Server::start(dir.path());
    let (responded, others) = run_concurrently(&mut server, |greedy| put_greedily(&greedy)).await;
    println!("{responded} responses for the greedy client, {others} for the other one");
    assert!(responded < others * PUTS_IN_FLIGHT / 4, "{responded} responses against {others}");
}
