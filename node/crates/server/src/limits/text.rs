//! Truncates client-supplied text before it is stored, logged or echoed in an error.

use std::borrow::Cow;

/// Marks a text as truncated.
const ELLIPSIS: &str = "...";

/// The text with at most `bytes_max` bytes, and an ellipsis after them if it was longer.
pub(crate) fn truncate(text: &str, bytes_max: usize) -> Cow<'_, str> {
    if text.len() <= bytes_max {
        return text.into();
    }
    [&text[..text.floor_char_boundary(bytes_max)], ELLIPSIS].concat().into()
}

/// As [`truncate`], for bytes that need not be UTF-8.
pub(crate) fn truncate_lossy(bytes: &[u8], bytes_max: usize) -> Cow<'_, str> {
    match bytes.split_at_checked(bytes_max) {
        Some((start, [_, ..])) => String::from_utf8_lossy(start) + ELLIPSIS,
        _ => String::from_utf8_lossy(bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_longer_texts_are_truncated_and_never_inside_a_character() {
        assert_eq!(truncate("abé", 4), "abé");
        assert_eq!(truncate("abé", 3), "ab...");
        assert_eq!(truncate_lossy(b"ab\xff", 3), "ab\u{fffd}");
        assert_eq!(truncate_lossy(b"abcd", 3), "abc...");
    }
}
