//! Watches: streams that deliver changes to the key space as they happen.
//!
//! The store's writer passes (*publishes*) each batch of revisions to the [`Hub`], which
//! distributes the changes to a queue (*mailbox*) for each stream. A client has a [`WatchStream`],
//! which accepts watch requests and returns responses. As in etcd, a watcher is either *synced* and
//! receives live events, or *unsynced* and reads the history until it has caught up, for example
//! because it started in the past. No event is missed or repeated (`mailbox` explains why).
//!
//! ```text
//! writer ──publish──► Hub ──which watchers? (key_index)──► mailbox of each stream ──┐
//!                                                          bounded queue            ▼
//! client ──create, cancel, progress──────────────────────► replies        WatchStream::poll_next
//!                                                                                   ▲
//! history of the store ──bounded chunks, on the reader's thread (catch_up)──────────┘
//! ```
//!
//! The design has four principles:
//! - **Backpressure never reaches the writer.** If a stream's queue is full, or a batch is too
//!   large, the watchers become unsynced, and soon leave the writer's index. They read the history
//!   later, on their own thread.
//! - **Catching up costs a watcher's events**, and not the length of the history (`catch_up`).
//! - **A live event is encoded once.** All watchers share its bytes, in one encoding with `prev_kv`
//!   and one without. Watch coalescing ([`WatchStream::poll_coalesced`]) also merges identical
//!   responses for watchers on the same stream.
//! - **Everything is bounded:** each stream's queue, in responses and bytes; the writer's work for
//!   a batch; and each poll, in revisions, bytes and records.
//!
//! The module has no clock, transport or authorization. The caller decides when to report progress,
//! checks permissions, and waits with a [`std::task::Waker`], a future or a blocked thread.
//!
//! **Lock order:** first a stream's *reader* lock (held for one poll), then the *hub* lock (held
//! for one revision), then a stream's *mailbox* lock (held while a few responses are queued). The
//! writer takes the last two locks. Tasks are woken only when neither of those two is held.
//! The locks of listings are taken with the reader lock only.

mod budget;
mod catch_up;
mod chunk;
mod event;
mod history;
mod hub;
mod interval_tree;
mod key_index;
mod listing;
mod mailbox;
mod reader;
mod request;
mod slots;
mod stream;
mod subscribers;
#[cfg(test)]
mod tests;
mod thread_waker;
mod topic;
mod watchers;

pub use budget::{QueueBudget, QueueSize};
pub(crate) use history::{History, PastEvent, Positions, RecordSink, Selection};
#[cfg(test)]
pub(crate) use hub::LiveLimits;
pub use hub::{Hub, HubStats};
pub use request::{NO_WATCHER, Watch, WatchOptions, WatchOptionsError, WatchResponse};
pub use stream::WatchStream;
#[cfg(feature = "db")]
pub(crate) use thread_waker::ThreadWaker;
