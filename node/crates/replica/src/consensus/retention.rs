//! Which entries the log retains. It always has those that a checkpoint on disk may need, and
//! beyond them what [`Keep`] says.

use std::collections::BTreeMap;
use std::sync::Arc;

use revd_raft::{Index, NodeId, PeerStatus, ProgressState, RaftInput, SnapshotOutcome};

use super::Consensus;
use crate::error::Fatal;
use crate::job::{Job, LogDone, Purge, PurgeJob, ReleaseJob};
use crate::snapshot::Outgoing;

/// For whom the log keeps entries that no checkpoint needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Keep {
    /// The last [`Retention::entries`](super::Retention::entries), for any follower that may
    /// return, and what the active ones need.
    AllFollowers,
    /// The followers that are receiving entries or a snapshot, from this member or from another.
    ActiveFollowers,
    NoMember,
}

/// A snapshot being sent to a peer. The entries after the snapshot are retained until the peer has
/// installed it.
#[derive(Clone, Copy, Debug)]
struct SnapshotTransfer {
    index: Index,
    bytes: u64,
}

#[derive(Debug)]
pub(super) struct Retained {
    /// The first entry that is retained.
    first: Index,
    /// The last entry that no checkpoint needs any more.
    checkpointed: Index,
    /// The limits for the followers that may return, and for all of them.
    catch_up_bytes_max: u64,
    bytes_max: u64,
    transfers: BTreeMap<NodeId, SnapshotTransfer>,
    /// See [`Consensus::keep_for_peers`].
    peer_commit: Option<Index>,
    /// `None` while a step is in flight.
    pub(super) purge: Option<Purge>,
}

impl Retained {
    pub(super) fn new(first: Index) -> Self {
        Self {
            first,
            checkpointed: Index(0),
            catch_up_bytes_max: u64::MAX,
            bytes_max: u64::MAX,
            transfers: BTreeMap::new(),
            peer_commit: None,
            purge: Some(Purge::Done),
        }
    }

    pub(super) fn restart_after(&mut self, snapshot: Index) {
        (self.checkpointed, self.first) = (snapshot, snapshot.next());
    }
}

impl Consensus {
    /// Reports that no checkpoint on disk needs the entries up to `index` any more. They are
    /// removed from the log unless they are retained for followers.
    ///
    /// # Errors
    /// [`Fatal`] if the entry is not applied.
    pub fn checkpointed(&mut self, index: Index) -> Result<(), Fatal> {
        self.retained.checkpointed = index;
        let is_full = self.prepare_hit_full_disk;
        self.shorten(if is_full { Keep::ActiveFollowers } else { Keep::AllFollowers })
    }

    /// Limits the log that [`Retention::entries`](super::Retention::entries) retains to
    /// `catch_up_bytes`, and all that is retained for followers to `bytes`. The newest segment is
    /// exempt, because it exists anyway.
    ///
    /// # Errors
    /// As [`Consensus::checkpointed`].
    pub(crate) fn limit_retention(&mut self, catch_up_bytes: u64, bytes: u64) -> Result<(), Fatal> {
        (self.retained.catch_up_bytes_max, self.retained.bytes_max) = (catch_up_bytes, bytes);
        self.checkpointed(self.retained.checkpointed)
    }

    /// Returns the disk space of the entries that no checkpoint and no responsive follower needs,
    /// and of unused WAL files, to the file system.
    ///
    /// # Errors
    /// As [`Consensus::give_up_spare`].
    pub(crate) fn shrink_log(&mut self) -> Result<(), Fatal> {
        self.trim_spare_files();
        self.shorten(Keep::ActiveFollowers)
    }

    /// Starts to remove the files with all entries so far. Returns false if it must be called
    /// again.
    pub(crate) fn start_purge(&mut self) -> bool {
        self.retained.purge.as_mut().map(|purge| *purge = Purge::Requested).is_some()
    }

    /// Starts the next step of the purge. Returns whether it is complete. It waits for checkpoints
    /// and for the active followers; the others will need a snapshot.
    pub(crate) fn continue_purge(&mut self) -> Result<bool, Fatal> {
        if let Some(purge) = self.retained.purge.take_if(|purge| *purge != Purge::Done) {
            self.shorten(Keep::ActiveFollowers)?;
            let (log, first) = (Arc::clone(&self.log), self.retained.first);
            self.jobs.push(Job::Purge(PurgeJob { log, purge, first }));
        }
        Ok(self.retained.purge.is_some())
    }

    /// Whether the purge waits for checkpoints of entries up to `applied`.
    pub(crate) fn purge_needs_checkpoint(&self, applied: Index) -> bool {
        let Retained { purge, checkpointed, .. } = self.retained;
        matches!(purge, Some(Purge::Before(next)) if checkpointed < next.previous().min(applied))
    }

