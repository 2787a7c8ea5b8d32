//! How much of this machine clients may use, and what happens at each bound.
//!
//! | what | bound | at the bound |
//! | --- | --- | --- |
//! | connections | file descriptors less 150 ([`client_limit`]) | accepting pauses |
//! | memory held by all clients | half of the machine's ([`Budget`]) | as in the next two rows |
//! | memory held by one connection | as much as is left for all others ([`Account`]) | RESOURCE_EXHAUSTED |
//! | a request, decoded and in any queue | the same memory, reserved before it is decoded | RESOURCE_EXHAUSTED, status 429 |
//! | events that wait for a watch stream | half of the connection's memory | its watchers read the history |
//! | error texts, metric labels, keys in log lines | 2 KiB, 64 bytes, 256 bytes | truncated |
//! | a call that waits for a lock or for leadership | 33 KiB of the same memory | RESOURCE_EXHAUSTED |
//! | long reads under way | two for each processor, half of them for one connection | further ones wait |
//! | answers that the client does not read | 256 KiB after its memory is used up | the connection is closed |
//! | open calls of one connection | `--max-concurrent-streams`, if set | REFUSED_STREAM |
//! | calls of one connection that are served at a time, streams apart | [`SERVED`] | further ones wait |
//! | calls that are given up before any answer, or end by a mistake | [`CANCELLED`] more than answered calls | GOAWAY |
//! | frames that lead to nothing | [`IDLE_FRAMES`] in a row | GOAWAY |
//! | headers of a call, as they are sent | [`METADATA_BYTES`] | GOAWAY |
//! | the same after decompression | as much, or an eighth of the connection's memory | status 431, or GOAWAY at twice [`METADATA_BYTES`] |
//! | form that a request to the v2 API has | 10 MiB | error 210 |
//! | headers of HTTP/1.1 | [`HTTP1_BUFFER`] | status 431 |
//! | time for an answer that is read while it is sent | [`LONG_ANSWER`] | DEADLINE_EXCEEDED |
//! | time for a backup | the same, and a second for each [`BACKUP_RATE`] bytes | DEADLINE_EXCEEDED |
//! | bytes sent but not yet read by the server | [`STREAM_WINDOW`], [`CONNECTION_WINDOW`] | flow control |
//! | bytes read from one connection at a time | [`TURN`] | other connections have their turn |
//! | PING, SETTINGS and refused calls | [`OWED_FRAMES`] answers wait | nothing more is read |
//! | pings of a client | two come sooner than `--grpc-keepalive-min-time` | GOAWAY at the next |
//! | time for the handshake of TLS | 10 s | the connection is closed |
//! | time until a new connection shows its protocol | [`BEGINNING_TIMEOUT`] | the connection is closed |
//! | connections of gRPC while the member starts | as above, all connections | they wait, unread ([`Gate`]) |
//! | time to close a connection that the server has ended | 1 s, and 1 MiB of further words | it is cut |
//! | the rest of a request that already has its response | 16 MiB, and 2 s (HTTP/1.1) or up to 4 s (HTTP/2) | the connection is closed, or the stream is reset |
//! | time that a call with JSON waits while the member starts | [`START`] | status 503 |
//! | the body of a request with JSON | [`JSON_TIMES`] as long as the largest message | status 429 |
//! | time for such a body, if it comes in pieces | [`BODY_TIMEOUT`] | status 400 |
//! | a message over a websocket | [`WEBSOCKET_MESSAGE`] | the websocket is closed |
//! | time for a header of HTTP/1.1 | [`HEADER_TIMEOUT`] | the connection is closed |
//! | time without an answer to a ping | `--grpc-keepalive-interval`, `-timeout` | the connection is closed |
//!
//! [`client_limit`]: crate::http::listen::client_limit
//! [`Gate`]: crate::http::gate::Gate

mod budget;
mod memory;
mod reservation;
mod text;
mod watch_queue;

