//! The gRPC wire format: splits request bodies into messages, decompresses and decodes them, and
//! encodes responses. Each message has a 5-byte prefix with a compression flag and its length.

use std::borrow::Cow;
use std::io::Read;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use flate2::read::MultiGzDecoder;
use prost::Message;
use revd_http2::grpc::{Prefix, encode_prefix};
use revd_mvcc::internal::work;

use super::request_head::Compression;
use crate::status::{Code, Status};

pub(crate) use revd_http2::grpc::{PREFIX_BYTES as PREFIX, frame as framed};

/// The maximum size of a sent message in bytes, as in etcd. It is also protobuf's limit.
const SENT_BYTES_MAX: usize = i32::MAX as usize;

/// The size of the message that `bytes` start with, including its prefix, if that is complete.
pub(crate) fn framed_length(bytes: &[u8]) -> Option<usize> {
    Prefix::parse(bytes).map(|prefix| PREFIX + prefix.length)
}

/// Splits a request body into messages.
#[derive(Debug)]
pub(super) struct MessageSplitter {
    compression: Compression,
    /// The maximum size of a message.
    bytes_max: usize,
    /// An incomplete message, including its prefix.
    partial: Vec<u8>,
}

impl MessageSplitter {
    pub(super) fn new(compression: Compression, bytes_max: usize) -> Self {
        Self { compression, bytes_max, partial: Vec::new() }
    }

    /// The buffered bytes of an incomplete message.
    pub(super) fn buffered(&self) -> usize {
        self.partial.len()
    }

    /// The size that the incomplete message will have, with its prefix.
    pub(super) fn announced(&self) -> Option<usize> {
        framed_length(&self.partial)
    }

    /// The memory allocated for the incomplete message.
    pub(super) const fn capacity(&self) -> usize {
        self.partial.capacity()
    }

    /// Discards the incomplete message.
    pub(super) fn clear(&mut self) {
        self.partial = Vec::new();
    }

    /// Removes the next message from `data`. Returns `None` once all of `data` is consumed.
    ///
    /// The message gets its own allocation of the exact size. A slice of `data` would keep the
    /// connection's whole read buffer alive without being charged for it.
    ///
    /// # Errors
    /// The message is too large or cannot be decompressed. The call must fail.
    pub(super) fn next(&mut self, data: &mut Bytes) -> Option<Result<Bytes, Status>> {
        let prefix = match self.partial.is_empty() && data.len() >= PREFIX {
            true => Prefix::parse(data)?,
            false => {
                self.gather(data, PREFIX);
                Prefix::parse(&self.partial)?
            }
        };
        let total = match prefix.framed_length(self.bytes_max) {
            Ok(total) => total,
            Err(error) => {
                return Some(Err(Status::new(Code::ResourceExhausted, error.to_string())));
            }
        };
        self.gather(data, total);
        if self.partial.len() < total {
            return None;
        }
        let whole = std::mem::take(&mut self.partial).into();
        Some(self.payload(prefix, whole))
    }

    /// Buffers data until there are `total` bytes. The buffer grows with the bytes received, not
    /// with the length that the client has declared.
    fn gather(&mut self, data: &mut Bytes, total: usize) {
        let count = total.saturating_sub(self.partial.len()).min(data.len());
        let needed = self.partial.len() + count;
        if needed > self.partial.capacity() {
            let capacity = (2 * self.partial.capacity()).clamp(needed, total);
            self.partial.reserve_exact(capacity - self.partial.len());
        }
        self.partial.extend_from_slice(&data[..count]);
        data.advance(count);
    }

    /// Strips the prefix, and decompresses the message if necessary.
    fn payload(&self, prefix: Prefix, mut whole: Bytes) -> Result<Bytes, Status> {
        whole.advance(PREFIX);
        match (&self.compression, prefix.is_compressed) {
            (Compression::Unknown(name), _) => Err(unknown_compression(name)),
            (_, false) => Ok(whole),
            (Compression::None, true) => {
                Err(Status::internal("grpc: compressed flag set with identity or empty encoding"))
            }
            (Compression::Gzip, true) => self.decompress(&whole),
        }
    }

    fn decompress(&self, compressed: &[u8]) -> Result<Bytes, Status> {
        let mut message = Vec::new();
        let bytes_max = self.bytes_max as u64;
        let read = MultiGzDecoder::new(compressed).take(bytes_max + 1).read_to_end(&mut message);
        if let Err(error) = read {
            let text = format!("grpc: failed to decompress the received message: {error}");
            return Err(Status::internal(text));
        }
        if message.len() as u64 > bytes_max {
            let text =
                format!("grpc: received message after decompression larger than max {bytes_max}");
            return Err(Status::new(Code::ResourceExhausted, text));
        }
        message.shrink_to_fit();
        Ok(message.into())
    }
}

/// The status for an unsupported `grpc-encoding`.
pub(super) fn unknown_compression(name: &str) -> Status {
    let text = format!("grpc: Decompressor is not installed for grpc-encoding {name:?}");
    Status::new(Code::Unimplemented, text)
}

/// Decodes a request message.
pub(super) fn decode<Q: Message + Default>(message: impl Buf) -> Result<Q, Status> {
    Q::decode(message)
        .map_err(|error| Status::internal(format!("grpc: error unmarshalling request: {error}")))
}

/// Encodes a message with its prefix. The length includes `trailing_bytes` that are sent
/// separately.
pub(super) fn encode(message: &impl Message, trailing_bytes: usize) -> Result<Bytes, Status> {
    let mut bytes = BytesMut::new();
    append(message, trailing_bytes, &mut bytes)?;
    Ok(bytes.freeze())
}

