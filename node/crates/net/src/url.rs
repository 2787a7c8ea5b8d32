//! Parses listen and advertise URLs as etcd does.
//!
//! A general URL crate is unsuitable, because member IDs are hashes of the URL text. Dropping a
//! default port or adding a slash would produce different IDs than etcd's.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use crate::dns::{self, ResolveError};

/// The transport that a URL selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheme {
    /// TCP.
    Http,
    /// TLS over TCP.
    Https,
    /// A Unix socket.
    Unix,
    /// TLS over a Unix socket.
    Unixs,
}

impl Scheme {
    /// The scheme as it is written in a URL.
    #[must_use]
    pub fn text(self) -> &'static str {
        match self {
            Scheme::Http => "http",
            Scheme::Https => "https",
            Scheme::Unix => "unix",
            Scheme::Unixs => "unixs",
        }
    }
}

impl fmt::Display for Scheme {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.text())
    }
}

/// A URL: a scheme with either a TCP host and port, or the path of a Unix socket.
///
/// As in etcd, the socket path is everything after `unix://`: `unix://127.0.0.1:8002` is a file of
/// that name in the working directory, and `unix:///run/revd.sock` is an absolute path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url {
    scheme: Scheme,
    /// Without brackets for an IPv6 address. Empty for a Unix socket.
    host: String,
    port: u16,
    text: String,
}

/// An invalid URL.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum UrlError {
    /// The scheme is missing or unknown.
    #[error("URL scheme must be http, https, unix, or unixs: {0}")]
    Scheme(String),
    /// The port is missing, or is not a number.
    #[error("URL address does not have the form \"host:port\": {0}")]
    HostPort(String),
    /// There is a path, a query or a fragment after the address.
    #[error("URL must not contain a path: {0}")]
    Path(String),
    /// The host name has an invalid character.
    #[error("invalid character in host name: {0}")]
    Host(String),
    /// The URL of a Unix socket has no path.
    #[error("URL must have a socket path, as in unix:///run/revd.sock: {0}")]
    Socket(String),
}

impl Url {
    /// Parses one URL.
    ///
    /// # Errors
    /// [`UrlError`] for everything that etcd rejects in its URL flags, and for user names and
    /// queries.
    pub fn parse(text: &str) -> Result<Url, UrlError> {
        let text = text.trim();
        let (scheme, rest) =
            text.split_once(':').ok_or_else(|| UrlError::Scheme(text.to_owned()))?;
        let scheme = match scheme.to_ascii_lowercase().as_str() {
            "http" => Scheme::Http,
            "https" => Scheme::Https,
            "unix" => Scheme::Unix,
            "unixs" => Scheme::Unixs,
            _ => return Err(UrlError::Scheme(text.to_owned())),
        };
        if matches!(scheme, Scheme::Unix | Scheme::Unixs) {
            let url = Url {
                scheme,
                host: String::new(),
                port: 0,
                text: format!("{}:{rest}", scheme.text()),
            };
            let names_a_file = url.socket().is_some_and(|path| !path.is_empty());
            return if names_a_file { Ok(url) } else { Err(UrlError::Socket(text.to_owned())) };
        }
        let address = rest.strip_prefix("//").ok_or_else(|| UrlError::HostPort(text.to_owned()))?;
        if address.contains(['/', '?', '#']) {
            return Err(UrlError::Path(text.to_owned()));
        }
        let (host, port) = split_address(address, text)?;
        Ok(Url { scheme, host, port, text: format!("{}://{address}", scheme.text()) })
    }

    /// The `http` URL of an address.
    #[must_use]
    pub fn http(host: IpAddr, port: u16) -> Url {
        Url::tcp(Scheme::Http, host, port)
    }

    /// The URL of an address, with a scheme for TCP.
    fn tcp(scheme: Scheme, host: IpAddr, port: u16) -> Url {
        let text = format!("{scheme}://{}", SocketAddr::new(host, port));
        Url { scheme, host: host.to_string(), port, text }
    }

    /// This URL with a different host and port. Unchanged for a Unix socket.
    #[must_use]
    pub fn at(&self, host: IpAddr, port: u16) -> Url {
        match self.scheme {
            Scheme::Http | Scheme::Https => Url::tcp(self.scheme, host, port),
            Scheme::Unix | Scheme::Unixs => self.clone(),
        }
    }

    /// Whether connections have TLS.
    #[must_use]
    pub fn is_secure(&self) -> bool {
        matches!(self.scheme, Scheme::Https | Scheme::Unixs)
    }

    /// The scheme.
    #[must_use]
    pub fn scheme(&self) -> Scheme {
        self.scheme
    }

    /// The host name or address, an IPv6 address without brackets. Empty for a Unix socket.
    #[must_use]
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The port; 0 for a Unix socket.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The path of a Unix socket; `None` for a TCP address.
    #[must_use]
    pub fn socket(&self) -> Option<&str> {
        if !matches!(self.scheme, Scheme::Unix | Scheme::Unixs) {
            return None;
        }
        let (_, path) = self.text.split_once(':')?;
        Some(path.strip_prefix("//").unwrap_or(path))
    }

