//! The OTLP exporter: sends the spans of finished calls to the collector in batches.
//!
//! While the collector is unreachable or slow, one batch is retried with backoff, and the spans of
//! later calls wait in a bounded queue. A batch that [`retry`] does not consider retryable is
//! dropped.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use http::header::{CONTENT_TYPE, HeaderMap, TE};
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use revd_net::connection::Connection;
use revd_net::task::boxed;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::otlp::{self, KeyValue, Resource};
use super::{ExportCounts, FinishedCall, QUEUED_CALLS_MAX, retry};
use crate::config::Spans;
use crate::status::Code;
use crate::transport::shutdown::Stopping;

/// The maximum number of calls in a batch, except for the last one at shutdown.
const BATCH_CALLS_MAX: usize = 256;

/// How long a batch waits for more calls.
const BATCH_DELAY: Duration = Duration::from_secs(1);

/// How long the exporter waits at shutdown for calls in flight, so that their spans are sent too.
const SHUTDOWN_DELAY: Duration = Duration::from_millis(50);

/// The timeout of one export attempt.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// The size limit of the collector's response.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

const PATH: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";

/// Why an export attempt failed.
#[derive(Debug, thiserror::Error)]
enum ExportError {
    #[error("cannot reach the collector: {0}")]
    Unreachable(String),
    #[error("the collector did not respond within {} s", EXPORT_TIMEOUT.as_secs())]
    Timeout,
    #[error("the collector rejected the spans with {}: {message}", code.text())]
    Rejected { code: Code, message: String, retry_after: Option<Duration> },
    #[error("the collector responded with HTTP status {0}")]
    Http(StatusCode),
    #[error("the collector's response exceeds {RESPONSE_BYTES_MAX} bytes")]
    TooLong,
}

impl ExportError {
    /// The minimum delay before the batch is sent again, or `None` if it must be dropped.
    fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Unreachable(_) | Self::Timeout => Some(Duration::ZERO),
            Self::Rejected { retry_after, .. } => *retry_after,
            Self::Http(status) => retry::is_retryable_status(*status).then_some(Duration::ZERO),
            Self::TooLong => None,
        }
    }
}

fn unreachable(error: impl std::fmt::Display) -> ExportError {
    ExportError::Unreachable(error.to_string())
}

/// Sends batches to one collector.
pub(super) struct Exporter {
    url: String,
    resource: Resource,
    connection: Option<SendRequest<Full<Bytes>>>,
    counts: Arc<ExportCounts>,
    /// Whether the last attempt has failed. Only the first of several failures is logged.
    is_failing: bool,
}

impl Exporter {
    pub(super) fn new(settings: &Spans, counts: Arc<ExportCounts>) -> Self {
        let Spans { address, service_name, instance_id, .. } = settings;
        let mut attributes = vec![KeyValue::text("service.name", service_name)];
        if !instance_id.is_empty() {
            attributes.push(KeyValue::text("service.instance.id", instance_id));
        }
        let address = address.strip_prefix("http://").unwrap_or(address);
        Self {
            url: format!("http://{address}"),
            resource: Resource { attributes },
            connection: None,
            counts,
            is_failing: false,
        }
    }

    /// Sends all finished calls until the server stops.
    pub(super) async fn run(
        mut self,
        mut queue: mpsc::Receiver<FinishedCall>,
        mut stopping: Stopping,
    ) {
        loop {
            let mut batch = Vec::new();
            let is_last = tokio::select! {
                is_last = fill_batch(&mut queue, &mut batch) => is_last,
                () = stopping.requested() => true,
            };
            if is_last {
                sleep(SHUTDOWN_DELAY).await;
                while batch.len() < QUEUED_CALLS_MAX
                    && let Ok(call) = queue.try_recv()
                {
                    batch.push(call);
                }
            }
            if !batch.is_empty() {
                self.deliver(batch, &mut stopping).await;
            }
            if is_last {
                return;
            }
        }
    }

