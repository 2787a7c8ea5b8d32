//! The listeners: one port for clients, gRPC and HTTP/1.1 together, and one for other members.
//!
//! - [`listen`]: binds addresses, so that a port in use is reported before anything is started;
//! - [`serve`]: accepts connections, within the bounds of the process, until the server stops;
//! - [`workers`], `wakes`: the threads that serve clients, and how other threads wake them;
//! - `clients`: a connection of a client, from its first bytes on;
//! - [`gate`]: holds gRPC back until the member serves it;
//! - `http1`, `http2`: the two protocols; `upgrade`: the way from the first to others;
//! - `body`: the bodies of requests and answers;
//! - [`door`]: decides whether a client's request is gRPC or plain HTTP;
//! - `front`: what stands behind the ports;
//! - [`access`]: which web pages may use the endpoints for HTTP/1.1;
//! - [`endpoints`], [`health`], [`probe`], [`exposition`], `vars`, [`profiles`]: these
//!   endpoints;
//! - [`verdicts`]: the results of health checks.
//!
//! The endpoints ask a [`Member`], which is a trait. So they answer from the first moment, when
//! there is only a [`Starting`], and every state of a member, even a rare one, is a test of a few
//! lines.

pub mod access;
pub(crate) mod body;
pub(crate) mod clients;
pub mod door;
pub mod endpoints;
pub mod exposition;
pub(crate) mod front;
pub mod gate;
pub mod health;
mod hosted;
mod http1;
mod http1_memory;
pub(crate) mod http2;
pub mod listen;
pub mod member;
pub mod probe;
pub mod profiles;
pub mod serve;
pub mod starting;
pub(crate) mod upgrade;
mod vars;
pub mod verdicts;
mod wakes;
pub mod workers;

pub use access::Access;
pub use member::{Member, MemberFacts};
#[doc(inline)]
pub use revd_member::questions::reply;
pub use starting::Starting;
pub use verdicts::Verdicts;
