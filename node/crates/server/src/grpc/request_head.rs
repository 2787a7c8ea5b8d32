//! The parsed headers of a gRPC request: method, metadata, compression and timeout.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::{HeaderMap, HeaderValue};

use super::traffic::{Method, Traffic};
use crate::limits::{QUOTED_BYTES_MAX, truncate_lossy};

pub(crate) const GRPC_TIMEOUT: &str = "grpc-timeout";
const GRPC_ENCODING: &str = "grpc-encoding";

/// The parsed headers of a call. Clients repeat them, so they are parsed once and shared.
#[derive(Clone, Debug)]
pub struct RequestHead {
    shared: Arc<SharedFields>,
    /// The value of `grpc-timeout`, or the reason why it is malformed.
    pub(super) timeout: Result<Option<Duration>, String>,
}

/// The part that is the same in consecutive calls.
#[derive(Debug)]
struct SharedFields {
    path: String,
    metadata: Arc<HeaderMap>,
    compression: Compression,
    /// Looked up by the first call.
    method: OnceLock<Option<Arc<Method>>>,
}

/// The value of `grpc-encoding`. A flag in each message says whether it is actually compressed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Compression {
    None,
    Gzip,
    Unknown(String),
}

impl RequestHead {
    /// Parses the path and headers of a call.
    #[must_use]
    pub fn new(path: &str, mut metadata: HeaderMap) -> Self {
        let timeout = metadata.remove(GRPC_TIMEOUT);
        let compression = match metadata.get(GRPC_ENCODING).map(HeaderValue::as_bytes) {
            None | Some(b"" | b"identity") => Compression::None,
            Some(b"gzip") => Compression::Gzip,
            Some(other) => Compression::Unknown(truncate_lossy(other, QUOTED_BYTES_MAX).into()),
        };
        let (path, metadata, method) = (path.to_owned(), Arc::new(metadata), OnceLock::new());
        let shared = Arc::new(SharedFields { path, metadata, compression, method });
        Self { shared, timeout: read_timeout(timeout.as_ref().map(HeaderValue::as_bytes)) }
    }

    /// A copy with a different `grpc-timeout` value, or without one.
    #[must_use]
    pub fn with_timeout(&self, timeout: Option<&[u8]>) -> Self {
        Self { shared: Arc::clone(&self.shared), timeout: read_timeout(timeout) }
    }

    /// Whether the timeout is absent or valid.
    pub(crate) const fn has_valid_timeout(&self) -> bool {
        self.timeout.is_ok()
    }

    /// The timeout, encoded again as a `grpc-timeout` value for plain HTTP handlers.
    pub(crate) fn timeout_field(&self) -> Option<HeaderValue> {
        let text = match &self.timeout {
            Ok(limit) => {
                let limit = (*limit)?;
                let nanoseconds = limit.as_nanos();
                let units = [(1, 'n'), (1_000, 'u'), (1_000_000, 'm'), (1_000_000_000, 'S')];
                let counts = units.map(|(unit, name)| (nanoseconds / unit, name));
                let (count, unit) = counts.into_iter().find(|(count, _)| *count < 100_000_000)?;
                format!("{count}{unit}")
            }
            Err(_) => "malformed".to_owned(),
        };
        HeaderValue::try_from(text).ok()
    }

    /// The request path. For a gRPC method it is `/package.Service/Method`.
    #[must_use]
    pub fn path(&self) -> &str {
        &self.shared.path
    }

    /// The headers, without `grpc-timeout`.
    #[must_use]
    pub fn metadata(&self) -> &Arc<HeaderMap> {
        &self.shared.metadata
    }

    pub(super) fn compression(&self) -> &Compression {
        &self.shared.compression
    }

    /// The method, if there is one with this path.
    pub(crate) fn method(&self, traffic: &Traffic) -> Option<&Arc<Method>> {
        let SharedFields { path, method, .. } = &*self.shared;
        method.get_or_init(|| traffic.of(path).cloned()).as_ref()
    }
}

/// Parses a `grpc-timeout` value: up to 8 digits and a unit.
///
/// # Errors
/// grpc-go's message for a malformed value.
fn read_timeout(value: Option<&[u8]>) -> Result<Option<Duration>, String> {
    let Some(value) = value else { return Ok(None) };
    let text = truncate_lossy(value, QUOTED_BYTES_MAX);
    let what = match text.len() {
        0 | 1 => "string is too short",
        2..=9 => "unit is not recognized",
        _ => "string is too long",
    };
    let wrong = || format!("transport: timeout {what}: {text:?}");
    if !(2..=9).contains(&text.len()) {
        return Err(wrong());
    }
    let (digits, unit) = text.split_at_checked(text.len() - 1).ok_or_else(wrong)?;
    let unit = match unit {
        "H" => Duration::from_secs(3600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return Err(wrong()),
    };
    let count: u32 = digits
        .parse()
        .map_err(|_| format!("strconv.ParseUint: parsing {digits:?}: invalid syntax"))?;
    Ok(Some(unit * count))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request_head(name: &'static str, value: &'static str) -> RequestHead {
        let field = (name.parse().unwrap(), value.parse().unwrap());
        RequestHead::new("/etcdserverpb.KV/Put", HeaderMap::from_iter([field]))
    }

    #[test]
    fn timeouts_are_read_as_grpc_go_does() {
        let read = |text| request_head(GRPC_TIMEOUT, text).timeout;
        assert_eq!(request_head("other", "5S").timeout, Ok(None));
        assert_eq!(read("5S"), Ok(Some(Duration::from_secs(5))));
        assert_eq!(read("0n"), Ok(Some(Duration::ZERO)));
        assert_eq!(read("99999999H"), Ok(Some(Duration::from_secs(99_999_999 * 3600))));
        for (text, why) in [
            ("S", "transport: timeout string is too short: \"S\""),
            ("999999999S", "transport: timeout string is too long: \"999999999S\""),
            ("5s", "transport: timeout unit is not recognized: \"5s\""),
            ("xS", "strconv.ParseUint: parsing \"x\": invalid syntax"),
            ("-1S", "strconv.ParseUint: parsing \"-1\": invalid syntax"),
        ] {
            assert_eq!(read(text), Err(why.to_owned()));
        }
        let later = request_head(GRPC_TIMEOUT, "5S").with_timeout(Some(b"1m"));
        assert_eq!(later.timeout, Ok(Some(Duration::from_millis(1))));
        assert_eq!(later.with_timeout(None).timeout, Ok(None));
        for (text, field) in
            [("5S", "5000000u"), ("3H", "10800000m"), ("0n", "0n"), ("x", "malformed")]
        {
            let again = request_head(GRPC_TIMEOUT, text).timeout_field().unwrap();
            assert_eq!(again, field);
        }
        assert_eq!(request_head("other", "5S").timeout_field(), None);
    }

    #[test]
    fn a_request_head_has_a_method_and_a_compression() {
        let traffic = Traffic::default();
        let named = request_head(GRPC_ENCODING, "identity");
        assert_eq!(named.method(&traffic).map(|method| method.name), Some("Put"));
        assert_eq!(*named.compression(), Compression::None);
        assert_eq!(*request_head(GRPC_ENCODING, "gzip").compression(), Compression::Gzip);
        let unknown = Compression::Unknown("snappy".to_owned());
        assert_eq!(*request_head(GRPC_ENCODING, "snappy").compression(), unknown);
    }
}
