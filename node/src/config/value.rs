//! Value formats: parses and normalizes numbers, sizes, durations, booleans, lists and URLs.
//!
//! Flags, environment variables and the configuration file share these rules. Any unambiguous
//! spelling is accepted (`8GB`, `8.5e9`, `TRUE`, a list with spaces) and normalized to the one form
//! that the remaining code parses. Anything else is rejected with the expected format and an
//! example.

use revd_files::number::{BYTE_UNITS, COUNT_SUFFIXES, number};
use revd_files::unquote;
use revd_net::fields::parse_duration as duration;
use revd_server::config::Urls;

use crate::log::Level;

/// The kind of an option's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Any text.
    Text,
    /// A password. It is used verbatim, and never shown.
    Secret,
    /// Comma-separated URLs.
    Urls,
    /// A `u32`.
    Count,
    /// An `i32`.
    Integer,
    /// A `u32` number of bytes.
    Size,
    /// A `u32` number of milliseconds.
    Milliseconds,
    /// An `i64` number of bytes.
    Bytes,
    /// Comma-separated strings.
    List,
    /// A duration in Go's syntax.
    Duration,
    /// `new` or `existing`.
    ClusterState,
    /// One of the log levels.
    LogLevel,
    /// `true` or `false`. A flag without a value means `true`.
    Bool,
}

/// The placeholder, the description and an example of each kind, for the help and for errors.
pub(crate) const FORMATS: [(Kind, &str, &str, &str); 13] = [
    (Kind::Text, "TEXT", "any text", "n1"),
    (Kind::Secret, "SECRET", "a password (spaces and quotes are kept)", "pa55 word"),
    (Kind::Urls, "URLS", "comma-separated URLs with a scheme and a port", "http://10.0.0.1:2379"),
    (Kind::Count, "NUMBER", "a whole number from 0 to 4294967295", "10000"),
    (Kind::Integer, "INTEGER", "a whole number from -2147483648 to 2147483647", "-1"),
    (
        Kind::Size,
        "SIZE",
        "a size below 4 GiB, in bytes or with a unit (kB, MB, KiB, MiB)",
        "1.5MiB",
    ),
    (Kind::Milliseconds, "MS", "milliseconds or a duration with a unit", "500ms"),
    (Kind::Bytes, "BYTES", "a size in bytes or with a unit (kB to TB, KiB to TiB)", "8GiB"),
    (Kind::List, "LIST", "a comma-separated list", "stderr,/var/log/revd.log"),
    (Kind::Duration, "DURATION", "a duration with units (ms, s, m, h, d)", "1h30m"),
    (Kind::ClusterState, "STATE", "new or existing", "existing"),
    (Kind::LogLevel, "LEVEL", "debug, info, warn, error, panic or fatal", "warn"),
    (Kind::Bool, "BOOL", "true or false (a flag without a value means true)", "false"),
];

/// The placeholder, the description and the example of a kind, from [`FORMATS`].
pub(crate) fn format_of(kind: Kind) -> (&'static str, &'static str, &'static str) {
    let row = FORMATS.iter().find(|row| row.0 == kind);
    let (_, name, description, example) = row.expect("FORMATS has an entry for every value kind");
    (name, description, example)
}

