//! Lets the owner of a stream limit its queue by a memory budget that many streams share.

use std::fmt::Debug;

/// Decides whether the live events that wait in a stream's queue may take more memory.
///
/// It is called with the stream's queue locked, also on the writer's thread, so it must not block.
pub trait QueueBudget: Debug + Send {
    /// The queue is to hold `bytes` of events in total. If this returns false for a larger number
    /// than before, the events are not queued, and their watchers read them from the history. The
    /// result for a smaller number is ignored.
    fn resize(&mut self, bytes: usize) -> bool;
}
