//! The hub's index of watchers: it finds those that want a change, and visits no other.

use std::sync::Arc;

use super::key_index::KeyIndex;
use super::mailbox::Mailbox;
use super::slots::Serial;
use super::topic::Topic;
use super::watchers::WatcherHandle;
use crate::events::Change;
use crate::work;

/// A watcher from the writer's point of view.
#[derive(Debug)]
pub(super) struct Subscriber {
    pub(super) mailbox: Arc<Mailbox>,
    pub(super) handle: WatcherHandle,
    pub(super) serial: u64,
}

impl Serial for Subscriber {
    fn serial(&self) -> u64 {
        self.serial
    }
}

/// One index for each filter, by `no_put` and then by `no_delete`.
#[derive(Debug)]
pub(super) struct Subscribers([[KeyIndex<Subscriber>; 2]; 2]);

impl Subscribers {
    pub(super) fn new() -> Self {
        Self([(); 2].map(|()| [KeyIndex::new(), KeyIndex::new()]))
    }

    pub(super) fn len(&self) -> usize {
        self.0.iter().flatten().map(KeyIndex::len).sum()
    }

    /// Calls `visit` with every subscriber that wants the change, in no particular order.
    pub(super) fn visit<'a>(&'a self, change: &Change, visit: &mut dyn FnMut(&'a Subscriber)) {
        work::add(1);
        let filtered = if change.is_put { &self.0[0][1] } else { &self.0[1][0] };
        for index in [&self.0[0][0], filtered] {
            index.visit(&change.kv.key, visit);
        }
    }

    pub(super) fn insert(&mut self, topic: &Topic, subscriber: Subscriber) {
        self.index(topic).insert(&topic.span, subscriber);
    }

    pub(super) fn remove(&mut self, topic: &Topic, serial: u64) {
        self.index(topic).remove(&topic.span, serial);
    }

    fn index(&mut self, topic: &Topic) -> &mut KeyIndex<Subscriber> {
        &mut self.0[usize::from(topic.filter.no_put)][usize::from(topic.filter.no_delete)]
    }
}
