//! A member of a cluster: a replica with threads, a clock, and streams to the other members.
//!
//! `revd_replica` computes what a member does; this crate runs it on a machine. It has no gRPC, no
//! command line and no listener: the embedding program makes calls through a [`Handle`], and passes
//! the requests on the member's peer port to [`port::Port::answer`].
//!
//! - [`Options`]: the settings of a member;
//! - [`driver`]: the threads that run consensus and the state machine, and the handle to them;
//! - [`membership`]: changes of members, and whether they put the quorum at risk;
//! - [`peer`]: the streams between members;
//! - [`questions`]: requests between members beside these streams, one file each;
//! - [`port`]: the peer port, at which both arrive;
//! - [`comparing`]: checks that all members have the same state;
//! - [`memory`]: ties a client's memory reservation to its proposals;
//! - [`metric`]: numbers for monitoring;
//! - [`trail`]: the way of single calls, for distributed tracing.
//!
//! [`connection`], [`fields`], [`tls`] and [`url`] are those of `revd_net`.

#[doc(hidden)]
pub mod audit;
pub mod auto_compaction;
mod background;
pub mod backup;
pub mod comparing;
pub mod driver;
pub mod membership;
pub mod memory;
pub mod metric;
#[doc(hidden)]
pub mod names;
mod options;
mod outage;
pub mod peer;
pub mod port;
pub mod questions;
pub mod trail;

pub use driver::{Birth, CallError, Driver, DriverError, Ended, Handle, Sizes, Status, start};
pub use options::{DEFAULT_QUOTA, Options};
#[doc(no_inline)]
pub use revd_net::{connection, fields, tls, url};
