//! The options of reads, and the requests that follow from them.

use std::time::Duration;

use bytes::Bytes;
use revd_client::etcdserverpb::RangeRequest;
use revd_client::{Keys, request};

/// How to read from a cluster.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// How long to wait for each part of a scan or a replay.
    pub timeout: Duration,
    /// Whether the client already limits the size of responses.
    pub has_response_limit: bool,
    /// Whether a member serves reads from its own state, which needs no quorum but may be stale.
    /// A replay without a leader also needs [`revd_client::Client::with_one_server`].
    pub serializable: bool,
}

impl Limits {
    /// Linearizable reads, by a client that does not limit the size of responses.
    pub const fn new(timeout: Duration) -> Self {
        Self { timeout, has_response_limit: false, serializable: false }
    }

    pub(crate) fn get(self, keys: impl Into<Keys>, revision: i64) -> RangeRequest {
        RangeRequest { revision, serializable: self.serializable, ..request::get(keys) }
    }

    pub(crate) fn count(self, keys: impl Into<Keys>, revision: i64) -> RangeRequest {
        RangeRequest { count_only: true, ..self.get(keys, revision) }
    }

    /// Reads only the lowest key of a prefix: a cheap request that any of its readers may make.
    pub(crate) fn probe(self, prefix: &Bytes, revision: i64) -> RangeRequest {
        self.count(Keys::prefix(prefix.clone()).into_wire().0, revision)
    }
}
