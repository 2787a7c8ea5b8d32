//! Turns arbitrary bytes into a sequence of HTTP/2 client frames, and feeds them to a server
//! connection. Most frames are well formed, because random bytes would close the connection at the
//! first frame.

use allocation_counter::measure;
use bytes::Bytes;
use revd_http2::{Code, Connection, Event, Fatal, Field, Fields, Head, Limits, PREFACE};

/// Small limits, so that a few frames reach them.
pub(crate) const LIMITS: Limits = Limits {
    calls: Some(20),
    header_bytes: 64 << 10,
    call_window: 65_535,
    connection_window: 100_000,
    frame_bytes: 16_384,
    cancelled: 15,
    idle_frames: 50,
    owed_frames: 20,
};

/// Generation stops once a client has this many bytes.
const INPUT_BYTES_MAX: usize = 300_000;

/// The maximum size of one read.
const READ_BYTES_MAX: usize = 8 << 10;

/// The memory that a connection may use beyond what `Connection::held` reports.
const IDLE_BYTES_MAX: usize = 64 << 10;

/// The memory allowed for each held byte. A buffer doubles when it is full, and shrinks when half
/// of its bytes are consumed.
const SLACK_FACTOR: usize = 4;

/// Additional temporary memory, for header blocks in encoded and decoded form.
const TRANSIENT_BYTES_MAX: usize = IDLE_BYTES_MAX + 4 * LIMITS.header_bytes as usize;

/// The encoded `:method`, `:scheme` and `:path`.
const PSEUDO_HEADERS: &[u8] = b"\x83\x86\x84";

/// A head that retains all fields, as a real server might.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AllFields(Vec<u8>);

impl Head for AllFields {
    fn read(fields: &Fields) -> Self {
        Self(fields.iter().flat_map(|(name, value)| [name, value]).flatten().copied().collect())
    }
}

/// Derives choices from bytes. Once they are exhausted, every choice is 0.
struct Choices<'a>(&'a [u8]);

impl Choices<'_> {
    fn byte(&mut self) -> u8 {
        let Some((first, rest)) = self.0.split_first() else { return 0 };
        self.0 = rest;
        *first
    }

    fn below(&mut self, bound: usize) -> usize {
        usize::from(self.byte()) % bound
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    fn bytes(&mut self, count: usize) -> Vec<u8> {
        let (taken, rest) = self.0.split_at(count.min(self.0.len()));
        self.0 = rest;
        taken.to_vec()
    }
}

fn frame(kind: u8, flags: u8, call: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &call.to_be_bytes(), payload].concat()
}

/// An HPACK string literal without Huffman coding.
fn string(length: usize) -> Vec<u8> {
    let mut text = match length.checked_sub(127) {
        None => vec![length as u8],
        Some(more) => vec![127, more as u8 | 0x80, (more >> 7) as u8 | 0x80, (more >> 14) as u8],
    };
    text.resize(text.len() + length, b'x');
    text
}

/// Generates a header block.
fn block(choices: &mut Choices<'_>) -> Vec<u8> {
    const SIZES: [&[u8]; 6] = [b"", b"", b"", b"\x3f\x00", b"\x3f\x45", b"\x20\x3f\xe1\x1f"];
    let mut block = [choices.pick(&SIZES), PSEUDO_HEADERS].concat();
    for _ in 0..choices.pick(&[0, 0, 1, 2, 4]) {
        match choices.below(32) {
            // A literal field, long or short. This one is indexed, and the one below is not.
            0..8 => {
                block.extend(b"\x40\x01a");
                block.extend(string(choices.pick(&[0, 9, 3_900])));
            }
            8..12 => {
                block.extend(b"\x00\x01a");
                block.extend(string(choices.pick(&[9, 15_000])));
            }
            // An indexed field, once or many times.
            12..24 => {
                let (known, count) =
                    choices.pick(&[(0x90, 1), (0xbe, 1), (0x90, 100), (0xbe, 15), (0x90, 1_100)]);
                block.extend([known].repeat(count));
            }
            24..28 => block.extend(b"\x10\x01b\x86\xa8\xeb\x10\x64\x9c\xbf"),
            28..31 => block.extend(b"\x0f\x0d\x013"),
            _ => {
                let count = choices.below(3);
                block.extend(choices.bytes(count));
            }
        }
    }
    block
}