    /// Sends a batch, retrying until the collector accepts it or rejects it permanently, or the
    /// server stops.
    async fn deliver(&mut self, batch: Vec<FinishedCall>, stopping: &mut Stopping) {
        let calls = batch.len() as u64;
        let message = framed(&otlp::Request::new(self.resource.clone(), batch));
        let mut backoff = retry::BACKOFF;
        loop {
            let sent = timeout(EXPORT_TIMEOUT, self.send(message.clone())).await;
            let failure = match sent.unwrap_or(Err(ExportError::Timeout)) {
                Ok(()) => {
                    self.counts.sent.fetch_add(calls, Relaxed);
                    self.report(None);
                    return;
                }
                Err(failure) => failure,
            };
            self.report(Some(&failure));
            let Some(minimum) = failure.retry_after() else { break };
            tokio::select! {
                () = sleep(minimum.max(retry::with_jitter(backoff.next_delay()))) => {}
                () = stopping.requested() => break,
            }
        }
        self.counts.lost.fetch_add(calls, Relaxed);
    }

    fn report(&mut self, failure: Option<&ExportError>) {
        let was_failing = std::mem::replace(&mut self.is_failing, failure.is_some());
        match failure {
            Some(failure) if !was_failing => tracing::warn!(
                collector = self.url,
                error = %failure,
                "cannot export spans to the collector; requests are not affected"
            ),
            None if was_failing => {
                tracing::info!(collector = self.url, "span export has resumed");
            }
            _ => {}
        }
    }

    /// Makes one export attempt, reusing the previous connection if it is still open.
    async fn send(&mut self, message: Bytes) -> Result<(), ExportError> {
        let cached = self.connection.take().filter(|connection| !connection.is_closed());
        let mut connection = match cached {
            Some(connection) => connection,
            None => connect(&self.url).await?,
        };
        let request = Request::post(format!("{}{PATH}", self.url))
            .header(CONTENT_TYPE, "application/grpc")
            .header(TE, "trailers")
            .body(Full::new(message))
            .map_err(unreachable)?;
        let (head, body) =
            connection.send_request(request).await.map_err(unreachable)?.into_parts();
        if head.status != StatusCode::OK {
            return Err(ExportError::Http(head.status));
        }
        let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await.map_err(|error| {
            if error.is::<LengthLimitError>() { ExportError::TooLong } else { unreachable(error) }
        })?;
        // A trailers-only response has its status in the headers.
        let trailers = body.trailers().filter(|trailers| trailers.contains_key(GRPC_STATUS));
        outcome(trailers.unwrap_or(&head.headers))?;
        self.connection = Some(connection);
        Ok(())
    }
}

const GRPC_STATUS: &str = "grpc-status";

/// Converts the gRPC status in the trailers into a result.
fn outcome(trailers: &HeaderMap) -> Result<(), ExportError> {
    let text = |name| trailers.get(name).and_then(|value| value.to_str().ok());
    let number = text(GRPC_STATUS).and_then(|number| number.parse().ok());
    match number.map_or(Code::Unknown, Code::from_number) {
        Code::Ok => Ok(()),
        code => {
            let message = text("grpc-message").unwrap_or_default().to_owned();
            let retry_after = retry::minimum_delay(code, trailers);
            Err(ExportError::Rejected { code, message, retry_after })
        }
    }
}

/// Waits for a finished call, then up to [`BATCH_DELAY`] for more. Returns whether the queue has
/// closed.
async fn fill_batch(
    queue: &mut mpsc::Receiver<FinishedCall>,
    batch: &mut Vec<FinishedCall>,
) -> bool {
    if queue.recv_many(batch, BATCH_CALLS_MAX).await == 0 {
        return true;
    }
    let until = Instant::now() + BATCH_DELAY;
    while batch.len() < BATCH_CALLS_MAX {
        let more = queue.recv_many(batch, BATCH_CALLS_MAX - batch.len());
        match timeout_at(until, more).await {
            Ok(0) => return true,
            Ok(_) => {}
            Err(_) => break,
        }
    }
    false
}

