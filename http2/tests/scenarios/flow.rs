//! Flow control in both directions, beside a simple model of a client.
//!
//! The client asks long questions and gets long answers. At any moment it opens its windows by any
//! number of bytes, makes them smaller than what is under way, gives up a call, or does not read.
//! The server sends when it likes, and releases what it has got late. Whatever they do:
//!
//! - neither side sends more than the other one allows;
//! - the server is never silent while it has data and the client has room for them;
//! - all bytes arrive, in their order;
//! - the server hears of room after it had to wait, and only then;
//! - the client may send again what the server has released;
//! - calls that wait for the window of the connection take turns.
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

/// Most calls that are open at a time.
const CALLS: usize = 8;

/// Most bytes that a call has in each direction.
const LONGEST: usize = 1 << 20;

/// What all questions and answers are cut from, each from a place of its own.
static TEXT: LazyLock<Bytes> = LazyLock::new(|| {
    let mut chance = Chance::new(7);
    (0..LONGEST / 4).flat_map(|_| chance.next().to_be_bytes()).collect::<Vec<u8>>().into()
});

/// The bytes from `start` on that call `number` has in both directions.
fn text(number: u32, start: usize, length: usize) -> Bytes {
    let start = start + number as usize * 1009 % LONGEST;
    TEXT.slice(start..start + length)
}

revd_sim::totals! {
    calls: "calls",
    answers: "answers that arrived whole",
    bytes: "bytes of answers",
    asked: "bytes of questions",
    below_zero: "windows below zero",
    by_call: "waits for the window of a call",
    by_all: "waits for the window of the connection",
    rooms: "times that a server heard of room",
    late: "releases after the end of a call",
    resets: "calls given up",
    turns: "bursts in which calls took turns",
}

/// What both sides know of a call.
#[derive(Debug, Default)]
struct Call {
    /// How many bytes of the answer the client takes.
    window: i64,
    /// How many bytes of the answer the server has sent, and how many have arrived.
    sent: usize,
    got: usize,
    frames: u64,
    /// The client has the whole answer, or wants no more of it.
    is_over: bool,
    /// The server has sent all that it has to say.
    has_ended: bool,
    /// The server had to wait, and has not heard of room.
    waits: bool,
    /// How many bytes of the question the client may send.
    credit: i64,
    asked: usize,
    heard: usize,
    has_asked: bool,
    /// Bytes of the question that the server has not released.
    kept: usize,
}

/// Settings of which the client does not know whether the server has them.
struct Settings {
    window: i64,
    frame_bytes: usize,
    /// The first call that began after them.
    next: u32,
}

