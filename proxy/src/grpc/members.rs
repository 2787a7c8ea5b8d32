//! The members that clients see: the proxies that have registered themselves, not the servers
//! behind them. A client that follows the list so stays with the proxies.

use std::sync::Arc;
use std::time::Duration;

use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_api::etcdserverpb::{
    LeaseGrantRequest, Member, MemberListResponse, PutRequest, RangeRequest,
};
use revd_api::mvccpb::KeyValue;
use serde_json::{Value, json};
use tokio::time::sleep;
use tonic::Status;

use super::identity::Identity;
use super::namespace::Namespace;
use super::renewals::Renewals;
use super::upstream::Upstream;

/// How many proxies a list has at most.
const PROXIES: i64 = 1000;

/// How long to wait after a registration has failed.
const PAUSE: Duration = Duration::from_secs(1);

/// Where proxies tell each other of themselves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Registration {
    /// The address that clients are told, `host:port`. If it is empty, they get the members of the
    /// cluster.
    pub advertise_client_url: String,
    /// The first part of the keys at which proxies register; none if empty.
    pub resolver_prefix: String,
    /// After how many seconds without a sign of life a proxy is not named any more.
    pub resolver_ttl: u32,
}

pub(super) struct Members {
    registration: Registration,
    servers: Upstream,
    namespace: Namespace,
    host: String,
}

impl Members {
    pub(super) fn new(registration: Registration, servers: Upstream, namespace: Namespace) -> Self {
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        let host = match host.trim() {
            "" => registration.advertise_client_url.clone(),
            host => host.to_owned(),
        };
        Self { registration, servers, namespace, host }
    }

    /// Whether clients are told of proxies.
    pub(super) fn are_proxies(&self) -> bool {
        !self.registration.advertise_client_url.is_empty()
    }

    /// The list for a caller.
    pub(super) async fn list(&self, identity: &Identity) -> Result<MemberListResponse, Status> {
        let Registration { advertise_client_url, resolver_prefix, .. } = &self.registration;
        let mut members = Vec::new();
        if !resolver_prefix.is_empty() {
            let (mut key, mut range_end) =
                (format!("{resolver_prefix}/").into(), format!("{resolver_prefix}0").into());
            self.namespace.enter_range(&mut key, &mut range_end);
            let range = RangeRequest { key, range_end, limit: PROXIES, ..Default::default() };
            let found = KvClient::new(self.servers.clone()).range(identity.ask(range)).await?;
            members.extend(found.into_inner().kvs.iter().filter_map(|kv| member(&kv.ok()?)));
        }
        if members.is_empty() {
            let (name, client_urls) = (self.host.clone(), vec![advertise_client_url.clone()]);
            members.push(Member { name, client_urls, ..Default::default() });
        }
        Ok(MemberListResponse { header: None, members })
    }

    /// Registers this proxy for as long as it lives, if it is to register.
    pub(super) async fn register(self: Arc<Self>, renewals: Renewals) {
        if self.registration.resolver_prefix.is_empty() || !self.are_proxies() {
            return;
        }
        loop {
            let Err(status) = self.stay_registered(&renewals).await;
            tracing::warn!(error = %status, "this proxy is not registered; it tries again");
            sleep(PAUSE).await;
        }
    }

    async fn stay_registered(
        &self,
        renewals: &Renewals,
    ) -> Result<std::convert::Infallible, Status> {
        let Registration { advertise_client_url: own, resolver_prefix, resolver_ttl } =
            &self.registration;
        let nobody = Identity::default();
        let grant = LeaseGrantRequest { ttl: i64::from(*resolver_ttl), id: 0 };
        let lease = LeaseClient::new(self.servers.clone()).lease_grant(nobody.ask(grant)).await?;
        let lease = lease.into_inner().id;
        // What etcd's proxies write and read.
        let metadata = json!({ "name": self.host }).to_string();
        let value = json!({ "Op": 0, "Addr": own, "Metadata": metadata }).to_string().into();
        let key = self.namespace.enter(&format!("{resolver_prefix}/{own}").into());
        let put = PutRequest { key, value, lease, ..Default::default() };
        KvClient::new(self.servers.clone()).put(nobody.ask(put)).await?;
        tracing::info!(addr = own, "lease-ttl" = resolver_ttl, "registered session with lease");
        loop {
            sleep(Duration::from_secs(u64::from(*resolver_ttl)) / 3).await;
            if renewals.renew(&nobody, lease).await?.ttl <= 0 {
                return Err(Status::not_found("the lease of the registration has ended"));
            }
        }
    }
}

/// A registered proxy. What cannot be read was written by somebody else.
fn member(record: &KeyValue) -> Option<Member> {
    let value: Value = serde_json::from_slice(&record.value).ok()?;
    let address = value["Addr"].as_str()?.to_owned();
    let metadata: Value =
        serde_json::from_str(value["Metadata"].as_str().unwrap_or_default()).unwrap_or_default();
    let name = metadata["name"].as_str().unwrap_or_default().to_owned();
    Some(Member { name, client_urls: vec![address], ..Default::default() })
}
