//! How a new member finds the other members without `--initial-cluster`.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use revd_member::fields::redact;
use revd_member::tls::Settings as TlsSettings;

/// How the members of a new cluster find each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Discovery {
    /// The members meet at keys in a cluster that runs already.
    Registry(Registry),
    /// SRV records in the DNS name the members.
    Srv(Srv),
    /// The members meet in a directory of a discovery service.
    Service(Service),
}

/// A discovery service: the new members meet in a directory of a key store that has etcd's v2 API.
#[derive(Clone, PartialEq, Eq)]
pub struct Service {
    /// The URL of the directory, such as `http://10.0.0.9:2379/v2/keys/clusters/one`. As it is
    /// written here, it also replaces `--initial-cluster-token`.
    pub url: String,
    /// The HTTP proxy on the way to the service, as `host:port` with or without `http://`; none if
    /// empty.
    pub proxy: String,
}

/// Hides passwords in the URLs.
impl fmt::Debug for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [url, proxy] = [&self.url, &self.proxy].map(|text| redact::addresses(text));
        f.debug_struct("Service").field("url", &url).field("proxy", &proxy).finish()
    }
}

/// Which SRV records name the members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Srv {
    /// The domain that has the records. Without a final dot, it is also looked up below the domains
    /// in the system's search list.
    pub domain: String,
    /// A part of the records' names, after the service; may be empty.
    pub suffix: String,
    /// The name server to ask, if not the system's. The system's search list holds in either case.
    pub name_server: Option<SocketAddr>,
}

impl Srv {
    /// The name of the records for `service`. It has a final dot if the domain has one.
    #[must_use]
    pub fn record(&self, service: &str) -> String {
        revd_net::srv::record(service, &self.suffix, &self.domain)
    }
}

/// Where in a running cluster the new members meet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registry {
    /// Addresses of the members of a cluster that runs already, `host:port` with `http://`,
    /// `https://` or nothing before it.
    pub endpoints: Vec<String>,
    /// The token that all members of one new cluster share. It also replaces
    /// `--initial-cluster-token`.
    pub token: String,
    /// How long connecting may take.
    pub dial_timeout: Duration,
    /// How long a request may take.
    pub request_timeout: Duration,
    /// What is shown and accepted with TLS. With `auto_tls`, any certificate is.
    pub tls: Box<TlsSettings>,
}

/// A user of the running cluster, if that has authentication.
#[derive(Clone, PartialEq, Eq)]
pub struct RegistryUser {
    /// The name.
    pub name: String,
    /// The password.
    pub password: String,
}

/// Says who the user is, but not the password.
impl fmt::Debug for RegistryUser {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RegistryUser").field("name", &self.name).finish_non_exhaustive()
    }
}
