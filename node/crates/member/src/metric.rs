//! Metric types and counters. The metrics use etcd's Prometheus names where etcd has them.
//!
//! [`Handle::metrics`](crate::Handle::metrics) and [`Handle::families`](crate::Handle::families)
//! return the current values.

mod counters;
mod durations;
mod histogram;
mod promotions;
pub(crate) mod storage;

pub use counters::{BOUNDS, Counter, Held, Meters};
pub use durations::{Durations, RequestType};
pub use histogram::Histogram;
pub(crate) use promotions::PromotionFailures;

/// A metric without labels.
#[derive(Clone, Debug, PartialEq)]
pub struct Metric {
    /// The Prometheus metric name.
    pub name: &'static str,
    /// The help text, one sentence.
    pub help: &'static str,
    /// The current value.
    pub value: Value,
}

/// The value of a [`Metric`].
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A monotonically increasing count.
    Counter(u64),
    /// A value that can decrease, or that etcd exports as a gauge.
    Gauge(i64),
    /// A distribution of observations.
    Histogram(Buckets),
}

/// A metric family: time series that share a name and differ in their labels.
#[derive(Clone, Debug, PartialEq)]
pub struct Family {
    /// The Prometheus metric name.
    pub name: &'static str,
    /// The help text, one sentence.
    pub help: &'static str,
    /// Each series with its labels, formatted as `name="value",name="value"`. All values have the
    /// same type. As in etcd, a series appears only after its first observation.
    pub rows: Vec<(String, Value)>,
}

/// The buckets and the sum of a histogram.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Buckets {
    /// The upper bounds of all buckets except the last, which is unbounded.
    pub bounds: Vec<f64>,
    /// The number of observations in each bucket, not cumulative. One element longer than `bounds`.
    pub counts: Vec<u64>,
    /// The sum of all observations.
    pub sum: f64,
}

/// Escapes a Prometheus label value.
#[must_use]
pub fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}
