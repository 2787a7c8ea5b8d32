//! Protocol conformance and limits: each test sends frames and checks the server's reaction.

use bytes::Bytes;
use revd_http2::{Code, Connection, Event, Field, Fields, Head, Limits, PREFACE};

use crate::support::{POST, Path, call, drain, events, frame, open};

/// The error that a sequence of frames causes, if any.
#[derive(Debug, PartialEq)]
enum End {
    Connection(Code),
    Stream(u32, Code),
    No,
}

fn end_after(connection: &mut Connection<Path>, frames: &[Vec<u8>]) -> End {
    frames.iter().for_each(|frame| connection.receive(frame));
    let fatal = events(connection).err().map(|fatal| fatal.code);
    let sent = drain(connection);
    if let Some(code) = fatal {
        let announced = sent.iter().find(|frame| frame.0 == 7).unwrap();
        assert_eq!(announced.3[4..8], code.0.to_be_bytes());
        assert!(connection.is_over() && !connection.wants_input());
        return End::Connection(code);
    }
    let reset = sent.iter().find(|frame| frame.0 == 3);
    reset.map_or(End::No, |(_, _, call, code)| {
        End::Stream(*call, Code(u32::from_be_bytes(code[..].try_into().unwrap())))
    })
}

#[test]
fn protocol_violations_reset_the_stream_or_close_the_connection() {
    let connection = End::Connection;
    let stream_error = |code| End::Stream(1, code);
    let window = |stream, more: u32| frame(8, 0, stream, &more.to_be_bytes());
    let setting =
        |name: u8, value: u32| frame(4, 0, 0, &[&[0, name][..], &value.to_be_bytes()].concat());
    let priority =
        |stream: u32, parent: u32| frame(2, 0, stream, &[&parent.to_be_bytes()[..], &[7]].concat());
    let long = frame(0, 0, 1, &[0; 16_385]);
    let cases: Vec<(&str, Vec<Vec<u8>>, End)> = vec![
        ("nothing wrong", vec![call(1, true)], End::No),
        ("DATA on stream 0", vec![frame(0, 0, 0, b"a")], connection(Code::PROTOCOL_ERROR)),
        ("DATA on an idle stream", vec![frame(0, 0, 1, b"a")], connection(Code::PROTOCOL_ERROR)),
        ("an even stream ID", vec![call(2, true)], connection(Code::PROTOCOL_ERROR)),
        ("a lower stream ID", vec![call(5, true), call(3, true)], connection(Code::PROTOCOL_ERROR)),
        (
            "data after the end",
            vec![call(1, true), frame(0, 0, 1, b"a")],
            stream_error(Code::STREAM_CLOSED),
        ),
        (
            "fields after the end",
            vec![call(1, true), call(1, true)],
            stream_error(Code::STREAM_CLOSED),
        ),
        (
            "fields in the middle",
            vec![call(1, false), call(1, false)],
            stream_error(Code::PROTOCOL_ERROR),
        ),
        ("a frame too long", vec![call(1, false), long], connection(Code::FRAME_SIZE_ERROR)),
        (
            "too much padding",
            vec![call(1, false), frame(0, 8, 1, &[2, 0])],
            connection(Code::PROTOCOL_ERROR),
        ),
        (
            "fields interrupted",
            vec![frame(1, 0, 1, POST), frame(6, 0, 0, &[0; 8])],
            connection(Code::PROTOCOL_ERROR),
        ),
        (
            "fields of two calls",
            vec![frame(1, 0, 1, POST), frame(9, 4, 3, &[])],
            connection(Code::PROTOCOL_ERROR),
        ),
        ("stray CONTINUATION", vec![frame(9, 4, 1, POST)], connection(Code::PROTOCOL_ERROR)),
        ("unreadable fields", vec![frame(1, 5, 1, &[0x80])], connection(Code::COMPRESSION_ERROR)),
        ("no path", vec![frame(1, 5, 1, &[0x83, 0x86])], stream_error(Code::PROTOCOL_ERROR)),
        ("a push", vec![frame(5, 4, 1, &[0; 4])], connection(Code::PROTOCOL_ERROR)),
        ("a short ping", vec![frame(6, 0, 0, &[0; 7])], connection(Code::FRAME_SIZE_ERROR)),
        ("PING on a stream", vec![frame(6, 0, 1, &[0; 8])], connection(Code::PROTOCOL_ERROR)),
        ("SETTINGS on a stream", vec![frame(4, 0, 1, &[])], connection(Code::PROTOCOL_ERROR)),
        ("short SETTINGS", vec![frame(4, 0, 0, &[0; 5])], connection(Code::FRAME_SIZE_ERROR)),
        (
            "SETTINGS ACK with a payload",
            vec![frame(4, 1, 0, &[0; 6])],
            connection(Code::FRAME_SIZE_ERROR),
        ),
        ("invalid ENABLE_PUSH", vec![setting(2, 2)], connection(Code::PROTOCOL_ERROR)),
        ("a huge window", vec![setting(4, 1 << 31)], connection(Code::FLOW_CONTROL_ERROR)),
        ("a tiny frame", vec![setting(5, 16_383)], connection(Code::PROTOCOL_ERROR)),
        ("an unknown setting", vec![setting(77, 1)], End::No),
        ("an unknown frame", vec![frame(77, 9, 5, b"abc")], End::No),
        ("a zero increment", vec![window(0, 0)], connection(Code::PROTOCOL_ERROR)),
        (
            "a zero increment on a stream",
            vec![call(1, false), window(1, 0)],
            stream_error(Code::PROTOCOL_ERROR),
        ),
        ("an overflow", vec![window(0, u32::MAX >> 1)], connection(Code::FLOW_CONTROL_ERROR)),
        (
            "a stream window overflow",
            vec![call(1, false), window(1, u32::MAX >> 1)],
            stream_error(Code::FLOW_CONTROL_ERROR),
        ),
        ("an idle stream's window", vec![window(1, 1)], connection(Code::PROTOCOL_ERROR)),
        (
            "reset of an idle stream",
            vec![frame(3, 0, 1, &[0; 4])],
            connection(Code::PROTOCOL_ERROR),
        ),
        (
            "short RST_STREAM",
            vec![call(1, false), frame(3, 0, 1, &[0; 3])],
            connection(Code::FRAME_SIZE_ERROR),
        ),
        (
            "a self-dependency",
            vec![call(1, false), priority(1, 1)],
            stream_error(Code::PROTOCOL_ERROR),
        ),
        ("a short priority", vec![frame(2, 0, 1, &[0; 4])], stream_error(Code::FRAME_SIZE_ERROR)),
        ("PRIORITY on stream 0", vec![priority(0, 1)], connection(Code::PROTOCOL_ERROR)),
        ("PRIORITY on an idle stream", vec![priority(1, 0)], End::No),
    ];
    for (what, frames, expected) in cases {
        let found = end_after(&mut open(Limits::default()), &frames);
        assert_eq!(found, expected, "{what}");
    }
}

