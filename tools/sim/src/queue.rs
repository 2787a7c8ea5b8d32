//! The event queue of a simulation, ordered by virtual time. Simultaneous events keep their
//! insertion order.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// Virtual time, in the unit of the simulation.
pub type Time = u64;

/// One incarnation of a member. Events from before a restart are ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Life {
    /// The member, counted from 0.
    pub member: usize,
    /// How often the member has been started.
    pub incarnation: u32,
}

/// The queue of events. The events are stored separately, so that the heap moves only small keys.
#[derive(Debug)]
pub struct Queue<E> {
    order: BinaryHeap<Reverse<(Time, u64, usize)>>,
    events: Vec<Option<E>>,
    free: Vec<usize>,
    arrivals: u64,
}

impl<E> Default for Queue<E> {
    fn default() -> Self {
        Queue { order: BinaryHeap::new(), events: Vec::new(), free: Vec::new(), arrivals: 0 }
    }
}

impl<E> Queue<E> {
    /// Adds an event for this time.
    pub fn push(&mut self, time: Time, event: E) {
        let slot = self.free.pop().unwrap_or(self.events.len());
        if slot == self.events.len() {
            self.events.push(Some(event));
        } else {
            self.events[slot] = Some(event);
        }
        self.arrivals += 1;
        self.order.push(Reverse((time, self.arrivals, slot)));
    }

    /// The next event, and its time.
    pub fn pop(&mut self) -> Option<(Time, E)> {
        let Reverse((time, _, slot)) = self.order.pop()?;
        self.free.push(slot);
        self.events[slot].take().map(|event| (time, event))
    }

    /// Reschedules the selected events to this time, if they are due later.
    pub fn hasten(&mut self, to: Time, is_chosen: impl Fn(&E) -> bool) {
        let mut order = std::mem::take(&mut self.order).into_vec();
        for Reverse((time, _, slot)) in &mut order {
            if self.events[*slot].as_ref().is_some_and(&is_chosen) {
                *time = to.min(*time);
            }
        }
        self.order = order.into();
    }

    /// The time of the next event.
    pub fn next_time(&self) -> Option<Time> {
        self.order.peek().map(|Reverse((time, ..))| *time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_come_by_time_and_then_in_their_order() {
        let mut queue = Queue::default();
        for (time, event) in [(5, "b"), (9, "d"), (5, "c"), (1, "a")] {
            queue.push(time, event);
        }
        assert_eq!(queue.pop(), Some((1, "a")));
        queue.push(9, "e");
        let rest: Vec<_> = std::iter::from_fn(|| queue.pop()).collect();
        assert_eq!(rest, [(5, "b"), (5, "c"), (9, "d"), (9, "e")]);
    }

    #[test]
    fn only_chosen_events_are_hastened_and_none_is_delayed() {
        let mut queue = Queue::default();
        for (time, event) in [(1, "early"), (5, "other"), (9, "late")] {
            queue.push(time, event);
        }
        queue.hasten(2, |event| *event != "other");
        let all: Vec<_> = std::iter::from_fn(|| queue.pop()).collect();
        assert_eq!(all, [(1, "early"), (2, "late"), (5, "other")]);
    }
}
