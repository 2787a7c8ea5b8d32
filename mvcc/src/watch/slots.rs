//! The list of watchers registered for one key or range. A client can create very many watchers for
//! the same key, so removing one must not scan or shift the others.

/// A value with a unique number.
pub(super) trait Serial {
    fn serial(&self) -> u64;
}

/// Values in ascending order of their serial numbers.
#[derive(Debug)]
pub(super) struct Slots<T> {
    /// A removed value leaves its serial number as a tombstone, until half of the slots are
    /// tombstones.
    slots: Vec<Result<T, u64>>,
    removed: usize,
}

impl<T> Default for Slots<T> {
    fn default() -> Self {
        Self { slots: Vec::new(), removed: 0 }
    }
}

impl<T: Serial> Slots<T> {
    pub(super) fn of(value: T) -> Self {
        Self { slots: vec![Ok(value)], removed: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        crate::work::add(self.slots.len());
        self.slots.iter().flatten()
    }

    /// The index of the first slot whose number is not below `serial`.
    fn position(&self, serial: u64) -> usize {
        let number = |slot: &Result<T, u64>| slot.as_ref().map_or_else(|gone| *gone, T::serial);
        self.slots.partition_point(|slot| number(slot) < serial)
    }

    /// Takes logarithmic time if the value has the highest number, as a new watcher does.
    pub(super) fn insert(&mut self, value: T) {
        self.slots.insert(self.position(value.serial()), Ok(value));
    }

    /// Removes the value with this number, if there is one.
    pub(super) fn remove(&mut self, serial: u64) {
        let at = self.position(serial);
        let is_wanted =
            |slot: &&mut Result<T, u64>| matches!(slot, Ok(it) if it.serial() == serial);
        let Some(slot) = self.slots.get_mut(at).filter(is_wanted) else { return };
        *slot = Err(serial);
        self.removed += 1;
        if 2 * self.removed >= self.slots.len() {
            self.slots.retain(Result::is_ok);
            self.removed = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    struct Counted<'a>(u64, &'a Cell<u64>);

    impl Serial for Counted<'_> {
        fn serial(&self) -> u64 {
            self.1.set(self.1.get() + 1);
            self.0
        }
    }

    #[test]
    fn ten_times_as_many_watchers_of_one_key_take_no_quadratic_work() {
        let [few, many] = [500, 5_000].map(|count| {
            let (looks, mut slots) = (Cell::new(0), Slots::default());
            (0..count).for_each(|serial| slots.insert(Counted(serial, &looks)));
            (0..count).step_by(2).for_each(|serial| slots.remove(serial));
            assert!(slots.iter().map(|value| value.0).eq((1..count).step_by(2)));
            (0..count).for_each(|serial| slots.remove(serial));
            assert!(slots.is_empty());
            looks.get()
        });
        assert!(many < 20 * few, "{few} and {many} comparisons");
    }
}
