//! Benchmarks the server-side CPU time of a small gRPC call in `revd-http2`, `h2` and `hyper`.
//!
//! All three serve the same in-memory client, on one thread and without a socket. For each call,
//! the client sends a 100-byte request with the same header fields, and receives a 20-byte response
//! and trailers. It sends 1 or 50 calls at a time, and the next ones when all responses have
//! arrived. The client's own cost, which is some copying, is included equally in all three results.
//! The benchmark measures CPU time, which is less sensitive to other processes than wall time.
//!
//! `h2` and `hyper` need a runtime, and use tokio's single-threaded one. With `h2` one task serves
//! all calls, as with `revd-http2`; `hyper` spawns a task per call.

use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use criterion::{BenchmarkId, Criterion};
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use revd_http2::{Connection, Event, Field, Fields, Head, Limits, PREFACE};
use revd_measure::thread_cpu_time;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::Bench;

/// The benchmarks of this module.
pub(crate) const BENCHES: &[Bench] = &[calls];

const QUESTION: [u8; 100] = [7; 100];
const RESPONSE: Bytes = Bytes::from_static(&[7; 20]);

/// The header fields of the first call, which are added to the HPACK dynamic table, and those of
/// all later calls.
const FIRST: &[u8] =
    b"\x83\x86\x44\x14/etcdserverpb.KV/Put\x41\x09localhost\x5f\x10application/grpc";
const LATER: &[u8] = b"\x83\x86\xc0\xbf\xbe";

fn frame(kind: u8, flags: u8, call: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("frames are short").to_be_bytes();
    [&length[1..], &[kind, flags], &call.to_be_bytes(), payload].concat()
}

/// The in-memory client.
struct Client {
    /// The number of remaining calls, and how many are sent at a time.
    left: u64,
    at_a_time: u64,
    next: u32,
    /// The frames of a call, and the offsets of its stream ID.
    call: Vec<u8>,
    /// The number of calls in flight.
    open: u64,
    /// The client's pending output, and how much of it the server has read.
    output: Vec<u8>,
    read: usize,
    /// The server's frame that is being read, and what is left of it.
    head: Vec<u8>,
    rest: usize,
    has_heard: bool,
    waits: Option<Waker>,
}

impl Client {
    fn new(calls: u64, at_a_time: u64) -> Self {
        let call = [frame(1, 4, 0, LATER), frame(0, 1, 0, &QUESTION)].concat();
        let window = frame(8, 0, 0, &(i32::MAX as u32 - 65_535).to_be_bytes());
        Self {
            left: calls,
            at_a_time,
            next: 1,
            call,
            open: 0,
            output: [PREFACE, &frame(4, 0, 0, &[]), &window].concat(),
            read: 0,
            head: Vec::with_capacity(9),
            rest: 0,
            has_heard: false,
            waits: None,
        }
    }

    /// The client's next output: `None` while it waits for responses, and empty once it has them
    /// all.
    fn pending_output(&mut self) -> Option<&[u8]> {
        if self.read == self.output.len() {
            if !self.has_heard || self.open > 0 {
                return None;
            }
            (self.open, self.read) = (self.at_a_time.min(self.left), 0);
            self.left -= self.open;
            self.output.clear();
            (0..self.open).for_each(|_| self.send_request());
        }
        Some(&self.output[self.read..])
    }

    fn send_request(&mut self) {
        if self.next == 1 {
            let settings_are_known = frame(4, 1, 0, &[]);
            let first = [frame(1, 4, 1, FIRST), frame(0, 1, 1, &QUESTION)].concat();
            self.output.extend([settings_are_known, first].concat());
        } else {
            for place in [5, 9 + LATER.len() + 5] {
                self.call[place..place + 4].copy_from_slice(&self.next.to_be_bytes());
            }
            self.output.extend_from_slice(&self.call);
        }
        self.next += 2;
    }

    fn hear(&mut self, mut bytes: &[u8]) {
        self.has_heard = true;
        while !bytes.is_empty() {
            let head = (9 - self.head.len()).min(bytes.len());
            if self.rest == 0 {
                self.head.extend_from_slice(&bytes[..head]);
                bytes = &bytes[head..];
                if let [a, b, c, kind, flags, ..] = self.head[..]
                    && self.head.len() == 9
                {
                    assert!(kind != 3 && kind != 7, "the server ends a call or the connection");
                    self.open -= u64::from(kind == 1 && flags & 1 > 0);
                    self.rest = u32::from_be_bytes([0, a, b, c]) as usize;
                    self.head.clear();
                }
            } else {
                let taken = self.rest.min(bytes.len());
                self.rest -= taken;
                bytes = &bytes[taken..];
            }
        }
        if let Some(waits) = self.waits.take() {
            waits.wake();
        }
    }
}

