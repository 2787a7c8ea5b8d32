//! Browser access control for the HTTP client endpoints: CORS and the host whitelist.
//!
//! Any web page can make a browser send requests to the server. So a request of another origin
//! needs `--cors`, and a page whose own DNS name leads to the server (DNS rebinding) is recognized
//! by its `Host` header. Neither applies to gRPC, which browsers do not speak, or to the metrics
//! ports.

use std::future::Future;
use std::net::IpAddr;

use crate::transport::reply::{self, Reply};
use bytes::Bytes;
use http::header::{
    ACCEPT_LANGUAGE, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, HOST, HeaderValue, ORIGIN, UPGRADE, USER_AGENT,
};
use http::request::Parts;
use http::{Method, Response, StatusCode};
use http_body_util::Full;
use url::Origin;

use crate::config::{Config, parse_origin};

/// The wildcard for all hosts or all origins.
const ALL: &str = "*";

/// The hosts and origins that may use the HTTP endpoints.
#[derive(Clone, Debug)]
pub(crate) struct Access {
    hosts: Hosts,
    /// The other origins that may use them, or `None` to allow all.
    origins: Option<Vec<Origin>>,
}

/// The allowed values of the `Host` header.
#[derive(Clone, Debug)]
enum Hosts {
    All,
    Listed(Vec<String>),
    /// Any, except that a browser must use an IP address or one of these names of the server.
    OwnForBrowsers(Vec<String>),
}

impl Access {
    /// The access policy that `config` specifies.
    #[must_use]
    pub(crate) fn of(config: &Config) -> Self {
        let has_all = |list: &[String]| list.iter().any(|item| item == ALL);
        let hosts = match &config.host_whitelist[..] {
            [] if !has_all(&config.cors) => {
                let urls = config.advertise_client_urls.iter();
                let own = urls.map(|url| url.host().to_owned()).chain(["localhost".to_owned()]);
                Hosts::OwnForBrowsers(own.collect())
            }
            list if list.is_empty() || has_all(list) => Hosts::All,
            list => Hosts::Listed(list.to_vec()),
        };
        let origins = config.cors.iter().filter_map(|text| parse_origin(text));
        Self { hosts, origins: (!has_all(&config.cors)).then(|| origins.collect()) }
    }

    /// The policy for TLS connections. It ignores the host, because a page that rebinds its DNS
    /// name has no certificate that matches the server.
    pub(crate) fn with_tls(&self) -> Self {
        Self { hosts: Hosts::All, origins: self.origins.clone() }
    }

    fn allows_host(&self, request: &Parts) -> bool {
        let host = host(request);
        match &self.hosts {
            Hosts::All => true,
            Hosts::Listed(hosts) => hosts.iter().any(|allowed| name(allowed) == host),
            Hosts::OwnForBrowsers(names) => {
                !is_from_page(request)
                    || host.parse::<IpAddr>().is_ok()
                    || names.iter().any(|own| own.eq_ignore_ascii_case(host))
                    || self.is_listed(request.headers.get(ORIGIN))
            }
        }
    }

    fn is_listed(&self, site: Option<&HeaderValue>) -> bool {
        let site = site.and_then(|site| parse_origin(site.to_str().ok()?));
        self.origins.as_ref().zip(site).is_some_and(|(origins, site)| origins.contains(&site))
    }

    /// Returns `response` with CORS headers, or status 421 if the host is not allowed. An OPTIONS
    /// request (a CORS preflight) always gets an empty response instead.
    pub(crate) async fn answer<B: From<Full<Bytes>>>(
        &self,
        request: &Parts,
        response: impl Future<Output = Response<B>>,
    ) -> Response<B> {
        if !self.allows_host(request) {
            return misdirected(host(request)).map(B::from);
        }
        let mut reply = match request.method {
            Method::OPTIONS => Response::new(Full::new(Bytes::new()).into()),
            _ => response.await,
        };
        self.allow(request.headers.get(ORIGIN), &mut reply);
        reply
    }

    /// Whether the request's origin may call the API. CORS is not enough, because browsers send
    /// simple requests from any origin and only hide the response. An origin that matches the
    /// `Host` header is allowed: it is the server itself, or a proxy in front of it.
    pub(crate) fn allows_api_call(&self, request: &Parts) -> bool {
        let Some(site) = request.headers.get(ORIGIN).filter(|_| self.origins.is_some()) else {
            return true;
        };
        let authority = site.to_str().ok().and_then(|site| Some(site.split_once("://")?.1));
        let own = request.headers.get(HOST).and_then(|host| host.to_str().ok());
        self.is_listed(Some(site)) || (own.is_some() && authority == own)
    }