#[test]
fn an_invalid_preface_is_a_protocol_error() {
    for first in [&b"GET / HTTP/1.1\r\n"[..], b"PRI * HTTP/2.0\r\n\r\nSM\r\n\rx"] {
        let mut connection = Connection::<Path>::new(Limits::default());
        connection.receive(first);
        assert_eq!(connection.next_event().unwrap_err().code, Code::PROTOCOL_ERROR);
        assert_eq!(connection.next_event(), Ok(None));
    }
    let mut connection = Connection::<Path>::new(Limits::default());
    connection.receive(PREFACE);
    connection.receive(&frame(6, 0, 0, &[0; 8]));
    assert_eq!(
        connection.next_event().unwrap_err().reason,
        "the first frame must be SETTINGS without ACK"
    );
}

#[test]
fn a_body_must_match_its_content_length() {
    // POST / with "content-length: 3".
    let fields = [POST, b"\x0f\x0d\x013"].concat();
    let with = |data: &[u8]| {
        let mut connection = open(Limits::default());
        end_after(&mut connection, &[frame(1, 4, 1, &fields), frame(0, 1, 1, data)])
    };
    assert_eq!(with(b"abc"), End::No);
    assert_eq!(with(b"abcd"), End::Stream(1, Code::PROTOCOL_ERROR));
    let none = end_after(&mut open(Limits::default()), &[frame(1, 5, 1, &fields)]);
    assert_eq!(none, End::Stream(1, Code::PROTOCOL_ERROR));
}

