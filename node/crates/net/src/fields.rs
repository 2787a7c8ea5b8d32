//! Formats log field values as etcd does: lists, durations, timestamps and error chains.
//!
//! Lists are returned as bytes of encoded JSON, because revd's `tracing` layer writes a byte slice
//! field to the log line as JSON, without encoding it again.

pub mod redact;
pub mod shell;

use std::borrow::Cow;
use std::error::Error;
use std::fmt::Display;
use std::time::{Duration, SystemTime};

use jiff::Timestamp;
use serde_json::Value;

/// Encodes items as a JSON array of strings. Log the result as a byte slice.
pub fn list<T: Display>(items: impl IntoIterator<Item = T>) -> Vec<u8> {
    let items = items.into_iter().map(|item| Value::from(item.to_string()));
    Value::Array(items.collect()).to_string().into_bytes()
}

/// `text` if it has at most `bytes_max` bytes. Otherwise a prefix of at most that size, followed by
/// the original length, as in `abc...(5000 bytes)`.
#[must_use]
pub fn truncated(text: &str, bytes_max: usize) -> Cow<'_, str> {
    if text.len() <= bytes_max {
        return Cow::Borrowed(text);
    }
    let end = (0..=bytes_max).rfind(|end| text.is_char_boundary(*end)).unwrap_or(0);
    Cow::Owned(format!("{}...({} bytes)", &text[..end], text.len()))
}

/// Formats an error and its source chain, separated by colons. A cause that the text already
/// contains is not repeated, and neither is a rustls error, which this crate explains.
pub fn causes(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next.filter(|cause| !cause.is::<rustls::Error>()) {
        let more = cause.to_string();
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        next = cause.source();
    }
    text
}

/// Formats a duration as Go does: `1.5ms`, `7s`, `2h0m0s`.
#[must_use]
pub fn took(time: Duration) -> String {
    let nanoseconds = time.as_nanos();
    match nanoseconds {
        0 => "0s".to_owned(),
        1..1_000 => format!("{nanoseconds}ns"),
        1_000..1_000_000 => scaled(nanoseconds, 1_000) + "µs",
        1_000_000..1_000_000_000 => scaled(nanoseconds, 1_000_000) + "ms",
        _ => {
            let seconds = nanoseconds / 1_000_000_000;
            let (hours, minutes) = (seconds / 3600, seconds / 60 % 60);
            let below_a_minute = scaled(nanoseconds % 60_000_000_000, 1_000_000_000);
            match (hours, minutes) {
                (0, 0) => format!("{below_a_minute}s"),
                (0, minutes) => format!("{minutes}m{below_a_minute}s"),
                (hours, minutes) => format!("{hours}h{minutes}m{below_a_minute}s"),
            }
        }
    }
}

/// Parses a Go duration, such as `1h30m` or `1.5s`, into nanoseconds. Returns `None` if it is
/// malformed, negative, or overflows Go's `time.Duration`.
#[must_use]
pub fn parse_duration(text: &str) -> Option<u64> {
    let mut rest = text.strip_prefix('+').unwrap_or(text);
    if rest == "0" {
        return Some(0);
    }
    let mut total = 0_f64;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let (number, tail) = rest.split_at(digits);
        let units = tail.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(tail.len());
        let (unit, tail) = tail.split_at(units);
        let nanoseconds = match unit {
            "ns" => 1.0,
            "us" | "µs" | "μs" => 1e3,
            "ms" => 1e6,
            "s" => 1e9,
            "m" => 60e9,
            "h" => 3_600e9,
            _ => return None,
        };
        total += number.parse::<f64>().ok()? * nanoseconds;
        rest = tail;
    }
    let is_valid = !text.is_empty() && text != "+" && total < i64::MAX as f64;
    is_valid.then_some(total as u64)
}

/// `value / unit` as a decimal fraction without trailing zeros.
fn scaled(value: u128, unit: u128) -> String {
    let digits = unit.ilog10() as usize;
    let text = format!("{}.{:0digits$}", value / unit, value % unit);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// Formats a time in UTC, as in `2026-11-20T20:53:16.221443Z`.
#[must_use]
pub fn timestamp(time: SystemTime) -> String {
    format!("{:.6}", Timestamp::try_from(time).unwrap_or(Timestamp::MAX))
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    fn at(seconds: u64, micros: u64) -> String {
        timestamp(UNIX_EPOCH + Duration::from_secs(seconds) + Duration::from_micros(micros))
    }

    #[test]
    fn timestamps_are_in_utc_with_microseconds() {
        assert_eq!(at(0, 0), "1970-01-01T00:00:00.000000Z");
        assert_eq!(at(951_782_400, 1), "2000-02-29T00:00:00.000001Z");
        assert_eq!(at(1_709_251_199, 999_999), "2024-02-29T23:59:59.999999Z");
        assert_eq!(at(1_795_207_996, 221_443), "2026-11-20T20:53:16.221443Z");
        assert_eq!(at(4_102_444_800, 0), "2100-01-01T00:00:00.000000Z");
    }

    #[test]
    fn extreme_times_do_not_panic() {
        assert_eq!(timestamp(UNIX_EPOCH - Duration::from_secs(1)), "1969-12-31T23:59:59.000000Z");
        assert!(at(9_223_372_036_854_775_807, 0).starts_with("9999-"));
    }

    #[test]
    fn each_cause_of_an_error_is_printed_once() {
        #[derive(Debug, thiserror::Error)]
        enum Failure {
            #[error("the disk is full")]
            Disk,
            #[error("the log cannot be written")]
            Log(#[source] Box<Failure>),
            #[error("the member has stopped: {0}")]
            Member(#[source] Box<Failure>),
        }
        let log = || Failure::Log(Box::new(Failure::Disk));
        assert_eq!(causes(&log()), "the log cannot be written: the disk is full");
        let member = Failure::Member(Box::new(log()));
        let expected = "the member has stopped: the log cannot be written: the disk is full";
        assert_eq!(causes(&member), expected);
    }

    #[test]
    fn long_texts_are_cut_between_characters() {
        assert_eq!(truncated("aéb", 4), "aéb");
        assert_eq!(truncated("aéb", 3), "aé...(4 bytes)");
        assert_eq!(truncated("aéb", 2), "a...(4 bytes)");
    }

    #[test]
    fn lists_are_json() {
        assert_eq!(list::<&str>([]), b"[]");
        assert_eq!(list(["a", "b\"c"]), br#"["a","b\"c"]"#);
    }

    #[test]
    fn durations_are_written_as_in_go() {
        for (nanoseconds, text) in [
            (0, "0s"),
            (999, "999ns"),
            (1_000, "1µs"),
            (570_571, "570.571µs"),
            (1_500_000, "1.5ms"),
            (100_000_000, "100ms"),
            (1_000_000_000, "1s"),
            (1_050_000_000, "1.05s"),
            (60_000_000_000, "1m0s"),
            (61_500_000_000, "1m1.5s"),
            (65_972_000_000, "1m5.972s"),
            (7_200_000_000_000, "2h0m0s"),
        ] {
            assert_eq!(took(Duration::from_nanos(nanoseconds)), text);
        }
    }
}
