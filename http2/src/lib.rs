//! HTTP/2 for a server as a value: bytes go in, calls come out; answers go in, bytes come out.
//!
//! A [`Connection`] has no socket, no clock, no task and no runtime. The program that has it reads
//! and writes in whatever way suits it, on one thread or many, and can test everything without a
//! network. In the steady state, a small call allocates nothing.
//!
//! ```
//! use revd_http2::{Connection, Event, Field, Fields, Head, Limits, PREFACE};
//!
//! /// This server looks at the path alone.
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
//! connection.receive(b"\0\0\0\x04\0\0\0\0\0"); // no settings
//! connection.receive(b"\0\0\x03\x01\x05\0\0\0\x01\x82\x86\x84"); // GET / as call 1
//! let event = connection.next_event()?;
//! assert_eq!(event, Some(Event::Call { call: 1, head: Path("/".into()), ends: true }));
//!
//! connection.answer(1, 200, &[Field::usual("content-type", "text/plain")], false);
//! connection.send(1, "hello".into());
//! connection.end(1, &[]);
//! let bytes: Vec<u8> = connection.output().flatten().copied().collect(); // write them
//! connection.sent(bytes.len());
//! # Ok::<(), revd_http2::Fatal>(())
//! ```
//!
//! - [`Connection::next_event`] is called until it returns `None`, after each read and each write.
//! - The data of a call count against its window until [`Connection::release`].
//! - [`Connection::set_drain_bytes_max`] lets early responses reach clients that mishandle a reset.
//! - [`Limits`] bounds all that a client can make the server keep or do.

#![forbid(unsafe_code)]

mod call;
mod connection;
mod drain;
mod error;
mod fields;
mod frame;
mod hpack;
mod incoming;
mod limits;
mod map;
mod outgoing;
mod output;
mod request;

pub use connection::{Connection, Event, PREFACE};
pub use error::{Code, Fatal};
pub use fields::{Field, Fields};
pub use limits::Limits;
pub use map::{CallMap, Spread, forget_call};
pub use request::Head;
