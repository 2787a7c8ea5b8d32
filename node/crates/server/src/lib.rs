//! An embeddable etcd-compatible server, like etcd's `embed` package in Go. It runs one member of a
//! revd cluster and serves the etcd API.
//!
//! ```no_run
//! use revd_api::etcdserverpb::{PutRequest, kv_client::KvClient};
//! use revd_server::{Config, Server};
//!
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! let server = Server::start(Config::new("n1", "data/n1")).await?;
//! let mut kv = KvClient::new(server.channel());
//! kv.put(PutRequest { key: "name".into(), value: "revd".into(), ..Default::default() }).await?;
//! server.stop().await;
//! # Ok(())
//! # }
//! ```
//!
//! The server runs on its own threads, so its heartbeats do not depend on the application's
//! runtime. It reads neither flags nor environment variables, and it logs through `tracing`.
//!
//! # API
//!
//! | to | use |
//! | --- | --- |
//! | configure | [`Config`], the types in [`config`], [`Config::validate`] |
//! | start | [`Server::start`], [`Server::start_on`] (on a simulated disk), [`StartError`] |
//! | call it in process | [`Server::channel`] (gRPC clients), [`Server::member`] (typed calls) |
//! | find its ports | [`Server::client_addresses`], [`Server::peer_addresses`], [`Server::console_addresses`] |
//! | stop | [`Server::stop`] (graceful shutdown), [`Server::ended`] (failure or removal) |
//! | restore from an archive | [`restore::restore_archive`], [`restore::archive_to_snapshot`] |
//! | restore a snapshot, or revert to etcd | [`restore::restore`], [`restore::revert_to_etcd`] |
//!
//! # Cargo features
//!
//! All are enabled by default. Disabling one removes dependencies, but no public item.
//!
//! | feature | enables |
//! | --- | --- |
//! | `console` | the web console ([`Config::listen_console_urls`]) |
//! | `pprof` | CPU profiles ([`Config::profiling`]) |
//! | `s3` | archives in S3 ([`Config::archive`]) |
//! | `srv` | DNS SRV discovery ([`config::Discovery::Srv`]) |
//! | `websockets` | websocket streams in the JSON gateway |
//!
//! [`Server::start`] rejects a configuration that needs a disabled feature.
//!
//! # Source layout
//!
//! A module may import only modules that are listed after it; `cargo xtask tidy` checks this.
//!
//! | layer | modules |
//! | --- | --- |
//! | lifecycle and routing | `server`, `restore`, `console`, `router` |
//! | the APIs | `gateway` (JSON), `v2`, `services` (gRPC) |
//! | operations | `observability`, `self_managed`, `archive`, `migration`, `tls`, `bootstrap` |
//! | protocols | `transport`, `grpc`, `auth` |
//! | shared definitions | `errors`, `status`, `config`, `limits` |

#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod archive;
mod auth;
mod bootstrap;
pub mod config;
#[cfg(feature = "console")]
mod console;
mod errors;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod gateway;
mod grpc;
mod limits;
mod migration;
mod observability;
pub mod restore;
mod router;
mod self_managed;
mod server;
mod services;
mod status;
#[cfg(test)]
mod test_waker;
mod tls;
mod transport;
mod v2;

pub use config::Config;
#[doc(inline)]
pub use revd_api::ETCD_VERSION;
#[doc(no_inline)]
pub use revd_disk::{report_bus_errors, request_short_time_slices};
pub use revd_member as member;
pub use server::{Channel, Server, StartError};

/// For revd's binary and its tests. Not a stable API.
#[doc(hidden)]
pub mod internal {
    pub use crate::bootstrap::{
        DiscoveryError, cluster_id, discover, found, member_id, stored_bytes,
    };
    pub use crate::grpc::{RequestHead, Services, Traffic};
    pub use crate::observability::MemberFacts;
    pub use crate::observability::health_results::{Check, Kind};
    pub use crate::observability::profiles::serve as serve_profile;
    pub use crate::observability::reloads::report_reload;
    pub use crate::router::Offer;
    pub use crate::services::{PREVIOUS_RELEASE, routes};
}

/// Compiles the examples of the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
