//! Clients that make the server work for nothing. It ends them, or serves them at its leisure; its
//! memory stays within a bound, and another client has all its answers meanwhile.

use std::io::{BufReader, Write};
use std::net::Shutdown;

use prost::Message;
use revd_api::etcdserverpb::{PutRequest, RangeRequest};
use revd_sim::{Chance, Replay};

use crate::door::beside::{Greedy, beside, read_all, start, together};
use crate::door::frames::{
    CONTINUATION, Calls, DATA, HEADERS, INITIAL_WINDOW_SIZE, PING, PRIORITY, RST_STREAM, SETTINGS,
    WINDOW_UPDATE, frame, read, setting,
};
use crate::support::{Server, scratch};

/// Whether the server has to close the connection. It may close any whose client reads too slowly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Refused,
    Any,
}

/// More frames than may lead to nothing in a row.
const MANY: usize = 20_000;

/// A question that leaves nothing behind. Its answer has some twenty bytes.
fn range() -> Vec<u8> {
    RangeRequest { key: "k".into(), ..RangeRequest::default() }.encode_to_vec()
}

fn window(stream: u32, more: u32) -> Vec<u8> {
    frame(WINDOW_UPDATE, 0, stream, &more.to_be_bytes())
}

/// Sends what `frames` makes, as long as the other client waits for answers, or until the server
/// closes the connection. Then it begins anew.
fn flood(greedy: &Greedy, expected: End, mut frames: impl FnMut(&mut Calls) -> Vec<u8>) {
    while !greedy.is_enough() {
        let mut connection = greedy.connect();
        let reader = read_all(&connection);
        let mut calls = Calls::of("/etcdserverpb.KV/Range");
        let mut writes =
            (0..1_000_000).take_while(|_| expected == End::Refused || !greedy.is_enough());
        let is_closed = writes.any(|_| connection.write_all(&frames(&mut calls)).is_err());
        assert!(is_closed || expected == End::Any, "the server takes everything");
        let _ = connection.shutdown(Shutdown::Write);
        // A client that has not read everything may miss the reason, which is ENHANCE_YOUR_CALM.
        let reason = reader.join().unwrap();
        assert!(reason.is_none_or(|code| code == 11), "{reason:?}");
    }
}

