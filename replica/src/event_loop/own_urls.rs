//! Updates this member's peer URLs in the member list when the member has moved.
//!
//! `--initial-advertise-peer-urls` is authoritative only at the first start. At a later start, the
//! *configured* URLs may differ from those *registered* in the member list, for one of two reasons:
//!
//! - The member has moved, so the configured URLs are correct.
//! - An operator ran `member update`, so the configured URLs are stale.
//!
//! Incoming connections show which case applies, because peers dial the registered URLs first, and
//! fall back to the configured ones, which this member sends them whenever it connects. If a peer
//! has connected through a configured URL and none through a registered URL, the member proposes
//! the same change as `member update`. Otherwise it changes nothing, like etcd.
//!
//! Enabling TLS counts as a move, because the old `http://` URL stops working.
//!
//! No two members can have one URL. Members that have exchanged their addresses therefore first
//! register a name that never resolves (RFC 2606), which frees their former URLs.

use std::time::{Duration, Instant};

use revd_replica::RaftCommand;

use super::core::Core;
use super::logging;

/// How often the member checks which URLs its peers have dialled. The first check is delayed by the
/// same time, so that the peers can connect.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// The same while the configured URLs seem to be another member's, which is logged each time.
const IN_USE_INTERVAL: Duration = Duration::from_secs(60);

impl Core {
    /// Proposes the configured peer URLs if this member has moved.
    pub(super) fn check_own_urls(&mut self, now: Instant) {
        if self.own_urls_at.is_none_or(|at| now < at) {
            return;
        }
        self.own_urls_at = Some(now + CHECK_INTERVAL);
        let (id, members) = (self.consensus.status().id.0, self.machine.members());
        // A member that has just joined may not be in its own member list yet.
        let Some(own) = members.get(id) else { return };
        let (registered, configured) = (&own.peer_urls, &self.config.peer_urls);
        let dialled = self.shared.routes.dialled_at();
        if configured.iter().all(|url| registered.contains(url)) {
            self.own_urls_at = None;
        } else if was_dialled(registered, &dialled) {
            logging::keeping_urls(id, registered, configured);
            self.own_urls_at = None;
        } else if members.others_have(id, configured) {
            if !was_dialled(configured, &dialled) {
                logging::urls_in_use(id, registered, configured);
                self.own_urls_at = Some(now + IN_USE_INTERVAL);
            } else if self.shared.routes.is_any_configured(registered) {
                let peer_urls = vec![format!("http://{id:x}.invalid:0")];
                self.propose_internal(RaftCommand::MemberUpdate { member: id, peer_urls });
            }
        } else if was_dialled(configured, &dialled) {
            logging::updating_urls(id, registered, configured);
            // If the proposal is lost, the next check repeats it.
            let peer_urls = configured.clone();
            self.propose_internal(RaftCommand::MemberUpdate { member: id, peer_urls });
        }
    }
}

/// Returns whether a peer has dialled one of `urls`. Earlier releases report only the host and port
/// that they dialled.
fn was_dialled(urls: &[String], dialled: &[String]) -> bool {
    let host = |url: &String| url.split_once("://").map(|(_, host)| host.to_owned());
    let is =
        |url: &String| dialled.contains(url) || host(url).is_some_and(|h| dialled.contains(&h));
    urls.iter().any(is)
}
