//! Where the servers are.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use revd_net::dns::{self, Retry};
use revd_net::srv::{self, LookupError, Resolver};
use revd_net::url::{Url, UrlError};

/// The services in the names of SRV records, and the schemes of their servers' URLs.
const SERVICES: [(&str, &str); 2] = [("etcd-client-ssl", "https"), ("etcd-client", "http")];

/// Where the servers of a cluster are.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Places {
    /// Their addresses, `host:port`, with or without `http://` or `https://`. They count only
    /// without `discovery`.
    pub endpoints: Vec<String>,
    /// SRV records that name them.
    pub discovery: Option<Discovery>,
}

/// Which SRV records name the servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Discovery {
    /// The domain that has the records.
    pub domain: String,
    /// A part of the records' names, after the service; may be empty.
    pub suffix: String,
    /// Whether servers without TLS are used, too.
    pub insecure: bool,
    /// The name server to ask, if not the system's.
    pub name_server: Option<SocketAddr>,
}

/// Why no servers are known.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PlaceError {
    /// None is given.
    #[error("no endpoint is given: name the servers with --endpoints, as host:port")]
    None,
    /// An address is malformed.
    #[error("--endpoints has {endpoint:?}, which is no address: {why}; write it as host:port")]
    Malformed {
        /// The address as it was given.
        endpoint: String,
        /// What is wrong with it.
        #[source]
        why: UrlError,
    },
    /// No name server can be asked.
    #[error("cannot ask for SRV records: {0}")]
    Resolver(#[source] LookupError),
    /// The domain has no fitting records.
    #[error("no server was found by --discovery-srv {domain}: {why}")]
    NoRecords {
        /// The domain.
        domain: String,
        /// The names that were asked for, each with its answer.
        why: String,
    },
    /// A server is the proxy itself.
    #[error(
        "the endpoint {endpoint} is the proxy's own address {own}, so each call would go round for \
         ever: name the servers behind the proxy"
    )]
    Itself {
        /// The address of the server.
        endpoint: String,
        /// The address on which the proxy listens.
        own: SocketAddr,
    },
}

impl Places {
    /// The URLs of the servers. Those without a scheme get this one. SRV records may take
    /// `dns_wait` to appear.
    pub(crate) async fn find(
        &self,
        scheme: &str,
        dns_wait: Duration,
    ) -> Result<Vec<Url>, PlaceError> {
        if let Some(discovery) = &self.discovery {
            let mut retry = Retry::new(dns_wait);
            loop {
                match discovery.find().await {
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
            url.map_err(|why| PlaceError::Malformed { endpoint: text.to_owned(), why })
        });
        let urls = urls.collect::<Result<Vec<_>, _>>()?;
        if urls.is_empty() { Err(PlaceError::None) } else { Ok(urls) }
    }
}

impl Discovery {
    async fn find(&self) -> Result<Vec<Url>, PlaceError> {
        let resolver = Resolver::new(self.name_server).map_err(PlaceError::Resolver)?;
        let (mut urls, mut failed) = (Vec::new(), Vec::new());
        for (service, scheme) in SERVICES {
            let name = srv::record(service, &self.suffix, &self.domain);
            if scheme == "http" && !self.insecure {
                failed.push(format!("{name}: not asked for without --insecure-discovery"));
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
            return Err(PlaceError::NoRecords { domain, why });
        }
        let found: Vec<&str> = urls.iter().map(Url::as_str).collect();
        tracing::info!(endpoints = found.join(","), "discovered servers by SRV records");
        Ok(urls)
    }
}

/// Refuses the address on which the proxy itself listens. A name that cannot be resolved now is
/// left to later attempts to connect.
pub(crate) async fn refuse_itself(own: SocketAddr, servers: &[Url]) -> Result<(), PlaceError> {
    for url in servers.iter().filter(|url| url.socket().is_none()) {
        let Ok(found) = dns::lookup(url.host(), url.port()).await else { continue };
        if found.into_iter().any(|address| reaches(own, address)) {
            return Err(PlaceError::Itself { endpoint: url.to_string(), own });
        }
    }
    Ok(())
}

/// Whether who dials `address` comes to a listener at `own`.
fn reaches(own: SocketAddr, address: SocketAddr) -> bool {
    let is_here = |ip: IpAddr| ip.is_unspecified() || UdpSocket::bind((ip, 0)).is_ok();
    own.port() == address.port()
        && (own.ip() == address.ip() || (own.ip().is_unspecified() && is_here(address.ip())))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn find(endpoints: &[&str]) -> Result<Vec<String>, String> {
        let endpoints = endpoints.iter().map(|text| (*text).to_owned()).collect();
        let places = Places { endpoints, discovery: None };
        let found =
            places.find("https", Duration::ZERO).await.map_err(|error| error.to_string())?;
        Ok(found.iter().map(ToString::to_string).collect())
    }

    #[tokio::test]
    async fn addresses_have_a_scheme_or_get_one() {
        let found = find(&["a:1", " http://b:2/ ", ""]).await;
        assert_eq!(found, Ok(vec!["https://a:1".to_owned(), "http://b:2".to_owned()]));
        assert!(find(&[""]).await.unwrap_err().contains("--endpoints"));
        assert!(find(&["a"]).await.unwrap_err().contains("host:port"));
    }

    #[tokio::test]
    async fn cve_2020_15114_a_proxy_is_not_its_own_endpoint() {
        let refused = async |own: &str, endpoint: &str| {
            let url = Url::parse(&format!("http://{endpoint}")).unwrap();
            refuse_itself(own.parse().unwrap(), &[url]).await.is_err()
        };
        assert!(refused("127.0.0.1:7", "127.0.0.1:7").await);
        assert!(refused("127.0.0.1:7", "localhost:7").await);
        assert!(refused("0.0.0.0:7", "127.0.0.1:7").await);
        assert!(!refused("127.0.0.1:7", "127.0.0.1:8").await);
        assert!(!refused("127.0.0.1:7", "127.0.0.2:7").await);
        // An address that belongs to nobody (RFC 5737).
        assert!(!refused("0.0.0.0:7", "192.0.2.1:7").await);
    }
}