    /// Whether two listen URLs need the same socket, because they differ at most in their scheme.
    /// URLs with port 0 never do, because each gets its own port.
    #[must_use]
    pub fn shares_place(&self, other: &Url) -> bool {
        match (self.socket(), other.socket()) {
            (None, None) => self.port != 0 && self.listen_address() == other.listen_address(),
            (one, other) => one == other,
        }
    }

    /// The URL as it was given, with its scheme in lower case.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The address to listen on, where `localhost` stands for 127.0.0.1. `None` for other names and
    /// for Unix sockets.
    #[must_use]
    pub fn listen_address(&self) -> Option<SocketAddr> {
        let host = match self.host.as_str() {
            "localhost" => IpAddr::V4(Ipv4Addr::LOCALHOST),
            host => host.parse().ok()?,
        };
        Some(SocketAddr::new(host, self.port))
    }

    /// Whether the host is a name whose addresses may appear late or change: neither an IP address
    /// nor `localhost`.
    #[must_use]
    pub fn has_dns_name(&self) -> bool {
        !self.host.is_empty() && self.listen_address().is_none()
    }

    /// Whether two URLs have the same scheme and port, and their hosts have an address in common.
    /// Blocks for DNS lookups if only the hosts differ.
    ///
    /// # Errors
    /// [`ResolveError`] if the result depends on a host name that cannot be resolved.
    pub(crate) fn is_same_endpoint(&self, other: &Url) -> Result<bool, ResolveError> {
        if self.socket().is_some() || (self.scheme, self.port) != (other.scheme, other.port) {
            return Ok(self == other);
        }
        if self.host.eq_ignore_ascii_case(&other.host) {
            return Ok(true);
        }
        let (own, others) = (dns::lookup_blocking(&self.host)?, dns::lookup_blocking(&other.host)?);
        let ip = |address: &SocketAddr| address.ip().to_canonical();
        Ok(own.iter().map(ip).any(|own| others.iter().map(ip).any(|other| other == own)))
    }

    /// The URL with the host's address in place of its name, an IPv4 address if there is one.
    /// Unchanged if the name cannot be resolved.
    #[must_use]
    pub fn resolved(&self) -> String {
        if self.socket().is_some() {
            return self.text.clone();
        }
        let mut found = crate::dns::lookup_blocking(&self.host).unwrap_or_default();
        found.iter_mut().for_each(|address| address.set_port(self.port));
        found.sort_by_key(SocketAddr::is_ipv6);
        match found.first() {
            Some(address) => format!("{}://{address}", self.scheme.text()),
            None => self.text.clone(),
        }
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Splits `host:port`, where an IPv6 address is in brackets.
fn split_address(address: &str, whole: &str) -> Result<(String, u16), UrlError> {
    let malformed = || UrlError::HostPort(whole.to_owned());
    let (host, port) = address.rsplit_once(':').ok_or_else(malformed)?;
    let host = match host.strip_prefix('[') {
        Some(inner) => inner.strip_suffix(']').ok_or_else(malformed)?,
        None if host.contains(':') => return Err(malformed()),
        None => host,
    };
    let allowed = |c: char| c.is_ascii_alphanumeric() || "-._:%".contains(c) || !c.is_ascii();
    if !host.chars().all(allowed) {
        return Err(UrlError::Host(whole.to_owned()));
    }
    let digits = !port.is_empty() && port.bytes().all(|b| b.is_ascii_digit());
    let port = digits.then(|| port.parse().ok()).flatten().ok_or_else(malformed)?;
    Ok((host.to_owned(), port))
}

/// A sorted list of URLs without duplicates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Urls(Vec<Url>);

impl Urls {
    /// Parses a comma-separated list. An empty string is an empty list.
    ///
    /// # Errors
    /// An item is not a valid URL.
    pub fn parse(text: &str) -> Result<Urls, UrlError> {
        if text.is_empty() {
            return Ok(Urls::default());
        }
        text.split(',').map(Url::parse).collect::<Result<Vec<Url>, UrlError>>().map(Urls::from)
    }

    /// The URLs in order.
    pub fn iter(&self) -> std::slice::Iter<'_, Url> {
        self.0.iter()
    }

    /// The number of URLs.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the list is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a URL in the list is the same endpoint as `url`. Blocks for
    /// DNS lookups unless the list has that very URL.
    ///
    /// # Errors
    /// [`ResolveError`] if none matches, and a lookup has failed.
    pub fn has_endpoint(&self, url: &Url) -> Result<bool, ResolveError> {
        if self.0.contains(url) {
            return Ok(true);
        }
        let mut result = Ok(false);
        for own in self {
            match own.is_same_endpoint(url) {
                Ok(true) => return Ok(true),
                Ok(false) => {}
                Err(error) => result = Err(error),
            }
        }
        result
    }

    /// The URLs as text, in order.
    #[must_use]
    pub fn to_strings(&self) -> Vec<String> {
        self.0.iter().map(ToString::to_string).collect()
    }
}

impl From<Vec<Url>> for Urls {
    fn from(mut urls: Vec<Url>) -> Urls {
        urls.sort_by(|a, b| a.text.cmp(&b.text));
        urls.dedup_by(|a, b| a.text == b.text);
        Urls(urls)
    }
}

impl<'a> IntoIterator for &'a Urls {
    type Item = &'a Url;
    type IntoIter = std::slice::Iter<'a, Url>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}

impl fmt::Display for Urls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.to_strings().join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_a_scheme_a_host_and_a_port() {
        let url = Url::parse(" HTTP://[::1]:2379 ").unwrap();
        assert_eq!((url.scheme(), url.host(), url.port()), (Scheme::Http, "::1", 2379));
        assert_eq!(url.as_str(), "http://[::1]:2379");
        let secure = Url::parse("https://a:1").unwrap();
        assert!(secure.is_secure() && !url.is_secure());
        assert_eq!(secure.at([10, 0, 0, 1].into(), 2).as_str(), "https://10.0.0.1:2");
    }

