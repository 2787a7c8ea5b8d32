//! Sockets, I/O threads, HTTP/1.1 and HTTP/2. This layer does not know what a request means: the
//! router above it supplies the handlers.
//!
//! - [`listen`]: binds addresses, so that a port in use is reported before anything starts;
//! - [`accept`]: accepts connections, within the limits of the process;
//! - [`shutdown`]: graceful shutdown of listeners, calls and connections;
//! - [`workers`], `wake_queue`: the I/O threads, and how other threads wake them;
//! - `detect`: tells HTTP/2 from HTTP/1.1 on one port;
//! - `http1`, `http1_memory`, `http2`: the two protocols; `upgrade`: HTTP/1.1 upgrades;
//! - `request`, `body`, [`reply`]: plain HTTP requests and responses;
//! - `dial`: outgoing connections to another cluster.

pub(crate) mod accept;
pub(crate) mod body;
pub(crate) mod detect;
pub(crate) mod dial;
pub(crate) mod http1;
pub(crate) mod http1_memory;
pub(crate) mod http2;
pub(crate) mod listen;
pub(crate) mod request;
pub(crate) mod shutdown;
pub(crate) mod upgrade;
mod wake_queue;
pub(crate) mod workers;

pub(crate) use revd_member::peer_rpc::reply;
