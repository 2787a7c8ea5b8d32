//! The server endpoints that a proxy forwards to: a static list, or DNS SRV discovery.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use revd_net::dns::{self, Retry};
use revd_net::srv::{self, LookupError, Resolver};
use revd_net::url::{Url, UrlError};

/// The SRV service names, each with the URL scheme of its targets.
const SERVICES: [(&str, &str); 2] = [("etcd-client-ssl", "https"), ("etcd-client", "http")];

/// The endpoints of a cluster's servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Endpoints {
    /// Server addresses as `host:port`, optionally with `http://` or `https://`. Ignored if
    /// `discovery` is set.
    pub endpoints: Vec<String>,
    /// Discovers the servers from DNS SRV records instead.
    pub discovery: Option<Discovery>,
}

/// The settings for DNS SRV discovery.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Discovery {
    /// The domain that has the records.
    pub domain: String,
    /// A suffix for the service name in the records; may be empty.
    pub suffix: String,
    /// Whether servers without TLS are also used.
    pub insecure: bool,
    /// The DNS server to query instead of the system's.
    pub name_server: Option<SocketAddr>,
}

/// Why the server endpoints cannot be determined.
#[derive(Debug, thiserror::Error)]
pub enum EndpointError {
    /// No endpoint is configured.
    #[error("no endpoints are configured; list the servers in --endpoints, as host:port")]
    None,
    /// An address is malformed.
    #[error("invalid address {endpoint:?} in --endpoints: {why}; expected host:port")]
    Malformed {
        /// The address as configured.
        endpoint: String,
        /// The parse error.
        #[source]
        why: UrlError,
    },
    /// The DNS resolver cannot be set up.
    #[error("cannot look up SRV records: {0}")]
    Resolver(#[source] LookupError),
    /// The domain has no usable SRV records.
    #[error("--discovery-srv {domain} found no servers: {why}")]
    NoRecords {
        /// The domain.
        domain: String,
        /// Each record name with the reason why it yielded no server.
        why: String,
    },
    /// An endpoint is the proxy's own address.
    #[error(
        "the endpoint {endpoint} is the proxy's own address {own}, which would be a forwarding \
         loop; list only the cluster's servers as endpoints"
    )]
    Itself {
        /// The address of the server.
        endpoint: String,
        /// The address on which the proxy listens.
        own: SocketAddr,
    },
}

impl Endpoints {
    /// Returns the server URLs. Endpoints without a scheme get `scheme`. SRV lookups are retried
    /// for up to `dns_wait`.
    pub(crate) async fn resolve(
        &self,
        scheme: &str,
        dns_wait: Duration,
    ) -> Result<Vec<Url>, EndpointError> {
        if let Some(discovery) = &self.discovery {
            let mut retry = Retry::new(dns_wait);
            loop {
                match discovery.resolve().await {
                    Err(error) if retry.wait_after(&error).await => {}
                    found => return found,
                }
            }
        }
        let given = self.endpoints.iter().map(|text| text.trim()).filter(|text| !text.is_empty());
        let urls = given.map(|text| {
            let bare = text.trim_end_matches('/');
            let url = match bare.contains("://") {
                true => Url::parse(bare),
                false => Url::parse(&format!("{scheme}://{bare}")),
            };
            url.map_err(|why| EndpointError::Malformed { endpoint: text.to_owned(), why })
        });
        let urls = urls.collect::<Result<Vec<_>, _>>()?;
        if urls.is_empty() { Err(EndpointError::None) } else { Ok(urls) }
    }
}

impl Discovery {
    async fn resolve(&self) -> Result<Vec<Url>, EndpointError> {
        let resolver = Resolver::new(self.name_server).map_err(EndpointError::Resolver)?;
        let (mut urls, mut failed) = (Vec::new(), Vec::new());
        for (service, scheme) in SERVICES {
            let name = srv::record(service, &self.suffix, &self.domain);
            if scheme == "http" && !self.insecure {
                failed.push(format!("{name}: skipped without --insecure-discovery"));
                continue;
            }
            match resolver.targets(&name).await {
                Ok(found) => urls.extend(found.iter().filter_map(|(host, port)| {
                    Url::parse(&format!("{scheme}://{host}:{port}")).ok()
                })),
                Err(error) => failed.push(format!("{name}: {error}")),
            }
        }
        if urls.is_empty() {
            let (domain, why) = (self.domain.clone(), failed.join("; "));
            return Err(EndpointError::NoRecords { domain, why });
        }
        let found: Vec<&str> = urls.iter().map(Url::as_str).collect();
        tracing::info!(endpoints = found.join(","), "discovered servers from SRV records");
        Ok(urls)
    }
}

/// Fails if one of `servers` leads to the proxy's own listener, which would be a forwarding loop.
/// Host names that do not resolve now are skipped.
pub(crate) async fn reject_own_address(
    own: SocketAddr,
    servers: &[Url],
) -> Result<(), EndpointError> {
    for url in servers.iter().filter(|url| url.socket().is_none()) {
        let Ok(found) = dns::lookup(url.host(), url.port()).await else { continue };
        if found.into_iter().any(|address| reaches(own, address)) {
            return Err(EndpointError::Itself { endpoint: url.to_string(), own });
        }
    }
    Ok(())
}

/// Whether a connection to `address` arrives at a listener that is bound to `own`.
fn reaches(own: SocketAddr, address: SocketAddr) -> bool {
    let is_local = |ip: IpAddr| ip.is_unspecified() || UdpSocket::bind((ip, 0)).is_ok();
    own.port() == address.port()
        && (own.ip() == address.ip() || (own.ip().is_unspecified() && is_local(address.ip())))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn resolve(endpoints: &[&str]) -> Result<Vec<String>, String> {
        let endpoints = endpoints.iter().map(|text| (*text).to_owned()).collect();
        let configured = Endpoints { endpoints, discovery: None };
        let found =
            configured.resolve("https", Duration::ZERO).await.map_err(|error| error.to_string())?;
        Ok(found.iter().map(ToString::to_string).collect())
    }

    #[tokio::test]
    async fn endpoints_without_a_scheme_get_the_default() {
        let found = resolve(&["a:1", " http://b:2/ ", ""]).await;
        assert_eq!(found, Ok(vec!["https://a:1".to_owned(), "http://b:2".to_owned()]));
        assert!(resolve(&[""]).await.unwrap_err().contains("--endpoints"));
        assert!(resolve(&["a"]).await.unwrap_err().contains("host:port"));
    }

    #[tokio::test]
    async fn cve_2020_15114_a_proxy_is_not_its_own_endpoint() {
        let is_rejected = async |own: &str, endpoint: &str| {
            let url = Url::parse(&format!("http://{endpoint}")).unwrap();
            reject_own_address(own.parse().unwrap(), &[url]).await.is_err()
        };
        assert!(is_rejected("127.0.0.1:7", "127.0.0.1:7").await);
        assert!(is_rejected("127.0.0.1:7", "localhost:7").await);
        assert!(is_rejected("0.0.0.0:7", "127.0.0.1:7").await);
        assert!(!is_rejected("127.0.0.1:7", "127.0.0.1:8").await);
        assert!(!is_rejected("127.0.0.1:7", "127.0.0.2:7").await);
        // An address reserved for documentation (RFC 5737), so it is not local.
        assert!(!is_rejected("0.0.0.0:7", "192.0.2.1:7").await);
    }
}
