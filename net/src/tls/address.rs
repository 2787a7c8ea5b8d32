//! Whether a certificate belongs to the address from which it is shown.

use std::net::IpAddr;

use super::x509::Certificate;

/// Looks for an address in a certificate, if need be by the names that a name server knows for it.
/// The caller bounds the time. A certificate without names and addresses belongs everywhere.
pub(super) async fn check(shown: &Certificate, from: IpAddr) -> Result<(), String> {
    let Certificate { names, addresses, .. } = shown;
    // A port for both families sees the addresses of the older one in the form of the newer one.
    let from = from.to_canonical();
    if (names.is_empty() && addresses.is_empty()) || addresses.contains(&from) {
        return Ok(());
    }
    if names.is_empty() {
        let valid: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        return Err(format!("x509: certificate is valid for {}, not {from}", valid.join(", ")));
    }
    // The system's functions for names block.
    let known = tokio::task::spawn_blocking(move || dns_lookup::lookup_addr(&from)).await;
    if let Ok(Ok(known)) = known
        && names.iter().any(|name| is_meant(name, &known))
    {
        return Ok(());
    }
    for name in names.iter().filter(|name| !name.starts_with('*')) {
        let found = tokio::net::lookup_host((name.as_str(), 0)).await;
        if found.is_ok_and(|mut found| found.any(|address| address.ip().to_canonical() == from)) {
            return Ok(());
        }
    }
    let names: Vec<String> = names.iter().map(|name| format!("{name:?}")).collect();
    Err(format!("tls: \"{from}\" does not match any of DNSNames [{}]", names.join(" ")))
}

/// Whether a name in a certificate, perhaps with a star for its first part, means a host.
fn is_meant(name: &str, host: &str) -> bool {
    let (name, host) = (name.to_lowercase(), host.trim_end_matches('.').to_lowercase());
    match name.strip_prefix('*') {
        Some(rest) => rest.starts_with('.') && host.ends_with(rest),
        None => name == host,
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
