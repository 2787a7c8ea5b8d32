//! Reads a small file whole. It may hold a secret, so no copy of a plain file stays in memory.

use std::collections::BTreeMap;
use std::io::{self, Cursor, ErrorKind, Read};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use zeroize::Zeroizing;

use crate::reader::{is_standard_input, open_raw};
use crate::text;

/// Most files fit. A buffer that grows would leave copies in freed memory.
const INITIAL_BYTES: usize = 65 << 10;

type Content = Zeroizing<Vec<u8>>;

/// A pipe can be read only once, but several flags may name it, and certificates are reloaded. The
/// settings of the process limit the number of entries.
static PIPES: Mutex<BTreeMap<PathBuf, Content>> = Mutex::new(BTreeMap::new());

/// Reads the exact bytes of a file. For a pipe, every call returns what the first one has read.
///
/// # Errors
/// The file cannot be read, or is longer than `bytes_max`.
pub fn read_bytes(path: &Path, bytes_max: usize) -> io::Result<Content> {
    if !is_standard_input(path) && path.metadata()?.is_file() {
        return read_all(open_raw(path)?, bytes_max);
    }
    let mut pipes = PIPES.lock();
    if let Some(content) = pipes.get(path) {
        return read_all(&content[..], bytes_max);
    }
    let content = read_all(open_raw(path)?, bytes_max)?;
    pipes.insert(path.to_owned(), Zeroizing::new(content.to_vec()));
    Ok(content)
}

/// Like [`read_bytes`], but decodes the file as [`Reader::text`] does.
///
/// [`Reader::text`]: crate::Reader::text
///
/// # Errors
/// The file cannot be read or decoded, or is longer than `bytes_max` before or after that.
pub fn read_text(path: &Path, bytes_max: usize) -> io::Result<Content> {
    read_all(text::decode(Cursor::new(read_bytes(path, bytes_max)?))?, bytes_max)
}

fn read_all(stream: impl Read, bytes_max: usize) -> io::Result<Content> {
    let mut content = Zeroizing::new(Vec::with_capacity(INITIAL_BYTES));
    if stream.take(bytes_max as u64 + 1).read_to_end(&mut content)? <= bytes_max {
        return Ok(content);
    }
    let (shift, unit) = if bytes_max >= 1 << 20 { (20, "MiB") } else { (10, "KiB") };
    let why = format!("it is longer than {} {unit}", bytes_max >> shift);
    Err(io::Error::new(ErrorKind::FileTooLarge, why))
}
