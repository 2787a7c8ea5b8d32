//! A server to embed, like etcd's `embed` package in Go: it speaks etcd's v3 API and hosts one
//! member of a revd cluster.
//!
//! ```no_run
//! use revd_api::etcdserverpb::{PutRequest, kv_client::KvClient};
//! use revd_server::{Config, Server};
//!
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! let mut server = Server::start(Config::new("n1", "data/n1")).await?;
//! let mut kv = KvClient::new(server.channel());
//! kv.put(PutRequest { key: "name".into(), value: "revd".into(), ..Default::default() }).await?;
//! server.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! The server runs on threads of its own, so its heartbeats do not depend on the runtime of the
//! embedding program. It reads neither flags nor environment variables, and writes no log: what it
//! does it reports as `tracing` events.
//!
//! The modules, in the order of a start:
//!
//! - [`config`]: the settings;
//! - [`bootstrap`]: the ids of member and cluster, and the lock on the data directory;
//! - [`restore`]: begins a new cluster with a snapshot, before a start;
//! - [`server`]: everything below as one value that starts and stops;
//! - [`http`]: the listeners, and the endpoints for HTTP/1.1, which answer from the first moment;
//! - [`grpc`]: turns a request into a [`call::Call`] of a service;
//! - `gateway`: makes such calls of JSON over HTTP;
//! - [`rpc`]: the services, one file each;
//! - `migration`: live migration from another cluster;
//! - `other_cluster`: connections to such a cluster, or to one through which members meet;
//! - [`limits`]: how much of the machine clients may use;
//! - `auth`: who is calling: passwords, tokens, certificates;
//! - `spans`: distributed tracing;
//! - `v2`: etcd's v2 API, if it is turned on.
//!
//! The [`member`] itself is a crate of its own.

mod auth;
pub mod bootstrap;
pub mod call;
pub mod config;
#[doc(hidden)]
pub mod first_release;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod gateway;
pub mod grpc;
pub mod hosted;
pub mod http;
pub mod limits;
mod migration;
mod other_cluster;
pub mod restore;
pub mod rpc;
pub mod server;
mod spans;
pub mod status;
mod v2;
#[cfg(test)]
mod woken;

pub use config::Config;
#[doc(inline)]
pub use revd_api::ETCD_VERSION;
#[doc(no_inline)]
pub use revd_disk::{report_bus_errors, take_short_turns};
pub use revd_member as member;
#[doc(no_inline)]
pub use revd_member::{auto_compaction, fields};
pub use server::{Server, StartError};
