//! Warns periodically while the cluster has no leader, naming the unreachable voters, and logs when
//! a leader is elected again.

use std::time::{Duration, Instant};

use revd_net::fields::list;
use revd_replica::event_loop::State;

use super::host::ServerHost;
use crate::names;
use crate::outage::{Outage, START_GRACE};

/// The first warning comes after this many election timeouts, but not before
/// [`ELECTION_GRACE_MIN`].
const GRACE_ELECTION_TIMEOUTS: u32 = 3;
const ELECTION_GRACE_MIN: Duration = Duration::from_secs(5);

/// The time between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// A connected peer counts as missing if it has not responded to a round-trip probe for this long.
/// The connection state is not enough, because a frozen process keeps its connections open.
const UNRESPONSIVE_AFTER: Duration = Duration::from_secs(5);

impl ServerHost {
    /// Logs the loss or the return of the leader. Call it at every tick and every leader change.
    pub(super) fn report_quorum(&mut self, state: State<'_>) {
        let now = Instant::now();
        if let Some(leader) = state.role.leader {
            if let Some(outage) = self.leaderless.take().filter(Outage::has_warned) {
                tracing::info!(
                    "leader-member-id" = %format_args!("{:x}", leader.0),
                    duration = outage.duration(now),
                    "quorum restored; the cluster has a leader"
                );
            }
            return;
        }
        let grace = self.leaderless_grace();
        let outage = self.leaderless.get_or_insert(Outage::new(now));
        if outage.should_warn(now, grace, WARNING_INTERVAL) {
            let duration = outage.duration(now);
            self.warn_of_no_leader(state, &duration);
        }
    }

    fn leaderless_grace(&self) -> Duration {
        let timeout = self.shared.config.options.election_timeout;
        let is_starting = self.shared.meters.leader_changes.get() == 0;
        let least = if is_starting { START_GRACE } else { ELECTION_GRACE_MIN };
        least.max(GRACE_ELECTION_TIMEOUTS * timeout)
    }

    fn warn_of_no_leader(&self, state: State<'_>, duration: &str) {
        let own = state.consensus.status().id.0;
        let voters = state.machine.members().iter().filter(|member| !member.is_learner);
        let mut missing: Vec<u64> = voters.map(|voter| voter.id).collect();
        let (voters, quorum) = (missing.len(), missing.len() / 2 + 1);
        missing.retain(|id| *id != own && !self.is_responsive(*id));
        let message = if voters - missing.len() < quorum {
            "no quorum: this member reaches too few voters to elect a leader; start the missing \
             members or restore the network to them"
        } else {
            "no leader, although this member reaches a quorum of voters; check their logs, and the \
             network between them"
        };
        tracing::warn!(
            "local-member-id" = %format_args!("{own:x}"),
            "missing-member-ids" = list(missing.iter().map(|id| format!("{id:x}"))).as_slice(),
            "missing-member-names" = names::list(&missing).as_slice(),
            voters,
            quorum,
            duration,
            "{message}"
        );
    }

    fn is_responsive(&self, id: u64) -> bool {
        let Some(connected) = self.shared.connected_peers.of(id) else { return false };
        let silent = self.shared.peer_traffic.since_last_response(id);
        silent.map_or(connected, |silent| silent.min(connected)) < UNRESPONSIVE_AFTER
    }
}
