//! One member of a replicated key-value store as a sans-I/O state machine: Raft with its log, the
//! apply loop, and leases.
//!
//! A member consists of three objects. None of them owns a thread, opens a socket or reads a clock:
//!
//! * [`Consensus`]: Raft and its log. It accepts proposals, messages and ticks, and returns entries
//!   to persist, messages to send, and committed entries.
//! * [`Machine`]: the state machine. It applies committed entries to the key space, leases, members
//!   and alarms.
//! * [`Lessor`]: the lease deadlines. It accepts the time and leadership changes, and returns
//!   expiries to propose.
//!
//! The code that connects them is the *driver*. Blocking work is returned to the driver as a
//! [`Job`], and the driver feeds the result ([`JobDone`]) back. A server runs jobs on threads of
//! its choice; a deterministic simulation runs them at times chosen by its seed.
//!
//! ```text
//!              propose                committed                 results
//! API layer ───────────► Consensus ──────────────► Machine ───────────────► API layer
//!                         │     ▲                   │  │  ▲
//!                 persist │     │ persisted         │  │  │ checkpoint, compaction
//!                         ▼     │           leases  │  ▼  │
//!                          a Job                    │   a Job
//!                                                   ▼
//!                        expiries to propose ◄─── Lessor ◄─── time, leadership
//! ```
//!
//! The driver reports two things back to consensus: which entries are applied
//! ([`Consensus::applied`]), and which entries the checkpoints no longer need
//! ([`Consensus::checkpointed`]). The *tree* is the copy-on-write B-tree file that holds the state
//! machine's data, and a *checkpoint* makes it durable up to a log index.
//!
//! # Supported API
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

// The event loop, which connects all of the following.
#[doc(hidden)]
mod event_loop;

// Commands, and their encoding as log entries.
#[doc(hidden)]
pub mod command;

// Raft: pending proposals and reads, member health, and the storage for entries, term and vote.
#[doc(hidden)]
pub mod consensus;
#[doc(hidden)]
pub mod health;
#[doc(hidden)]
pub mod raft_log;

// The state machine, and the parts of the replicated state that have their own modules.
#[doc(hidden)]
pub mod auth;
#[doc(hidden)]
pub mod lease;
#[doc(hidden)]
pub mod migration;
#[doc(hidden)]
pub mod state;
#[doc(hidden)]
pub mod v2;

// Startup, recovery, snapshots and maintenance.
#[doc(hidden)]
pub mod downgrade;
#[doc(hidden)]
pub mod identity;
#[doc(hidden)]
pub mod journal;
#[doc(hidden)]
pub mod maintenance;
#[doc(hidden)]
pub mod recovery;
#[doc(hidden)]
pub mod self_managed;
pub mod snapshot;

// Shared by all of the above.
#[doc(hidden)]
pub mod error;
pub mod job;
mod planted;
#[doc(hidden)]
mod space;
mod time;

#[doc(hidden)]
mod compat;

// The supported API.
#[doc(inline)]
pub use self::{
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
    raft_log::store::LogStore,
    raft_log::vote::Identity,
    recovery::from_peers::Lost,
    recovery::recover::{self, Opened, Report, Settings},
    snapshot::{Incoming, Installation, Installed, Outgoing, ReceiveError, Received, TreeFile},
    state::apply::Demand,
    state::checkpoint_meta::CheckpointMeta,
    state::machine::{Applications, ApplyResult, LeaseChange, Machine, Reconfigured},
    state::members::{Member, Members},
    state::prefetch::PrefetchJob,
    state::responses::BatchReads,
    time::Now,
};

/// What only revd's other crates use. Any release may change it.
#[doc(hidden)]
pub mod internal {
    pub use crate::error::{FORCE_AS_LAST_RESORT, RESTORE_OR_SALVAGE};
    pub use crate::event_loop::*;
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
    maintenance::backup::Backup,
    migration::state::{MigrationPhase, MigrationState},
    migration::step::Follow,
    recovery::import::{Beginning, NewMember},
};

#[cfg(feature = "planted-bugs")]
#[doc(hidden)]
pub use planted::{Bug, with_bug};

#[doc = include_str!("../README.md")]
#[cfg(doctest)]
struct Readme;
