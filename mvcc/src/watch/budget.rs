//! The interface through which an application limits the queues of many watch streams with one
//! shared memory budget.

use std::fmt::Debug;

/// Decides whether the live events in a stream's queue may use more memory.
///
/// It is called with the stream's queue locked, including on the writer's thread, so it must not
/// block.
pub trait QueueBudget: Debug + Send {
    /// Requests that the queue hold `bytes` of events in total. If an increase is denied, the
    /// events are not queued, and their watchers read them from the history. The result is ignored
    /// for a decrease.
    fn resize(&mut self, bytes: usize) -> bool;
}
