//! Classifies URLs by who can connect to them.

use std::net::IpAddr;

use revd_net::url::Url;

/// Whether the URL's scheme uses TLS.
pub fn has_tls(url: &str) -> bool {
    Url::parse(url).is_ok_and(|url| url.is_secure())
}

fn ip(url: &Url) -> Option<IpAddr> {
    Some(url.host().trim_matches(['[', ']']).parse::<IpAddr>().ok()?.to_canonical())
}

/// Whether only processes on the server's machine can connect.
pub fn is_local(url: &str) -> bool {
    Url::parse(url).is_ok_and(|url| {
        url.socket().is_some()
            || url.host().eq_ignore_ascii_case("localhost")
            || ip(&url).is_some_and(|ip| ip.is_loopback())
    })
}

/// Whether the URL stands for all addresses of the server's machine.
pub fn is_wildcard(url: &str) -> bool {
    let is_any = |url: Url| url.host().is_empty() || ip(&url).is_some_and(|ip| ip.is_unspecified());
    Url::parse(url).is_ok_and(|url| url.socket().is_none() && is_any(url))
}

/// The URL at which to reach a listener of the server that responds at `known`.
pub fn of_listener(listener: &str, known: &str) -> String {
    match (Url::parse(listener), Url::parse(known)) {
        (Ok(url), Ok(known)) if is_wildcard(listener) => {
            let host = match known.host().trim_matches(['[', ']']) {
                "" => "localhost".to_owned(),
                host if host.contains(':') => format!("[{host}]"),
                host => host.to_owned(),
            };
            format!("{}://{host}:{}", url.scheme(), url.port())
        }
        _ => listener.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_classified() {
        for url in ["http://127.0.0.2:1", "https://[::1]:1", "http://localhost:1", "unix://a:1"] {
            assert!(is_local(url) && !is_wildcard(url), "{url}");
        }
        for url in ["http://0.0.0.0:1", "https://[::]:1"] {
            assert!(!is_local(url) && is_wildcard(url), "{url}");
        }
        assert!(!is_local("http://localhost.example:1"));
        assert_eq!(of_listener("https://0.0.0.0:2", "http://[::1]:1"), "https://[::1]:2");
        assert_eq!(of_listener("http://a:2", "http://b:1"), "http://a:2");
    }
}
