//! Discovery settings: how a new member finds its peers without `--initial-cluster`.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use revd_net::fields::redact;
use revd_net::tls::Settings as TlsSettings;

/// How the members of a new cluster find each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Discovery {
    /// v3 discovery: the members register in the key space of an existing cluster.
    Registry(Registry),
    /// DNS SRV records list the members. Requires the cargo feature `srv`.
    Srv(Srv),
    /// v2 discovery: the members register with a discovery service.
    Service(Service),
}

/// Settings for v2 discovery, in which new members register in a directory of a store with etcd's
/// v2 API.
#[derive(Clone, PartialEq, Eq)]
pub struct Service {
    /// The URL of the directory, such as `http://10.0.0.9:2379/v2/keys/clusters/one`. Its exact
    /// text also replaces `--initial-cluster-token`.
    pub url: String,
    /// An HTTP proxy for reaching the service, as `host:port` with optional `http://`; empty for
    /// none.
    pub proxy: String,
}

/// Hides passwords in the URLs.
impl fmt::Debug for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [url, proxy] = [&self.url, &self.proxy].map(|text| redact::addresses(text));
        f.debug_struct("Service").field("url", &url).field("proxy", &proxy).finish()
    }
}

/// Settings for DNS SRV discovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Srv {
    /// The domain to query. Without a trailing dot, the system's search list is also tried.
    pub domain: String,
    /// A suffix for the service name, as in `_etcd-server-<suffix>._tcp`; may be empty.
    pub suffix: String,
    /// The name server to query instead of the system's. The system's search list still applies.
    pub name_server: Option<SocketAddr>,
}

impl Srv {
    /// The SRV record name for `service`. It has a trailing dot if the domain has one.
    #[must_use]
    pub fn record(&self, service: &str) -> String {
        // `revd_net::srv::record` exists only with the feature `srv`.
        let Self { suffix, domain, .. } = self;
        let dash = if suffix.is_empty() { "" } else { "-" };
        format!("_{service}{dash}{suffix}._tcp.{domain}")
    }
}

/// Settings for v3 discovery, in which new members register in an existing cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registry {
    /// The client endpoints of the existing cluster, as `host:port` with optional `http://` or
    /// `https://`.
    pub endpoints: Vec<String>,
    /// The token that all members of one new cluster share. It also replaces
    /// `--initial-cluster-token`.
    pub token: String,
    /// The timeout for connecting.
    pub dial_timeout: Duration,
    /// The timeout of each request.
    pub request_timeout: Duration,
    /// The client certificate and trusted CAs. With `auto_tls`, the server certificate is not
    /// verified.
    pub tls: Box<TlsSettings>,
}

/// Credentials for the v3 discovery cluster, if it has authentication enabled.
#[derive(Clone, PartialEq, Eq)]
pub struct RegistryUser {
    /// The user name.
    pub name: String,
    /// The password.
    pub password: String,
}

/// Omits the password.
impl fmt::Debug for RegistryUser {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RegistryUser").field("name", &self.name).finish_non_exhaustive()
    }
}
