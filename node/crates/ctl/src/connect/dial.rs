//! Completes endpoints to URLs, and opens their sockets.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use http::Uri;
use revd_net::connection::Connection;
use revd_net::tls::Dialler;

use super::Target;
use crate::output::terminal::note;

const REDIAL_INTERVAL: Duration = Duration::from_millis(50);

/// Whether an endpoint uses TLS. `default` applies if it has no scheme, or the scheme `unix`.
pub(super) fn uses_tls(endpoint: &str, default: bool) -> bool {
    let endpoint = endpoint.to_ascii_lowercase();
    let is_secure = endpoint.starts_with("https://") || endpoint.starts_with("unixs:");
    is_secure || default && !endpoint.starts_with("http://")
}

/// The URL of an endpoint, with a port and with the scheme that `uses_tls` selects. A malformed
/// endpoint stays malformed, so that dialling it reports the error.
pub(super) fn url(endpoint: &str, uses_tls: bool) -> String {
    let (suffix, default_port) = if uses_tls { ("s", 443) } else { ("", 80) };
    if let Some(("unix" | "unixs", path)) = endpoint.split_once(':') {
        return format!("unix{suffix}:{path}");
    }
    let address = match endpoint.split_once("://") {
        None => endpoint,
        Some((scheme, rest)) if matches!(&*scheme.to_ascii_lowercase(), "http" | "https") => rest,
        Some(_) => return endpoint.to_owned(),
    };
    let url = format!("http{suffix}://{address}");
    let Some(authority) = url.parse::<Uri>().ok().and_then(|uri| uri.into_parts().authority) else {
        return url;
    };
    let address = authority.as_str().rsplit('@').next().unwrap_or_default();
    match address == authority.host() {
        true => format!("http{suffix}://{address}:{default_port}"),
        false => format!("http{suffix}://{address}"),
    }
}

/// Dials the endpoints of one connection.
///
/// Scripts start a server and run etcdctl at once, relying on it to wait for the port. The
/// connector therefore redials, but only once every endpoint has refused, so that failover stays
/// immediate. It stops once any endpoint has accepted a connection: waiting for a dead member would
/// then replace the response of a live one, such as "no leader", by a timeout.
pub(super) struct Connector {
    dialler: Dialler,
    endpoint_count: usize,
    consecutive_refusals: AtomicUsize,
    has_connected: AtomicBool,
    redial_period: Duration,
    is_verbose: bool,
}

impl Connector {
    pub(super) fn new(target: &Target, endpoint_count: usize, has_connected: bool) -> Self {
        Self {
            dialler: target.dialler.clone(),
            endpoint_count,
            consecutive_refusals: AtomicUsize::new(0),
            has_connected: AtomicBool::new(has_connected),
            // It ends before the timeouts, whose errors would hide the refusal.
            redial_period: target.dial_timeout.min(target.request_timeout) * 3 / 4,
            is_verbose: target.is_verbose,
        }
    }

    pub(super) async fn dial(self: Arc<Self>, url: String) -> io::Result<Connection> {
        let start = Instant::now();
        let mut result = self.dialler.dial(&url).await;
        let refusals = &self.consecutive_refusals;
        if !is_refusal(&result) || refusals.fetch_add(1, Relaxed) + 1 >= self.endpoint_count {
            refusals.store(0, Relaxed);
            while is_refusal(&result)
                && !self.has_connected.load(Relaxed)
                && start.elapsed() + REDIAL_INTERVAL < self.redial_period
            {
                tokio::time::sleep(REDIAL_INTERVAL).await;
                result = self.dialler.dial(&url).await;
            }
        }
        self.has_connected.fetch_or(result.is_ok(), Relaxed);
        match &result {
            _ if !self.is_verbose => {}
            Ok(_) => note(format_args!("connected to {url} in {:.1?}", start.elapsed())),
            Err(error) => note(format_args!("cannot connect to {url}: {error}")),
        }
        result
    }
}

/// Whether nothing listens on the port or the Unix socket.
fn is_refusal(result: &io::Result<Connection>) -> bool {
    let kind = result.as_ref().err().map(io::Error::kind);
    matches!(kind, Some(ErrorKind::ConnectionRefused | ErrorKind::NotFound))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_get_a_scheme_and_a_port() {
        for (endpoint, has_tls, expected) in [
            ("a:1", false, "http://a:1"),
            ("a:1", true, "https://a:1"),
            ("http://[::1]:1/", true, "http://[::1]:1"),
            ("HTTPS://u:***@a", false, "https://a:443"),
            ("unix://a:1", false, "unix://a:1"),
            ("unix:///a", true, "unixs:///a"),
            ("a:99999", false, "http://a:99999"),
            ("htps://a:1", false, "htps://a:1"),
        ] {
            assert_eq!(url(endpoint, uses_tls(endpoint, has_tls)), expected);
        }
    }
}
