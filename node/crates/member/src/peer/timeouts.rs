//! The timeouts of peer connections. As in etcd, they grow with the election timeout, which an
//! operator raises for a slow network.

use std::time::Duration;

use crate::config::MemberConfig;

/// Closes a connection that accepts no bytes for this long. It is etcd's default for
/// `--raft-write-timeout` and `--raft-read-timeout`.
pub(super) const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
pub(super) struct Timeouts {
    /// For a TCP connection to be established.
    pub(super) dial: Duration,
    /// For the response to a stream's handshake.
    pub(super) handshake: Duration,
    /// For the bytes of the `rest` stream to be acknowledged. A new connection recovers sooner than
    /// TCP's backoff, but needs time on a busy host.
    pub(super) delivery: Duration,
    /// For the response to a request.
    pub(super) request: Duration,
}

impl Timeouts {
    pub(super) fn of(config: &MemberConfig) -> Self {
        let election = config.options.election_timeout;
        let dial = Duration::from_secs(1) + election;
        Self {
            dial,
            handshake: dial.max(WRITE_TIMEOUT),
            delivery: election.max(Duration::from_secs(1)),
            request: config.options.request_timeout(),
        }
    }
}

impl Default for Timeouts {
    fn default() -> Self {
        Self::of(&MemberConfig::default())
    }
}
