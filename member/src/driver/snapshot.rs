//! Handles Raft snapshots in the member's event loop. A leader starts sending a snapshot when a
//! follower needs entries that are no longer in the log. A follower installs the snapshots that it
//! receives.

use std::time::Instant;

use revd_raft::{
    Index, NodeId, Position, RaftInput, RaftMessage, SnapshotOutcome, SnapshotRequest,
};
use revd_replica::{Fatal, Incoming, Installation, Installed, Received};

use super::core::{Core, respond};
use super::logging;
use crate::error::CallError;
use crate::handle::PendingCall;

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
            match self.machine.export(request)? {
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
        for PendingCall { responder, demand, .. } in self.pending.proposals.take_all() {
            self.release_demand(demand);
            respond(responder, Err(CallError::Timeout));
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
