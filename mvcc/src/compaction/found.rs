//! The compacted records that the search of the index has found, which saves the scan a lookup for
//! each record that it reads.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;

use crate::index::RecordPos;

/// A sorted list from each step of the search. Sorting all of them at once would take too long for
/// one step.
#[derive(Clone, Debug, Default)]
pub(crate) struct Found {
    lists: Vec<Box<[RecordPos]>>,
    pub(crate) len: u64,
}

impl Found {
    pub(crate) fn push(&mut self, sorted: Vec<RecordPos>) {
        self.len += sorted.len() as u64;
        self.lists.push(sorted.into());
    }

    /// The records from `first` on, in ascending order.
    pub(super) fn from(&self, first: RecordPos) -> impl Iterator<Item = RecordPos> {
        let rests = self.lists.iter().map(|list| &list[list.partition_point(|pos| *pos < first)..]);
        let mut heads: BinaryHeap<_> = rests.filter_map(head).collect();
        std::iter::from_fn(move || {
            let mut lowest = heads.peek_mut()?;
            let Reverse((pos, rest)) = *lowest;
            match head(rest) {
                Some(next) => *lowest = next,
                None => _ = PeekMut::pop(lowest),
            }
            Some(pos)
        })
    }
}

fn head(list: &[RecordPos]) -> Option<Reverse<(RecordPos, &[RecordPos])>> {
    list.split_first().map(|(first, rest)| Reverse((*first, rest)))
}
