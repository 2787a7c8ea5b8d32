//! etcd's v2 discovery (`--discovery`), which etcd supports up to 3.6. New members register in a
//! directory on a discovery service that has the v2 API. The operator gives every member the URL of
//! that directory.
//!
//! The size of the new cluster is at `<URL>/_config/size`, and the registrations are at
//! `<URL>/<member id>`. An id can register only once, and a member's id is computed from its peer
//! URLs and the cluster token. So the service rejects a second member with the same peer URLs, and
//! a member that registers again after losing its data directory: neither may bootstrap the cluster
//! again.

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use http::uri::Authority;
use http::{Method, Request, StatusCode, Uri, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use revd_net::connection::Connection;
use revd_net::fields::causes;
use revd_net::tls::{Dialler, Protocol, TlsContext, TlsRole};
use serde_json::Value;
use tokio::time::timeout;

use super::DiscoveryError;
use super::protocol::{self, BACKOFF, DiscoveryBackend, POLL_INTERVAL, Registration};
use crate::config::{Service, TlsSettings};

/// The timeout of a request, as in etcd.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout of a watch request. The member then reads the directory again, because the
/// connection may have died silently.
const WATCH_TIMEOUT: Duration = Duration::from_secs(60);

/// The response size limit, enough for thousands of members.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// How much of a response body an error message quotes.
const ERROR_BODY_CHARS_MAX: usize = 200;

/// Error codes of the v2 API.
const KEY_NOT_FOUND: u64 = 100;
const KEY_EXISTS: u64 = 105;

/// A client for the v2 directory in which one new cluster's members register.
pub(super) struct Directory {
    /// The configured URL, without a trailing slash.
    url: String,
    /// Host and port of the service.
    service: Authority,
    is_secure: bool,
    dialler: Dialler,
    /// The path of the directory.
    path: String,
    proxy: Option<Authority>,
    /// The store's index (`X-Etcd-Index`) at the last read of the registrations.
    index: u64,
}

/// Why a request failed. All of these are retried.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error("cannot connect to {to}: {why}")]
    Connect { to: String, why: std::io::Error },
    #[error("the request timed out")]
    Timeout,
    #[error("the connection failed: {}", causes(&**.0))]
    Broken(Box<dyn Error + Send + Sync>),
    #[error("the service responded with status {0}")]
    Failed(StatusCode),
}

/// A response of the discovery service.
struct Response {
    status: StatusCode,
    index: u64,
    body: Bytes,
}

impl Response {
    /// The body as JSON, or null.
    fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    /// The error for a response that a discovery service would not send.
    fn bad_endpoint(&self, url: String) -> DiscoveryError {
        let body = String::from_utf8_lossy(&self.body);
        let body: String = body.trim().chars().take(ERROR_BODY_CHARS_MAX).collect();
        DiscoveryError::BadEndpoint { url, found: format!("{}: {body:?}", self.status) }
    }
}

impl DiscoveryBackend for Directory {
    async fn size(&self) -> Result<usize, DiscoveryError> {
        let response = self.send(Method::GET, "/_config/size", String::new()).await.0;
        let (url, found) = (format!("{}/_config/size", self.url), response.json());
        match found["node"]["value"].as_str() {
            None if found["errorCode"] != KEY_NOT_FOUND => Err(response.bad_endpoint(url)),
            size => protocol::size(url, size),
        }
    }

    async fn members(&mut self) -> Result<Vec<Registration>, DiscoveryError> {
        let response = self.send(Method::GET, "?quorum=true", String::new()).await.0;
        self.index = response.index;
        let mut found = response.json();
        if found["node"]["dir"] != true {
            return Err(response.bad_endpoint(self.url.clone()));
        }
        // An empty directory has no `nodes` field.
        let nodes = found["node"]["nodes"].take();
        let mut nodes = nodes.as_array().cloned().unwrap_or_default();
        nodes.sort_by_key(|node| node["createdIndex"].as_u64());
        let registration = |node: &Value| {
            let id = node["key"].as_str()?.rsplit('/').next()?;
            // Most services hide `_config`.
            let entry = node["value"].as_str().filter(|_| !id.starts_with('_'))?;
            Some(Registration { id: id.to_owned(), entry: entry.to_owned() })
        };
        Ok(nodes.iter().filter_map(registration).collect())
    }

