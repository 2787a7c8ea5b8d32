//! Reads and writes the files that a user names, so that all commands treat them alike.
//!
//! ```text
//!  file, pipe or `-` ─► decompress ─► Reader ─► decode UTF-16 ─► Reader::text
//!  Writer ─► compress ─► a partial file that is renamed, a pipe, or `-`
//! ```
//!
//! [`read_text`] and [`read_bytes`] read a small file whole, such as a certificate.

mod compression;
pub mod number;
mod partial;
mod reader;
mod small;
mod text;
mod value;
mod writer;

pub use partial::PartialFile;
pub use reader::{Reader, is_plain_file, is_standard_input};
pub use small::{read_bytes, read_text};
pub use value::unquote;
pub use writer::{Writer, is_standard_output, is_stream, scratch_path, unsupported_compression};

#[cfg(test)]
mod tests;
