//! Hosts and ports from SRV records in the DNS, and the reverse names of an address.
//!
//! The name servers are the system's, unless another one is named, on any port. A domain without a
//! final dot is also looked up below the domains that `resolv.conf` lists, before or after the
//! domain itself, as its option `ndots` says. So a short name such as `etcd-headless` finds the
//! service of that name in Kubernetes.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use hickory_resolver::config::{NameServerConfig, ResolverConfig, ResolverOpts};
use hickory_resolver::net::NetError;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::op::Query;
use hickory_resolver::proto::rr::{Name, RData, RecordType};
use hickory_resolver::system_conf::read_system_conf;
use hickory_resolver::{Hosts, TokioResolver};

use crate::fields::causes;

/// Why there is no answer, in a few words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct LookupError {
    reason: String,
    is_not_found: bool,
}

impl LookupError {
    /// Whether a name server has stated that there are no such records. Otherwise there may be
    /// some.
    #[must_use]
    pub const fn is_not_found(&self) -> bool {
        self.is_not_found
    }
}

impl From<NetError> for LookupError {
    /// The resolver's own text repeats the whole question.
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

/// The name of the records for a service of a domain. The suffix tells several clusters of one
/// domain apart; it may be empty.
#[must_use]
pub fn record(service: &str, suffix: &str, domain: &str) -> String {
    let dash = if suffix.is_empty() { "" } else { "-" };
    format!("_{service}{dash}{suffix}._tcp.{domain}")
}

/// Asks name servers.
pub struct Resolver(TokioResolver);

impl std::fmt::Debug for Resolver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Resolver")
    }
}

impl Resolver {
    /// Asks this name server, or those of the system.
    ///
    /// # Errors
    /// The system's list of name servers cannot be read.
    pub fn new(name_server: Option<SocketAddr>) -> Result<Self, LookupError> {
        let (config, options) = match read_system_conf() {
            Err(_) if name_server.is_some() => {
                (ResolverConfig::from_name_servers(Vec::new()), ResolverOpts::default())
            }
            system => system?,
        };
        let (domain, search, mut servers) = config.into_parts();
        if let Some(address) = name_server {
            let mut server = NameServerConfig::udp_and_tcp(address.ip());
            for connection in &mut server.connections {
                connection.port = address.port();
            }
            servers = vec![server];
        }
        // The machine's own domain only counts if there is no list, as for etcd in Go's resolver.
        let domain = domain.filter(|_| search.is_empty());
        let config = ResolverConfig::from_parts(domain, search, servers);
        let builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
        Ok(Self(builder.with_options(options).build()?))
    }

    /// The hosts and ports of the records called `name`, without duplicates. They are sorted and in
    /// lower case, whatever the answer's order, because all who ask must find the same.
    ///
    /// # Errors
    /// There are no such records, or no name server answers.
    pub async fn targets(&self, name: &str) -> Result<Vec<(String, u16)>, LookupError> {
        let answer = self.0.lookup(name, RecordType::SRV).await?;
        let target = |data: &RData| match data {
            RData::SRV(record) => {
                let host = record.target.to_ascii().to_lowercase();
                Some((host.trim_end_matches('.').to_owned(), record.port))
            }
            _ => None,
        };
        let targets = answer.answers().iter().filter_map(|record| target(&record.data));
        Ok(targets.collect::<BTreeSet<_>>().into_iter().collect())
    }
}

/// All names of an address: those in the hosts file, or else its PTR records. Empty if the lookup
/// fails.
pub(crate) async fn reverse_names(address: IpAddr, name_server: Option<SocketAddr>) -> Vec<String> {
    let query = Query::query(Name::from(address), RecordType::PTR);
    // The hosts file also counts on a machine without name servers.
    let mut response = Hosts::from_system().ok().and_then(|hosts| hosts.lookup_static_host(&query));
    if response.is_none()
        && let Ok(Resolver(resolver)) = Resolver::new(name_server)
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
    use hickory_resolver::proto::rr::rdata::PTR;

    use super::*;

    #[tokio::test]
    async fn every_ptr_record_is_a_name() {
        const NAMES: [&str; 2] = ["pod.test.", "m0.peers.test."];
        let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let name_server = socket.local_addr().unwrap();
        tokio::spawn(async move {
            let mut buffer = [0; 512];
            while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
                let query = Message::from_vec(&buffer[..length]).unwrap();
                let mut response = Message::response(query.metadata.id, OpCode::Query);
                for name in NAMES {
                    let data = RData::PTR(PTR(Name::from_ascii(name).unwrap()));
                    response.add_answer(Record::from_rdata(
                        query.queries[0].name.clone(),
                        60,
                        data,
                    ));
                }
                response.queries = query.queries;
                socket.send_to(&response.to_vec().unwrap(), from).await.unwrap();
            }
        });
        assert_eq!(reverse_names([192, 0, 2, 77].into(), Some(name_server)).await, NAMES);
    }
}
