//! Endpoint auto-sync (`--endpoints-auto-sync-interval`): periodically replaces the endpoints with
//! the client URLs in the cluster's member list.

use std::net::SocketAddr;
use std::time::Duration;

use revd_api::etcdserverpb::cluster_client::ClusterClient;
use revd_api::etcdserverpb::{Member, MemberListRequest, MemberListResponse};
use revd_client::Connection;
use revd_net::url::{Url, Urls};
use tonic::{Code, Status};

use super::identity::Identity;
use super::upstream::{Connector, Upstream};
use crate::endpoints::reject_own_address;

/// Keeps the endpoints of an [`Upstream`] up to date.
pub(super) struct AutoSync {
    upstream: Upstream,
    connector: Connector,
    /// The proxy's own addresses, which members may advertise as theirs.
    own: Vec<SocketAddr>,
    /// The configured endpoints, as a fallback when no known member responds.
    configured: Connection,
    /// If all configured endpoints use TLS, the member list cannot turn it off.
    needs_tls: bool,
    cluster_id: Option<u64>,
}

impl AutoSync {
    /// `upstream` must still have the configured endpoints.
    pub(super) fn new(upstream: Upstream, connector: Connector, own: Vec<SocketAddr>) -> Self {
        let needs_tls = upstream.urls().iter().all(Url::is_secure);
        let configured = upstream.connection();
        Self { upstream, connector, own, configured, needs_tls, cluster_id: None }
    }

    /// Synchronizes now and after each interval. Logs the first of consecutive failures.
    pub(super) async fn run(mut self, interval: Duration) {
        let mut is_failing = false;
        loop {
            let result = self.sync().await;
            if let (Err(error), false) = (&result, is_failing) {
                tracing::warn!(error, "cannot sync endpoints; keeping the current ones");
            }
            is_failing = result.is_err();
            tokio::time::sleep(interval).await;
        }
    }

    async fn sync(&mut self) -> Result<(), String> {
        let list = match member_list(self.upstream.connection()).await {
            Ok(list) => list,
            Err(_) => {
                member_list(self.configured.clone()).await.map_err(|status| explain(&status))?
            }
        };
        let found = list.header.unwrap_or_default().cluster_id;
        let known = *self.cluster_id.get_or_insert(found);
        if found != known {
            return Err(format!(
                "an endpoint belongs to cluster {found:x} instead of {known:x}; restart the proxy \
                 if the cluster was replaced"
            ));
        }
        let mut urls = Vec::new();
        for url in &client_urls(&list.members, self.needs_tls) {
            if !self.is_own(url).await {
                urls.push(url.clone());
            }
        }
        if urls.is_empty() {
            return Err(
                "no voting member has a usable --advertise-client-urls: a URL must not point to \
                 this proxy, and must use TLS if all URLs in --endpoints use TLS"
                    .to_owned(),
            );
        }
        if urls != self.upstream.urls() {
            let connection = self.connector.open(&urls).await.map_err(|error| error.to_string())?;
            let endpoints = Urls::from(urls.clone());
            tracing::info!(%endpoints, "set endpoints from the member list");
            self.upstream.replace(urls, connection);
        }
        Ok(())
    }

    async fn is_own(&self, url: &Url) -> bool {
        for own in self.own.iter().filter(|own| own.port() == url.port()) {
            if reject_own_address(*own, std::slice::from_ref(url)).await.is_err() {
                return true;
            }
        }
        false
    }
}

async fn member_list(connection: Connection) -> Result<MemberListResponse, Status> {
    // Linearizable, because a partitioned member would return a stale list.
    let request = Identity::default().unary(MemberListRequest { linearizable: true });
    Ok(ClusterClient::new(connection).member_list(request).await?.into_inner())
}

fn explain(status: &Status) -> String {
    let remedy = match status.code() {
        Code::InvalidArgument | Code::Unauthenticated | Code::PermissionDenied => {
            "; the proxy has no credentials of its own, so if authentication is enabled, list all \
             members in --endpoints instead"
        }
        _ => "",
    };
    format!("cannot list the members: {}{remedy}", status.message())
}

/// The sorted client URLs of the voters. Members that have never started have none.
fn client_urls(members: &[Member], needs_tls: bool) -> Urls {
    let voters = members.iter().filter(|member| !member.is_learner);
    let urls = voters.flat_map(|member| &member.client_urls).filter_map(|url| Url::parse(url).ok());
    let usable = urls.filter(|url| url.socket().is_none() && (url.is_secure() || !needs_tls));
    usable.collect::<Vec<_>>().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn learners_and_downgrades_from_tls_are_left_out() {
        let member = |url: &str, is_learner| Member {
            client_urls: vec![url.to_owned()],
            is_learner,
            ..Member::default()
        };
        let members = [
            member("https://b:1", false),
            member("http://a:1", false),
            member("https://learner:1", true),
            member("unix://socket", false),
        ];
        assert_eq!(client_urls(&members, false).to_string(), "http://a:1,https://b:1");
        assert_eq!(client_urls(&members, true).to_string(), "https://b:1");
    }
}
