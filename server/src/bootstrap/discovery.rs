//! Discovery: how the members of a new cluster find each other without `--initial-cluster`.
//!
//! - [`registry`]: they meet at keys in a cluster that runs already;
//! - [`service`]: they meet in a directory of a discovery service, which has etcd's v2 API;
//! - [`srv`]: SRV records in the DNS name them.
//!
//! What the first two have in common is in [`meeting`].

mod meeting;
mod registry;
mod service;
mod srv;

use revd_member::tls::TlsError;

use crate::config::{ClusterState, Config, Discovery};
use meeting::meet;
use registry::Registry;
use service::Directory;

/// Why discovery has failed. Waiting helps against none of these errors.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DiscoveryError {
    /// The member joins a running cluster, but registries and services only serve new clusters.
    #[error("discovery finds the members of a new cluster; it cannot be used to join one")]
    Existing,
    /// The operator has not written the size of the cluster.
    #[error("discovery: size key not found: no size of the cluster is written at {0}")]
    NoSize(String),
    /// The size of the cluster is not a number above zero.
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
    #[error("discovery: cluster is full; another one needs another token or URL")]
    Full,
    /// No SRV record names a member.
    #[error("discovery: no members are found below {domain}: {why}")]
    NoRecords {
        /// The domain that was searched.
        domain: String,
        /// The answers of the name servers.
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
    /// A certificate, a key or another file for TLS cannot be used.
    #[error("discovery: {0}")]
    Tls(#[from] TlsError),
    /// The running cluster lets this member not at its keys.
    #[error(
        "discovery: the running cluster has refused: {0}. Check --discovery-user and \
         --discovery-password; the user needs a role that may read and write below /_etcd/registry/"
    )]
    Refused(String),
    /// There is no usable name server.
    #[error("discovery: no server to ask for SRV records: {0}")]
    Resolver(String),
    /// The discovery service has an entry for this member's peer URLs already.
    #[error(
        "discovery: found duplicate id: a member with the URLs of {entry} has registered at {key} \
         before. Either two members have the same --initial-advertise-peer-urls, or this one has \
         lost its data directory; then the members of a new cluster need a new discovery URL"
    )]
    DuplicateId {
        /// Where the entry is.
        key: String,
        /// What this member would have registered.
        entry: String,
    },
    /// Two members have registered with one name.
    #[error("discovery: found duplicate name: two members have one name in {0}")]
    DuplicateName(String),
    /// The URL of the discovery service, or of its proxy, cannot be used.
    #[error("discovery: invalid URL {url:?}: {why}")]
    InvalidUrl {
        /// The URL.
        url: String,
        /// What is wrong with it.
        why: String,
    },
    /// What answers is no discovery service.
    #[error("discovery: bad discovery endpoint: {url} answers {found}")]
    BadEndpoint {
        /// The URL that was asked for.
        url: String,
        /// The answer, shortened.
        found: String,
    },
    /// The registered entries do not form an initial cluster.
    #[error("discovery: what is registered cannot be a cluster: {0}")]
    Malformed(String),
}

/// Replaces the initial cluster by the result of discovery, if the settings ask for discovery. The
/// token of a registry, or the URL of a discovery service, also replaces the cluster's token. Only
/// for a new member.
///
/// This waits without a time limit for a registry or service to answer, and for the other members
/// to register, and for [`Config::dns_wait`] for SRV records and the addresses of their targets.
/// SRV records also work for a member that joins a running cluster; the others do not.
///
/// # Errors
/// [`DiscoveryError`].
pub async fn discover(config: &mut Config) -> Result<(), DiscoveryError> {
    let cluster = match config.discovery.clone() {
        None => return Ok(()),
        Some(Discovery::Srv(srv)) => srv::find(config, &srv).await?,
        Some(_) if config.initial_cluster_state == ClusterState::Existing => {
            return Err(DiscoveryError::Existing);
        }
        Some(Discovery::Registry(registry)) => {
            let place = Registry::of(&registry, config.registry_user.as_ref(), &config.tls)?;
            let cluster = meet(place, config, &registry.token).await?;
            config.initial_cluster_token = registry.token;
            cluster
        }
        Some(Discovery::Service(service)) => {
            let place = Directory::of(&service, &config.tls)?;
            let cluster = meet(place, config, &service.url).await?;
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
    async fn a_member_that_joins_cannot_discover() {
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
