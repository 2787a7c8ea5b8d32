//! Sends the spans of finished calls to the collector, in batches.
//!
//! While the collector is away or slow, one batch is retried with backoff, and later calls wait in
//! the bounded queue. A batch that [`retry`] does not consider retryable is dropped.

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
use revd_member::connection::Connection;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::otlp::{self, KeyValue, Resource};
use super::{Counts, Finished, QUEUE, retry};
use crate::config::Spans;
use crate::http::serve::Stopping;
use crate::status::Code;

/// Most calls in a batch.
const BATCH: usize = 256;

/// How long a batch waits for more calls.
const GATHER: Duration = Duration::from_secs(1);

/// How long the calls in progress at a stop may take to end, so that their spans are sent, too.
const LAST: Duration = Duration::from_millis(50);

/// How long the collector may take to answer.
const PATIENCE: Duration = Duration::from_secs(10);

/// The longest answer that is read, in bytes.
const ANSWER: usize = 64 << 10;

const PATH: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";

/// Why the collector has not taken a batch.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("cannot reach it: {0}")]
    Away(String),
    #[error("it has not answered within {} s", PATIENCE.as_secs())]
    Slow,
    #[error("it has refused them with {}: {message}", code.text())]
    Refused { code: Code, message: String, retry_after: Option<Duration> },
    #[error("it has responded with HTTP status {0}")]
    Http(StatusCode),
    #[error("its response is longer than {ANSWER} bytes")]
    TooLong,
}

impl Failure {
    /// The minimum delay before the batch is sent again, or `None` if it must be dropped.
    fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Away(_) | Self::Slow => Some(Duration::ZERO),
            Self::Refused { retry_after, .. } => *retry_after,
            Self::Http(status) => retry::is_retryable_status(*status).then_some(Duration::ZERO),
            Self::TooLong => None,
        }
    }
}

fn away(error: impl std::fmt::Display) -> Failure {
    Failure::Away(error.to_string())
}

/// Sends batches to one collector.
pub(super) struct Exporter {
    url: String,
    resource: Resource,
    connection: Option<SendRequest<Full<Bytes>>>,
    counts: Arc<Counts>,
    /// Whether the last attempt has failed. Only the first of several failures is logged.
    is_failing: bool,
}

