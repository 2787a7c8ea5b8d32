//! Distributed tracing: the spans of sampled calls, sent to a collector by OTLP over gRPC.
//!
//! ```text
//! grpc::services ─ begin ─► Span ─ end ─► bounded queue ─► exporter ─► collector
//!                            ▲
//!        the member's stages ┘
//! ```
//!
//! A caller decides whether its call is sampled, with the header `traceparent` of W3C's
//! recommendation. Without that header, chance does. A call has a span with the name of its method;
//! below that one for what it asks ([`request`]), with the attributes that etcd's spans have; below
//! that one for each stage in the member ([`revd_member::trail`]).
//!
//! The few messages of OTLP are written down in `otlp`, and `export` sends them with the HTTP/2
//! that the server has anyway. The crates of OpenTelemetry would be a dozen more.

mod export;
mod otlp;
pub(crate) mod request;
mod retry;

use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use http::HeaderMap;
use revd_member::metric::{Metric, Value};
use revd_member::trail::{Stage, Trail};
use tokio::sync::mpsc;

use crate::config;
use crate::grpc::traffic::Method;
use crate::http::serve::Stopping;
use crate::status::Code;
use request::{Asked, Note};

/// Most finished calls that wait for the exporter, each with at most some kilobytes. Further ones
/// are counted, and lost.
const QUEUE: usize = 2048;

/// Decides which calls are sampled, and hands the finished ones to the exporter.
#[derive(Debug)]
pub(crate) struct Tracer {
    /// A call is sampled if a random number of 63 bits is below this.
    threshold: u64,
    queue: mpsc::Sender<Finished>,
    counts: Arc<Counts>,
}

/// What became of sampled calls.
#[derive(Debug, Default)]
struct Counts {
    sent: AtomicU64,
    lost: AtomicU64,
}

/// The place of a call in its trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Context {
    trace: u128,
    /// The caller's span; 0 if the trace begins here.
    parent: u64,
}

/// A sampled call under way.
#[derive(Debug)]
pub(crate) struct Span {
    tracer: Arc<Tracer>,
    context: Context,
    method: Arc<Method>,
    begun: Instant,
    trail: Trail,
    note: Note,
}

/// A sampled call that has ended.
#[derive(Debug)]
struct Finished {
    context: Context,
    method: Arc<Method>,
    begun: Instant,
    ended: Instant,
    code: Code,
    asked: Option<Asked>,
    stages: Vec<Stage>,
}

impl Tracer {
    /// Starts the exporter on the current runtime. It ends with the server.
    pub(crate) fn start(settings: &config::Spans, stopping: Stopping) -> Arc<Self> {
        let (queue, finished) = mpsc::channel(QUEUE);
        let counts = Arc::new(Counts::default());
        let exporter = export::Exporter::new(settings, Arc::clone(&counts));
        tokio::spawn(exporter.run(finished, stopping));
        Arc::new(Self { threshold: threshold(settings.sampling_rate), queue, counts })
    }

    /// Begins a call; `None` if it is not sampled.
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
            begun: Instant::now(),
            trail: Trail::default(),
            note: Note::default(),
        })
    }

    fn context(&self, headers: &HeaderMap) -> Option<Context> {
        let parent = headers.get("traceparent").and_then(|value| value.to_str().ok());
        if let Some((context, is_sampled)) = parent.and_then(read_parent) {
            return is_sampled.then_some(context);
        }
        // As in OpenTelemetry, the lower half of the trace's id decides.
        let lower = random();
        (lower >> 1 < self.threshold)
            .then(|| Context { trace: u128::from(random()) << 64 | u128::from(lower), parent: 0 })
    }

    /// What became of sampled calls, for `/metrics`.
    pub(crate) fn metrics(&self) -> [Metric; 2] {
        let counter = |name, help, count: &AtomicU64| {
            let value = Value::Counter(count.load(Relaxed));
            Metric { name, help, value }
        };
        [
            counter(
                "revd_traced_calls_sent_total",
                "Calls whose spans the collector has taken.",
                &self.counts.sent,
            ),
            counter(
                "revd_traced_calls_lost_total",
                "Calls whose spans were given up, because the collector did not take them.",
                &self.counts.lost,
            ),
        ]
    }
}

impl Span {
    /// Where the member adds the stages of the call.
    pub(crate) fn trail(&self) -> Trail {
        self.trail.clone()
    }

    /// Where the request is described once it is decoded.
    pub(crate) fn note(&self) -> Note {
        self.note.clone()
    }

    /// Ends the call.
    pub(crate) fn end(self, code: Code) {
        let Self { tracer, context, method, begun, trail, note } = self;
        let (ended, asked, stages) = (Instant::now(), note.take(), trail.stages());
        let finished = Finished { context, method, begun, ended, code, asked, stages };
        if tracer.queue.try_send(finished).is_err() {
            tracer.counts.lost.fetch_add(1, Relaxed);
        }
    }
}

/// The share of all numbers of 63 bits that `rate` is of a million.
fn threshold(rate: u32) -> u64 {
    let share = (u128::from(rate.min(1_000_000)) << 63) / 1_000_000;
    u64::try_from(share).expect("at most 2^63")
}

/// A random number above zero, from the keys that the standard library draws for hash maps.
fn random() -> u64 {
    RandomState::new().build_hasher().finish().max(1)
}

/// Reads a `traceparent`: a version, the trace, the caller's span, and flags, of which the lowest
/// says that the caller samples. `None` if it is malformed; then it does not count.
fn read_parent(text: &str) -> Option<(Context, bool)> {
    let mut parts = text.split('-');
    let mut number = |digits: usize| {
        let part = parts.next().filter(|part| part.len() == digits)?;
        let is_hex = part.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b));
        u128::from_str_radix(part, 16).ok().filter(|_| is_hex)
    };
    let (version, trace, parent, flags) = (number(2)?, number(32)?, number(16)?, number(2)?);
    // Later versions may have more parts.
    let is_whole = version != 0xff && (version != 0 || parts.next().is_none());
    let parent = u64::try_from(parent).ok()?;
    (is_whole && trace != 0 && parent != 0).then_some((Context { trace, parent }, flags & 1 == 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tracer(rate: u32) -> (Tracer, mpsc::Receiver<Finished>) {
        let (queue, finished) = mpsc::channel(1);
        (Tracer { threshold: threshold(rate), queue, counts: Arc::default() }, finished)
    }

    #[test]
    fn the_caller_decides_and_else_chance() {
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
            let begun = of(1_000_000, malformed.clone()).unwrap();
            assert!(begun.parent == 0 && begun.trace != 0, "{malformed}");
        }
    }

    #[test]
    fn the_rate_is_a_share_of_a_million() {
        let (tracer, _) = tracer(250_000);
        let sampled = (0..20_000).filter(|_| tracer.context(&HeaderMap::new()).is_some()).count();
        // Five thousand on average. A test that fails by chance once in 10^50 runs may be wrong.
        assert!((4_000..6_000).contains(&sampled), "{sampled}");
    }

    #[test]
    fn calls_past_the_bound_are_counted_and_lost() {
        let (tracer, mut finished) = tracer(1_000_000);
        let (tracer, traffic) = (Arc::new(tracer), crate::grpc::Traffic::default());
        let put = traffic.of("/etcdserverpb.KV/Put").unwrap();
        for _ in 0..3 {
            tracer.begin(put, &HeaderMap::new()).unwrap().end(Code::Ok);
        }
        assert_eq!(tracer.counts.lost.load(Relaxed), 2);
        assert_eq!(finished.try_recv().unwrap().method.name, "Put");
    }
}
