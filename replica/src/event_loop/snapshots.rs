//! Handles Raft snapshots in the member's event loop. A leader starts sending a snapshot when a
//! follower needs entries that are no longer in the log. A follower installs the snapshots that it
//! receives.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use revd_net::backoff::Backoff;
use revd_raft::{
    Index, NodeId, Position, RaftInput, RaftMessage, SnapshotOutcome, SnapshotRequest,
};
use revd_replica::{Fatal, Incoming, Installation, Installed, Received};

use super::core::Core;
use super::logging;
use crate::error::Interruption;

/// The first and the longest wait after a failed transfer.
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(16);

/// Delays the next snapshot for a member whose last transfer has failed. A member without space
/// for it would otherwise keep the leader's disk and network busy.
#[derive(Default)]
pub(super) struct SnapshotBackoffs(BTreeMap<NodeId, (Backoff, Instant)>);

impl SnapshotBackoffs {
    fn is_due(&self, to: NodeId, now: Instant) -> bool {
        self.0.get(&to).is_none_or(|(_, retry_at)| now >= *retry_at)
    }

    fn record(&mut self, to: NodeId, outcome: SnapshotOutcome, now: Instant) {
        // A member that has not failed for long has caught up otherwise, or was removed.
        self.0.retain(|_, (_, retry_at)| now < *retry_at + 8 * BACKOFF_MAX);
        if outcome != SnapshotOutcome::Failed {
            self.0.remove(&to);
            return;
        }
        let new = || (Backoff::new(BACKOFF_MIN, BACKOFF_MAX), now);
        let (backoff, retry_at) = self.0.entry(to).or_insert_with(new);
        *retry_at = now + backoff.next_delay();
    }
}

/// Measures the commit latency of one entry at a time.
#[derive(Default)]
pub(super) struct CommitProbe {
    /// The last log index seen so far.
    last: Option<Index>,
    /// The index of the entry that is being measured, and when it was proposed.
    entry: Option<(Index, Instant)>,
}

impl Core {
    /// Starts sending the snapshots that Raft has requested. If one cannot be started now, Raft
    /// requests it again later.
    ///
    /// # Errors
    /// [`Fatal`] if the member must stop.
    pub(super) fn send_snapshots(&mut self, wanted: &[SnapshotRequest]) -> Result<(), Fatal> {
        for request in wanted {
            let is_due = self.snapshot_backoffs.is_due(request.to, Instant::now());
            match if is_due { self.machine.export(request)? } else { None } {
                Some(outgoing) => {
                    self.consensus.sending(&outgoing);
                    self.outgoing_snapshots.push((request.to, Instant::now()));
                    self.peers.send_snapshot(outgoing);
                }
                None => self.consensus.sent(request.to, SnapshotOutcome::Failed),
            }
        }
        Ok(())
    }

    /// Samples the commit latency while snapshots are being sent, as feedback for their throttle.
    /// `now` is when the core thread received the current batch.
    pub(super) fn sample_commit_latency(&mut self, now: Instant) {
        if self.outgoing_snapshots.is_empty() {
            self.commit_probe = CommitProbe::default();
            return;
        }
        let (status, commit_probe) = (self.consensus.status(), &mut self.commit_probe);
        let last = status.last.index;
        if commit_probe.last.replace(last).is_some_and(|before| before < last) {
            commit_probe.entry.get_or_insert((last, now));
        }
        if let Some((_, since)) = commit_probe.entry.take_if(|(index, _)| *index <= status.commit) {
            self.peers.committed(since.elapsed());
        }
    }

    /// Handles the outcome of an outgoing snapshot.
    pub(super) fn snapshot_sent(&mut self, to: NodeId, outcome: SnapshotOutcome) {
        for (_, since) in self.outgoing_snapshots.extract_if(.., |(member, _)| *member == to) {
            self.shared.meters.snapshot.record(since.elapsed());
        }
        self.snapshot_backoffs.record(to, outcome, Instant::now());
        self.consensus.sent(to, outcome);
    }

    /// Passes a received snapshot to Raft, which decides whether and when to install it.
    pub(super) fn on_snapshot_received(&mut self, received: Received, message: RaftMessage) {
        let position = received.position();
        self.received_snapshot = Some(received);
        self.input(RaftInput::Message(message));
        if self.consensus.status().installing != Some(position) {
            tracing::info!(
                "incoming-snapshot-index" = position.index.0,
                "ignored snapshot; the local state is newer, or the sender is no longer the \
                 leader"
            );
            self.discard_received_snapshot();
        }
    }

    fn discard_received_snapshot(&mut self) {
        let (received, file) = (self.received_snapshot.take(), self.machine.file().clone());
        self.jobs.spawn_background(move || {
            drop(received);
            if let Err(error) = Incoming::clear(&file) {
                tracing::warn!(error = %error, "failed to remove an unused snapshot");
            }
        });
    }

    /// Starts installing the received snapshot at `position`. Raft requests this only when it has
    /// no conflicting work in flight.
    pub(super) fn install(&mut self, position: Position) {
        match self.received_snapshot.take_if(|received| received.position() == position) {
            Some(received) => {
                logging::applying_snapshot(self.machine.applied(), position);
                self.machine.install(received, self.consensus.log());
                self.shared.meters.installations.set(1);
            }
            None => self.input(RaftInput::InstallFailed(position)),
        }
    }

    /// Completes the installation of a snapshot. It has replaced the tree and the log, so all state
    /// derived from them is rebuilt.
    ///
    /// # Errors
    /// [`Fatal`] if the member must stop.
    pub(super) fn installed(
        &mut self,
        installation: Installation,
        now: Instant,
    ) -> Result<(), Fatal> {
        let Installed { position, leases, retired } = self.machine.installed(installation)?;
        self.consensus.installed(position)?;
        self.shared.meters.installations.set(0);
        self.shared.leases.lock().replace(leases);
        // The snapshot may contain the effects of these proposals, but not their results.
        for call in self.pending.proposals.take_all() {
            self.release_demand(call.demand);
            call.interrupt(Interruption::Timeout);
        }
        self.reconfigured_by_snapshot();
        // Dropping a large index here would block the core thread for longer than the leader waits
        // for a response.
        self.jobs.spawn_background(move || drop(retired));
        logging::applied_snapshot(position, self.machine.store().revision());
        self.members_changed(now);
        self.publish_status();
        self.publish_sizes();
        self.checkpoints.reclaim(now);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_failure_delays_the_next_snapshot_further_until_one_is_delivered() {
        let (mut backoffs, now, to) = (SnapshotBackoffs::default(), Instant::now(), NodeId(1));
        backoffs.record(to, SnapshotOutcome::Failed, now);
        assert!(!backoffs.is_due(to, now) && backoffs.is_due(NodeId(2), now));
        assert!(backoffs.is_due(to, now + 2 * BACKOFF_MIN));
        (0..20).for_each(|_| backoffs.record(to, SnapshotOutcome::Failed, now));
        assert!(!backoffs.is_due(to, now + BACKOFF_MAX / 4));
        assert!(backoffs.is_due(to, now + 2 * BACKOFF_MAX));
        backoffs.record(to, SnapshotOutcome::Delivered(Position::default()), now);
        assert!(backoffs.is_due(to, now));
    }
}
