//! An external merge sort of keys that have `N` numbers each.
//!
//! Entries are collected in memory. Beyond a limit they are written to a temporary file as a sorted
//! run, and the runs are merged when the entries are read.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, btree_map};

use super::spool::{Reader, Writer};
use crate::failure::Outcome;

const MEMORY_BYTES_MAX: usize = 16 << 20;
/// About what the map and the allocator need for an entry, in addition to its key.
const ENTRY_BYTES: usize = 128;
/// Limits the number of open files.
const RUNS_MAX: usize = 128;

/// A key and its numbers.
pub type Entry<const N: usize> = (Vec<u8>, [u64; N]);

/// Sorts keys that have `N` numbers each. Beyond 16 MiB, it uses temporary files.
#[derive(Default)]
pub struct Sorter<const N: usize> {
    memory: BTreeMap<Vec<u8>, [u64; N]>,
    memory_bytes: usize,
    runs: Vec<Reader>,
}

/// The entries in ascending order. A key appears once for each run that has it.
pub struct Sorted<const N: usize> {
    memory: btree_map::IntoIter<Vec<u8>, [u64; N]>,
    runs: Vec<Reader>,
    /// The next entry of each source, with the index of its run. The memory follows the last run.
    heads: BinaryHeap<Reverse<(Entry<N>, usize)>>,
}

impl<const N: usize> Sorter<N> {
    /// The numbers of a key in the current run. They start at zero.
    pub fn entry(&mut self, key: &[u8]) -> Outcome<&mut [u64; N]> {
        if self.memory_bytes > MEMORY_BYTES_MAX {
            self.spill()?;
        }
        Ok(self.memory.entry(key.to_vec()).or_insert_with(|| {
            self.memory_bytes += key.len() + ENTRY_BYTES;
            [0; N]
        }))
    }

    fn spill(&mut self) -> Outcome {
        let mut part = std::mem::take(self);
        if part.runs.len() < RUNS_MAX {
            self.runs = std::mem::take(&mut part.runs);
        }
        let (mut sorted, mut run) = (part.finish()?, Writer::new()?);
        while let Some((key, numbers)) = sorted.next_if(|_| true)? {
            run.bytes(&key)?;
            numbers.into_iter().try_for_each(|number| run.number(number))?;
        }
        self.runs.push(run.into_reader()?);
        Ok(())
    }

    /// Starts to merge the runs.
    pub fn finish(self) -> Outcome<Sorted<N>> {
        let mut sorted =
            Sorted { memory: self.memory.into_iter(), runs: self.runs, heads: BinaryHeap::new() };
        (0..=sorted.runs.len()).try_for_each(|source| sorted.advance(source))?;
        Ok(sorted)
    }
}

impl<const N: usize> Sorted<N> {
    /// The next entry, if there is one and its key is wanted.
    pub fn next_if(&mut self, wants: impl Fn(&[u8]) -> bool) -> Outcome<Option<Entry<N>>> {
        let is_wanted = self.heads.peek().is_some_and(|Reverse(((key, _), _))| wants(key));
        let head = if is_wanted { self.heads.pop() } else { None };
        let Some(Reverse((entry, source))) = head else { return Ok(None) };
        self.advance(source)?;
        Ok(Some(entry))
    }

    fn advance(&mut self, source: usize) -> Outcome {
        let Some(run) = self.runs.get_mut(source) else {
            self.heads.extend(self.memory.next().map(|entry| Reverse((entry, source))));
            return Ok(());
        };
        if !run.has_ended()? {
            let (key, mut numbers) = (run.bytes()?, [0; N]);
            for number in &mut numbers {
                *number = run.number()?;
            }
            self.heads.push(Reverse(((key, numbers), source)));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_of_many_runs_come_out_complete_and_in_order() {
        let mut sorter = Sorter::<1>::default();
        for n in 0..3000_u32 {
            sorter.entry(&(n * 7919 % 1000).to_be_bytes()).unwrap()[0] += 1;
            if n % 10 == 0 {
                sorter.spill().unwrap();
            }
            assert!(sorter.runs.len() <= RUNS_MAX);
        }
        let mut sorted = sorter.finish().unwrap();
        for key in (0..1000_u32).map(u32::to_be_bytes) {
            let entries = std::iter::from_fn(|| sorted.next_if(|next| next == key).unwrap());
            assert_eq!(entries.map(|(_, [count])| count).sum::<u64>(), 3);
        }
        assert_eq!(sorted.next_if(|_| true).unwrap(), None);
    }
}
