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
//! | `self_managed`, `downgrade`, `recovery` | prepare a data directory, and open it |
//! | `maintenance`, `space`, `health`, `identity`, `lease` | decide what the loop does unasked |
//! | `state` | applies entries |
//! | `consensus` | commits entries |
//! | `job`, `peer_recovery`, `snapshot`, `raft_log` | read and write files |
//! | `error`, `corruption_check`, `checkpoint_meta` | what the modules above exchange |
//! | `command` | the entries, and their encoding |
//! | `migration`, `v2`, `auth` | parts of the state, with their own commands |
//! | `changes`, `time`, `planted` | basic types, and bugs that the simulation must find |
//!
//! `compat` has the adapters for earlier releases. Nothing else uses it.
//!
//! # Supported API
//!
//! The event loop may change in any release. A program connects the objects itself, as the README
//! shows.
//!
//! | to | use |
//! |---|---|
//! | open or bootstrap a member | [`recover::open`], [`Settings`], [`Opened`] |
//! | build a proposal | [`RaftCommand`], [`RaftCommand::encode`] |
//! | run Raft | [`Consensus`], [`ConsensusOutput`] |
//! | apply committed entries | [`Machine`], [`ApplyResult`] |
//! | run blocking work | [`Job`], [`JobDone`] |
//! | track waiting writes, linearizable reads and renewals | [`Proposals`], [`Reads`], [`Leases`] |
//! | expire leases | [`Leases`], or [`Lessor`] directly |
//! | catch up a lagging follower | [`snapshot`] |
//! | handle errors | [`OpenError`], [`Fatal`], [`Rejected`] |
//!
//! Items that are hidden from this documentation are public for revd's other crates. This crate
//! uses etcd's protobuf messages, but neither gRPC nor HTTP.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

#[doc(hidden)]
pub mod auth;
mod changes;
#[doc(hidden)]
mod checkpoint_meta;
#[doc(hidden)]
pub mod command;
#[doc(hidden)]
pub mod consensus;
#[doc(hidden)]
mod corruption_check;
#[doc(hidden)]
pub mod downgrade;
#[doc(hidden)]
pub mod error;
#[doc(hidden)]
mod event_loop;
#[doc(hidden)]
pub mod health;
#[doc(hidden)]
pub mod identity;
pub mod job;
#[doc(hidden)]
pub mod lease;
#[doc(hidden)]
pub mod maintenance;
#[doc(hidden)]
pub mod migration;
#[doc(hidden)]
mod peer_recovery;
mod planted;
#[doc(hidden)]
pub mod raft_log;
#[doc(hidden)]
pub mod recovery;
#[doc(hidden)]
pub mod self_managed;
pub mod snapshot;
#[doc(hidden)]
mod space;
#[doc(hidden)]
pub mod state;
mod time;
#[doc(hidden)]
pub mod v2;

#[doc(hidden)]
mod compat;

// The supported API.
#[doc(inline)]
pub use self::{
    checkpoint_meta::CheckpointMeta,
    command::caller::Caller,
    command::entry::{self, Author, DecodedEntry, EntryError},
    command::{
        Alarm, AlarmAction, AlarmType, Applied, CommandResponse, CommandType, Membership,
        RaftCommand, Rejected, RequestId,
    },
    consensus::proposals::{LostEntry, Proposals},
    consensus::reads::Reads,
    consensus::single_member::SingleMemberReads,
    consensus::{Committed, Consensus, ConsensusOutput, Retention},
    error::{Fatal, OpenError},
    job::{Job, JobDone, JobQueue, LogDone, Prepared, TreeDone},
    lease::leader::{Leases, NotLeader, Renewed},
    lease::lessor::{self, Due, Lessor, Renewal},
    lease::trust::RevocationDelay,
    peer_recovery::Lost,
    raft_log::store::LogStore,
    raft_log::vote::Identity,
    recovery::recover::{self, Opened, Report, Settings},
    snapshot::{Incoming, Installation, Installed, Outgoing, ReceiveError, Received, TreeFile},
    state::apply::Demand,
    state::machine::{Applications, ApplyResult, LeaseChange, Machine, Reconfigured},
    state::members::{Member, Members},
    state::prefetch::PrefetchJob,
    state::responses::BatchReads,
    time::Now,
};

/// What a member has applied and the archive does not have yet.
#[doc(hidden)]
pub mod journal {
    pub use crate::state::journal::*;
}

/// What only revd's other crates use. Any release may change it.
#[doc(hidden)]
pub mod internal {
    pub use crate::error::{FORCE_AS_LAST_RESORT, RESTORE_OR_SALVAGE};
    pub use crate::event_loop::*;
    pub use crate::recovery::restored_term::{is_restored_term, restored_state};
    pub use crate::recovery::salvage::{
        Salvaged, quarantined_files, salvage, salvaged_members, table_contents,
    };
    pub use crate::space::policy::Shortage;
    pub use crate::space::reserve_file::ReserveFile;
    pub use crate::space::retrying_disk::RetryingDisk;
    pub use crate::state::prefetch::run_prefetch;
}

// For revd's other crates, and released.
#[doc(hidden)]
pub use self::{
    auth::{Auth, PublishedPermissions},
    compat::*,
    maintenance::auto_compaction::{AutoCompaction, Retain},
    migration::state::{MigrationPhase, MigrationState},
    migration::step::Follow,
    recovery::import::{Beginning, NewMember},
    state::backup::Backup,
};

#[cfg(feature = "planted-bugs")]
#[doc(hidden)]
pub use planted::{Bug, with_bug};