/// Validates a value, and returns its normalized form.
///
/// # Errors
/// The expected format, with an example.
pub(crate) fn normalize(kind: Kind, text: &str) -> Result<String, String> {
    let text = if kind == Kind::Secret { text } else { unquote(text) };
    let found = match kind {
        Kind::Text | Kind::Secret => Some(text.to_owned()),
        Kind::Urls => return urls(text),
        Kind::Count => number(text, &COUNT_SUFFIXES).and_then(unsigned),
        Kind::Integer => {
            number(text, &[]).and_then(|it| i32::try_from(it).ok()).map(|it| it.to_string())
        }
        Kind::Size => number(text, &BYTE_UNITS).and_then(unsigned),
        Kind::Milliseconds => {
            let millis = duration_nanos(text).filter(|nanoseconds| nanoseconds % 1_000_000 == 0);
            let millis = millis.map(|nanoseconds| i128::from(nanoseconds / 1_000_000));
            number(text, &[]).or(millis).and_then(unsigned)
        }
        Kind::Bytes => number(text, &BYTE_UNITS)
            .and_then(|bytes| i64::try_from(bytes).ok())
            .map(|b| b.to_string()),
        Kind::List => Some(items(text).join(",")),
        Kind::Duration => duration_nanos(text).map(|nanoseconds| format!("{nanoseconds}ns")),
        Kind::ClusterState => {
            let text = text.to_lowercase();
            ["new", "existing"].contains(&text.as_str()).then_some(text)
        }
        Kind::LogLevel => {
            let text = text.to_lowercase();
            let text = if text == "warning" { "warn" } else { &text };
            text.parse::<Level>().ok().map(|level| level.as_str().to_owned())
        }
        Kind::Bool => boolean(text).map(|on| on.to_string()),
    };
    found.ok_or_else(|| expectation(kind))
}

/// The error text for an invalid value of this kind.
pub(crate) fn expectation(kind: Kind) -> String {
    let (_, description, example) = format_of(kind);
    format!("expected {description}, such as {example}")
}

/// The value for display: `***` for a password.
pub(crate) fn masked(kind: Kind, text: &str) -> &str {
    if kind == Kind::Secret && !text.is_empty() { "***" } else { text }
}

/// Splits a list at commas and whitespace.
pub(crate) fn items(text: &str) -> Vec<&str> {
    let is_separator = |c: char| c == ',' || c.is_whitespace();
    text.split(is_separator).map(unquote).filter(|item| !item.is_empty()).collect()
}

/// Normalizes a list of URLs. A slash after the port is dropped.
fn urls(text: &str) -> Result<String, String> {
    if text.split(',').count() > 1 && text.split(',').any(|item| unquote(item).is_empty()) {
        return Err(format!("the list has an empty item: {text}"));
    }
    let urls: Vec<&str> = items(text).into_iter().map(strip_trailing_slash).collect();
    Urls::parse(&urls.join(",")).map(|urls| urls.to_string()).map_err(|error| {
        let (_, _, example) = format_of(Kind::Urls);
        format!("{error}; expected a URL such as {example}")
    })
}

/// Normalizes an `--initial-cluster` value, a comma-separated list of `name=url`.
pub(crate) fn normalize_cluster(text: &str) -> String {
    let members = text.split(',').map(unquote).filter(|member| !member.is_empty());
    members.map(strip_trailing_slash).collect::<Vec<_>>().join(",")
}

fn strip_trailing_slash(url: &str) -> &str {
    let is_address = url.matches('/').count() == 3 && !url.to_lowercase().starts_with("unix");
    url.strip_suffix('/').filter(|_| is_address).unwrap_or(url)
}

/// Parses a boolean in any spelling of Go's `flag` package or of YAML.
pub(crate) fn boolean(text: &str) -> Option<bool> {
    match text.to_lowercase().as_str() {
        "1" | "t" | "true" | "yes" | "y" | "on" => Some(true),
        "0" | "f" | "false" | "no" | "n" | "off" => Some(false),
        _ => None,
    }
}

fn unsigned(number: i128) -> Option<String> {
    u32::try_from(number).ok().map(|number| number.to_string())
}