/// Encodes a message with gRPC's length prefix.
fn framed(message: &otlp::Request) -> Bytes {
    let length = message.encoded_len();
    let mut frame = BytesMut::with_capacity(5 + length);
    frame.put_u8(0);
    frame.put_u32(u32::try_from(length).expect("a batch is at most a few MiB"));
    message.encode(&mut frame).expect("encoding into a growable buffer cannot fail");
    frame.freeze()
}

async fn connect(url: &str) -> Result<SendRequest<Full<Bytes>>, ExportError> {
    let stream = Connection::dial(url).await.map_err(unreachable)?;
    let handshake = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
    let (connection, driver) = handshake.map_err(unreachable)?;
    tokio::spawn(boxed(async move {
        // An error closes the connection, which the next attempt detects.
        let _ = driver.await;
    }));
    Ok(connection)
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::convert::Infallible;

    use hyper::body::Incoming;
    use hyper::service::service_fn;
    use parking_lot::Mutex;
    use revd_api::etcdserverpb::PutRequest;
    use revd_api::etcdserverpb::kv_client::KvClient;
    use revd_disk::Sim;
    use tokio::net::TcpListener;

    use super::*;
    use crate::grpc::span::CallSpan;
    use crate::observability::traces::Tracer;
    use crate::transport::shutdown::Stopper;
    use crate::{Config, Server};

    type Requests = mpsc::UnboundedReceiver<otlp::Request>;

    /// Starts a mock collector that responds with these codes in order, and then accepts
    /// everything.
    async fn collector(responses: &[Code]) -> (Spans, Requests) {
        scripted_collector(responses.iter().map(|code| response(*code)).collect()).await
    }

    type Response = http::Response<Full<Bytes>>;

    fn response(code: Code) -> Response {
        http::Response::builder().header(GRPC_STATUS, code as i32).body(Full::default()).unwrap()
    }

    async fn scripted_collector(responses: VecDeque<Response>) -> (Spans, Requests) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let settings = Spans {
            address: listener.local_addr().unwrap().to_string(),
            service_name: "etcd".into(),
            instance_id: "a".into(),
            sampling_rate: 0,
        };
        let (sender, requests) = mpsc::unbounded_channel();
        let responses = Arc::new(Mutex::new(responses));
        let respond = move |request: Request<Incoming>| {
            let (sender, next) = (sender.clone(), responses.lock().pop_front());
            let response = next.unwrap_or_else(|| response(Code::Ok));
            async move {
                assert_eq!(request.uri().path(), PATH);
                let frame = request.into_body().collect().await.unwrap().to_bytes();
                if response.headers().get(GRPC_STATUS).is_some_and(|code| code == "0") {
                    sender.send(otlp::Request::decode(&frame[5..]).unwrap()).unwrap();
                }
                response
            }
        };
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let respond = respond.clone();
                let service = service_fn(move |request| {
                    let respond = respond(request);
                    async { Ok::<_, Infallible>(respond.await) }
                });
                let http = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                tokio::spawn(http.serve_connection(TokioIo::new(stream), service));
            }
        });
        (settings, requests)
    }

    const SAMPLED: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[tokio::test]
    async fn a_sampled_put_has_spans_from_the_call_to_apply() {
        let (settings, mut requests) = collector(&[]).await;
        let mut config = Config::new("n1", "data");
        config.spans = Some(settings);
        let server = Server::start_on(Arc::new(Sim::new(1)), config).await.unwrap();
        let mut kv = KvClient::new(server.channel());
        let put = || PutRequest { key: "k".into(), ..Default::default() };
        kv.put(put()).await.unwrap();
        let mut sampled = tonic::Request::new(put());
        sampled.metadata_mut().insert("traceparent", SAMPLED.parse().unwrap());
        kv.put(sampled).await.unwrap();
        let request = requests.recv().await.unwrap();
        server.stop().await;

        let [resource_spans] = &request.resource_spans[..] else { panic!("{request:?}") };
        let resource = resource_spans.resource.as_ref().unwrap();
        assert_eq!(resource.attributes[0], KeyValue::text("service.name", "etcd"));
        let spans = &resource_spans.scope_spans[0].spans;
        let names: Vec<&str> = spans.iter().map(|span| span.name.as_str()).collect();
        assert_eq!(names, ["etcdserverpb.KV/Put", "put", "log", "consensus", "apply"]);
        assert_eq!(spans[0].parent_span_id[..], 0x00f0_67aa_0ba9_02b7_u64.to_be_bytes());
        assert_eq!(spans[1].attributes, [KeyValue::text("key", "k")]);
        let parents = [&spans[0], &spans[1], &spans[1], &spans[1]];
        for (span, parent) in spans[1..].iter().zip(parents) {
            assert_eq!(span.parent_span_id, parent.span_id, "{span:?}");
            assert_eq!(span.trace_id, spans[0].trace_id);
            assert!(span.start_time_unix_nano >= spans[0].start_time_unix_nano, "{spans:#?}");
            assert!(span.end_time_unix_nano >= span.start_time_unix_nano, "{spans:#?}");
        }
    }

    #[tokio::test]
    async fn a_batch_is_retried_only_after_a_retryable_error() {
        let server = Stopper::default();
        let responses = [Code::Unavailable, Code::Ok, Code::InvalidArgument];
        let (settings, mut requests) = collector(&responses).await;
        let tracer = Tracer::start(&settings, server.share());
        let traffic = crate::grpc::Traffic::default();
        let headers = HeaderMap::from_iter([(
            "traceparent".parse().unwrap(),
            SAMPLED.parse::<http::HeaderValue>().unwrap(),
        )]);
        let call = || {
            let put = traffic.of("/etcdserverpb.KV/Put").unwrap();
            Box::new(tracer.begin(put, &headers).unwrap()).end(Code::OutOfRange);
        };
        call();
        let request = requests.recv().await.unwrap();
        let span = &request.resource_spans[0].scope_spans[0].spans[0];
        let code = KeyValue::text("rpc.response.status_code", "OUT_OF_RANGE");
        assert_eq!((span.attributes.last(), &span.status), (Some(&code), &None));
        call();
        let ended = server.stop_accepting(Duration::ZERO).await.ended(EXPORT_TIMEOUT).await;
        assert!(ended, "the exporter ends with the server");
        let counts = &tracer.counts;
        assert_eq!((counts.sent.load(Relaxed), counts.lost.load(Relaxed)), (1, 1));
    }

    #[tokio::test]
    async fn a_rejected_batch_is_dropped_or_retried_as_the_collector_says() {
        let http = |status| http::Response::builder().status(status).body(Full::default()).unwrap();
        let mut throttled = response(Code::ResourceExhausted);
        throttled.headers_mut().extend(retry::tests::retry_after(2));
        for (first, is_retried, delay) in [
            (response(Code::ResourceExhausted), false, Duration::ZERO),
            (http(404), false, Duration::ZERO),
            (http(503), true, Duration::from_millis(750)),
            (throttled, true, Duration::from_secs(2)),
        ] {
            let (settings, _requests) = scripted_collector([first].into()).await;
            let (server, counts) = (Stopper::default(), Arc::<ExportCounts>::default());
            let (queue, mut finished) = mpsc::channel(1);
            let tracer =
                Arc::new(Tracer { threshold: u64::MAX, queue, counts: Arc::clone(&counts) });
            let traffic = crate::grpc::Traffic::default();
            let put = traffic.of("/etcdserverpb.KV/Put").unwrap();
            Box::new(tracer.begin(put, &HeaderMap::new()).unwrap()).end(Code::Ok);
            let (batch, started) = (vec![finished.recv().await.unwrap()], Instant::now());
            Exporter::new(&settings, Arc::clone(&counts)).deliver(batch, &mut server.share()).await;
            let expected = (u64::from(is_retried), u64::from(!is_retried));
            assert_eq!((counts.sent.load(Relaxed), counts.lost.load(Relaxed)), expected);
            assert!(started.elapsed() >= delay);
        }
    }
}
