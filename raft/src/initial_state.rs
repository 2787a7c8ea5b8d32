//! The persisted state from which a member starts.

use crate::config::Config;
use crate::configuration::Configuration;
use crate::entry::Entry;
use crate::error::{ChangeError, StartError};
use crate::extensions::recovery::Recovery;
use crate::log::Log;
use crate::number::{Index, NUMBER_MAX, NodeId, Position};
use crate::output::HardState;

/// The state that a member loads from disk at startup. The driver pushes the log entry by entry,
/// and only the newest entries stay in memory, up to [`Config::tail_bytes`]. The log may therefore
/// be larger than memory.
///
/// ```
/// use revd_raft::*;
/// let config = Config::new(NodeId(1));
/// let applied = Position::new(Index(7), Term(2));
/// let durable = HardState { term: Term(3), vote: Some(NodeId(1)) };
/// let members = Configuration::single_voter(NodeId(1));
/// let mut initial = InitialState::new(&config, durable, applied, members);
/// initial.push(Entry { // for each entry of the log after the applied one
///     term: Term(3), index: Index(8), kind: EntryKind::Normal, data: "payload".into(),
/// })?;
/// let raft = Raft::new(config, initial, 42)?;
/// assert_eq!(raft.status().last.index, Index(8));
/// # Ok::<(), StartError>(())
/// ```
#[derive(Clone, Debug)]
pub struct InitialState {
    pub(crate) hard_state: HardState,
    pub(crate) applied: Position,
    pub(crate) commit: Index,
    pub(crate) configuration: Configuration,
    pub(crate) log: Log,
    pub(crate) recovering: Option<Recovery>,
    /// Whether an entry has been pushed.
    pushed: bool,
    tail_bytes: usize,
}

impl InitialState {
    /// Starts from the durable term and vote, the position that the state machine has applied, and
    /// the configuration at that position.
    ///
    /// For a new member, term, vote and position have their default values. A cluster may also be
    /// bootstrapped with an initial configuration at any other position. A member that joins such a
    /// cluster starts with the same configuration, or with an empty one at position 0. In the
    /// latter case it learns the membership from the log, if the first entry is the change that
    /// creates the initial configuration, and otherwise from a snapshot that it requests from the
    /// leader.
    #[must_use]
    pub fn new(
        config: &Config,
        hard_state: HardState,
        applied: Position,
        configuration: Configuration,
    ) -> InitialState {
        InitialState {
            hard_state,
            applied,
            commit: applied.index,
            configuration,
            log: Log::after(applied),
            recovering: None,
            pushed: false,
            tail_bytes: config.tail_bytes,
        }
    }

    /// Adds the next entry of the durable log. Start with any entry up to the one after the applied
    /// position, and push every entry from there to the end of the log. Pushing entries before the
    /// applied position saves a leader from fetching them for followers.
    ///
    /// # Errors
    /// If the log has a gap, its terms decrease, or it contradicts the applied position.
    pub fn push(&mut self, entry: Entry) -> Result<(), StartError> {
        self.log.restore(entry, self.applied, !self.pushed)?;
        self.pushed = true;
        self.log.evict(self.tail_bytes, Index(u64::MAX));
        Ok(())
    }

    /// Declares that the durable log starts at `first`, before the pushed entries. A leader can
    /// then catch up followers from that index without a snapshot.
    pub fn set_first_index(&mut self, first: Index) {
        self.log.set_first(first);
    }

    /// Declares that the entry at `position` was committed, so that the member applies its log up
    /// to there without waiting for a leader. This is optional. Call it after the last push.
    ///
    /// The log may end before `position`. It is then committed if it ends in the same term, because
    /// that term's leader wrote both entries. A position that the log does not confirm is ignored.
    pub fn committed(&mut self, position: Position) {
        let index = position.index.min(self.log.last().index);
        if self.log.term(index) == Some(position.term) {
            self.commit = self.commit.max(index);
        }
    }

    /// Declares that the log was corrupted, and may lack entries that this member has acknowledged.
    ///
    /// The member then starts a new term, so that no leader relies on its earlier acknowledgements.
    /// It does not vote, and its acknowledgements do not count, until it holds everything up to a
    /// commit index that a quorum without it has since confirmed.
    /// [`Status::recovering`](crate::Status::recovering) shows when that is done. Until then the
    /// driver must remember across restarts that the member is recovering.
    pub fn recovering(&mut self) {
        self.recovering = Some(Recovery::default());
    }

    /// Like [`InitialState::recovering`], but the driver ends the recovery. When
    /// [`Raft::has_recovered`](crate::Raft::has_recovered) is true, the driver persists that fact
    /// and then calls [`Raft::recovered`](crate::Raft::recovered). A crash then cannot restart the
    /// recovery after other members have relied on this one.
    pub fn recovering_until_confirmed(&mut self) {
        self.recovering = Some(Recovery::driver_confirmed());
    }

    /// Checks that the parts agree with each other.
    pub(crate) fn check(&self) -> Result<(), StartError> {
        let (last, term) = (self.log.last(), self.hard_state.term);
        for number in [self.applied.index.0, self.applied.term.0, term.0] {
            if number > NUMBER_MAX {
                return Err(StartError::OutOfRange(number));
            }
        }
        // A running cluster may still remove such a member.
        if last.index == Index(0) && self.configuration.contains(NodeId(0)) {
            return Err(StartError::Configuration(ChangeError::NoId));
        }
        if last.index < self.applied.index {
            return Err(StartError::BehindApplied { applied: self.applied, found: None });
        }
        if last.term > term {
            return Err(StartError::AheadOfTerm { found: last, term });
        }
        if self.applied.term > term {
            return Err(StartError::AheadOfTerm { found: self.applied, term });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_commit_index_counts_only_if_the_log_confirms_it() {
        use crate::{EntryKind, NodeId, Raft, Term};

        let config = Config::new(NodeId(1));
        let voters = Configuration::new([1, 2, 3].map(NodeId), []).unwrap();
        let state = HardState { term: Term(4), vote: None };
        let mut initial =
            InitialState::new(&config, state, Position::new(Index(2), Term(1)), voters);
        for (index, term) in [(3, 1), (4, 2), (5, 2)] {
            let (index, term, kind) = (Index(index), Term(term), EntryKind::Normal);
            initial.push(Entry { term, index, kind, data: "x".into() }).unwrap();
        }
        for (index, term, expected) in [(1, 1, 2), (4, 2, 4), (9, 2, 5), (4, 3, 2), (9, 3, 2)] {
            let mut initial = initial.clone();
            initial.committed(Position::new(Index(index), Term(term)));
            let raft = Raft::new(config.clone(), initial, 1).unwrap();
            assert_eq!(raft.status().commit, Index(expected), "{index} in term {term}");
        }
    }
}
