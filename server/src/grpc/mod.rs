//! gRPC: from the bytes of a request to a [`Call`](crate::call::Call) of a service, and back.
//!
//! ```text
//! Opening + data ──► Exchange ──► the table's function ──► a service
//!                       │◄───────────── messages ◄────────────┘
//!                       ▼
//!        http::http2, or the answer to a call from within the process
//! ```
//!
//! - `opening`: what a client says before its first message;
//! - `wire`: the bytes before and behind messages;
//! - `cost`, `memory`: what a call reserves before its request is decoded, and for how long;
//! - [`exchange`]: one call from its first byte to the end of its answer; counts it;
//! - [`services`]: the table of all methods;
//! - `work`, `line`: the requests on their way to a service, and its answers;
//! - `elsewhere`: passes calls on to the cluster that this one follows;
//! - `inside`: calls from within the process, and of the JSON gateway;
//! - [`traffic`]: counts calls, messages and bytes by method.

mod cost;
mod elsewhere;
pub mod exchange;
#[cfg(feature = "fuzzing")]
pub(crate) mod fuzzing;
mod inside;
mod line;
mod memory;
mod opening;
pub mod services;
pub mod traffic;
mod wire;
mod work;

pub(crate) use cost::COPIES;
pub use exchange::{Exchange, Failure, Step};
pub(crate) use inside::Inner;
pub use inside::{Answer, Served};
pub(crate) use inside::{BodyError, LocalCall, Question};
pub(crate) use opening::GRPC_TIMEOUT;
pub use opening::Opening;
pub use services::Services;
pub(crate) use services::WeakServices;
pub use traffic::Traffic;
pub(crate) use wire::{PREFIX, append, begin, escaped, messages};
pub(crate) use work::{Streamed, TOGETHER};
