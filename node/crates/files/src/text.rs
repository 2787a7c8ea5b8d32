//! Turns the encodings that editors and shells on Windows write into UTF-8.

use std::io::{self, BufRead, ErrorKind};

use encoding_rs_io::DecodeReaderBytesBuilder;

use crate::compression;
use crate::reader::Stream;

/// Removes a byte order mark, and converts UTF-16 that has one. Other bytes pass unchanged, even
/// invalid ones.
pub(crate) fn decode(mut stream: impl BufRead + Send + 'static) -> io::Result<Stream> {
    let invalid = |why| Err(io::Error::new(ErrorKind::InvalidData, why));
    match stream.fill_buf()? {
        start if compression::of_content(start).is_some() => {
            invalid("it is compressed; decompress it")
        }
        // Such bytes can be valid UTF-8, and would set a password that nobody can type.
        [0, 1..=0xff, ..] | [1..=0xff, 0, ..] => {
            invalid("it looks like UTF-16 without a byte order mark; save it as UTF-8")
        }
        // The decoder waits for three bytes, but a user may wait for a prompt after an empty line.
        [] | [0..=0xee, ..] => Ok(Box::new(stream)),
        _ => Ok(Box::new(
            DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(stream),
        )),
    }
}
