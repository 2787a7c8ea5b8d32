//! Reads the TLS `ClientHello` before rustls does, so that revd accepts and rejects the same
//! messages as etcd. rustls has different rules in a few cases, such as an invalid server name.

use std::io::{self, ErrorKind};

use tokio::io::{AsyncRead, AsyncReadExt};

const CHANGE_CIPHER_SPEC: u8 = 20;
pub(super) const HANDSHAKE_RECORD: u8 = 22;
const CLIENT_HELLO: u8 = 1;
const RECORD_BYTES_MAX: usize = 1 << 14;
/// The handshake message limit of both rustls and Go.
const MESSAGE_BYTES_MAX: usize = 1 << 16;

pub(super) const SERVER_NAME: u16 = 0;
/// The client has retried with a lower version than it supports (RFC 7507).
const FALLBACK_SCSV: [u8; 2] = [0x56, 0];

/// A handshake message that should be a `ClientHello`. rustls rejects it if it is malformed.
pub(super) struct ClientHello {
    /// The version in the record headers.
    version: [u8; 2],
    pub(super) message: Vec<u8>,
}

/// An extension, and the offset of its type in the message.
pub(super) struct Extension<'a> {
    pub(super) offset: usize,
    pub(super) data: &'a [u8],
}

impl ClientHello {
    /// Reads records up to the end of one handshake message, and no further.
    pub(super) async fn read(socket: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        let mut message = Vec::new();
        // A client may send one ChangeCipherSpec before a second hello (RFC 8446, appendix D.4).
        let mut may_skip = true;
        loop {
            let mut header = [0; 5];
            socket.read_exact(&mut header).await?;
            let [kind, major, minor, high, low] = header;
            let length = usize::from(u16::from_be_bytes([high, low]));
            if may_skip && (kind, length) == (CHANGE_CIPHER_SPEC, 1) {
                may_skip = false;
                socket.read_u8().await?;
                continue;
            }
            if kind != HANDSHAKE_RECORD || major != 3 || !(1..=RECORD_BYTES_MAX).contains(&length) {
                return Err(invalid("tls: the record does not look like a TLS handshake"));
            }
            let start = message.len();
            message.resize(start + length, 0);
            socket.read_exact(&mut message[start..]).await?;
            let &[_, a, b, c, ref body @ ..] = message.as_slice() else { continue };
            let total = usize::from(a) << 16 | usize::from(b) << 8 | usize::from(c);
            if total > MESSAGE_BYTES_MAX {
                return Err(invalid("tls: the ClientHello is larger than 64 KiB"));
            }
            if body.len() >= total {
                return Ok(Self { version: [major, minor], message });
            }
        }
    }

    /// Encodes the message as TLS records again.
    pub(super) fn records(&self) -> Vec<u8> {
        let record = |part: &[u8]| {
            let length = u16::try_from(part.len())
                .expect("a TLS record is at most 16 KiB, so its length fits in a u16");
            [&[HANDSHAKE_RECORD][..], &self.version, &length.to_be_bytes(), part].concat()
        };
        self.message.chunks(RECORD_BYTES_MAX).flat_map(record).collect()
    }

    pub(super) fn is_fallback(&self) -> bool {
        fields(&self.message)
            .is_some_and(|(suites, ..)| suites.as_chunks().0.contains(&FALLBACK_SCSV))
    }

    /// The host name in the SNI extension, and whether it is the only entry.
    ///
    /// # Errors
    /// The extension is one that etcd rejects: it is malformed, or the name ends in a dot.
    pub(super) fn server_name(&self) -> io::Result<Option<(&[u8], bool)>> {
        let Some(Extension { mut data, .. }) = extension(&self.message, SERVER_NAME) else {
            return Ok(None);
        };
        let malformed = || invalid("tls: the server name (SNI) extension is malformed");
        let list = vector::<2>(&mut data).filter(|list| !list.is_empty() && data.is_empty());
        let (mut list, mut found, mut count) = (list.ok_or_else(malformed)?, None, 0);
        while let Some((&kind, rest)) = list.split_first() {
            list = rest;
            let name =
                vector::<2>(&mut list).filter(|name| !name.is_empty()).ok_or_else(malformed)?;
            if kind == 0 && found.replace(name).is_some() {
                return Err(malformed());
            }
            count += 1;
        }
        if found.is_some_and(|name| name.ends_with(b".")) {
            return Err(invalid(
                "tls: the server name (SNI) ends in a dot, which RFC 6066 forbids",
            ));
        }
        Ok(Some((found.unwrap_or_default(), count == 1)))
    }
}

fn invalid(why: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why)
}

/// Finds an extension, if `bytes` starts with a `ClientHello`.
pub(super) fn extension(bytes: &[u8], wanted: u16) -> Option<Extension<'_>> {
    let (_, mut list, end) = fields(bytes)?;
    loop {
        let offset = end - list.len();
        let (kind, rest) = list.split_first_chunk()?;
        list = rest;
        let data = vector::<2>(&mut list)?;
        if u16::from_be_bytes(*kind) == wanted {
            return Some(Extension { offset, data });
        }
    }
}

/// The cipher suites, the extensions, and the offset at which the message ends.
fn fields(bytes: &[u8]) -> Option<(&[u8], &[u8], usize)> {
    const VERSION_AND_RANDOM: usize = 2 + 32;
    let body = vector::<3>(&mut bytes.strip_prefix(&[CLIENT_HELLO])?)?;
    let mut rest = body.get(VERSION_AND_RANDOM..)?;
    let _session_id = vector::<1>(&mut rest)?;
    let suites = vector::<2>(&mut rest)?;
    let _compression_methods = vector::<1>(&mut rest)?;
    let extensions = vector::<2>(&mut rest)?;
    rest.is_empty().then_some((suites, extensions, 4 + body.len()))
}

/// Consumes a TLS vector with a length prefix of `N` bytes.
fn vector<'a, const N: usize>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (digits, rest) = bytes.split_first_chunk::<N>()?;
    let length = digits.iter().fold(0, |sum, digit| sum << 8 | usize::from(*digit));
    let (content, rest) = rest.split_at_checked(length)?;
    *bytes = rest;
    Some(content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_hello_is_reassembled_and_bounded() {
        let mut input: &[u8] = b"\x16\x03\x01\0\x02\x01\0\x16\x03\x01\0\x04\0\x02abnext";
        let hello = ClientHello::read(&mut input).await.unwrap();
        assert_eq!(
            (&*hello.records(), input),
            (&b"\x16\x03\x01\0\x06\x01\0\0\x02ab"[..], &b"next"[..])
        );
        for bad in [
            &b"\x16\x03\x01\0\x04\x01\x01\0\x01"[..],
            b"\x16\x03\x01\0\0",
            b"\x16\x03\x01\x40\x01",
            b"\x14\x03\x03\0\x01\x01\x14\x03\x03\0\x01\x01",
        ] {
            let error = ClientHello::read(&mut &*bad).await.err().unwrap();
            assert_eq!(error.kind(), ErrorKind::InvalidData, "{bad:?}");
        }
    }
}