#[test]
fn padding_priorities_and_continuations_are_transparent() {
    let mut connection = open(Limits::default());
    let padded = [&[2, 0, 0, 0, 9, 1][..], POST, &[0, 0]].concat();
    connection.receive(&frame(1, 4 | 8 | 0x20, 1, &padded));
    connection.receive(&frame(1, 0, 3, &POST[..1]));
    connection.receive(&frame(9, 0, 3, &POST[1..2]));
    connection.receive(&frame(9, 4, 3, &POST[2..]));
    connection.receive(&frame(0, 9, 1, b"\x03hi\0\0\0"));
    let begun = |call| Event::Call { call, head: Path("/".into()), ends: false };
    let data = Event::Data { call: 1, data: Bytes::from("hi"), ends: true };
    assert_eq!(events(&mut connection), Ok(vec![begun(1), begun(3), data]));
}

#[test]
fn each_limit_is_enforced() {
    let calm = End::Connection(Code::ENHANCE_YOUR_CALM);
    let limits = Limits { calls: Some(2), cancelled: 3, idle_frames: 5, ..Limits::default() };
    let calls = [call(1, true), call(3, true), call(5, true)];
    assert_eq!(end_after(&mut open(limits), &calls), End::Stream(5, Code::REFUSED_STREAM));
    let cancel = |n: u32| [call(n, false), frame(3, 0, n, &[0, 0, 0, 8])].concat();
    let cancelled: Vec<_> = (0..4).map(|n| cancel(2 * n + 1)).collect();
    assert_eq!(end_after(&mut open(limits), &cancelled[..3]), End::No);
    assert_eq!(end_after(&mut open(limits), &cancelled), calm);
    // Streams that fail with a stream error count as cancelled.
    let wrong = |n: u32| [call(n, false), frame(8, 0, n, &[0; 4])].concat();
    let wrong: Vec<_> = (0..4).map(|n| wrong(2 * n + 1)).collect();
    assert_eq!(end_after(&mut open(limits), &wrong[..3]), End::Stream(1, Code::PROTOCOL_ERROR));
    assert_eq!(end_after(&mut open(limits), &wrong), calm);
    for idle in
        [frame(0, 0, 1, &[]), frame(2, 0, 1, &[0; 5]), frame(77, 0, 0, &[]), frame(4, 1, 0, &[])]
    {
        let frames = [vec![call(1, false)], vec![idle; 6]].concat();
        assert_eq!(end_after(&mut open(limits), &frames[..6]), End::No);
        assert_eq!(end_after(&mut open(limits), &frames), calm, "{:?}", frames[1]);
    }
    let endless = [vec![frame(1, 0, 1, POST)], vec![frame(9, 0, 1, &[7; 16_000]); 5]].concat();
    assert_eq!(end_after(&mut open(limits), &endless), calm);
}

#[test]
fn oversized_headers_get_status_431() {
    let limits = Limits { header_bytes: 300, ..Limits::default() };
    let mut connection = open(limits);
    let field = [b"\x00\x01a\x7f\x01".as_slice(), &[b'x'; 128]].concat();
    connection.receive(&frame(1, 5, 1, &[POST, &field, &field].concat()));
    connection.receive(&call(3, true));
    assert_eq!(events(&mut connection).unwrap().len(), 1, "the next call is served");
    let sent = drain(&mut connection);
    assert_eq!((sent[0].0, sent[0].1, sent[0].2), (1, 5, 1));
    assert!(sent[0].3.ends_with(b"0") && sent[0].3.windows(3).any(|status| status == b"431"));
}

#[test]
fn unread_control_frames_apply_backpressure() {
    let limits = Limits { owed_frames: 10, ..Limits::default() };
    let mut connection = open(limits);
    let ping = frame(6, 0, 0, &[1; 8]);
    let mut taken = 0;
    while connection.wants_input() {
        connection.receive(&ping);
        taken += events(&mut connection).unwrap().len();
    }
    assert_eq!(taken, 11);
    assert!(connection.unsent() < 1_000);
    drain(&mut connection);
    assert_eq!(events(&mut connection).unwrap().len(), 11, "input resumes once the client reads");
}

