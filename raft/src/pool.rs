//! A pool of reusable entry vectors, so that a steady load does not allocate.

use crate::entry::Entry;
use crate::message::{RaftMessage, Rpc};

/// Limits on the number of pooled vectors and on the capacity of each, so that memory allocated for
/// a burst is not retained.
const VECS_MAX: usize = 64;
const VEC_ENTRIES_MAX: usize = 4_096;

#[derive(Clone, Debug, Default)]
#[cfg_attr(feature = "planted-bugs", derive(Hash))]
pub(crate) struct VecPool {
    lists: Vec<Vec<Entry>>,
}

impl VecPool {
    /// Returns an empty vector with capacity for `count` entries.
    pub(crate) fn get(&mut self, count: usize) -> Vec<Entry> {
        let mut list = self.lists.pop().unwrap_or_default();
        list.reserve_exact(count);
        list
    }

    /// Returns a vector to the pool.
    pub(crate) fn recycle(&mut self, mut list: Vec<Entry>) {
        let fits = 0 < list.capacity() && list.capacity() <= VEC_ENTRIES_MAX;
        if fits && self.lists.len() < VECS_MAX {
            list.clear();
            self.lists.push(list);
        }
    }

    /// Returns a message's entry vector to the pool.
    pub(crate) fn recycle_message(&mut self, message: RaftMessage) {
        if let Rpc::Append { entries, .. } = message.body {
            self.recycle(entries);
        }
    }
}
