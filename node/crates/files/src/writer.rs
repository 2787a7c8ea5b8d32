//! Writes to a file, a pipe or standard output.

use std::fmt;
use std::fs::File;
use std::io::{self, ErrorKind, IsTerminal, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use crate::PartialFile;
use crate::compression::{self, Encoder};

/// An output, compressed as its extension says. Unless it is [finished](Self::finish), a regular
/// file is not created or changed. It has no buffer.
pub struct Writer {
    encoder: Option<Encoder>,
    sink: Sink,
    may_replace: bool,
}

enum Sink {
    Stream(File),
    Partial(PartialFile),
}

/// Whether `path` is `-`, or another name of standard output. Messages must then go elsewhere.
#[must_use]
pub fn is_standard_output(path: &Path) -> bool {
    let names = ["-", "/dev/stdout", "/dev/fd/1", "/proc/self/fd/1"];
    names.iter().any(|name| path.as_os_str() == *name)
}

/// A place for temporary data that `output` is made from: next to it, or for a stream in `$TMPDIR`.
#[must_use]
pub fn scratch_path(output: &Path, name: &str) -> std::path::PathBuf {
    if is_stream(output) { std::env::temp_dir().join(name) } else { output.with_file_name(name) }
}

/// Whether a [`Writer`] writes to `path` directly, so that an interruption leaves no file.
#[must_use]
pub fn is_stream(path: &Path) -> bool {
    let kind = path.metadata().map(|metadata| metadata.file_type());
    is_standard_output(path)
        || path.parent() == Some(Path::new("/dev/fd"))
        || kind.is_ok_and(|kind| kind.is_fifo() || kind.is_char_device())
}

/// The format that the extension of `path` promises, if a [`Writer`] cannot produce it.
#[must_use]
pub fn unsupported_compression(path: &Path) -> Option<&'static str> {
    let extension = compression::extension(path)?;
    ["xz", "bz2", "lz4", "zip"].into_iter().find(|format| *format == extension)
}

impl Writer {
    /// Starts an output that replaces any regular file at `path`. A new file has mode 0600.
    ///
    /// # Errors
    /// It cannot be created, or is a directory, a block device or a socket.
    pub fn create(path: &Path) -> io::Result<Self> {
        let sink = if is_standard_output(path) {
            Sink::Stream(io::stdout().as_fd().try_clone_to_owned()?.into())
        } else if is_stream(path) {
            Sink::Stream(File::options().append(true).open(path)?)
        } else if path.metadata().is_ok_and(|found| !found.is_file()) {
            return Err(io::Error::other("it is not a regular file; choose another path"));
        } else {
            Sink::Partial(PartialFile::create(path)?)
        };
        Ok(Self { encoder: Encoder::for_path(path)?, sink, may_replace: true })
    }

    /// Like [`Writer::create`], but replaces no file.
    ///
    /// # Errors
    /// As [`Writer::create`], or the file exists.
    pub fn create_new(path: &Path) -> io::Result<Self> {
        if !is_stream(path) && path.symlink_metadata().is_ok() {
            return Err(io::Error::new(ErrorKind::AlreadyExists, "it exists; choose a new name"));
        }
        Ok(Self { may_replace: false, ..Self::create(path)? })
    }

    /// Uses gzip unless the extension has selected a compression.
    #[must_use]
    pub fn compressed(self) -> Self {
        Self { encoder: self.encoder.or_else(|| Some(Encoder::gzip())), ..self }
    }

    /// Declares that the content is not text.
    ///
    /// # Errors
    /// The output is a terminal.
    pub fn binary(self) -> io::Result<Self> {
        match &self.sink {
            Sink::Stream(file) if file.is_terminal() => {
                Err(io::Error::other("it is a terminal; name a file, or redirect the output"))
            }
            _ => Ok(self),
        }
    }

    /// Ends the output. A regular file is then durable under its name.
    ///
    /// # Errors
    /// The output is incomplete.
    pub fn finish(mut self) -> io::Result<()> {
        if let Some(encoder) = self.encoder {
            self.sink.append(&encoder.finish()?)?;
        }
        match self.sink {
            Sink::Stream(_) => Ok(()),
            Sink::Partial(file) if self.may_replace => file.rename(),
            Sink::Partial(file) => file.rename_to_new(),
        }
    }
}

impl Sink {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Stream(file) => file.write_all(bytes),
            Self::Partial(file) => file.append(bytes),
        }
    }
}

impl Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.encoder {
            Some(encoder) => self.sink.append(&encoder.push(bytes)?)?,
            None => self.sink.append(bytes)?,
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl fmt::Debug for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Writer")
    }
}