    async fn register(&mut self, own: &Registration) -> Result<(), DiscoveryError> {
        let body = url::form_urlencoded::Serializer::new(String::new())
            .append_pair("value", &own.entry)
            .finish();
        let path = format!("/{}?prevExist=false", own.id);
        let (response, was_retried) = self.send(Method::PUT, &path, body).await;
        let key = format!("{}/{}", self.url, own.id);
        if response.status.is_success() {
            return Ok(());
        }
        if response.json()["errorCode"] != KEY_EXISTS {
            return Err(response.bad_endpoint(key));
        }
        // An earlier attempt may have succeeded although its response was lost.
        if was_retried && self.members().await?.contains(own) {
            return Ok(());
        }
        Err(DiscoveryError::DuplicateId { key, entry: own.entry.clone() })
    }

    async fn changed(&self) {
        let path = format!("?recursive=true&wait=true&waitIndex={}", self.index + 1);
        let change = self.send_once(Method::GET, &path, String::new(), WATCH_TIMEOUT);
        // The caller reads the registrations again, whatever the result.
        let _ = tokio::join!(change, tokio::time::sleep(POLL_INTERVAL));
    }
}

impl Directory {
    /// Validates the configured URLs and creates the client, without connecting.
    pub(super) fn new(service: &Service, protocol: &Protocol) -> Result<Directory, DiscoveryError> {
        let url = service.url.trim_end_matches('/');
        let uri = parse(url)?;
        let authority = uri.authority().cloned().expect("`parse` checked that the URL has a host");
        let proxy = match service.proxy.trim() {
            "" => None,
            proxy if proxy.starts_with("https://") => {
                return Err(invalid(proxy, "a proxy must begin with http://"));
            }
            proxy if proxy.contains("://") => parse(proxy)?.into_parts().authority,
            proxy => parse(&format!("http://{proxy}"))?.into_parts().authority,
        };
        let is_secure = uri.scheme_str() == Some("https");
        if is_secure && proxy.is_some() {
            return Err(invalid(url, "with a proxy, the discovery URL must begin with http://"));
        }
        let path = uri.path().trim_end_matches('/').to_owned();
        if path.is_empty() {
            return Err(invalid(
                url,
                "it names no directory; add a path, as in http://10.0.0.9:2379/v2/keys/x",
            ));
        }
        // With TLS, the service must have a certificate that the system trusts, as in etcd.
        let tls = TlsContext::open(TlsRole::Members, TlsSettings::default(), protocol)?;
        let (url, service, dialler) = (url.to_owned(), authority, tls.dialler());
        Ok(Directory { url, service, is_secure, dialler, path, proxy, index: 0 })
    }

