//! Strings, sizes and durations, formatted as etcdctl prints them.

use std::time::Duration;

pub use revd_net::fields::shell::hex;

/// Quotes as Go's `%q` does.
pub fn quote(bytes: &[u8]) -> String {
    let mut text = Vec::new();
    push_quoted(&mut text, bytes);
    String::from_utf8_lossy(&text).into_owned()
}

/// Appends what [`quote`] returns.
pub fn push_quoted(text: &mut Vec<u8>, mut bytes: &[u8]) {
    text.push(b'"');
    while let [byte, rest @ ..] = bytes {
        // One rarely taken branch, because branches on binary values are unpredictable.
        let is_continued = rest.first().is_some_and(|next| next & 0xc0 == 0x80);
        if (*byte >= 0xc2) & is_continued
            && let Some(character) = first_character(bytes)
        {
            let (encoded, rest) = bytes.split_at(character.len_utf8());
            match u32::from(character) {
                _ if is_printable(character) => text.extend_from_slice(encoded),
                code @ ..0x1_0000 => text.extend(format!("\\u{code:04x}").bytes()),
                code => text.extend(format!("\\U{code:08x}").bytes()),
            }
            bytes = rest;
            continue;
        }
        let (escape, length) = ESCAPES[usize::from(*byte)];
        let end = text.len() + usize::from(length);
        text.extend_from_slice(&escape);
        text.truncate(end);
        bytes = rest;
    }
    text.push(b'"');
}

/// The padded text and its length for each byte that is not part of a multi-byte character.
static ESCAPES: [([u8; 4], u8); 256] = {
    let (mut table, digits) = ([([0; 4], 0); 256], b"0123456789abcdef");
    let mut index = 0;
    while index < table.len() {
        table[index] = match index as u8 {
            byte @ (b'"' | b'\\') => ([b'\\', byte, 0, 0], 2),
            byte @ b' '..=b'~' => ([byte, 0, 0, 0], 1),
            7..=13 => ([b'\\', b"abtnvfr"[index - 7], 0, 0], 2),
            _ => ([b'\\', b'x', digits[index >> 4], digits[index & 15]], 4),
        };
        index += 1;
    }
    table
};

fn first_character(bytes: &[u8]) -> Option<char> {
    bytes[..bytes.len().min(4)].utf8_chunks().next()?.valid().chars().next()
}

/// Rust's debug format leaves the same Unicode categories unescaped as Go does, except that it
/// escapes a combining mark at the start of a string.
fn is_printable(character: char) -> bool {
    character.escape_debug().len() == 1 || format!(" {character}").escape_debug().count() == 2
}

/// The lines that differ, after `-` or `+`, with three lines around them. `...` marks a gap.
pub fn difference(old: &str, new: &str) -> Vec<String> {
    let diff = similar::TextDiff::configure().timeout(Duration::from_secs(1)).diff_lines(old, new);
    let groups = diff.grouped_ops(3).into_iter().map(|group| {
        let changes = group.iter().flat_map(|operation| diff.iter_changes(operation));
        Vec::from_iter(
            changes.map(|it| format!("{} {}", it.tag(), it.value().trim_end_matches('\n'))),
        )
    });
    groups.collect::<Vec<_>>().join(&"  ...".to_owned())
}

/// Formats a size in decimal units, such as `25 kB` or `2.1 GB`.
pub fn size(bytes: u64) -> String {
    if bytes < 10 {
        return format!("{bytes} B");
    }
    let exponent = bytes.ilog(1000);
    let value = (bytes as f64 / 1000_u64.pow(exponent) as f64 * 10.0 + 0.5).floor() / 10.0;
    let unit = ["B", "kB", "MB", "GB", "TB", "PB", "EB"][exponent as usize];
    format!("{value:.*} {unit}", usize::from(value < 10.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_match_gos() {
        assert_eq!(quote(b"a\"'\\\n\x07\x00\x7f\xff"), r#""a\"'\\\n\a\x00\x7f\xff""#);
        assert_eq!(quote("e\u{301}\u{a0}\u{feff}".as_bytes()), "\"e\u{301}\\u00a0\\ufeff\"");
        assert_eq!(
            quote(b"\xe2\x82\xe2\x82\xac\xf3\xa0\x80\x81\xc3"),
            r#""\xe2\x82€\U000e0001\xc3""#
        );
        assert_eq!([0, 999, 24_576, 2 << 30].map(size), ["0 B", "999 B", "25 kB", "2.1 GB"]);
    }
}
