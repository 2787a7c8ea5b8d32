//! Pending proposals: calls that wait for their entry to be applied.
//!
//! A leader change can lose entries that were in transit to the old leader, or that only the old
//! leader had. To detect such a loss, this module records the term in which each proposal was made.
//! Only the leader of that term accepts the proposal, so its entry can appear in the log only
//! before all entries of later terms. Entries are applied in log order. If an entry of a later term
//! is applied while the proposal is still pending, the proposal will therefore never be applied,
//! and can be retried without taking effect twice.

use std::collections::BTreeMap;

use bytes::Bytes;
use revd_raft::{RaftError, Term};

use crate::command::RequestId;
use crate::command::entry::DecodedEntry;
use crate::consensus::Consensus;
use crate::planted::{Bug, planted};

#[doc(hidden)]
pub use crate::compat::lost::*;

/// The calls that wait for their entries. `C` is the handle used to respond to a call. The driver
/// bounds the number of waiting calls.
#[derive(Debug)]
pub struct Proposals<C>(BTreeMap<RequestId, Proposed<C>>);

#[derive(Debug)]
struct Proposed<C> {
    term: Term,
    entry: Bytes,
    call: C,
}

/// An entry that will never be applied, and its call.
#[derive(Debug)]
#[non_exhaustive]
pub struct LostEntry<C> {
    /// The encoded entry.
    pub entry: Bytes,
    /// The decoded entry.
    pub decoded: DecodedEntry,
    /// The waiting call.
    pub call: C,
}

impl<C> Default for Proposals<C> {
    fn default() -> Self {
        Self(BTreeMap::new())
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
        self.0.insert(id, Proposed { term, entry, call });
        Ok(())
    }

    /// Whether no call is waiting.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The call that waits for this request, if any.
    #[must_use]
    pub fn get(&self, id: RequestId) -> Option<&C> {
        self.0.get(&id).map(|proposed| &proposed.call)
    }

    /// Removes and returns the call whose entry was applied, if it waits on this member.
    pub fn applied(&mut self, id: RequestId) -> Option<C> {
        self.0.remove(&id).map(|proposed| proposed.call)
    }

    /// Removes the calls whose entries are lost, in request id order. Call this when an entry of
    /// `term` has been applied, after removing the calls of all applied entries.
    pub fn take_lost(&mut self, term: Term) -> impl Iterator<Item = LostEntry<C>> {
        let is_lost = move |proposed: &Proposed<C>| {
            proposed.term < term || (proposed.term == term && planted(Bug::ProposeAgainTooEarly))
        };
        let lost = self.0.extract_if(.., move |_, proposed| is_lost(proposed));
        lost.map(|(_, Proposed { entry, call, .. })| {
            let decoded = DecodedEntry::decode(&entry)
                .expect("an entry that this member encoded can be decoded");
            LostEntry { entry, decoded, call }
        })
    }

    /// Removes the calls that their clients have cancelled.
    pub fn forget(&mut self, mut is_cancelled: impl FnMut(&C) -> bool) -> impl Iterator<Item = C> {
        let gone = self.0.extract_if(.., move |_, proposed| is_cancelled(&proposed.call));
        gone.map(|(_, proposed)| proposed.call)
    }

    /// Removes all calls, for when their results can no longer be determined.
    pub fn take_all(&mut self) -> impl Iterator<Item = C> + use<C> {
        std::mem::take(&mut self.0).into_values().map(|proposed| proposed.call)
    }
}
