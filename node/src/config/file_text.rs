//! Decodes a configuration file to text, and finds the line of a key for error messages.

/// Decodes UTF-8 or UTF-16, with or without a byte order mark, and normalizes line endings and
/// indentation.
///
/// # Errors
/// The file has another encoding, or is invalid UTF-16.
pub(crate) fn decode(bytes: &[u8]) -> Result<String, String> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        // A zero byte in the first character means UTF-16 without a byte order mark: UTF-8 text
        // contains no zero bytes.
        [first, 0, ..] if *first != 0 => utf16(bytes, u16::from_le_bytes)?,
        [0, second, ..] if *second != 0 => utf16(bytes, u16::from_be_bytes)?,
        _ => utf8(bytes)?,
    };
    Ok(text.trim_start_matches('\u{feff}').lines().map(normalize_line).collect())
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, String> {
    let units: Vec<u16> = bytes.chunks_exact(2).map(|pair| unit([pair[0], pair[1]])).collect();
    let has_even_length = bytes.len().is_multiple_of(2);
    let text = String::from_utf16(&units).ok().filter(|_| has_even_length);
    text.ok_or_else(|| "it looks like UTF-16, but cannot be decoded; save it as UTF-8".to_owned())
}

/// Decodes UTF-8. Invalid bytes are tolerated in comments, which the parser skips.
fn utf8(bytes: &[u8]) -> Result<String, String> {
    let mut text = String::with_capacity(bytes.len());
    for (index, line) in bytes.split_inclusive(|byte| *byte == b'\n').enumerate() {
        let line = String::from_utf8_lossy(line);
        let before = line.split(" #").next().unwrap_or_default();
        if before.contains(char::REPLACEMENT_CHARACTER) && !line.trim_start().starts_with('#') {
            return Err(format!("line {} is not UTF-8; save the file as UTF-8", index + 1));
        }
        text.push_str(&line);
    }
    Ok(text)
}

/// Prepares a line for the YAML parser. Leading tabs, which YAML forbids, and non-breaking spaces
/// copied from web pages become spaces. A Markdown code fence becomes an empty line.
fn normalize_line(line: &str) -> String {
    let line = line.replace('\u{a0}', " ");
    let content = line.trim_start_matches([' ', '\t']);
    if content.starts_with("```") {
        return "\n".to_owned();
    }
    let indent = line[..line.len() - content.len()].replace('\t', "  ");
    format!("{indent}{}\n", content.trim_end())
}

/// The number (from 1) and the text of the line that contains `key`, a dotted path such as
/// `peer.cert-file`.
pub(crate) fn line_of<'a>(text: &'a str, key: &str) -> Option<(usize, &'a str)> {
    let mut lines = text.lines().enumerate().peekable();
    let mut found = None;
    for part in key.split('.') {
        let has_key = |line: &str| {
            let quotes = |c: char| matches!(c, '"' | '\'' | ' ');
            let mut starts = line.match_indices(part).map(|(at, _)| (at, at + part.len()));
            starts.any(|(start, end)| {
                let is_start = line[..start].ends_with([' ', '"', '\'', '{', ',']) || start == 0;
                is_start && line[end..].trim_start_matches(quotes).starts_with(':')
            })
        };
        // Only peek, because the next part of the path may be on the same line.
        while let Some((number, line)) = lines.peek() {
            if has_key(line) {
                found = Some((number + 1, *line));
                break;
            }
            lines.next();
        }
        lines.peek()?;
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_supported_encodings_decode_to_the_same_text() {
        let text = "name:\u{a0}é\r\nsocket-options:\r\n\treuse-port: true\r\n";
        let expected = "name: é\nsocket-options:\n  reuse-port: true\n";
        let units: Vec<u16> = text.encode_utf16().collect();
        let little: Vec<u8> = units.iter().flat_map(|unit| unit.to_le_bytes()).collect();
        let big: Vec<u8> = units.iter().flat_map(|unit| unit.to_be_bytes()).collect();
        for bytes in [
            text.as_bytes().to_vec(),
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            [&[0xff, 0xfe][..], &little].concat(),
            [&[0xfe, 0xff][..], &big].concat(),
            little.clone(),
            big,
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok(expected), "{bytes:?}");
        }
        assert!(decode(&little[..little.len() - 1]).unwrap_err().contains("cannot be decoded"));
    }

    #[test]
    fn invalid_utf8_is_accepted_only_in_comments() {
        assert!(decode(b"# gr\xfc\xdfe\nname: a # gr\xfc\xdfe\n").is_ok());
        let error = decode(b"name: a\ndata-dir: /gr\xfc\xdfe\n").unwrap_err();
        assert_eq!(error, "line 2 is not UTF-8; save the file as UTF-8");
    }

    #[test]
    fn keys_are_found_in_their_sections() {
        let text = "a: cert-file\npeer:\n  cert-file: x\nclient:\n  cert-file: y\n";
        assert_eq!(line_of(text, "client.cert-file"), Some((5, "  cert-file: y")));
        assert_eq!(line_of(text, "peer.cert-file"), Some((3, "  cert-file: x")));
        assert_eq!(line_of(text, "key"), None);
        let json = "{\"client\": {\"cert-file\": \"x\"}}";
        assert_eq!(line_of(json, "client.cert-file"), Some((1, json)));
    }
}
