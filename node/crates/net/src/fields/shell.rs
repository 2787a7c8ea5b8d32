//! Quotes users' text in the commands that messages suggest.

use std::ffi::OsStr;

/// Whether a character can move text on a terminal: a control character or a direction mark.
#[must_use]
pub fn is_control(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}')
        || matches!(character, '\u{2066}'..='\u{2069}')
}

/// Formats each byte as `\xNN`.
#[must_use]
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("\\x{byte:02x}")).collect()
}

/// Quotes a word for a shell, unless it needs no quotes. Backticks are escaped too, because
/// messages enclose commands in them.
#[must_use]
pub fn shell_word(bytes: &[u8]) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"/.,:@_-".contains(byte);
    match std::str::from_utf8(bytes) {
        Ok(word) if !word.is_empty() && bytes.iter().all(is_plain) => word.to_owned(),
        Ok(word) if !word.contains(|it: char| is_control(it) || it == '`') => {
            format!("'{}'", word.replace('\'', r"'\''"))
        }
        _ => format!("$'{}'", hex(bytes)),
    }
}

/// As [`shell_word`], for a path.
pub fn shell_path(path: impl AsRef<OsStr>) -> String {
    shell_word(path.as_ref().as_encoded_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_quoted_for_the_shell() {
        let words: [&[u8]; 4] = [b"/a/", b"", b"it's $x&", b"\xff\n"];
        assert_eq!(words.map(shell_word), ["/a/", "''", r"'it'\''s $x&'", r"$'\xff\x0a'"]);
        assert_eq!(shell_path("\u{202e}"), r"$'\xe2\x80\xae'");
    }
}
