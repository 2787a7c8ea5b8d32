//! Values of log fields that have a special form in etcd's log.
//!
//! The log writes a field that is a byte slice as JSON that is already encoded.

pub mod redact;

use std::borrow::Cow;
use std::error::Error;
use std::fmt::Display;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::Value;

/// A list of texts as a JSON array, to be passed as a byte slice.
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

/// An error with all its causes, each after a colon. A cause that the text names already is not
/// repeated.
pub fn causes(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let more = cause.to_string();
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        next = cause.source();
    }
    text
}

/// A duration as Go writes it: `1.5ms`, `7s`, `2h0m0s`.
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

/// `value / unit` as a decimal fraction without trailing zeros.
fn scaled(value: u128, unit: u128) -> String {
    let digits = unit.ilog10() as usize;
    let text = format!("{}.{:0digits$}", value / unit, value % unit);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// A time as `2026-11-20T20:53:16.221443Z`. Always in UTC, because a process with threads cannot
/// read its time zone safely.
#[must_use]
pub fn timestamp(time: SystemTime) -> String {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
    let (seconds, days) = (since.as_secs() % 86_400, since.as_secs() / 86_400);
    let (year, month, day) = civil(days);
    format!(
        "{year:04}-{month:02}-{day:02}T{:02}:{:02}:{:02}.{:06}Z",
        seconds / 3600,
        seconds / 60 % 60,
        seconds % 60,
        since.subsec_micros()
    )
}

/// The date of a day that is counted from 1970-01-01. Here a year begins in March, so that the leap
/// day is its last day. Eras of 400 years all have the same number of days.
fn civil(days: u64) -> (u64, u64, u64) {
    let shifted = days + 719_468;
    let (era, day_of_era) = (shifted / 146_097, shifted % 146_097);
    let year_of_era =
        (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let month_from_march = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * month_from_march + 2) / 5 + 1;
    let month = if month_from_march < 10 { month_from_march + 3 } else { month_from_march - 9 };
    (era * 400 + year_of_era + u64::from(month <= 2), month, day)
}

#[cfg(test)]
mod tests {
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
    fn an_error_tells_its_causes_once() {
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
            (7_200_000_000_000, "2h0m0s"),
        ] {
            assert_eq!(took(Duration::from_nanos(nanoseconds)), text);
        }
    }
}
