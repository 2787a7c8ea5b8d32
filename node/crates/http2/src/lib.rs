//! A sans-I/O HTTP/2 server connection: it turns received bytes into request events, and responses
//! into bytes to send.
//!
//! A [`Connection`] has no socket, clock, task or runtime. The application decides how and on which
//! threads to read and write, and can be tested without a network. In the steady state, a small
//! request allocates nothing. In this API, a *call* is an HTTP/2 stream.
//!
//! ```
//! use revd_http2::{Connection, Event, Field, Fields, Head, Limits, PREFACE};
//!
//! /// This server needs only the path.
//! #[derive(Clone, Debug, PartialEq)]
//! struct Path(String);
//!
//! impl Head for Path {
//!     fn read(fields: &Fields) -> Self {
//!         Self(String::from_utf8_lossy(fields.get(":path").unwrap_or_default()).into_owned())
//!     }
//! }
//!
//! let mut connection = Connection::<Path>::new(Limits::default());
//! connection.receive(PREFACE);
//! connection.receive(b"\0\0\0\x04\0\0\0\0\0"); // empty SETTINGS
//! connection.receive(b"\0\0\x03\x01\x05\0\0\0\x01\x82\x86\x84"); // GET / on stream 1
//! let event = connection.next_event()?;
//! assert_eq!(event, Some(Event::Call { call: 1, head: Path("/".into()), ends: true }));
//!
//! connection.send_response(1, 200, &[Field::indexed("content-type", "text/plain")], false);
//! connection.send(1, "hello".into());
//! connection.end(1, &[]);
//! let bytes: Vec<u8> = connection.output().flatten().copied().collect(); // write to the socket
//! connection.sent(bytes.len());
//! # Ok::<(), revd_http2::Fatal>(())
//! ```
//!
//! - After each read and each write, call [`Connection::next_event`] until it returns `None`.
//! - Request data counts against the flow-control windows until the application calls
//!   [`Connection::release`].
//! - [`Connection::unsent`] and [`Event::Room`] provide backpressure for large responses.
//! - [`Connection::graceful_shutdown`] closes a connection without losing a request.
//! - [`Connection::set_drain_bytes_max`] delays the stream reset after a response that is sent
//!   before the request has ended, because some clients lose the response otherwise.
//! - [`Limits`] bounds the memory and work that a client can cause.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]
#![forbid(unsafe_code)]

mod connection;
mod drain;
mod error;
mod fields;
mod frame;
pub mod grpc;
mod hpack;
mod incoming;
pub mod io;
mod keepalive;
mod limits;
mod map;
mod outgoing;
mod output;
mod request;
mod stream;

pub use connection::{Connection, Event, PREFACE};
pub use error::{Code, Fatal};
pub use fields::{Field, Fields};
pub use keepalive::{Keepalive, PingPolicy};
pub use limits::Limits;
pub use map::{CallMap, StreamIdHasher, forget_call};
pub use request::Head;
