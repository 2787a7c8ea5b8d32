//! Resource limits for clients, and the backpressure or error that applies at each limit.
//!
//! A *priority call* keeps leases or the cluster alive, and bypasses fair admission.
//!
//! | resource | limit | at the limit |
//! | --- | --- | --- |
//! | connections | the file descriptor limit minus 150 ([`client_limit`]) | accepting pauses |
//! | memory of all clients | by default, half of the machine's memory ([`Budget`]) | large work waits; connections without progress are closed |
//! | memory of one connection | as much as is still free in that budget ([`Account`]) | RESOURCE_EXHAUSTED |
//! | a decoded or queued request | the connection's memory, reserved before decoding | RESOURCE_EXHAUSTED, status 429 |
//! | events queued for watch streams | 13/16 of the budget in use | the watchers catch up from the stored history instead |
//! | error texts, metric labels, keys in log lines | 2 KiB, 64 bytes, 256 bytes | truncated |
//! | a waiting `Lock` or `Campaign` call | charged 33 KiB of the connection's memory | RESOURCE_EXHAUSTED |
//! | concurrent medium or long reads, of each class | two per CPU in total, one per CPU for each connection | further reads wait, in a queue that is fair to clients |
//! | a user's work, leases, watchers and connections | as an administrator sets them ([`clients`]) | calls wait; new leases, watchers and connections are rejected |
//! | writes in flight | a window that adapts to the clients (`fairness`) | further writes wait, in a queue that is fair to clients |
//! | responses that the client does not read | 256 KiB beyond the connection's memory | the connection is closed |
//! | open calls per connection | `--max-concurrent-streams`, if set | REFUSED_STREAM |
//! | active calls per connection, except open-ended ones such as watches | [`ACTIVE_CALLS_MAX`] | further calls wait; priority calls go first |
//! | calls cancelled or reset before their response | [`CANCELLED`]; each completed call lowers the count by one | GOAWAY |
//! | consecutive frames that make no progress | [`IDLE_FRAMES`] | GOAWAY |
//! | HTTP/2 request headers, encoded | [`METADATA_BYTES`] | GOAWAY |
//! | HTTP/2 request headers, decoded | [`METADATA_BYTES`], or 1/8 of the connection's available memory | status 431; GOAWAY at twice [`METADATA_BYTES`] |
//! | form body of a v2 API request | 10 MiB | v2 error code 210 (invalid form) |
//! | HTTP/1.1 request headers | [`HTTP1_BUFFER`] | status 431 |
//! | time to send a large response | [`LARGE_RESPONSE_TIMEOUT`] | INTERNAL |
//! | time to send a backup | [`LARGE_RESPONSE_TIMEOUT`], plus 1 s per [`BACKUP_RATE`] bytes | DEADLINE_EXCEEDED |
//! | request bytes not yet consumed | [`STREAM_WINDOW`], [`CONNECTION_WINDOW`] | flow control |
//! | work of one turn of a connection | 32,768 units (`turn`) | its further steps wait in a fair queue |
//! | size of one socket read | [`READ_BYTES_MAX`] | the task yields to other connections |
//! | unsent PING and SETTINGS acknowledgements, and resets | [`OWED_FRAMES`] | reading pauses |
//! | client pings sooner than `--grpc-keepalive-min-time` | 2 | GOAWAY |
//! | time for the TLS handshake | 10 s | the connection is closed |
//! | time until a new connection reveals its protocol | [`BEGINNING_TIMEOUT`] | the connection is closed |
//! | gRPC connections while the member starts | the connection limit | they wait, and the server does not read from them ([`Gate`]) |
//! | input that is discarded after the server closes a connection | 1 s, and 1 MiB | the socket is dropped |
//! | the rest of a request that already has its response | 16 MiB, and 2 s (HTTP/1.1) or up to 4 s (HTTP/2) | the connection is closed, or the stream is reset |
//! | time that a JSON call waits while the member starts | [`STARTUP_WAIT`] | status 503 |
//! | JSON request body | [`JSON_SIZE_FACTOR`] times the largest message | status 429 |
//! | time to receive the rest of a JSON request body | [`BODY_TIMEOUT`] | status 400 |
//! | websocket message | `WEBSOCKET_MESSAGE` | the websocket is closed |
//! | time to receive HTTP/1.1 headers | [`HEADER_TIMEOUT`] | the connection is closed |
//! | time without a response to a keepalive ping | `--grpc-keepalive-interval`, `--grpc-keepalive-timeout` | the connection is closed |
//!
//! [`client_limit`]: crate::transport::listen::client_limit
//! [`Gate`]: crate::router::gate::Gate

mod budget;
pub(crate) mod clients;
mod fairness;
mod free_space;
mod memory;
mod read_class;
mod reservation;
mod text;
pub(crate) mod turn;

use std::sync::OnceLock;
use std::time::Duration;

