//! One member of a replicated key space as values: consensus, state machine, leases.
//!
//! Three values make up a member. None of them blocks, owns a thread or reads a clock:
//!
//! * [`Consensus`]: raft and the log. It takes proposals, messages and ticks, and returns entries
//!   to make durable, messages to send, and committed entries.
//! * [`Machine`]: applies committed entries to the key space, leases, members and alarms.
//! * [`Lessor`]: finds out which leases have run out. It takes the time and changes of leadership,
//!   and returns expiries to propose.
//!
//! Blocking work is handed out as a [`Job`], and its result ([`JobDone`]) is fed back. A driver
//! runs jobs on threads of its choice; a simulation runs them at moments that its seed chooses.
//!
//! ```text
//!              propose                committed                 answers
//!  the door ───────────► Consensus ──────────────► Machine ───────────────► the door
//!                         │     ▲                   │  │  ▲
//!                 persist │     │ persisted         │  │  │ checkpointed, swept
//!                         ▼     │           leases  │  ▼  │
//!                          a Job                    │   a Job
//!                                                   ▼
//!                        expiries to propose ◄─── Lessor ◄─── time, leadership
//! ```
//!
//! Calls that wait are kept in this crate, too, so that a simulation runs the same code as a
//! server: [`Proposals`] holds calls that wait for an entry, [`Reads`] those that wait for a read
//! index, and [`Leases`] those that wait for the Lessor.
//!
//! Two reports go back to consensus: which entries the machine has applied
//! ([`Consensus::applied`]), and which entries its checkpoints no longer need
//! ([`Consensus::checkpointed`]). A member that lags too far gets the whole state from another
//! member ([`snapshot`]).
//!
//! [`recover::open`] opens a member. [`survivor::survive`] makes a member the only one of its
//! cluster after the others are lost. `entry` and `note` describe the contents of the log and of a
//! checkpoint, [`vote`] the file with term and vote. This crate uses the messages of etcd's
//! interface, but neither gRPC nor HTTP.

pub mod alone;
mod apply;
pub mod auth;
pub mod auto_compaction;
pub mod backup;
pub mod begin;
pub mod caller;
pub mod command;
pub mod comparison;
pub mod consensus;
pub mod convert;
pub mod entry;
pub mod error;
pub mod follow;
pub mod job;
pub mod leases;
pub mod lessor;
pub mod log_store;
pub mod machine;
pub mod members;
mod migration;
pub mod note;
mod planted;
pub mod proposals;
pub mod reads;
pub mod recover;
pub mod refill;
mod responses;
pub mod slow_disk;
pub mod snapshot;
pub mod space_alarm;
pub mod state_hash;
pub mod survivor;
pub mod v2;
pub mod vote;
pub mod wire;

pub use alone::Alone;
pub use apply::{Demand, cost};
pub use auth::{Auth, Rights};
pub use auto_compaction::{AutoCompaction, Retain};
pub use backup::Backup;
pub use begin::{Beginning, NewMember};
pub use caller::Caller;
pub use command::{
    Alarm, AlarmAction, AlarmType, Answer, Applied, Command, CommandKind, Membership, Rejected,
    RequestId,
};
pub use consensus::{Committed, Consensus, Output, Retention};
pub use entry::{Author, Decoded, EntryError};
pub use error::{Fatal, OpenError};
pub use follow::Follow;
pub use job::{Job, JobDone, LogDone, Prepared, TreeDone};
pub use leases::{Leases, NotLeader, Renewed};
pub use lessor::{Due, Lessor, Now, Renewal};
pub use log_store::LogStore;
pub use machine::{Application, Applications, LeaseChange, Machine, Reconfigured};
pub use members::{Member, Members};
pub use migration::{MigrationPhase, MigrationState};
pub use note::Note;
#[cfg(feature = "planted-bugs")]
pub use planted::{Bug, with_bug};
pub use proposals::{LostProposal, Proposals};
pub use reads::Reads;
pub use recover::{Opened, Report, Settings};
pub use refill::Lost;
pub use responses::BatchReads;
pub use slow_disk::SlowDisk;
pub use snapshot::{Incoming, Installation, Installed, Outgoing, ReceiveError, Received, TreeFile};
pub use space_alarm::{SpaceAlarm, Verdict};
pub use vote::Identity;

#[doc = include_str!("../README.md")]
#[cfg(doctest)]
struct Readme;