/// What a client sends again and again, and how its connection ends.
type Abuse = (&'static str, End, fn(&mut Calls) -> Vec<u8>);

const ABUSES: [Abuse; 10] = [
    ("calls that are given up at once", End::Refused, |calls| {
        let cancel = |stream| frame(RST_STREAM, 0, stream, &[0, 0, 0, 8]);
        (0..100).flat_map(|_| [calls.ask(&range(), true), cancel(calls.last())].concat()).collect()
    }),
    ("calls that end by a mistake", End::Refused, |calls| {
        (0..100).flat_map(|_| [calls.begin().1, window(calls.last(), 0)].concat()).collect()
    }),
    ("empty data", End::Refused, |calls| {
        [calls.begin().1, frame(DATA, 0, calls.last(), &[]).repeat(MANY)].concat()
    }),
    ("priorities", End::Refused, |calls| {
        [calls.begin().1, frame(PRIORITY, 0, calls.last(), &[0; 5]).repeat(MANY)].concat()
    }),
    ("pings", End::Refused, |_| frame(PING, 0, 0, &[0; 8]).repeat(100)),
    ("header fields without end", End::Refused, |calls| {
        let (stream, _) = calls.begin();
        let fields = frame(CONTINUATION, 0, stream, &[0; 16_384]);
        [frame(HEADERS, 0, stream, &[]), fields.repeat(2_000)].concat()
    }),
    ("header fields in empty pieces", End::Refused, |calls| {
        let (stream, _) = calls.begin();
        let empty = frame(CONTINUATION, 0, stream, &[]);
        [frame(HEADERS, 0, stream, &[]), empty.repeat(MANY)].concat()
    }),
    ("settings that touch more and more calls", End::Any, |calls| {
        let settings =
            [0, 1].map(|size| frame(SETTINGS, 0, 0, &setting(INITIAL_WINDOW_SIZE, size)));
        [calls.ask(&range(), true), settings.concat().repeat(100)].concat()
    }),
    ("questions without end", End::Any, |calls| {
        let settings = frame(SETTINGS, 0, 0, &setting(INITIAL_WINDOW_SIZE, 1_000));
        let asked = (0..100).flat_map(|_| calls.ask(&range(), false));
        [settings, window(0, 10_000)].concat().into_iter().chain(asked).collect()
    }),
    ("answers that are taken byte by byte", End::Any, |calls| {
        let asked = calls.ask(&range(), true);
        let bytes = [window(calls.last(), 1), window(0, 1)].concat().repeat(10);
        [asked, bytes].concat()
    }),
];

/// Damaged messages and frames of all kinds, on many connections, for some of the methods.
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
        let mut chance = Chance::new(seed);
        let mut connection = greedy.connect();
        let reader = read_all(&connection);
        let mut calls = Calls::of(chance.pick(&PATHS));
        for _ in 0..chance.below(200) {
            let mut message = range();
            let place = chance.place(message.len());
            message[place] = chance.next() as u8;
            let mut bytes = calls.ask(&message, chance.permille(700));
            if chance.permille(100) {
                let stream = chance.pick(&[calls.last(), 1, 0]);
                let payload = chance.next().to_be_bytes();
                let length = chance.pick(&[0, 4, 5, 6, 8]);
                let (kind, flags) = (chance.below(11) as u8, chance.next() as u8);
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

/// Whether any thread of the server has panicked. Its other threads would go on.
fn has_panicked(server: &Server) -> bool {
    std::fs::read_to_string(&server.log).unwrap().contains("panicked")
}

#[tokio::test]
async fn no_abuse_keeps_others_from_their_answers() {
    let dir = scratch();
    let mut server = start(dir.path(), &[]);
    for (what, expected, frames) in ABUSES {
        println!("{what}");
        beside(&mut server, move |greedy| flood(&greedy, expected, frames)).await;
        assert!(!has_panicked(&server), "{what}");
    }
    println!("noise");
    beside(&mut server, |greedy| noise(&greedy)).await;
    assert!(!has_panicked(&server) && server.is_alive());
}

/// How many puts the greedy client of the next test has under way.
const UNDER_WAY: usize = 30_000;

/// Keeps many puts under way on one connection. Returns how many were answered.
fn put_greedily(greedy: &Greedy) -> usize {
    let mut connection = greedy.connect();
    let windows = frame(SETTINGS, 0, 0, &setting(INITIAL_WINDOW_SIZE, 1_000));
    connection.write_all(&[windows, window(0, 1 << 30)].concat()).unwrap();
    let mut reader = BufReader::new(connection.try_clone().unwrap());
    let mut calls = Calls::of("/etcdserverpb.KV/Put");
    let put = PutRequest { key: "greedy".into(), ..PutRequest::default() }.encode_to_vec();
    let (mut asked, mut answered) = (0, 0);
    while !greedy.is_enough() {
        let more = answered + UNDER_WAY - asked;
        let puts: Vec<u8> = (0..more).flat_map(|_| calls.ask(&put, true)).collect();
        connection.write_all(&puts).unwrap();
        asked += more;
        let enough = answered + UNDER_WAY / 10;
        while answered < enough {
            answered += usize::from(read(&mut reader).unwrap().is_end());
        }
    }
    answered
}

/// A server that lets the greedy client go first would answer all that it has under way before each
/// call of the other one.
#[tokio::test]
async fn a_modest_client_does_not_wait_for_all_that_a_greedy_one_has_asked() {
    let dir = scratch();
    let mut server = Server::start(dir.path());
    let (answered, others) = together(&mut server, |greedy| put_greedily(&greedy)).await;
    println!("{answered} answers for the greedy client, {others} for the other one");
    assert!(answered < others * UNDER_WAY / 4, "{answered} answers beside {others}");
}
