//! DNS lookups of SRV records for discovery, and of PTR records for certificate checks.
//!
//! The system's name servers are used, unless the caller gives the address and port of another one.
//! A domain without a trailing dot is also looked up under the search domains of `resolv.conf`, and
//! that file's `ndots` option decides whether the domain itself is tried first or last. A short
//! name such as `etcd-headless` therefore finds the Kubernetes service of that name.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use hickory_resolver::config::{NameServerConfig, ResolverConfig, ResolverOpts};
use hickory_resolver::lookup::Lookup;
use hickory_resolver::net::NetError;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::op::Query;
use hickory_resolver::proto::rr::{Name, RData, RecordType};
use hickory_resolver::system_conf::read_system_conf;
use hickory_resolver::{Hosts, TokioResolver};

use crate::fields::causes;
use crate::task::BoxFuture;

/// The longest chain of CNAME records that is followed.
const ALIASES_MAX: usize = 8;

/// A failed DNS lookup, with a short reason.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct LookupError {
    reason: String,
    is_not_found: bool,
}

impl LookupError {
    /// Whether a name server stated that there are no such records. After other errors, records may
    /// exist.
    #[must_use]
    pub const fn is_not_found(&self) -> bool {
        self.is_not_found
    }
}

impl From<NetError> for LookupError {
    /// Uses short texts, because the resolver's own repeat the whole query.
    fn from(error: NetError) -> Self {
        let is_not_found = error.is_nx_domain() || error.is_no_records_found();
        let reason = match error {
            _ if error.is_nx_domain() => "no such name".to_owned(),
            _ if error.is_no_records_found() => "no records".to_owned(),
            other => causes(&other),
        };
        Self { reason, is_not_found }
    }
}

/// The SRV record name for a service in a domain. The optional suffix distinguishes several
/// clusters in one domain.
#[must_use]
pub fn record(service: &str, suffix: &str, domain: &str) -> String {
    let dash = if suffix.is_empty() { "" } else { "-" };
    format!("_{service}{dash}{suffix}._tcp.{domain}")
}

/// A DNS resolver for SRV records.
pub struct Resolver(TokioResolver);

impl std::fmt::Debug for Resolver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Resolver")
    }
}

impl Resolver {
    /// Creates a resolver that queries this name server, or else the system's.
    ///
    /// # Errors
    /// The system's resolver configuration is needed and cannot be read.
    pub fn new(name_server: Option<SocketAddr>) -> Result<Self, LookupError> {
        let (config, mut options) = match read_system_conf() {
            Err(_) if name_server.is_some() => {
                (ResolverConfig::from_name_servers(Vec::new()), ResolverOpts::default())
            }
            // The type of the error depends on the platform.
            system => system
                .map_err(|error| LookupError { reason: causes(&error), is_not_found: false })?,
        };
        let (domain, search, mut servers) = config.into_parts();
        if let Some(address) = name_server {
            let mut server = NameServerConfig::udp_and_tcp(address.ip());
            for connection in &mut server.connections {
                connection.port = address.port();
            }
            servers = vec![server];
        }
        // As in Go's resolver, `timeout:0` and `attempts:0` mean 1.
        options.timeout = options.timeout.max(Duration::from_secs(1));
        options.attempts = options.attempts.max(1);
        // As in Go's resolver, the local domain is used only if there is no search list.
        let domain = domain.filter(|_| search.is_empty());
        let config = ResolverConfig::from_parts(domain, search, servers);
        let builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
        Ok(Self(builder.with_options(options).build()?))
    }

    /// The hosts and ports of the SRV records for `name`. They are lowercased, sorted and
    /// deduplicated, because every member must get the same list.
    ///
    /// # Errors
    /// There are no such records, or no name server responds.
    pub async fn targets(&self, name: &str) -> Result<Vec<(String, u16)>, LookupError> {
        let response = self.records(Name::from_ascii(name).map_err(NetError::from)?).await?;
        let target = |data: &RData| match data {
            RData::SRV(record) => {
                let host = record.target.to_ascii().to_lowercase();
                Some((host.trim_end_matches('.').to_owned(), record.port))
            }
            _ => None,
        };
        let targets = response.answers().iter().filter_map(|record| target(&record.data));
        Ok(targets.collect::<BTreeSet<_>>().into_iter().collect())
    }

