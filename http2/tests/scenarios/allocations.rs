//! A small call allocates nothing once the connection has served a few, and an idle connection
//! keeps little memory whatever its client has done.

use allocation_counter::measure;
use bytes::Bytes;
use revd_http2::{Code, Connection, Event, Field, Fields, Head, Limits};

use crate::support;
use crate::support::Path;

/// A server that does not look at header fields.
#[derive(Clone, Copy, Debug)]
struct Method;

impl Head for Method {
    fn read(_: &Fields) -> Self {
        Self
    }
}

/// A gRPC call with five bytes in each direction, as a server answers it.
fn call(connection: &mut Connection<Method>, number: u32, bytes: &mut [u8], answer: &Bytes) {
    for start in [5, 17] {
        bytes[start..start + 4].copy_from_slice(&number.to_be_bytes());
    }
    connection.receive(bytes);
    while let Ok(Some(event)) = connection.next_event() {
        if let Event::Data { call, data, ends: true } = event {
            connection.release(call, data.len());
            let kind = Field::usual("content-type", "application/grpc");
            connection.answer(call, 200, &[kind], false);
            connection.send(call, answer.clone());
            connection.end(call, &[Field::usual("grpc-status", "0")]);
        }
    }
    assert!(connection.unsent() > 20, "call {number} has no answer");
    connection.sent(connection.unsent());
}

#[test]
fn a_small_call_allocates_nothing() {
    let mut connection = Connection::<Method>::new(Limits::default());
    connection.receive(revd_http2::PREFACE);
    connection.receive(&support::frame(4, 0, 0, &[]));
    let fields = support::frame(1, 4, 1, support::POST);
    let mut bytes = [fields, support::frame(0, 1, 1, b"\0\0\0\0\0")].concat();
    let answer = Bytes::from_static(b"\0\0\0\0\0");
    let mut number = 1;
    let mut calls = |count| {
        for _ in 0..count {
            call(&mut connection, number, &mut bytes, &answer);
            number += 2;
        }
    };
    calls(100);
    let found = measure(|| calls(10_000));
    // The windows are told again from time to time, which may let a buffer grow.
    assert!(found.count_total < 10, "{} allocations in 10,000 calls", found.count_total);
}

/// Answers what has come, with a piece of data that may have to wait.
fn answer(connection: &mut Connection<Path>) {
    while let Ok(Some(event)) = connection.next_event() {
        if let Event::Call { call, ends: true, .. } = event {
            connection.answer(call, 200, &[], false);
            connection.send(call, Bytes::from_static(&[7; 100]));
        }
    }
}

/// Opens the window of a call, or of the connection, for a gibibyte.
fn window(call: u32) -> Vec<u8> {
    support::frame(8, 0, call, &(1_u32 << 30).to_be_bytes())
}

/// Asserts that little is left of `work` once call 1 has ended and all output is sent.
fn assert_little_is_kept(what: &str, work: impl FnOnce(&mut Connection<Path>)) {
    let limits = Limits { header_bytes: 1 << 20, owed_frames: 20, ..Limits::default() };
    let mut connection = support::open(limits);
    let found = measure(|| {
        work(&mut connection);
        answer(&mut connection);
        connection.reset(1, Code::CANCEL);
        connection.sent(connection.unsent());
    });
    assert_eq!(connection.calls(), 0, "{what}");
    assert!(found.bytes_current < 64 << 10, "{what}: {} bytes", found.bytes_current);
}

