//! A vector whose clones share their memory until one of them changes.
//!
//! An `Arc<Vec<T>>` would do that too, but each lookup would follow one more pointer per node.

use std::iter::repeat_n;
use std::ops::{Deref, Range};
use std::sync::Arc;

#[derive(Clone, Debug, Default)]
pub(super) struct Buffer<T> {
    items: Arc<[T]>,
    len: usize,
}

impl<T> Deref for Buffer<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        &self.items[..self.len]
    }
}

impl<T> FromIterator<T> for Buffer<T> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        let items: Arc<[T]> = items.into_iter().collect();
        Self { len: items.len(), items }
    }
}

impl<T: Copy + Default> Buffer<T> {
    pub(super) fn with_capacity(items: &[T], capacity: usize) -> Self {
        let mut buffer: Self = repeat_n(T::default(), capacity).collect();
        buffer.len = items.len();
        Arc::get_mut(&mut buffer.items).expect("it is new")[..items.len()].copy_from_slice(items);
        buffer
    }

    /// Replaces `range` with `items`, and returns the items after them. If that needs new memory,
    /// there is space for `spare` more.
    pub(super) fn splice(&mut self, range: Range<usize>, items: &[T], spare: usize) -> &mut [T] {
        let (before, end) = (self.len, range.start + items.len());
        let len = before - range.len() + items.len();
        if len > self.items.len() || Arc::strong_count(&self.items) > 1 {
            *self = Self::with_capacity(self, before.max(len + spare));
        }
        self.len = len;
        let all = Arc::get_mut(&mut self.items).expect("nothing else refers to it");
        if range.end < before {
            all.copy_within(range.end..before, end);
        }
        all[range.start..end].copy_from_slice(items);
        &mut all[end..len]
    }

    pub(super) fn truncate(&mut self, len: usize) {
        self.len = self.len.min(len);
    }

    pub(super) fn shrink_to_fit(&mut self) {
        if self.len < self.items.len() {
            *self = Self::from(&**self);
        }
    }
}

impl<T: Copy> From<&[T]> for Buffer<T> {
    fn from(items: &[T]) -> Self {
        Self { items: items.into(), len: items.len() }
    }
}
