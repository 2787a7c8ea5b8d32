//! The apply queue: returns committed entries to the application (the *driver*) exactly once, in
//! order, within a byte limit. After a configuration change the queue pauses until the driver
//! reports that it has applied or rejected the change.
//!
//! Entries that are no longer in memory are fetched one batch ahead of the batch being applied.

use std::collections::VecDeque;

use crate::entry::{Entry, EntryKind};
use crate::error::RaftError;
use crate::input::Fetched;
use crate::log::Log;
use crate::number::{FetchNumber, Index};
use crate::output::Fetch;
use crate::planted::invariant;

#[derive(Clone, Debug)]
#[cfg_attr(feature = "planted-bugs", derive(Hash))]
pub(crate) struct ApplyQueue {
    /// The last applied entry.
    applied: Index,
    /// The last entry returned to the driver.
    handed_out: Index,
    /// Batches that were returned but not applied yet: the last index and size of each.
    in_flight: VecDeque<(Index, usize)>,
    /// The total size of these batches.
    in_flight_bytes: usize,
    /// A configuration change that was returned, and whose result the driver has not reported yet.
    pending_change: Option<Index>,
    /// Fetched entries to return next, starting right after `handed_out`.
    fetched: VecDeque<Entry>,
    /// The outstanding fetch.
    fetching: Option<Fetch>,
    max_bytes: usize,
}

impl ApplyQueue {
    pub(crate) fn new(applied: Index, max_bytes: usize) -> ApplyQueue {
        ApplyQueue {
            applied,
            handed_out: applied,
            in_flight: VecDeque::new(),
            in_flight_bytes: 0,
            pending_change: None,
            fetched: VecDeque::new(),
            fetching: None,
            max_bytes,
        }
    }

    pub(crate) fn applied(&self) -> Index {
        self.applied
    }

    pub(crate) fn handed_out(&self) -> Index {
        self.handed_out
    }

    /// Fills the empty `batch` with the next entries up to `commit`, if any may be returned.
    pub(crate) fn take(&mut self, log: &Log, commit: Index, batch: &mut Vec<Entry>) {
        if self.handed_out >= commit || self.pending_change.is_some() {
            return;
        }
        let bytes = if self.fetched.is_empty() {
            let due = usize::try_from(commit.0 - self.handed_out.0).unwrap_or(usize::MAX);
            let entries = || log.in_memory(self.handed_out.next()).map(|entries| entries.take(due));
            let Some(ahead) = entries() else { return };
            let (count, bytes) = self.batch_size(ahead);
            // Count first, so that the batch is allocated only once.
            batch.reserve_exact(count);
            batch.extend(entries().into_iter().flatten().take(count).cloned());
            bytes
        } else {
            let (count, bytes) = self.batch_size(self.fetched.iter());
            batch.extend(self.fetched.drain(..count));
            bytes
        };
        self.hand_out(batch, bytes, commit);
    }

    /// Returns the number and total size of the `entries` that fit in the next batch. A batch ends
    /// after a configuration change. If nothing is in flight, one entry of any size fits.
    fn batch_size<'a>(&self, entries: impl Iterator<Item = &'a Entry>) -> (usize, usize) {
        let allowed = self.max_bytes.saturating_sub(self.in_flight_bytes);
        let (mut count, mut bytes) = (0, 0);
        for entry in entries {
            let one_at_any_size = count == 0 && self.in_flight.is_empty();
            if entry.bytes() > allowed.saturating_sub(bytes) && !one_at_any_size {
                break;
            }
            count += 1;
            bytes += entry.bytes();
            if entry.kind == EntryKind::Configuration {
                break;
            }
        }
        (count, bytes)
    }

    fn hand_out(&mut self, batch: &[Entry], bytes: usize, commit: Index) {
        let (Some(first), Some(last)) = (batch.first(), batch.last()) else { return };
        let (handed_out, index) = (self.handed_out, first.index);
        invariant!(
            index == handed_out.next(),
            "entries must be applied consecutively, but entry {index} follows {handed_out}"
        );
        invariant!(last.index <= commit, "entry {} is past commit index {commit}", last.index);
        self.handed_out = last.index;
        self.in_flight.push_back((last.index, bytes));
        self.in_flight_bytes += bytes;
        self.pending_change = (last.kind == EntryKind::Configuration).then_some(last.index);
    }

    /// Starts a fetch for the next entries, if they are no longer in memory and not being fetched
    /// yet.
    pub(crate) fn fetch(&mut self, log: &Log, commit: Index, number: FetchNumber) -> Option<Fetch> {
        let (first, tail) = (self.handed_out.next(), log.tail_first());
        let wanted = first <= commit && first < tail;
        if !wanted || self.fetching.is_some() || !self.fetched.is_empty() {
            return None;
        }
        let last = commit.min(tail.previous());
        self.fetching = Some(Fetch { number, first, last, max_bytes: self.max_bytes });
        self.fetching
    }

    /// Handles a fetch response. Returns false if the fetch was not issued by this queue.
    pub(crate) fn fetched(&mut self, fetched: &mut Fetched, log: &Log) -> Result<bool, RaftError> {
        let number = fetched.number;
        let Some(fetch) = self.fetching.filter(|fetch| fetch.number == number) else {
            return Ok(false);
        };
        fetch.check(&fetched.entries, log)?;
        if fetched.entries.is_empty() {
            return Err(RaftError::WrongEntries { number, expected: fetch.first, found: None });
        }
        self.fetched = std::mem::take(&mut fetched.entries).into();
        self.fetching = None;
        Ok(true)
    }

    /// Restarts the queue after a snapshot has replaced all entries up to `index`.
    pub(crate) fn reset(&mut self, index: Index) {
        *self = ApplyQueue::new(index, self.max_bytes);
    }

    /// Whether all returned entries have been applied and no fetch is outstanding.
    pub(crate) fn is_idle(&self) -> bool {
        self.applied == self.handed_out && self.fetching.is_none()
    }

    /// Records that the state machine has applied all entries up to `index`.
    pub(crate) fn applied_to(&mut self, index: Index) -> Result<(), RaftError> {
        let to = self.pending_change.map_or(self.handed_out, Index::previous);
        if index < self.applied || index > to {
            return Err(RaftError::NotHandedOut { found: index, from: self.applied, to });
        }
        self.applied = index;
        while let Some(&(last, bytes)) = self.in_flight.front() {
            if last > index {
                break;
            }
            self.in_flight_bytes -= bytes;
            self.in_flight.pop_front();
        }
        Ok(())
    }

    /// Checks that `index` is the pending configuration change.
    pub(crate) fn check_pending_change(&self, index: Index) -> Result<(), RaftError> {
        if self.pending_change == Some(index) {
            return Ok(());
        }
        Err(RaftError::NotChanging { waiting: self.pending_change, found: index })
    }

    /// Records that the driver has applied or rejected the configuration change at `index`.
    pub(crate) fn finish_change(&mut self, index: Index) -> Result<(), RaftError> {
        self.check_pending_change(index)?;
        self.pending_change = None;
        self.applied_to(index)
    }
}

impl Fetch {
    /// Checks that `entries` are the requested entries, or a prefix of them.
    pub(crate) fn check(&self, entries: &[Entry], log: &Log) -> Result<(), RaftError> {
        let mut expected = self.first;
        for entry in entries {
            let fits = expected <= self.last
                && entry.index == expected
                && log.term(expected).is_none_or(|term| term == entry.term);
            if !fits {
                let found = Some(entry.position());
                return Err(RaftError::WrongEntries { number: self.number, expected, found });
            }
            expected = expected.next();
        }
        Ok(())
    }
}
