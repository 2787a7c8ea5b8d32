//! Parses counts and sizes as users write them.

/// The suffixes of a count, in lower case, and their factors.
pub const COUNT_SUFFIXES: [(&str, f64); 2] = [("k", 1e3), ("m", 1e6)];

/// The units of a size, in lower case, and their factors.
pub const BYTE_UNITS: [(&str, f64); 17] = [
    ("b", 1.0),
    ("k", 1e3),
    ("kb", 1e3),
    ("ki", 1024.0),
    ("kib", 1024.0),
    ("m", 1e6),
    ("mb", 1e6),
    ("mi", 1_048_576.0),
    ("mib", 1_048_576.0),
    ("g", 1e9),
    ("gb", 1e9),
    ("gi", 1_073_741_824.0),
    ("gib", 1_073_741_824.0),
    ("t", 1e12),
    ("tb", 1e12),
    ("ti", 1_099_511_627_776.0),
    ("tib", 1_099_511_627_776.0),
];

/// Parses an integer. It may be hexadecimal, or have thousands separators, an exponent (`8.5e9`) or
/// one of `units`.
#[must_use]
pub fn number(text: &str, units: &[(&str, f64)]) -> Option<i128> {
    let text = text.to_lowercase();
    if let Some(digits) = text.strip_prefix("0x") {
        return i128::from_str_radix(digits, 16).ok();
    }
    let end = text.trim_end_matches(|c: char| c.is_alphabetic()).len();
    let (digits, unit) = text.split_at(end);
    let digits = strip_separators(digits.trim())?;
    if unit.is_empty() {
        if let Ok(number) = digits.parse::<i128>() {
            return Some(number);
        }
        return whole(digits.parse().ok()?);
    }
    let (_, factor) = units.iter().find(|(name, _)| *name == unit)?;
    // Round to an integer: `1.1KiB` is not a whole number of bytes.
    whole((digits.parse::<f64>().ok()? * factor).round())
}

fn whole(number: f64) -> Option<i128> {
    let is_exact = number.fract() == 0.0 && number.abs() < 9e18;
    is_exact.then_some(number as i128)
}

/// Removes thousands separators: commas, underscores, apostrophes or spaces. Returns `None` unless
/// each is followed by three digits, because `10,00` may be a decimal fraction.
fn strip_separators(digits: &str) -> Option<String> {
    let separator = |c: char| matches!(c, ',' | '_' | '\'') || c.is_whitespace();
    let mut groups = digits.split(separator);
    let first = groups.next().unwrap_or_default();
    let rest: Vec<&str> = groups.collect();
    let is_grouped = rest.iter().all(|group| group.len() == 3);
    (rest.is_empty() || (is_grouped && !first.is_empty()))
        .then(|| first.to_owned() + &rest.concat())
}
