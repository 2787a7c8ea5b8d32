//! Decides which call of a connection sends next, and when the connection's turn is over.
//!
//! Calls that cannot send wait here, and are woken one at a time, so that free space in the send
//! buffer costs the same however many calls wait. Watches have a queue of their own, because one
//! write can give thousands of them a backlog.

use std::collections::VecDeque;
use std::task::Waker;

use revd_http2::{CallMap, forget_call};

use super::super::work;

/// After this much work in one poll of a connection, its watches wait for the next poll.
pub(super) const TURN_UNITS: u64 = 1024;

/// The kinds of calls, each of which has a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Kind {
    #[default]
    Other,
    Watch,
}

impl Kind {
    const fn opposite(self) -> Self {
        match self {
            Self::Other => Self::Watch,
            Self::Watch => Self::Other,
        }
    }
}

#[derive(Default)]
pub(super) struct SendQueue {
    /// The waiting calls, by kind. A call that is not in `wakers` has ended.
    queues: [VecDeque<u32>; 2],
    wakers: CallMap<Waker>,
    /// The call that was woken last, until the next one is chosen.
    sender: Option<(u32, Kind)>,
    /// The kind that is served first. The kinds alternate in filling the send buffer.
    first: Kind,
    /// The value of [`work::done`] at which the turn is over.
    turn_end: u64,
}

impl SendQueue {
    pub(super) fn begin_turn(&mut self) {
        self.turn_end = work::done() + TURN_UNITS;
    }

    pub(super) fn is_turn_over(&self) -> bool {
        work::done() >= self.turn_end
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queues.iter().all(VecDeque::is_empty)
    }

    /// Whether a call may produce a frame now. If not, it is queued.
    pub(super) fn admit(&mut self, call: u32, kind: Kind, has_room: bool, waker: &Waker) -> bool {
        let is_next = self.sender == Some((call, kind)) || self.queues[kind as usize].is_empty();
        if has_room && (kind == Kind::Other || is_next && !self.is_turn_over()) {
            return true;
        }
        if self.wakers.insert(call, waker.clone()).is_none() {
            self.queues[kind as usize].push_back(call);
        }
        false
    }

    /// Wakes the next call, if one can send. The caller polls it before it calls this again.
    pub(super) fn wake_next(&mut self, has_room: bool) -> bool {
        let previous = self.sender.take();
        if !has_room || self.is_turn_over() {
            self.first = previous.map_or(self.first, |(_, kind)| kind.opposite());
            return false;
        }
        self.sender = [self.first, self.first.opposite()]
            .into_iter()
            .find_map(|kind| Some((self.queues[kind as usize].pop_front()?, kind)));
        let Some((call, _)) = self.sender else { return false };
        work::add(1);
        forget_call(&mut self.wakers, call).into_iter().for_each(Waker::wake);
        true
    }

    /// Forgets a call that has ended.
    pub(super) fn forget(&mut self, call: u32) {
        forget_call(&mut self.wakers, call);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A queue of calls that have found the send buffer full.
    fn queue(calls: impl IntoIterator<Item = (u32, Kind)>) -> SendQueue {
        let mut queue = SendQueue::default();
        for (call, kind) in calls {
            assert!(!queue.admit(call, kind, false, Waker::noop()));
        }
        queue
    }

    /// One turn, in which the first call fills the send buffer and has more to send.
    fn fill_buffer(queue: &mut SendQueue) -> u32 {
        queue.begin_turn();
        assert!(queue.wake_next(true));
        let (call, kind) = queue.sender.unwrap();
        assert!(queue.admit(call, kind, true, Waker::noop()));
        assert!(!queue.admit(call, kind, false, Waker::noop()));
        assert!(!queue.wake_next(false));
        call
    }

    #[test]
    fn watches_take_turns_and_alternate_with_other_calls() {
        let mut queue = queue([1, 3, 5].map(|call| (call, Kind::Watch)));
        assert_eq!([(); 4].map(|()| fill_buffer(&mut queue)), [1, 3, 5, 1]);
        assert!(!queue.admit(7, Kind::Other, false, Waker::noop()));
        assert_eq!([(); 5].map(|()| fill_buffer(&mut queue)), [7, 3, 7, 5, 7]);
    }

    #[test]
    fn only_watches_wait_for_other_watches_and_for_the_next_turn() {
        let mut queue = queue([(1, Kind::Watch)]);
        queue.begin_turn();
        assert!(!queue.admit(3, Kind::Watch, true, Waker::noop()));
        assert!(queue.wake_next(true));
        assert!(queue.admit(1, Kind::Watch, true, Waker::noop()));
        work::add(TURN_UNITS as usize);
        assert!(!queue.admit(1, Kind::Watch, true, Waker::noop()));
        assert!(queue.admit(5, Kind::Other, true, Waker::noop()));
        assert!(!queue.wake_next(true));
    }
}
