//! DNS SRV discovery (`--discovery-srv`). Each member of a new cluster has one SRV record with its
//! host and peer port.
//!
//! The records of `_etcd-server-ssl._tcp.<domain>` and `_etcd-server._tcp.<domain>` are combined.
//! They carry no member names: this member recognizes its own record by address, and gives the
//! other members numbers as names.
//!
//! SRV queries go to the system's name servers, unless another one is configured (see
//! [`revd_net::srv`]). The host names in the records (their targets) are always resolved by the
//! system resolver, as they are later for peer connections.
//!
//! Members that see different records would compute different cluster ids. The DNS lookup is
//! therefore retried until it returns this member's own record and every target resolves. A target
//! that still does not resolve after `Config::dns_wait` is left out, as in etcd.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use revd_net::dns::{self, Retry};
use revd_net::srv::Resolver;

use super::DiscoveryError;
use crate::config::{Config, Scheme, Srv, Url};

/// The SRV service names, each with the scheme of the peer URLs that it yields.
const SERVICES: [(&str, Scheme); 2] =
    [("etcd-server-ssl", Scheme::Https), ("etcd-server", Scheme::Http)];

/// Returns the value for `--initial-cluster` that the SRV records describe.
pub(super) async fn find(config: &Config, srv: &Srv) -> Result<String, DiscoveryError> {
    let mut retry = Retry::new(config.dns_wait);
    loop {
        let search = search(config, srv).await?;
        let Some(missing) = search.missing() else { return search.cluster(config, srv) };
        if !retry.wait_after(&missing).await {
            return search.cluster(config, srv);
        }
    }
}

async fn search(config: &Config, srv: &Srv) -> Result<Search, DiscoveryError> {
    // A new resolver has no cached negative responses.
    let resolver = Resolver::new(srv.name_server)
        .map_err(|error| DiscoveryError::Resolver(error.to_string()))?;
    let mut search = Search::default();
    for url in config.initial_advertise_peer_urls.iter().filter(|url| url.socket().is_none()) {
        search.add_own(url).await;
    }
    for (service, scheme) in SERVICES {
        let name = srv.record(service);
        match resolver.targets(&name).await {
            Ok(targets) => {
                for (host, port) in targets {
                    search.add(scheme, &host, port).await;
                }
            }
            Err(error) if error.is_not_found() => search.failed.push(format!("{name}: {error}")),
            Err(error) => search.lookup_failed(format!("{name}: {error}")),
        }
    }
    Ok(search)
}

/// The results of the search so far.
#[derive(Default)]
struct Search {
    /// The addresses of this member, each with the scheme of the advertised URL.
    own: BTreeSet<(SocketAddr, &'static str)>,
    /// The peer URLs found, each with whether it is this member's.
    found: Vec<(String, bool)>,
    failed: Vec<String>,
    /// The subset of `failed` that may hide a member.
    failed_lookups: Vec<String>,
    /// Whether this member's record has the wrong scheme, which a retry would not fix.
    has_wrong_scheme: bool,
}

impl Search {
    /// Describes what a retry may still find; `None` if the search is complete.
    fn missing(&self) -> Option<String> {
        if !self.failed_lookups.is_empty() {
            return Some(self.failed_lookups.join("; "));
        }
        let is_listed = self.has_wrong_scheme || self.found.iter().any(|(_, is_own)| *is_own);
        (!is_listed).then(|| "no SRV record names this member".to_owned())
    }

    fn lookup_failed(&mut self, error: String) {
        self.failed.push(error.clone());
        self.failed_lookups.push(error);
    }

    async fn add_own(&mut self, url: &Url) {
        match dns::lookup(url.host(), url.port()).await {
            Ok(found) => self.own.extend(found.into_iter().map(|it| (it, url.scheme().text()))),
            Err(error) => self.lookup_failed(error.to_string()),
        }
    }

    async fn add(&mut self, scheme: Scheme, host: &str, port: u16) {
        if host.is_empty() {
            return self.failed.push(format!("{host:?}: the domain does not offer this service"));
        }
        let found = match dns::lookup(host, port).await {
            Ok(found) => found,
            Err(error) => return self.lookup_failed(error.to_string()),
        };
        let url = format!("{scheme}://{host}:{port}");
        let own = self.own.iter().filter(|(address, _)| found.contains(address));
        match own.max_by_key(|(_, advertised)| *advertised == scheme.text()) {
            Some((_, advertised)) if *advertised != scheme.text() => {
                self.has_wrong_scheme = true;
                self.failed.push(format!("{url} is this member, but it advertises {advertised}"));
            }
            own => self.found.push((url, own.is_some())),
        }
    }

    /// Returns the initial cluster. Fails if this member is not in it.
    fn cluster(self, config: &Config, srv: &Srv) -> Result<String, DiscoveryError> {
        for error in &self.failed {
            tracing::warn!(error, "failed to resolve during SRV discovery");
        }
        if self.found.is_empty() {
            let (domain, why) = (srv.domain.clone(), self.failed.join("; "));
            return Err(DiscoveryError::NoRecords { domain, why });
        }
        if !self.found.iter().any(|(_, is_own)| *is_own) {
            if !self.failed_lookups.is_empty() {
                return Err(DiscoveryError::Lookup(self.failed_lookups.join("; ")));
            }
            let urls: Vec<String> = self.found.into_iter().map(|(url, _)| url).collect();
            return Err(DiscoveryError::NoOwnRecord {
                name: config.name.clone(),
                found: urls.join(", "),
                advertised: config.initial_advertise_peer_urls.to_string(),
            });
        }
        let mut numbers = (0_u32..).map(|n| n.to_string()).filter(|name| *name != config.name);
        let mut entries = Vec::new();
        for (url, is_own) in self.found {
            let name = if is_own { Some(config.name.clone()) } else { numbers.next() };
            let name =
                name.expect("the sequence of numeric names is longer than the list of records");
            tracing::info!(
                node = format!("{name}={url}"),
                "got bootstrap from DNS for etcd-server"
            );
            entries.push(format!("{name}={url}"));
        }
        Ok(entries.join(","))
    }
}