    #[test]
    fn everything_after_the_slashes_is_the_path_of_a_socket() {
        let socket = |text: &str| Url::parse(text).unwrap().socket().map(str::to_owned);
        assert_eq!(socket("unix://127.0.0.1:8002").as_deref(), Some("127.0.0.1:8002"));
        assert_eq!(socket("UNIX:///run/revd.sock").as_deref(), Some("/run/revd.sock"));
        assert_eq!(socket("unixs:a/b").as_deref(), Some("a/b"));
        assert_eq!(socket("http://a:1"), None);
        for text in ["unix:", "unix://"] {
            assert!(matches!(Url::parse(text), Err(UrlError::Socket(_))), "{text}");
        }
        assert_eq!(Url::parse("unix://a:1").unwrap().resolved(), "unix://a:1");
    }

    #[test]
    fn the_default_port_is_kept() {
        assert_eq!(Url::parse("http://a:80").unwrap().as_str(), "http://a:80");
    }

    #[test]
    fn malformed_urls_are_rejected() {
        let rejection = |text: &str| Url::parse(text).unwrap_err().to_string();
        for text in ["foo", "", "ftp://a:1", "://a:1"] {
            assert!(rejection(text).starts_with("URL scheme must be"), "{text}");
        }
        for text in
            ["http://a", "http:a:1", "http://a:", "http://a:x", "http://a:65536", "http://::1:1"]
        {
            assert!(rejection(text).contains("\"host:port\""), "{text}");
        }
        for text in ["http://a:1/", "http://a:1/b", "http://a:1?b"] {
            assert!(rejection(text).starts_with("URL must not contain a path"), "{text}");
        }
        assert!(rejection("http://user@a:1").starts_with("invalid character"));
    }

    #[test]
    fn lists_are_split_trimmed_sorted_and_unique() {
        let urls = Urls::parse("http://b:2, http://a:1,http://b:2").unwrap();
        assert_eq!(urls.to_string(), "http://a:1,http://b:2");
        assert!(Urls::parse("").unwrap().is_empty());
        assert!(Urls::parse("http://a:1,").is_err());
    }

    #[test]
    fn only_addresses_and_localhost_can_be_listened_on() {
        let address = |text: &str| Url::parse(text).unwrap().listen_address();
        assert_eq!(address("http://localhost:1"), Some(([127, 0, 0, 1], 1).into()));
        assert_eq!(address("http://0.0.0.0:1"), Some(([0, 0, 0, 0], 1).into()));
        assert_eq!(address("http://example.com:1"), None);
        assert_eq!(address("unix://sock"), None);
    }

    #[test]
    fn plain_and_secure_urls_of_one_address_share_a_socket() {
        let shares =
            |one, other| Url::parse(one).unwrap().shares_place(&Url::parse(other).unwrap());
        assert!(shares("http://localhost:1", "https://127.0.0.1:1"));
        assert!(shares("unix://a", "unixs://a"));
        assert!(!shares("http://127.0.0.1:0", "https://127.0.0.1:0"));
        assert!(!shares("http://127.0.0.1:1", "https://127.0.0.1:2"));
        assert!(!shares("unix://127.0.0.1:1", "http://127.0.0.1:1"));
    }

    #[test]
    fn localhost_resolves_to_the_loopback_address() {
        assert_eq!(Url::parse("http://localhost:1").unwrap().resolved(), "http://127.0.0.1:1");
    }

    #[test]
    fn endpoints_are_compared_without_dns_where_the_text_decides() {
        let has = |list, url| Urls::parse(list).unwrap().has_endpoint(&Url::parse(url).unwrap());
        assert_eq!(has("http://a.invalid:1,http://b.invalid:1", "http://b.invalid:1"), Ok(true));
        assert_eq!(has("http://A.invalid:1", "http://a.invalid:1"), Ok(true));
        assert_eq!(has("http://a.invalid:1,https://a.invalid:2", "http://b.invalid:2"), Ok(false));
        assert_eq!(has("http://[::ffff:127.0.0.1]:1", "http://127.0.0.1:1"), Ok(true));
        assert_eq!(has("unix://a", "unix://b"), Ok(false));
    }
}
