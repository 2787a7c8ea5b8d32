//! The requests of a member's clients, from their entries to their outcomes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::{Index, NodeId, Term};

/// A request ID has the number of the member's start above these bits, and a counter in them.
const COUNTER_BITS: u32 = 40;

/// A forwarded proposal that this many later messages have overtaken is dropped.
const FORWARDED_MAX: usize = 4096;

/// Identifies a request to one member, also across its restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub(super) u64);

/// A request, and its outcome. Each request that was accepted gets exactly one.
pub type Completion<R> = (RequestId, Outcome<R>);

/// How a request has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome<R> {
    /// The command is committed, and was applied with this result.
    Applied(R),
    /// The member's state now has every write that had completed when the read was requested.
    Readable,
    /// The membership change is committed, and was applied. The next one can start.
    Changed,
    /// The request has had no effect, and never will: for example, the leader has changed. It is
    /// safe to retry.
    Failed,
    /// The request has timed out, or a snapshot has replaced its entry. It may or may not take
    /// effect.
    Unknown,
}

/// A request that has no outcome yet.
pub(super) struct Request {
    deadline: u64,
    pub(super) awaits: Awaited,
    /// The learner to add once its address is set.
    pub(super) learner: Option<NodeId>,
}

#[derive(Debug, PartialEq)]
pub(super) enum Awaited {
    /// Its entry, which was proposed in this term.
    Entry(Term),
    ReadIndex,
    Applied(Index),
    /// The entry with which the leader completes a change that is applied.
    Seal,
}

/// An entry starts with the IDs of its proposer and of the request.
pub(super) fn encode_entry(proposer: NodeId, request: RequestId, payload: &[u8]) -> Bytes {
    [&proposer.0.to_le_bytes(), &request.0.to_le_bytes(), payload].concat().into()
}

/// `None` for an entry that the core has added.
pub(super) fn decode_entry(data: &[u8]) -> Option<(NodeId, RequestId, &[u8])> {
    let (proposer, rest) = data.split_first_chunk()?;
    let (request, payload) = rest.split_first_chunk()?;
    Some((NodeId(u64::from_le_bytes(*proposer)), RequestId(u64::from_le_bytes(*request)), payload))
}

pub(super) struct Requests<R> {
    pub(super) open: BTreeMap<RequestId, Request>,
    pub(super) completions: Vec<Completion<R>>,
    last: u64,
}

impl<R> Requests<R> {
    pub(super) const fn new(starts: u64) -> Self {
        Self { open: BTreeMap::new(), completions: Vec::new(), last: starts << COUNTER_BITS }
    }

    pub(super) const fn next_id(&mut self) -> RequestId {
        self.last += 1;
        RequestId(self.last)
    }

    pub(super) fn add(&mut self, id: RequestId, awaits: Awaited, deadline: u64) {
        self.open.insert(id, Request { deadline, awaits, learner: None });
    }

    pub(super) fn set(&mut self, id: RequestId, awaits: Awaited) {
        self.open.entry(id).and_modify(|request| request.awaits = awaits);
    }

    pub(super) fn expire(&mut self, now: u64) {
        while let Some(oldest) = self.open.first_entry()
            && oldest.get().deadline <= now
        {
            let (id, request) = oldest.remove_entry();
            let outcome = match request.awaits {
                Awaited::Seal if request.learner.is_none() => Outcome::Changed,
                Awaited::Entry(_) | Awaited::Seal => Outcome::Unknown,
                Awaited::ReadIndex | Awaited::Applied(_) => Outcome::Failed,
            };
            self.completions.push((id, outcome));
        }
    }

    pub(super) fn complete(&mut self, id: RequestId, outcome: Outcome<R>) {
        self.completions.extend(self.open.remove(&id).map(|_| (id, outcome)));
    }

    pub(super) fn complete_all(
        &mut self,
        is_ended: impl Fn(&Awaited) -> bool,
        outcome: fn() -> Outcome<R>,
    ) {
        self.open.retain(|id, request| {
            let is_ended = is_ended(&request.awaits);
            self.completions.extend(is_ended.then(|| (*id, outcome())));
            !is_ended
        });
    }
}

/// The first request of each recent message with proposals, by sender. A leader accepts proposals
/// only of its own term, so this need not survive the term.
#[derive(Debug, Default)]
pub(super) struct Forwarded(Term, BTreeMap<NodeId, BTreeSet<RequestId>>);

impl Forwarded {
    pub(super) fn is_new(&mut self, term: Term, data: &[u8]) -> bool {
        let Some((proposer, request, _)) = decode_entry(data) else { return false };
        if self.0 != term {
            *self = Self(term, BTreeMap::new());
        }
        let seen = self.1.entry(proposer).or_default();
        seen.insert(request) && (seen.len() <= FORWARDED_MAX || seen.pop_first() != Some(request))
    }
}
