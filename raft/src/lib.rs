//! Raft consensus as a sans-I/O state machine: no clock, socket, file, thread or async runtime.
//!
//! A [`Raft`] accepts one [`RaftInput`] at a time and returns a [`RaftOutput`]: data to persist,
//! messages to send, entries to apply. The code that uses this crate, the *driver*, performs that
//! work and reports the results as further inputs. The same seed and inputs always give the same
//! outputs, which makes deterministic simulation possible.
//!
//! **To build a service, enable the feature `storage`, and start with `storage::Driver`.** The rest
//! of this page is for those who write a driver of their own.
//!
//! # Design
//!
//! [`Raft`], also called the *core*, is one member of a cluster. The module `raft` dispatches
//! inputs, and `take` collects outputs. `protocol` implements the Raft paper and Diego Ongaro's
//! dissertation, and `extensions` has this crate's optional additions.
//!
//! These modules share a few independent data structures. `log` keeps the newest entries in memory,
//! and only the terms of older ones (`terms`). `apply_queue` returns each committed entry to the
//! driver exactly once. `progress` tracks one follower for the leader. `quorum` computes
//! majorities. A single voter follows the same rules as any other cluster.
//!
//! This crate differs from the paper in two ways. First, a configuration change takes effect when
//! it is *applied*, not when it is appended, because the state machine may reject it; `membership`
//! explains why quorums still overlap. Second, persistence is asynchronous: a leader replicates
//! entries while writing them to its own disk. An entry may therefore be committed, and even
//! applied, before it is on the leader's disk.
//!
//! # The driver's loop
//!
//! ```
//! use revd_raft::*;
//!
//! // What survives a restart: term and vote, the log, and what the state machine has applied.
//! let (mut hard_state, mut log) = (HardState::default(), Vec::new());
//! let mut applied = Vec::new();
//!
//! let config = Config::new(NodeId(1));
//! let members = Configuration::single_voter(NodeId(1));
//! let initial = InitialState::new(&config, hard_state, Position::default(), members);
//! let mut raft = Raft::new(config, initial, 42)?;
//!
//! raft.handle(RaftInput::Campaign)?; // A single voter need not wait for the election timeout.
//! for turn in 0..5 {
//!     if raft.status().role == Role::Leader {
//!         raft.propose(format!("put {turn}").into())?;
//!     }
//!     let output = raft.take_output();
//!     if let Some(persist) = output.persist {
//!         hard_state = persist.hard_state.unwrap_or(hard_state); // … synced first,
//!         log.extend(persist.entries); // … then appended and synced.
//!         raft.handle(RaftInput::Persisted(persist.number))?;
//!     }
//!     for entry in output.committed {
//!         raft.handle(RaftInput::Applied(entry.index))?;
//!         applied.push(entry);
//!     }
//! }
//! assert_eq!(hard_state, HardState { term: Term(1), vote: Some(NodeId(1)) });
//! assert_eq!(applied[0].kind, EntryKind::Empty); // The leader's first entry.
//! assert_eq!(applied[1].data, "put 1");
//! assert_eq!(applied, log[..applied.len()]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! The driver may pass in any number of inputs before the next [`Raft::take_output`], which returns
//! all their results at once. This gives group commit: all proposals that arrive during one persist
//! share the next one.
//!
//! # Outputs and the inputs that complete them
//!
//! | output | the driver | input |
//! | --- | --- | --- |
//! | [`RaftOutput::persist`] | makes its parts durable, in order | [`RaftInput::Persisted`] |
//! | [`RaftOutput::committed`] | applies the entries, in order | [`RaftInput::Applied`] |
//! | … the last may be a configuration change | calls [`Raft::apply_change`] | or [applied], [rejected] |
//! | [`RaftOutput::fetches`] | reads old entries from the log | [`RaftInput::Fetched`] |
//! | [`RaftOutput::reads`] | serves each read once its index is applied | |
//! | [`RaftOutput::reads_failed`] | retries, or fails the client's request | |
//! | [`RaftOutput::messages`] | sends them | [`RaftInput::Message`] at the receiver |
//! | [`RaftOutput::snapshots`] | sends a snapshot to a member | [`RaftInput::SnapshotReport`] |
//! | [`RaftOutput::install`] | replaces its state and log with a snapshot | [installed], [failed] |
//! | [`RaftOutput::role`] | learns of a new term, role or leader | |
//!
//! [applied]: RaftInput::ConfigurationApplied
//! [rejected]: RaftInput::ConfigurationRejected
//! [installed]: RaftInput::Installed
//! [failed]: RaftInput::InstallFailed
//!
//! The driver initiates the other inputs: [`RaftInput::Tick`] at a fixed interval,
//! [`Raft::propose`] and [`RaftInput::Read`] for clients, [`RaftInput::Checkpointed`] when it
//! compacts the log, [`RaftInput::Transfer`] for a leadership transfer, and
//! [`RaftInput::LeaderLost`] and [`RaftInput::Unreachable`] when a connection fails.
//!
//! Messages and persistent state have stable encodings, specified in `FORMAT.md`:
//! [`RaftMessage::encode`], [`Entry::encode`], [`HardState::encode`], [`ConfChange::encode`] and
//! [`Configuration::encode`], each with a matching `decode`.
//!
//! # Durability contract
//!
//! 1. The driver makes the parts of a [`Persist`] durable in order: first the hard state, then the
//!    log changes. When all of it is durable, it reports [`RaftInput::Persisted`]. At most one
//!    persist is outstanding at a time. If a persist fails, the driver must stop the member: after
//!    a failed sync the disk may have lost data that the member has acknowledged.
//! 2. All other parts of an output may be processed at once, even during a persist. The core itself
//!    holds back everything that depends on durability: its votes, its acknowledgements, and
//!    counting itself towards a majority.
//! 3. A checkpoint of the state machine must not get ahead of the durable log, which ends at
//!    [`Status::persisted`]. (The disk may hold further entries that are about to be truncated.)
//!    Entries may be compacted only when a checkpoint covers them. The next start then finds what
//!    [`Raft::new`] requires: a log that reaches the applied position and agrees with it, and a
//!    term at least as high as the log's.
//! 4. The commit index is not stored. A restarted member relearns it from the leader, from the
//!    responses to its own campaign, or at the latest from the first entry of a new term. In one
//!    case the log itself proves that an entry was committed: a configuration change that is
//!    followed by another one, because a leader appends a change only after the previous one is
//!    committed. The earlier change is treated as committed at startup.
//! 5. To install a snapshot, the driver makes it durable, and then empties the log. After a crash
//!    between the two, the log lacks the snapshot's last entry, or has it with another term. The
//!    driver must then empty the log before it starts the member.
//!
//! # Limits and backpressure
//!
//! Each of these is bounded:
//! - uncommitted proposals ([`Config::max_uncommitted_bytes`]; further ones are rejected with
//!   [`RaftError::Full`]);
//! - proposals not yet on the leader's own disk, committed or not (8 times that limit);
//! - committed entries that are not applied yet ([`Config::max_committed_bytes`]);
//! - pending reads ([`Config::max_reads`]);
//! - durable entries in memory ([`Config::tail_bytes`]);
//! - data in flight to each follower ([`Config::max_inflight_appends`],
//!   [`Config::max_inflight_bytes`], and one snapshot).
//!
//! No call blocks on a disk. The driver fetches entries that are no longer in memory while the
//! member keeps running.
//!
//! # Invalid input
//!
//! Data from a peer or a disk never makes [`Raft::handle`] panic. If it returns [`RaftError`], the
//! member's state is unchanged, with one exception: it may have learned the term of a rejected
//! message, and that the sender is alive. The member can continue unless [`RaftError::is_fatal`].
//! Assertions guard only the core's own invariants, which
//! [`Raft`] lists.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

