//! The caller's credentials, which the proxy attaches to the calls that it makes on the caller's
//! behalf.

use std::fmt;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue};
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Request};

/// The headers with the auth token, and the one that requires the cluster to have a leader.
const FIELDS: [HeaderName; 3] = [
    HeaderName::from_static("token"),
    HeaderName::from_static("authorization"),
    HeaderName::from_static("hasleader"),
];

/// The deadline for the proxy's own unary calls. The servers normally time out sooner.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// A caller's values for the headers in [`FIELDS`]. The default is an anonymous caller.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Identity([Option<HeaderValue>; 3]);

/// Prints only the header names, because tokens are secrets.
impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let present = FIELDS.into_iter().zip(&self.0).filter(|(_, value)| value.is_some());
        f.debug_set().entries(present.map(|(name, _)| name)).finish()
    }
}

/// Tells revd servers that the proxy's certificate is not the caller's. Without this, even a
/// certificate without a common name would make an anonymous caller a user.
pub(super) fn mark_forwarded(headers: &mut HeaderMap) {
    headers.insert(revd_client::FORWARDED, HeaderValue::from_static("true"));
}

impl Identity {
    pub(super) fn of(headers: &HeaderMap) -> Self {
        Self(FIELDS.map(|name| headers.get(name).cloned()))
    }

    /// Whether the call must fail when the cluster has no leader.
    pub(super) fn needs_leader(&self) -> bool {
        self.0[2].as_ref().is_some_and(|value| value == "true")
    }

    /// Builds a request on behalf of this caller, without a deadline.
    pub(super) fn request<M>(&self, message: M) -> Request<M> {
        let fields = FIELDS.into_iter().zip(&self.0);
        let headers = fields.filter_map(|(name, value)| Some((name, value.clone()?)));
        let mut headers = headers.collect();
        mark_forwarded(&mut headers);
        Request::from_parts(MetadataMap::from_headers(headers), Extensions::default(), message)
    }

    /// Builds a request on behalf of this caller, with [`REQUEST_TIMEOUT`] as its deadline.
    pub(super) fn unary<M>(&self, message: M) -> Request<M> {
        let mut request = self.request(message);
        request.set_timeout(REQUEST_TIMEOUT);
        request
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_identity_headers_are_forwarded_and_debug_hides_their_values() {
        let field = |name, value| (HeaderName::from_static(name), HeaderValue::from_static(value));
        let headers = HeaderMap::from_iter([field("token", "secret"), field("user-agent", "a")]);
        let identity = Identity::of(&headers);
        assert_eq!(identity.unary(()).metadata().get("token").unwrap(), "secret");
        assert!(identity.request(()).metadata().get("user-agent").is_none());
        assert!(!format!("{identity:?}").contains("secret"), "{identity:?}");
        assert!(!identity.needs_leader());
    }
}
