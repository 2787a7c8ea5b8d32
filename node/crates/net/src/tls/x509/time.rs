//! Parses and formats the validity times of a certificate, as Unix time in seconds.

use jiff::SignedDuration;
use jiff::civil::{DateTime, date};

use super::der::Der;

const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;

/// Civil time, because `jiff::Timestamp` ends before 9999-12-31, which means "never expires".
const EPOCH: DateTime = date(1970, 1, 1).at(0, 0, 0, 0);

/// Reads a `Time`. Beyond RFC 5280, Go allows a UTC offset, and a `UTCTime` without seconds.
pub(super) fn read(der: &mut Der<'_>) -> Option<i64> {
    let (tag, text) = der.any()?;
    let (digits, zone) = text.split_at(text.iter().position(|byte| !byte.is_ascii_digit())?);
    let offset = match (zone, pairs(&zone[1..]).as_deref()) {
        (b"Z", _) => 0,
        ([sign @ (b'+' | b'-'), ..], Some(&[hours @ 0..=24, minutes @ 0..60])) => {
            let seconds = i64::from(hours) * 3_600 + i64::from(minutes) * 60;
            (seconds != 0).then_some(if *sign == b'+' { seconds } else { -seconds })?
        }
        _ => return None,
    };
    let mut parts = pairs(digits)?;
    if tag == UTC_TIME && matches!(parts.len(), 5 | 6) {
        parts.resize(6, 0);
        parts.insert(0, if parts[0] < 50 { 20 } else { 19 });
    } else if tag != GENERALIZED_TIME {
        return None;
    }
    let [century, year, month, day, hour, minute, second] = parts[..] else { return None };
    let year = i16::from(century) * 100 + i16::from(year);
    let time = DateTime::new(year, month, day, hour, minute, second, 0).ok()?;
    Some(time.duration_since(EPOCH).as_secs() - offset)
}

/// Splits decimal digits into numbers of two digits.
fn pairs(digits: &[u8]) -> Option<Vec<i8>> {
    let number = |pair: &[u8]| match *pair {
        [high @ b'0'..=b'9', low @ b'0'..=b'9'] => {
            i8::try_from((high - b'0') * 10 + (low - b'0')).ok()
        }
        _ => None,
    };
    digits.chunks(2).map(number).collect()
}

/// A time in the format of RFC 3339.
pub(super) fn display(seconds: i64) -> String {
    format!("{}Z", EPOCH.saturating_add(SignedDuration::from_secs(seconds)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(tag: u8, text: &str) -> Option<String> {
        let der = [&[tag, u8::try_from(text.len()).unwrap()], text.as_bytes()].concat();
        read(&mut Der(&der)).map(display)
    }

    #[test]
    fn times_are_converted_to_utc() {
        for (tag, text, expected) in [
            (UTC_TIME, "491231235959Z", "2049-12-31T23:59:59Z"),
            (UTC_TIME, "5001010000Z", "1950-01-01T00:00:00Z"),
            (UTC_TIME, "300101000000+0130", "2029-12-31T22:30:00Z"),
            (GENERALIZED_TIME, "99991231235959Z", "9999-12-31T23:59:59Z"),
        ] {
            assert_eq!(parsed(tag, text).as_deref(), Some(expected));
        }
        for bad in ["", "Z", "300230000000Z", "300101000000", "300101000000+0000", "30010100000Z"] {
            assert_eq!(parsed(UTC_TIME, bad), None, "{bad}");
        }
    }
}
