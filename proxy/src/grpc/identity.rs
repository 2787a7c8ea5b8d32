//! Who is calling, as the servers are to know it.

use std::fmt;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue};
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Request};

/// The fields that say who is calling, and whether the call needs a cluster with a leader.
const FIELDS: [HeaderName; 3] = [
    HeaderName::from_static("token"),
    HeaderName::from_static("authorization"),
    HeaderName::from_static("hasleader"),
];

/// How long a question of the proxy's own may take. Servers give up sooner by themselves.
const PATIENCE: Duration = Duration::from_secs(10);

/// What a caller has shown. Questions that the proxy asks for him show the same.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Identity([Option<HeaderValue>; 3]);

/// Tokens are secrets.
impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = FIELDS.into_iter().zip(&self.0).filter(|(_, value)| value.is_some());
        f.debug_set().entries(shown.map(|(name, _)| name)).finish()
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

    /// Whether the call is to end when the cluster has no leader.
    pub(super) fn needs_leader(&self) -> bool {
        self.0[2].as_ref().is_some_and(|value| value == "true")
    }

    /// The message as a call of this caller's, which lasts as long as it has to.
    pub(super) fn stream<M>(&self, message: M) -> Request<M> {
        let fields = FIELDS.into_iter().zip(&self.0);
        let headers = fields.filter_map(|(name, value)| Some((name, value.clone()?)));
        let mut headers = headers.collect();
        mark_forwarded(&mut headers);
        Request::from_parts(MetadataMap::from_headers(headers), Extensions::default(), message)
    }

    /// The message as a short call of this caller's.
    pub(super) fn ask<M>(&self, message: M) -> Request<M> {
        let mut request = self.stream(message);
        request.set_timeout(PATIENCE);
        request
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_is_known_by_what_he_shows_and_it_is_not_printed() {
        let field = |name, value| (HeaderName::from_static(name), HeaderValue::from_static(value));
        let headers = HeaderMap::from_iter([field("token", "secret"), field("user-agent", "a")]);
        let identity = Identity::of(&headers);
        assert_eq!(identity.ask(()).metadata().get("token").unwrap(), "secret");
        assert!(identity.stream(()).metadata().get("user-agent").is_none());
        assert!(!format!("{identity:?}").contains("secret"), "{identity:?}");
        assert!(!identity.needs_leader());
    }
}
