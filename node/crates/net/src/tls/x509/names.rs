//! The syntax of subject alternative names, and host name verification.

use std::net::{IpAddr, Ipv6Addr};

use super::certificate::{Certificate, shortened};
use super::der::field;

/// The tags of the supported types of `GeneralName`.
pub(super) const EMAIL: u8 = field(1);
pub(super) const DNS: u8 = field(2);
pub(super) const URI: u8 = field(6);
pub(super) const IP: u8 = field(7);

impl Certificate {
    /// Checks that the certificate is valid for a host name or an IP address. The common name does
    /// not count.
    pub(crate) fn verify_host(&self, host: &str) -> Result<(), String> {
        let bare = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host);
        let valid_for = if let Ok(ip) = bare.parse::<IpAddr>() {
            if self.addresses.iter().any(|own| own.to_canonical() == ip.to_canonical()) {
                return Ok(());
            }
            if self.addresses.is_empty() {
                return Err(format!(
                    "cannot validate certificate for {bare} because it doesn't contain any IP SANs"
                ));
            }
            self.addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
        } else if self.names.iter().any(|pattern| matches_host(pattern, host)) {
            return Ok(());
        } else {
            self.names.join(", ")
        };
        let is_legacy = self.extensions.alternative_names.is_none()
            && self.common_name.as_ref().is_some_and(|name| matches_host(name, host));
        Err(match shortened(&valid_for) {
            _ if is_legacy => {
                "certificate relies on legacy Common Name field, use SANs instead".to_owned()
            }
            "" => format!("certificate is not valid for any names, but wanted to match {host}"),
            names => format!("certificate is valid for {}, not {host}", names.escape_debug()),
        })
    }
}

/// A wildcard stands for exactly one label, below a domain of any length. A name that is not a
/// well-formed host name matches only itself.
fn matches_host(pattern: &str, host: &str) -> bool {
    let is_host_name = |name: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
        name.split('.').all(|label| {
            !label.is_empty() && !label.starts_with('-') && label.bytes().all(is_allowed)
        })
    };
    let relative = host.strip_suffix('.').unwrap_or(host);
    let domain = pattern.strip_prefix("*.");
    if !is_host_name(relative) || !is_host_name(domain.unwrap_or(pattern)) {
        return !relative.is_empty() && pattern.eq_ignore_ascii_case(host);
    }
    match domain {
        Some(domain) => {
            relative.split_once('.').is_some_and(|(_, parent)| parent.eq_ignore_ascii_case(domain))
        }
        None => pattern.eq_ignore_ascii_case(relative),
    }
}

pub(super) fn ascii(bytes: &[u8]) -> Option<String> {
    bytes.is_ascii().then(|| String::from_utf8_lossy(bytes).into_owned())
}

/// Whether a name is empty, or consists of non-empty labels of visible characters.
pub(super) fn is_domain(name: &str) -> bool {
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(|b| b.is_ascii_graphic());
    name.is_empty() || name.split('.').all(is_label)
}

/// The host of a URI reference (RFC 3986) without its port: empty if it has none, `None` if the URI
/// is malformed. The `url` crate repairs input as browsers do, so it cannot tell.
pub(super) fn uri_host(uri: &str) -> Option<&str> {
    let are_escapes_valid = |text: &str| {
        let is_hex = |digits: &str| digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        text.split('%').skip(1).all(|rest| rest.get(..2).is_some_and(is_hex))
    };
    let consists_of = |text: &str, symbols: &str| {
        text.chars().all(|one| one.is_ascii_alphanumeric() || symbols.contains(one))
    };
    let (uri, fragment) = uri.split_once('#').unwrap_or((uri, ""));
    if uri.bytes().any(|byte| byte.is_ascii_control()) || !are_escapes_valid(fragment) {
        return None;
    }
    let uri = uri.split('?').next()?;
    let path = match uri.split_once(':').filter(|(scheme, _)| !scheme.contains('/')) {
        Some((scheme, rest)) => {
            let starts_well = scheme.starts_with(|first: char| first.is_ascii_alphabetic());
            (starts_well && consists_of(scheme, "+-.")).then_some(())?;
            // An opaque URI such as `urn:a:b` is not examined further.
            if rest.starts_with('/') { rest } else { "" }
        }
        None => uri,
    };
    let authority = path.strip_prefix("//").and_then(|rest| rest.split('/').next()).unwrap_or("");
    let (user, address) = authority.rsplit_once('@').unwrap_or(("", authority));
    let has_port = |(_, port): &(&str, &str)| !port.contains(']');
    let (host, port) = address.rsplit_once(':').filter(has_port).unwrap_or((address, ""));
    let is_host = match host.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']')?.parse::<Ipv6Addr>().is_ok(),
        None => consists_of(host, "-._~!$&'()*+,;=:]<>\""),
    };
    let is_valid = is_host
        && is_domain(address)
        && port.bytes().all(|digit| digit.is_ascii_digit())
        && consists_of(user, "-._~!$&'()*+,;=:%@")
        && are_escapes_valid(path);
    is_valid.then_some(host)
}

/// The unquoted local part and the lowercase domain of an email address (RFC 2821).
pub(super) fn mailbox(address: &str) -> Option<(String, String)> {
    let is_quoted = address.starts_with('"');
    let (mut local, mut rest) = (String::new(), address[usize::from(is_quoted)..].chars());
    loop {
        match rest.next()? {
            '"' if is_quoted => break (rest.next()? == '@').then_some(())?,
            '@' if !is_quoted => break,
            '\\' => local.push(rest.next().filter(|one| !is_quoted || !"\0\n\r".contains(*one))?),
            one if is_quoted && !"\0\t\n\r".contains(one) => local.push(one),
            one if one.is_ascii_graphic() && !"\"(),:;<>[]".contains(one) => local.push(one),
            _ => return None,
        }
    }
    let are_dots_valid = is_quoted || local.split('.').all(|atom| !atom.is_empty());
    let domain = rest.as_str();
    (are_dots_valid && is_domain(domain)).then(|| (local, domain.to_ascii_lowercase()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_matches_one_label() {
        for (pattern, host) in [("*.etcd", "m0.ETCD."), ("a_b.1", "a_b.1"), ("a b", "A b")] {
            assert!(matches_host(pattern, host), "{pattern} {host}");
        }
        for (pattern, host) in [
            ("*.etcd", "etcd"),
            ("*.etcd", "a.b.etcd"),
            ("*", "etcd"),
            ("m*.etcd", "m0.etcd"),
            ("etcd.", "etcd"),
            ("", ""),
        ] {
            assert!(!matches_host(pattern, host), "{pattern} {host}");
        }
    }
}
