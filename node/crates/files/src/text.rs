//! Turns the encodings that editors and shells on Windows write into UTF-8.

use std::io::{self, BufReader, ErrorKind, Read};

use crate::peek::{self, Stream};

const MARKS: [&[u8]; 3] = [b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff"];

/// Removes a byte order mark, and converts UTF-16. Other bytes pass unchanged, even invalid ones.
pub(crate) fn decode(mut stream: Stream) -> io::Result<Stream> {
    let start = peek::start(&mut stream, &MARKS)?;
    if crate::compression::of_content(&start).is_some() {
        return Err(io::Error::new(ErrorKind::InvalidData, "it is compressed; decompress it"));
    }
    let (rest, unit): (_, fn([u8; 2]) -> u16) = match &start[..] {
        [0xff, 0xfe, rest @ ..] => (rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => (rest, u16::from_be_bytes),
        // UTF-8 text has no zero bytes.
        all @ [1..=u8::MAX, 0, ..] => (all, u16::from_le_bytes),
        all @ [0, 1..=u8::MAX, ..] => (all, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => return Ok(peek::rejoin(rest, stream)),
    };
    let stream = BufReader::new(peek::rejoin(rest, stream));
    Ok(Box::new(Utf16 { stream, unit, pending: Vec::new() }))
}

struct Utf16 {
    stream: BufReader<Stream>,
    unit: fn([u8; 2]) -> u16,
    /// The rest of the last character, in reverse order.
    pending: Vec<u8>,
}

impl Utf16 {
    fn next_unit(&mut self) -> io::Result<Option<u16>> {
        let mut bytes = self.stream.by_ref().bytes();
        let Some(first) = bytes.next().transpose()? else { return Ok(None) };
        Ok(Some((self.unit)([first, bytes.next().ok_or_else(invalid)??])))
    }

    fn next_character(&mut self) -> io::Result<Option<char>> {
        let Some(first) = self.next_unit()? else { return Ok(None) };
        let second = if (0xd800..0xdc00).contains(&first) { self.next_unit()? } else { None };
        let mut characters = char::decode_utf16(std::iter::once(first).chain(second));
        characters.next().transpose().map_err(|_| invalid())
    }
}

fn invalid() -> io::Error {
    let why = "it looks like UTF-16, but cannot be decoded; save it as UTF-8";
    io::Error::new(ErrorKind::InvalidData, why)
}

impl Read for Utf16 {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        for (count, byte) in bytes.iter_mut().enumerate() {
            if self.pending.is_empty() {
                // A line must be returned without waiting for the next one.
                let may_wait = count > 0 && self.stream.buffer().is_empty();
                let character = if may_wait { None } else { self.next_character()? };
                let Some(character) = character else { return Ok(count) };
                self.pending.extend(character.encode_utf8(&mut [0; 4]).bytes().rev());
            }
            *byte = self.pending.pop().expect("a character has at least one byte");
        }
        Ok(bytes.len())
    }
}
