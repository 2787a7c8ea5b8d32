//! The OTLP exporter: sends the spans of finished calls to the collector in batches.
//!
//! While the collector is unreachable or slow, `opentelemetry-otlp` retries one batch, and the
//! spans of later calls wait in a bounded queue. The SDK's batch processor is not used, because it
//! does not tell how many spans it drops.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use opentelemetry::KeyValue;
use opentelemetry_otlp::{RetryPolicy, SpanExporter, WithExportConfig, WithTonicConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::SpanExporter as _;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::transport::Endpoint;

use super::{ExportCounts, FinishedCall, QUEUED_CALLS_MAX, spans};
use crate::config::Spans;
use crate::transport::shutdown::Stopping;

/// The maximum number of calls in a batch, except for the last one at shutdown.
const BATCH_CALLS_MAX: usize = 256;

/// How long a batch waits for more calls.
const BATCH_DELAY: Duration = Duration::from_secs(1);

/// How long the exporter waits at shutdown for calls in flight, so that their spans are sent too.
const SHUTDOWN_DELAY: Duration = Duration::from_millis(50);

/// The timeout of one export attempt.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);

/// For how long a batch is retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// For how long a batch may delay the shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Sends batches to one collector.
pub(super) struct Exporter {
    url: String,
    otlp: SpanExporter,
    counts: Arc<ExportCounts>,
    /// Whether the last batch was lost. Only the first of several failures is logged.
    is_failing: bool,
}

pub(super) fn warn(collector: &str, error: &str) {
    tracing::warn!(
        collector,
        error,
        "cannot export spans to the collector; requests are not affected"
    );
}

impl Exporter {
    pub(super) fn new(settings: &Spans, counts: Arc<ExportCounts>) -> Result<Self, Box<dyn Error>> {
        let Spans { address, service_name, instance_id, .. } = settings;
        let mut resource = Resource::builder_empty().with_service_name(service_name.clone());
        if !instance_id.is_empty() {
            resource =
                resource.with_attribute(KeyValue::new("service.instance.id", instance_id.clone()));
        }
        let url = format!("http://{}", address.strip_prefix("http://").unwrap_or(address));
        // The exporter's own channel would have the same timeout for one attempt as for all.
        let endpoint = Endpoint::from_shared(url.clone())?;
        let channel =
            endpoint.connect_timeout(EXPORT_TIMEOUT).timeout(EXPORT_TIMEOUT).connect_lazy();
        let retries = RetryPolicy::recommended()
            .with_max_retries(usize::MAX)
            .with_initial_delay(Duration::from_secs(1))
            .with_max_delay(Duration::from_secs(30));
        let builder = SpanExporter::builder().with_tonic().with_channel(channel);
        let mut otlp = builder.with_retry_policy(retries).with_timeout(RETRY_TIMEOUT).build()?;
        otlp.set_resource(&resource.build());
        Ok(Self { url, otlp, counts, is_failing: false })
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

    /// Sends a batch, and counts its calls as sent or lost.
    async fn deliver(&mut self, batch: Vec<FinishedCall>, stopping: &mut Stopping) {
        let calls = batch.len() as u64;
        let stopped = async {
            stopping.requested().await;
            sleep(SHUTDOWN_TIMEOUT).await;
        };
        let failure = tokio::select! {
            sent = self.otlp.export(spans::of(batch)) => sent.err().map(|error| error.to_string()),
            () = stopped => Some("the server is stopping".to_owned()),
        };
        let count = if failure.is_some() { &self.counts.lost } else { &self.counts.sent };
        count.fetch_add(calls, Relaxed);
        match (std::mem::replace(&mut self.is_failing, failure.is_some()), failure) {
            (false, Some(failure)) => warn(&self.url, &failure),
            (true, None) => tracing::info!(collector = self.url, "span export has resumed"),
            _ => {}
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

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use http::HeaderMap;
    use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
        TraceService, TraceServiceServer,
    };
    use opentelemetry_proto::tonic::collector::trace::v1::{
        ExportTraceServiceRequest, ExportTraceServiceResponse,
    };
    use opentelemetry_proto::tonic::common::v1 as pb;
    use parking_lot::Mutex;
    use revd_api::etcdserverpb::PutRequest;
    use revd_api::etcdserverpb::kv_client::KvClient;
    use revd_disk::Sim;
    use tonic::transport::server::TcpIncoming;
    use tonic::{Request, Response, Status};
    use tonic_types::{ErrorDetails, StatusExt};

    use super::*;
    use crate::grpc::span::CallSpan;
    use crate::observability::traces::Tracer;
    use crate::status::Code;
    use crate::transport::shutdown::Stopper;
    use crate::{Config, Server};

    struct Collector {
        responses: Mutex<VecDeque<Result<(), Status>>>,
        accepted: mpsc::UnboundedSender<ExportTraceServiceRequest>,
    }

    #[tonic::async_trait]
    impl TraceService for Collector {
        async fn export(
            &self,
            request: Request<ExportTraceServiceRequest>,
        ) -> Result<Response<ExportTraceServiceResponse>, Status> {
            self.responses.lock().pop_front().transpose()?;
            self.accepted.send(request.into_inner()).unwrap();
            Ok(Response::new(Default::default()))
        }
    }

    /// Starts a mock collector that gives these responses in order, and then accepts everything.
    fn collector(
        responses: Vec<Result<(), Status>>,
    ) -> (Spans, mpsc::UnboundedReceiver<ExportTraceServiceRequest>) {
        let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let settings = Spans {
            address: incoming.local_addr().unwrap().to_string(),
            service_name: "etcd".into(),
            instance_id: "a".into(),
            sampling_rate: 0,
        };
        let (accepted, requests) = mpsc::unbounded_channel();
        let responses = Mutex::new(responses.into());
        let service = TraceServiceServer::new(Collector { responses, accepted });
        tokio::spawn(tonic::transport::Server::builder().serve_with_incoming(service, incoming));
        (settings, requests)
    }

    fn text(key: &'static str, value: &'static str) -> pb::KeyValue {
        let value = Some(opentelemetry::Value::from(value).into());
        pb::KeyValue { key: key.into(), value, ..Default::default() }
    }

    const SAMPLED: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[tokio::test]
    async fn a_sampled_put_has_spans_from_the_call_to_apply() {
        let (settings, mut requests) = collector(Vec::new());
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
        assert!(resource.attributes.contains(&text("service.name", "etcd")));
        let spans = &resource_spans.scope_spans[0].spans;
        let names: Vec<&str> = spans.iter().map(|span| span.name.as_str()).collect();
        assert_eq!(names, ["etcdserverpb.KV/Put", "put", "log", "consensus", "apply"]);
        assert_eq!(spans[0].parent_span_id[..], 0x00f0_67aa_0ba9_02b7_u64.to_be_bytes());
        assert_eq!(spans[1].attributes, [text("key", "k")]);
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
        let responses =
            vec![Err(Status::unavailable("")), Ok(()), Err(Status::invalid_argument(""))];
        let (settings, mut requests) = collector(responses);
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
        let code = text("rpc.response.status_code", "OUT_OF_RANGE");
        assert_eq!(span.attributes.last(), Some(&code));
        assert_eq!(span.status.clone().unwrap_or_default().code, 0);
        call();
        let ended = server.stop_accepting(Duration::ZERO).await.ended(EXPORT_TIMEOUT).await;
        assert!(ended, "the exporter ends with the server");
        let counts = &tracer.counts;
        assert_eq!((counts.sent.load(Relaxed), counts.lost.load(Relaxed)), (1, 1));
    }

    #[tokio::test]
    async fn a_rejected_batch_is_dropped_or_retried_as_the_collector_says() {
        let details = ErrorDetails::with_retry_info(Some(Duration::from_secs(2)));
        let throttled = Status::with_error_details(tonic::Code::ResourceExhausted, "", details);
        for (first, is_retried, delay) in [
            (Status::resource_exhausted(""), false, Duration::ZERO),
            (Status::unimplemented(""), false, Duration::ZERO),
            (Status::unavailable(""), true, Duration::from_secs(1)),
            (throttled, true, Duration::from_secs(2)),
        ] {
            let (settings, _requests) = collector(vec![Err(first)]);
            let (server, counts) = (Stopper::default(), Arc::<ExportCounts>::default());
            let (queue, mut finished) = mpsc::channel(1);
            let tracer =
                Arc::new(Tracer { threshold: u64::MAX, queue, counts: Arc::clone(&counts) });
            let traffic = crate::grpc::Traffic::default();
            let put = traffic.of("/etcdserverpb.KV/Put").unwrap();
            Box::new(tracer.begin(put, &HeaderMap::new()).unwrap()).end(Code::Ok);
            let (batch, started) = (vec![finished.recv().await.unwrap()], Instant::now());
            let mut exporter = Exporter::new(&settings, Arc::clone(&counts)).unwrap();
            exporter.deliver(batch, &mut server.share()).await;
            let expected = (u64::from(is_retried), u64::from(!is_retried));
            assert_eq!((counts.sent.load(Relaxed), counts.lost.load(Relaxed)), expected);
            assert!(started.elapsed() >= delay);
        }
    }
}
