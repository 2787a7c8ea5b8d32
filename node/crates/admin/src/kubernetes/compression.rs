//! Reads the frames of an API server that compresses its objects (KEP-6264).
//!
//! A frame has [`MAGIC`], the algorithm, a CRC-32C of all its other bytes, and then the object: as
//! it is, or its length as a varint and raw DEFLATE. Encryption is applied to the whole frame.

use std::borrow::Cow;
use std::io::Read;

use flate2::read::DeflateDecoder;

use super::display::VALUE_BYTES_MAX;

pub(super) const MAGIC: &[u8] = b"\0k8s";
const STORED: u8 = 0;
const DEFLATE: u8 = 1;

/// The object in a frame. Any other value, including a damaged frame, is returned as it is.
pub(super) fn uncompressed(value: &[u8]) -> Cow<'_, [u8]> {
    content(value).unwrap_or(Cow::Borrowed(value))
}

fn content(frame: &[u8]) -> Option<Cow<'_, [u8]>> {
    let (algorithm, rest) = frame.strip_prefix(MAGIC)?.split_first()?;
    let (checksum, mut body) = rest.split_first_chunk()?;
    let of_header = crc32c::crc32c(&frame[..=MAGIC.len()]);
    match *algorithm {
        _ if crc32c::crc32c_append(of_header, body) != u32::from_le_bytes(*checksum) => None,
        STORED => Some(body.into()),
        DEFLATE => {
            let length = prost::decode_length_delimiter(&mut body).ok()?;
            let (limit, mut object) = (length.min(VALUE_BYTES_MAX) as u64 + 1, Vec::new());
            DeflateDecoder::new(body).take(limit).read_to_end(&mut object).ok()?;
            (object.len() == length).then_some(object.into())
        }
        _ => None,
    }
}

#[cfg(test)]
pub(super) mod tests {
    use flate2::Compression;
    use flate2::read::DeflateEncoder;

    use super::*;

    fn frame(algorithm: u8, body: &[u8]) -> Vec<u8> {
        let header = [MAGIC, &[algorithm]].concat();
        let checksum = crc32c::crc32c(&[&header, body].concat());
        [&header, &checksum.to_le_bytes()[..], body].concat()
    }

    fn with_length(object: &[u8], length: usize) -> Vec<u8> {
        let mut body = Vec::new();
        prost::encode_length_delimiter(length, &mut body).unwrap();
        DeflateEncoder::new(object, Compression::fast()).read_to_end(&mut body).unwrap();
        frame(DEFLATE, &body)
    }

    pub(in crate::kubernetes) fn compressed(object: &[u8]) -> Vec<u8> {
        with_length(object, object.len())
    }

    #[test]
    fn only_an_intact_frame_of_a_bounded_size_is_read() {
        for intact in [frame(STORED, b"object"), compressed(b"object")] {
            assert_eq!(&*uncompressed(&intact), b"object");
            for at in 0..intact.len() {
                let mut flipped = intact.clone();
                flipped[at] ^= 1;
                assert_eq!((content(&flipped), content(&intact[..at])), (None, None), "{at}");
            }
        }
        let huge = compressed(&vec![0; 2 * VALUE_BYTES_MAX]);
        for other in [frame(2, b""), with_length(b"ab", 1), with_length(b"ab", 3), huge] {
            assert_eq!(content(&other), None);
        }
    }
}
