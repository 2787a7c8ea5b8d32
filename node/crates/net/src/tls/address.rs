//! Checks that a client certificate's subject alternative names match the client's IP address.

use std::net::IpAddr;
use std::time::Duration;

use tokio::task::JoinSet;

use super::x509::Certificate;
use crate::dns;

/// Shorter than the handshake timeout, so that the error can name DNS as the cause.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(8);

/// The maximum number of concurrent lookups for one certificate.
const LOOKUPS_MAX: usize = 16;

/// How many failed lookups an error quotes.
const QUOTED_FAILURES_MAX: usize = 3;

/// Checks that `from` is one of the certificate's IP addresses, or matches one of its DNS names by
/// a forward or reverse lookup. A certificate with neither names nor addresses passes.
pub(super) async fn check(certificate: &Certificate, from: IpAddr) -> Result<(), String> {
    let Certificate { names, addresses, .. } = certificate;
    // A dual-stack listener reports IPv4 clients with IPv4-mapped IPv6 addresses.
    let from = from.to_canonical();
    let is_listed = addresses.iter().any(|address| address.to_canonical() == from);
    if is_listed || (names.is_empty() && addresses.is_empty()) {
        return Ok(());
    }
    if names.is_empty() {
        let valid: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        return Err(format!("x509: certificate is valid for {}, not {from}", valid.join(", ")));
    }
    let mut failures = Vec::new();
    match tokio::time::timeout(LOOKUP_TIMEOUT, has_name(names, from, &mut failures)).await {
        Ok(true) => return Ok(()),
        Ok(false) => {}
        Err(_) => failures.insert(0, format!("DNS lookups timed out after {LOOKUP_TIMEOUT:?}")),
    }
    failures.truncate(QUOTED_FAILURES_MAX);
    let cause =
        if failures.is_empty() { String::new() } else { format!(" ({})", failures.join("; ")) };
    let names: Vec<String> = names.iter().map(|name| format!("{name:?}")).collect();
    Err(format!("tls: \"{from}\" does not match any of DNSNames [{}]{cause}", names.join(" ")))
}

/// Whether DNS maps one of `names` to `address`, or the reverse. The lookups run concurrently, so
/// that an unresponsive reverse zone cannot delay a forward match. Each returns the names that it
/// found for the address.
async fn has_name(names: &[String], address: IpAddr, failures: &mut Vec<String>) -> bool {
    let mut lookups = JoinSet::new();
    // The system resolver supports every name service, but returns only one name.
    lookups.spawn_blocking(move || {
        let name = dns_lookup::lookup_addr(&address);
        name.map(|name| vec![name]).map_err(|error| format!("reverse lookup of {address}: {error}"))
    });
    #[cfg(feature = "srv")]
    lookups.spawn(async move { Ok(crate::srv::reverse_names(address, None).await) });
    let mut hosts = names.iter().filter(|name| !name.starts_with('*'));
    loop {
        for host in hosts.by_ref().take(LOOKUPS_MAX - lookups.len()).cloned() {
            lookups.spawn(async move {
                let found = dns::lookup(&host, 0).await.map_err(|error| error.to_string())?;
                let has_address = found.iter().any(|found| found.ip().to_canonical() == address);
                Ok(if has_address { vec![host] } else { Vec::new() })
            });
        }
        let Some(ended) = lookups.join_next().await else { return false };
        match ended.unwrap_or_else(|error| Err(error.to_string())) {
            Ok(found) if found.iter().any(|host| names.iter().any(|n| matches_name(n, host))) => {
                return true;
            }
            Ok(_) => {}
            Err(failure) => failures.push(failure),
        }
    }
}

/// Whether a certificate's DNS name, which may start with a wildcard, matches a host name.
fn matches_name(name: &str, host: &str) -> bool {
    let (name, host) = (name.to_lowercase(), host.trim_end_matches('.').to_lowercase());
    match name.strip_prefix('*') {
        Some(rest) => rest.starts_with('.') && host.ends_with(rest),
        None => name.trim_end_matches('.') == host,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate(names: &[&str], addresses: &[&str]) -> Certificate {
        Certificate {
            names: names.iter().map(|name| (*name).to_owned()).collect(),
            addresses: addresses.iter().map(|address| address.parse().unwrap()).collect(),
            ..Certificate::default()
        }
    }

    #[tokio::test]
    async fn an_address_is_found_without_a_name_server_if_it_is_listed() {
        let local: IpAddr = "::ffff:127.0.0.1".parse().unwrap();
        assert_eq!(check(&certificate(&[], &[]), local).await, Ok(()));
        assert_eq!(check(&certificate(&["a.invalid"], &["127.0.0.1"]), local).await, Ok(()));
        let why = check(&certificate(&[], &["10.0.0.1", "::1"]), local).await.unwrap_err();
        assert_eq!(why, "x509: certificate is valid for 10.0.0.1, ::1, not 127.0.0.1");
        // This name is in the hosts file.
        assert_eq!(check(&certificate(&["localhost"], &["10.0.0.1"]), local).await, Ok(()));
    }

    #[test]
    fn a_wildcard_matches_any_host_below_a_domain() {
        assert!(matches_name("*.a.example", "x.A.example.") && matches_name("a", "A"));
        for host in ["a.example", "xa.example", "x.b.example"] {
            assert!(!matches_name("*.a.example", host), "{host}");
        }
        assert!(!matches_name("*", "a"));
    }
}
