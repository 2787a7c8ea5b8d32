//! The bytes of gRPC. Five stand before each message: whether it is compressed, and its length.

use std::borrow::Cow;
use std::io::Read;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use flate2::read::MultiGzDecoder;
use prost::Message;

use super::opening::Compression;
use crate::status::{Code, Status};

/// How many bytes stand before a message.
pub(crate) const PREFIX: usize = 5;

/// The largest message that is sent, in bytes: etcd's figure, and the limit of the protocol.
const SENT_BYTES_MAX: usize = i32::MAX as usize;

/// Cuts the body of a request into its messages.
#[derive(Debug)]
pub(super) struct Cutter {
    compression: Compression,
    /// The most bytes that a message may have.
    most: usize,
    /// A message that has not arrived as a whole, with what stands before it.
    begun: Vec<u8>,
}

impl Cutter {
    pub(super) fn new(compression: Compression, most: usize) -> Self {
        Self { compression, most, begun: Vec::new() }
    }

    /// How many bytes of an incomplete message are kept.
    pub(super) fn gathered(&self) -> usize {
        self.begun.len()
    }

    /// The memory that the incomplete message takes.
    pub(super) const fn capacity(&self) -> usize {
        self.begun.capacity()
    }

    /// Forgets the incomplete message.
    pub(super) fn clear(&mut self) {
        self.begun = Vec::new();
    }

    /// Takes the next message out of the data; `None` once all data are taken.
    ///
    /// The message has an allocation of its own, of its exact size. A slice of `data` would keep
    /// the connection's whole read buffer alive, and no account would pay for that.
    ///
    /// # Errors
    /// The message is too large, or cannot be read. The call cannot go on.
    pub(super) fn next(&mut self, data: &mut Bytes) -> Option<Result<Bytes, Status>> {
        let length = match self.begun.is_empty() && data.len() >= PREFIX {
            true => self.length(data)?,
            false => {
                self.gather(data, PREFIX);
                self.length(&self.begun)?
            }
        };
        let total = match length {
            Ok(length) => PREFIX + length,
            Err(status) => return Some(Err(status)),
        };
        self.gather(data, total);
        if self.begun.len() < total {
            return None;
        }
        let whole = std::mem::take(&mut self.begun).into();
        Some(self.open(whole))
    }

    /// Takes data until `total` bytes are there. The buffer grows with what has arrived, not with
    /// what the client has announced.
    fn gather(&mut self, data: &mut Bytes, total: usize) {
        let count = total.saturating_sub(self.begun.len()).min(data.len());
        let needed = self.begun.len() + count;
        if needed > self.begun.capacity() {
            let capacity = (2 * self.begun.capacity()).clamp(needed, total);
            self.begun.reserve_exact(capacity - self.begun.len());
        }
        self.begun.extend_from_slice(&data[..count]);
        data.advance(count);
    }

    /// The length of the message that begins with these bytes; `None` if there are too few.
    fn length(&self, bytes: &[u8]) -> Option<Result<usize, Status>> {
        let [_, length @ ..] = bytes.first_chunk::<PREFIX>()?;
        let length = u32::from_be_bytes(*length) as usize;
        Some(if length > self.most { Err(self.too_large(length)) } else { Ok(length) })
    }

    fn too_large(&self, length: usize) -> Status {
        let text = format!("grpc: received message larger than max ({length} vs. {})", self.most);
        Status::new(Code::ResourceExhausted, text)
    }

    /// The message behind its five bytes, unpacked if it is compressed.
    fn open(&self, mut whole: Bytes) -> Result<Bytes, Status> {
        let is_compressed = whole[0] != 0;
        whole.advance(PREFIX);
        match (&self.compression, is_compressed) {
            (Compression::Unknown(name), _) => Err(unknown_compression(name)),
            (_, false) => Ok(whole),
            (Compression::None, true) => {
                Err(Status::internal("grpc: compressed flag set with identity or empty encoding"))
            }
            (Compression::Gzip, true) => self.unpack(&whole),
        }
    }

    fn unpack(&self, packed: &[u8]) -> Result<Bytes, Status> {
        let mut message = Vec::new();
        let most = self.most as u64;
        let read = MultiGzDecoder::new(packed).take(most + 1).read_to_end(&mut message);
        if let Err(error) = read {
            let text = format!("grpc: failed to decompress the received message: {error}");
            return Err(Status::internal(text));
        }
        if message.len() as u64 > most {
            let text = format!("grpc: received message after decompression larger than max {most}");
            return Err(Status::new(Code::ResourceExhausted, text));
        }
        message.shrink_to_fit();
        Ok(message.into())
    }
}

/// The refusal of a compression that is not known here.
pub(super) fn unknown_compression(name: &str) -> Status {
    let text = format!("grpc: Decompressor is not installed for grpc-encoding {name:?}");
    Status::new(Code::Unimplemented, text)
}

