//! A stream wrapper that makes `h2` accept a URL as `:authority`, which etcd's 3.4 Go client sends.
//!
//! That client opens a separate connection for each call to a specific member (status, hash,
//! defragment, move leader). If the endpoint has a scheme, it sends the whole URL:
//! `:authority: http://127.0.0.1:2379`. A valid authority has no scheme, so `h2` rejects the call
//! before the application sees it. etcd's gRPC server, grpc-go, does not validate the header, so
//! the call works with etcd. revd never reads the authority, so it is enough to hide an invalid
//! one.
//!
//! [`Mended`] scans a connection up to its first header block. If the authority starts with
//! `http://` or `https://`, the header is renamed to `set-cookie`, which has no meaning in a
//! request. HPACK encodes either name as a one-byte index, so the patch changes one byte of the
//! connection:
//!
//! - Both names are in the HPACK static table (RFC 7541, appendix A), and both are 10 bytes long.
//!   So no length changes, either on the wire or in the dynamic tables of the two ends (RFC 7541,
//!   section 4.1).
//! - Patching the first block is enough. All calls on a connection have the same authority, and
//!   later calls refer to the dynamic table entry that the first one created. If other headers
//!   evict that entry, the client sends the URL again. That copy is not patched, so `h2` rejects
//!   the call.
//! - The authority must come after `:method`, `:scheme` and `:path`, because the patch turns it
//!   into a regular header, which no pseudo-header may follow. In any other order, `h2` still
//!   rejects the call.
//! - Unexpected input passes through unchanged, for `h2` to validate: HTTP/1.1, an unexpected frame
//!   type, a header block with padding, priority or CONTINUATION frames, an authority without
//!   incremental indexing, malformed HPACK, or a first header block that ends after the first 16
//!   KiB. At worst, the URL stays in `:authority`, and `h2` rejects that client's call.
//! - After the first block, the overhead is one comparison for each read. Writes are never changed.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The first header block must end within this many bytes. grpc-go's ends within 300.
const SCAN_BYTES_MAX: usize = 16 * 1024;
/// The size of each read until then.
const READ_CHUNK_BYTES: usize = 2 * 1024;

/// The HTTP/2 connection preface (RFC 9113, section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The length of a frame header (RFC 9113, section 4.1).
const FRAME_HEADER_BYTES: usize = 9;
/// Frame types (RFC 9113, section 6).
const HEADERS: u8 = 1;
const PRIORITY: u8 = 2;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const WINDOW_UPDATE: u8 = 8;
/// Flags of a HEADERS frame.
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// The first byte of a literal header field with incremental indexing and an indexed name (RFC
/// 7541, section 6.2.1): `0x40` plus the static table index of `:authority` or `set-cookie`.
const AUTHORITY: u8 = 0x40 | 1;
const SET_COOKIE: u8 = 0x40 | 55;

/// The prefixes that identify an authority as a URL.
const URL_PREFIXES: [&[u8]; 2] = [b"http://", b"https://"];

/// Wraps a client connection, and hides the `:authority` of its first call if that is a URL.
#[deprecated(note = "`revd_server` accepts any `:authority`; only servers built on h2 need this")]
#[derive(Debug)]
pub struct Mended<S> {
    stream: S,
    /// `None` once scanning is done and all buffered bytes have been delivered.
    scanner: Option<Scanner>,
}

impl<S> Mended<S> {
    /// Wraps a stream from which nothing has been read.
    pub fn new(stream: S) -> Mended<S> {
        Mended { stream, scanner: Some(Scanner::default()) }
    }
}

/// Buffers and scans the start of a connection. Invariant: `delivered <= scanned <= bytes.len()`.
#[derive(Debug, Default)]
struct Scanner {
    /// All bytes received so far.
    bytes: Vec<u8>,
    /// The number of bytes that the reader has consumed.
    delivered: usize,
    /// The number of bytes that are final. After the preface, this is a frame boundary.
    scanned: usize,
    /// Whether scanning is done, so that all further bytes pass through.
    is_done: bool,
}

