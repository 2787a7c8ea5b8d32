//! The HPACK decoder for request header blocks.

use super::table::Table;
use super::{Malformed, TABLE_BYTES, huffman};
use crate::fields::Fields;

/// The maximum number of bytes after an integer's prefix. Legitimate values need far fewer.
const INTEGER_CONTINUATION_BYTES_MAX: u32 = 4;

/// Decodes the header blocks of one connection. They must be passed in order.
#[derive(Debug)]
pub(crate) struct Decoder {
    table: Table,
    changes: u64,
}

impl Decoder {
    pub(crate) fn new() -> Self {
        Self { table: Table::new(TABLE_BYTES), changes: 0 }
    }

    /// The number of changes to the dynamic table. While it stays the same, equal blocks decode to
    /// equal fields.
    pub(crate) const fn changes(&self) -> u64 {
        self.changes
    }

    /// Decodes a block into `fields`, which discards anything over its limit.
    pub(crate) fn decode(&mut self, block: &[u8], fields: &mut Fields) -> Result<(), Malformed> {
        fields.clear();
        let mut rest = block;
        while let Some(first) = rest.first() {
            match first {
                0x80.. => {
                    let number = integer(&mut rest, 7)?;
                    let (name, value) = self.table.get(number).ok_or(Malformed)?;
                    fields.add(name, value);
                }
                0x40..0x80 => {
                    self.literal(&mut rest, 6, fields)?;
                    let (name, value) = fields.last();
                    self.table.add(name, value);
                    self.changes += 1;
                }
                0x20..0x40 => {
                    // A size update must precede all fields, and must not exceed the advertised
                    // size.
                    let size = integer(&mut rest, 5)?;
                    if size > TABLE_BYTES || !fields.is_empty() {
                        return Err(Malformed);
                    }
                    self.table.resize(size);
                    self.changes += 1;
                }
                _ => self.literal(&mut rest, 4, fields)?,
            }
            fields.enforce_limit();
            if fields.exceeds_hard_limit() {
                return Err(Malformed);
            }
        }
        Ok(())
    }

    /// Decodes a field with a literal value. Its name is either indexed or literal.
    fn literal(&self, rest: &mut &[u8], bits: u32, fields: &mut Fields) -> Result<(), Malformed> {
        match integer(rest, bits)? {
            0 => text(rest, fields.text())?,
            number => {
                let (name, _) = self.table.get(number).ok_or(Malformed)?;
                fields.text().extend_from_slice(name);
            }
        }
        fields.finish_name();
        text(rest, fields.text())?;
        fields.finish_value();
        Ok(())
    }
}

/// Decodes an integer whose prefix is the low `bits` bits of the first byte.
fn integer(rest: &mut &[u8], bits: u32) -> Result<usize, Malformed> {
    let full = (1 << bits) - 1;
    let (first, mut left) = rest.split_first().ok_or(Malformed)?;
    let mut number = usize::from(*first) & full;
    if number == full {
        for position in 0..=INTEGER_CONTINUATION_BYTES_MAX {
            let (byte, tail) = left.split_first().ok_or(Malformed)?;
            if position == INTEGER_CONTINUATION_BYTES_MAX {
                return Err(Malformed);
            }
            left = tail;
            number += usize::from(byte & 0x7f) << (7 * position);
            if byte & 0x80 == 0 {
                break;
            }
        }
    }
    *rest = left;
    Ok(number)
}

/// Decodes a string literal and appends it to `text`.
fn text(rest: &mut &[u8], text: &mut Vec<u8>) -> Result<(), Malformed> {
    let is_huffman = rest.first().ok_or(Malformed)? & 0x80 != 0;
    let length = integer(rest, 7)?;
    let (bytes, tail) = rest.split_at_checked(length).ok_or(Malformed)?;
    *rest = tail;
    if is_huffman {
        return huffman::decode(bytes, text);
    }
    text.extend_from_slice(bytes);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(decoder: &mut Decoder, block: &[u8]) -> Result<Vec<(String, String)>, Malformed> {
        let mut fields = Fields::new(1000);
        decoder.decode(block, &mut fields)?;
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        Ok(fields.iter().map(|(name, value)| (text(name), text(value))).collect())
    }

    fn pairs(expected: &[(&str, &str)]) -> Vec<(String, String)> {
        expected.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect()
    }

    #[test]
    fn three_requests_of_the_rfc_share_a_table() {
        // RFC 7541, appendix C.4.
        let mut decoder = Decoder::new();
        let host = b"\x82\x86\x84\x41\x8c\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff";
        let common = [(":method", "GET"), (":scheme", "http"), (":path", "/")];
        let first = [&common[..], &[(":authority", "www.example.com")]].concat();
        assert_eq!(read(&mut decoder, host), Ok(pairs(&first)));
        let second = [&first[..], &[("cache-control", "no-cache")]].concat();
        let block = b"\x82\x86\x84\xbe\x58\x86\xa8\xeb\x10\x64\x9c\xbf";
        assert_eq!(read(&mut decoder, block), Ok(pairs(&second)));
        assert_eq!(decoder.changes(), 2);
        assert_eq!(read(&mut decoder, b"\x82\xbe\xbf").unwrap().len(), 3);
        assert_eq!(decoder.changes(), 2);
    }

    #[test]
    fn malformed_blocks_are_rejected() {
        for block in [
            &b"\x80"[..],
            b"\xbe",
            b"\xff\xff\xff\xff\xff\x7f",
            b"\x40\x05ab",
            b"\x40",
            b"\x00\x01a",
            b"\x3f\xe2\x1f",
            b"\x82\x20",
        ] {
            assert!(read(&mut Decoder::new(), block).is_err(), "{block:x?}");
        }
        assert_eq!(read(&mut Decoder::new(), b"\x3f\xe1\x1f\x20"), Ok(Vec::new()));
    }

    #[test]
    fn fields_over_the_limit_are_decoded_but_discarded() {
        let mut decoder = Decoder::new();
        let mut fields = Fields::new(70);
        decoder.decode(b"\x40\x01a\x011\x40\x01b\x012\x40\x01c\x013", &mut fields).unwrap();
        assert!(fields.is_truncated());
        assert_eq!(fields.iter().count(), 2);
        assert_eq!(read(&mut decoder, b"\xbe"), Ok(pairs(&[("c", "3")])));
    }
}
