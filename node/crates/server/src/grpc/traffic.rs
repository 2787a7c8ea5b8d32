//! Per-method gRPC metrics: counts of calls, messages and bytes, and handling times.
//!
//! Each call's state machine (`Exchange`) records the metrics as messages arrive and leave, so
//! services need no code for it. A call that is dropped before it ends counts as cancelled.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use revd_member::metric::{Counter, Histogram};

use super::cost::RequestCost;
use super::methods::{Listed, METHODS};
use crate::auth::MethodInfo;
use crate::limits::Budget;
use crate::limits::{LABEL_BYTES_MAX, truncate};
use crate::status::Code;

/// Whether a method streams its requests or responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// One request, one response.
    Unary,
    /// One request, a stream of responses.
    ServerStream,
    /// A stream in each direction.
    BidiStream,
}

impl Shape {
    /// The label value in metrics.
    #[must_use]
    pub const fn text(self) -> &'static str {
        match self {
            Self::Unary => "unary",
            Self::ServerStream => "server_stream",
            Self::BidiStream => "bidi_stream",
        }
    }
}

/// The number of gRPC status codes.
const CODES: usize = Code::ALL.len();

/// The upper bounds of the handling time histogram's buckets in seconds, as in etcd.
pub(crate) const HANDLING_BOUNDS: [f64; 11] =
    [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

/// The counters of one method.
#[derive(Debug)]
pub struct Method {
    /// `package.Service`.
    pub service: &'static str,
    /// The method's name in its service.
    pub name: &'static str,
    /// Whether the method streams.
    pub shape: Shape,
    pub(crate) info: &'static MethodInfo,
    /// The row of the method in the table, counted across services.
    pub(crate) row: usize,
    pub(super) cost: RequestCost,
    started: AtomicU64,
    handled: [AtomicU64; CODES],
    received: AtomicU64,
    received_bytes: AtomicU64,
    sent: AtomicU64,
    sent_bytes: AtomicU64,
    handling: [AtomicU64; HANDLING_BOUNDS.len() + 1],
    handling_microseconds: AtomicU64,
}

/// A snapshot of one method's counters.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Counts {
    /// Calls started.
    pub started: u64,
    /// Calls ended, by code.
    pub handled: [u64; CODES],
    /// Messages received.
    pub received: u64,
    /// Bytes of received messages, excluding their 5-byte prefixes.
    pub received_bytes: u64,
    /// Messages sent.
    pub sent: u64,
    /// Bytes of sent messages, excluding their 5-byte prefixes.
    pub sent_bytes: u64,
    /// The handling time histogram: one count for each bucket of [`HANDLING_BOUNDS`], and one for
    /// longer calls. All are 0 unless times are measured.
    pub handling: [u64; HANDLING_BOUNDS.len() + 1],
    /// The sum of these times, in seconds.
    pub handling_seconds: f64,
}

impl Method {
    fn new(service: &'static str, info: &'static MethodInfo, shape: Shape, row: usize) -> Self {
        Self {
            service,
            name: info.name,
            shape,
            info,
            row,
            cost: RequestCost::of(service, info.name),
            started: AtomicU64::new(0),
            handled: Default::default(),
            received: AtomicU64::new(0),
            received_bytes: AtomicU64::new(0),
            sent: AtomicU64::new(0),
            sent_bytes: AtomicU64::new(0),
            handling: Default::default(),
            handling_microseconds: AtomicU64::new(0),
        }
    }

    /// Whether a call ends without action by the client, unlike a watch or a wait for a lock.
    #[must_use]
    pub fn ends_by_itself(&self) -> bool {
        let waits = ["Observe", "Watch", "Lock", "Campaign"];
        self.shape != Shape::BidiStream && !waits.contains(&self.name)
    }

    /// Whether a call keeps leases or the cluster alive, so that it must work on a connection that
    /// other calls have filled.
    pub(crate) fn has_priority(&self) -> bool {
        matches!(self.name, "LeaseKeepAlive" | "Compact" | "Alarm" | "Status" | "Check")
            || self.service == "etcdserverpb.Cluster"
    }

    pub(crate) fn start(&self) {
        self.started.fetch_add(1, Relaxed);
    }