impl Scanner {
    fn deliver(&mut self, reader: &mut ReadBuf<'_>) {
        let length = reader.remaining().min(self.scanned - self.delivered);
        reader.put_slice(&self.bytes[self.delivered..self.delivered + length]);
        self.delivered += length;
    }

    fn fill<S: AsyncRead + Unpin>(
        &mut self,
        stream: &mut S,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let mut chunk = [0; READ_CHUNK_BYTES];
        let mut chunk = ReadBuf::new(&mut chunk);
        ready!(Pin::new(stream).poll_read(context, &mut chunk))?;
        self.bytes.extend_from_slice(chunk.filled());
        let is_at_end = chunk.filled().is_empty();
        if is_at_end || self.advance().is_none() {
            (self.scanned, self.is_done) = (self.bytes.len(), true);
        }
        Poll::Ready(Ok(()))
    }

    /// Scans all complete frames in the buffer. Returns `None` if scanning is done.
    fn advance(&mut self) -> Option<()> {
        if self.scanned < PREFACE.len() {
            let length = self.bytes.len().min(PREFACE.len());
            if self.bytes[..length] != PREFACE[..length] {
                return None;
            }
            self.scanned = length;
        }
        while let Some(header) = self.bytes[self.scanned..].first_chunk::<FRAME_HEADER_BYTES>() {
            let [high, middle, low, kind, flags, ..] = *header;
            let start = self.scanned + FRAME_HEADER_BYTES;
            let end = start + u32::from_be_bytes([0, high, middle, low]) as usize;
            let is_plain = match kind {
                HEADERS => flags & !END_STREAM == END_HEADERS,
                PRIORITY | SETTINGS | PING | WINDOW_UPDATE => true,
                _ => false,
            };
            if !is_plain || end > SCAN_BYTES_MAX {
                return None;
            }
            let Some(payload) = self.bytes.get_mut(start..end) else { break };
            if kind == HEADERS {
                HeaderBlock { bytes: payload, at: 0 }.patch_authority();
                return None;
            }
            self.scanned = end;
        }
        Some(())
    }
}

/// An HPACK header block. Only lengths are decoded, so no table is needed (RFC 7541, section 6).
struct HeaderBlock<'a> {
    bytes: &'a mut [u8],
    at: usize,
}

impl HeaderBlock<'_> {
    /// Renames the authority if it is a URL. Returns `None` if the block has no authority, or is
    /// malformed in front of it.
    fn patch_authority(&mut self) -> Option<()> {
        loop {
            let start = self.at;
            let first = *self.bytes.get(start)?;
            let (is_literal, prefix) = match first {
                0x80.. => (false, 7),
                0x40.. => (true, 6),
                // A dynamic table size update.
                0x20.. => (false, 5),
                _ => (true, 4),
            };
            let name = self.integer(prefix)?;
            if !is_literal {
                continue;
            }
            if name == 0 {
                self.string()?;
            }
            let (is_huffman, value) = self.string()?;
            if first == AUTHORITY {
                if is_url(self.bytes.get(value)?, is_huffman) {
                    self.bytes[start] = SET_COOKIE;
                }
                return Some(());
            }
        }
    }

    /// Reads an HPACK integer with a `prefix`-bit prefix (RFC 7541, section 5.1). It reads at most
    /// three continuation bytes, which can encode more than [`SCAN_BYTES_MAX`].
    fn integer(&mut self, prefix: u32) -> Option<usize> {
        let prefix_max = (1 << prefix) - 1;
        let mut value = usize::from(self.byte()?) & prefix_max;
        if value < prefix_max {
            return Some(value);
        }
        for shift in [0, 7, 14] {
            let byte = self.byte()?;
            value += usize::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Some(value);
            }
        }
        None
    }

    /// Skips an HPACK string. Returns whether it is Huffman-encoded, and its byte range.
    fn string(&mut self) -> Option<(bool, Range<usize>)> {
        let is_huffman = self.bytes.get(self.at)? & 0x80 != 0;
        let length = self.integer(7)?;
        let start = self.at;
        self.at += length;
        Some((is_huffman, start..self.at))
    }

    fn byte(&mut self) -> Option<u8> {
        let byte = self.bytes.get(self.at).copied();
        self.at += 1;
        byte
    }
}

