//! One member of a replicated key-value store as a sans-I/O state machine. It owns no thread, opens
//! no socket and reads no clock, so revd's server and its simulation run the same code.
//!
//! # The event loop
//!
//! `event_loop` makes all of a member's decisions. Its *host* has the clock, the threads and the
//! network, and decides nothing. In each *iteration*, the loop takes all waiting requests, passes
//! them through three objects, and tells the host what to write, send and respond:
//!
//! ```text
//!            calls, messages, results of jobs
//!   host ───────────────────────────────────────► event loop
//!     ▲                                               │ proposals
//!     │ entries to persist, messages                  ▼
//!     ├────────────────────────────────────────── Consensus ◄──────────┐
//!     │                                               │ committed      │ expiries
//!     │ responses, checkpoints, sweeps                ▼ entries        │
//!     └─────────────────────────────────────────── Machine ────────► Lessor
//!                                                            leases
//! ```
//!
//! * [`Consensus`] is Raft with its log.
//! * [`Machine`] applies committed entries to the keys, leases, users, members and alarms. They are
//!   stored in the *tree*, a copy-on-write B+tree that a *checkpoint* makes durable up to an entry.
//! * [`Lessor`] has the deadlines of the leases.
//!
//! Work that blocks is a [`Job`]. The host runs it on any thread, and returns its [`JobDone`] as a
//! request. To follow a put, read the numbered steps in `event_loop/iteration.rs`.
//!
//! # Layers
//!
//! A module imports only those that follow it here. `cargo xtask tidy` checks that.
//!
//! | modules | purpose |
//! |---|---|
//! | `event_loop` | connects all others |
//! | `self_managed`, `recovery` | prepare a data directory, and open it |
//! | `auto_compaction`, `space`, `health`, `identity`, `lease` | decide what the loop does unasked |
//! | `state` | applies entries |
//! | `consensus` | commits entries |
//! | `job`, `peer_recovery`, `set_aside`, `snapshot`, `raft_log` | read and write files |
//! | `error`, `corruption_check`, `checkpoint_meta`, `term_history` | what those exchange |
//! | `command` | the entries, and their encoding |
//! | `migration`, `v2`, `auth`, `tenancy` | parts of the state, with their own commands |
//! | `changes`, `time`, `planted` | basic types, and bugs that the simulation must find |
//!
//! This crate uses etcd's protobuf messages, but neither gRPC nor HTTP.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod auth;
mod auto_compaction;
mod changes;
pub mod checkpoint_meta;
pub mod command;
pub mod consensus;
pub mod corruption_check;
pub mod error;
#[allow(missing_docs, reason = "the names of most events and their fields say it all")]
pub mod event_loop;
pub mod health;
pub mod identity;
pub mod job;
pub mod lease;
pub mod migration;
pub mod peer_recovery;
mod planted;
pub mod raft_log;
pub mod recovery;
pub mod self_managed;
pub mod set_aside;
pub mod snapshot;
mod space;
pub mod state;
pub mod tenancy;
pub mod term_history;
mod time;
pub mod v2;

pub use self::{
    auth::{Auth, PublishedPermissions},
    auto_compaction::{AutoCompaction, Retain},
    checkpoint_meta::CheckpointMeta,
    command::caller::Caller,
    command::cluster::DowngradeChange,
    command::entry::{self, Author, DecodedEntry, EntryError},
    command::{
        Alarm, AlarmAction, AlarmType, Applied, Command, CommandType, Membership, Rejected,
        RequestId, Response,
    },
    consensus::proposals::{LostProposal, Proposals},
    consensus::reads::Reads,
    consensus::single_member::SingleMemberReads,
    consensus::{Committed, Consensus, Output, Retention},
    error::{FORCE_AS_LAST_RESORT, RESTORE_OR_SALVAGE},
    error::{Fatal, OpenError},
    job::{Job, JobDone, JobQueue, LogDone, Prepared, Purge, TreeDone},
    lease::leader::{Leases, NotLeader, Renewed},
    lease::lessor::{self, Due, Lessor, Renewal},
    lease::trust::RevocationDelay,
    migration::state::{MigrationPhase, MigrationState},
    migration::step::Follow,
    peer_recovery::Lost,
    raft_log::store::LogStore,
    raft_log::vote::Identity,
    recovery::import::{Beginning, NewMember},
    recovery::recover::{self, Opened, Report, Settings},
    recovery::salvage::{Salvaged, quarantined_files, salvage, salvaged_members, table_contents},
    snapshot::{Incoming, Installation, Installed, Outgoing, ReceiveError, Received, TreeFile},
    space::{policy::Shortage, reserve_file::ReserveFile, retrying_disk::RetryingDisk},
    state::apply::Demand,
    state::machine::{Applications, ApplyResult, LeaseChange, Machine, Reconfigured},
    state::members::{Member, Members},
    state::prefetch::PrefetchJob,
    state::responses::BatchReads,
    state::{
        backup::{self, Backup},
        journal,
        prefetch::run_prefetch,
    },
    time::Now,
};

#[cfg(feature = "planted-bugs")]
pub use planted::{Bug, with_bug};