pub(crate) use budget::{
    Account, Activity, Budget, Charge, Exhausted, Expected, LARGE_BYTES, Need, SHARED_BYTES_MIN,
    WatchQueueBudget, tie,
};
pub(crate) use fairness::{Acquisition, Capacity, FairSemaphore, Permit, Waiter};
pub(crate) use free_space::FreeSpace;
pub(crate) use memory::machine_memory;
pub(crate) use read_class::ReadClass;
pub(crate) use reservation::{Reservation, UNCHARGED_BYTES};
pub(crate) use text::{truncate, truncate_lossy};

/// The largest revision bump of a restore. It leaves room for later writes below 2^56.
pub(crate) const REVISION_BUMP_MAX: u64 = 1 << 55;

/// The maximum length of a password. bcrypt ignores all further bytes.
pub(crate) const PASSWORD_BYTES_MAX: usize = 72;

/// How many bytes a received message may exceed the request size limit by, as in etcd. This allows
/// for framing, metadata, and requests that never reach the Raft log.
pub(crate) const GRPC_OVERHEAD_BYTES: usize = 512 * 1024;

/// The longest error text, in bytes. Texts may quote a request. Percent-encoded, this still fits
/// into the 8 KiB of trailers that gRPC clients accept.
pub(crate) const ERROR_TEXT_BYTES_MAX: usize = 2 << 10;

/// The longest client-supplied value of a metric label, in bytes.
pub(crate) const LABEL_BYTES_MAX: usize = 64;

/// How many bytes of a key, path or header value a log line, span or error text quotes.
pub(crate) const QUOTED_BYTES_MAX: usize = 256;

/// How long a new connection may take to send its first bytes. Real clients send them immediately,
/// and a silent connection wastes a file descriptor.
pub(crate) const BEGINNING_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a client may take to send HTTP/1.1 request headers, as in etcd.
pub(crate) const HEADER_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// The HTTP/2 receive window of a stream, in bytes. Most requests fit into it entirely.
pub(crate) const STREAM_WINDOW: u32 = 1024 * 1024;
/// The HTTP/2 receive window of a connection, in bytes. It bounds the unconsumed request data of
/// one client.
pub(crate) const CONNECTION_WINDOW: u32 = 4 * 1024 * 1024;

/// The maximum number of calls that a connection runs concurrently, not counting open-ended ones
/// such as watches. Further calls wait in a per-connection queue. In the member's shared queue, a
/// client that sends very many requests would delay all other clients.
pub(crate) const ACTIVE_CALLS_MAX: usize = 2_000;

/// How many calls a client may cancel before their responses start. Each completed call lowers the
/// count by one, and exceeding it closes the connection. The limit is high because a legitimate
/// client may cancel many goroutines at once.
pub(crate) const CANCELLED: u32 = 10_000;

/// The maximum number of consecutive HTTP/2 frames that make no progress.
pub(crate) const IDLE_FRAMES: u32 = 10_000;

/// The maximum number of unsent PING and SETTINGS acknowledgements and stream resets.
pub(crate) const OWED_FRAMES: u32 = 1_000;

/// The maximum size of a call's headers, as in grpc-go. They are charged to the connection's
/// account.
pub(crate) const METADATA_BYTES: u32 = 16 << 20;

/// How long a client may take to read a large range response. Until then, the store retains the
/// state that the range reads.
pub(crate) const LARGE_RESPONSE_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// The minimum average rate at which a client must read a backup, in bytes per second. It applies
/// after an allowance of [`LARGE_RESPONSE_TIMEOUT`].
pub(crate) const BACKUP_RATE: u64 = 1 << 20;

/// The size of the HTTP/1.1 read buffer in bytes, which limits the request headers.
pub(crate) const HTTP1_BUFFER: usize = 64 * 1024;

/// How long a JSON call waits for a starting member. Startup is faster than this unless the member
/// is waiting for peers, in which case the client should try another member.
pub(crate) const STARTUP_WAIT: Duration = Duration::from_secs(1);

/// The limit for a JSON body, as a multiple of the largest gRPC message. A transaction with many
/// small operations is this much larger as pretty-printed JSON.
pub(crate) const JSON_SIZE_FACTOR: usize = 8;

/// The maximum size of a websocket request in bytes. Each websocket is charged for two, because one
/// can be arriving while the previous one is queued.
#[cfg(feature = "websockets")]
pub(crate) const WEBSOCKET_MESSAGE: usize = 64 * 1024;

/// How long a client may take to finish a request body that it has started. Streaming requests are
/// exempt.
pub(crate) const BODY_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// The maximum size of one read from a connection.
pub(crate) const READ_BYTES_MAX: usize = 64 * 1024;

/// The maximum number of concurrent long reads per connection: one per CPU. The global limit is
/// twice that. More would only use memory.
fn long_reads_max() -> usize {
    // Cached, because every new connection needs it and the lookup reads files.
    static CPUS: OnceLock<usize> = OnceLock::new();
    *CPUS.get_or_init(|| std::thread::available_parallelism().map_or(1, usize::from))
}