/// Parses a duration in Go's syntax to nanoseconds. It may start with days, as in `1d12h`.
pub(crate) fn duration_nanos(text: &str) -> Option<u64> {
    let Some((days, rest)) = text.split_once('d') else { return duration(text) };
    duration(&format!("{}h{rest}", u64::from(days.parse::<u32>().ok()?) * 24))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_accepted(kind: Kind, texts: &[&str], expected: &str) {
        for text in texts {
            assert_eq!(normalize(kind, text).as_deref(), Ok(expected), "{kind:?} {text:?}");
        }
    }

    fn assert_rejected(kind: Kind, texts: &[&str]) {
        for text in texts {
            let found = normalize(kind, text);
            let (_, _, example) = format_of(kind);
            assert!(
                found.as_ref().is_err_and(|e| e.contains(example)),
                "{kind:?} {text}: {found:?}"
            );
        }
    }

    #[test]
    fn the_example_of_each_format_is_valid() {
        for (kind, _, _, example) in FORMATS {
            assert!(normalize(kind, example).is_ok(), "{kind:?} {example}");
        }
    }

    #[test]
    fn numbers_accept_separators_exponents_and_units() {
        let texts = ["10000", " 10_000 ", "10,000", "1e4", "\"10000\"", "10k", "0x2710", "10000\r"];
        assert_accepted(Kind::Count, &texts, "10000");
        assert_rejected(
            Kind::Count,
            &["", "ten", "1.5", "-1", "10,00", "4294967296", "10MB", ",100"],
        );
        assert_accepted(
            Kind::Bytes,
            &["8GB", "8 gb", "8e9", "8,000,000,000", "8000MB"],
            "8000000000",
        );
        assert_accepted(Kind::Bytes, &["8GiB", "8Gi", "8589934592", "8192 MiB"], "8589934592");
        assert_accepted(Kind::Bytes, &["8.5e9", "8.5GB"], "8500000000");
        assert_accepted(Kind::Bytes, &["-1"], "-1");
        assert_accepted(Kind::Integer, &["-1"], "-1");
        assert_rejected(Kind::Integer, &["high", "0.5", "2147483648"]);
        assert_rejected(Kind::Bytes, &["8 gigs", "9223372036854775808", "1.2.3"]);
        assert_accepted(Kind::Size, &["1.5MiB", "1572864"], "1572864");
        assert_accepted(Kind::Milliseconds, &["1s", "1000", "1000ms"], "1000");
        assert_rejected(Kind::Milliseconds, &["1us", "soon", "-1"]);
    }

    #[test]
    fn durations_need_a_unit() {
        assert_accepted(Kind::Duration, &["200ms", "0.2s", " 200ms "], "200000000ns");
        assert_accepted(Kind::Duration, &["1d", "24h", "0d23h60m"], "86400000000000ns");
        assert_accepted(Kind::Duration, &["0"], "0ns");
        assert_rejected(
            Kind::Duration,
            &["5", "5M", "", "-1s", "1w", "d", "10 S", "1d5", "999999d"],
        );
    }

    #[test]
    fn booleans_lists_and_names_are_normalized() {
        assert_accepted(
            Kind::Bool,
            &["true", "TRUE", "yes", "On", "1", "'true'", "“true”"],
            "true",
        );
        assert_accepted(Kind::Bool, &["false", "No", "off", "0"], "false");
        assert_rejected(Kind::Bool, &["maybe", ""]);
        assert_accepted(Kind::List, &["a,b", "a, b", " a b ", "'a', \"b\"", "a,,b,"], "a,b");
        assert_accepted(Kind::LogLevel, &["WARN", "warning"], "warn");
        assert_accepted(Kind::ClusterState, &["Existing"], "existing");
        assert_accepted(Kind::Text, &["a b", "\"a b\"", "\u{feff}a b\r\n"], "a b");
        assert_accepted(Kind::Text, &["say \"hi\""], "say \"hi\"");
    }

    #[test]
    fn urls_may_have_spaces_and_a_trailing_slash() {
        let texts =
            ["http://a:1,http://b:2", "http://b:2/ http://a:1/", "HTTP://a:1, 'http://b:2'"];
        assert_accepted(Kind::Urls, &texts, "http://a:1,http://b:2");
        assert_accepted(Kind::Urls, &["unix:///run/revd/"], "unix:///run/revd/");
        assert_rejected(Kind::Urls, &["foo", "http://a:1/x", "http://a"]);
        assert!(normalize(Kind::Urls, "http://a:1,").unwrap_err().contains("empty item"));
    }
}