/// Reads a request.
pub(super) fn decode<Q: Message + Default>(message: impl Buf) -> Result<Q, Status> {
    Q::decode(message)
        .map_err(|error| Status::internal(format!("grpc: error unmarshalling request: {error}")))
}

/// An answer as it is sent, with its five bytes. So many more bytes of the same message follow.
pub(super) fn encode(answer: &impl Message, behind: usize) -> Result<Bytes, Status> {
    let mut bytes = BytesMut::new();
    append(answer, behind, &mut bytes)?;
    Ok(bytes.freeze())
}

/// Adds an answer to others that are sent with it.
pub(crate) fn append(
    answer: &impl Message,
    behind: usize,
    bytes: &mut BytesMut,
) -> Result<(), Status> {
    let own = answer.encoded_len();
    begin(own + behind, own, bytes)?;
    answer.encode(bytes).expect("a buffer grows as needed");
    Ok(())
}

/// Adds the five bytes that stand before a message of this length, and makes room for the first
/// `own` of its bytes.
pub(crate) fn begin(length: usize, own: usize, bytes: &mut BytesMut) -> Result<(), Status> {
    if length > SENT_BYTES_MAX {
        let text =
            format!("grpc: trying to send message larger than max ({length} vs. {SENT_BYTES_MAX})");
        return Err(Status::new(Code::ResourceExhausted, text));
    }
    bytes.reserve(PREFIX + own);
    bytes.put_u8(0);
    bytes.put_u32(length as u32);
    Ok(())
}

/// The messages that are sent together, each with its five bytes.
pub(crate) fn messages(mut together: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let [_, length @ ..] = together.first_chunk::<PREFIX>()?;
        let length = u32::from_be_bytes(*length) as usize;
        let (message, rest) = together.split_at_checked(PREFIX + length)?;
        together = rest;
        Some(message)
    })
}

/// A message that is encoded already, with its five bytes.
pub(super) fn framed(message: &[u8]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(PREFIX + message.len());
    bytes.put_u8(0);
    bytes.put_u32(message.len() as u32);
    bytes.put_slice(message);
    bytes.freeze()
}

/// The text of a status as a header field has it.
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

    fn packed(message: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::default());
        encoder.write_all(message).unwrap();
        encoder.finish().unwrap()
    }

    fn refusal(compression: Compression, bytes: Vec<u8>) -> (Code, String) {
        let refused = Cutter::new(compression, 300).next(&mut bytes.into()).unwrap().unwrap_err();
        (refused.code(), refused.message().to_owned())
    }

    #[test]
    fn messages_are_cut_from_pieces_of_any_size() {
        let lengths = [0, 3, 300, 1];
        let body: Vec<u8> =
            lengths.iter().flat_map(|length| framed(0, &vec![7; *length])).collect();
        for step in 1..=body.len() {
            let mut cutter = Cutter::new(Compression::None, 300);
            let mut found = Vec::new();
            for piece in body.chunks(step) {
                let mut piece = Bytes::copy_from_slice(piece);
                while let Some(message) = cutter.next(&mut piece) {
                    found.push(message.unwrap().len());
                }
                assert!(piece.is_empty(), "all data are taken");
            }
            assert_eq!((found, cutter.gathered()), (lengths.to_vec(), 0), "in steps of {step}");
        }
    }

    #[test]
    fn a_message_over_the_limit_is_refused_by_its_length_alone() {
        let text = "grpc: received message larger than max (301 vs. 300)";
        let refused = refusal(Compression::None, framed(0, &[7; 301])[..5].to_vec());
        assert_eq!(refused, (Code::ResourceExhausted, text.to_owned()));
    }

    #[test]
    fn compressed_messages_are_unpacked_within_the_limit() {
        let mut cutter = Cutter::new(Compression::Gzip, 300);
        let mut body = [framed(1, &packed(&[7; 300])), framed(0, b"plain")].concat().into();
        assert_eq!(cutter.next(&mut body).unwrap().unwrap()[..], [7; 300]);
        assert_eq!(cutter.next(&mut body).unwrap().unwrap()[..], *b"plain");
        let (code, _) = refusal(Compression::Gzip, framed(1, &packed(&[7; 301])));
        assert_eq!(code, Code::ResourceExhausted);
        assert_eq!(refusal(Compression::Gzip, framed(1, b"no gzip")).0, Code::Internal);
        assert_eq!(refusal(Compression::None, framed(1, b"")).0, Code::Internal);
        let unknown = Compression::Unknown("snappy".to_owned());
        assert_eq!(refusal(unknown, framed(1, b"")).0, Code::Unimplemented);
    }

    #[test]
    fn answers_are_framed_and_texts_escaped() {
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
        let message = Cutter::new(Compression::None, 300).next(&mut buffer.clone());
        assert!(buffer.is_unique());
        assert_eq!(message.unwrap().unwrap(), "short");
    }
}
