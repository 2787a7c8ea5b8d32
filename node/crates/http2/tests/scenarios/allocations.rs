//! Allocation tests: a small request allocates nothing in the steady state, and an idle connection
//! retains little memory whatever its client did before.

use allocation_counter::measure;
use bytes::Bytes;
use revd_http2::{Code, Connection, Event, Field, Fields, Head, Limits};

use crate::support;
use crate::support::Path;

/// A head that ignores the request headers.
#[derive(Clone, Copy, Debug)]
struct Method;

impl Head for Method {
    fn read(_: &Fields) -> Self {
        Self
    }
}

/// Serves one gRPC call with 5 bytes in each direction.
fn call(connection: &mut Connection<Method>, number: u32, bytes: &mut [u8], response: &Bytes) {
    for start in [5, 17] {
        bytes[start..start + 4].copy_from_slice(&number.to_be_bytes());
    }
    connection.receive(bytes);
    while let Ok(Some(event)) = connection.next_event() {
        if let Event::Data { call, data, ends: true } = event {
            connection.release(call, data.len());
            let kind = Field::indexed("content-type", "application/grpc");
            connection.send_response(call, 200, &[kind], false);
            connection.send(call, response.clone());
            connection.end(call, &[Field::indexed("grpc-status", "0")]);
        }
    }
    assert!(connection.unsent() > 20, "call {number} has no response");
    connection.sent(connection.unsent());
}

#[test]
fn a_small_request_allocates_nothing() {
    let mut connection = Connection::<Method>::new(Limits::default());
    connection.receive(revd_http2::PREFACE);
    connection.receive(&support::frame(4, 0, 0, &[]));
    let fields = support::frame(1, 4, 1, support::POST);
    let mut bytes = [fields, support::frame(0, 1, 1, b"\0\0\0\0\0")].concat();
    let response = Bytes::from_static(b"\0\0\0\0\0");
    let mut number = 1;
    let mut calls = |count| {
        for _ in 0..count {
            call(&mut connection, number, &mut bytes, &response);
            number += 2;
        }
    };
    calls(100);
    let found = measure(|| calls(10_000));
    // An occasional `WINDOW_UPDATE` can grow a buffer.
    assert!(found.count_total < 10, "{} allocations in 10,000 calls", found.count_total);
}

/// Responds to each complete request with 100 bytes, which flow control may block.
fn respond(connection: &mut Connection<Path>) {
    while let Ok(Some(event)) = connection.next_event() {
        if let Event::Call { call, ends: true, .. } = event {
            connection.send_response(call, 200, &[], false);
            connection.send(call, Bytes::from_static(&[7; 100]));
        }
    }
}

/// A `WINDOW_UPDATE` of 1 GiB for a stream, or for the connection.
fn window(call: u32) -> Vec<u8> {
    support::frame(8, 0, call, &(1_u32 << 30).to_be_bytes())
}

/// Asserts that `work` retains less than 64 KiB once stream 1 is reset and all output is sent.
fn assert_memory_is_freed(what: &str, work: impl FnOnce(&mut Connection<Path>)) {
    let limits = Limits { header_bytes: 1 << 20, owed_frames: 20, ..Limits::default() };
    let mut connection = support::open(limits);
    let found = measure(|| {
        work(&mut connection);
        respond(&mut connection);
        connection.reset(1, Code::CANCEL);
        connection.sent(connection.unsent());
    });
    assert_eq!(connection.calls(), 0, "{what}");
    assert!(found.bytes_current < 64 << 10, "{what}: {} bytes", found.bytes_current);
}

/// Without shrinking, each case would either leak on every iteration or retain about 1 MiB.
#[test]
fn an_idle_connection_retains_little_memory_after_any_workload() {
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
            respond(connection);
            (0..10_000).for_each(|n| assert!(connection.end(2 * n + 1, &[])));
        }),
        ("long request headers", &|connection| connection.receive(&fields(1, POST, 1))),
        ("long request trailers", &|connection| {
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
        ("responses that are never read to the end", &|connection| {
            connection.receive(&[support::call(1, true), window(0), window(1)].concat());
            respond(connection);
            let found = measure(|| {
                for _ in 0..20_000 {
                    connection.send(1, Bytes::from_static(&[7; 100]));
                    connection.sent(connection.unsent() - 50);
                }
            });
            assert!(found.bytes_max < 64 << 10, "{} bytes for a slow client", found.bytes_max);
        }),
        ("streams that are cancelled while blocked", &|connection| {
            for number in 0..100_000 {
                connection.receive(&support::call(2 * number + 1, true));
                respond(connection);
                connection.receive(&support::frame(3, 0, 2 * number + 1, &[0; 4]));
                respond(connection);
                connection.sent(connection.unsent());
            }
        }),
    ];
    for (what, client) in cases {
        assert_memory_is_freed(what, client);
    }
}

#[test]
fn a_backpressured_connection_frees_a_large_input_buffer() {
    assert_memory_is_freed(
        "much data, then pings whose acknowledgements are not read",
        |connection| {
            let data = support::frame(0, 0, 1, &[7; 16_000]).repeat(30);
            let pings = support::frame(6, 0, 0, &[1; 8]).repeat(30);
            connection.receive(&[support::call(1, false), data, pings].concat());
            respond(connection);
            assert!(connection.is_backpressured());
        },
    );
}

#[test]
fn the_output_buffer_shrinks_as_it_is_sent() {
    let mut connection = support::open(Limits::default());
    connection.receive(&[support::call(1, true), window(0), window(1)].concat());
    respond(&mut connection);
    let found = measure(|| {
        (0..10_000).for_each(|_| assert!(connection.send(1, Bytes::from_static(&[7; 100]))));
        connection.sent(connection.unsent() - 50);
    });
    assert!(found.bytes_current < 64 << 10, "{} bytes for the last 50", found.bytes_current);
}

#[test]
fn the_parts_of_a_long_response_are_freed() {
    assert_memory_is_freed("a response in 10,000 frames", |connection| {
        connection.receive(&[support::call(1, true), window(0), window(1)].concat());
        respond(connection);
        (0..10_000).for_each(|_| assert!(connection.send(1, Bytes::from_static(&[7; 5_000]))));
    });
}

#[test]
fn large_response_trailers_are_freed() {
    assert_memory_is_freed("a message of 100,000 bytes", |connection| {
        connection.receive(&support::call(1, true));
        respond(connection);
        connection.end(1, &[Field::new("grpc-message", &"~".repeat(100_000))]);
    });
}

#[test]
fn the_queue_of_blocked_streams_is_freed() {
    assert_memory_is_freed("10,000 streams are unblocked at once", |connection| {
        let calls = (1..20_000).step_by(2);
        calls.clone().for_each(|call| connection.receive(&support::call(call, true)));
        respond(connection);
        connection.receive(&window(0));
        respond(connection);
        calls.for_each(|call| assert!(connection.end(call, &[])));
    });
}