impl Exporter {
    pub(super) fn new(settings: &Spans, counts: Arc<Counts>) -> Self {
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
    pub(super) async fn run(mut self, mut queue: mpsc::Receiver<Finished>, mut stopping: Stopping) {
        loop {
            let mut batch = Vec::new();
            let is_last = tokio::select! {
                is_last = gather(&mut queue, &mut batch) => is_last,
                () = stopping.requested() => true,
            };
            if is_last {
                sleep(LAST).await;
                while batch.len() < QUEUE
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

    /// Sends a batch until the collector accepts it or rejects it for good.
    async fn deliver(&mut self, batch: Vec<Finished>, stopping: &mut Stopping) {
        let calls = batch.len() as u64;
        let message = framed(&otlp::Request::new(self.resource.clone(), batch));
        for failures in 0.. {
            let sent = timeout(PATIENCE, self.send(message.clone())).await;
            let failure = match sent.unwrap_or(Err(Failure::Slow)) {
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
                () = sleep(minimum.max(retry::backoff(failures))) => {}
                () = stopping.requested() => break,
            }
        }
        self.counts.lost.fetch_add(calls, Relaxed);
    }

    fn report(&mut self, failure: Option<&Failure>) {
        let was_failing = std::mem::replace(&mut self.is_failing, failure.is_some());
        match failure {
            Some(failure) if !was_failing => tracing::warn!(
                collector = self.url,
                error = %failure,
                "the collector does not take spans; calls are served as before"
            ),
            None if was_failing => {
                tracing::info!(collector = self.url, "the collector takes spans again");
            }
            _ => {}
        }
    }

    /// Sends a message once, over the connection of the last one if it still stands.
    async fn send(&mut self, message: Bytes) -> Result<(), Failure> {
        let kept = self.connection.take().filter(|connection| !connection.is_closed());
        let mut connection = match kept {
            Some(connection) => connection,
            None => connect(&self.url).await?,
        };
        let request = Request::post(format!("{}{PATH}", self.url))
            .header(CONTENT_TYPE, "application/grpc")
            .header(TE, "trailers")
            .body(Full::new(message))
            .map_err(away)?;
        let (head, body) = connection.send_request(request).await.map_err(away)?.into_parts();
        if head.status != StatusCode::OK {
            return Err(Failure::Http(head.status));
        }
        let body = Limited::new(body, ANSWER).collect().await.map_err(|error| {
            if error.is::<LengthLimitError>() { Failure::TooLong } else { away(error) }
        })?;
        // An answer without a message has its status in the headers.
        let trailers = body.trailers().filter(|trailers| trailers.contains_key(GRPC_STATUS));
        outcome(trailers.unwrap_or(&head.headers))?;
        self.connection = Some(connection);
        Ok(())
    }
}

const GRPC_STATUS: &str = "grpc-status";

/// How a call has ended, by its trailers.
fn outcome(trailers: &HeaderMap) -> Result<(), Failure> {
    let text = |name| trailers.get(name).and_then(|value| value.to_str().ok());
    let number = text(GRPC_STATUS).and_then(|number| number.parse().ok());
    match number.map_or(Code::Unknown, Code::from_number) {
        Code::Ok => Ok(()),
        code => {
            let message = text("grpc-message").unwrap_or_default().to_owned();
            let retry_after = retry::minimum_delay(code, trailers);
            Err(Failure::Refused { code, message, retry_after })
        }
    }
}

/// Waits for finished calls, and a little longer for more. Returns whether these are the last.
async fn gather(queue: &mut mpsc::Receiver<Finished>, batch: &mut Vec<Finished>) -> bool {
    if queue.recv_many(batch, BATCH).await == 0 {
        return true;
    }
    let until = Instant::now() + GATHER;
    while batch.len() < BATCH {
        let more = queue.recv_many(batch, BATCH - batch.len());
        match timeout_at(until, more).await {
            Ok(0) => return true,
            Ok(_) => {}
            Err(_) => break,
        }
    }
    false
}

/// A message as gRPC sends it: a flag, the length, the bytes.
fn framed(message: &otlp::Request) -> Bytes {
    let length = message.encoded_len();
    let mut frame = BytesMut::with_capacity(5 + length);
    frame.put_u8(0);
    frame.put_u32(u32::try_from(length).expect("a batch has some megabytes at most"));
    message.encode(&mut frame).expect("the buffer grows");
    frame.freeze()
}

async fn connect(url: &str) -> Result<SendRequest<Full<Bytes>>, Failure> {
    let stream = Connection::dial(url).await.map_err(away)?;
    let shaken = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
    let (connection, driver) = shaken.map_err(away)?;
    tokio::spawn(async move {
        // After an error the connection is closed, which the next batch finds out.
        let _ = driver.await;
    });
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

    use super::super::Tracer;
    use super::*;
    use crate::http::serve::Stopper;
    use crate::{Config, Server};

    type Requests = mpsc::UnboundedReceiver<otlp::Request>;

    /// Starts a collector that gives these answers in turn, and then takes everything.
    async fn collector(answers: &[Code]) -> (Spans, Requests) {
        scripted_collector(answers.iter().map(|code| response(*code)).collect()).await
    }

    type Response = http::Response<Full<Bytes>>;

    fn response(code: Code) -> Response {
        http::Response::builder().header(GRPC_STATUS, code as i32).body(Full::default()).unwrap()
    }

    async fn scripted_collector(answers: VecDeque<Response>) -> (Spans, Requests) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let settings = Spans {
            address: listener.local_addr().unwrap().to_string(),
            service_name: "etcd".into(),
            instance_id: "a".into(),
            sampling_rate: 0,
        };
        let (sender, requests) = mpsc::unbounded_channel();
        let answers = Arc::new(Mutex::new(answers));
        let answer = move |request: Request<Incoming>| {
            let (sender, next) = (sender.clone(), answers.lock().pop_front());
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
                let answer = answer.clone();
                let service = service_fn(move |request| {
                    let answer = answer(request);
                    async { Ok::<_, Infallible>(answer.await) }
                });
                let http = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                tokio::spawn(http.serve_connection(TokioIo::new(stream), service));
            }
        });
        (settings, requests)
    }

    const SAMPLED: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[tokio::test]
    async fn a_sampled_put_is_followed_from_the_door_to_its_effect() {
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

        let [of_server] = &request.resource_spans[..] else { panic!("{request:?}") };
        let resource = of_server.resource.as_ref().unwrap();
        assert_eq!(resource.attributes[0], KeyValue::text("service.name", "etcd"));
        let spans = &of_server.scope_spans[0].spans;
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
    async fn a_batch_is_tried_again_unless_it_is_refused() {
        let server = Stopper::default();
        let answers = [Code::Unavailable, Code::Ok, Code::InvalidArgument];
        let (settings, mut requests) = collector(&answers).await;
        let tracer = Tracer::start(&settings, server.share());
        let traffic = crate::grpc::Traffic::default();
        let headers = HeaderMap::from_iter([(
            "traceparent".parse().unwrap(),
            SAMPLED.parse::<http::HeaderValue>().unwrap(),
        )]);
        let call = || {
            let put = traffic.of("/etcdserverpb.KV/Put").unwrap();
            tracer.begin(put, &headers).unwrap().end(Code::OutOfRange);
        };
        call();
        let request = requests.recv().await.unwrap();
        let span = &request.resource_spans[0].scope_spans[0].spans[0];
        let code = KeyValue::text("rpc.response.status_code", "OUT_OF_RANGE");
        assert_eq!((span.attributes.last(), &span.status), (Some(&code), &None));
        call();
        let ended = server.stop_accepting(Duration::ZERO).await.ended(PATIENCE).await;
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
            let (server, counts) = (Stopper::default(), Arc::<Counts>::default());
            let (queue, mut finished) = mpsc::channel(1);
            let tracer =
                Arc::new(Tracer { threshold: u64::MAX, queue, counts: Arc::clone(&counts) });
            let traffic = crate::grpc::Traffic::default();
            let put = traffic.of("/etcdserverpb.KV/Put").unwrap();
            tracer.begin(put, &HeaderMap::new()).unwrap().end(Code::Ok);
            let (batch, started) = (vec![finished.recv().await.unwrap()], Instant::now());
            Exporter::new(&settings, Arc::clone(&counts)).deliver(batch, &mut server.share()).await;
            let expected = (u64::from(is_retried), u64::from(!is_retried));
            assert_eq!((counts.sent.load(Relaxed), counts.lost.load(Relaxed)), expected);
            assert!(started.elapsed() >= delay);
        }
    }
}
