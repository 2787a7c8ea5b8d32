//! An async client for revd and etcd: typed calls, resumable watches, sessions, locks and
//! elections.
//!
//! ```no_run
//! use revd_client::{Client, Connection, Keys, Options};
//! use std::time::Duration;
//!
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! let connection = Connection::open(Options::new(["http://127.0.0.1:2379"])).await?;
//! let client = Client::new(connection);
//! client.put("app/name", "revd").await?;
//! let found = client.list(Keys::prefix("app/")).await?;
//! let mut changes = client.watch_from(Keys::prefix("app/"), found.revision + 1);
//!
//! let session = client.session(Duration::from_secs(10)).await?;
//! let lock = session.lock("jobs").await?;
//! println!("a change after {found:?}: {:?}", changes.next().await?);
//! lock.release().await?;
//! # Ok(())
//! # }
//! ```
//!
//! Everything works over any [`Channel`]: this crate's [`Connection`], the in-process channel of an
//! embedded server, or the application's own.
//!
//! | topic | see |
//! | --- | --- |
//! | endpoints, failover, TLS, authentication | [`connect`] |
//! | typed calls for the whole etcd API | [`Client`], with [`request`], [`Txn`] and [`compare`] |
//! | watches | [`Watch`] |
//! | leases that are kept alive | [`Session`] |
//! | locks and elections | [`Lock`], [`election`], and the [`queue`] that both use |
//! | errors | [`Error`], [`FailureKind`] |

#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod auth;
mod call;
mod channel;
mod cluster;
mod codec;
pub mod compare;
#[cfg(feature = "connect")]
pub mod connect;
pub mod election;
mod error;
#[cfg_attr(not(feature = "connect"), allow(dead_code, reason = "used by connections"))]
mod failure;
mod keys;
mod kv;
mod lease;
mod lock;
mod maintenance;
mod planted;
pub mod queue;
pub mod request;
mod retry;
#[cfg(test)]
mod scripted;
mod session;
#[cfg(test)]
mod simulation;
mod status_kind;
#[cfg(test)]
mod testbed;
#[cfg(test)]
mod tests;
mod txn;
mod watch;

pub use bytes::Bytes;
pub use revd_api::mvccpb::{Event, KeyValue};
pub use revd_api::{self as api, authpb, etcdserverpb, mvccpb, v3electionpb};
pub use tokio_stream::Stream;
pub use tonic::{self, Code, Status};

pub use call::Parts;
pub use channel::Channel;
#[cfg(feature = "connect")]
#[doc(inline)]
pub use connect::{ConnectError, Connection, Options, Tls};
#[doc(inline)]
pub use election::Leadership;
pub use error::Error;
pub use failure::{EndpointFailure, FailureKind};
pub use keys::Keys;
pub use kv::{Client, Listed};
pub use lock::Lock;
pub use maintenance::Snapshot;
pub use session::Session;
pub use status_kind::{DISK_FULL, StatusKind};
pub use txn::{Operation, Txn, is_created_at, is_value};
pub use watch::{Changes, Notification, Watch};

/// The header with which a proxy marks a request that it forwards for another caller. A revd server
/// takes no identity from the client certificate of such a request.
pub const FORWARDED: &str = "revd-forwarded";

/// With this metadata set to `true` beside `hasleader`, a degraded revd member responds as if it
/// had no leader, instead of letting the call wait. A connection with several endpoints sets it.
pub const HAS_FAILOVER: &str = "revd-has-failover";

/// A request extension with which a call waits for up to 7 s while no endpoint is reachable,
/// instead of failing at once.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct WaitForEndpoint;

/// With this metadata set to `true`, a follower forwards `MoveLeader` instead of rejecting it.
pub const TO_LEADER: &str = "revd-to-leader";

/// With this metadata set to `true`, `MemberAdd` makes a learner a read replica, and
/// `MemberPromote` accepts one.
pub const READ_REPLICA: &str = "revd-read-replica";

/// With this metadata set to `true`, a revd member without a leader serves `Authenticate` from its
/// own state. The token may be valid only at that member.
pub const LOCAL_LOGIN: &str = "revd-local-login";

/// Compiles the examples of the README.
#[cfg(all(doctest, feature = "connect"))]
#[doc = include_str!("../README.md")]
struct Readme;