    /// Adds the CORS headers, if the origin is allowed.
    fn allow<B>(&self, site: Option<&HeaderValue>, reply: &mut Response<B>) {
        let allowed = match site {
            _ if self.origins.is_none() => HeaderValue::from_static(ALL),
            Some(site) if self.is_listed(Some(site)) => site.clone(),
            _ => return,
        };
        for (header, value) in [
            (
                ACCESS_CONTROL_ALLOW_METHODS,
                HeaderValue::from_static("POST, GET, OPTIONS, PUT, DELETE"),
            ),
            (ACCESS_CONTROL_ALLOW_ORIGIN, allowed),
            (
                ACCESS_CONTROL_ALLOW_HEADERS,
                HeaderValue::from_static("accept, content-type, authorization"),
            ),
        ] {
            reply.headers_mut().insert(header, value);
        }
    }
}

/// Whether a page may have sent a request that returns more than monitoring data. A page's `GET` to
/// its own origin has no `Origin`, but always a language. Node's `fetch` sends one too, along with
/// a header that browsers omit for plaintext sites, and that no script can set.
fn is_from_page(Parts { headers, uri, .. }: &Parts) -> bool {
    let is_browser =
        headers.contains_key(ACCEPT_LANGUAGE) && !headers.contains_key("sec-fetch-mode");
    let monitoring = ["/health", "/livez", "/readyz", "/metrics", "/version"];
    let is_private = !monitoring.iter().any(|path| uri.path().starts_with(path));
    // Libraries for websockets send an origin too. A page cannot change the headers of one.
    let is_library = headers.contains_key(UPGRADE)
        && !(headers.contains_key(ACCEPT_LANGUAGE) || headers.contains_key(USER_AGENT));
    (headers.contains_key(ORIGIN) && !is_library) || (is_browser && is_private)
}

/// The host name of a request, without its port.
fn host(request: &Parts) -> &str {
    let header = request.headers.get(HOST).and_then(|host| host.to_str().ok());
    let host = header.or_else(|| request.uri.authority().map(|authority| authority.as_str()));
    let host = host.unwrap_or_default();
    let without_port = match host.rsplit_once(':') {
        // The colon is not the port separator if it is inside a bracketed IPv6 address.
        Some((host, port)) if !port.ends_with(']') => host,
        _ => host,
    };
    name(without_port)
}

/// A host name, or an IPv6 address without its brackets.
fn name(host: &str) -> &str {
    host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
}

