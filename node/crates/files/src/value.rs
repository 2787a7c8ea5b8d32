//! Cleans up a value from a flag, a variable or a file.

/// Strips what editors, shells and container tools leave around a value: whitespace, a carriage
/// return, a byte order mark, and one pair of quotes.
#[must_use]
pub fn unquote(text: &str) -> &str {
    let is_space = |c: char| c.is_whitespace() || c == '\u{feff}';
    let text = text.trim_matches(is_space);
    let pairs = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’')];
    let inner = pairs.iter().find_map(|(open, close)| {
        let inner = text.strip_prefix(*open)?.strip_suffix(*close)?;
        (!inner.contains([*open, *close])).then_some(inner)
    });
    inner.map_or(text, |inner| inner.trim_matches(is_space))
}