#[test]
fn a_slow_reader_is_not_backpressured_while_it_makes_progress() {
    let mut connection = open(Limits { owed_frames: 10, ..Limits::default() });
    connection.receive(&[call(1, true), frame(8, 0, 0, &[1, 0, 0, 0])].concat());
    events(&mut connection).unwrap();
    connection.send_response(1, 200, &[], false);
    for _ in 0..100 {
        // The output never becomes empty.
        connection.receive(&[frame(8, 0, 1, &[0, 0, 4, 0]), frame(6, 0, 0, &[1; 8])].concat());
        connection.send(1, Bytes::from_static(&[7; 1_000]));
        assert_eq!(events(&mut connection), Ok(vec![Event::Ping]));
        connection.sent(connection.unsent() - 100);
    }
}

#[test]
fn initial_window_changes_weigh_more_with_many_open_streams() {
    let acknowledged = |calls: u32| {
        let mut connection = open(Limits::default());
        (0..calls).for_each(|n| connection.receive(&call(2 * n + 1, true)));
        events(&mut connection).unwrap();
        let windows = [0, 1].map(|size| frame(4, 0, 0, &[0, 4, 0, 0, 0, size]));
        connection.receive(&windows.concat().repeat(1_000));
        events(&mut connection).unwrap();
        drain(&mut connection).len()
    };
    assert_eq!((acknowledged(1), acknowledged(800)), (1_001, 10));
}

#[test]
fn exceeding_the_window_resets_the_stream_and_releasing_data_reopens_it() {
    let limits = Limits { call_window: 65_535, connection_window: 200_000, ..Limits::default() };
    let piece = frame(0, 0, 1, &[0; 16_000]);
    let frames = [vec![call(1, false)], vec![piece.clone(); 5]].concat();
    assert_eq!(end_after(&mut open(limits), &frames[..5]), End::No);
    assert_eq!(end_after(&mut open(limits), &frames), End::Stream(1, Code::FLOW_CONTROL_ERROR));
    let mut connection = open(limits);
    connection.receive(&call(1, false));
    for _ in 0..50 {
        connection.receive(&piece);
        for event in events(&mut connection).unwrap() {
            if let Event::Data { call, data, .. } = event {
                connection.release(call, data.len());
            }
        }
    }
    let announced = |stream| {
        let sent = drain_windows(&mut connection.output().flatten().copied().collect::<Vec<_>>());
        sent.iter().filter(|window| window.0 == stream).map(|window| window.1).sum::<u32>()
    };
    assert!((800_000 - 65_535..=800_000).contains(&announced(1)), "{}", announced(1));
    assert!((800_000 - 200_000..=800_000).contains(&announced(0)), "{}", announced(0));
}

/// Parses `WINDOW_UPDATE` frames into stream IDs and increments.
fn drain_windows(bytes: &mut [u8]) -> Vec<(u32, u32)> {
    let number = |bytes: &[u8]| u32::from_be_bytes(bytes.try_into().unwrap());
    let windows = bytes.chunks_exact(13);
    assert!(windows.remainder().is_empty() && windows.clone().all(|frame| frame[3] == 8));
    windows.map(|frame| (number(&frame[5..9]), number(&frame[9..]))).collect()
}

#[test]
fn responses_obey_flow_control_and_are_sent_round_robin() {
    let mut connection = open(Limits::default());
    for number in [1, 3] {
        connection.receive(&call(number, true));
    }
    events(&mut connection).unwrap();
    for number in [1, 3] {
        assert!(connection.send_response(number, 200, &[], false));
        assert!(connection.send(number, Bytes::from(vec![number as u8; 100_000])));
    }
    assert!(connection.end(1, &[Field::indexed("grpc-status", "0")]));
    let sent = |frames: &[(u8, u8, u32, Vec<u8>)], call| -> usize {
        frames.iter().filter(|f| f.0 == 0 && f.2 == call).map(|f| f.3.len()).sum()
    };
    let first = drain(&mut connection);
    assert_eq!((sent(&first, 1), sent(&first, 3)), (65_535, 0));
    // Each stream counts as 512 bytes.
    assert_eq!((connection.held(), connection.is_waiting(3)), (200_000 - 65_535 + 1_024, true));
    assert!(connection.take_has_responded() && !connection.take_has_responded());
    // Enlarge both stream windows, and the connection's window by less.
    for (stream, more) in [(1, 100_000_u32), (3, 100_000), (0, 60_000)] {
        connection.receive(&frame(8, 0, stream, &more.to_be_bytes()));
    }
    assert_eq!(events(&mut connection), Ok(vec![]));
    let second = drain(&mut connection);
    assert!(sent(&second, 1) >= 20_000 && sent(&second, 3) >= 20_000, "{}", sent(&second, 1));
    connection.receive(&frame(8, 0, 0, &200_000_u32.to_be_bytes()));
    assert_eq!(events(&mut connection), Ok(vec![Event::Room { call: 3 }]));
    let third = drain(&mut connection);
    let total = |call| sent(&first, call) + sent(&second, call) + sent(&third, call);
    assert_eq!((total(1), total(3)), (100_000, 100_000));
    let end = third.iter().position(|f| f.0 == 1).unwrap();
    assert_eq!((third[end].1, third[end].2), (5, 1), "the trailers follow the data");
    assert!(connection.take_has_responded() && !connection.is_waiting(3));
    assert!(!connection.send(1, Bytes::from("late")), "the stream is closed");
    assert!(connection.send(3, Bytes::from(vec![3; 200_000])) && connection.held() > 0);
    connection.receive(&frame(3, 0, 3, &[0; 4]));
    assert_eq!(events(&mut connection), Ok(vec![Event::Cancelled { call: 3 }]));
    drain(&mut connection);
    assert_eq!((connection.held(), connection.calls()), (0, 0), "nothing of it is kept");
}