use std::sync::OnceLock;
use std::time::Duration;

pub use budget::{Account, Budget, Charge, Exhausted, Turn};
pub use memory::of_machine as machine_memory;
pub(crate) use reservation::{Reservation, UNCHARGED_BYTES};
pub(crate) use text::{truncate, truncate_lossy};
pub(crate) use watch_queue::WatchQueueBudget;

/// The longest error text, in bytes. Texts may quote a request. Percent-encoded, this still fits
/// into the 8 KiB of trailers that gRPC clients accept.
pub(crate) const ERROR_TEXT_BYTES_MAX: usize = 2 << 10;

/// The longest value of a metric label that a client chooses, in bytes.
pub(crate) const LABEL_BYTES_MAX: usize = 64;

/// How many bytes of a key, path or header value a log line, span or error text quotes.
pub(crate) const QUOTED_BYTES_MAX: usize = 256;

/// How long a new connection may be silent. Clients send their first bytes at once; a silent
/// connection only takes a file descriptor from others.
pub const BEGINNING_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a client may take to send the header of a request (etcd's figure).
pub const HEADER_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// How many bytes of one call a client may send before the server reads them. The window of a call
/// has room for most requests as a whole; the window of a connection bounds what one client can
/// make the server keep.
pub const STREAM_WINDOW: u32 = 1024 * 1024;
/// As [`STREAM_WINDOW`], for all calls of a connection together.
pub const CONNECTION_WINDOW: u32 = 4 * 1024 * 1024;

/// So many calls of a connection are served at a time, without those that last as long as their
/// client likes. Further ones wait at the door, and not in the queue that all connections share:
/// there, a client that asks for very much would be before all others.
pub const SERVED: usize = 2_000;

/// How many calls a client may give up before it has had any answer; each answered call gives one
/// back. Then its connection is closed. The number is high because many goroutines that give up
/// together are no attack.
pub const CANCELLED: u32 = 10_000;

/// How many frames that lead to nothing may follow each other.
pub const IDLE_FRAMES: u32 = 10_000;

/// How many answers to pings, settings and broken rules may wait to be sent.
pub const OWED_FRAMES: u32 = 1_000;

/// The largest header of a call (the figure of gRPC's servers in Go). It counts against the memory
/// of the connection.
pub const METADATA_BYTES: u32 = 16 << 20;

/// How long a client may take over the answer to a long range. Meanwhile the store keeps what was
/// there when the range began.
pub const LONG_ANSWER: Duration = Duration::from_secs(10 * 60);

/// How many bytes of a backup a client must take each second, on average, beyond that time.
pub const BACKUP_RATE: u64 = 1 << 20;

/// How many bytes of an incomplete header a connection of HTTP/1.1 keeps.
pub const HTTP1_BUFFER: usize = 64 * 1024;

/// How long a call with JSON waits for a member that is starting. A start takes less, unless the
/// member waits for others; then the client had better ask another one.
pub const START: Duration = Duration::from_secs(1);

/// How often the largest message goes into the largest body with JSON. A transaction of many small
/// operations is that much longer in JSON, if it is written with line breaks.
pub const JSON_TIMES: usize = 8;

/// How long a request over a websocket may be. Each websocket is charged for two of them: one may
/// be on its way while the last one waits.
pub const WEBSOCKET_MESSAGE: usize = 64 * 1024;

/// How long a client may take to send the rest of a body whose beginning has come. Bodies that are
/// streams have no such limit.
pub const BODY_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// How many bytes are read from a connection at a time.
pub const TURN: usize = 64 * 1024;

/// Long reads that one connection may have under way, one for each processor. All connections
/// together may have twice as many. More would only hold memory.
fn long_reads() -> usize {
    // Cached, because each new connection asks, and the system's answer costs file reads.
    static PROCESSORS: OnceLock<usize> = OnceLock::new();
    *PROCESSORS.get_or_init(|| std::thread::available_parallelism().map_or(1, usize::from))
}