    /// After an alias, hickory takes the target of an SRV record for a further alias, and finds
    /// nothing. So aliases are followed here.
    async fn records(&self, mut name: Name) -> Result<Lookup, NetError> {
        let mut found = self.lookup(name.clone(), RecordType::SRV).await;
        for _ in 0..ALIASES_MAX {
            if !found.as_ref().is_err_and(|it| it.is_no_records_found() || it.is_nx_domain()) {
                break;
            }
            let Ok(alias) = self.lookup(name, RecordType::CNAME).await else { break };
            let Some(RData::CNAME(next)) = alias.answers().first().map(|it| &it.data) else {
                break;
            };
            name = next.0.clone();
            found = self.lookup(name.clone(), RecordType::SRV).await;
        }
        found
    }

    fn lookup(&self, name: Name, kind: RecordType) -> BoxFuture<'_, Result<Lookup, NetError>> {
        Box::pin(self.0.lookup(name, kind))
    }
}

/// All names of an address: those in the hosts file, or else its PTR records. Empty if the lookup
/// fails.
pub(crate) async fn reverse_names(address: IpAddr, name_server: Option<SocketAddr>) -> Vec<String> {
    let query = Query::query(Name::from(address), RecordType::PTR);
    // The hosts file also counts on a machine without name servers.
    let mut response = Hosts::from_system().ok().and_then(|hosts| hosts.lookup_static_host(&query));
    if response.is_none()
        && let Ok(resolver) = Resolver::new(name_server)
    {
        response = resolver.lookup(query.name, query.query_type).await.ok();
    }
    let name = |data: &RData| match data {
        RData::PTR(name) => Some(name.0.to_ascii()),
        _ => None,
    };
    response
        .iter()
        .flat_map(|found| found.answers())
        .filter_map(|record| name(&record.data))
        .collect()
}

#[cfg(test)]
mod tests {
    use hickory_resolver::proto::op::{Message, OpCode};
    use hickory_resolver::proto::rr::Record;
    use hickory_resolver::proto::rr::rdata::{CNAME, PTR, SRV};

    use super::*;

    fn name(text: &str) -> Name {
        Name::from_ascii(text).unwrap()
    }

    /// Responds as a recursive name server does: with an alias, and then its target's records.
    async fn serve(zone: Vec<(&'static str, RData)>) -> SocketAddr {
        let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let name_server = socket.local_addr().unwrap();
        tokio::spawn(async move {
            let mut buffer = [0; 512];
            while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
                let query = Message::from_vec(&buffer[..length]).unwrap();
                let mut response = Message::response(query.metadata.id, OpCode::Query);
                let (mut sought, kind) =
                    (query.queries[0].name.clone(), query.queries[0].query_type);
                for (owner, data) in &zone {
                    let is_alias = data.record_type() == RecordType::CNAME;
                    if name(owner) == sought && (is_alias || data.record_type() == kind) {
                        response.add_answer(Record::from_rdata(name(owner), 60, data.clone()));
                        if let RData::CNAME(target) = data {
                            sought = target.0.clone();
                        }
                    }
                }
                response.queries = query.queries;
                socket.send_to(&response.to_vec().unwrap(), from).await.unwrap();
            }
        });
        name_server
    }

    #[tokio::test]
    async fn every_ptr_record_is_a_name() {
        const NAMES: [&str; 2] = ["pod.test.", "m0.peers.test."];
        let zone = NAMES.map(|it| ("77.2.0.192.in-addr.arpa.", RData::PTR(PTR(name(it)))));
        let name_server = serve(zone.into()).await;
        assert_eq!(reverse_names([192, 0, 2, 77].into(), Some(name_server)).await, NAMES);
    }

    #[tokio::test]
    async fn aliases_lead_to_srv_records_and_a_loop_ends() {
        let alias = |target| RData::CNAME(CNAME(name(target)));
        let zone = vec![
            ("_a._tcp.my_app.test.", alias("_b._tcp.test.")),
            ("_b._tcp.test.", alias("_c._tcp.test.")),
            ("_c._tcp.test.", RData::SRV(SRV::new(0, 0, 2380, name("N1.test.")))),
            ("loop.test.", alias("loop.test.")),
        ];
        let resolver = Resolver::new(Some(serve(zone).await)).unwrap();
        for start in ["_a._tcp.my_app.test.", "_b._tcp.test.", "_c._tcp.test."] {
            assert_eq!(resolver.targets(start).await.unwrap(), [("n1.test".to_owned(), 2380)]);
        }
        resolver.targets("loop.test.").await.unwrap_err();
    }
}
