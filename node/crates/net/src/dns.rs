//! DNS lookups through the system resolver, and retries with backoff during startup.
//!
//! `getaddrinfo` blocks and cannot be cancelled, and it may take longer than a caller's dial
//! timeout. Concurrent callers therefore share one lookup, and a slow result is kept briefly for
//! the next attempt. Nothing else is cached, so the next dial sees a changed record.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::backoff::Backoff;

/// How long a starting process waits for DNS by default. It outlasts the 30 s for which cluster
/// DNS commonly caches a negative response.
pub const STARTUP_WAIT: Duration = Duration::from_secs(60);

/// The first and the longest delay between two attempts of a [`Retry`].
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(3);

/// A lookup that takes this long is logged, and its result is kept for [`SLOW_RESULT_TTL`].
const SLOW_LOOKUP: Duration = Duration::from_millis(500);
const SLOW_RESULT_TTL: Duration = Duration::from_secs(3);

/// The maximum number of concurrent lookups. Each uses a thread.
const LOOKUPS_MAX: usize = 512;

/// A host name has no address, or the resolver has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot resolve {host:?}: {reason}")]
#[non_exhaustive]
pub struct ResolveError {
    /// The host name.
    pub host: String,
    /// The resolver's message.
    pub reason: String,
}

impl ResolveError {
    fn new(host: &str, reason: impl Display) -> Self {
        let reason = reason.to_string();
        let reason = reason.trim_start_matches("failed to lookup address information: ");
        Self { host: host.to_owned(), reason: reason.to_owned() }
    }
}

impl From<ResolveError> for io::Error {
    fn from(error: ResolveError) -> Self {
        Self::other(error)
    }
}

type Addresses = Result<Vec<SocketAddr>, ResolveError>;

/// The lookups in flight and the cached slow results, by host name.
static LOOKUPS: Mutex<BTreeMap<String, watch::Receiver<Option<Addresses>>>> =
    Mutex::new(BTreeMap::new());

/// Returns all addresses of a host, each with `port`, in the resolver's order of preference.
/// Cancel safe.
///
/// # Errors
/// [`ResolveError`] if there is no address.
pub async fn lookup(host: &str, port: u16) -> Result<Vec<SocketAddr>, ResolveError> {
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(address, port)]);
    }
    let mut addresses = shared_lookup(host, lookup_blocking).await?;
    addresses.iter_mut().for_each(|address| address.set_port(port));
    Ok(addresses)
}