    /// Retries a request with backoff until it gets a response; there is no deadline. Also returns
    /// whether an attempt failed.
    async fn send(&self, method: Method, path: &str, body: String) -> (Response, bool) {
        let mut backoff = BACKOFF;
        let mut was_retried = false;
        loop {
            match self.send_once(method.clone(), path, body.clone(), REQUEST_TIMEOUT).await {
                Ok(response) => return (response, was_retried),
                Err(error) => tracing::warn!(
                    endpoint = self.url,
                    error = %error,
                    "request to the discovery service failed; retrying"
                ),
            }
            was_retried = true;
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    async fn send_once(
        &self,
        method: Method,
        path: &str,
        body: String,
        limit: Duration,
    ) -> Result<Response, RequestError> {
        let attempt = async {
            let to = self.proxy.as_ref().unwrap_or(&self.service);
            let (scheme, port) = if self.is_secure { ("https", 443) } else { ("http", 80) };
            let url = format!("{scheme}://{}:{}", to.host(), to.port_u16().unwrap_or(port));
            let stream = self.dialler.dial(&url).await;
            let stream = stream.map_err(|why| RequestError::Connect { to: to.to_string(), why })?;
            exchange(stream, self.request(method, path, body)).await.map_err(RequestError::Broken)
        };
        match timeout(limit, attempt).await {
            Err(_) => Err(RequestError::Timeout),
            Ok(Ok(response)) if response.status.is_server_error() => {
                Err(RequestError::Failed(response.status))
            }
            Ok(response) => response,
        }
    }

    fn request(&self, method: Method, path: &str, body: String) -> Request<Full<Bytes>> {
        // A request to a proxy has the absolute URL as its target; a direct one only the path.
        let path = format!("{}{path}", self.path);
        let target = match &self.proxy {
            Some(_) => format!("http://{}{path}", self.service),
            None => path,
        };
        Request::builder()
            .method(method)
            .uri(target)
            .header(header::HOST, self.service.as_str())
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(Full::new(Bytes::from(body)))
            .expect("the request is built from the parts of a valid URL")
    }
}

/// Sends a request on a new connection, and reads the whole response.
async fn exchange(
    stream: Connection,
    request: Request<Full<Bytes>>,
) -> Result<Response, Box<dyn Error + Send + Sync>> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    // The task exits when `sender` is dropped.
    tokio::spawn(connection);
    let (head, body) = sender.send_request(request).await?.into_parts();
    let index =
        head.headers.get("x-etcd-index").and_then(|index| index.to_str().ok()?.parse().ok());
    let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await?.to_bytes();
    Ok(Response { status: head.status, index: index.unwrap_or(0), body })
}

/// Parses an `http://` or `https://` URL that has a host.
fn parse(url: &str) -> Result<Uri, DiscoveryError> {
    let uri = url.parse().ok().filter(|uri: &Uri| {
        matches!(uri.scheme_str(), Some("http" | "https"))
            && uri.host().is_some_and(|host| !host.is_empty())
    });
    uri.ok_or_else(|| invalid(url, "it must look like http://10.0.0.9:2379/v2/keys/x"))
}

fn invalid(url: &str, why: &str) -> DiscoveryError {
    DiscoveryError::InvalidUrl { url: url.to_owned(), why: why.to_owned() }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Read, Write};
    use std::net::{SocketAddr, TcpListener};
    use std::thread::JoinHandle;

    use serde_json::json;

    use super::*;
    use crate::bootstrap::discovery::protocol::register_and_wait;
    use crate::bootstrap::member_id;
    use crate::config::{Config, Urls};

    /// Starts a mock service that sends these responses (status, body) in order. An empty status
    /// closes the connection instead. The thread returns the requests that it received.
    fn serve(responses: Vec<(&'static str, String)>) -> (SocketAddr, JoinHandle<Vec<String>>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let response = move |(status, body): (&str, String)| {
            let mut stream = BufReader::new(listener.accept().unwrap().0);
            let (mut received, mut length) = (String::new(), 0);
            stream.read_line(&mut received).unwrap();
            loop {
                let mut line = String::new();
                stream.read_line(&mut line).unwrap();
                match line.trim().split_once(": ") {
                    None => break,
                    Some(("content-length", value)) => length = value.parse().unwrap(),
                    Some(_) => {}
                }
            }
            let mut sent = vec![0; length];
            stream.read_exact(&mut sent).unwrap();
            if !status.is_empty() {
                let head = format!("HTTP/1.1 {status}\r\nx-etcd-index: 7\r\n");
                let rest = format!("content-length: {}\r\n\r\n{body}", body.len());
                stream.get_mut().write_all((head + &rest).as_bytes()).unwrap();
            }
            received.trim().replace(" HTTP/1.1", " ") + std::str::from_utf8(&sent).unwrap()
        };
        (address, std::thread::spawn(|| responses.into_iter().map(response).collect()))
    }

    fn config() -> Config {
        let initial_advertise_peer_urls = Urls::parse("http://10.0.0.1:2380").unwrap();
        Config { name: "a".to_owned(), initial_advertise_peer_urls, ..Config::default() }
    }