/// Generates everything that a client sends.
pub(crate) fn client(data: &[u8]) -> Vec<u8> {
    let mut choices = Choices(data);
    let first = frame(1, 4, 1, &[PSEUDO_HEADERS, b"\x40\x01a\x01b"].concat());
    let mut bytes = [PREFACE, &frame(4, 0, 0, &[]), &first].concat();
    let (mut next, mut before) = (3_u32, bytes.len() - first.len());
    while !choices.0.is_empty() && bytes.len() < INPUT_BYTES_MAX {
        let start = bytes.len();
        match choices.below(64) {
            // Repeat the last frame, once or many times.
            0..4 => {
                let last = bytes[before..].to_vec();
                bytes.extend(last.repeat(choices.pick(&[1, 3, 60])));
            }
            // Corrupt the last frame or, below, truncate it.
            4 => {
                let at = before + choices.below(bytes.len() - before);
                bytes[at] = choices.byte();
            }
            5 => bytes.truncate((bytes.len() - choices.below(2)).max(1)),
            6..24 => {
                bytes.extend(begin(next, &mut choices));
                next += 2;
            }
            kind => {
                let call = next.saturating_sub(choices.pick(&[2, 2, 4, 6, 20])).max(1);
                bytes.extend(any(kind, call, &mut choices));
            }
        }
        before = start.min(bytes.len() - 1);
    }
    bytes
}

/// Generates request headers, in one frame or several.
fn begin(call: u32, choices: &mut Choices<'_>) -> Vec<u8> {
    let (block, ends) = (block(choices), choices.pick(&[0, 1]));
    let mut parts = block.chunks(choices.pick(&[16_384, 16_384, 5_000, 700])).peekable();
    let (mut kind, mut flags, mut frames) = (1, ends, Vec::new());
    while let Some(part) = parts.next() {
        let is_last = if parts.peek().is_none() { 4 } else { 0 };
        frames.extend(frame(kind, flags | is_last, call, part));
        (kind, flags) = (9, 0);
    }
    frames
}

/// Generates a frame for an existing stream or for the connection.
fn any(kind: usize, call: u32, choices: &mut Choices<'_>) -> Vec<u8> {
    match kind {
        24..34 => {
            let (flags, length) =
                choices.pick(&[(0, 1), (0, 100), (0, 16_384), (1, 0), (1, 9), (8, 300), (0, 0)]);
            frame(0, flags, call, &vec![0; length])
        }
        34..39 => frame(3, 0, call, &[0, 0, 0, 8]),
        39..44 => {
            let (name, value) = choices.pick(&[
                (1, 0),
                (1, 4096),
                (1, u32::MAX),
                (4, 0),
                (4, 1),
                (4, 1 << 20),
                (5, 100_000),
                (6, 7),
            ]);
            frame(4, 0, 0, &[&[0, name][..], &u32::to_be_bytes(value)].concat())
        }
        44..54 => {
            let (call, more) = (choices.pick(&[0, call]), choices.pick(&[1, 1, 100, 100_000]));
            frame(8, 0, call, &u32::to_be_bytes(more))
        }
        54..58 => frame(6, choices.pick(&[0, 1]), 0, &[1; 8]),
        58..62 => frame(2, 0, call, &[0; 5]),
        _ => {
            let (kind, flags, length) = (choices.byte(), choices.byte(), choices.below(12));
            frame(kind % 12, flags, call, &choices.bytes(length))
        }
    }
}