/// Each of these would keep more with every round, or a mebibyte from then on.
#[test]
fn an_idle_connection_keeps_little_whatever_its_client_has_done() {
    const POST: &[u8] = support::POST;
    // A field of 16,000 bytes, and 60 of them in one block.
    let field = [&b"\0\x01a\x7f\x81\x7c"[..], &[b'x'; 16_000]].concat();
    let fields = |call, first: &[u8], flags| {
        let more = support::frame(9, 0, call, &field).repeat(60);
        [support::frame(1, flags, call, first), more, support::frame(9, 4, call, &[])].concat()
    };
    type Client<'a> = &'a dyn Fn(&mut Connection<Path>);
    let cases: [(&str, Client<'_>); 7] = [
        ("many calls at a time", &|connection| {
            connection.receive(&window(0));
            (0..10_000).for_each(|n| connection.receive(&support::call(2 * n + 1, true)));
            answer(connection);
            (0..10_000).for_each(|n| assert!(connection.end(2 * n + 1, &[])));
        }),
        ("long fields before a call", &|connection| connection.receive(&fields(1, POST, 1))),
        ("long fields behind a call", &|connection| {
            connection.receive(&[support::call(1, false), fields(1, &[], 1)].concat());
        }),
        ("much data", &|connection| {
            let data = support::frame(0, 0, 1, &[7; 16_000]).repeat(30);
            connection.receive(&[support::call(1, false), data].concat());
        }),
        ("much data, and the first byte of another frame", &|connection| {
            let data = support::frame(0, 0, 1, &[7; 16_000]).repeat(30);
            connection.receive(&[support::call(1, false), data, vec![0]].concat());
        }),
        ("answers that are never read to the end", &|connection| {
            connection.receive(&[support::call(1, true), window(0), window(1)].concat());
            answer(connection);
            let found = measure(|| {
                for _ in 0..20_000 {
                    connection.send(1, Bytes::from_static(&[7; 100]));
                    connection.sent(connection.unsent() - 50);
                }
            });
            assert!(found.bytes_max < 64 << 10, "{} bytes for a slow client", found.bytes_max);
        }),
        ("calls that are given up while they wait", &|connection| {
            for number in 0..100_000 {
                connection.receive(&support::call(2 * number + 1, true));
                answer(connection);
                connection.receive(&support::frame(3, 0, 2 * number + 1, &[0; 4]));
                answer(connection);
                connection.sent(connection.unsent());
            }
        }),
    ];
    for (what, client) in cases {
        assert_little_is_kept(what, client);
    }
}

#[test]
fn a_client_that_is_held_back_does_not_keep_the_memory_of_a_long_input() {
    assert_little_is_kept("much data, then pings whose answers are not read", |connection| {
        let data = support::frame(0, 0, 1, &[7; 16_000]).repeat(30);
        let pings = support::frame(6, 0, 0, &[1; 8]).repeat(30);
        connection.receive(&[support::call(1, false), data, pings].concat());
        answer(connection);
        assert!(connection.is_held_back());
    });
}

#[test]
fn the_memory_of_the_output_follows_what_is_left_of_it() {
    let mut connection = support::open(Limits::default());
    connection.receive(&[support::call(1, true), window(0), window(1)].concat());
    answer(&mut connection);
    let found = measure(|| {
        (0..10_000).for_each(|_| assert!(connection.send(1, Bytes::from_static(&[7; 100]))));
        connection.sent(connection.unsent() - 50);
    });
    assert!(found.bytes_current < 64 << 10, "{} bytes for the last 50", found.bytes_current);
}

#[test]
fn the_parts_of_a_long_answer_are_not_kept() {
    assert_little_is_kept("an answer in 10,000 frames", |connection| {
        connection.receive(&[support::call(1, true), window(0), window(1)].concat());
        answer(connection);
        (0..10_000).for_each(|_| assert!(connection.send(1, Bytes::from_static(&[7; 5_000]))));
    });
}

#[test]
fn the_long_fields_of_an_answer_are_not_kept() {
    assert_little_is_kept("a message of 100,000 bytes", |connection| {
        connection.receive(&support::call(1, true));
        answer(connection);
        connection.end(1, &[Field::new("grpc-message", &"~".repeat(100_000))]);
    });
}

#[test]
fn the_places_of_many_calls_that_have_waited_are_not_kept() {
    assert_little_is_kept("10,000 calls get room at once", |connection| {
        let calls = (1..20_000).step_by(2);
        calls.clone().for_each(|call| connection.receive(&support::call(call, true)));
        answer(connection);
        connection.receive(&window(0));
        answer(connection);
        calls.for_each(|call| assert!(connection.end(call, &[])));
    });
}
