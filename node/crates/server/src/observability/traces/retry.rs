//! The retry policy for span export: retryable gRPC codes, backoff and jitter, as the OTLP
//! specification prescribes.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use http::{HeaderMap, StatusCode};
use prost::Message;
use revd_net::backoff::Backoff;

use super::random;
use crate::status::Code;

/// The backoff between attempts to send a batch, before jitter.
pub(super) const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// The longest delay that a collector can request.
const REQUESTED_DELAY_MAX: Duration = Duration::from_secs(300);

/// `google.rpc.Status`.
#[derive(Message)]
struct RpcStatus {
    #[prost(message, repeated, tag = "3")]
    details: Vec<Any>,
}

/// `google.protobuf.Any`.
#[derive(Message)]
struct Any {
    #[prost(string, tag = "1")]
    type_url: String,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

/// `google.rpc.RetryInfo`.
#[derive(Message)]
struct RetryInfo {
    #[prost(message, optional, tag = "1")]
    retry_delay: Option<ProtoDuration>,
}

/// `google.protobuf.Duration`.
#[derive(Message)]
struct ProtoDuration {
    #[prost(int64, tag = "1")]
    seconds: i64,
    #[prost(int32, tag = "2")]
    nanos: i32,
}

/// The minimum delay before a rejected batch is sent again, or `None` if it must be dropped.
pub(super) fn minimum_delay(code: Code, trailers: &HeaderMap) -> Option<Duration> {
    match code {
        Code::Cancelled
        | Code::DeadlineExceeded
        | Code::Aborted
        | Code::OutOfRange
        | Code::Unavailable
        | Code::DataLoss => Some(requested_delay(trailers).unwrap_or_default()),
        // Without `RetryInfo` the error is permanent, for example because the batch is too large.
        Code::ResourceExhausted => requested_delay(trailers),
        _ => None,
    }
}

/// Whether gRPC maps an HTTP status, usually a proxy's, to a retryable code.
pub(super) fn is_retryable_status(status: StatusCode) -> bool {
    matches!(status.as_u16(), 429 | 502 | 503 | 504)
}

/// The delay in the `RetryInfo` of a status, if it has one.
fn requested_delay(trailers: &HeaderMap) -> Option<Duration> {
    let encoded = trailers.get("grpc-status-details-bin")?.to_str().ok()?;
    let status = STANDARD_NO_PAD.decode(encoded.trim_end_matches('=')).ok()?;
    let details = RpcStatus::decode(&status[..]).ok()?.details;
    let info = details.iter().find(|any| any.type_url.ends_with("google.rpc.RetryInfo"))?;
    let delay = RetryInfo::decode(&info.value[..]).ok()?.retry_delay.unwrap_or_default();
    let seconds = Duration::from_secs(delay.seconds.try_into().unwrap_or(0));
    let nanos = Duration::from_nanos(delay.nanos.try_into().unwrap_or(0));
    Some(REQUESTED_DELAY_MAX.min(seconds.saturating_add(nanos)))
}

/// Shortens a delay by a random amount of up to 25%.
pub(super) fn with_jitter(delay: Duration) -> Duration {
    delay - delay / 1_000 * (random() % 250) as u32
}

#[cfg(test)]
pub(super) mod tests {
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    /// Trailers with a `RetryInfo`, encoded by hand to check the field numbers.
    pub(crate) fn retry_after(seconds: u8) -> HeaderMap {
        let name = b"type.googleapis.com/google.rpc.RetryInfo";
        let status =
            [&[0x08, 8, 0x1a, 48, 0x0a, 40], &name[..], &[0x12, 4, 0x0a, 2, 0x08, seconds]];
        let value = STANDARD.encode(status.concat()).parse().unwrap();
        HeaderMap::from_iter([("grpc-status-details-bin".parse().unwrap(), value)])
    }

    #[test]
    fn only_the_codes_of_the_specification_are_retried() {
        let retried = |trailers: &HeaderMap, delay| {
            let is_retried =
                |code: &i32| minimum_delay(Code::from_number(*code), trailers) == Some(delay);
            (1..=16).filter(is_retried).collect::<Vec<_>>()
        };
        assert_eq!(retried(&HeaderMap::new(), Duration::ZERO), [1, 4, 10, 11, 14, 15]);
        assert_eq!(retried(&retry_after(7), Duration::from_secs(7)), [1, 4, 8, 10, 11, 14, 15]);
    }

    #[test]
    fn the_backoff_doubles_up_to_its_limit() {
        let mut backoff = BACKOFF;
        for seconds in [1, 2, 4, 8, 16].into_iter().chain([30; 100]) {
            let (full, delay) = (Duration::from_secs(seconds), with_jitter(backoff.next_delay()));
            assert!((full * 3 / 4..=full).contains(&delay), "{delay:?}, expected {full:?}");
        }
    }
}
