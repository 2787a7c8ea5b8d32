//! Parses and validates `--initial-cluster`, the list of initial members: `name=url,name=url`.

use super::{Config, UrlError, Urls};
use revd_net::dns::ResolveError;
use std::collections::BTreeMap;

/// The peer URLs of a new cluster's members, by member name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialCluster(BTreeMap<String, Urls>);

/// Why the initial cluster is invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClusterError {
    /// An item does not have the form `name=url`.
    #[error("--initial-cluster item {0:?} does not have the form \"name=url\"")]
    Item(String),
    /// An item has a malformed URL.
    #[error("--initial-cluster: {0}")]
    Url(#[from] UrlError),
    /// Two items have the same URL.
    #[error("--initial-cluster has duplicate url {0}")]
    Duplicate(String),
    /// No item has the name of this member.
    #[error("couldn't find local name {0:?} in the initial cluster configuration")]
    NoLocalName(String),
    /// This member's URLs in the list differ from those that it advertises.
    #[error("{flag} has {found} but missing from {other}={listed}")]
    Mismatch {
        /// The flag that has the URL.
        flag: &'static str,
        /// The URL.
        found: String,
        /// The flag that lacks the URL.
        other: &'static str,
        /// The value of the flag that lacks it.
        listed: String,
    },
    /// This member's URLs cannot be compared, because a host name cannot be resolved.
    #[error(
        "cannot match --initial-advertise-peer-urls with --initial-cluster: {0}; create the DNS \
         record, or write the same URLs in both flags"
    )]
    Unresolved(ResolveError),
}

impl InitialCluster {
    /// Parses the value of `--initial-cluster`. A repeated name adds a URL to that member.
    ///
    /// # Errors
    /// An item is malformed, or two items have the same URL.
    pub fn parse(text: &str) -> Result<InitialCluster, ClusterError> {
        let mut members: BTreeMap<String, String> = BTreeMap::new();
        let mut seen: Vec<&str> = Vec::new();
        for item in text.split(',').map(str::trim) {
            let (name, url) = item
                .split_once('=')
                .filter(|(name, _)| !name.is_empty())
                .ok_or_else(|| ClusterError::Item(item.to_owned()))?;
            if seen.contains(&url) {
                return Err(ClusterError::Duplicate(url.to_owned()));
            }
            seen.push(url);
            let urls = members.entry(name.to_owned()).or_default();
            if !urls.is_empty() {
                urls.push(',');
            }
            urls.push_str(url);
        }
        let members = members
            .into_iter()
            .map(|(name, urls)| {
                // Other URL lists may be empty, but a member needs an address.
                if urls.is_empty() {
                    return Err(ClusterError::Item(name + "="));
                }
                Ok((name, Urls::parse(&urls)?))
            })
            .collect::<Result<_, ClusterError>>()?;
        Ok(InitialCluster(members))
    }

    /// Each member's name and peer URLs, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Urls)> {
        self.0.iter().map(|(name, urls)| (name.as_str(), urls))
    }

    /// Returns this member's listed URLs, after checking that it advertises the same ones. Blocks
    /// for DNS lookups unless they match textually.
    ///
    /// # Errors
    /// This member is missing, the URLs differ even after resolving their hosts, or a lookup
    /// failed.
    pub fn own_urls(&self, config: &Config) -> Result<&Urls, ClusterError> {
        let own = self
            .0
            .get(&config.name)
            .ok_or_else(|| ClusterError::NoLocalName(config.name.clone()))?;
        let advertised = &config.initial_advertise_peer_urls;
        if own == advertised {
            return Ok(own);
        }
        let (cluster, flag) = ("--initial-cluster", "--initial-advertise-peer-urls");
        check_all_listed(own, advertised, cluster, flag)?;
        check_all_listed(advertised, own, flag, cluster)?;
        Ok(own)
    }
}

/// Fails if `others` lacks one of `urls`. Two hosts match if they resolve to a common address.
fn check_all_listed(
    urls: &Urls,
    others: &Urls,
    flag: &'static str,
    other: &'static str,
) -> Result<(), ClusterError> {
    for url in urls {
        if !others.has_endpoint(url).map_err(ClusterError::Unresolved)? {
            let (found, listed) = (url.to_string(), others.to_string());
            return Err(ClusterError::Mismatch { flag, found, other, listed });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(name: &str, peers: &str) -> Config {
        Config {
            name: name.to_owned(),
            initial_advertise_peer_urls: Urls::parse(peers).unwrap(),
            ..Config::default()
        }
    }

    fn check(cluster: &str, name: &str, peers: &str) -> Result<String, ClusterError> {
        let cluster = InitialCluster::parse(cluster)?;
        cluster.own_urls(&config(name, peers)).map(Urls::to_string)
    }

    #[test]
    fn a_member_may_have_several_urls() {
        let both = "http://127.0.0.1:1,http://127.0.0.1:2";
        let found = check("a=http://127.0.0.1:2,a=http://127.0.0.1:1", "a", both);
        assert_eq!(found.as_deref(), Ok(both));
    }

    #[test]
    fn hosts_that_resolve_to_the_same_address_match() {
        let found = check("a=http://localhost:1", "a", "http://127.0.0.1:1");
        assert_eq!(found.as_deref(), Ok("http://localhost:1"));
    }

    #[test]
    fn malformed_items_are_rejected() {
        for text in ["", "a", "=http://a:1", "a=http://a:1,"] {
            assert!(matches!(InitialCluster::parse(text), Err(ClusterError::Item(_))), "{text:?}");
        }
        assert!(matches!(InitialCluster::parse("a="), Err(ClusterError::Item(_))));
        assert!(matches!(InitialCluster::parse("a=b"), Err(ClusterError::Url(_))));
    }

    #[test]
    fn a_url_may_not_appear_twice() {
        let found = InitialCluster::parse("a=http://x:1,b=http://x:1");
        assert_eq!(found, Err(ClusterError::Duplicate("http://x:1".into())));
    }

    #[test]
    fn a_cluster_without_this_member_is_rejected() {
        let found = check("a=http://localhost:1", "b", "http://localhost:1");
        assert_eq!(found, Err(ClusterError::NoLocalName("b".into())));
    }

    #[test]
    fn each_member_finds_itself_among_several() {
        let cluster = "a=http://localhost:1,b=http://localhost:2";
        let found = |name, urls| check(cluster, name, urls);
        assert_eq!(found("a", "http://localhost:1").as_deref(), Ok("http://localhost:1"));
        assert_eq!(found("b", "http://localhost:2").as_deref(), Ok("http://localhost:2"));
    }

    #[test]
    fn mismatch_names_the_flag_that_lacks_the_url() {
        let message = |found: Result<String, ClusterError>| found.unwrap_err().to_string();
        assert_eq!(
            message(check("a=http://127.0.0.1:1", "a", "http://127.0.0.1:2")),
            "--initial-cluster has http://127.0.0.1:1 but missing from \
             --initial-advertise-peer-urls=http://127.0.0.1:2"
        );
        assert_eq!(
            message(check("a=http://127.0.0.1:1", "a", "http://127.0.0.1:1,http://127.0.0.1:2")),
            "--initial-advertise-peer-urls has http://127.0.0.1:2 but missing from \
             --initial-cluster=http://127.0.0.1:1"
        );
    }
}