    pub(crate) fn end(&self, code: Code, took: Option<Duration>) {
        self.handled[code as usize].fetch_add(1, Relaxed);
        let Some(took) = took else { return };
        let bucket = HANDLING_BOUNDS.iter().position(|bound| took.as_secs_f64() <= *bound);
        self.handling[bucket.unwrap_or(HANDLING_BOUNDS.len())].fetch_add(1, Relaxed);
        self.handling_microseconds.fetch_add(took.as_micros() as u64, Relaxed);
    }

    pub(crate) fn receive(&self, messages: u64, bytes: u64) {
        self.received.fetch_add(messages, Relaxed);
        self.received_bytes.fetch_add(bytes, Relaxed);
    }

    pub(crate) fn send(&self, messages: u64, bytes: u64) {
        self.sent.fetch_add(messages, Relaxed);
        self.sent_bytes.fetch_add(bytes, Relaxed);
    }

    /// A snapshot of the counters.
    pub fn counts(&self) -> Counts {
        let load = |number: &AtomicU64| number.load(Relaxed);
        Counts {
            started: load(&self.started),
            handled: std::array::from_fn(|code| load(&self.handled[code])),
            received: load(&self.received),
            received_bytes: load(&self.received_bytes),
            sent: load(&self.sent),
            sent_bytes: load(&self.sent_bytes),
            handling: std::array::from_fn(|bucket| load(&self.handling[bucket])),
            handling_seconds: load(&self.handling_microseconds) as f64 / 1e6,
        }
    }
}

/// The counters of all methods.
#[derive(Debug)]
pub struct Traffic {
    services: Vec<(&'static str, Vec<Arc<Method>>)>,
    /// Whether handling times are measured.
    pub takes_times: bool,
    /// Accepted calls, by the API version that the client reports.
    pub requests: Requests,
    pub(crate) write_queue: WriteQueueMetrics,
    pub(crate) budget: Budget,
}

/// The metrics of the writes that were not admitted immediately.
#[derive(Debug, Default)]
pub(crate) struct WriteQueueMetrics {
    pub(crate) queued: Counter,
    pub(crate) rejected: Counter,
    pub(crate) waits: Histogram,
}

impl Default for Traffic {
    fn default() -> Self {
        Self::new(false)
    }
}

impl Traffic {
    pub(crate) fn with_budget(self, budget: Budget) -> Self {
        Self { budget, ..self }
    }

    /// Creates zeroed counters for all methods.
    #[must_use]
    pub fn new(takes_times: bool) -> Self {
        let mut rows = 0..;
        let of_service = |(service, methods): &Listed| {
            let method = |(&(info, shape), row)| Arc::new(Method::new(service, info, shape, row));
            (*service, methods.iter().zip(&mut rows).map(method).collect())
        };
        let services = METHODS.iter().map(of_service).collect();
        let (requests, write_queue) = Default::default();
        Self { services, takes_times, requests, write_queue, budget: Budget::unlimited() }
    }

    /// Looks up a method by its path, `/package.Service/Method`.
    #[must_use]
    pub fn of(&self, path: &str) -> Option<&Arc<Method>> {
        let (service, name) = path.strip_prefix('/')?.split_once('/')?;
        let (_, methods) = self.services.iter().find(|(known, _)| *known == service)?;
        methods.iter().find(|method| method.name == name)
    }

    /// All methods.
    pub fn methods(&self) -> impl Iterator<Item = &Method> {
        self.services.iter().flat_map(|(_, methods)| methods).map(|method| &**method)
    }
}

/// The number of client versions that are counted separately. All others share one counter.
const VERSIONS_MAX: usize = 16;

/// The labels for clients that report no version, and for versions beyond the limit.
const UNKNOWN: &str = "unknown";
const OTHERS: &str = "others";

/// Counts of accepted unary and streaming calls, by client version.
#[derive(Debug, Default)]
pub struct Requests {
    unknown: [AtomicU64; 2],
    versions: [OnceLock<(Box<str>, [AtomicU64; 2])>; VERSIONS_MAX],
    others: [AtomicU64; 2],
}

impl Requests {
    /// Counts a call.
    pub fn count(&self, version: Option<&str>, is_stream: bool) {
        self.of(version)[usize::from(is_stream)].fetch_add(1, Relaxed);
    }

