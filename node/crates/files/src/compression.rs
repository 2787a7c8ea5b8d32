//! Recognizes, removes and applies compression.

use std::io::{self, ErrorKind, Read, Write};
use std::path::Path;

use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;

use crate::peek::{self, Stream};

const GZIP: &str = "gzip";
const ZSTD: &str = "zstd";

/// The name, the signature and the extensions of each format. Only the first two are supported.
const FORMATS: [(&str, &[u8], &[&str]); 7] = [
    (GZIP, b"\x1f\x8b\x08", &["gz", "tgz"]),
    (ZSTD, b"\x28\xb5\x2f\xfd", &["zst", "zstd"]),
    // `pzstd` starts with a skippable frame.
    (ZSTD, b"\x50\x2a\x4d\x18", &[]),
    ("xz", b"\xfd7zXZ\0", &["xz"]),
    ("bzip2", b"BZh91AY&", &["bz2"]),
    ("lz4", b"\x04\x22\x4d\x18", &["lz4"]),
    ("zip", b"PK\x03\x04", &["zip"]),
];

/// The format that the extension of `path` names.
pub(crate) fn of_extension(path: &Path) -> Option<&'static str> {
    let extension = path.extension()?.to_str()?.to_ascii_lowercase();
    FORMATS.iter().find(|format| format.2.contains(&&*extension)).map(|format| format.0)
}

pub(crate) fn is_supported(format: &str) -> bool {
    [GZIP, ZSTD].contains(&format)
}

/// Returns the format of a stream, and the whole stream.
pub(crate) fn recognize(mut stream: Stream) -> io::Result<(Option<&'static str>, Stream)> {
    let start = peek::start(&mut stream, &FORMATS.map(|format| format.1))?;
    let format = FORMATS.iter().find(|format| start.starts_with(format.1));
    Ok((format.map(|format| format.0), peek::rejoin(&start, stream)))
}

pub(crate) fn decompress(stream: Stream) -> io::Result<Stream> {
    Ok(match recognize(stream)? {
        (None, stream) => stream,
        (Some(GZIP), stream) => Box::new(Decoder(GZIP, MultiGzDecoder::new(stream))),
        (Some(ZSTD), stream) => Box::new(Decoder(ZSTD, zstd::Decoder::new(stream)?)),
        (Some(format), _) => {
            let why = format!("it is compressed with {format}; decompress it, or use gzip or zstd");
            return Err(io::Error::new(ErrorKind::InvalidData, why));
        }
    })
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
        Ok(match of_extension(path) {
            Some(GZIP) => Some(Self::gzip()),
            Some(ZSTD) => {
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
