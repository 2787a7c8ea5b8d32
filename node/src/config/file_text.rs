//! Decodes a configuration file to text, and finds the line of a key for error messages.

/// The file as text.
///
/// # Errors
/// It is not UTF-8, or is indented with non-breaking spaces.
pub(crate) fn decode(bytes: &[u8]) -> Result<&str, String> {
    let text = str::from_utf8(bytes).map_err(|error| {
        let line = bytes[..error.valid_up_to()].split(|byte| *byte == b'\n').count();
        format!("line {line} is not UTF-8; save the file as UTF-8")
    })?;
    // That is valid YAML, but takes a key out of its section, for example a peer's certificate.
    match text.lines().position(|line| line.trim_start_matches(' ').starts_with('\u{a0}')) {
        Some(index) => Err(format!("line {} has a non-breaking space; use spaces", index + 1)),
        None => Ok(text),
    }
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
    fn invalid_utf8_is_reported_with_its_line() {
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
