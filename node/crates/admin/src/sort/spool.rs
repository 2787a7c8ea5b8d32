//! Temporary files of numbers and byte strings, which are written once and then read once.
//!
//! The files have no name, so they disappear however the process ends.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};

use crate::failure::{Failure, Outcome};

/// A temporary file that is being written.
pub struct Writer(BufWriter<File>);

/// Returns the items of a [`Writer`] in the same order.
pub struct Reader(BufReader<File>);

pub(super) fn failed(error: io::Error) -> Failure {
    Failure::error(format!(
        "cannot use a temporary file in {}: {error}; set TMPDIR to a directory with free space",
        tempfile::env::temp_dir().display()
    ))
}

impl Writer {
    /// Creates the file.
    pub fn new() -> Outcome<Self> {
        Ok(Self(BufWriter::new(tempfile::tempfile().map_err(failed)?)))
    }

    /// Appends a number.
    pub fn number(&mut self, number: u64) -> Outcome {
        self.0.write_all(&number.to_le_bytes()).map_err(failed)
    }

    /// Appends a byte string.
    pub fn bytes(&mut self, bytes: &[u8]) -> Outcome {
        self.number(bytes.len() as u64)?;
        self.0.write_all(bytes).map_err(failed)
    }

    /// Starts to read from the beginning.
    pub fn into_reader(self) -> Outcome<Reader> {
        let mut file = self.0.into_inner().map_err(|error| failed(error.into_error()))?;
        file.rewind().map_err(failed)?;
        Ok(Reader(BufReader::new(file)))
    }
}

impl Reader {
    /// Whether all items were read.
    pub fn has_ended(&mut self) -> Outcome<bool> {
        Ok(self.0.fill_buf().map_err(failed)?.is_empty())
    }

    /// Reads the next item, which must be a number.
    pub fn number(&mut self) -> Outcome<u64> {
        let mut bytes = [0; 8];
        self.0.read_exact(&mut bytes).map_err(failed)?;
        Ok(u64::from_le_bytes(bytes))
    }

    /// Reads the next item, which must be a byte string.
    pub fn bytes(&mut self) -> Outcome<Vec<u8>> {
        let mut bytes = vec![0; self.number()? as usize];
        self.0.read_exact(&mut bytes).map_err(failed)?;
        Ok(bytes)
    }
}
