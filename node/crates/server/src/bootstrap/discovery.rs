//! Discovery: how the members of a new cluster find each other without `--initial-cluster`.
//!
//! - [`registry`]: v3 discovery; members register in the key space of an existing cluster;
//! - [`service`]: v2 discovery; members register with a service that has etcd's v2 API;
//! - `srv`: DNS SRV records list the members. It needs the cargo feature `srv`.
//!
//! [`protocol`] has the logic that the first two share.

mod protocol;
mod registry;
mod service;
#[cfg(feature = "srv")]
mod srv;

use revd_net::tls::TlsError;

use crate::config::{ClusterState, Config, Discovery};
use protocol::register_and_wait;
use registry::Registry;
use service::Directory;

/// Why discovery failed. Transient failures have been retried before any of these is returned.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DiscoveryError {
    /// The member joins an existing cluster, but v2 and v3 discovery only bootstrap new ones.
    #[error("v2 and v3 discovery bootstrap a new cluster, and cannot be used to join one")]
    Existing,
    /// The operator has not stored the cluster size.
    #[error("discovery: size key not found: no size of the cluster is written at {0}")]
    NoSize(String),
    /// The cluster size is not a positive number.
    #[error(
        "discovery: size key is bad: it must be a number above zero, and the size of the cluster \
         at {key} is {found:?}"
    )]
    BadSize {
        /// The key of the size.
        key: String,
        /// The value of the key.
        found: String,
    },
    /// The new cluster is complete, and this member is not in it.
    #[error("discovery: cluster is full; use a new token or URL for a new cluster")]
    Full,
    /// No SRV record names a member.
    #[error("discovery: found no SRV records that list members for {domain}: {why}")]
    NoRecords {
        /// The domain that was searched.
        domain: String,
        /// The lookup errors.
        why: String,
    },
    /// No SRV record names this member.
    #[error(
        "cannot find local etcd member {name:?} in SRV records: they name {found}, and this member \
         is at --initial-advertise-peer-urls={advertised}"
    )]
    NoOwnRecord {
        /// The name of this member.
        name: String,
        /// The members that the records name.
        found: String,
        /// The peer URLs of this member.
        advertised: String,
    },
    /// This member was not found in the SRV records, and lookups that might have found it have
    /// failed.
    #[error(
        "discovery: cannot find this member in the SRV records, because DNS lookups failed: {0}"
    )]
    Lookup(String),
    /// A certificate, key or other TLS file cannot be used.
    #[error("discovery: {0}")]
    Tls(#[from] TlsError),
    /// The registry cluster rejects the credentials or denies access to the discovery keys.
    #[error(
        "discovery: the discovery cluster denied access: {0}. Check --discovery-user and \
         --discovery-password; the user needs a role that may read and write below \
         /_etcd/registry/"
    )]
    Refused(String),
    /// There is no usable name server.
    #[error("discovery: no name server for SRV lookups: {0}")]
    Resolver(String),
    /// The discovery service has an entry for this member's peer URLs already.
    #[error(
        "discovery: found duplicate id: a member with the URLs of {entry} has registered at {key} \
         before. Either two members have the same --initial-advertise-peer-urls, or this one has \
         lost its data directory. In the second case, bootstrap a new cluster with a new discovery \
         URL"
    )]
    DuplicateId {
        /// The key of the existing registration.
        key: String,
        /// What this member would have registered.
        entry: String,
    },
    /// Two members have registered with one name.
    #[error("discovery: found duplicate name: two members have the same name in {0}")]
    DuplicateName(String),
    /// The URL of the discovery service, or of its proxy, cannot be used.
    #[error("discovery: invalid URL {url:?}: {why}")]
    InvalidUrl {
        /// The URL.
        url: String,
        /// What is wrong with it.
        why: String,
    },
    /// The server at the URL is not a discovery service.
    #[error("discovery: bad discovery endpoint: {url} responded with {found}")]
    BadEndpoint {
        /// The requested URL.
        url: String,
        /// The response, truncated.
        found: String,
    },
    /// The registered entries do not form an initial cluster.
    #[error("discovery: the registrations do not form a valid cluster: {0}")]
    Malformed(String),
}

/// Runs discovery, if it is configured, and stores the result in [`Config::initial_cluster`]. With
/// v3 discovery the discovery token also replaces the cluster token; with v2 discovery the URL
/// does. Call this only for a member without data.
///
/// v2 and v3 discovery wait indefinitely for the service and for the other members. SRV discovery
/// waits at most [`Config::dns_wait`] for the records and their targets, and is the only kind that
/// works when joining an existing cluster.
///
/// # Errors
/// [`DiscoveryError`].
pub async fn discover(config: &mut Config) -> Result<(), DiscoveryError> {
    let cluster = match config.discovery.clone() {
        None => return Ok(()),
        #[cfg(feature = "srv")]
        Some(Discovery::Srv(srv)) => srv::find(config, &srv).await?,
        #[cfg(not(feature = "srv"))]
        Some(Discovery::Srv(_)) => {
            let why = "revd-server was built without the cargo feature `srv`";
            return Err(DiscoveryError::Resolver(why.to_owned()));
        }
        Some(_) if config.initial_cluster_state == ClusterState::Existing => {
            return Err(DiscoveryError::Existing);
        }
        Some(Discovery::Registry(registry)) => {
            let backend = Registry::new(&registry, config.registry_user.as_ref(), &config.tls)?;
            let cluster = register_and_wait(backend, config, &registry.token).await?;
            config.initial_cluster_token = registry.token;
            cluster
        }
        Some(Discovery::Service(service)) => {
            let backend = Directory::new(&service, &config.tls)?;
            let cluster = register_and_wait(backend, config, &service.url).await?;
            config.initial_cluster_token = service.url;
            cluster
        }
    };
    tracing::info!("initial-cluster" = cluster, "discovered the members of the cluster");
    config.initial_cluster = cluster;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Registry;
    use std::time::Duration;

    #[tokio::test]
    async fn a_registry_cannot_be_used_to_join_a_cluster() {
        let registry = Registry {
            endpoints: vec!["127.0.0.1:1".into()],
            token: "t".into(),
            dial_timeout: Duration::ZERO,
            request_timeout: Duration::ZERO,
            tls: Box::default(),
        };
        let mut config = Config {
            discovery: Some(Discovery::Registry(registry)),
            initial_cluster_state: ClusterState::Existing,
            ..Config::default()
        };
        assert_eq!(discover(&mut config).await, Err(DiscoveryError::Existing));
        config.discovery = None;
        assert_eq!(discover(&mut config).await, Ok(()));
    }
}