impl AsyncRead for Client {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Some(output) = self.pending_output() else {
            self.waits = Some(cx.waker().clone());
            return Poll::Pending;
        };
        let count = output.len().min(buffer.remaining());
        buffer.put_slice(&output[..count]);
        self.read += count;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Client {
    fn poll_write(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.hear(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// The path of a call, read once for all calls that repeat it.
#[derive(Clone)]
struct Path(Bytes);

impl Head for Path {
    fn read(fields: &Fields) -> Self {
        Self(Bytes::copy_from_slice(fields.get(":path").unwrap_or_default()))
    }
}

fn revd_http2(mut client: Client) {
    let mut http = Connection::<Path>::new(Limits::default());
    loop {
        let output = client.pending_output().expect("all responses have arrived");
        if output.is_empty() {
            return;
        }
        http.receive(output);
        client.read = client.output.len();
        while let Some(event) = http.next_event().expect("the client follows the protocol") {
            match event {
                Event::Call { head, .. } => assert_eq!(head.0.len(), 20),
                Event::Data { call, data, ends } => {
                    http.release(call, data.len());
                    if ends {
                        let kind = Field::indexed("content-type", "application/grpc");
                        http.send_response(call, 200, &[kind], false);
                        http.send(call, RESPONSE);
                        http.end(call, &[Field::indexed("grpc-status", "0")]);
                    }
                }
                _ => {}
            }
        }
        http.output().for_each(|part| client.hear(part));
        http.sent(http.unsent());
    }
}

fn trailers() -> HeaderMap {
    HeaderMap::from_iter([(
        http::HeaderName::from_static("grpc-status"),
        HeaderValue::from_static("0"),
    )])
}

fn head<T>(body: T) -> Response<T> {
    let mut response = Response::new(body);
    let kind = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert(http::header::CONTENT_TYPE, kind);
    response
}

async fn h2(client: Client) {
    let mut connection = h2::server::handshake(client).await.expect("a client of HTTP/2");
    while let Some(call) = connection.accept().await {
        let (request, mut respond) = call.expect("the client follows the protocol");
        assert_eq!(request.uri().path().len(), 20);
        let mut body = request.into_body();
        while let Some(data) = body.data().await {
            let length = data.expect("data").len();
            body.flow_control().release_capacity(length).expect("as much as has come");
        }
        let mut answer = respond.send_response(head(()), false).expect("the client waits");
        answer.send_data(RESPONSE, false).expect("the client waits");
        answer.send_trailers(trailers()).expect("the client waits");
    }
}

/// A response body: data, then trailers.
struct ResponseBody(u8);

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0 += 1;
        Poll::Ready(match self.0 {
            1 => Some(Ok(Frame::data(RESPONSE))),
            2 => Some(Ok(Frame::trailers(trailers()))),
            _ => None,
        })
    }
}

async fn hyper(client: Client) {
    let service = service_fn(async |request: Request<Incoming>| {
        assert_eq!(request.uri().path().len(), 20);
        let mut body = request.into_body();
        while let Some(frame) = body.frame().await {
            frame.expect("data");
        }
        Ok::<_, Infallible>(head(ResponseBody(0)))
    });
    let builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
    builder
        .serve_connection(TokioIo::new(client), service)
        .await
        .expect("the client follows the protocol");
}

fn calls(c: &mut Criterion) {
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    let timed = |run: &dyn Fn(Client), calls, at_a_time| -> Duration {
        let start = thread_cpu_time();
        run(Client::new(calls, at_a_time));
        // A short run may measure as zero.
        (thread_cpu_time() - start).max(Duration::from_nanos(calls))
    };
    let mut group = c.benchmark_group("http2/one call, by server and calls in flight");
    for at_a_time in [1, 50] {
        let servers: [(&str, &dyn Fn(Client)); 3] = [
            ("revd-http2", &revd_http2),
            ("h2", &|client| runtime.block_on(h2(client))),
            ("hyper", &|client| runtime.block_on(hyper(client))),
        ];
        for (name, run) in servers {
            group.bench_function(BenchmarkId::new(name, at_a_time), |b| {
                b.iter_custom(|calls| timed(run, calls, at_a_time));
            });
        }
    }
    group.finish();
}
