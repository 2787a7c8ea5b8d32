//! Security warnings about peer ports that would accept a client as a member. A peer bypasses RBAC,
//! and can read and change all data.

use std::time::Duration;

use revd_member::Handle;
use revd_net::fields::list;

use crate::config::{Config, Url, is_local, requires_certificates};
use crate::tls::ServerTls;

/// How often a member with an exposed peer port checks whether authentication is enabled.
const AUTH_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Warns if a client certificate is also valid at the peer port.
pub(super) fn warn_of_shared_ca(config: &Config, security: &ServerTls) {
    let peers = &config.peer_tls;
    if config.listen_peer_urls.iter().any(Url::is_secure)
        && peers.allowed_cn.is_empty()
        && peers.allowed_hostname.is_empty()
        && security.members.shares_ca_with(&security.clients)
    {
        tracing::warn!(
            "trusted-ca-file" = config.client_tls.trusted_ca_file,
            "peer-trusted-ca-file" = peers.trusted_ca_file,
            "one CA is trusted for both clients and peers, so a client certificate can act as a \
             member; use a separate peer CA, or set --peer-cert-allowed-cn or \
             --peer-cert-allowed-hostname"
        );
    }
}

/// Warns each time authentication becomes enabled, if other machines can bypass it at a peer port.
pub(super) fn warn_of_open_peer_port(
    config: &Config,
    member: &Handle,
) -> impl Future<Output = ()> + use<> {
    let (urls, rights) = (unverified_peer_urls(config), member.permissions().clone());
    async move {
        if urls.is_empty() {
            return;
        }
        let mut was_enabled = false;
        loop {
            let is_enabled = rights.is_enabled();
            if is_enabled && !was_enabled {
                tracing::warn!(
                    "listen-peer-urls" = list(&urls).as_slice(),
                    "authentication is enabled, but the peer port verifies no certificates, so any \
                     host that reaches it can act as a member; use https peer URLs with \
                     --peer-trusted-ca-file"
                );
            }
            was_enabled = is_enabled;
            tokio::time::sleep(AUTH_POLL_INTERVAL).await;
        }
    }
}

/// The peer URLs that other machines can reach without a certificate.
fn unverified_peer_urls(config: &Config) -> Vec<Url> {
    let verifies = requires_certificates(&config.peer_tls);
    let is_exposed = |url: &&Url| !(is_local(url) || (verifies && url.is_secure()));
    config.listen_peer_urls.iter().filter(is_exposed).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Urls;

    #[test]
    fn a_peer_url_is_exposed_unless_it_is_local_or_verifies_certificates() {
        for (url, ca_file, auto_tls, is_exposed) in [
            ("http://0.0.0.0:2380", "", false, true),
            ("http://10.0.0.1:2380", "ca.pem", false, true),
            ("https://10.0.0.1:2380", "", false, true),
            ("https://10.0.0.1:2380", "", true, true),
            ("https://10.0.0.1:2380", "ca.pem", false, false),
            ("http://localhost:2380", "", false, false),
            ("http://[::1]:2380", "", false, false),
            ("unix:///run/peer.sock", "", false, false),
        ] {
            let mut config = Config::new("n1", "data");
            config.listen_peer_urls = Urls::parse(url).unwrap();
            (config.peer_tls.trusted_ca_file, config.peer_tls.auto_tls) =
                (ca_file.into(), auto_tls);
            assert_eq!(!unverified_peer_urls(&config).is_empty(), is_exposed, "{url} {ca_file}");
        }
    }
}
