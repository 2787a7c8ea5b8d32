//! Handles Raft snapshots in the member's event loop. A leader starts sending a snapshot when a
//! follower needs entries that are no longer in the log. A follower installs the snapshots that it
//! receives.

use std::collections::BTreeMap;
use std::time::Duration;

use revd_raft::{
    Index, NodeId, Position, RaftInput, RaftMessage, SnapshotOutcome, SnapshotRequest,
};

use super::{Context, Effect, Event, Host};
use crate::{Fatal, Now, Received};

/// The first and the longest wait after a failed transfer.
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(16);

/// Delays the next snapshot for a member whose last transfer has failed. A member without space
/// for it would otherwise keep the leader's disk and network busy.
#[derive(Default)]
struct SnapshotBackoffs(BTreeMap<NodeId, (Duration, Now)>);

impl SnapshotBackoffs {
    fn is_due(&self, to: NodeId, now: Now) -> bool {
        self.0.get(&to).is_none_or(|(_, retry_at)| now >= *retry_at)
    }

    fn record(&mut self, to: NodeId, outcome: SnapshotOutcome, now: Now) {
        // A member that has not failed for long has caught up otherwise, or was removed.
        self.0.retain(|_, (_, retry_at)| now < *retry_at + 8 * BACKOFF_MAX);
        if outcome != SnapshotOutcome::Failed {
            self.0.remove(&to);
            return;
        }
        let delay = self.0.get(&to).map_or(BACKOFF_MIN, |(last, _)| BACKOFF_MAX.min(2 * *last));
        self.0.insert(to, (delay, now + delay));
    }
}

/// Measures the commit latency of one entry at a time.
#[derive(Default)]
struct CommitProbe {
    /// The last log index seen so far.
    last: Option<Index>,
    /// The index of the entry that is being measured, and when it was proposed.
    entry: Option<(Index, Now)>,
}

#[derive(Default)]
pub(super) struct Snapshots {
    /// The recipient and the start time of each snapshot that is being sent.
    outgoing: Vec<(NodeId, Now)>,
    backoffs: SnapshotBackoffs,
    probe: CommitProbe,
    /// A snapshot that waits for Raft to request its installation.
    received: Option<Received>,
}

impl Snapshots {
    /// Starts the transfers that Raft has requested. It asks again for one that cannot start now.
    pub(super) fn send(
        &mut self,
        wanted: &[SnapshotRequest],
        cx: &mut Context<impl Host>,
    ) -> Result<(), Fatal> {
        for request in wanted {
            let is_due = self.backoffs.is_due(request.to, cx.now);
            match if is_due { cx.machine.export(request)? } else { None } {
                Some(outgoing) => {
                    cx.consensus.sending(&outgoing);
                    self.outgoing.push((request.to, cx.now));
                    cx.host.send_snapshot(outgoing);
                }
                None => cx.consensus.sent(request.to, SnapshotOutcome::Failed),
            }
        }
        Ok(())
    }

    pub(super) fn check_invariants(&self, cx: &Context<impl Host>) {
        let installing = cx.consensus.status().installing;
        assert!(self.received.as_ref().is_none_or(|it| Some(it.position()) == installing));
        assert!(installing.is_some() || !cx.machine.is_installing(), "Raft ignores a snapshot");
    }

    /// A new leader may need the recipient for its quorum, and would resign during a long backoff.
    pub(super) fn stop(&mut self, cx: &mut Context<impl Host>) {
        self.backoffs = SnapshotBackoffs::default();
        cx.host.stop_snapshots();
    }

    /// Samples the commit latency while snapshots or backups are sent, for their throttle.
    pub(super) fn sample_commit_latency(&mut self, cx: &mut Context<impl Host>) {
        if self.outgoing.is_empty() && cx.machine.store().exports() == 0 {
            self.probe = CommitProbe::default();
            return;
        }
        let (status, probe) = (cx.consensus.status(), &mut self.probe);
        let last = status.last.index;
        if probe.last.replace(last).is_some_and(|before| before < last) {
            probe.entry.get_or_insert((last, cx.now));
        }
        if let Some((_, since)) = probe.entry.take_if(|(index, _)| *index <= status.commit) {
            cx.perform(Effect::ThrottleSnapshots(cx.host.now() - since));
        }
    }

    pub(super) fn sent(
        &mut self,
        to: NodeId,
        outcome: SnapshotOutcome,
        cx: &mut Context<impl Host>,
    ) {
        for (_, since) in self.outgoing.extract_if(.., |(member, _)| *member == to) {
            cx.emit(Event::SnapshotSent { took: cx.now - since });
        }
        self.backoffs.record(to, outcome, cx.now);
        cx.consensus.sent(to, outcome);
    }

    /// Passes a snapshot to Raft, which decides whether and when to install it.
    pub(super) fn received(
        &mut self,
        received: Received,
        message: RaftMessage,
        cx: &mut Context<impl Host>,
    ) {
        let position = received.position();
        self.received = Some(received);
        cx.input(RaftInput::Message(message));
        if cx.consensus.status().installing != Some(position) {
            cx.emit(Event::SnapshotIgnored(position));
            cx.host.discard(Box::new(self.received.take()), Some(cx.machine.file().clone()));
        }
    }

    /// Raft requests this only when it has no conflicting work in flight.
    pub(super) fn install(
        &mut self,
        position: Position,
        cx: &mut Context<impl Host>,
    ) -> Result<(), Fatal> {
        match self.received.take_if(|received| received.position() == position) {
            Some(received) if received.contradicts(cx.machine.applied()) => {
                return Err(cx.conflict());
            }
            Some(received) => {
                cx.emit(Event::Installing(position));
                cx.machine.install(received, cx.consensus.log());
            }
            None => cx.input(RaftInput::InstallFailed(position)),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_failure_delays_the_next_snapshot_further_until_one_is_delivered() {
        let (mut backoffs, now, to) = (SnapshotBackoffs::default(), Now(0), NodeId(1));
        backoffs.record(to, SnapshotOutcome::Failed, now);
        assert!(!backoffs.is_due(to, now) && backoffs.is_due(NodeId(2), now));
        assert!(backoffs.is_due(to, now + 2 * BACKOFF_MIN));
        (0..20).for_each(|_| backoffs.record(to, SnapshotOutcome::Failed, now));
        assert!(!backoffs.is_due(to, now + BACKOFF_MAX / 4));
        assert!(backoffs.is_due(to, now + 2 * BACKOFF_MAX));
        let later = now + 10 * BACKOFF_MAX;
        backoffs.record(to, SnapshotOutcome::Failed, later);
        assert!(backoffs.is_due(to, later + BACKOFF_MIN), "old failures still count");
        backoffs.record(to, SnapshotOutcome::Delivered(Position::default()), now);
        assert!(backoffs.is_due(to, now));
    }
}