    /// Releases the entries that are retained only for followers, to free space for new entries.
    ///
    /// # Errors
    /// [`Fatal`] if the reported checkpoint is ahead of the applied entries.
    pub fn give_up_spare(&mut self) -> Result<(), Fatal> {
        self.shorten(Keep::NoMember)
    }

    /// Retains the entries after these commit indexes of peers, and all for one that is unknown.
    /// Only an established leader learns from Raft what its peers lack, but any member may be the
    /// next leader, and a peer on a full disk has no room for a snapshot.
    pub(crate) fn keep_for_peers(&mut self, commits: impl IntoIterator<Item = Option<Index>>) {
        let oldest = self.retained.first.previous();
        let commits = commits.into_iter().map(|commit| commit.unwrap_or(oldest));
        self.retained.peer_commit = commits.filter(|commit| *commit >= oldest).min();
    }

    /// Reports that a snapshot is being sent to a member, so that the entries after it are
    /// retained.
    pub fn sending(&mut self, outgoing: &Outgoing) {
        let transfers =
            SnapshotTransfer { index: outgoing.position().index, bytes: outgoing.bytes() };
        self.retained.transfers.insert(outgoing.to(), transfers);
    }

    /// Reports whether a snapshot has reached the member that needed it.
    pub fn sent(&mut self, to: NodeId, outcome: SnapshotOutcome) {
        if outcome == SnapshotOutcome::Failed {
            self.retained.transfers.remove(&to);
        }
        let reported = self.raft.handle(RaftInput::SnapshotReport { to, outcome });
        debug_assert!(reported.is_ok(), "Raft always accepts a snapshot transfer's result");
    }

    /// The highest index at which a fetch starts that has failed.
    pub(crate) fn last_failed_fetch(&self) -> Option<Index> {
        self.log.failed_fetches.lock().iter().map(|fetch| fetch.first).max()
    }

    /// Releases the entries that a follower needs and the WAL cannot read, so that it gets a
    /// snapshot instead. Returns whether that waits for a checkpoint of the `applied` entries.
    pub(crate) fn drop_unreadable_entries(&mut self, applied: Index) -> Result<bool, Fatal> {
        let Some(first) = self.last_failed_fetch() else { return Ok(false) };
        if first > self.retained.checkpointed {
            return Ok(first <= applied);
        }
        self.shorten(Keep::NoMember)?;
        let failed =
            Vec::from_iter(self.log.failed_fetches.lock().extract_if(.., |it| it.first <= first));
        for revd_raft::Fetch { number, .. } in failed {
            self.done(LogDone::Fetched(revd_raft::Fetched { number, entries: Vec::new() }))?;
        }
        Ok(false)
    }

    fn shorten(&mut self, keep: Keep) -> Result<(), Fatal> {
        let first = match keep {
            Keep::AllFollowers => self.first_for_followers(self.retention.entries),
            Keep::ActiveFollowers => self.first_for_followers(0),
            Keep::NoMember => Index(u64::MAX),
        };
        let first = first.min(self.retained.checkpointed.next());
        if first > self.retained.first {
            self.handle_internal(RaftInput::Checkpointed(first.previous()))?;
            self.retained.first = first;
            self.jobs.push(Job::Release(ReleaseJob { log: Arc::clone(&self.log), before: first }));
        }
        Ok(())
    }

    /// The first entry for the active followers, or of `catch_up` entries before the checkpoint.
    fn first_for_followers(&mut self, catch_up: u64) -> Index {
        let (retained, wal) = (&mut self.retained, self.log.wal());
        let peers: Vec<PeerStatus> = self.raft.peers().collect();
        // The entries that arrived during a long transfer may exceed the usual limit.
        let usual = Index(wal.first_within(self.retention.bytes));
        retained.transfers.retain(|id, transfer| {
            peers.iter().find(|peer| peer.id == *id).is_some_and(|peer| {
                peer.matched < transfer.index || (peer.active && peer.matched.next() < usual)
            })
        });
        let replicating =
            peers.iter().filter(|peer| peer.active && peer.state == ProgressState::Replicate);
        let before_limit = wal.first_within(retained.catch_up_bytes_max).saturating_sub(1);
        let absent = Index(retained.checkpointed.0.saturating_sub(catch_up).max(before_limit));
        let needless = replicating
            .map(|peer| peer.matched)
            .chain(retained.transfers.values().map(|transfer| transfer.index))
            .chain(retained.peer_commit)
            .fold(absent, Index::min);
        let bytes =
            retained.transfers.values().map(|it| it.bytes).fold(self.retention.bytes, u64::max);
        needless.next().max(Index(wal.first_within(bytes.min(retained.bytes_max))))
    }
}
