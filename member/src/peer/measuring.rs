//! Measures the round-trip time to another member and learns its version, for monitoring.

use std::sync::Arc;
use std::time::Duration;

use super::report;
use super::traffic::Link;
use super::ways::Ways;
use crate::driver::Handle;

/// The time between two measurements (about etcd's figure).
const EVERY: Duration = Duration::from_secs(3);

/// An answer that takes longer is not waited for. It would be off the scale.
const PATIENCE: Duration = Duration::from_secs(5);

/// Measures for as long as the member is known.
pub(super) async fn measure(id: u64, ways: Ways, member: Handle, link: Arc<Link>) {
    let calls = member.calls();
    let mut silence = None;
    loop {
        let asked = tokio::time::timeout(PATIENCE, calls.round_trip(&ways.to(id))).await;
        // The streams report a peer that is down, but those of a frozen process stay open.
        if asked.is_err() && member.presence().of(id).is_some() {
            report::silent(id, &mut silence);
        } else {
            silence = None;
        }
        if let Ok(Ok((took, version))) = asked {
            link.answered(took);
            // Any server may respond at the URL, but only the member opens a stream.
            if let Some(version) = version.filter(|_| member.presence().of(id).is_some())
                && link.set_version(&version)
            {
                report::version(id, &version);
            }
        }
        tokio::time::sleep(EVERY).await;
    }
}
