//! Watches: clients receive changes of the key space as they happen.
//!
//! The writer of the store publishes each batch of revisions to the [`Hub`]. A client has a
//! [`WatchStream`], which takes requests for watchers and returns responses. A watcher may start in
//! the past. Then the stream reads the history until the watcher has caught up, and continues with
//! live events. No event is missing or repeated (`mailbox` explains why).
//!
//! ```text
//! writer ──publish──► Hub ──which watchers? (key_index)──► mailbox of each stream ──┐
//!                                                          bounded queue            ▼
//! client ──create, cancel, progress──────────────────────► answers        WatchStream::poll_next
//!                                                                                   ▲
//! history of the store ──bounded chunks, on the reader's thread (catch_up)──────────┘
//! ```
//!
//! The design has three principles:
//! - **The writer never waits for a reader.** It skips a full queue. The watchers of that stream
//!   are then behind, and read the history later, at their own cost.
//! - **Each event is encoded once.** All watchers share its bytes, one version with the previous
//!   record and one without.
//! - **Everything has a limit:** the queue of each stream, in responses and bytes; and each read of
//!   the history, in revisions, bytes and records.
//!
//! The module has no clock and no transport. The caller decides when to report progress, and waits
//! with a [`std::task::Waker`], a future or a blocked thread. It also has no users, so the caller
//! checks permissions.
//!
//! **Locks, in the order in which they may be taken:** the *reader* of a stream (held for one
//! poll), the *hub* (for one batch), the *mailbox* of a stream (for a few pushes). The writer takes
//! the last two. Tasks are woken when neither is held.

mod bell;
mod budget;
mod catch_up;
mod event;
mod history;
mod hub;
mod interval_tree;
mod key_index;
mod mailbox;
mod request;
mod roster;
mod slots;
mod stream;
#[cfg(test)]
mod tests;

pub use budget::QueueBudget;
pub(crate) use history::{EventBound, History, PastEvent, Scanned};
pub use hub::{Hub, HubStats};
pub use request::{NO_WATCHER, Watch, WatchOptions, WatchOptionsError, WatchResponse};
pub use stream::WatchStream;