fn is_url(value: &[u8], is_huffman: bool) -> bool {
    if !is_huffman {
        return URL_PREFIXES.iter().any(|url| value.starts_with(url));
    }
    // Huffman-encoded, `https://` has 46 bits and `http://` has 41, so six bytes decide.
    let Some(&[a, b, c, d, e, f]) = value.first_chunk() else { return false };
    let word = u64::from_be_bytes([a, b, c, d, e, f, 0, 0]);
    URL_PREFIXES.iter().any(|url| {
        let (code, length) = huffman(url);
        (word ^ code) >> (u64::BITS - length) == 0
    })
}

/// The Huffman code of a URL prefix, left-aligned, and its length in bits (RFC 7541, appendix B).
fn huffman(url: &[u8]) -> (u64, u32) {
    url.iter().fold((0, 0), |(word, length), byte| {
        let (code, bits): (u64, u32) = match byte {
            b'/' => (0b01_1000, 6),
            b':' => (0b101_1100, 7),
            b'h' => (0b10_0111, 6),
            b'p' => (0b10_1011, 6),
            b's' => (0b0_1000, 5),
            b't' => (0b0_1001, 5),
            other => unreachable!("{other} does not occur in URL_PREFIXES"),
        };
        (word | code << (u64::BITS - length - bits), length + bits)
    })
}

