//! The etcd v3 protobuf API: messages, enums and, with the feature `grpc`, service stubs.
//!
//! protox and prost generate the code at build time from the .proto files in `proto/`, so no
//! `protoc` is needed. Each protobuf package is a module:
//!
//! | module | contents |
//! | --- | --- |
//! | [`etcdserverpb`] | KV, Watch, Lease, Cluster, Maintenance, Auth |
//! | [`mvccpb`] | key-value records and events |
//! | [`authpb`] | users, roles, permissions |
//! | [`v3lockpb`], [`v3electionpb`] | the Lock and Election services |
//! | [`revdpb`] | revd's extensions to the etcd API |
//! | [`health`] | the standard gRPC health check |
//!
//! This crate neither validates nor executes requests. Without the feature `grpc` it depends on
//! neither gRPC nor an async runtime, so the replicated state machine can use it to decode Raft log
//! entries.
//!
//! # Messages that hold encoded bytes
//!
//! Fields of type `bytes` are [`bytes::Bytes`], so decoding from a `Bytes` buffer slices it instead
//! of copying.
//!
//! [`RangeResponse`] and [`WatchResponse`] are hand-written. They hold their records and events in
//! encoded form, as the store returns them, so a server can copy a record from a database page into
//! a response without decoding it. Both types have the wire format that `proto/` defines; tests
//! compare them with the generated messages.
//!
//! ```
//! use prost::Message;
//! use revd_api::etcdserverpb::{Kvs, RangeResponse};
//! use revd_api::mvccpb::KeyValue;
//!
//! let record = KeyValue { key: "name".into(), value: "revd".into(), ..Default::default() };
//! let sent = RangeResponse { kvs: Kvs::from_iter([&record]), count: 1, ..Default::default() };
//!
//! let received = RangeResponse::decode(sent.encode_to_vec().as_slice())?;
//! assert_eq!(received.kvs.decode()?, [record]);
//! # Ok::<(), prost::DecodeError>(())
//! ```
//!
//! # Names
//!
//! Rust names are the .proto names in Rust's case: `raftTerm` is `raft_term`. There are two
//! exceptions: `peerURLs` is `peer_urls`, and `clientURLs` is `client_urls`.
//! [`FILE_DESCRIPTOR_SET`] has every name as etcd spells it.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

mod range_response;
#[cfg(feature = "grpc")]
mod raw_codec;
mod secrets;
mod watch_response;

pub use range_response::{Kvs, RangeResponse, Records};
#[cfg(feature = "grpc")]
#[doc(hidden)]
pub use raw_codec::RawCodec;
pub use watch_response::WatchResponse;

/// The etcd version whose API this crate defines.
pub const ETCD_VERSION: &str = "3.7.0";

/// The compiled .proto files as an encoded `google.protobuf.FileDescriptorSet`, for gRPC
/// reflection, a JSON gateway or compatibility checks.
pub const FILE_DESCRIPTOR_SET: &[u8] =
    include_bytes!(concat!(env!("OUT_DIR"), "/descriptor_set.bin"));

/// The services of etcd and their messages.
#[allow(missing_docs, clippy::all, rustdoc::all, reason = "generated")]
pub mod etcdserverpb {
    pub use crate::{Kvs, RangeResponse, WatchResponse};

    include!(concat!(env!("OUT_DIR"), "/etcdserverpb.rs"));
}

/// Key-value records and events.
#[allow(missing_docs, clippy::all, rustdoc::all, reason = "generated")]
pub mod mvccpb {
    include!(concat!(env!("OUT_DIR"), "/mvccpb.rs"));
}

/// Users, roles and permissions.
#[allow(missing_docs, clippy::all, rustdoc::all, reason = "generated")]
pub mod authpb {
    include!(concat!(env!("OUT_DIR"), "/authpb.rs"));
}

/// The lock service.
#[allow(missing_docs, clippy::all, rustdoc::all, reason = "generated")]
pub mod v3lockpb {
    include!(concat!(env!("OUT_DIR"), "/v3lockpb.rs"));
}

/// The election service.
#[allow(missing_docs, clippy::all, rustdoc::all, reason = "generated")]
pub mod v3electionpb {
    include!(concat!(env!("OUT_DIR"), "/v3electionpb.rs"));
}

/// revd's extensions to the etcd API: live migration, token keys, and quotas and limits.
#[allow(missing_docs, clippy::all, rustdoc::all, reason = "generated")]
pub mod revdpb {
    include!(concat!(env!("OUT_DIR"), "/revdpb.rs"));
}

/// The standard gRPC health check, package `grpc.health.v1`.
#[allow(missing_docs, clippy::all, rustdoc::all, reason = "generated")]
pub mod health {
    include!(concat!(env!("OUT_DIR"), "/grpc.health.v1.rs"));
}

/// Compiles the examples of the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
