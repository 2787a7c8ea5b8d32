//! A deterministic simulation of flow control in both directions, checked against a model client.
//!
//! Requests and responses are large. At random, the client enlarges its windows, shrinks them below
//! the data in flight, cancels a stream, or stops reading. The server sends at random times, and is
//! slow to release received data from its flow-control windows. The invariants are:
//!
//! - neither side exceeds the other's windows;
//! - the server never stalls while it has data and send capacity;
//! - all bytes arrive, in order;
//! - `Event::Room` (the stream can send again) occurs after a stream was blocked, and only then;
//! - the client regains the capacity that the server releases;
//! - streams that are blocked on the connection's window are served round-robin.
//!
//! `SEED=n cargo test -p revd-http2 flow::` repeats one run.

use std::collections::{BTreeMap, VecDeque};
use std::sync::LazyLock;

use bytes::Bytes;
use revd_http2::{Code, Connection, Event, Field, Limits, PREFACE};
use revd_sim::runs::{self, Seeds};
use revd_sim::{Chance, check_minima};

use crate::support::{Path, call, frame};

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const WINDOW_UPDATE: u8 = 8;

const INITIAL_WINDOW_SIZE: u16 = 4;
const MAX_FRAME_SIZE: u16 = 5;

const STEPS: u64 = 500;
const SEEDS: u64 = 1_500;

/// The maximum number of concurrent streams.
const STREAMS_MAX: usize = 8;

/// The maximum size of a request or response body.
const BODY_BYTES_MAX: usize = 1 << 20;

/// Random bytes. Each stream takes its bodies from a different offset.
static TEXT: LazyLock<Bytes> = LazyLock::new(|| {
    let mut rng = Chance::new(7);
    (0..BODY_BYTES_MAX / 4).flat_map(|_| rng.next().to_be_bytes()).collect::<Vec<u8>>().into()
});

/// The body bytes of stream `number` from offset `start`, the same in both directions.
fn text(number: u32, start: usize, length: usize) -> Bytes {
    let start = start + number as usize * 1009 % BODY_BYTES_MAX;
    TEXT.slice(start..start + length)
}

revd_sim::totals! {
    calls: "calls",
    responses: "complete responses",
    bytes: "response bytes",
    request_bytes: "request bytes",
    below_zero: "windows below zero",
    stream_stalls: "waits for the window of a call",
    connection_stalls: "waits for the window of the connection",
    capacity_events: "send capacity events",
    late: "releases after the end of a call",
    resets: "cancelled streams",
    fair_bursts: "round-robin bursts",
}

/// The model of one stream, covering both sides.
#[derive(Debug, Default)]
struct Call {
    /// The client's receive window.
    window: i64,
    /// The response bytes that the server has sent, and those that have arrived.
    sent: usize,
    got: usize,
    frames: u64,
    /// The client has received the whole response, or has cancelled.
    is_over: bool,
    /// The server has ended the response.
    has_ended: bool,
    /// The stream was blocked, and `Event::Room` has not occurred since.
    waits: bool,
    /// The client's send window.
    credit: i64,
    request_bytes: usize,
    received: usize,
    is_request_complete: bool,
    /// Request bytes that the server has not released.
    unreleased: usize,
}

/// The values in one SETTINGS frame from the client.
struct Settings {
    window: i64,
    frame_bytes: usize,
    /// The first stream that was opened after this frame.
    next: u32,
}

