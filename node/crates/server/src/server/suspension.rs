//! Makes the clients of a read replica that is cut off move to other members.
//!
//! Unchanged clients keep a connection for as long as it is open, and a plain watch on it stays
//! silent. So the replica closes its connections, and rejects new ones until it has recovered.

use revd_member::Handle;
use tokio::time::sleep;

use crate::limits::Budget;
use crate::router::gate::{Gate, SUSPENDED};

const CHECKS_PER_ELECTION_TIMEOUT: u32 = 4;

/// Long enough for an election or a transfer of leadership, and short enough for the client of a
/// lease of a few seconds to renew it elsewhere.
const ELECTION_TIMEOUTS_MAX: u32 = 2;

/// Ends once the member is a voter, which never becomes a read replica.
pub(super) async fn run(member: Handle, gate: Gate, connections: Budget) {
    let interval = member.options().election_timeout / CHECKS_PER_ELECTION_TIMEOUT;
    let mut failed_checks = 0_u32;
    let own = member.status().member_id;
    while !member.members().iter().any(|it| it.id == own && !it.is_learner) {
        sleep(interval).await;
        failed_checks = if member.is_detached() { failed_checks.saturating_add(1) } else { 0 };
        let is_due = failed_checks > ELECTION_TIMEOUTS_MAX * CHECKS_PER_ELECTION_TIMEOUT;
        match (gate.set_suspended(is_due), is_due) {
            (false, true) => {
                let closed = connections.close_all(SUSPENDED);
                tracing::warn!(
                    closed,
                    "this read replica cannot reach a leader, so it has closed its client \
                     connections and rejects new ones; check its network and the voters"
                );
            }
            (true, false) => tracing::info!("this read replica accepts clients again"),
            _ => {}
        }
    }
    gate.set_suspended(false);
}
