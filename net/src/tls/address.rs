//! Whether a certificate belongs to the address from which it is shown.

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

/// Looks for an address in a certificate: among its IP addresses, the addresses of its DNS names,
/// and by any reverse name. A certificate without names and addresses belongs everywhere.
pub(super) async fn check(shown: &Certificate, from: IpAddr) -> Result<(), String> {
    let Certificate { names, addresses, .. } = shown;
    // A port for both families sees the addresses of the older one in the form of the newer one.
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

/// Whether DNS ties one of `names` to `address`. The lookups run concurrently, so that a reverse
/// zone that does not respond cannot delay a forward match. Each yields names of the address.
async fn has_name(names: &[String], address: IpAddr, failures: &mut Vec<String>) -> bool {
    let mut lookups = JoinSet::new();
    // The system resolver knows every name service, but returns only one name.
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
                let is_its = found.iter().any(|found| found.ip().to_canonical() == address);
                Ok(if is_its { vec![host] } else { Vec::new() })
            });
        }
        let Some(ended) = lookups.join_next().await else { return false };
        match ended.unwrap_or_else(|error| Err(error.to_string())) {
            Ok(found) if found.iter().any(|host| names.iter().any(|n| is_meant(n, host))) => {
                return true;
            }
            Ok(_) => {}
            Err(failure) => failures.push(failure),
        }
    }
}

/// Whether a name in a certificate, perhaps with a star for its first part, means a host.
fn is_meant(name: &str, host: &str) -> bool {
    let (name, host) = (name.to_lowercase(), host.trim_end_matches('.').to_lowercase());
    match name.strip_prefix('*') {
        Some(rest) => rest.starts_with('.') && host.ends_with(rest),
        None => name.trim_end_matches('.') == host,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(names: &[&str], addresses: &[&str]) -> Certificate {
        Certificate {
            names: names.iter().map(|name| (*name).to_owned()).collect(),
            addresses: addresses.iter().map(|address| address.parse().unwrap()).collect(),
            ..Certificate::default()
        }
    }

    #[tokio::test]
    async fn rule_19_4_an_address_is_found_without_a_name_server_if_it_is_listed() {
        let local: IpAddr = "::ffff:127.0.0.1".parse().unwrap();
        assert_eq!(check(&shown(&[], &[]), local).await, Ok(()));
        assert_eq!(check(&shown(&["a.invalid"], &["127.0.0.1"]), local).await, Ok(()));
        let why = check(&shown(&[], &["10.0.0.1", "::1"]), local).await.unwrap_err();
        assert_eq!(why, "x509: certificate is valid for 10.0.0.1, ::1, not 127.0.0.1");
        // The system's own file of hosts has this name.
        assert_eq!(check(&shown(&["localhost"], &["10.0.0.1"]), local).await, Ok(()));
    }

    #[test]
    fn rule_19_4_a_star_stands_for_any_host_below_a_domain() {
        assert!(is_meant("*.a.example", "x.A.example.") && is_meant("a", "A"));
        for host in ["a.example", "xa.example", "x.b.example"] {
            assert!(!is_meant("*.a.example", host), "{host}");
        }
        assert!(!is_meant("*", "a"));
    }
}