struct World {
    rng: Chance,
    http: Connection<Path>,
    limits: Limits,
    calls: BTreeMap<u32, Call>,
    next: u32,
    /// The bytes in flight in each direction.
    to_server: Vec<u8>,
    to_client: Vec<u8>,
    /// The client's connection-level receive window.
    window: i64,
    /// The settings in effect, and those that are not acknowledged yet.
    settings: Settings,
    unacknowledged: VecDeque<Settings>,
    /// The client's connection-level send window.
    credit: i64,
    /// The client rarely enlarges the connection's window, so that streams compete for it.
    is_narrow: bool,
    totals: Totals,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = Chance::new(seed);
        let windows = [65_535, 65_536, 100_001, 1 << 20];
        let limits = Limits {
            call_window: rng.pick(&windows),
            connection_window: rng.pick(&windows),
            owed_frames: rng.pick(&[0, 2, 1_000]),
            cancelled: u32::MAX,
            ..Limits::default()
        };
        let is_narrow = rng.permille(500);
        let preface = [PREFACE, &frame(SETTINGS, 0, 0, &[])].concat();
        Self {
            rng,
            http: Connection::new(limits),
            limits,
            calls: BTreeMap::new(),
            next: 1,
            to_server: preface,
            to_client: Vec::new(),
            window: 65_535,
            settings: Settings { window: 65_535, frame_bytes: 16_384, next: 1 },
            unacknowledged: [Settings { window: 65_535, frame_bytes: 16_384, next: 1 }].into(),
            credit: 65_535,
            is_narrow,
            totals: Totals::default(),
        }
    }

    fn step(&mut self) {
        match self.rng.below(20) {
            0..2 => self.begin(),
            2..5 => self.send_request_data(),
            5 => self.cancel(),
            6..8 => self.open_window(),
            8 => self.change_settings(),
            9 => self.to_server.extend(frame(PING, 0, 0, &[7; 8])),
            10..12 => self.deliver_some(),
            12..15 => self.respond(),
            15 => self.end(),
            16 => self.release(),
            17 => {
                let max = self.rng.size(0, 50_000);
                self.read(max);
            }
            18 => self.settle(),
            _ => self.check_round_robin(),
        }
    }

    /// A random stream for which `fits` is true.
    fn pick(&mut self, fits: impl Fn(&Call) -> bool) -> Option<u32> {
        let calls = self.calls.iter().filter(|(_, call)| fits(call));
        let fitting: Vec<u32> = calls.map(|(number, _)| *number).collect();
        (!fitting.is_empty()).then(|| self.rng.pick(&fitting))
    }

    fn begin(&mut self) {
        if self.calls.values().filter(|call| !call.is_over).count() >= STREAMS_MAX {
            return;
        }
        let (number, is_request_complete) = (self.next, self.rng.permille(300));
        self.next += 2;
        self.to_server.extend(call(number, is_request_complete));
        let window = self.unacknowledged.back().unwrap_or(&self.settings).window;
        let credit = i64::from(self.limits.call_window);
        self.calls.insert(number, Call { window, credit, is_request_complete, ..Call::default() });
        self.totals.calls += 1;
    }

    /// The client sends a DATA frame that fits its windows.
    fn send_request_data(&mut self) {
        let Some(number) = self.pick(|call| !call.is_over && !call.is_request_complete) else {
            return;
        };
        let call = self.calls.get_mut(&number).unwrap();
        let capacity = call.credit.min(self.credit).min(16_384) as usize;
        let ends = self.rng.permille(50);
        let padding = if capacity > 300 { self.rng.pick(&[0, 0, 1, 256]) } else { 0 };
        let length = self.rng.size(0, capacity - padding).min(BODY_BYTES_MAX - call.request_bytes);
        let mut payload = text(number, call.request_bytes, length).to_vec();
        if padding > 0 {
            payload.insert(0, (padding - 1) as u8);
            payload.resize(length + padding, 0);
        }
        let flags = u8::from(ends) | if padding > 0 { 8 } else { 0 };
        self.to_server.extend(frame(DATA, flags, number, &payload));
        call.request_bytes += length;
        call.is_request_complete = ends;
        call.credit -= payload.len() as i64;
        self.credit -= payload.len() as i64;
        self.totals.request_bytes += length as u64;
    }

    fn cancel(&mut self) {
        if self.rng.permille(500) {
            return;
        }
        let Some(number) = self.pick(|call| !call.is_over) else { return };
        self.calls.get_mut(&number).unwrap().is_over = true;
        self.to_server.extend(frame(RST_STREAM, 0, number, &Code::CANCEL.0.to_be_bytes()));
        self.totals.resets += 1;
    }

    /// The client enlarges the window of one stream or of the connection.
    fn open_window(&mut self) {
        let more: u32 = self.rng.pick(&[1, 100, 16_384, 16_385, 70_000]);
        let is_for_connection = self.rng.permille(if self.is_narrow { 50 } else { 500 });
        let number = if is_for_connection { None } else { self.pick(|call| !call.is_over) };
        match number {
            Some(number) => self.calls.get_mut(&number).unwrap().window += i64::from(more),
            None => self.window += i64::from(more),
        }
        let number = number.unwrap_or_default();
        self.to_server.extend(frame(WINDOW_UPDATE, 0, number, &more.to_be_bytes()));
    }

    fn change_settings(&mut self) {
        let window: u32 = self.rng.pick(&[0, 1, 100, 30_000, 65_535, 300_000]);
        let frame_bytes: u32 = self.rng.pick(&[16_384, 16_385, 100_000]);
        let setting =
            |name: u16, value: u32| [&name.to_be_bytes()[..], &value.to_be_bytes()].concat();
        let settings = [
            // If a setting is repeated, only the last value counts.
            setting(INITIAL_WINDOW_SIZE, self.rng.pick(&[0, 1 << 20])),
            setting(MAX_FRAME_SIZE, frame_bytes),
            setting(INITIAL_WINDOW_SIZE, window),
        ];
        self.to_server.extend(frame(SETTINGS, 0, 0, &settings.concat()));
        let (window, frame_bytes) = (i64::from(window), frame_bytes as usize);
        self.unacknowledged.push_back(Settings { window, frame_bytes, next: self.next });
    }

    fn deliver_some(&mut self) {
        let count = self.rng.size(0, self.to_server.len());
        self.deliver(count);
    }

    /// Delivers `count` bytes to the server.
    fn deliver(&mut self, count: usize) {
        let bytes: Vec<u8> = self.to_server.drain(..count).collect();
        self.http.receive(&bytes);
        self.take_events();
    }

    /// Handles all events. Returns whether there were any.
    fn take_events(&mut self) -> bool {
        let mut any = false;
        while let Some(event) = self.http.next_event().unwrap() {
            any = true;
            match event {
                Event::Call { call, .. } => assert!(self.http.send_response(call, 200, &[], false)),
                Event::Data { call: number, data, .. } => {
                    let call = self.calls.get_mut(&number).unwrap();
                    assert!(data == text(number, call.received, data.len()), "call {number}");
                    call.received += data.len();
                    call.unreleased += data.len();
                }
                Event::Cancelled { call } => {
                    let call = self.calls.get_mut(&call).unwrap();
                    assert!(call.is_over, "only the client has ended a call");
                    (call.has_ended, call.waits) = (true, false);
                }
                Event::Room { call: number } => {
                    let call = self.calls.get_mut(&number).unwrap();
                    assert!(std::mem::take(&mut call.waits), "call {number} did not wait");
                    assert!(!self.http.is_waiting(number));
                    self.totals.capacity_events += 1;
                }
                Event::Ping => {}
                other => panic!("{other:?}"),
            }
        }
        any
    }

    /// A random stream whose response the server has not ended.
    fn pick_served(&mut self) -> Option<u32> {
        let number = self.pick(|call| !call.has_ended)?;
        // The request may not have reached the server yet.
        self.http.send(number, Bytes::new()).then_some(number)
    }

    fn respond(&mut self) {
        let Some(number) = self.pick_served() else { return };
        let call = self.calls.get_mut(&number).unwrap();
        let length = self.rng.pick(&[1, 1_000, 16_384, 16_385, 150_000]);
        let length = length.min(BODY_BYTES_MAX - call.sent);
        self.http.send(number, text(number, call.sent, length));
        call.sent += length;
        call.waits |= self.http.is_waiting(number);
    }

    fn end(&mut self) {
        let Some(number) = self.pick_served() else { return };
        let trailers = [Field::indexed("grpc-status", "0")];
        self.http.end(number, &trailers[..self.rng.size(0, 1)]);
        let call = self.calls.get_mut(&number).unwrap();
        (call.has_ended, call.waits) = (true, false);
    }

    /// The server releases some request data, possibly after the stream has closed.
    fn release(&mut self) {
        let Some(number) = self.pick(|call| call.unreleased > 0) else { return };
        let call = self.calls.get_mut(&number).unwrap();
        let bytes =
            if self.rng.permille(500) { call.unreleased } else { call.unreleased.div_ceil(3) };
        call.unreleased -= bytes;
        self.http.release(number, bytes);
        self.totals.late += u64::from(call.has_ended);
    }

    /// The client reads up to `max` bytes. Returns how many it read.
    fn read(&mut self, max: usize) -> usize {
        let before = self.to_client.len();
        for part in self.http.output() {
            let capacity = before + max.min(self.http.unsent()) - self.to_client.len();
            self.to_client.extend_from_slice(&part[..part.len().min(capacity)]);
        }
        let count = self.to_client.len() - before;
        self.http.sent(count);
        let bytes = std::mem::take(&mut self.to_client);
        let mut rest = &bytes[..];
        while let Some((head, tail)) = rest.split_first_chunk::<9>() {
            let [a, b, c, kind, flags, stream @ ..] = *head;
            let length = u32::from_be_bytes([0, a, b, c]) as usize;
            let Some((payload, tail)) = tail.split_at_checked(length) else { break };
            self.take_frame(kind, flags, u32::from_be_bytes(stream), payload);
            rest = tail;
        }
        self.to_client = rest.to_vec();
        count
    }

    fn take_frame(&mut self, kind: u8, flags: u8, number: u32, payload: &[u8]) {
        let value = || u32::from_be_bytes(payload[..4].try_into().unwrap());
        match kind {
            DATA => self.take_data(number, payload),
            HEADERS | PING => {}
            RST_STREAM => {
                assert_eq!(value(), Code::NO_ERROR.0, "call {number}");
                assert!(self.calls[&number].has_ended);
            }
            SETTINGS if flags == 0 => {
                let name = INITIAL_WINDOW_SIZE.to_be_bytes();
                let window = payload.chunks(6).find(|setting| setting[..2] == name).unwrap();
                assert_eq!(window[2..], self.limits.call_window.to_be_bytes());
            }
            SETTINGS => self.on_settings_ack(),
            WINDOW_UPDATE => {
                let (credit, whole) = match self.calls.get_mut(&number) {
                    Some(call) => (&mut call.credit, self.limits.call_window),
                    None => (&mut self.credit, self.limits.connection_window),
                };
                *credit += i64::from(value());
                assert!(*credit <= i64::from(whole), "a window of {credit} bytes");
            }
            other => panic!("a frame of kind {other}"),
        }
        if matches!(kind, DATA | HEADERS) && flags & 1 > 0 {
            let call = self.calls.get_mut(&number).unwrap();
            if !std::mem::replace(&mut call.is_over, true) {
                assert_eq!((call.got, call.has_ended), (call.sent, true), "call {number}");
                self.totals.responses += 1;
            }
        }
    }

    fn take_data(&mut self, number: u32, data: &[u8]) {
        let call = self.calls.get_mut(&number).unwrap();
        let length = data.len() as i64;
        assert!(data.len() <= self.settings.frame_bytes, "a frame of {length} bytes");
        let capacity = call.window.min(self.window);
        assert!(
            length <= capacity.max(0),
            "call {number}: {length} bytes for a window of {capacity}"
        );
        assert!(text(number, call.got, data.len()) == data, "call {number}");
        call.window -= length;
        self.window -= length;
        call.got += data.len();
        call.frames += 1;
        self.totals.bytes += data.len() as u64;
    }

    /// Applies the oldest unacknowledged settings, which the server has now acknowledged.
    fn on_settings_ack(&mut self) {
        let new = self.unacknowledged.pop_front().unwrap();
        for (_, call) in self.calls.range_mut(..new.next) {
            call.window += new.window - self.settings.window;
            self.totals.below_zero += u64::from(call.window < 0);
        }
        self.settings = new;
    }

    /// Delivers everything in both directions, and checks that neither side is stalled needlessly.
    fn settle(&mut self) {
        self.deliver(self.to_server.len());
        while self.take_events() | (self.read(usize::MAX) > 0) {}
        assert!(self.unacknowledged.is_empty() && self.to_client.is_empty());
        let mut unreleased = 0;
        for (number, call) in &self.calls {
            unreleased += call.unreleased as i64;
            if call.is_over {
                continue;
            }
            let waits = self.http.is_waiting(*number);
            assert_eq!(waits, call.got < call.sent, "call {number}: {call:?}");
            assert!(waits || !call.waits, "call {number} got no Event::Room");
            let capacity = call.window.min(self.window);
            assert!(
                !waits || capacity <= 0,
                "call {number} is stalled with capacity for {capacity} bytes"
            );
            self.totals.stream_stalls += u64::from(waits && call.window <= 0);
            self.totals.connection_stalls += u64::from(waits && call.window > 0);
            // Released bytes are announced once they reach half of the window.
            let free = call.credit + call.unreleased as i64;
            let min = i64::from(self.limits.call_window / 2);
            assert!(call.is_request_complete || free > min, "call {number} may send {free} bytes");
        }
        let free = self.credit + unreleased;
        assert!(free > i64::from(self.limits.connection_window / 2), "all may send {free} bytes");
    }

    /// Enlarges only the connection's window, several times, and checks that no blocked stream gets
    /// more than one frame ahead of another.
    fn check_round_robin(&mut self) {
        self.settle();
        let waiting = |world: &Self| -> BTreeMap<u32, u64> {
            let calls = world.calls.iter().filter(|(_, call)| !call.is_over && call.window > 0);
            let waiting = calls.filter(|(number, _)| world.http.is_waiting(**number));
            waiting.map(|(number, call)| (*number, call.frames)).collect()
        };
        let before = waiting(self);
        for _ in 0..self.rng.below(5) {
            let more = self.rng.between(1, 60_000) as u32;
            self.window += i64::from(more);
            self.to_server.extend(frame(WINDOW_UPDATE, 0, 0, &more.to_be_bytes()));
            self.settle();
        }
        let frames = before.iter().map(|(number, frames)| self.calls[number].frames - frames);
        let max = frames.max().unwrap_or_default();
        for (number, frames) in waiting(self) {
            let frames = frames - before[&number];
            assert!(frames + 1 >= max, "call {number} had {frames} frames, and another {max}");
        }
        self.totals.fair_bursts += u64::from(before.len() > 1 && max > 1);
    }

    /// Opens all windows, ends all responses, and checks that the connection holds nothing.
    fn finish(mut self) -> Totals {
        let much = 1_u32 << 29;
        for number in std::iter::once(0).chain(self.calls.keys().copied()) {
            self.to_server.extend(frame(WINDOW_UPDATE, 0, number, &much.to_be_bytes()));
        }
        self.window += i64::from(much);
        self.calls.values_mut().for_each(|call| call.window += i64::from(much));
        self.settle();
        while self.calls.values().any(|call| !call.has_ended) {
            self.end();
        }
        while self.calls.values().any(|call| call.unreleased > 0) {
            self.release();
        }
        self.settle();
        assert!(self.calls.values().all(|call| call.is_over));
        assert_eq!((self.http.calls(), self.http.held()), (0, 0));
        self.totals
    }
}

#[test]
fn the_windows_are_those_of_a_simple_model() {
    let seeds = Seeds::wanted(SEEDS);
    let all = runs::each(seeds, |seed| {
        let mut world = World::new(seed);
        (0..STEPS).for_each(|_| world.step());
        world.finish()
    });
    println!("{}", all.totals);
    if seeds.are_fixed() {
        let Totals {
            responses,
            below_zero,
            stream_stalls,
            connection_stalls,
            capacity_events,
            late,
            fair_bursts,
            ..
        } = all.totals;
        // About two thirds of the counts that the fixed seeds produce.
        check_minima(&[
            (responses, 20_000, "responses"),
            (below_zero, 100_000, "windows below zero"),
            (stream_stalls, 180_000, "waits for a call's window"),
            (connection_stalls, 28_000, "waits for the connection's window"),
            (capacity_events, 9_000, "send capacity events"),
            (late, 28_000, "late releases"),
            (fair_bursts, 1_100, "round-robin bursts"),
        ]);
    }
}