struct World {
    chance: Chance,
    http: Connection<Path>,
    limits: Limits,
    calls: BTreeMap<u32, Call>,
    next: u32,
    /// Bytes on their way in either direction.
    to_server: Vec<u8>,
    to_client: Vec<u8>,
    /// What the client takes, over all calls.
    window: i64,
    /// The settings in force, and those under way.
    settings: Settings,
    told: VecDeque<Settings>,
    /// What the client may send, over all calls.
    credit: i64,
    /// The client seldom takes more over all calls, so that these wait for each other.
    is_narrow: bool,
    totals: Totals,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut chance = Chance::new(seed);
        let windows = [65_535, 65_536, 100_001, 1 << 20];
        let limits = Limits {
            call_window: chance.pick(&windows),
            connection_window: chance.pick(&windows),
            owed_frames: chance.pick(&[0, 2, 1_000]),
            cancelled: u32::MAX,
            ..Limits::default()
        };
        let is_narrow = chance.permille(500);
        let greeting = [PREFACE, &frame(SETTINGS, 0, 0, &[])].concat();
        Self {
            chance,
            http: Connection::new(limits),
            limits,
            calls: BTreeMap::new(),
            next: 1,
            to_server: greeting,
            to_client: Vec::new(),
            window: 65_535,
            settings: Settings { window: 65_535, frame_bytes: 16_384, next: 1 },
            told: [Settings { window: 65_535, frame_bytes: 16_384, next: 1 }].into(),
            credit: 65_535,
            is_narrow,
            totals: Totals::default(),
        }
    }

    fn step(&mut self) {
        match self.chance.below(20) {
            0..2 => self.begin(),
            2..5 => self.ask(),
            5 => self.give_up(),
            6..8 => self.open_window(),
            8 => self.change_settings(),
            9 => self.to_server.extend(frame(PING, 0, 0, &[7; 8])),
            10..12 => self.deliver_some(),
            12..15 => self.answer(),
            15 => self.end(),
            16 => self.release(),
            17 => {
                let most = self.chance.size(0, 50_000);
                self.read(most);
            }
            18 => self.settle(),
            _ => self.take_turns(),
        }
    }

    /// A call for which `fits` holds, by chance.
    fn pick(&mut self, fits: impl Fn(&Call) -> bool) -> Option<u32> {
        let calls = self.calls.iter().filter(|(_, call)| fits(call));
        let fitting: Vec<u32> = calls.map(|(number, _)| *number).collect();
        (!fitting.is_empty()).then(|| self.chance.pick(&fitting))
    }

    fn begin(&mut self) {
        if self.calls.values().filter(|call| !call.is_over).count() >= CALLS {
            return;
        }
        let (number, has_asked) = (self.next, self.chance.permille(300));
        self.next += 2;
        self.to_server.extend(call(number, has_asked));
        let window = self.told.back().unwrap_or(&self.settings).window;
        let credit = i64::from(self.limits.call_window);
        self.calls.insert(number, Call { window, credit, has_asked, ..Call::default() });
        self.totals.calls += 1;
    }

    /// The client sends a frame of a question, as long as it may be.
    fn ask(&mut self) {
        let Some(number) = self.pick(|call| !call.is_over && !call.has_asked) else { return };
        let call = self.calls.get_mut(&number).unwrap();
        let room = call.credit.min(self.credit).min(16_384) as usize;
        let ends = self.chance.permille(50);
        let padding = if room > 300 { self.chance.pick(&[0, 0, 1, 256]) } else { 0 };
        let length = self.chance.size(0, room - padding).min(LONGEST - call.asked);
        let mut payload = text(number, call.asked, length).to_vec();
        if padding > 0 {
            payload.insert(0, (padding - 1) as u8);
            payload.resize(length + padding, 0);
        }
        let flags = u8::from(ends) | if padding > 0 { 8 } else { 0 };
        self.to_server.extend(frame(DATA, flags, number, &payload));
        call.asked += length;
        call.has_asked = ends;
        call.credit -= payload.len() as i64;
        self.credit -= payload.len() as i64;
        self.totals.asked += length as u64;
    }

    fn give_up(&mut self) {
        if self.chance.permille(500) {
            return;
        }
        let Some(number) = self.pick(|call| !call.is_over) else { return };
        self.calls.get_mut(&number).unwrap().is_over = true;
        self.to_server.extend(frame(RST_STREAM, 0, number, &Code::CANCEL.0.to_be_bytes()));
        self.totals.resets += 1;
    }

    /// The client takes more, of one call or of all.
    fn open_window(&mut self) {
        let more: u32 = self.chance.pick(&[1, 100, 16_384, 16_385, 70_000]);
        let of_all = self.chance.permille(if self.is_narrow { 50 } else { 500 });
        let number = if of_all { None } else { self.pick(|call| !call.is_over) };
        match number {
            Some(number) => self.calls.get_mut(&number).unwrap().window += i64::from(more),
            None => self.window += i64::from(more),
        }
        let number = number.unwrap_or_default();
        self.to_server.extend(frame(WINDOW_UPDATE, 0, number, &more.to_be_bytes()));
    }

    fn change_settings(&mut self) {
        let window: u32 = self.chance.pick(&[0, 1, 100, 30_000, 65_535, 300_000]);
        let frame_bytes: u32 = self.chance.pick(&[16_384, 16_385, 100_000]);
        let setting =
            |name: u16, value: u32| [&name.to_be_bytes()[..], &value.to_be_bytes()].concat();
        let settings = [
            // Only the last one of the same name counts.
            setting(INITIAL_WINDOW_SIZE, self.chance.pick(&[0, 1 << 20])),
            setting(MAX_FRAME_SIZE, frame_bytes),
            setting(INITIAL_WINDOW_SIZE, window),
        ];
        self.to_server.extend(frame(SETTINGS, 0, 0, &settings.concat()));
        let (window, frame_bytes) = (i64::from(window), frame_bytes as usize);
        self.told.push_back(Settings { window, frame_bytes, next: self.next });
    }

    fn deliver_some(&mut self) {
        let count = self.chance.size(0, self.to_server.len());
        self.deliver(count);
    }

    /// Lets bytes of the client arrive.
    fn deliver(&mut self, count: usize) {
        let bytes: Vec<u8> = self.to_server.drain(..count).collect();
        self.http.receive(&bytes);
        self.take_events();
    }

    /// Returns whether there was any.
    fn take_events(&mut self) -> bool {
        let mut any = false;
        while let Some(event) = self.http.next_event().unwrap() {
            any = true;
            match event {
                Event::Call { call, .. } => assert!(self.http.answer(call, 200, &[], false)),
                Event::Data { call: number, data, .. } => {
                    let call = self.calls.get_mut(&number).unwrap();
                    assert!(data == text(number, call.heard, data.len()), "call {number}");
                    call.heard += data.len();
                    call.kept += data.len();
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
                    self.totals.rooms += 1;
                }
                Event::Ping => {}
                other => panic!("{other:?}"),
            }
        }
        any
    }

    /// A call that the server has not answered to the end.
    fn pick_served(&mut self) -> Option<u32> {
        let number = self.pick(|call| !call.has_ended)?;
        // The call itself may not have arrived.
        self.http.send(number, Bytes::new()).then_some(number)
    }

    fn answer(&mut self) {
        let Some(number) = self.pick_served() else { return };
        let call = self.calls.get_mut(&number).unwrap();
        let length = self.chance.pick(&[1, 1_000, 16_384, 16_385, 150_000]);
        let length = length.min(LONGEST - call.sent);
        self.http.send(number, text(number, call.sent, length));
        call.sent += length;
        call.waits |= self.http.is_waiting(number);
    }

    fn end(&mut self) {
        let Some(number) = self.pick_served() else { return };
        let trailers = [Field::usual("grpc-status", "0")];
        self.http.end(number, &trailers[..self.chance.size(0, 1)]);
        let call = self.calls.get_mut(&number).unwrap();
        (call.has_ended, call.waits) = (true, false);
    }

    /// The server releases some of what it has got, however long ago.
    fn release(&mut self) {
        let Some(number) = self.pick(|call| call.kept > 0) else { return };
        let call = self.calls.get_mut(&number).unwrap();
        let bytes = if self.chance.permille(500) { call.kept } else { call.kept.div_ceil(3) };
        call.kept -= bytes;
        self.http.release(number, bytes);
        self.totals.late += u64::from(call.has_ended);
    }

    /// The client reads at most so many bytes. Returns how many there were.
    fn read(&mut self, most: usize) -> usize {
        let before = self.to_client.len();
        for part in self.http.output() {
            let room = before + most.min(self.http.unsent()) - self.to_client.len();
            self.to_client.extend_from_slice(&part[..part.len().min(room)]);
        }
        let count = self.to_client.len() - before;
        self.http.sent(count);
        let bytes = std::mem::take(&mut self.to_client);
        let mut rest = &bytes[..];
        while let Some((head, behind)) = rest.split_first_chunk::<9>() {
            let [a, b, c, kind, flags, stream @ ..] = *head;
            let length = u32::from_be_bytes([0, a, b, c]) as usize;
            let Some((payload, behind)) = behind.split_at_checked(length) else { break };
            self.take_frame(kind, flags, u32::from_be_bytes(stream), payload);
            rest = behind;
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
            SETTINGS => self.settings_are_known(),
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
                self.totals.answers += 1;
            }
        }
    }

    fn take_data(&mut self, number: u32, data: &[u8]) {
        let call = self.calls.get_mut(&number).unwrap();
        let length = data.len() as i64;
        assert!(data.len() <= self.settings.frame_bytes, "a frame of {length} bytes");
        let room = call.window.min(self.window);
        assert!(length <= room.max(0), "call {number}: {length} bytes for a room of {room}");
        assert!(text(number, call.got, data.len()) == data, "call {number}");
        call.window -= length;
        self.window -= length;
        call.got += data.len();
        call.frames += 1;
        self.totals.bytes += data.len() as u64;
    }

    /// The server has answered the oldest settings that were under way. They hold from here on.
    fn settings_are_known(&mut self) {
        let new = self.told.pop_front().unwrap();
        for (_, call) in self.calls.range_mut(..new.next) {
            call.window += new.window - self.settings.window;
            self.totals.below_zero += u64::from(call.window < 0);
        }
        self.settings = new;
    }

    /// Lets everything arrive in both directions, and checks that neither side owes anything.
    fn settle(&mut self) {
        self.deliver(self.to_server.len());
        while self.take_events() | (self.read(usize::MAX) > 0) {}
        assert!(self.told.is_empty() && self.to_client.is_empty());
        let mut kept = 0;
        for (number, call) in &self.calls {
            kept += call.kept as i64;
            if call.is_over {
                continue;
            }
            let waits = self.http.is_waiting(*number);
            assert_eq!(waits, call.got < call.sent, "call {number}: {call:?}");
            assert!(waits || !call.waits, "call {number} does not hear of room");
            let room = call.window.min(self.window);
            assert!(!waits || room <= 0, "call {number} is silent with room for {room} bytes");
            self.totals.by_call += u64::from(waits && call.window <= 0);
            self.totals.by_all += u64::from(waits && call.window > 0);
            // The client hears of released bytes once they are half of the window.
            let free = call.credit + call.kept as i64;
            let least = i64::from(self.limits.call_window / 2);
            assert!(call.has_asked || free > least, "call {number} may send {free} bytes");
        }
        let free = self.credit + kept;
        assert!(free > i64::from(self.limits.connection_window / 2), "all may send {free} bytes");
    }

    /// Opens the window of the connection alone, a few times. None of the calls that wait for it
    /// gets more than a frame ahead of another one.
    fn take_turns(&mut self) {
        self.settle();
        let waiting = |world: &Self| -> BTreeMap<u32, u64> {
            let calls = world.calls.iter().filter(|(_, call)| !call.is_over && call.window > 0);
            let waiting = calls.filter(|(number, _)| world.http.is_waiting(**number));
            waiting.map(|(number, call)| (*number, call.frames)).collect()
        };
        let before = waiting(self);
        for _ in 0..self.chance.below(5) {
            let more = self.chance.between(1, 60_000) as u32;
            self.window += i64::from(more);
            self.to_server.extend(frame(WINDOW_UPDATE, 0, 0, &more.to_be_bytes()));
            self.settle();
        }
        let frames = before.iter().map(|(number, frames)| self.calls[number].frames - frames);
        let most = frames.max().unwrap_or_default();
        for (number, frames) in waiting(self) {
            let frames = frames - before[&number];
            assert!(frames + 1 >= most, "call {number} had {frames} turns, and another {most}");
        }
        self.totals.turns += u64::from(before.len() > 1 && most > 1);
    }

    /// The client takes everything, the server ends all calls, and nothing is left.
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
        while self.calls.values().any(|call| call.kept > 0) {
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
        let Totals { answers, below_zero, by_call, by_all, rooms, late, turns, .. } = all.totals;
        // Two thirds of what there was when the test was written.
        check_minima(&[
            (answers, 20_000, "answers"),
            (below_zero, 100_000, "windows below zero"),
            (by_call, 180_000, "waits for a call's window"),
            (by_all, 28_000, "waits for the connection's window"),
            (rooms, 9_000, "rooms"),
            (late, 28_000, "late releases"),
            (turns, 1_100, "turns"),
        ]);
    }
}
