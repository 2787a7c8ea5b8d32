//! [`AppendOnlyVec`]: an append-only list that one writer extends while other threads read it. New
//! elements become visible to readers without any copying.
//!
//! Elements never move or change, so readers may hold references while the writer appends. Each
//! read snapshot records the length of the list at the time of the snapshot, and its readers access
//! only elements below that length.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The number of elements in the first *level*: an array that is allocated on first use, so that
/// growing moves no element. Each further level has twice as many.
const FIRST_LEVEL_LEN: usize = 8;

/// An append-only list of at most `FIRST_LEVEL_LEN * (2^LEVELS - 1)` elements.
#[derive(Debug)]
pub(crate) struct AppendOnlyVec<T, const LEVELS: usize> {
    levels: [OnceLock<Box<[OnceLock<T>]>>; LEVELS],
    len: AtomicUsize,
}

impl<T, const LEVELS: usize> AppendOnlyVec<T, LEVELS> {
    /// The maximum number of elements.
    pub(crate) const CAPACITY: usize = FIRST_LEVEL_LEN * ((1 << LEVELS) - 1);

    pub(crate) fn new() -> Self {
        AppendOnlyVec { levels: [const { OnceLock::new() }; LEVELS], len: AtomicUsize::new(0) }
    }

    /// The number of elements. Exact for the writer, a lower bound for other threads.
    pub(crate) fn len(&self) -> usize {
        self.len.load(Ordering::Acquire)
    }

    /// Appends an element. The caller must make sure that only one thread appends. If two do, this
    /// panics, so that no element is lost.
    ///
    /// # Panics
    ///
    /// If the list is full, or if two threads push at once.
    pub(crate) fn push(&self, element: T) {
        let index = self.len();
        assert!(index < Self::CAPACITY, "the append-only list is full at {index} elements");
        let (level, position) = locate(index);
        let slots = self.levels[level]
            .get_or_init(|| (0..FIRST_LEVEL_LEN << level).map(|_| OnceLock::new()).collect());
        assert!(
            slots[position].set(element).is_ok(),
            "two threads appended to the list at index {index} at the same time"
        );
        self.len.store(index + 1, Ordering::Release);
    }

    /// The element at `index`, if there is one.
    pub(crate) fn get(&self, index: usize) -> Option<&T> {
        let (level, position) = locate(index);
        self.levels.get(level)?.get()?.get(position)?.get()
    }

    /// The index of the first element, among the first `len`, for which `before` is false. `before`
    /// must be true for all elements before that one and false for all others.
    pub(crate) fn partition_point(&self, len: usize, mut before: impl FnMut(&T) -> bool) -> usize {
        let (mut low, mut high) = (0, len);
        while low < high {
            let middle = low.midpoint(high);
            match self.get(middle) {
                Some(element) if before(element) => low = middle + 1,
                _ => high = middle,
            }
        }
        low
    }

    /// The first `len` elements.
    pub(crate) fn iter(&self, len: usize) -> impl Iterator<Item = &T> {
        (0..len).map_while(|index| self.get(index))
    }
}

/// The level of the element at `index`, and the position within that level.
fn locate(index: usize) -> (usize, usize) {
    let level = ((index + FIRST_LEVEL_LEN) / FIRST_LEVEL_LEN).ilog2() as usize;
    (level, index + FIRST_LEVEL_LEN - (FIRST_LEVEL_LEN << level))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn elements_stay_where_they_were_pushed() {
        let list: AppendOnlyVec<usize, 6> = AppendOnlyVec::new();
        for index in 0..AppendOnlyVec::<usize, 6>::CAPACITY {
            assert_eq!(list.len(), index);
            assert_eq!(list.get(index), None);
            list.push(index * 3);
        }
        let len = list.len();
        assert!(list.iter(len).copied().eq((0..len).map(|index| index * 3)));
        for wanted in 0..len * 3 {
            assert_eq!(list.partition_point(len, |&x| x < wanted), wanted.div_ceil(3));
        }
    }

    #[test]
    fn a_reader_sees_complete_elements_while_the_writer_pushes() {
        let list: AppendOnlyVec<Vec<usize>, 12> = AppendOnlyVec::new();
        std::thread::scope(|scope| {
            scope.spawn(|| (0..20_000).for_each(|index| list.push(vec![index; 3])));
            scope.spawn(|| {
                while list.len() < 20_000 {
                    let len = list.len();
                    if let Some(last) = len.checked_sub(1) {
                        assert_eq!(list.get(last), Some(&vec![last; 3]));
                    }
                }
            });
        });
    }
}