    fn of(&self, version: Option<&str>) -> &[AtomicU64; 2] {
        let version = match version {
            None | Some(UNKNOWN) => return &self.unknown,
            Some(OTHERS) => return &self.others,
            Some(version) => truncate(version, LABEL_BYTES_MAX),
        };
        for slot in &self.versions {
            let (known, counts) = slot.get_or_init(|| ((*version).into(), Default::default()));
            if **known == *version {
                return counts;
            }
        }
        &self.others
    }

    /// The unary and streaming call counts of each version that has made a call.
    pub fn counts(&self) -> Vec<(&str, [u64; 2])> {
        let known = self.versions.iter().filter_map(OnceLock::get);
        let known = known.map(|(version, counts)| (&**version, counts));
        let all = known.chain([(UNKNOWN, &self.unknown), (OTHERS, &self.others)]);
        let all =
            all.map(|(version, counts)| (version, counts.each_ref().map(|n| n.load(Relaxed))));
        all.filter(|(_, counts)| *counts != [0, 0]).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// The table has exactly the methods of the .proto files.
    #[test]
    fn every_api_method_is_counted() {
        let set = prost_reflect::DescriptorPool::decode(revd_api::FILE_DESCRIPTOR_SET).unwrap();
        let listed: BTreeSet<_> = Traffic::default()
            .methods()
            .map(|method| (format!("{}/{}", method.service, method.name), method.shape.text()))
            .collect();
        let mut declared = BTreeSet::new();
        for service in set.services() {
            for method in service.methods() {
                let shape = match (method.is_client_streaming(), method.is_server_streaming()) {
                    (false, false) => Shape::Unary,
                    (false, true) => Shape::ServerStream,
                    _ => Shape::BidiStream,
                };
                let name = format!("{}/{}", service.full_name(), method.name());
                declared.insert((name, shape.text()));
            }
        }
        assert_eq!(listed, declared);
    }

    #[test]
    fn a_path_leads_to_its_method() {
        let traffic = Traffic::default();
        assert_eq!(traffic.of("/etcdserverpb.KV/Put").map(|method| method.name), Some("Put"));
        for path in ["/etcdserverpb.KV/Nope", "/nope/Put", "etcdserverpb.KV/Put", "/", ""] {
            assert!(traffic.of(path).is_none(), "{path}");
        }
    }

    #[test]
    fn times_fall_into_their_buckets() {
        let traffic = Traffic::new(true);
        let method = traffic.of("/etcdserverpb.KV/Put").unwrap();
        for millis in [5, 6, 10_000, 10_001] {
            method.end(Code::Unavailable, Some(Duration::from_millis(millis)));
        }
        let counts = method.counts();
        assert_eq!(counts.handled[14], 4);
        assert_eq!((counts.handling[0], counts.handling[1]), (1, 1));
        assert_eq!((counts.handling[10], counts.handling[11]), (1, 1));
        assert!((counts.handling_seconds - 20.012).abs() < 1e-9);
    }

    #[test]
    fn versions_past_the_bound_count_as_one() {
        let requests = Requests::default();
        assert_eq!(requests.counts(), []);
        requests.count(None, false);
        for n in 0..VERSIONS_MAX + 2 {
            requests.count(Some(&format!("3.{n}")), true);
        }
        requests.count(Some("3.0"), false);
        let counts = requests.counts();
        assert_eq!(counts.len(), VERSIONS_MAX + 2);
        assert_eq!(counts[0], ("3.0", [1, 1]));
        assert_eq!(counts[VERSIONS_MAX..], [("unknown", [1, 0]), ("others", [0, 2])]);
    }

    #[test]
    fn a_long_version_is_truncated() {
        let requests = Requests::default();
        for length in [LABEL_BYTES_MAX + 1, 1 << 20] {
            requests.count(Some(&"v".repeat(length)), false);
        }
        let label = "v".repeat(LABEL_BYTES_MAX) + "...";
        assert_eq!(requests.counts(), [(label.as_str(), [2, 0])]);
    }
}
