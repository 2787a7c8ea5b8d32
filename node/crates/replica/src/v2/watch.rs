//! Watches on the v2 store, and the event history from which they can start.
//!
//! A watcher buffers only its next event. When that one is consumed, the following one is looked up
//! in the history. A slow watcher therefore needs no more memory than a fast one, and is closed
//! once events that it may have missed are evicted from the history.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;

use super::{Event, Path};

/// What to watch.
#[derive(Clone, Debug, Default)]
pub struct WatchOptions {
    /// The watched path.
    pub path: Path,
    /// Whether to include changes to descendants.
    pub is_recursive: bool,
    /// The index from which to report events; 0 for the next change.
    pub from: u64,
    /// Whether to continue after the first event.
    pub is_stream: bool,
}

/// The registry of watchers, with the event history.
#[derive(Debug, Default)]
pub(super) struct Hub {
    /// Sorted by index.
    history: VecDeque<Arc<Event>>,
    /// The last index evicted from the history.
    cleared: u64,
    /// The watchers, keyed by path and a unique number.
    watchers: BTreeMap<(Path, u64), Watcher>,
    next_number: u64,
}

#[derive(Debug)]
struct Watcher {
    options: WatchOptions,
    /// The next event to deliver.
    found: Option<Arc<Event>>,
    waker: Option<Waker>,
}

impl Hub {
    /// Registers a watcher. The error is the oldest index that the history still covers.
    fn watch(&mut self, options: WatchOptions) -> Result<(Path, u64), u64> {
        let found = match options.from {
            0 => None,
            from if from <= self.cleared => return Err(self.cleared + 1),
            from => self.first(&options, from),
        };
        self.next_number += 1;
        let key = (options.path.clone(), self.next_number);
        self.watchers.insert(key.clone(), Watcher { options, found, waker: None });
        Ok(key)
    }

    /// The first matching event in the history at or after index `from`.
    fn first(&self, options: &WatchOptions, from: u64) -> Option<Arc<Event>> {
        let begin = self.history.partition_point(|event| event.index() < from);
        let concerns = |event: &&Arc<Event>| event.concerns(&options.path, options.is_recursive);
        self.history.range(begin..).find(concerns).cloned()
    }

    /// Adds events, and evicts those up to `cleared`. Returns the tasks to wake once no lock is
    /// held.
    #[must_use]
    pub(super) fn publish(&mut self, events: Vec<Arc<Event>>, cleared: u64) -> Vec<Waker> {
        let mut woken = Vec::new();
        for event in &events {
            self.notify(event, &mut woken);
        }
        self.history.extend(events);
        self.cleared = cleared;
        let evicted = self.history.partition_point(|event| event.index() <= cleared);
        self.history.drain(..evicted);
        woken
    }

    fn notify(&mut self, event: &Arc<Event>, woken: &mut Vec<Waker>) {
        if self.watchers.is_empty() {
            return;
        }
        let changed = &event.node.path;
        for step in changed.steps() {
            for (_, watcher) in self.watchers.range_mut((step.clone(), 0)..=(step, u64::MAX)) {
                woken.extend(watcher.offer(event));
            }
        }
        let below = (Excluded((changed.clone(), u64::MAX)), Unbounded);
        for (_, watcher) in
            self.watchers.range_mut(below).take_while(|((path, _), _)| event.removes(path))
        {
            woken.extend(watcher.offer(event));
        }
    }

    /// Takes over a snapshot's history, and notifies watchers of its events after `index`.
    #[must_use]
    pub(super) fn replace_with(&mut self, other: &mut Self, index: u64) -> Vec<Waker> {
        // If the history has a gap, the watchers may have missed events.
        let mut woken = if other.cleared > index { self.end() } else { Vec::new() };
        (self.history, self.cleared) = (std::mem::take(&mut other.history), other.cleared);
        let new = self.history.partition_point(|event| event.index() <= index);
        for event in self.history.range(new..).cloned().collect::<Vec<_>>() {
            self.notify(&event, &mut woken);
        }
        woken
    }

    /// Closes all watches, so that their clients retry. A buffered event is still delivered.
    #[must_use]
    pub(super) fn end(&mut self) -> Vec<Waker> {
        let mut woken = Vec::new();
        self.watchers.retain(|_, watcher| {
            woken.extend(watcher.waker.take());
            watcher.options.is_stream = false;
            watcher.found.is_some()
        });
        woken
    }

    /// The number of watchers.
    pub(super) fn len(&self) -> usize {
        self.watchers.len()
    }

    fn poll(&mut self, key: &(Path, u64), context: &Context<'_>) -> Poll<Option<Arc<Event>>> {
        let Some(watcher) = self.watchers.get_mut(key) else { return Poll::Ready(None) };
        let Some(event) = watcher.found.take() else {
            watcher.waker = Some(context.waker().clone());
            return Poll::Pending;
        };
        let (options, next) = (watcher.options.clone(), event.index() + 1);
        if options.is_stream && next > self.cleared {
            let found = self.first(&options, next);
            let watcher = self.watchers.get_mut(key).expect("the watcher was looked up above");
            watcher.found = found;
        } else {
            self.watchers.remove(key);
        }
        Poll::Ready(Some(event))
    }
}

impl Watcher {
    /// Buffers the event if it matches and the buffer is empty. Returns the task to wake.
    fn offer(&mut self, event: &Arc<Event>) -> Option<Waker> {
        let WatchOptions { path, is_recursive, from, .. } = &self.options;
        let is_wanted = event.index() >= *from && event.concerns(path, *is_recursive);
        if self.found.is_some() || !is_wanted {
            return None;
        }
        self.found = Some(Arc::clone(event));
        self.waker.take()
    }
}

/// A watcher's event stream. Dropping it removes the watcher.
#[derive(Debug)]
pub struct Watch {
    hub: Arc<Mutex<Hub>>,
    key: (Path, u64),
    index: u64,
}

impl Watch {
    /// Starts a watch at the store's current `index`. The error is the oldest index that the
    /// history still covers.
    pub(super) fn begin(
        hub: &Arc<Mutex<Hub>>,
        options: WatchOptions,
        index: u64,
    ) -> Result<Self, u64> {
        let key = hub.lock().watch(options)?;
        Ok(Self { hub: Arc::clone(hub), key, index })
    }

    /// The store's index when the watch started.
    #[must_use]
    pub const fn index(&self) -> u64 {
        self.index
    }

    /// Closes the watch without delivering any buffered event.
    pub(super) fn end(&self) {
        self.hub.lock().watchers.remove(&self.key);
    }

    /// The next event. `None` once the watch is closed: it was for a single event, or the client
    /// must retry because the watcher was too slow or the store or the auth state was replaced.
    pub fn poll_next(&mut self, context: &Context<'_>) -> Poll<Option<Arc<Event>>> {
        self.hub.lock().poll(&self.key, context)
    }

    /// The async form of [`Watch::poll_next`].
    pub async fn next(&mut self) -> Option<Arc<Event>> {
        std::future::poll_fn(|context| self.poll_next(context)).await
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.end();
    }
}
