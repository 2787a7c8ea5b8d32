//! Decodes a configuration file to text, and finds the line of a key for error messages.

/// Normalizes line endings and indentation.
///
/// # Errors
/// The file is not UTF-8.
pub(crate) fn decode(bytes: &[u8]) -> Result<String, String> {
    Ok(utf8(bytes)?.lines().map(normalize_line).collect())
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
    fn line_endings_and_indentation_are_normalized() {
        let text = "name:\u{a0}é\r\nsocket-options:\r\n\treuse-port: true\r\n";
        let expected = "name: é\nsocket-options:\n  reuse-port: true\n";
        assert_eq!(decode(text.as_bytes()).as_deref(), Ok(expected));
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