/// As [`encode`], but appends to `bytes`.
pub(crate) fn append(
    message: &impl Message,
    trailing_bytes: usize,
    bytes: &mut BytesMut,
) -> Result<(), Status> {
    let inline_bytes = message.encoded_len();
    begin(inline_bytes + trailing_bytes, inline_bytes, bytes)?;
    message.encode(bytes).expect("encoding into a growable buffer cannot fail");
    Ok(())
}

/// Appends the prefix for a message of `length` bytes, and reserves capacity for its first
/// `inline_bytes`.
pub(crate) fn begin(
    length: usize,
    inline_bytes: usize,
    bytes: &mut BytesMut,
) -> Result<(), Status> {
    if length > SENT_BYTES_MAX {
        let text =
            format!("grpc: trying to send message larger than max ({length} vs. {SENT_BYTES_MAX})");
        return Err(Status::new(Code::ResourceExhausted, text));
    }
    work::add(1 + inline_bytes / work::UNIT_BYTES);
    bytes.reserve(PREFIX + inline_bytes);
    bytes.put_slice(&encode_prefix(length));
    Ok(())
}

/// Percent-encodes a status message for the `grpc-message` field.
pub(crate) fn escaped(text: &str) -> Cow<'_, str> {
    let is_plain = |byte: u8| (b' '..=b'~').contains(&byte) && byte != b'%';
    if text.bytes().all(is_plain) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len() * 2);
    for byte in text.bytes() {
        match byte {
            _ if is_plain(byte) => escaped.push(char::from(byte)),
            _ => escaped.push_str(&format!("%{byte:02X}")),
        }
    }
    escaped.into()
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::write::GzEncoder;
    use revd_api::etcdserverpb::PutRequest;

    use super::*;

    fn framed(flag: u8, message: &[u8]) -> Vec<u8> {
        let length = u32::try_from(message.len()).unwrap().to_be_bytes();
        [&[flag], &length[..], message].concat()
    }

    fn compressed(message: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::default());
        encoder.write_all(message).unwrap();
        encoder.finish().unwrap()
    }

    fn rejection(compression: Compression, bytes: Vec<u8>) -> (Code, String) {
        let rejected =
            MessageSplitter::new(compression, 300).next(&mut bytes.into()).unwrap().unwrap_err();
        (rejected.code(), rejected.message().to_owned())
    }

    #[test]
    fn messages_are_split_from_chunks_of_any_size() {
        let lengths = [0, 3, 300, 1];
        let body: Vec<u8> =
            lengths.iter().flat_map(|length| framed(0, &vec![7; *length])).collect();
        for step in 1..=body.len() {
            let mut splitter = MessageSplitter::new(Compression::None, 300);
            let mut found = Vec::new();
            for piece in body.chunks(step) {
                let mut piece = Bytes::copy_from_slice(piece);
                while let Some(message) = splitter.next(&mut piece) {
                    found.push(message.unwrap().len());
                }
                assert!(piece.is_empty(), "all data are taken");
            }
            assert_eq!((found, splitter.buffered()), (lengths.to_vec(), 0), "in steps of {step}");
        }
    }

    #[test]
    fn an_oversized_message_is_rejected_by_its_prefix() {
        let text = "grpc: received message larger than max (301 vs. 300)";
        let rejected = rejection(Compression::None, framed(0, &[7; 301])[..5].to_vec());
        assert_eq!(rejected, (Code::ResourceExhausted, text.to_owned()));
    }

    #[test]
    fn messages_are_decompressed_within_the_limit() {
        let mut splitter = MessageSplitter::new(Compression::Gzip, 300);
        let mut body = [framed(1, &compressed(&[7; 300])), framed(0, b"plain")].concat().into();
        assert_eq!(splitter.next(&mut body).unwrap().unwrap()[..], [7; 300]);
        assert_eq!(splitter.next(&mut body).unwrap().unwrap()[..], *b"plain");
        let (code, _) = rejection(Compression::Gzip, framed(1, &compressed(&[7; 301])));
        assert_eq!(code, Code::ResourceExhausted);
        assert_eq!(rejection(Compression::Gzip, framed(1, b"no gzip")).0, Code::Internal);
        assert_eq!(rejection(Compression::None, framed(1, b"")).0, Code::Internal);
        let unknown = Compression::Unknown("snappy".to_owned());
        assert_eq!(rejection(unknown, framed(1, b"")).0, Code::Unimplemented);
    }

    #[test]
    fn responses_are_framed_and_status_messages_escaped() {
        let put = PutRequest { key: "k".into(), ..PutRequest::default() };
        assert_eq!(encode(&put, 0).unwrap()[..], framed(0, &put.encode_to_vec()));
        assert_eq!(encode(&put, 7).unwrap()[..5], [0, 0, 0, 0, put.encoded_len() as u8 + 7]);
        assert_eq!(decode::<PutRequest>(Bytes::from(put.encode_to_vec())).unwrap(), put);
        assert_eq!(decode::<PutRequest>(Bytes::from("\u{7f}")).unwrap_err().code(), Code::Internal);
        assert_eq!(escaped("a b: c"), "a b: c");
        assert_eq!(escaped("100 %\né"), "100 %25%0A%C3%A9");
    }

    #[test]
    fn a_message_does_not_keep_the_read_buffer_alive() {
        let buffer = Bytes::from([framed(0, b"short"), vec![0; 1000]].concat());
        let message = MessageSplitter::new(Compression::None, 300).next(&mut buffer.clone());
        assert!(buffer.is_unique());
        assert_eq!(message.unwrap().unwrap(), "short");
    }
}
