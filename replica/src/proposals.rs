//! Calls that wait until the entry that they have proposed is applied.
//!
//! A change of leaders may lose entries: those that were on their way to the old leader, and those
//! that only the old leader had. Each belongs to the term in which it was proposed, because no
//! other leader takes it. So once an entry of a later term is applied, all that are still missing
//! from earlier terms are lost for certain, and can be proposed again without being applied twice.

use std::collections::BTreeMap;

use bytes::Bytes;
use revd_raft::{Refused, Term};

use crate::command::RequestId;
use crate::consensus::Consensus;
use crate::entry::{self, Decoded};
use crate::planted::{Bug, planted};

/// Calls that wait for their entries. `C` is the handle by which a call is answered. The driver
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
pub struct LostProposal<C> {
    /// The entry.
    pub entry: Bytes,
    /// What the entry says.
    pub decoded: Decoded,
    /// The call that waits for it.
    pub call: C,
}

impl<C> Default for Proposals<C> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<C> Proposals<C> {
    /// Proposes the entry of a call.
    ///
    /// # Errors
    /// As [`Consensus::propose`], with the call.
    pub fn propose(
        &mut self,
        consensus: &mut Consensus,
        (entry, decoded): (Bytes, Decoded),
        call: C,
    ) -> Result<(), (Refused, C)> {
        let (id, term) = (decoded.request, consensus.status().term);
        if let Err(refused) = consensus.propose(entry.clone(), decoded) {
            return Err((refused, call));
        }
        self.0.insert(id, Proposed { term, entry, call });
        Ok(())
    }

    /// Whether no call waits.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The call that waits here for a request.
    #[must_use]
    pub fn get(&self, id: RequestId) -> Option<&C> {
        self.0.get(&id).map(|proposed| &proposed.call)
    }

    /// The call whose entry is applied, if it waits here.
    pub fn applied(&mut self, id: RequestId) -> Option<C> {
        self.0.remove(&id).map(|proposed| proposed.call)
    }

    /// Takes out the calls whose entries are lost, in the order of their requests. Call this when
    /// an entry of this term is applied, after the calls of all applied entries were taken out.
    pub fn lost(&mut self, term: Term) -> impl Iterator<Item = LostProposal<C>> {
        let is_lost = move |proposed: &Proposed<C>| {
            proposed.term < term || (proposed.term == term && planted(Bug::ProposeAgainTooEarly))
        };
        let lost = self.0.extract_if(.., move |_, proposed| is_lost(proposed));
        lost.map(|(_, Proposed { entry, call, .. })| {
            let decoded = entry::decode(&entry).expect("this member has encoded the entry");
            LostProposal { entry, decoded, call }
        })
    }

    /// Takes out calls whose clients have given up.
    pub fn forget(&mut self, mut is_gone: impl FnMut(&C) -> bool) -> impl Iterator<Item = C> {
        let gone = self.0.extract_if(.., move |_, proposed| is_gone(&proposed.call));
        gone.map(|(_, proposed)| proposed.call)
    }

    /// Takes out all calls, because their results cannot be known any more.
    pub fn take_all(&mut self) -> impl Iterator<Item = C> + use<C> {
        std::mem::take(&mut self.0).into_values().map(|proposed| proposed.call)
    }
}
