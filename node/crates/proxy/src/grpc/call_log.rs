//! Call logging (`--experimental-enable-grpc-logging`): one log line per completed gRPC call.
//!
//! Messages are not logged, because they contain passwords, tokens and values.

use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use bytes::Bytes;
use http::{HeaderMap, Response};
use http_body::Frame;
use tonic::body::Body;
use tonic::{Code, Status};

/// Logs a call when it is dropped.
pub(super) struct CallLog {
    method: String,
    peer: Option<SocketAddr>,
    started: Instant,
    code: Code,
    response_bytes: usize,
    body: Body,
}

impl CallLog {
    pub(super) fn begin(method: &str, peer: Option<SocketAddr>) -> Self {
        let (method, started) = (method.to_owned(), Instant::now());
        // A call that never gets a status was cancelled by its client.
        Self {
            method,
            peer,
            started,
            code: Code::Cancelled,
            response_bytes: 0,
            body: Body::empty(),
        }
    }

    /// Postpones the log line until the response has ended.
    pub(super) fn observe(mut self, response: Response<Body>) -> Response<Body> {
        self.read_status(response.headers());
        response.map(|body| {
            self.body = body;
            Body::new(self)
        })
    }

    fn read_status(&mut self, fields: &HeaderMap) {
        if let Some(code) = fields.get(Status::GRPC_STATUS) {
            self.code = Code::from_bytes(code.as_bytes());
        }
    }
}

impl Drop for CallLog {
    fn drop(&mut self) {
        tracing::info!(
            "grpc.method" = self.method,
            "grpc.code" = ?self.code,
            "peer.address" = self.peer.map(tracing::field::display),
            "response-bytes" = self.response_bytes,
            took = ?self.started.elapsed(),
            "finished call"
        );
    }
}

impl http_body::Body for CallLog {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        match &frame {
            Some(Ok(frame)) => match frame.trailers_ref() {
                Some(trailers) => self.read_status(trailers),
                None => self.response_bytes += frame.data_ref().map_or(0, Bytes::len),
            },
            Some(Err(status)) => self.code = status.code(),
            None => {}
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