fn misdirected(host: &str) -> Reply {
    tracing::warn!(host, "rejecting HTTP request to prevent DNS rebinding attacks");
    let message = format!(
        "--host-whitelist does not have the host {host:?} of this request. If the name refers \
         to this server, add it to that flag."
    );
    reply::failure(StatusCode::MISDIRECTED_REQUEST, &message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::Request;

    /// Sends a request with these headers. Returns the status and the allowed origin.
    async fn send(
        access: &Access,
        method: &str,
        headers: &[(&str, &str)],
    ) -> (u16, Option<String>) {
        let mut request = Request::builder().method(method).uri("/health");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let (request, ()) = request.body(()).unwrap().into_parts();
        let reply = access.answer(&request, async { reply::not_found() }).await;
        let site = reply.headers().get(ACCESS_CONTROL_ALLOW_ORIGIN);
        (reply.status().as_u16(), site.map(|site| site.to_str().unwrap().to_owned()))
    }

    fn access(hosts: &[&str], sites: &[&str]) -> Access {
        let texts = |list: &[&str]| list.iter().map(|text| (*text).to_owned()).collect();
        Access::of(&Config {
            host_whitelist: texts(hosts),
            cors: texts(sites),
            ..Config::default()
        })
    }

    #[tokio::test]
    async fn a_wildcard_allows_all_hosts_and_origins() {
        for open in [access(&[], &["*"]), access(&["a", "*"], &["*"])] {
            for headers in [&[("host", "x")][..], &[], &[("host", "x"), ("origin", "http://x")]] {
                assert_eq!(send(&open, "GET", headers).await, (404, Some("*".into())));
                assert_eq!(send(&open, "OPTIONS", headers).await, (200, Some("*".into())));
            }
        }
        let (request, ()) = Request::new(()).into_parts();
        let reply = access(&[], &["*"]).answer(&request, async { reply::text("") }).await;
        let headers = &reply.headers()["access-control-allow-headers"];
        assert_eq!(headers, "accept, content-type, authorization");
        let methods = &reply.headers()["access-control-allow-methods"];
        assert_eq!(methods, "POST, GET, OPTIONS, PUT, DELETE");
    }

    #[tokio::test]
    async fn a_request_under_another_host_name_is_misdirected() {
        let access = access(&["foo.bar", "127.0.0.1", "::1"], &["*"]);
        for host in ["foo.bar", "foo.bar:2379", "127.0.0.1:1", "[::1]:1", "[::1]"] {
            assert_eq!(send(&access, "GET", &[("host", host)]).await.0, 404, "{host}");
        }
        for host in ["FOO.bar", "localhost", "127.0.0.2:1", "", "foo.bar.evil"] {
            for method in ["GET", "OPTIONS"] {
                let rejected = send(&access, method, &[("host", host)]).await;
                assert_eq!(rejected, (421, None), "{host}");
            }
        }
        assert_eq!(send(&access, "GET", &[]).await.0, 421);
    }

    #[test]
    fn by_default_only_a_browser_needs_a_name_of_the_server() {
        let advertise_client_urls = crate::config::Urls::parse("http://db.example:1").unwrap();
        let access = Access::of(&Config { advertise_client_urls, ..Config::default() });
        let (page, language) = ([("origin", "http://x")], [("accept-language", "en")]);
        let node = [language[0], ("sec-fetch-mode", "cors")];
        for (path, headers, is_rejected) in [
            ("/v3/kv/range", &page[..], true),
            ("/v2/keys/", &language, true),
            ("/debug/vars", &language, true),
            ("/health", &language, false),
            ("/v2/keys/", &node, false),
            ("/v3/kv/range", &[], false),
            ("/v3/watch", &[page[0], ("upgrade", "websocket")], false),
            ("/v3/watch", &[page[0], ("upgrade", "websocket"), language[0]], true),
        ] {
            for host in ["news.example:1", "DB.example:1", "localhost", "10.0.0.1:1", "[::1]:1"] {
                let request = Request::builder().uri(path).header(HOST, host);
                let request =
                    headers.iter().fold(request, |it, (name, value)| it.header(*name, *value));
                let is_allowed = access.allows_host(&request.body(()).unwrap().into_parts().0);
                assert_eq!(is_allowed, !is_rejected || !host.starts_with("news"), "{path} {host}");
            }
        }
    }

    #[tokio::test]
    async fn listed_origins_may_read_responses() {
        let access = access(&["*"], &["http://a.example:80", "https://b.example", "http://c:81/"]);
        for site in ["http://a.example", "https://b.example:443", "http://c:81"] {
            let allowed = send(&access, "GET", &[("origin", site)]).await;
            assert_eq!(allowed, (404, Some(site.to_owned())));
        }
        for site in ["https://a.example", "http://b.example", "http://c", "null"] {
            assert_eq!(send(&access, "OPTIONS", &[("origin", site)]).await, (200, None), "{site}");
        }
        assert_eq!(send(&access, "GET", &[]).await, (404, None));
    }

    #[test]
    fn unlisted_origins_cannot_call_the_api() {
        let allows = |access: &Access, headers: &[(&str, &str)]| {
            let mut request = Request::builder().method("POST").uri("/v3/kv/put");
            for (name, value) in headers {
                request = request.header(*name, *value);
            }
            access.allows_api_call(&request.body(()).unwrap().into_parts().0)
        };
        let (open, listed) = (access(&[], &["*"]), access(&[], &["http://a.example"]));
        for (site, expected) in [
            ("http://a.example", true),
            ("https://a.example", false),
            ("http://b.example", false),
            ("https://here:2379", true),
            ("null", false),
            ("", false),
        ] {
            let headers = [("host", "here:2379"), ("origin", site)];
            assert!(allows(&open, &headers), "{site}");
            assert_eq!(allows(&listed, &headers), expected, "{site}");
            assert_eq!(allows(&access(&[], &[]), &headers), site.contains("here"), "{site}");
        }
        assert!(allows(&listed, &[("host", "here:2379")]), "not a browser request");
        assert!(!allows(&listed, &[("origin", "null")]));
    }
}
