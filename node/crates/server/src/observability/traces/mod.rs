//! Distributed tracing: samples gRPC calls and exports their spans with OTLP over gRPC.
//!
//! ```text
//! grpc::services ─ begin ─► Span ─ end ─► bounded queue ─► exporter ─► collector
//!                            ▲
//!        the member's stages ┘
//! ```
//!
//! A client's W3C `traceparent` header decides whether its call is sampled. Without the header,
//! calls are sampled at random. The root span is named after the gRPC method. It has one child
//! span, which describes the operation with etcd's attributes ([`request`]). That span in turn has
//! a child for each stage that the request passes through in the member ([`revd_member::trace`]).

mod export;
pub(crate) mod request;
mod spans;

use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use http::HeaderMap;
use revd_member::metric::{Metric, Value};
use revd_member::trace::{RequestTrace, Stage};
use revd_net::task::boxed;
use tokio::sync::mpsc;

use crate::config;
use crate::grpc::span::{CallSpan, RequestObserver};
use crate::grpc::traffic::Method;
use crate::status::Code;
use crate::transport::shutdown::Stopping;
use request::{DescribedRequest, RequestSlot};

/// The capacity of the exporter's queue. A call takes at most a few KiB. Calls that do not fit are
/// counted and dropped.
const QUEUED_CALLS_MAX: usize = 2048;

/// Decides which calls are sampled, and queues finished ones for the exporter.
#[derive(Debug)]
pub(crate) struct Tracer {
    /// A call is sampled if a random 63-bit number is below this.
    threshold: u64,
    queue: mpsc::Sender<FinishedCall>,
    counts: Arc<ExportCounts>,
}

/// How many sampled calls were exported, and how many were dropped.
#[derive(Debug, Default)]
struct ExportCounts {
    sent: AtomicU64,
    lost: AtomicU64,
}

/// The trace context of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Context {
    trace: u128,
    /// The client's span id; 0 if the trace starts here.
    parent: u64,
}

/// A sampled call in progress.
#[derive(Debug)]
pub(crate) struct Span {
    tracer: Arc<Tracer>,
    context: Context,
    method: Arc<Method>,
    started: Instant,
    trace: RequestTrace,
    request_slot: Arc<RequestSlot>,
}

/// A sampled call that has completed.
#[derive(Debug)]
struct FinishedCall {
    context: Context,
    method: Arc<Method>,
    started: Instant,
    ended: Instant,
    code: Code,
    request: Option<DescribedRequest>,
    stages: Vec<Stage>,
}

impl Tracer {
    /// Spawns the exporter on the current runtime. It exits when the server stops.
    pub(crate) fn start(settings: &config::Spans, stopping: Stopping) -> Arc<Self> {
        let (queue, finished) = mpsc::channel(QUEUED_CALLS_MAX);
        let counts = Arc::new(ExportCounts::default());
        match export::Exporter::new(settings, Arc::clone(&counts)) {
            Ok(exporter) => drop(tokio::spawn(boxed(exporter.run(finished, stopping)))),
            Err(error) => export::warn(&settings.address, &revd_net::fields::causes(&*error)),
        }
        Arc::new(Self { threshold: threshold(settings.sampling_rate), queue, counts })
    }

    /// Starts the span of a call; `None` if the call is not sampled.
    pub(crate) fn begin(
        self: &Arc<Self>,
        method: &Arc<Method>,
        headers: &HeaderMap,
    ) -> Option<Span> {
        let context = self.context(headers)?;
        Some(Span {
            tracer: Arc::clone(self),
            context,
            method: Arc::clone(method),
            started: Instant::now(),
            trace: RequestTrace::default(),
            request_slot: Arc::default(),
        })
    }

    fn context(&self, headers: &HeaderMap) -> Option<Context> {
        let parent = headers.get("traceparent").and_then(|value| value.to_str().ok());
        if let Some((context, is_sampled)) = parent.and_then(parse_traceparent) {
            return is_sampled.then_some(context);
        }
        // As in OpenTelemetry, the lower half of the trace id decides.
        let lower = random();
        (lower >> 1 < self.threshold)
            .then(|| Context { trace: u128::from(random()) << 64 | u128::from(lower), parent: 0 })
    }

    /// The export counters for `/metrics`.
    pub(crate) fn metrics(&self) -> [Metric; 2] {
        let counter = |name, help, count: &AtomicU64| {
            let value = Value::Counter(count.load(Relaxed));
            Metric { name, help, value }
        };
        [
            counter(
                "revd_traced_calls_sent_total",
                "Sampled calls whose spans the collector accepted.",
                &self.counts.sent,
            ),
            counter(
                "revd_traced_calls_lost_total",
                "Sampled calls whose spans were dropped: the queue was full, or export failed.",
                &self.counts.lost,
            ),
        ]
    }
}

