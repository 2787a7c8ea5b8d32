//! Warnings about ranges and requests of the key space that take too long, in etcd's words.

use std::borrow::Cow;
use std::fmt;
use std::time::{Instant, SystemTime};

use bytes::Bytes;
use revd_api::etcdserverpb as pb;
use revd_mvcc::{Range, Ranged, Rest};

use revd_member::fields::{timestamp, took};
use revd_member::metric::Operation;

use super::checks::Door;
use crate::limits::{QUOTED_BYTES_MAX, truncate_lossy};
use crate::status::Status;

/// A key as a log line shows it.
fn quoted(key: &[u8]) -> Cow<'_, str> {
    truncate_lossy(key, QUOTED_BYTES_MAX)
}

/// Measures how long a range takes.
pub(super) struct RangeTimer(Instant);

impl RangeTimer {
    /// Starts the clock. To be called before the range waits for anything.
    pub(super) fn start() -> Self {
        Self(Instant::now())
    }

    /// Records how long the range took. Warns if it is answered, but took longer than
    /// `--warning-apply-duration`.
    pub(super) fn ended(
        self,
        door: &Door,
        range: &Range,
        done: &Result<(Ranged, Option<Rest>), Status>,
    ) {
        let (elapsed, limit) = (self.0.elapsed(), door.config.warning_apply);
        door.member.durations().requested(Operation::Range, done.is_ok(), elapsed);
        let Some((done, rest)) = done.as_ref().ok().filter(|_| elapsed > limit) else { return };
        door.member.meters().slow_applies.add(1);
        let Range { key, range_end, limit: most, serializable, .. } = range;
        tracing::warn!(
            took = took(elapsed),
            "expected-duration" = took(limit),
            prefix = "read-only range ",
            request = %format_args!(
                "key:{:?} range_end:{:?} limit:{most} serializable:{serializable}",
                quoted(key),
                quoted(range_end),
            ),
            response = %format_args!(
                "range_response_count:{} size:{}",
                done.returned,
                done.kvs.len() + rest.as_ref().map_or(0, Rest::bytes)
            ),
            "apply request took too long"
        );
    }
}

/// A request in short, without its values.
#[derive(Debug)]
pub(super) enum Asked {
    /// A request for the keys of a range.
    Keys { key: Bytes, range_end: Bytes },
    /// A put of a value with this many bytes.
    Value { key: Bytes, bytes: usize },
    /// A transaction with this many compares, and operations in its two branches.
    Txn { compares: usize, success: usize, failure: usize },
}

impl Asked {
    pub(super) fn range(request: &pb::RangeRequest) -> Self {
        Self::Keys { key: request.key.clone(), range_end: request.range_end.clone() }
    }

    pub(super) fn put(request: &pb::PutRequest) -> Self {
        Self::Value { key: request.key.clone(), bytes: request.value.len() }
    }

    pub(super) fn delete(request: &pb::DeleteRangeRequest) -> Self {
        Self::Keys { key: request.key.clone(), range_end: request.range_end.clone() }
    }

    pub(super) fn txn(request: &pb::TxnRequest) -> Self {
        let pb::TxnRequest { compare, success, failure } = request;
        Self::Txn { compares: compare.len(), success: success.len(), failure: failure.len() }
    }
}

impl fmt::Display for Asked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Keys { key, range_end } => {
                write!(f, "key:{:?} range_end:{:?}", quoted(key), quoted(range_end))
            }
            Self::Value { key, bytes } => write!(f, "key:{:?} value_size:{bytes}", quoted(key)),
            Self::Txn { compares, success, failure } => {
                write!(
                    f,
                    "compare_count:{compares} success_count:{success} failure_count:{failure}"
                )
            }
        }
    }
}

/// Measures how long a call takes, from its admission to its end. The call may also end by a
/// failure, or because the client has gone.
pub(super) struct CallTimer<'a> {
    door: &'a Door,
    begun: Instant,
    method: &'static str,
    asked: Asked,
    /// How many records the answer has; -1 without an answer, as etcd writes it.
    records: i64,
}

impl<'a> CallTimer<'a> {
    /// Starts the clock.
    pub(super) fn start(door: &'a Door, method: &'static str, asked: Asked) -> Self {
        Self { door, begun: Instant::now(), method, asked, records: -1 }
    }

    /// Notes that the call is answered, with this many records.
    pub(super) fn answered(mut self, records: i64) {
        self.records = records;
    }
}

impl Drop for CallTimer<'_> {
    /// Warns if the call took longer than `--warning-unary-request-duration`.
    fn drop(&mut self) {
        let elapsed = self.begun.elapsed();
        if elapsed <= self.door.config.warning_request {
            return;
        }
        let begun = SystemTime::now().checked_sub(elapsed).unwrap_or(SystemTime::UNIX_EPOCH);
        tracing::warn!(
            "start time" = timestamp(begun),
            "time spent" = took(elapsed),
            "response type" = self.method,
            "response count" = self.records,
            "request content" = %self.asked,
            "request stats"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_keys_are_truncated_in_warnings() {
        let long = Bytes::from(vec![b'k'; 1 << 20]);
        let shown = "k".repeat(QUOTED_BYTES_MAX) + "...";
        let range = Asked::Keys { key: long.clone(), range_end: long.clone() };
        assert_eq!(range.to_string(), format!("key:{shown:?} range_end:{shown:?}"));
        let put = Asked::Value { key: long, bytes: 3 };
        assert_eq!(put.to_string(), format!("key:{shown:?} value_size:3"));
    }
}
