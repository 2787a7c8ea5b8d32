//! Probes a peer periodically to measure the round-trip time and learn its version, for monitoring.

use std::sync::Arc;
use std::time::Duration;

use super::ConnectedPeers;
use super::client::PeerClient;
use super::logging;
use super::routes::Routes;
use super::traffic::PeerStats;

/// The delay between two probes, which is close to etcd's.
const PROBE_INTERVAL: Duration = Duration::from_secs(3);

/// Probes the peer `id` until the task is cancelled.
pub(super) async fn run(
    id: u64,
    routes: Routes,
    rpc_client: PeerClient,
    connected: ConnectedPeers,
    stats: Arc<PeerStats>,
) {
    let mut outage = None;
    loop {
        let response =
            tokio::time::timeout(routes.timeouts.request, rpc_client.round_trip(&routes.to(id)))
                .await;
        // The streams report a peer that is down, but a frozen process keeps them open.
        if response.is_err() && connected.of(id).is_some() {
            logging::unresponsive(id, &mut outage);
        } else {
            outage = None;
        }
        if let Ok(Ok((took, version))) = response {
            stats.record_round_trip(took);
            // Any server could respond at this URL, so trust the version only while the peer has a
            // stream open.
            if let Some(version) = version.filter(|_| connected.of(id).is_some())
                && stats.set_version(&version)
            {
                logging::version(id, &version);
            }
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
}
