//! Matches this member's advertised peer URLs with `--initial-cluster` while DNS records may still
//! be missing or stale.

use std::time::Duration;

use revd_net::dns::Retry;
use revd_net::task::spawn_blocking;

use crate::config::{ClusterError, Config, InitialCluster, Url};

/// Waits until the URLs match, for at most [`Config::dns_wait`]. The result has this member's URLs
/// as `--initial-cluster` spells them, so that later steps need no lookup.
pub(crate) async fn with_listed_urls(mut config: Config) -> Result<Config, ClusterError> {
    let mut retry = Retry::new(config.dns_wait);
    loop {
        let attempt = spawn_blocking(move || {
            let delay = attempt(&mut config, &mut retry);
            (config, retry, delay)
        });
        let delay;
        (config, retry, delay) = attempt.await.expect("the comparison of URLs does not panic");
        let Some(delay) = delay? else { return Ok(config) };
        tokio::time::sleep(delay).await;
    }
}

/// As [`with_listed_urls`], without a runtime.
pub(crate) fn with_listed_urls_blocking(mut config: Config) -> Result<Config, ClusterError> {
    let mut retry = Retry::new(config.dns_wait);
    while let Some(delay) = attempt(&mut config, &mut retry)? {
        std::thread::sleep(delay);
    }
    Ok(config)
}

/// Returns `None` on success, or the delay before the next attempt.
fn attempt(config: &mut Config, retry: &mut Retry) -> Result<Option<Duration>, ClusterError> {
    let cluster = InitialCluster::parse(&config.initial_cluster)?;
    match cluster.own_urls(config) {
        Ok(listed) => {
            config.initial_advertise_peer_urls = listed.clone();
            Ok(None)
        }
        Err(error) if depends_on_dns(&cluster, config) => {
            retry.delay_after(&error).map(Some).ok_or(error)
        }
        Err(error) => Err(error),
    }
}

/// Whether another DNS response could make a listed URL match an advertised one.
fn depends_on_dns(cluster: &InitialCluster, config: &Config) -> bool {
    let may_match = |one: &Url, other: &Url| {
        (one.scheme(), one.port()) == (other.scheme(), other.port())
            && one != other
            && (one.has_dns_name() || other.has_dns_name())
    };
    let own = cluster.iter().filter(|(name, _)| *name == config.name);
    own.flat_map(|(_, urls)| urls)
        .any(|listed| config.initial_advertise_peer_urls.iter().any(|url| may_match(listed, url)))
}
