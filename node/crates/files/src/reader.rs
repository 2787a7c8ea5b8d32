//! Opens a file, a pipe or standard input as a stream.

use std::fmt;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::{compression, text};

pub(crate) type Stream = Box<dyn Read + Send>;

const BUFFER_BYTES: usize = 64 << 10;

/// The content of a file, decompressed.
pub struct Reader(BufReader<Stream>);

/// Whether `path` is `-`, or another name of standard input.
#[must_use]
pub fn is_standard_input(path: &Path) -> bool {
    ["-", "/dev/stdin", "/dev/fd/0"].iter().any(|name| path.as_os_str() == *name)
}

/// Whether `path` is a regular file without compression. Code that reads at offsets must first copy
/// any other input from a [`Reader`].
///
/// # Errors
/// The file cannot be read.
pub fn is_plain_file(path: &Path) -> io::Result<bool> {
    if is_standard_input(path) || !path.metadata()?.is_file() {
        return Ok(false);
    }
    Ok(compression::of_content(&compression::read_start(File::open(path)?)?).is_none())
}

pub(crate) fn open_raw(path: &Path) -> io::Result<Stream> {
    static IS_TAKEN: AtomicBool = AtomicBool::new(false);
    if !is_standard_input(path) {
        return Ok(Box::new(File::open(path)?));
    }
    // The second reader would take the rest of the first one's input for an empty file.
    if IS_TAKEN.swap(true, Ordering::Relaxed) {
        return Err(io::Error::other("another argument already reads standard input; name a file"));
    }
    Ok(Box::new(io::stdin()))
}

impl Reader {
    /// Opens `path`, and waits for its first bytes.
    ///
    /// # Errors
    /// It cannot be read, has an unsupported compression, or is standard input for the second time.
    pub fn open(path: &Path) -> io::Result<Self> {
        Self::new(open_raw(path)?)
    }

    /// Like [`Reader::open`], for bytes that must stay as they are, even if they are compressed.
    ///
    /// # Errors
    /// It cannot be opened, or is standard input for the second time.
    pub fn open_exact(path: &Path) -> io::Result<Self> {
        open_raw(path).map(Self::buffered)
    }

    /// Like [`Reader::open`], for a stream that is already open.
    ///
    /// # Errors
    /// It cannot be read, or has an unsupported compression.
    pub fn new(stream: impl Read + Send + 'static) -> io::Result<Self> {
        compression::decompress(Box::new(stream)).map(Self::buffered)
    }

    /// Removes a byte order mark, and converts UTF-16 that has one. Line endings stay as they are.
    ///
    /// # Errors
    /// The first bytes cannot be read, or are not those of a text.
    pub fn text(self) -> io::Result<Self> {
        text::decode(self.0).map(Self::buffered)
    }

    fn buffered(stream: Stream) -> Self {
        Self(BufReader::with_capacity(BUFFER_BYTES, stream))
    }
}

impl Read for Reader {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.0.read(bytes)
    }
}

impl BufRead for Reader {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.0.fill_buf()
    }

    fn consume(&mut self, bytes: usize) {
        self.0.consume(bytes);
    }
}

impl fmt::Debug for Reader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reader")
    }
}
