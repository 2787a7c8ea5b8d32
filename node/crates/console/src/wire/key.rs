//! Writes any key as visible text, which a user can also type.

use std::fmt::Write;

use bytes::Bytes;

pub(crate) fn escape(key: &[u8]) -> String {
    start(key, usize::MAX).0
}

/// About the first `bytes_max` bytes of the text, and whether there is more.
pub(crate) fn start(key: &[u8], bytes_max: usize) -> (String, bool) {
    // Spaces at the end would be invisible.
    let (key, spaces) = key.split_at(key.iter().rposition(|it| *it != b' ').map_or(0, |it| it + 1));
    let units = key[..key.len().min(bytes_max.saturating_add(8))]
        .utf8_chunks()
        .flat_map(|chunk| chunk.valid().chars().map(Ok).chain(chunk.invalid().iter().map(Err)));
    let mut text = String::new();
    for unit in units.chain(spaces.iter().map(Err)) {
        match unit {
            _ if text.len() >= bytes_max => return (text, true),
            Ok('\\') => text.push_str(r"\\"),
            Ok(it) if is_visible(it) => text.push(it),
            Ok(it) => push_hex(&mut text, it.encode_utf8(&mut [0; 4]).as_bytes()),
            Err(byte) => push_hex(&mut text, &[*byte]),
        }
    }
    (text, false)
}

/// The others have no width, look like a space, or reorder text, so they could disguise a key.
fn is_visible(it: char) -> bool {
    let is_format = matches!(
        u32::from(it),
        0xad | 0x61c | 0x180e | 0x200b..=0x200f | 0x202a..=0x202e | 0x2060..=0x206f | 0xfeff
    );
    it == ' ' || !(it.is_control() || it.is_whitespace() || is_format)
}

fn push_hex(text: &mut String, bytes: &[u8]) {
    for byte in bytes {
        write!(text, r"\x{byte:02x}").expect("writing to a string succeeds");
    }
}

/// Returns `None` for a backslash that starts no escape sequence.
pub(crate) fn unescape(text: &str) -> Option<Bytes> {
    let (mut key, mut rest) = (Vec::with_capacity(text.len()), text.as_bytes());
    let digit = |byte: &u8| char::from(*byte).to_digit(16).map(|it| it as u8);
    loop {
        let byte;
        (byte, rest) = match rest {
            [] => return Some(key.into()),
            [b'\\', b'\\', rest @ ..] => (b'\\', rest),
            [b'\\', b'x', high, low, rest @ ..] => (digit(high)? * 16 + digit(low)?, rest),
            [b'\\', ..] => return None,
            [byte, rest @ ..] => (*byte, rest),
        };
        key.push(byte);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_round_trips_and_invisible_characters_are_shown() {
        for pair in (0..=u16::MAX).map(u16::to_be_bytes) {
            let key = [&pair[..], b"x41"].concat();
            assert_eq!(unescape(&escape(&key)).unwrap(), key);
        }
        assert_eq!(escape("é \\\n\u{202e}".as_bytes()), r"é \\\x0a\xe2\x80\xae");
        assert_eq!([r"\", r"\n", r"\x4", r"\x+4"].map(unescape), [None, None, None, None]);
    }

    #[test]
    fn a_key_is_cut_between_characters() {
        assert_eq!(start("€€€€€€".as_bytes(), 4), ("€€".to_owned(), true));
        assert_eq!(start(b"abcd", 4), ("abcd".to_owned(), false));
    }
}