// The interface for the driver.
mod config;
mod entry;
mod number;

mod input;
mod message;
mod output;

mod configuration;
mod error;
mod format;
mod initial_state;
mod status;

#[cfg(feature = "storage")]
pub mod storage;

// The implementation: the member, the protocol, and supporting data structures.
mod raft;
mod take;

mod extensions;
mod protocol;

mod apply_queue;
mod log;
mod nonce;
mod pool;
mod progress;
mod quorum;
mod rng;
mod terms;

#[cfg_attr(not(feature = "planted-bugs"), allow(dead_code, reason = "only that feature uses it"))]
mod planted;

#[cfg(feature = "planted-bugs")]
mod normalize;

/// The type of payloads and of decoder input. `Vec<u8>` and `&'static str` convert into it.
pub use bytes::Bytes;

pub use config::Config;
pub use configuration::{ChangeStep, ConfChange, Configuration};
pub use entry::{Entry, EntryKind};
pub use error::{ChangeError, ConfigError, DecodeError, FormatError, RaftError, StartError};
pub use initial_state::InitialState;
pub use input::{Fetched, RaftInput, SnapshotOutcome};
pub use message::{ForwardedProposal, RaftMessage, Rpc};
pub use number::{FetchNumber, Index, NodeId, PersistNumber, Position, ReadId, Term};
pub use output::{
    Fetch, HardState, Install, Persist, RaftOutput, ReadReady, Role, RoleChange, SnapshotRequest,
};
#[cfg(feature = "planted-bugs")]
pub use planted::{Bug, without_asserts};
pub use raft::Raft;
pub use status::{PeerStatus, ProgressState, Stats, Status};

#[cfg(all(doctest, feature = "storage"))]
#[doc = include_str!("../README.md")]
struct Readme;
