//! Looks at the first bytes of a stream without losing them.

use std::io::{self, Cursor, ErrorKind, Read};

/// More than the longest signature.
const START_BYTES: usize = 8;

pub(crate) use crate::reader::Stream;

/// Reads at least one byte, and more while they could be the start of a signature. It must not wait
/// for a fixed number, because the writer of a pipe may be waiting for a prompt.
pub(crate) fn start(stream: &mut Stream, signatures: &[&[u8]]) -> io::Result<Vec<u8>> {
    let (mut start, mut length) = (vec![0; START_BYTES], 0);
    while signatures.iter().any(|it| it.len() > length && it.starts_with(&start[..length])) {
        match stream.read(&mut start[length..]) {
            Ok(0) => break,
            Ok(read) => length += read,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    start.truncate(length);
    Ok(start)
}

pub(crate) fn rejoin(start: &[u8], rest: Stream) -> Stream {
    Box::new(Cursor::new(start.to_vec()).chain(rest))
}
