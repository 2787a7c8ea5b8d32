//! A client for revd and etcd: keys, watches that resume, sessions, locks and elections.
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
//! println!("a change behind {found:?}: {:?}", changes.next().await?);
//! lock.release().await?;
//! # Ok(())
//! # }
//! ```
//!
//! Everything works over any [`Channel`]: the [`Connection`] of this crate, the channel of a server
//! within the process, or one of the program's own.
//!
//! | about | where |
//! | --- | --- |
//! | connections to several servers, TLS, users | [`connect`] |
//! | keys and transactions | `kv`, `txn`, `keys` |
//! | watches | `watch` |
//! | leases that are kept alive | `session` |
//! | the queue of those who want a lock, or to lead | [`queue`] |
//! | locks, elections | `lock`, [`election`] |

mod channel;
#[cfg(feature = "connect")]
pub mod connect;
pub mod election;
mod error;
mod keys;
mod kv;
mod lock;
mod patience;
mod planted;
pub mod queue;
#[cfg(test)]
mod scripted;
mod session;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
mod txn;
mod watch;

pub use channel::Channel;
#[cfg(feature = "connect")]
#[doc(inline)]
pub use connect::{ConnectError, Connection, Options, Tls};
#[doc(inline)]
pub use election::Leadership;
pub use error::Error;
pub use keys::Keys;
pub use kv::{Client, Listed};
pub use lock::Lock;
pub use session::Session;
pub use txn::{Operation, Txn, is_created_at, is_value};
pub use watch::{Changes, Watch};

/// The header with which a proxy marks a request that it forwards for another caller. A revd server
/// takes no identity from the client certificate of such a request.
pub const FORWARDED: &str = "revd-forwarded";

/// Compiles the examples of the README.
#[cfg(all(doctest, feature = "connect"))]
#[doc = include_str!("../README.md")]
struct Readme;