#[test]
fn an_early_response_resets_the_stream_with_no_error() {
    let mut connection = open(Limits::default());
    connection.receive(&call(1, false));
    events(&mut connection).unwrap();
    connection.send_response(1, 200, &[Field::new("grpc-status", "8")], true);
    let sent = drain(&mut connection);
    assert_eq!((sent[0].0, sent[1].0, &sent[1].3[..]), (1, 3, &[0; 4][..]));
    // Frames that were already in flight are not an error.
    let late = [frame(0, 0, 1, b"late"), frame(0, 1, 1, b"r")];
    assert_eq!(end_after(&mut connection, &late), End::No);
}

/// A connection that drains 100,000 bytes, after early responses on the first `streams` streams.
fn draining(streams: u32) -> (Connection<Path>, End) {
    let mut connection = open(Limits { call_window: 65_535, ..Limits::default() });
    connection.set_drain_bytes_max(100_000);
    for stream in (1..2 * streams).step_by(2) {
        connection.receive(&call(stream, false));
        events(&mut connection).unwrap();
        connection.send_response(stream, 401, &[], true);
    }
    let end = end_after(&mut connection, &[]);
    (connection, end)
}

#[test]
fn a_drained_request_ends_without_a_reset() {
    let cancel = frame(3, 0, 1, &Code::CANCEL.0.to_be_bytes());
    for last in [frame(0, 1, 1, b"end"), frame(1, 5, 1, &[]), cancel] {
        // More streams than the connection remembers as closed.
        let (mut connection, end) = draining(100);
        assert_eq!(end, End::No);
        assert_eq!(end_after(&mut connection, &[frame(0, 0, 1, b"body"), last]), End::No);
        (0..2).for_each(|_| connection.expire_drains());
        let reset: Vec<u32> = drain(&mut connection).iter().map(|frame| frame.2).collect();
        assert!(reset.len() == 99 && !reset.contains(&1), "{reset:?}");
    }
}

#[test]
fn draining_is_limited_in_bytes_time_and_streams() {
    let stopped = |stream| End::Stream(stream, Code::NO_ERROR);
    let (mut connection, _) = draining(1);
    let data = vec![frame(0, 0, 1, &[0; 10_000]); 9];
    assert_eq!(end_after(&mut connection, &data), End::No, "the window is refilled");
    assert_eq!(end_after(&mut connection, &data[..2]), stopped(1));
    assert!(!connection.is_draining());

    let (mut connection, _) = draining(1);
    connection.expire_drains();
    assert_eq!((end_after(&mut connection, &[]), connection.is_draining()), (End::No, true));
    connection.expire_drains();
    assert_eq!((end_after(&mut connection, &[]), connection.is_draining()), (stopped(1), false));

    assert_eq!((draining(256).1, draining(257).1), (End::No, stopped(513)));
}

