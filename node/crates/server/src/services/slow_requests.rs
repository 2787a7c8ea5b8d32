//! Logs etcd's warnings for slow KV requests: "apply request took too long" and "request stats".
//! The debug level has the latter for each request.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;
use std::time::{Instant, SystemTime};

use bytes::Bytes;
use revd_api::etcdserverpb as pb;
use revd_mvcc::Range;
use revd_mvcc::store::{RangeResponse, RemainingRecords};

use revd_member::metric::RequestType;
use revd_net::fields::{timestamp, took};

use super::checks::ServiceContext;
use crate::auth::MethodInfo;
use crate::limits::clients::Meter;
use crate::limits::{Account, QUOTED_BYTES_MAX, truncate_lossy};
use crate::status::Status;

/// Truncates a key for a log line.
fn quoted(key: &[u8]) -> Cow<'_, str> {
    truncate_lossy(key, QUOTED_BYTES_MAX)
}

/// Measures how long a range takes.
pub(super) struct RangeTimer(Instant);

impl RangeTimer {
    /// Starts the timer. Call this before the range waits for anything.
    pub(super) fn start() -> Self {
        Self(Instant::now())
    }

    /// Records the duration, and logs a warning if the range succeeded but took longer than
    /// `--warning-apply-duration`.
    pub(super) fn ended(
        self,
        context: &ServiceContext,
        account: &Account,
        range: &Range,
        done: &Result<(RangeResponse, Option<RemainingRecords>), Status>,
    ) {
        let (elapsed, limit) = (self.0.elapsed(), context.config.member.warning_apply);
        context.member.durations().record_request(RequestType::Range, done.is_ok(), elapsed);
        let Some((done, rest)) = done.as_ref().ok().filter(|_| elapsed > limit) else { return };
        context.member.counters().slow_applies.add(1);
        let Range { key, range_end, limit: key_limit, serializable, .. } = range;
        tracing::warn!(
            took = took(elapsed),
            "expected-duration" = took(limit),
            user = account.meter().map(|meter| meter.user_name()),
            remote = account.address().map(tracing::field::display),
            prefix = "read-only range ",
            request = %format_args!(
                "key:{:?} range_end:{:?} limit:{key_limit} serializable:{serializable}",
                quoted(key),
                quoted(range_end),
            ),
            response = %format_args!(
                "range_response_count:{} size:{}",
                done.returned,
                done.kvs.len() + rest.as_ref().map_or(0, RemainingRecords::bytes)
            ),
            "apply request took too long"
        );
    }
}

/// A summary of a request for log output, without its values.
#[derive(Debug)]
pub(super) enum RequestSummary {
    /// A range or a deletion.
    Keys { key: Bytes, range_end: Bytes },
    /// A put, with the size of its value.
    Value { key: Bytes, bytes: usize },
    /// A transaction, with the number of compares and of operations in each branch.
    Txn { compares: usize, success: usize, failure: usize },
}

impl RequestSummary {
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

impl fmt::Display for RequestSummary {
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

/// Measures a call from its admission until it succeeds, fails or is canceled.
pub(super) struct CallTimer<'a> {
    context: &'a ServiceContext,
    started: Instant,
    meter: Option<Arc<Meter>>,
    method: &'static MethodInfo,
    summary: RequestSummary,
    /// The number of records in the response; -1 if there is no response, as in etcd.
    records: i64,
}

impl<'a> CallTimer<'a> {
    /// Starts the timer.
    pub(super) fn start(
        context: &'a ServiceContext,
        account: &Account,
        method: &'static MethodInfo,
        summary: RequestSummary,
    ) -> Self {
        let meter = account.meter().cloned();
        Self { context, started: Instant::now(), meter, method, summary, records: -1 }
    }

    /// Stops the timer for a call that returns `records` records.
    pub(super) fn succeeded(mut self, records: i64) {
        self.records = records;
    }
}

impl Drop for CallTimer<'_> {
    /// Warns if the call took longer than `--warning-unary-request-duration`.
    fn drop(&mut self) {
        let elapsed = self.started.elapsed();
        let started = || SystemTime::now().checked_sub(elapsed).unwrap_or(SystemTime::UNIX_EPOCH);
        let address = self.meter.as_ref().and_then(|meter| meter.address);
        // The level of an event must be a constant.
        macro_rules! log {
            ($level:ident) => {
                tracing::$level!(
                    "start time" = timestamp(started()),
                    "time spent" = took(elapsed),
                    user = self.meter.as_ref().map(|meter| meter.user_name()),
                    remote = address.map(tracing::field::display),
                    "response type" = format!("/etcdserverpb.KV/{}", self.method.name),
                    "response count" = self.records,
                    "request content" = %self.summary,
                    "request stats"
                )
            };
        }
        if elapsed > self.context.config.warning_request { log!(warn) } else { log!(debug) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_keys_are_truncated_in_warnings() {
        let long = Bytes::from(vec![b'k'; 1 << 20]);
        let shown = "k".repeat(QUOTED_BYTES_MAX) + "...";
        let range = RequestSummary::Keys { key: long.clone(), range_end: long.clone() };
        assert_eq!(range.to_string(), format!("key:{shown:?} range_end:{shown:?}"));
        let put = RequestSummary::Value { key: long, bytes: 3 };
        assert_eq!(put.to_string(), format!("key:{shown:?} value_size:3"));
    }
}
