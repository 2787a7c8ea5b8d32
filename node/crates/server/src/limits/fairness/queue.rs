//! A queue that serves each client an equal cost (self-clocked fair queueing).
//!
//! The first item of each client has a *tag*: the queue's virtual time when the item became the
//! first, plus its cost. The item with the lowest tag is next, and sets the virtual time. A client
//! thus gains nothing by queueing more items, and a cheap item overtakes expensive ones.

use std::collections::{BTreeMap, HashMap};

use super::ClientId;

/// Identifies a queued item. Tickets increase in the order of arrival.
pub(super) type Ticket = u64;

#[derive(Debug)]
pub(super) struct FairQueue<T> {
    /// Only the clients that have items.
    clients: HashMap<ClientId, Backlog<T>>,
    /// The same clients, by the tag and the ticket of their first item.
    order: BTreeMap<(u64, Ticket), ClientId>,
    virtual_time: u64,
    next_ticket: Ticket,
    len: usize,
}

#[derive(Debug)]
struct Backlog<T> {
    /// The tag of the first item, without its cost.
    start: u64,
    /// Each item with its cost.
    items: BTreeMap<Ticket, (u64, T)>,
}

impl<T> Backlog<T> {
    fn position(&self) -> Option<(u64, Ticket)> {
        self.items.first_key_value().map(|(ticket, (cost, _))| (self.start + cost, *ticket))
    }
}

impl<T> FairQueue<T> {
    pub(super) fn new() -> Self {
        let (clients, order) = Default::default();
        Self { clients, order, virtual_time: 0, next_ticket: 0, len: 0 }
    }

    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) fn has_items_of(&self, client: ClientId) -> bool {
        self.clients.contains_key(&client)
    }

    pub(super) fn push(&mut self, client: ClientId, cost: u64, item: T) -> Ticket {
        let (ticket, start) = (self.next_ticket, self.virtual_time);
        self.next_ticket += 1;
        self.len += 1;
        let backlog = self.clients.entry(client).or_insert_with(|| {
            self.order.insert((start + cost, ticket), client);
            Backlog { start, items: BTreeMap::new() }
        });
        backlog.items.insert(ticket, (cost, item));
        ticket
    }

    /// Removes the next item, and returns it with its client and its cost.
    pub(super) fn pop(&mut self) -> Option<(ClientId, u64, T)> {
        let (&(tag, ticket), &client) = self.order.first_key_value()?;
        self.virtual_time = self.virtual_time.max(tag);
        let (cost, item) = self.take(client, ticket, Some(tag))?;
        Some((client, cost, item))
    }

    /// Removes an item if it is still queued, and returns its cost. Its client is not charged.
    pub(super) fn remove(&mut self, client: ClientId, ticket: Ticket) -> Option<u64> {
        self.take(client, ticket, None).map(|(cost, _)| cost)
    }

    fn take(&mut self, client: ClientId, ticket: Ticket, start: Option<u64>) -> Option<(u64, T)> {
        let backlog = self.clients.get_mut(&client)?;
        let position = backlog.position()?;
        let taken = backlog.items.remove(&ticket)?;
        self.len -= 1;
        self.order.remove(&position);
        backlog.start = start.unwrap_or(backlog.start);
        match backlog.position() {
            Some(position) => drop(self.order.insert(position, client)),
            None => drop(self.clients.remove(&client)),
        }
        Some(taken)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(queue: &mut FairQueue<char>, name: char, cost: u64, count: usize) -> Vec<Ticket> {
        (0..count).map(|_| queue.push(ClientId(name.into()), cost, name)).collect()
    }

    fn pop(queue: &mut FairQueue<char>, count: usize) -> String {
        std::iter::from_fn(|| queue.pop()).take(count).map(|(_, _, name)| name).collect()
    }

    #[test]
    fn clients_are_served_an_equal_cost_however_much_they_queue() {
        let mut queue = FairQueue::new();
        push(&mut queue, 'a', 1, 1000);
        push(&mut queue, 'b', 1, 6);
        push(&mut queue, 'C', 3, 2);
        assert_eq!(pop(&mut queue, 16), "abababCabababCaa");
    }

    #[test]
    fn a_client_that_arrives_late_gets_no_credit_for_the_past() {
        let mut queue = FairQueue::new();
        push(&mut queue, 'a', 1, 100);
        pop(&mut queue, 50);
        push(&mut queue, 'b', 1, 100);
        assert_eq!(pop(&mut queue, 6), "ababab");
    }

    #[test]
    fn a_series_of_new_clients_does_not_starve_an_expensive_item() {
        let mut queue = FairQueue::new();
        push(&mut queue, 'X', 5, 1);
        let served = ('a'..='e').map(|name| {
            push(&mut queue, name, 1, 1);
            pop(&mut queue, 1)
        });
        assert_eq!(served.collect::<String>(), "abcdX");
    }

    #[test]
    fn removed_items_cost_their_client_nothing_and_leave_nothing_behind() {
        let mut queue = FairQueue::new();
        let cancelled = push(&mut queue, 'a', 9, 50);
        let kept = push(&mut queue, 'a', 1, 2);
        push(&mut queue, 'b', 1, 2);
        for ticket in cancelled {
            assert_eq!(queue.remove(ClientId('a'.into()), ticket), Some(9));
        }
        assert_eq!(pop(&mut queue, 9), "abab");
        assert_eq!(queue.remove(ClientId('a'.into()), kept[0]), None);
        assert!(queue.len() == 0 && queue.clients.is_empty() && queue.order.is_empty());
    }
}
