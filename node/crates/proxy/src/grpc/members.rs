//! Proxy registration and `MemberList`: the proxy lists the registered proxies instead of the
//! cluster members.
//!
//! Clients that sync their endpoints from the member list therefore keep using the proxies.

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

/// The maximum number of proxies in a member list.
const PROXIES_MAX: i64 = 1000;

/// The delay before a failed registration is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// How a proxy advertises itself to clients and registers with other proxies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Registration {
    /// The address advertised to clients, as `host:port`. If empty, `MemberList` returns the
    /// cluster members.
    pub advertise_client_url: String,
    /// The key prefix under which proxies register. If empty, the proxy does not register.
    pub resolver_prefix: String,
    /// The TTL of the registration's lease, in seconds. A stopped proxy is listed until it expires.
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
        let host = revd_net::system::host_name();
        let host = match host.trim() {
            "" => registration.advertise_client_url.clone(),
            host => host.to_owned(),
        };
        Self { registration, servers, namespace, host }
    }

    /// Whether `MemberList` returns proxies instead of cluster members.
    pub(super) fn lists_proxies(&self) -> bool {
        !self.registration.advertise_client_url.is_empty()
    }

    /// Lists the registered proxies, or only this one if there are none. Reads them with the
    /// caller's token.
    pub(super) async fn list(&self, identity: &Identity) -> Result<MemberListResponse, Status> {
        let Registration { advertise_client_url, resolver_prefix, .. } = &self.registration;
        let mut members = Vec::new();
        if !resolver_prefix.is_empty() {
            let (mut key, mut range_end) =
                (format!("{resolver_prefix}/").into(), format!("{resolver_prefix}0").into());
            self.namespace.prefix_range(&mut key, &mut range_end);
            let range = RangeRequest { key, range_end, limit: PROXIES_MAX, ..Default::default() };
            let found = KvClient::new(self.servers.clone()).range(identity.unary(range)).await?;
            members.extend(found.into_inner().kvs.iter().filter_map(|kv| member(&kv.ok()?)));
        }
        if members.is_empty() {
            let (name, client_urls) = (self.host.clone(), vec![advertise_client_url.clone()]);
            members.push(Member { name, client_urls, ..Default::default() });
        }
        Ok(MemberListResponse { header: None, members })
    }

    /// Keeps this proxy registered until the future is dropped. Returns at once if registration is
    /// not configured.
    pub(super) async fn register(self: Arc<Self>, renewals: Renewals) {
        if self.registration.resolver_prefix.is_empty() || !self.lists_proxies() {
            return;
        }
        loop {
            let Err(status) = self.stay_registered(&renewals).await;
            tracing::warn!(error = %status, "cannot register this proxy; retrying");
            sleep(RETRY_DELAY).await;
        }
    }

    async fn stay_registered(
        &self,
        renewals: &Renewals,
    ) -> Result<std::convert::Infallible, Status> {
        let Registration { advertise_client_url: own, resolver_prefix, resolver_ttl } =
            &self.registration;
        let anonymous = Identity::default();
        let grant = LeaseGrantRequest { ttl: i64::from(*resolver_ttl), id: 0 };
        let lease =
            LeaseClient::new(self.servers.clone()).lease_grant(anonymous.unary(grant)).await?;
        let lease = lease.into_inner().id;
        // The same format as etcd's gRPC proxy.
        let metadata = json!({ "name": self.host }).to_string();
        let value = json!({ "Op": 0, "Addr": own, "Metadata": metadata }).to_string().into();
        let key = self.namespace.prefix_key(&format!("{resolver_prefix}/{own}").into());
        let put = PutRequest { key, value, lease, ..Default::default() };
        KvClient::new(self.servers.clone()).put(anonymous.unary(put)).await?;
        tracing::info!(addr = own, "lease-ttl" = resolver_ttl, "registered session with lease");
        loop {
            sleep(Duration::from_secs(u64::from(*resolver_ttl)) / 3).await;
            if renewals.renew(&anonymous, lease).await?.ttl <= 0 {
                return Err(Status::not_found("the lease of the proxy's registration has expired"));
            }
        }
    }
}

/// Parses a registration; `None` if the value is not one.
fn member(record: &KeyValue) -> Option<Member> {
    let value: Value = serde_json::from_slice(&record.value).ok()?;
    let address = value["Addr"].as_str()?.to_owned();
    let metadata: Value =
        serde_json::from_str(value["Metadata"].as_str().unwrap_or_default()).unwrap_or_default();
    let name = metadata["name"].as_str().unwrap_or_default().to_owned();
    Some(Member { name, client_urls: vec![address], ..Default::default() })
}