#[test]
fn graceful_shutdown_loses_no_request() {
    let mut connection = open(Limits::default());
    connection.receive(&call(1, true));
    events(&mut connection).unwrap();
    connection.graceful_shutdown();
    let sent = drain(&mut connection);
    assert_eq!((sent[0].0, &sent[0].3[..4]), (7, &[0x7f, 0xff, 0xff, 0xff][..]));
    // The client opened this stream before it received the GOAWAY.
    connection.receive(&call(3, true));
    connection.receive(&frame(6, 1, 0, &sent[1].3));
    connection.receive(&call(5, true));
    connection.receive(&frame(0, 1, 5, b"ignored"));
    assert_eq!(events(&mut connection).unwrap().len(), 1);
    assert_eq!(drain(&mut connection)[0].3[..4], [0, 0, 0, 3]);
    for number in [1, 3] {
        assert!(!connection.is_over());
        connection.send_response(number, 204, &[], true);
    }
    assert!(connection.is_over());
}

#[test]
fn repeated_fields_are_indexed_in_both_directions() {
    let mut connection = open(Limits::default());
    // A POST whose path is added to the dynamic table, then the same path by index.
    let first = b"\x83\x86\x44\x02/a";
    let again = b"\x83\x86\xbe";
    for (number, block) in
        [(1, &first[..]), (3, again), (5, again), (7, b"\x83\x86\x44\x02/b"), (9, again)]
    {
        connection.receive(&frame(1, 5, number, block));
    }
    let paths: Vec<String> = events(&mut connection)
        .unwrap()
        .into_iter()
        .map(|event| match event {
            Event::Call { head, .. } => head.0,
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(paths, ["/a", "/a", "/a", "/b", "/b"]);
    let size = |connection: &mut Connection<Path>, number| {
        let fields = [Field::indexed("content-type", "application/grpc")];
        connection.send_response(number, 200, &fields, true);
        drain(connection)[0].3.len()
    };
    assert!(size(&mut connection, 1) > 15);
    assert_eq!(size(&mut connection, 3), 2);
}

#[test]
fn a_head_can_be_derived_from_the_previous_one() {
    /// Counts the heads of a connection.
    #[derive(Clone, Debug, PartialEq, Eq)]
    struct Nth(u32);

    impl Head for Nth {
        fn read(_: &Fields) -> Self {
            Self(0)
        }

        fn read_after(_: &Fields, last: &Self) -> Self {
            Self(last.0 + 1)
        }
    }

    let mut connection = Connection::<Nth>::new(Limits::default());
    connection.receive(&[PREFACE, &frame(4, 0, 0, &[])].concat());
    // The last request repeats the first one's header block, which is cached.
    for (call, value, head) in [(1, b'a', 0), (3, b'b', 1), (5, b'c', 2), (7, b'a', 0)] {
        let field = [0, 1, b'n', 1, value];
        connection.receive(&frame(1, 5, call, &[POST, &field].concat()));
        let event = connection.next_event().unwrap();
        assert_eq!(event, Some(Event::Call { call, head: Nth(head), ends: true }));
    }
}

#[test]
fn a_buffer_counts_in_full_until_its_last_byte_is_sent() {
    const BUFFER: usize = 65_535 + 5_000;
    let mut connection = open(Limits::default());
    connection.receive(&call(1, true));
    events(&mut connection).unwrap();
    assert!(connection.send_response(1, 200, &[], false));
    assert!(connection.send(1, Bytes::from(vec![7; BUFFER])) && connection.end(1, &[]));
    drain(&mut connection);
    assert_eq!((connection.held(), connection.retained()), (5_000 + 512, BUFFER + 512));
    // The rest moves to the output, where it still keeps the whole buffer allocated.
    for stream in [0, 1] {
        connection.receive(&frame(8, 0, stream, &5_000_u32.to_be_bytes()));
    }
    events(&mut connection).unwrap();
    assert_eq!((connection.calls(), connection.retained()), (0, BUFFER));
    drain(&mut connection);
    assert_eq!(connection.retained(), 0);
}

#[test]
fn the_limit_for_header_fields_can_be_lowered_and_raised_again() {
    let mut connection = open(Limits::default());
    let fields = [POST, &[0, 1, b'n', 100], &[b'v'; 100]].concat();
    for (number, limit, calls) in [(1, 200, 0), (3, usize::MAX, 1)] {
        connection.set_header_bytes_max(limit);
        connection.receive(&frame(1, 5, number, &fields));
        assert_eq!(events(&mut connection).unwrap().len(), calls);
        let is_rejected = drain(&mut connection).iter().any(|frame| frame.0 == 1);
        assert_eq!(is_rejected, calls == 0);
    }
}
