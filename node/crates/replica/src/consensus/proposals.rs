//! Pending proposals: calls that wait for their entry to be applied.
//!
//! A leader change can lose entries that were in transit to the old leader, or that only the old
//! leader had. To detect such a loss, this module records the term in which each proposal was made.
//! Only the leader of that term accepts the proposal, so its entry can appear in the log only
//! before all entries of later terms. Entries are applied in log order. If an entry of a later term
//! is applied while the proposal is still pending, the proposal will therefore never be applied,
//! and can be retried without taking effect twice.

use std::collections::VecDeque;

use bytes::Bytes;
use revd_raft::{RaftError, Term};

use crate::command::RequestId;
use crate::command::entry::DecodedEntry;
use crate::consensus::Consensus;
use crate::planted::{Bug, planted};

/// An idle member keeps the memory for this many calls.
const CALLS_KEPT: usize = 1024;

/// The calls that wait for their entries. `C` is the handle used to respond to a call. The driver
/// bounds the number of waiting calls.
#[derive(Debug)]
pub struct Proposals<C>(
    /// Sorted by ID. IDs count up, so calls mostly arrive at the back and leave at the front.
    VecDeque<Proposed<C>>,
);

#[derive(Debug)]
struct Proposed<C> {
    id: RequestId,
    term: Term,
    entry: Bytes,
    call: C,
}

/// An entry that will never be applied, and its call.
#[derive(Debug)]
pub struct LostProposal<C> {
    /// The encoded entry.
    pub entry: Bytes,
    /// The decoded entry.
    pub decoded: DecodedEntry,
    /// The waiting call.
    pub call: C,
}

impl<C> Default for Proposals<C> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<C> Proposals<C> {
    /// Proposes a call's entry and registers the call.
    ///
    /// # Errors
    /// The error of [`Consensus::submit`], together with the call.
    pub fn submit(
        &mut self,
        consensus: &mut Consensus,
        entry: Bytes,
        decoded: DecodedEntry,
        call: C,
    ) -> Result<(), (RaftError, C)> {
        let (id, term) = (decoded.request, consensus.status().term);
        if let Err(error) = consensus.submit(entry.clone(), decoded) {
            return Err((error, call));
        }
        let proposed = Proposed { id, term, entry, call };
        match self.find(id) {
            Ok(at) => self.0[at] = proposed,
            Err(at) => self.0.insert(at, proposed),
        }
        Ok(())
    }

    fn find(&self, id: RequestId) -> Result<usize, usize> {
        match (self.0.front(), self.0.back()) {
            (Some(first), _) if first.id == id => Ok(0),
            (_, Some(last)) if last.id < id => Err(self.0.len()),
            _ => self.0.binary_search_by_key(&id, |it| it.id),
        }
    }

    /// Removes the calls that match. Also frees the memory that a burst has left.
    fn extract(&mut self, mut matches: impl FnMut(&Proposed<C>) -> bool) -> Vec<Proposed<C>> {
        let mut all = Vec::from(std::mem::take(&mut self.0));
        let extracted = all.extract_if(.., |it| matches(it)).collect();
        all.shrink_to(CALLS_KEPT.max(2 * all.len()));
        self.0 = all.into();
        extracted
    }

    /// Whether no call is waiting.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn calls(&self) -> impl Iterator<Item = &C> {
        self.0.iter().map(|proposed| &proposed.call)
    }

    /// The call that waits for this request, if any.
    #[must_use]
    pub fn get(&self, id: RequestId) -> Option<&C> {
        self.find(id).ok().map(|at| &self.0[at].call)
    }

    /// Removes and returns the call whose entry was applied, if it waits on this member.
    pub fn applied(&mut self, id: RequestId) -> Option<C> {
        self.0.remove(self.find(id).ok()?).map(|proposed| proposed.call)
    }

    /// Removes the calls whose entries are lost, in request id order. Call this when an entry of
    /// `term` has been applied, after removing the calls of all applied entries.
    pub(crate) fn take_lost(&mut self, term: Term) -> impl Iterator<Item = LostProposal<C>> {
        let is_lost = move |proposed: &Proposed<C>| {
            proposed.term < term || (proposed.term == term && planted(Bug::ProposeAgainTooEarly))
        };
        self.extract(is_lost).into_iter().map(|Proposed { entry, call, .. }| {
            let decoded = DecodedEntry::decode(&entry)
                .expect("an entry that this member encoded can be decoded");
            LostProposal { entry, decoded, call }
        })
    }

    /// Removes the calls that their clients have cancelled.
    pub fn forget(&mut self, mut is_cancelled: impl FnMut(&C) -> bool) -> impl Iterator<Item = C> {
        self.extract(|it| is_cancelled(&it.call)).into_iter().map(|it| it.call)
    }

    /// Removes all calls, for when their results can no longer be determined.
    pub fn take_all(&mut self) -> impl Iterator<Item = C> + use<C> {
        std::mem::take(&mut self.0).into_iter().map(|proposed| proposed.call)
    }
}
