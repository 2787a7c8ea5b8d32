//! A bounded queue of password checks that is fair to connections and to user names.
//!
//! The queue picks the next check by alternating between two round-robin orders: one over the
//! connections with waiting checks, and one over the user names. So a flood on one connection, or
//! against one user name from many connections, delays another client by only a few checks. When
//! the queue is full, it rejects a check of the requester that has the most checks waiting. That
//! need not be the check that has just arrived, so a flood does not lock other clients out.

use std::collections::{BTreeMap, HashMap};

/// The connection and user name that a check is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Requester {
    pub(super) connection: u64,
    /// A keyed hash of the claimed user name.
    pub(super) name: u64,
}

/// The waiting checks of one connection or one user name.
#[derive(Debug)]
struct Flow {
    waiting: usize,
    /// When the flow was created or last served. The flow with the lowest value is next.
    since: u64,
}

#[derive(Debug)]
pub(super) struct FairQueue<T> {
    capacity: usize,
    /// By ticket, which is the order of arrival.
    waiting: BTreeMap<u64, (Requester, T)>,
    connections: HashMap<u64, Flow>,
    names: HashMap<u64, Flow>,
    /// A logical clock that ticks on each push and pop.
    clock: u64,
    is_by_name: bool,
}

impl<T> FairQueue<T> {
    pub(super) fn new(capacity: usize) -> Self {
        let (waiting, connections, names) = Default::default();
        Self { capacity, waiting, connections, names, clock: 0, is_by_name: false }
    }

    /// Adds an item and returns its ticket. If the queue overflows, drops the newest item among
    /// those whose connection and name have the most items.
    pub(super) fn push(&mut self, requester: Requester, item: T) -> u64 {
        self.clock += 1;
        let ticket = self.clock;
        for (flows, id) in self.flows_mut(requester) {
            flows.entry(id).or_insert(Flow { waiting: 0, since: ticket }).waiting += 1;
        }
        self.waiting.insert(ticket, (requester, item));
        if self.waiting.len() > self.capacity {
            let loads = self.flows().map(|(ticket, a, b)| (a.waiting + b.waiting, ticket));
            let (_, heaviest) = loads.max().expect("an item was just added");
            self.remove(heaviest);
        }
        ticket
    }

    /// Removes the next item. The linear scan is cheap compared with one bcrypt hash.
    pub(super) fn pop(&mut self) -> Option<T> {
        let order = self.flows().map(|(ticket, connection, name)| match self.is_by_name {
            true => (name.since, connection.since, ticket),
            false => (connection.since, name.since, ticket),
        });
        let (_, _, ticket) = order.min()?;
        self.is_by_name = !self.is_by_name;
        self.clock += 1;
        let (requester, now) = (self.waiting[&ticket].0, self.clock);
        for (flows, id) in self.flows_mut(requester) {
            flows.entry(id).and_modify(|flow| flow.since = now);
        }
        self.remove(ticket)
    }

    /// Removes an item, if it is still queued.
    pub(super) fn remove(&mut self, ticket: u64) -> Option<T> {
        let (requester, item) = self.waiting.remove(&ticket)?;
        for (flows, id) in self.flows_mut(requester) {
            let flow = flows
                .get_mut(&id)
                .expect("the connection and the user of a queued check both have an entry");
            flow.waiting -= 1;
            if flow.waiting == 0 {
                flows.remove(&id);
            }
        }
        Some(item)
    }

    /// The ticket of each item, with the flows of its connection and its name.
    fn flows(&self) -> impl Iterator<Item = (u64, &Flow, &Flow)> {
        self.waiting.iter().map(|(ticket, (requester, _))| {
            (*ticket, &self.connections[&requester.connection], &self.names[&requester.name])
        })
    }

    fn flows_mut(&mut self, requester: Requester) -> [(&mut HashMap<u64, Flow>, u64); 2] {
        [(&mut self.connections, requester.connection), (&mut self.names, requester.name)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CAPACITY: usize = 32;

    /// The connection and name of the n-th check of a flood.
    type Source = fn(u64) -> (u64, u64);

    #[test]
    fn a_flood_neither_rejects_another_client_nor_delays_it_by_more_than_three_checks() {
        let floods: [(&str, Source, (u64, u64)); 5] = [
            ("one connection, one name", |_| (1, 1), (0, 0)),
            ("one connection, the name of the victim", |_| (1, 1), (0, 1)),
            ("one connection that the victim shares", |_| (1, 1), (1, 0)),
            ("one connection, many names", |n| (1, n), (0, 0)),
            ("many connections, one name", |n| (n, 1), (0, 0)),
        ];
        let requester = |(connection, name)| Requester { connection, name };
        for (flood, source, victim) in floods {
            let mut queue = FairQueue::new(CAPACITY);
            let mut sent = 1..;
            let mut send = |queue: &mut FairQueue<bool>| {
                for number in sent.by_ref().take(2 * CAPACITY) {
                    queue.push(requester(source(number)), false);
                }
                assert_eq!(queue.waiting.len(), CAPACITY);
            };
            send(&mut queue);
            queue.push(requester(victim), true);
            let is_served = (0..4).any(|_| {
                send(&mut queue);
                queue.pop() == Some(true)
            });
            assert!(is_served, "{flood}");
        }
    }

    #[test]
    fn the_checks_of_one_client_keep_their_order_and_leave_nothing_behind() {
        let mut queue = FairQueue::new(3);
        let requester = Requester { connection: 1, name: 1 };
        let tickets: Vec<u64> = (0..4).map(|item| queue.push(requester, item)).collect();
        assert_eq!(queue.remove(tickets[3]), None, "the newest was rejected");
        assert_eq!(queue.remove(tickets[1]), Some(1));
        assert_eq!([queue.pop(), queue.pop(), queue.pop()], [Some(0), Some(2), None]);
        assert!(queue.connections.is_empty() && queue.names.is_empty());
    }
}