/// The addresses of a host, with port 0.
pub(crate) fn lookup_blocking(host: &str) -> Addresses {
    let found = match (host, 0).to_socket_addrs() {
        Ok(found) => found,
        // The default URLs have this name (RFC 6761), and a minimal root has no hosts file.
        Err(_) if host.eq_ignore_ascii_case("localhost") => {
            return Ok(vec![(Ipv4Addr::LOCALHOST, 0).into()]);
        }
        Err(error) => return Err(ResolveError::new(host, error)),
    };
    let mut addresses = Vec::new();
    for address in found {
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    if addresses.is_empty() { Err(ResolveError::new(host, "no address")) } else { Ok(addresses) }
}

async fn shared_lookup(host: &str, resolve: fn(&str) -> Addresses) -> Addresses {
    let mut result = join_or_start(host, resolve)?;
    let result = result.wait_for(Option::is_some).await.ok().and_then(|result| result.clone());
    result.unwrap_or_else(|| Err(ResolveError::new(host, "the resolver thread has panicked")))
}

fn join_or_start(
    host: &str,
    resolve: fn(&str) -> Addresses,
) -> Result<watch::Receiver<Option<Addresses>>, ResolveError> {
    let mut lookups = LOOKUPS.lock();
    if let Some(result) = lookups.get(host) {
        return Ok(result.clone());
    }
    if lookups.len() >= LOOKUPS_MAX {
        return Err(ResolveError::new(host, format!("{LOOKUPS_MAX} other lookups are in flight")));
    }
    let (sender, receiver) = watch::channel(None);
    let name = host.to_owned();
    let thread = std::thread::Builder::new().name("revd-dns".into()).spawn(move || {
        let started = std::time::Instant::now();
        let result = resolve(&name);
        let took = started.elapsed();
        if took >= SLOW_LOOKUP {
            // Callers that have timed out never see the result, so only this line names the cause.
            let error = result.as_ref().err().map(|error| error.reason.as_str());
            tracing::warn!(host = name, took = ?took, error, "slow DNS lookup");
            sender.send_replace(Some(result.clone()));
            std::thread::sleep(SLOW_RESULT_TTL);
        }
        LOOKUPS.lock().remove(&name);
        sender.send_replace(Some(result));
    });
    thread.map_err(|error| ResolveError::new(host, error))?;
    lookups.insert(host.to_owned(), receiver.clone());
    Ok(receiver)
}

/// Exponential backoff for a startup step that depends on DNS records, which may appear late.
#[derive(Debug)]
pub struct Retry {
    started: Instant,
    wait: Duration,
    backoff: Backoff,
}

impl Retry {
    /// Allows retries for `wait` from now on; none if it is zero.
    #[must_use]
    pub fn new(wait: Duration) -> Self {
        Self { started: Instant::now(), wait, backoff: Backoff::new(BACKOFF_MIN, BACKOFF_MAX) }
    }

    /// Logs a failed attempt and returns the delay before the next one, or `None` if the time is
    /// up.
    pub fn delay_after(&mut self, error: &dyn Display) -> Option<Duration> {
        let left = self.wait.checked_sub(self.started.elapsed()).filter(|left| !left.is_zero())?;
        let delay = self.backoff.next_delay().min(left);
        tracing::warn!(
            error = %error,
            "retry-interval" = ?delay,
            "seconds-left" = left.as_secs(),
            "waiting for DNS records"
        );
        Some(delay)
    }

    /// Sleeps for [`Retry::delay_after`]. Returns whether to try again.
    pub async fn wait_after(&mut self, error: &(dyn Display + Sync)) -> bool {
        let Some(delay) = self.delay_after(error) else { return false };
        tokio::time::sleep(delay).await;
        true
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU8, Ordering::Relaxed};

    use super::*;

    #[tokio::test]
    async fn a_lookup_that_outlasts_every_dial_timeout_is_shared_and_used() {
        static CALLS: AtomicU8 = AtomicU8::new(0);
        fn slow(_: &str) -> Addresses {
            CALLS.fetch_add(1, Relaxed);
            std::thread::sleep(SLOW_LOOKUP);
            Ok(vec![([127, 0, 0, 1], 0).into()])
        }
        // Each attempt is abandoned at once, so it can only succeed with an earlier lookup.
        let attempt = || tokio::time::timeout(Duration::ZERO, shared_lookup("slow.test", slow));
        while attempt().await.is_err() {
            assert!(CALLS.load(Relaxed) <= 1, "the result was lost");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        assert_eq!(CALLS.load(Relaxed), 1);
    }

    #[tokio::test]
    async fn a_changed_record_is_seen_by_the_next_lookup() {
        static LAST_BYTE: AtomicU8 = AtomicU8::new(1);
        fn changing(_: &str) -> Addresses {
            Ok(vec![([127, 0, 0, LAST_BYTE.fetch_add(1, Relaxed)], 0).into()])
        }
        let first = shared_lookup("changing.test", changing).await;
        assert_ne!(shared_lookup("changing.test", changing).await, first);
    }

    #[tokio::test(start_paused = true)]
    async fn retries_back_off_and_end_at_the_deadline() {
        let (mut retry, started) = (Retry::new(Duration::from_secs(10)), Instant::now());
        let mut attempts = Vec::new();
        while retry.wait_after(&"no such name").await {
            attempts.push(started.elapsed().as_millis());
        }
        assert_eq!(attempts, [100, 300, 700, 1_500, 3_100, 6_100, 9_100, 10_000]);
        assert_eq!(Retry::new(Duration::ZERO).delay_after(&"no such name"), None);
    }
}