    /// A directory listing with these entries: id, value and creation index.
    fn list(entries: &[(&str, &str, u64)]) -> (&'static str, String) {
        let node = |(id, entry, index): &(&str, &str, u64)| {
            let key = format!("/t/{id}");
            json!({ "key": key, "value": entry, "createdIndex": index })
        };
        let nodes: Vec<Value> = entries.iter().map(node).collect();
        let mut directory = json!({ "key": "/t", "dir": true });
        // Like etcd, omit an empty list.
        if !nodes.is_empty() {
            directory["nodes"] = nodes.into();
        }
        ("200 OK", json!({ "node": directory }).to_string())
    }

    #[tokio::test]
    async fn discovery_through_a_proxy_survives_a_lost_response() {
        let url = "http://service.example/t";
        let id = &format!("{:x}", member_id(&config().initial_advertise_peer_urls, url));
        let exists = r#"{"errorCode":105,"message":"Key already exists","cause":"/t/x","index":7}"#;
        let (own, other) = ("a=http://10.0.0.1:2380", "b=http://10.0.0.2:2380");
        let (proxy, received) = serve(vec![
            ("200 OK", r#"{"node":{"key":"/t/_config/size","value":"2"}}"#.to_owned()),
            list(&[]),
            ("", String::new()),
            ("412 Precondition Failed", exists.to_owned()),
            list(&[(id, own, 6)]),
            list(&[(id, own, 6)]),
            ("200 OK", String::new()),
            list(&[("ff", "late=http://10.0.0.3:2380", 9), (id, own, 6), ("e", other, 8)]),
        ]);
        let service = Service { url: url.to_owned(), proxy: proxy.to_string() };
        let found = register_and_wait(
            Directory::new(&service, &Protocol::default()).unwrap(),
            &config(),
            url,
        )
        .await;
        assert_eq!(found, Ok(format!("{own},{other}")));
        let list = format!("GET {url}?quorum=true ");
        let put = format!("PUT {url}/{id}?prevExist=false value=a%3Dhttp%3A%2F%2F10.0.0.1%3A2380");
        let size = format!("GET {url}/_config/size ");
        let wait = format!("GET {url}?recursive=true&wait=true&waitIndex=8 ");
        let expected = [&size, &list, &put, &put, &list, &list, &wait, &list].map(String::as_str);
        assert_eq!(received.join().unwrap(), expected);
    }

    #[tokio::test]
    async fn invalid_endpoints_and_urls_are_reported() {
        let missing = r#"{"errorCode":100,"message":"Key not found","cause":"/t","index":3}"#;
        for (status, body, expected) in [
            ("404 Not Found", missing, "discovery: size key not found: no size of the cluster is"),
            ("200 OK", r#"{"node":{"value":"0"}}"#, "discovery: size key is bad: it must be a num"),
            (
                "404 Not Found",
                "404 page not found\n",
                "discovery: bad discovery endpoint: URL/_conf",
            ),
        ] {
            let (address, _) = serve(vec![(status, body.to_owned())]);
            let url = format!("http://{address}/t/");
            let service = Service { url: url.clone(), proxy: String::new() };
            let found = register_and_wait(
                Directory::new(&service, &Protocol::default()).unwrap(),
                &config(),
                &url,
            )
            .await;
            let text = found.unwrap_err().to_string().replace(url.trim_end_matches('/'), "URL");
            assert!(text.starts_with(expected), "{text}");
        }
        for (url, proxy, expected) in [
            (
                "https://host/t",
                "p:1",
                "\"https://host/t\": with a proxy, the discovery URL must begin with http://",
            ),
            ("http://host:2379/", "", "\"http://host:2379\": it names no directory"),
            ("host/t", "", "\"host/t\": it must look like http://"),
            ("http://host/t", "ftp://x", "\"ftp://x\": it must look like http://"),
        ] {
            let service = Service { url: url.to_owned(), proxy: proxy.to_owned() };
            let error = Directory::new(&service, &Protocol::default()).err().unwrap().to_string();
            let error = error.strip_prefix("discovery: invalid URL ").unwrap();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
