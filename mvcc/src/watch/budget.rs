//! The interface through which an application limits the queues of many watch streams with one
//! shared memory budget.

use std::any::Any;
use std::fmt::Debug;

/// The memory of a stream's queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueSize {
    /// The bytes of its events, which other queues may have too.
    pub shared: usize,
    /// The bytes of its references to them.
    pub own: usize,
}

/// Decides whether the live events in a stream's queue may use more memory.
///
/// It is called with the stream's queue locked, including on the writer's thread, so it must not
/// block.
pub trait QueueBudget: Debug + Send {
    /// Requests that the queue have this size. If an increase is denied, the events are not queued,
    /// and their watchers read them from the history. The result is ignored for a decrease.
    fn resize(&mut self, size: QueueSize) -> bool;

    /// Counts the events of a revision. Only the first queue that gets them calls this, and the
    /// result is dropped when the last one is done with them.
    fn charge(&mut self, bytes: usize) -> Box<dyn Any + Send + Sync>;
}
