//! The gRPC layer: turns request bytes into a [`Call`](crate::grpc::call::Call) to a service, and
//! its responses into bytes.
//!
//! ```text
//! RequestHead + data ──► Exchange ──► Dispatch ──► a service
//!                         │  ▲                         │
//!                         │  └──────── messages ───────┘
//!                         ▼
//!           transport::http2, or an in-process caller
//! ```
//!
//! - `request_head`: the path, metadata and timeout of a call;
//! - `wire`: message framing and decompression;
//! - `cost`, `memory`: the memory that a call reserves before its request is decoded;
//! - [`exchange`]: the state machine of one call;
//! - `methods`, [`services`]: the table of all methods, and the handle that dispatches to them;
//! - `work`, `request_stream`: adapters between bytes and typed handlers, and the request queue;
//! - `in_process`: calls without a socket, from an application that runs the server as a library,
//!   from other services and from the JSON gateway;
//! - `schema`, `descriptor`: the message types and HTTP paths from the .proto files;
//! - [`traffic`], `span`: per-method metrics, and tracing hooks.

pub(crate) mod admission;
pub(crate) mod call;
mod cost;
mod descriptor;
pub(crate) mod exchange;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
mod in_process;
mod memory;
pub(crate) mod methods;
mod request_head;
mod request_stream;
pub(crate) mod schema;
pub(crate) mod services;
pub(crate) mod span;
pub(crate) mod traffic;
pub(crate) mod wire;
pub(crate) mod work;

pub(crate) use cost::COPIES;
pub(crate) use exchange::{Exchange, Failure, Step};
pub(crate) use in_process::Answer;
pub(crate) use in_process::InternalChannel;
pub(crate) use in_process::{BodyError, BoxedBody, LocalCall};
pub(crate) use request_head::GRPC_TIMEOUT;
pub use request_head::RequestHead;
pub use services::Services;
pub(crate) use services::WeakServices;
pub use traffic::Traffic;
pub(crate) use wire::{PREFIX, append, begin, escaped, framed_length};
pub(crate) use work::{BATCH_BYTES, Batch, Streamed};
