//! Recognizes, removes and applies compression.

use std::io::{self, Cursor, ErrorKind, Read, Write};
use std::path::Path;

use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;

use crate::reader::Stream;

pub(crate) enum Format {
    Gzip,
    Zstd,
    Unsupported,
}

/// Enough for the longest signature.
const START_BYTES: u64 = 8;

/// The compression of a file that starts with these bytes.
pub(crate) fn of_content(start: &[u8]) -> Option<Format> {
    // xz, bzip2, lz4 and zip.
    let others = [&b"\xfd7zXZ"[..], b"BZh91AY&", b"\x04\x22\x4d\x18", b"PK\x03\x04"];
    match start {
        [0x1f, 0x8b, 0x08, ..] => Some(Format::Gzip),
        // `pzstd` starts with a skippable frame.
        [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50, 0x2a, 0x4d, 0x18, ..] => Some(Format::Zstd),
        _ => others.iter().any(|it| start.starts_with(it)).then_some(Format::Unsupported),
    }
}

pub(crate) fn read_start(stream: impl Read) -> io::Result<Vec<u8>> {
    let mut start = Vec::new();
    stream.take(START_BYTES).read_to_end(&mut start)?;
    Ok(start)
}

pub(crate) fn decompress(mut stream: Stream) -> io::Result<Stream> {
    let start = read_start(&mut stream)?;
    let (format, stream) = (of_content(&start), Cursor::new(start).chain(stream));
    Ok(match format {
        None => Box::new(stream),
        Some(Format::Gzip) => Box::new(Decoder("gzip", MultiGzDecoder::new(stream))),
        Some(Format::Zstd) => Box::new(Decoder("zstd", zstd::Decoder::new(stream)?)),
        Some(Format::Unsupported) => {
            let why = "it is compressed, but not with gzip or zstd; decompress it";
            return Err(io::Error::new(ErrorKind::InvalidData, why));
        }
    })
}

pub(crate) fn extension(path: &Path) -> Option<String> {
    Some(path.extension()?.to_str()?.to_ascii_lowercase())
}

/// Names the format in the errors of a decoder.
struct Decoder<R>(&'static str, R);

impl<R: Read> Read for Decoder<R> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.1.read(bytes).map_err(|error| match error.raw_os_error() {
            Some(_) => error,
            None => io::Error::new(
                ErrorKind::InvalidData,
                format!("its {} data is truncated or corrupt ({error}); copy it again", self.0),
            ),
        })
    }
}

/// It writes to a buffer, because an encoder that is dropped would end its stream as if that were
/// complete.
pub(crate) enum Encoder {
    Gzip(GzEncoder<Vec<u8>>),
    Zstd(zstd::Encoder<'static, Vec<u8>>),
}

impl Encoder {
    /// A fast level, because a slow download of a snapshot keeps old data on the member's disk.
    pub(crate) fn gzip() -> Self {
        Self::Gzip(GzEncoder::new(Vec::new(), flate2::Compression::new(3)))
    }

    pub(crate) fn for_path(path: &Path) -> io::Result<Option<Self>> {
        Ok(match extension(path).as_deref() {
            Some("gz" | "tgz") => Some(Self::gzip()),
            Some("zst" | "zstd") => {
                let mut encoder = zstd::Encoder::new(Vec::new(), zstd::DEFAULT_COMPRESSION_LEVEL)?;
                encoder.include_checksum(true)?;
                Some(Self::Zstd(encoder))
            }
            _ => None,
        })
    }

    /// Returns the compressed bytes that are ready.
    pub(crate) fn push(&mut self, bytes: &[u8]) -> io::Result<Vec<u8>> {
        match self {
            Self::Gzip(it) => it.write_all(bytes).map(|()| std::mem::take(it.get_mut())),
            Self::Zstd(it) => it.write_all(bytes).map(|()| std::mem::take(it.get_mut())),
        }
    }

    pub(crate) fn finish(self) -> io::Result<Vec<u8>> {
        match self {
            Self::Gzip(encoder) => encoder.finish(),
            Self::Zstd(encoder) => encoder.finish(),
        }
    }
}