impl<S: AsyncRead + Unpin> AsyncRead for Mended<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        reader: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while let Some(scanner) = &mut this.scanner {
            if scanner.delivered < scanner.scanned {
                scanner.deliver(reader);
                return Poll::Ready(Ok(()));
            }
            if scanner.is_done {
                this.scanner = None;
            } else {
                ready!(scanner.fill(&mut this.stream, context))?;
            }
        }
        Pin::new(&mut this.stream).poll_read(context, reader)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Mended<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::convert::Infallible;

    use bytes::Bytes;
    use http::{Request, Response};
    use http_body_util::Empty;
    use hyper::body::Incoming;
    use hyper::server::conn::http2;
    use hyper::service::service_fn;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
    use tokio::sync::mpsc;

    const RST_STREAM: u8 = 3;
    const PADDED: u8 = 8;
    const PRIORITIZED: u8 = 0x20;

    /// `http://127.0.0.1:42993`, Huffman-encoded, as sent by etcdctl 3.4.23.
    const HUFFMAN_URL: &[u8] = b"\x9d\x29\xae\xe3\x0c\x04\x4e\xae\x05\xc0\xb8\x6e\x34\x27\xdf\x67";
    /// `https://localhost`.
    const HUFFMAN_HTTPS_URL: &[u8] = b"\x9d\x29\xad\x17\x18\x62\x83\x90\x74\x4e\x74\x27";

    fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
        let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
        [&length[1..], &[kind, flags, 0, 0, 0, stream], payload].concat()
    }

    fn string(bytes: &[u8], is_huffman: bool) -> Vec<u8> {
        assert!(bytes.len() < 127);
        let first = u8::try_from(bytes.len()).unwrap() | (u8::from(is_huffman) << 7);
        [&[first], bytes].concat()
    }

    /// A header block: a table size update, `POST http /`, and a literal field whose first byte is
    /// `name`.
    fn named(name: u8, value: &[u8], is_huffman: bool) -> Vec<u8> {
        let size = [0x3f, 0xe1, 0x1f];
        [&size, &[0x83, 0x86, 0x84, name][..], &string(value, is_huffman)].concat()
    }

    fn block(authority: &[u8], is_huffman: bool) -> Vec<u8> {
        named(AUTHORITY, authority, is_huffman)
    }

    /// The bytes of a connection with two calls. The second refers to the authority by its index.
    fn connection(flags: u8, block: &[u8]) -> Vec<u8> {
        let second = frame(HEADERS, END_HEADERS | END_STREAM, 3, &[0x83, 0x86, 0x84, 0xbe]);
        let window = frame(WINDOW_UPDATE, 0, 0, &[0, 1, 0, 0]);
        let first = frame(HEADERS, flags, 1, block);
        [PREFACE, &frame(SETTINGS, 0, 0, &[]), &window, &first, &second].concat()
    }

    fn usual(block: &[u8]) -> Vec<u8> {
        connection(END_HEADERS | END_STREAM, block)
    }

    async fn through(stream: impl AsyncRead + Unpin) -> Vec<u8> {
        let (mut mended, mut bytes) = (Mended::new(stream), Vec::new());
        mended.read_to_end(&mut bytes).await.unwrap();
        assert!(mended.scanner.is_none());
        bytes
    }

    /// The authority and the `set-cookie` header of each call that reaches a `hyper` service.
    async fn seen_by_hyper<S>(
        sent: &[u8],
        wrap: impl FnOnce(DuplexStream) -> S,
    ) -> Vec<(Option<String>, Option<String>)>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let (mut client, server) = tokio::io::duplex(64 * 1024);
        let (sender, mut receiver) = mpsc::unbounded_channel();
        let service = service_fn(move |request: Request<Incoming>| {
            let authority = request.uri().authority().map(ToString::to_string);
            let cookie = request.headers().get(http::header::SET_COOKIE);
            let cookie = cookie.map(|cookie| cookie.to_str().unwrap().to_owned());
            sender.send((authority, cookie)).unwrap();
            async { Ok::<_, Infallible>(Response::new(Empty::<Bytes>::new())) }
        });
        let stream = TokioIo::new(wrap(server));
        let builder = http2::Builder::new(TokioExecutor::new());
        let serving = tokio::spawn(builder.serve_connection(stream, service));
        client.write_all(sent).await.unwrap();
        // Each of the two calls ends with a response without a body, or with a reset.
        let mut ended = 0;
        while ended < 2 {
            let mut header = [0; FRAME_HEADER_BYTES];
            client.read_exact(&mut header).await.unwrap();
            let [_, _, length, kind, flags, ..] = header;
            client.read_exact(&mut vec![0; usize::from(length)]).await.unwrap();
            let is_response = kind == HEADERS && flags & END_STREAM != 0;
            ended += usize::from(is_response || kind == RST_STREAM);
        }
        serving.abort();
        let mut seen = Vec::new();
        while let Ok(call) = receiver.try_recv() {
            seen.push(call);
        }
        seen
    }

    #[tokio::test]
    async fn calls_with_a_url_as_authority_are_accepted() {
        for (url, is_huffman, expected) in [
            (HUFFMAN_URL, true, "http://127.0.0.1:42993"),
            (HUFFMAN_HTTPS_URL, true, "https://localhost"),
            (b"http://127.0.0.1:2379/", false, "http://127.0.0.1:2379/"),
            (b"https://[::1]:2379", false, "https://[::1]:2379"),
        ] {
            let expected = (None, Some(expected.to_owned()));
            let sent = usual(&block(url, is_huffman));
            assert_eq!(seen_by_hyper(&sent, Mended::new).await, [expected.clone(), expected]);
        }
    }

    #[tokio::test]
    async fn a_valid_authority_is_preserved() {
        let expected = (Some("127.0.0.1:2379".to_owned()), None);
        let sent = usual(&block(b"127.0.0.1:2379", false));
        assert_eq!(seen_by_hyper(&sent, Mended::new).await, [expected.clone(), expected]);
    }

    #[test]
    fn both_names_have_the_same_length() {
        assert_eq!(http::header::SET_COOKIE.as_str().len(), ":authority".len());
    }

    /// If this test fails, `h2` accepts such an authority, and this module is obsolete.
    #[tokio::test]
    async fn h2_rejects_a_url_as_authority_without_the_wrapper() {
        let sent = usual(&block(HUFFMAN_URL, true));
        assert_eq!(seen_by_hyper(&sent, |stream| stream).await, []);
    }

    #[tokio::test]
    async fn the_authority_is_patched_for_any_read_size() {
        for (url, is_huffman) in [(HUFFMAN_URL, true), (b"http://a", false)] {
            let sent = usual(&block(url, is_huffman));
            let expected = usual(&named(SET_COOKIE, url, is_huffman));
            for middle in 0..=sent.len() {
                let (first, second) = sent.split_at(middle);
                assert_eq!(through(first.chain(second)).await, expected, "split at {middle}");
            }
            let (mut client, server) = tokio::io::duplex(1);
            let client = async {
                client.write_all(&sent).await.unwrap();
                drop(client);
            };
            assert_eq!(tokio::join!(client, through(server)).1, expected);
        }
    }

    #[tokio::test]
    async fn scanned_bytes_are_delivered_immediately() {
        let sent = usual(&block(HUFFMAN_URL, true));
        let (mut client, server) = tokio::io::duplex(1024);
        let mut mended = Mended::new(server);
        for length in [1, PREFACE.len() - 1, FRAME_HEADER_BYTES] {
            client.write_all(&sent[..length]).await.unwrap();
            // This would hang if the bytes were held back.
            mended.read_exact(&mut vec![0; length]).await.unwrap();
        }
    }

    #[tokio::test]
    async fn other_headers_pass_through_unchanged() {
        for authority in
            ["127.0.0.1:2379", "http", "http:80", "http:/a", "https:80", "ahttp://", ""]
        {
            let sent = usual(&block(authority.as_bytes(), false));
            assert_eq!(through(&sent[..]).await, sent, "{authority}");
        }
        // The URL in another indexed header, under a literal name, and as an authority without
        // indexing.
        let spelled = [&[0x83, 0x86, 0x84, 0x40, 1, b'a'][..], &string(HUFFMAN_URL, true)].concat();
        for block in [named(0x53, HUFFMAN_URL, true), spelled, named(0x01, HUFFMAN_URL, true)] {
            let sent = usual(&block);
            assert_eq!(through(&sent[..]).await, sent, "{block:x?}");
        }
    }

    #[tokio::test]
    async fn unexpected_input_passes_through_unchanged() {
        let block = block(HUFFMAN_URL, true);
        let whole = [PADDED, PRIORITIZED, 0x80].map(|exotic| END_HEADERS | exotic);
        let flags = [0, END_STREAM].into_iter().chain(whole);
        let mut cases: Vec<Vec<u8>> = flags.map(|flags| connection(flags, &block)).collect();
        let call = frame(HEADERS, END_HEADERS, 1, &block);
        let data = frame(0, 0, 1, b"a");
        let long =
            frame(SETTINGS, 0, 0, &vec![0; SCAN_BYTES_MAX - PREFACE.len() - FRAME_HEADER_BYTES]);
        let many = frame(PING, 0, 0, &[0; 8]).repeat(SCAN_BYTES_MAX / (FRAME_HEADER_BYTES + 8));
        for before in [data, long, many] {
            cases.push([PREFACE, &before, &call].concat());
        }
        cases.push([b"GET / HTTP/1.1\r\n\r\n", PREFACE, &call].concat());
        cases.push([&PREFACE[..PREFACE.len() - 1], &call].concat());
        // An overlong integer in front of the authority.
        let endless = [&[0x3f, 0xff, 0xff, 0xff, 0xff, 0x00], &block[..]].concat();
        cases.push(usual(&endless));
        for sent in cases {
            assert_eq!(through(&sent[..]).await, sent, "{:x?}", &sent[..sent.len().min(200)]);
        }
    }

    #[tokio::test]
    async fn corrupt_input_keeps_its_length_and_changes_in_at_most_one_byte() {
        for (url, is_huffman) in [(HUFFMAN_URL, true), (&b"http://a"[..], false)] {
            let sent = usual(&block(url, is_huffman));
            for (at, value) in
                (0..sent.len()).flat_map(|at| (0..=255).map(move |value| (at, value)))
            {
                let mut sent = sent.clone();
                sent[at] = value;
                let got = through(&sent[..]).await;
                assert_eq!(got.len(), sent.len(), "{value} at {at}");
                let changed = got.iter().zip(&sent).filter(|(got, sent)| got != sent).count();
                assert!(changed <= 1, "{value} at {at}: {changed} bytes changed");
            }
            for length in 0..sent.len() {
                assert_eq!(through(&sent[..length]).await.len(), length);
            }
        }
    }
}
