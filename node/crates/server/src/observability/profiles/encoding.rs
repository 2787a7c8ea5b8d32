//! Encodes a CPU profile in pprof's `profile.proto` format. Fields that revd never sets are
//! omitted.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::UNIX_EPOCH;

use pprof::{Report, Symbol};
use prost::Message;

#[derive(Clone, PartialEq, Message)]
pub(super) struct Profile {
    #[prost(message, repeated, tag = "1")]
    pub(super) sample_type: Vec<ValueType>,
    #[prost(message, repeated, tag = "2")]
    pub(super) sample: Vec<Sample>,
    #[prost(message, repeated, tag = "4")]
    pub(super) location: Vec<Location>,
    #[prost(message, repeated, tag = "5")]
    pub(super) function: Vec<Function>,
    /// The first string is empty. All string fields of other messages are indexes into this table.
    #[prost(string, repeated, tag = "6")]
    pub(super) string_table: Vec<String>,
    #[prost(int64, tag = "9")]
    pub(super) time_nanos: i64,
    #[prost(int64, tag = "10")]
    pub(super) duration_nanos: i64,
    #[prost(message, optional, tag = "11")]
    pub(super) period_type: Option<ValueType>,
    #[prost(int64, tag = "12")]
    pub(super) period: i64,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct ValueType {
    #[prost(int64, tag = "1")]
    pub(super) r#type: i64,
    #[prost(int64, tag = "2")]
    pub(super) unit: i64,
}

/// A stack, with its sample count and the CPU time that it represents.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Sample {
    /// The innermost function first.
    #[prost(uint64, repeated, tag = "1")]
    pub(super) location_id: Vec<u64>,
    #[prost(int64, repeated, tag = "2")]
    pub(super) value: Vec<i64>,
    #[prost(message, repeated, tag = "3")]
    pub(super) label: Vec<Label>,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Label {
    #[prost(int64, tag = "1")]
    pub(super) key: i64,
    #[prost(int64, tag = "2")]
    pub(super) str: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Location {
    #[prost(uint64, tag = "1")]
    pub(super) id: u64,
    #[prost(message, repeated, tag = "4")]
    pub(super) line: Vec<Line>,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Line {
    #[prost(uint64, tag = "1")]
    pub(super) function_id: u64,
    #[prost(int64, tag = "2")]
    pub(super) line: i64,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Function {
    #[prost(uint64, tag = "1")]
    pub(super) id: u64,
    #[prost(int64, tag = "2")]
    pub(super) name: i64,
    #[prost(int64, tag = "4")]
    pub(super) filename: i64,
}

/// Assigns consecutive indexes to distinct values.
struct Interner<T>(HashMap<T, usize>);

impl<T: Hash + Eq> Interner<T> {
    /// Returns the index of `item`. Calls `add` with the index if the item is new.
    fn index(&mut self, item: T, add: impl FnOnce(usize)) -> usize {
        let next = self.0.len();
        *self.0.entry(item).or_insert_with(|| {
            add(next);
            next
        })
    }
}

/// Builds a profile, deduplicating its strings, functions and locations.
struct Encoder {
    profile: Profile,
    strings: Interner<String>,
    functions: Interner<(i64, i64)>,
    locations: Interner<(u64, i64)>,
}

/// Encodes the profiler's report.
pub(super) fn encode(report: &Report) -> Vec<u8> {
    let mut encoder = Encoder {
        profile: Profile::default(),
        strings: Interner(HashMap::new()),
        functions: Interner(HashMap::new()),
        locations: Interner(HashMap::new()),
    };
    encoder.string("");
    let timing = &report.timing;
    let period = 1_000_000_000 / i64::from(timing.frequency.max(1));
    let time = encoder.value_type("cpu", "nanoseconds");
    encoder.profile.sample_type = vec![encoder.value_type("samples", "count"), time];
    encoder.profile.period_type = Some(time);
    encoder.profile.period = period;
    let started = timing.start_time.duration_since(UNIX_EPOCH).unwrap_or_default();
    encoder.profile.time_nanos = started.as_nanos() as i64;
    encoder.profile.duration_nanos = timing.duration.as_nanos() as i64;
    let thread = encoder.string("thread");
    for (stack, count) in &report.data {
        let count = *count as i64;
        let symbols = stack.frames.iter().flatten();
        let location_id = symbols.map(|symbol| encoder.location(symbol)).collect();
        let label = Label { key: thread, str: encoder.string(&stack.thread_name) };
        let value = vec![count, count * period];
        encoder.profile.sample.push(Sample { location_id, value, label: vec![label] });
    }
    encoder.profile.encode_to_vec()
}

impl Encoder {
    fn string(&mut self, text: &str) -> i64 {
        let table = &mut self.profile.string_table;
        self.strings.index(text.to_owned(), |_| table.push(text.to_owned())) as i64
    }

    fn value_type(&mut self, name: &str, unit: &str) -> ValueType {
        ValueType { r#type: self.string(name), unit: self.string(unit) }
    }

    /// Returns the location id of a symbol's source line. Ids start at 1.
    fn location(&mut self, symbol: &Symbol) -> u64 {
        let (name, filename) = (self.string(&symbol.name()), self.string(&symbol.filename()));
        let functions = &mut self.profile.function;
        let function_id = 1 + self.functions.index((name, filename), |index| {
            functions.push(Function { id: index as u64 + 1, name, filename });
        }) as u64;
        let line = i64::from(symbol.lineno());
        let locations = &mut self.profile.location;
        1 + self.locations.index((function_id, line), |index| {
            let line = vec![Line { function_id, line }];
            locations.push(Location { id: index as u64 + 1, line });
        }) as u64
    }
}