/// Handles an event. The kind of response depends on the stream ID.
fn serve(http: &mut Connection<AllFields>, event: &Event<AllFields>) {
    const LONG: &[u8] = &[7; 70_000];
    match event {
        Event::Call { call, ends, .. } => match call / 2 % 4 {
            0 => {
                http.send_response(*call, 200, &[Field::new("a", "b")], true);
            }
            1 | 2 => {
                http.send_response(*call, 200, &[Field::indexed("a", "b")], false);
                http.send(*call, Bytes::from_static(LONG));
                if call / 2 % 4 == 1 {
                    http.end(*call, &[Field::indexed("grpc-status", "0")]);
                }
            }
            _ if *ends => {
                http.send_response(*call, 204, &[], true);
            }
            _ => {}
        },
        Event::Data { call, data, ends } => {
            http.release(*call, data.len());
            if *ends && call / 2 % 4 == 3 {
                http.send_response(*call, 204, &[], true);
            }
        }
        Event::Room { call } => {
            http.send(*call, Bytes::from_static(&LONG[..100]));
        }
        _ => {}
    }
}

/// Everything that a client's input has produced.
#[derive(Debug, PartialEq)]
pub(crate) struct Outcome {
    pub(crate) events: Vec<Event<AllFields>>,
    pub(crate) fatal: Option<Fatal>,
    output: Vec<u8>,
}

/// Serves a client's bytes in chunks of size `step`.
pub(crate) fn outcome(bytes: &[u8], step: usize) -> Outcome {
    let mut http = Connection::new(LIMITS);
    let (mut events, mut fatal, mut output) = (Vec::new(), None, Vec::new());
    for piece in bytes.chunks(step) {
        http.receive(piece);
        loop {
            match http.next_event() {
                Ok(Some(event)) => {
                    serve(&mut http, &event);
                    events.push(event);
                }
                Ok(None) if http.unsent() == 0 => break,
                Ok(None) => {
                    http.output().for_each(|part| output.extend_from_slice(part));
                    http.sent(http.unsent());
                }
                Err(error) => fatal = Some(error),
            }
        }
    }
    Outcome { events, fatal, output }
}

/// Measures the memory of a connection whose client reads at most `reads` bytes at a time. It must
/// stay proportional to `Connection::held`, and be freed when all streams are closed.
pub(crate) fn weigh(bytes: &[u8], reads: usize) {
    let mut made = None;
    let mut kept = measure(|| made = Some(Connection::new(LIMITS))).bytes_current;
    let mut http = made.expect("it was made");
    let mut iterate = |http: &mut Connection<AllFields>, piece: &[u8], reads: usize| {
        let mut fullest = 0;
        let found = measure(|| {
            http.receive(piece);
            while let Ok(Some(event)) = http.next_event() {
                serve(http, &event);
            }
            fullest = http.held();
            http.sent(reads.min(http.unsent()));
        });
        kept += found.bytes_current;
        let max = IDLE_BYTES_MAX + SLACK_FACTOR * http.held();
        assert!(kept <= max as i64, "{kept} bytes are retained; the limit is {max}");
        let max = (TRANSIENT_BYTES_MAX + SLACK_FACTOR * fullest) as u64;
        assert!(
            found.bytes_max <= max,
            "{} bytes at the peak; the limit is {max}",
            found.bytes_max
        );
    };
    for piece in bytes.chunks(READ_BYTES_MAX) {
        if http.wants_input() {
            iterate(&mut http, piece, reads);
        }
    }
    while http.unsent() > 0 {
        iterate(&mut http, &[], usize::MAX);
    }
    let ended = measure(|| {
        for call in (1..bytes.len() as u32 / 9).step_by(2) {
            http.reset(call, Code::CANCEL);
        }
        http.sent(http.unsent());
    });
    kept += ended.bytes_current;
    // All output is sent. Only input remains, in a buffer of at most twice its size.
    let max = IDLE_BYTES_MAX + 2 * http.held();
    assert!(kept <= max as i64, "{kept} bytes are retained when idle; the limit is {max}");
}

/// Runs all checks of the fuzz target. Returns the outcome of the generated client.
pub(crate) fn attack(data: &[u8]) -> Outcome {
    let bytes = client(data);
    let whole = outcome(&bytes, usize::MAX);
    let mut choices = Choices(data);
    let step = 1 + 20 * choices.below(256);
    assert!(whole == outcome(&bytes, step), "chunks of {step} bytes change the outcome");
    weigh(&bytes, choices.pick(&[0, 1_000, usize::MAX]));
    whole
}
