//! Linearizable reads: calls that wait for a read index. A read at that index sees every write that
//! was acknowledged before the call (Raft dissertation, section 6.4).
//!
//! All calls that arrive before the next read index request is sent share that request. A follower
//! gets the read index from the leader. The request or its response may be lost, so requests are
//! retried. A response serves all calls that arrived before the corresponding request was sent, so
//! it does not matter which attempt succeeds, or how long it takes.

use std::collections::VecDeque;

use revd_raft::{Index, RaftError, RaftInput, ReadId, ReadReady};

use crate::consensus::Consensus;
use crate::planted::{Bug, planted};
use crate::time::Now;

/// The interval, in nanoseconds, after which a read index request is retried (500 ms, as in etcd).
pub const ASK_AGAIN: u64 = 500_000_000;

/// The calls that wait for a read index. `C` is the handle used to respond to a call. The driver
/// bounds the number of waiting calls.
#[derive(Debug)]
pub struct Reads<C> {
    /// Calls for which no read index has been requested yet.
    waiting: Vec<C>,
    /// Calls grouped by read index request, sorted by request id, with the time of the latest
    /// attempt that serves them.
    requested: VecDeque<(ReadId, Now, Vec<C>)>,
    /// Whether a request has timed out and must be retried.
    is_overdue: bool,
    /// Calls with a known read index that is not applied yet.
    known: Vec<(Index, Vec<C>)>,
    last: u64,
}

impl<C> Default for Reads<C> {
    fn default() -> Self {
        Self {
            waiting: Vec::new(),
            requested: VecDeque::new(),
            is_overdue: false,
            known: Vec::new(),
            last: 0,
        }
    }
}

impl<C> Reads<C> {
    /// Adds a call that waits for a read index.
    pub fn push(&mut self, call: C) {
        self.waiting.push(call);
    }

    /// The number of calls that are still waiting.
    pub fn held(&self) -> usize {
        let requested = self.requested.iter().map(|(.., calls)| calls.len());
        let known = self.known.iter().map(|(_, calls)| calls.len());
        self.waiting.len() + requested.chain(known).sum::<usize>()
    }

    /// Requests one read index for all waiting calls. If no leader is known, they keep waiting.
    ///
    /// # Errors
    /// Raft's reason for rejecting the request, and the affected calls.
    pub fn ask(&mut self, consensus: &mut Consensus, now: Now) -> Result<(), (RaftError, Vec<C>)> {
        if self.waiting.is_empty() && !self.is_overdue {
            return Ok(());
        }
        let calls = std::mem::take(&mut self.waiting);
        if planted(Bug::ReadByOwnCommit) {
            self.known.push((consensus.status().commit, calls));
            return Ok(());
        }
        self.last += 1;
        let id = ReadId(self.last);
        match consensus.handle(RaftInput::Read(id)) {
            Ok(()) => {
                self.is_overdue = false;
                self.requested.push_back((id, now, calls));
            }
            Err(RaftError::NoLeader) => self.waiting = calls,
            Err(error) => return Err((error, calls)),
        }
        Ok(())
    }

    /// Returns the ids of requests that have timed out. The next [`Reads::ask`] retries for their
    /// calls.
    pub fn overdue(&mut self, now: Now) -> Vec<ReadId> {
        let is_overdue = |at: &Now| at.0 + ASK_AGAIN <= now.0;
        let late = self.requested.iter_mut().filter(|(_, at, _)| is_overdue(at));
        let ids: Vec<_> = late
            .map(|(id, at, _)| {
                *at = now;
                *id
            })
            .collect();
        self.is_overdue |= !ids.is_empty();
        ids
    }

    /// Drops the calls that their clients have cancelled.
    pub fn forget(&mut self, mut is_cancelled: impl FnMut(&C) -> bool) {
        self.waiting.retain(|call| !is_cancelled(call));
        let mut are_left = |calls: &mut Vec<C>| {
            calls.retain(|call| !is_cancelled(call));
            !calls.is_empty()
        };
        self.requested.retain_mut(|(.., calls)| are_left(calls));
        self.known.retain_mut(|(_, calls)| are_left(calls));
    }

    /// Reports a read index. All calls that arrived before its request now wait until that index is
    /// applied.
    pub fn known(&mut self, read: ReadReady) {
        let calls = self.take_requested(read.id);
        if !calls.is_empty() {
            self.known.push((read.index, calls));
        }
    }

    /// Reports that a read index request has failed. Returns the calls that no later request
    /// serves; the driver must fail them or add them again.
    pub fn failed(&mut self, id: ReadId) -> Vec<C> {
        if id.0 == self.last { self.take_requested(id) } else { Vec::new() }
    }

    fn take_requested(&mut self, id: ReadId) -> Vec<C> {
        // Other callers, such as lease confirmations, use higher ids. Their requests may predate
        // these calls.
        if id.0 > self.last {
            return Vec::new();
        }
        let served = self.requested.partition_point(|(requested, ..)| *requested <= id);
        self.requested.drain(..served).flat_map(|(.., calls)| calls).collect()
    }

    /// Removes the calls that may now read from the published state.
    pub fn ready(&mut self, applied: Index) -> impl Iterator<Item = C> {
        let at_once = planted(Bug::ReadBeforeApplied);
        let ready = self.known.extract_if(.., move |(index, _)| *index <= applied || at_once);
        ready.flat_map(|(_, calls)| calls)
    }
}
