//! Times, revisions and durations as operators type them.

use std::fmt;
use std::time::{Duration, SystemTime};

use jiff::tz::{AmbiguousOffset, TimeZone};
use jiff::{SpanRelativeTo, Timestamp, Zoned, civil};

use crate::Error;

const FORMS: &str = "use a revision, `latest`, `10m ago`, `2026-01-31T14:05:00Z`, or a local time \
                     such as `2026-01-31 14:05`, `14:05:30` or `yesterday 14:05`";

/// A wall-clock time in milliseconds. It is displayed as in RFC 3339, in UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Time(u64);

impl Time {
    /// The time this many milliseconds after 1970.
    #[must_use]
    pub const fn from_unix_ms(ms: u64) -> Self {
        Self(ms)
    }

    /// The milliseconds since 1970.
    #[must_use]
    pub const fn unix_ms(self) -> u64 {
        self.0
    }

    pub(crate) fn timestamp(self) -> Timestamp {
        let ms = i64::try_from(self.0).ok();
        ms.and_then(|ms| Timestamp::from_millisecond(ms).ok()).unwrap_or(Timestamp::MAX)
    }
}

impl From<SystemTime> for Time {
    fn from(time: SystemTime) -> Self {
        Self(time.duration_since(SystemTime::UNIX_EPOCH).map_or(0, |it| it.as_millis() as u64))
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{:.3}", self.timestamp()))
    }
}

/// A state that an operator asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The state at this revision.
    Revision(i64),
    /// The state at this time.
    Time(Time),
    /// The newest state.
    Latest,
}

impl Target {
    /// Parses a revision or a time. A number is always a revision, and `@` marks Unix seconds. A
    /// time without an offset is in the system's time zone.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the text is malformed or ambiguous, or names a future time.
    pub fn parse(text: &str, now: Time) -> Result<Self, Error> {
        parse(text, &now.timestamp().to_zoned(TimeZone::system()))
            .map_err(|why| Error::Invalid(format!("{text:?} {why}")))
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Revision(revision) => write!(f, "revision {revision}"),
            Self::Time(time) => time.fmt(f),
            Self::Latest => f.write_str("the latest state"),
        }
    }
}

/// Parses a positive duration such as `36h`, `7d`, `1h30m` or `10 minutes`. A day has 24 hours.
#[must_use]
pub fn parse_duration(text: &str) -> Option<Duration> {
    let span: jiff::Span = text.trim().parse().ok()?;
    let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    Duration::try_from(duration).ok().filter(|duration| !duration.is_zero())
}

fn malformed() -> String {
    format!("is neither a revision nor an unambiguous time; {FORMS}")
}

fn parse(text: &str, now: &Zoned) -> Result<Target, String> {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ").to_lowercase();
    if text == "latest" {
        return Ok(Target::Latest);
    }
    if let Ok(revision) = text.parse() {
        let too_low = || "is not a revision; they start at 1".to_owned();
        return (revision > 0).then_some(Target::Revision(revision)).ok_or_else(too_low);
    }
    let time = if let Some(ago) = text.strip_suffix(" ago").or(text.strip_prefix('-')) {
        let time = parse_duration(ago).and_then(|ago| now.timestamp().checked_sub(ago).ok());
        time.ok_or_else(malformed)?
    } else if let Some(seconds) = text.strip_prefix('@') {
        seconds.parse().ok().and_then(|it| Timestamp::from_second(it).ok()).ok_or_else(malformed)?
    } else {
        absolute(&text, now)?
    };
    if time > now.timestamp() {
        return Err(format!(
            "is {time:.0}, which is in the future (it is {:.0}); check the date and the time zone",
            now.timestamp()
        ));
    }
    Ok(Target::Time(Time(u64::try_from(time.as_millisecond()).map_err(|_| malformed())?)))
}

fn absolute(text: &str, now: &Zoned) -> Result<Timestamp, String> {
    let (text, now) = match text.strip_suffix(" utc") {
        Some(text) => (text, now.with_time_zone(TimeZone::UTC)),
        None => (text, now.clone()),
    };
    if let Ok(time) = text.replace(" +", "+").replace(" -", "-").parse() {
        return Ok(time);
    }
    let (date, clock) = text.split_once(' ').or(text.split_once('t')).unwrap_or(("today", text));
    let date = match date {
        "today" => Ok(now.date()),
        "yesterday" => now.date().yesterday(),
        date => date.parse(),
    };
    // The parser would ignore an offset or a time zone, and accept an hour alone.
    let is_clock = clock.contains(':') && clock.chars().all(|c| matches!(c, '0'..='9' | ':' | '.'));
    let zero = if clock.find(':') == Some(1) { "0" } else { "" };
    let (Ok(date), Ok(clock), true) =
        (date, format!("{zero}{clock}").parse::<civil::Time>(), is_clock)
    else {
        return Err(malformed());
    };
    if now.time_zone().is_unknown() {
        return Err("is a local time, but the time zone is unknown; add `UTC` or an offset".into());
    }
    let local = now.time_zone().to_ambiguous_timestamp(date.to_datetime(clock));
    match local.offset() {
        AmbiguousOffset::Unambiguous { .. } => local.unambiguous().map_err(|_| malformed()),
        AmbiguousOffset::Gap { before, after } | AmbiguousOffset::Fold { before, after } => {
            Err(format!(
                "is ambiguous, because the clocks were changed then; use {date}T{clock}{before} or \
             {date}T{clock}{after}"
            ))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Result<String, String> {
        let zone = TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap();
        let now = "2026-12-28T12:00:00Z".parse::<Timestamp>().unwrap().to_zoned(zone);
        parse(text, &now).map(|target| target.to_string())
    }

    #[test]
    fn times_are_accepted_as_people_type_them() {
        let forms = "2026-12-28T08:30:00Z|2026-12-28 09:30:00 +0100|2026-12-28T03:30-05:00|\
                     2026-12-28 09:30|2026-12-28T09:30:00.0| 9:30 |Today 09:30|08:30 UTC|\
                     2026-12-28 08:30:00 +0000 UTC|3h30m ago|210 minutes  ago|-3.5h|@1798446600";
        for text in forms.split('|') {
            assert_eq!(parsed(text).as_deref(), Ok("2026-12-28T08:30:00.000Z"), "{text}");
        }
        assert_eq!(parsed("yesterday 13:00"), parsed("1d ago"));
        assert_eq!(parsed("1798446600").as_deref(), Ok("revision 1798446600"));
    }

    #[test]
    fn ambiguous_and_future_times_are_rejected() {
        let forms = "|10m|yesterday|2026-12-27|01/02/2026 10:00|2026-12-27 10:00 CST|10:00+02:00|\
                     3:00 pm|1 month ago|2026-12-27 10|1969-01-01T00:00Z|99999999999999999999";
        for text in forms.split('|') {
            assert_eq!(parsed(text), Err(malformed()), "{text}");
        }
        let twice = parsed("2026-10-25 02:30").unwrap_err();
        assert!(twice.ends_with("2026-10-25T02:30:00+02 or 2026-10-25T02:30:00+01"), "{twice}");
        assert!(parsed("2026-10-25T02:30:00+02").is_ok());
        assert!(parsed("2026-03-29 02:30").unwrap_err().contains("ambiguous"));
        assert!(parsed("23:00").unwrap_err().contains("future"));
        assert!(parsed("0").is_err() && parsed("-5").is_err());
    }
}
