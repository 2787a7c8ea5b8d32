//! The state machine's part in telling histories apart: it records where terms begin, and raises
//! the revision after a step back in time.

use revd_mvcc::Store;
use revd_mvcc::store::Fatal;
use revd_raft::Position;

use super::jump;
use super::machine::Machine;
use crate::checkpoint_meta::Origin;
use crate::term_history::{ROW, TermHistory};

#[derive(Debug)]
pub(super) struct StoredLineage {
    terms: TermHistory,
    is_saved: bool,
    /// See [`Origin::Restored`].
    pub(super) is_restored: bool,
}

impl StoredLineage {
    pub(super) fn load(store: &Store, origin: Origin) -> Result<Self, Fatal> {
        let terms = TermHistory::decode(store.row(ROW.0, ROW.1)?);
        Ok(Self { terms, is_saved: true, is_restored: origin == Origin::Restored })
    }

    /// Not at apply time, and not without space: a full disk must not hold up a new leader.
    pub(super) fn save(&mut self, store: &mut Store) -> Result<(), Fatal> {
        if !self.is_saved {
            match store.put_row(ROW.0, ROW.1, &self.terms.encode()) {
                Err(fatal) if fatal.is_full() => {}
                saved => self.is_saved = saved.map(|()| true)?,
            }
        }
        Ok(())
    }
}

impl Machine {
    /// Where the terms of the applied entries begin.
    pub fn term_history(&self) -> &TermHistory {
        &self.lineage.terms
    }

    /// Declares that the applied state may lack writes that clients have seen. The caller must
    /// checkpoint it twice, and so discard the log: a member that replayed it would miss the jump.
    pub(crate) fn step_back(&mut self) {
        // What another member has acknowledged may be in its log without being committed there, so
        // none of the data that came before counts as a prefix.
        (self.lineage.terms, self.lineage.is_saved) = (TermHistory::default(), false);
        self.lineage.is_restored = true;
    }

    /// Applies a leader's first entry.
    pub(super) fn begin_term(&mut self, first: Position) -> Result<(), Fatal> {
        // During a live migration, the revisions are the source's.
        if self.lineage.is_restored && self.members.source().is_none() {
            let revision = jump::first_revision(self.store.revision().0, first.term);
            self.v2.skip_indexes(&mut self.store, revision.unsigned_abs())?;
            self.store.skip_revisions(revision)?;
            self.recorder.iter_mut().for_each(|recorder| recorder.interrupt());
        }
        self.lineage.terms.push(first, self.applied().term);
        self.lineage.is_saved = false;
        Ok(())
    }
}
