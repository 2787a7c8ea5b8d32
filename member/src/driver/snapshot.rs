//! Snapshots between members: sending them to members that lack entries which have left the log,
//! and installing received ones.

use std::time::Instant;

use revd_raft::{Index, Input, Message, NodeId, Position, SnapshotOutcome, SnapshotRequest};
use revd_replica::{Fatal, Incoming, Installation, Installed, Received};

use super::core::{Core, answer};
use super::handle::{CallError, PendingCall};
use super::report;
use super::upkeep::CHECKPOINT_AFTER;

/// An entry whose way to its commit is measured.
#[derive(Default)]
pub(super) struct Measured {
    /// The last entry so far.
    last: Option<Index>,
    /// The measured entry, and since when it is under way.
    entry: Option<(Index, Instant)>,
}

impl Core {
    /// Sends snapshots to members that lack entries which have left the log. A member that gets
    /// none now asks again.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    pub(super) fn snapshots_wanted(&mut self, wanted: &[SnapshotRequest]) -> Result<(), Fatal> {
        for request in wanted {
            match self.machine.export(request)? {
                Some(outgoing) => {
                    self.consensus.sending(&outgoing);
                    self.sending.push((request.to, Instant::now()));
                    self.peers.send_snapshot(outgoing);
                }
                None => self.consensus.sent(request.to, SnapshotOutcome::Failed),
            }
        }
        Ok(())
    }

    /// Measures how long entries take, one at a time, while snapshots are on their way. They are
    /// sent as fast as the entries allow. `now` is when the core took the newest ones.
    pub(super) fn measure_entries(&mut self, now: Instant) {
        if self.sending.is_empty() {
            self.measured = Measured::default();
            return;
        }
        let (status, measured) = (self.consensus.status(), &mut self.measured);
        let last = status.last.index;
        if measured.last.replace(last).is_some_and(|before| before < last) {
            measured.entry.get_or_insert((last, now));
        }
        if let Some((_, since)) = measured.entry.take_if(|(index, _)| *index <= status.commit) {
            self.peers.committed(since.elapsed());
        }
    }

    /// Takes the outcome of a snapshot that was sent to a member.
    pub(super) fn snapshot_sent(&mut self, to: NodeId, outcome: SnapshotOutcome) {
        for (_, since) in self.sending.extract_if(.., |(member, _)| *member == to) {
            self.shared.meters.snapshot.record(since.elapsed());
        }
        self.consensus.sent(to, outcome);
    }

    /// Passes a received snapshot to consensus, which decides whether and when to install it.
    pub(super) fn received(&mut self, received: Received, message: Message) {
        let position = received.position();
        self.received = Some(received);
        self.input(Input::Message(message));
        if self.consensus.status().installing != Some(position) {
            tracing::info!(
                "incoming-snapshot-index" = position.index.0,
                "ignored snapshot; current is newer, or its leader leads no more"
            );
            self.throw_away_received();
        }
    }

    fn throw_away_received(&mut self) {
        let (received, file) = (self.received.take(), self.machine.file().clone());
        self.jobs.run_aside(move || {
            drop(received);
            if let Err(error) = Incoming::clear(&file) {
                tracing::warn!(error = %error, "an unused snapshot could not be removed");
            }
        });
    }

    /// Installs the received snapshot with this position. Consensus has nothing under way that
    /// could get in its way.
    pub(super) fn install(&mut self, position: Position) {
        match self.received.take_if(|received| received.position() == position) {
            Some(received) => {
                report::applying_snapshot(self.machine.applied(), position);
                self.machine.install(received, self.consensus.log());
                self.shared.meters.installations.set(1);
            }
            None => self.input(Input::InstallFailed(position)),
        }
    }

    /// Takes over an installed snapshot. It has replaced the tree and the log, so everything that
    /// was derived from them is derived again.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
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
        for PendingCall { slot, demand, .. } in self.waiting.proposals.take_all() {
            self.let_out(demand);
            answer(slot, Err(CallError::Timeout));
        }
        self.reconfigured_by_snapshot();
        // Dropping a large index takes longer than a leader waits for an answer.
        self.jobs.run_aside(move || drop(retired));
        report::applied_snapshot(position, self.machine.store().revision());
        self.members_changed(now);
        self.publish_status();
        self.publish_sizes();
        self.checkpoint_at.get_or_insert(now + CHECKPOINT_AFTER);
        Ok(())
    }
}
