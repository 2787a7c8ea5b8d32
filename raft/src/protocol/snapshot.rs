//! Snapshots (section 7 of the Raft paper), for followers that need compacted entries. This module
//! decides which follower needs a snapshot and which snapshot to install. The application transfers
//! the data.

use crate::configuration::Configuration;
use crate::error::RaftError;
use crate::input::SnapshotOutcome;
use crate::log::Log;
use crate::number::{Index, NodeId, Position};
use crate::output::Install;
use crate::planted::planted;
use crate::raft::{Raft, is_sealed};
use crate::status::ProgressState;

impl Raft {
    /// Handles [`RaftInput::SnapshotReport`](crate::RaftInput::SnapshotReport). After a failure,
    /// the leader retries once the follower has responded to a heartbeat.
    pub(crate) fn snapshot_reported(&mut self, to: NodeId, outcome: SnapshotOutcome) {
        self.snapshots_in_flight.retain(|&id| id != to);
        let Some(peer) =
            self.leader_state.peer_mut(to).filter(|peer| peer.state == ProgressState::Snapshot)
        else {
            return;
        };
        match outcome {
            SnapshotOutcome::Delivered(position) => peer.snapshot_delivered(position.index),
            SnapshotOutcome::Failed => peer.become_probe(peer.next),
        }
        peer.paused = true;
    }

    /// Handles a snapshot that the driver has received completely.
    pub(crate) fn handle_snapshot(
        &mut self,
        from: NodeId,
        position: Position,
        configuration: Configuration,
    ) {
        self.record_leader_contact(from);
        // The driver is already installing a snapshot, which cannot be replaced now.
        if self.install_requested {
            self.stats.messages_ignored += 1;
            return;
        }
        let held = self.log.term(position.index) == Some(position.term);
        let is_stale = position.index <= self.commit;
        planted!(self, InstallBehind => is_stale = false);
        if is_stale || held {
            // There is nothing to install, but the snapshot shows what is committed (section 7,
            // last paragraphs).
            self.commit_to(position.index);
            self.follower_state.accepted = self.follower_state.accepted.max(self.commit);
            self.follower_state.schedule_response();
            return;
        }
        self.install = Some(Install { from, position, configuration });
    }

    /// Returns the snapshot to install, once no work on the old state and log is in flight.
    pub(crate) fn take_install(&mut self) -> Option<Install> {
        let idle = self.persistence.is_idle()
            && self.persistence.durable == self.hard_state
            && self.apply_queue.is_idle();
        if self.install_requested || !idle {
            return None;
        }
        self.install_requested = self.install.is_some();
        self.install.clone()
    }

    /// Handles [`RaftInput::Installed`](crate::RaftInput::Installed).
    pub(crate) fn installed(&mut self, position: Position) -> Result<(), RaftError> {
        let install = self.take_installing(position)?;
        self.log = Log::after(position);
        self.commit = position.index;
        self.apply_queue.reset(position.index);
        // A snapshot records neither whether its configuration is sealed nor the index of the last
        // change. Assuming index 1 keeps a removed member from learning of its removal too early
        // (see `advertised_commit`).
        self.sealed = is_sealed(self.config.id, position.index, &install.configuration);
        self.last_change_index = Index(1);
        self.switch_to_configuration(install.configuration);
        self.follower_state.accepted = position.index;
        self.follower_state.schedule_response();
        self.campaign_if_due();
        Ok(())
    }

    /// Handles [`RaftInput::InstallFailed`](crate::RaftInput::InstallFailed). The leader finds out
    /// when its next append is rejected.
    pub(crate) fn install_failed(&mut self, position: Position) -> Result<(), RaftError> {
        self.take_installing(position).map(drop)
    }

    fn take_installing(&mut self, found: Position) -> Result<Install, RaftError> {
        let requested = self.install_requested;
        let install = self.install.take_if(|install| requested && install.position == found);
        let outstanding =
            self.install.as_ref().filter(|_| requested).map(|install| install.position);
        let install = install.ok_or(RaftError::NotInstalling { outstanding, found })?;
        self.install_requested = false;
        Ok(install)
    }
}