impl CallSpan for Span {
    fn trace(&self) -> RequestTrace {
        self.trace.clone()
    }

    fn observer(&self) -> Arc<dyn RequestObserver> {
        self.request_slot.clone()
    }

    fn end(self: Box<Self>, code: Code) {
        let Self { tracer, context, method, started, trace, request_slot } = *self;
        let (ended, request, stages) = (Instant::now(), request_slot.take(), trace.stages());
        let finished = FinishedCall { context, method, started, ended, code, request, stages };
        if tracer.queue.try_send(finished).is_err() {
            tracer.counts.lost.fetch_add(1, Relaxed);
        }
    }
}

/// Converts a sampling rate per million into a threshold for random 63-bit numbers.
fn threshold(rate: u32) -> u64 {
    let share = (u128::from(rate.min(1_000_000)) << 63) / 1_000_000;
    u64::try_from(share).expect("the threshold is at most 2^63, which fits in a u64")
}

/// A nonzero random number, derived from the standard library's random hash map keys.
fn random() -> u64 {
    RandomState::new().build_hasher().finish().max(1)
}

/// Parses a `traceparent` header: version, trace id, parent span id and flags. Returns the context
/// and the sampled flag, or `None` if the header is malformed and must be ignored.
fn parse_traceparent(text: &str) -> Option<(Context, bool)> {
    let mut parts = text.split('-');
    let mut number = |digits: usize| {
        let part = parts.next().filter(|part| part.len() == digits)?;
        let is_hex = part.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b));
        u128::from_str_radix(part, 16).ok().filter(|_| is_hex)
    };
    let (version, trace, parent, flags) = (number(2)?, number(32)?, number(16)?, number(2)?);
    // Later versions may have more parts.
    let is_valid = version != 0xff && (version != 0 || parts.next().is_none());
    let parent = u64::try_from(parent).ok()?;
    (is_valid && trace != 0 && parent != 0).then_some((Context { trace, parent }, flags & 1 == 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tracer(rate: u32) -> (Tracer, mpsc::Receiver<FinishedCall>) {
        let (queue, finished) = mpsc::channel(1);
        (Tracer { threshold: threshold(rate), queue, counts: Arc::default() }, finished)
    }

    #[test]
    fn traceparent_takes_precedence_over_the_sampling_rate() {
        let (trace, span) = ("4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7");
        let of = |rate, parent: String| {
            let headers = [("traceparent".parse().unwrap(), parent.parse().unwrap())];
            tracer(rate).0.context(&HeaderMap::from_iter(headers))
        };
        let expected = Context {
            trace: 0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736,
            parent: 0xf0_67aa_0ba9_02b7,
        };
        assert_eq!(of(0, format!("00-{trace}-{span}-01")), Some(expected));
        assert_eq!(of(0, format!("01-{trace}-{span}-03-more")), Some(expected));
        assert_eq!(of(1_000_000, format!("00-{trace}-{span}-00")), None);
        let zeros = "0".repeat(32);
        for malformed in [
            String::new(),
            format!("00-{trace}-{span}"),
            format!("00-{trace}-{span}-01-more"),
            format!("ff-{trace}-{span}-01"),
            format!("00-{zeros}-{span}-01"),
            format!("00-{}-{span}-01", trace.to_uppercase()),
            format!("00-+{}-{span}-01", &trace[1..]),
        ] {
            assert_eq!(of(0, malformed.clone()), None, "{malformed}");
            let started = of(1_000_000, malformed.clone()).unwrap();
            assert!(started.parent == 0 && started.trace != 0, "{malformed}");
        }
    }

    #[test]
    fn the_sampling_rate_is_per_million() {
        let (tracer, _) = tracer(250_000);
        let sampled = (0..20_000).filter(|_| tracer.context(&HeaderMap::new()).is_some()).count();
        // The mean is 5,000. The bounds are over 16 standard deviations away, so the test does not
        // flake.
        assert!((4_000..6_000).contains(&sampled), "{sampled}");
    }

    #[test]
    fn calls_beyond_the_queue_limit_are_counted_and_dropped() {
        let (tracer, mut finished) = tracer(1_000_000);
        let (tracer, traffic) = (Arc::new(tracer), crate::grpc::Traffic::default());
        let put = traffic.of("/etcdserverpb.KV/Put").unwrap();
        for _ in 0..3 {
            Box::new(tracer.begin(put, &HeaderMap::new()).unwrap()).end(Code::Ok);
        }
        assert_eq!(tracer.counts.lost.load(Relaxed), 2);
        assert_eq!(finished.try_recv().unwrap().method.name, "Put");
    }
}
