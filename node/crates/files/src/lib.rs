//! Reads and writes the files that a user names, so that all commands treat them alike.
//!
//! ```text
//!  file, pipe or `-` ─► decompress ─► Reader ─► decode UTF-16 ─► Reader::text
//!  Writer ─► compress ─► a partial file that is renamed, a pipe, or `-`
//! ```
//!
//! [`read_text`] and [`read_bytes`] read a small file whole, such as a certificate.

mod compression;
mod partial;
mod peek;
mod reader;
mod small;
mod text;
mod writer;

pub use partial::PartialFile;
pub use reader::{Reader, is_plain_file, is_standard_input};
pub use small::{read_bytes, read_text};
pub use writer::{Writer, is_standard_output, is_stream, scratch_path, unsupported_compression};

/// For revd's other crates. Not a stable API.
#[doc(hidden)]
pub mod internal {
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
}

#[cfg(test)]
mod tests;
